//! What a gateway tells the nodes for their console: its routes, and the calls that it has lately refused.
//!
//! Reports have a fixed pace and a bounded size, so no number of refusals loads the cluster.

use super::{Record, shown};
use crate::limits::{
    REFUSAL_MEMORY, REFUSAL_MESSAGE_BYTES_MAX, REFUSALS_MAX, REPORT_AT_LEAST_EVERY, REPORT_EVERY,
};
use crate::refusal::Refusal;
use crate::shared::{Shared, lock};
use std::net::SocketAddr;
use std::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use weir_client::wire;

/// One entry for each tenant, target and reason, with the time of its last call and the id of that call's key. The newest is last.
#[derive(Default)]
pub(crate) struct Refusals(Mutex<Vec<(Instant, wire::GatewayRefusal, String)>>);

impl Refusals {
    pub(crate) fn note(&self, record: &Record, refusal: &Refusal) {
        let tenant = record
            .tenant
            .as_ref()
            .or(record.key.as_ref().map(|it| &it.tenant));
        let message = &refusal.message;
        self.add(
            record.key.as_ref().map_or("", |it| &it.id),
            wire::GatewayRefusal {
                tenant: shown(tenant.map_or("", |it| it)).to_owned(),
                target: record
                    .route
                    .as_ref()
                    .map(|it| it.target.clone())
                    .unwrap_or_default(),
                reason: refusal.cause.as_str().to_owned(),
                status: refusal.cause.status().as_u16().into(),
                count: 1,
                model: shown(record.model.as_deref().unwrap_or_default()).to_owned(),
                message: message
                    .split_at(message.floor_char_boundary(REFUSAL_MESSAGE_BYTES_MAX))
                    .0
                    .to_owned(),
                remedy: refusal.cause.remedy().to_owned(),
                ago_us: 0,
            },
        );
    }

    fn add(&self, key: &str, mut new: wire::GatewayRefusal) {
        let (mut all, (of_key_max, all_max)) = (lock(&self.0), REFUSALS_MAX);
        let is_same = |it: &wire::GatewayRefusal| {
            (&it.tenant, &it.target, &it.reason, it.status)
                == (&new.tenant, &new.target, &new.reason, new.status)
        };
        let same = all.iter().position(|it| is_same(&it.1));
        let is_key_full = all.iter().filter(|it| it.2 == key).count() >= of_key_max;
        let oldest = all.iter().position(|it| {
            if is_key_full {
                it.2 == key
            } else {
                all.len() >= all_max
            }
        });
        match (same, oldest) {
            (Some(at), _) => new.count += all.remove(at).1.count,
            (None, Some(at)) => drop(all.remove(at)),
            (None, None) => {}
        }
        all.push((Instant::now(), new, key.to_owned()));
    }

    fn has_any_since(&self, time: Instant) -> bool {
        lock(&self.0).last().is_some_and(|it| it.0 >= time)
    }

    fn recent(&self) -> Vec<wire::GatewayRefusal> {
        let all = lock(&self.0);
        let recent = all
            .iter()
            .rev()
            .take_while(|it| it.0.elapsed() < REFUSAL_MEMORY);
        Vec::from_iter(recent.map(|(at, it, _)| wire::GatewayRefusal {
            ago_us: u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX),
            ..it.clone()
        }))
    }
}

/// Keeps reporting the gateway that listens at `address`. Never returns.
pub(crate) async fn keep_reporting(shared: &Shared, address: SocketAddr) {
    let machine = rustix::system::uname();
    let name = format!(
        "{}:{}",
        machine.nodename().to_string_lossy(),
        address.port()
    );
    let host = if address.ip().is_unspecified() {
        name.clone()
    } else {
        address.to_string()
    };
    shared.stages.connected.cancelled().await;
    loop {
        let (config, sent_at) = (shared.config(), Instant::now());
        let scheme = if config.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let routes = config.routes.iter().map(|route| wire::GatewayRoute {
            base_url: format!("{scheme}://{host}{}", route.prefix),
            api: route.api.as_str().to_owned(),
            target: route.target.clone(),
            upstreams: route.upstreams.iter().map(|it| it.name.clone()).collect(),
        });
        let report = wire::Gateway {
            name: name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            routes: routes.collect(),
            refusals: shared.refusals.recent(),
            silent_for_us: 0,
        };
        // Older nodes refuse it, and one that hangs must not delay the next.
        let (_maybe_lost, ()) = tokio::join!(
            timeout(REPORT_EVERY, shared.client.report_gateway(report)),
            sleep(REPORT_EVERY)
        );
        while !shared.refusals.has_any_since(sent_at) && sent_at.elapsed() < REPORT_AT_LEAST_EVERY {
            sleep(REPORT_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_its_own_keys_refusals() {
        let refusals = Refusals::default();
        let add = |tenant: &str, status| {
            refusals.add(
                tenant,
                wire::GatewayRefusal {
                    tenant: tenant.into(),
                    status,
                    count: 1,
                    ..Default::default()
                },
            )
        };
        add("quiet", 402);
        add("quiet", 402);
        (0..10_000).for_each(|it| add("loud", it));
        let recent = refusals.recent();
        assert_eq!(
            (recent.len(), recent[0].status),
            (REFUSALS_MAX.0 + 1, 9_999)
        );
        assert_eq!(
            recent.last().map(|it| (&*it.tenant, it.count)),
            Some(("quiet", 2))
        );
        (0..10_000).for_each(|it| add(&it.to_string(), 400));
        assert_eq!(refusals.recent().len(), REFUSALS_MAX.1);
    }
}
