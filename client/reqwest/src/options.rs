//! What a caller says about its calls, and the call that follows from it and the request.

use reqwest::Request;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_client::provider::Estimate;
use weir_client::{Call, Error};

/// Whose a call is, and what the request does not tell. Give it to [`WeirMiddleware::defaults`](crate::WeirMiddleware::defaults)
/// for all requests, or to `with_extension` for one, where each thing that is set wins.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct CallOptions {
    tenant: Option<String>,
    priority: Option<String>,
    provider: Option<String>,
    pub(crate) wait_max: Option<Duration>,
    labels: BTreeMap<String, String>,
    cost: BTreeMap<String, u64>,
    cost_max: BTreeMap<String, u64>,
    omits_estimate: bool,
}

impl CallOptions {
    /// Sets nothing.
    pub fn new() -> CallOptions {
        CallOptions::default()
    }

    /// The tenant, which every call needs.
    pub fn tenant(mut self, tenant: impl Into<String>) -> CallOptions {
        self.tenant = Some(tenant.into());
        self
    }

    /// The priority. It may be left out if the target has only one.
    pub fn priority(mut self, priority: impl Into<String>) -> CallOptions {
        self.priority = Some(priority.into());
        self
    }

    /// The provider's profile, in place of the one that the host suggests, as behind a proxy.
    pub fn provider(mut self, provider: impl Into<String>) -> CallOptions {
        self.provider = Some(provider.into());
        self
    }

    /// The longest time after which a try may still go out. By default it is half of the request's own timeout, so that
    /// the provider has the other half to answer. That timeout bounds any value, and so does
    /// [`SIGNED_WAIT_MAX`](crate::limits::SIGNED_WAIT_MAX) if the request is signed for AWS. The timeout of a
    /// `reqwest::Client` plays no part, because it begins only when a try goes out.
    pub fn wait_max(mut self, wait_max: Duration) -> CallOptions {
        self.wait_max = Some(wait_max);
        self
    }

    /// A label, beside or in place of `provider` and `model`. A call has at most 8.
    pub fn label(mut self, name: impl Into<String>, value: impl Into<String>) -> CallOptions {
        self.labels.insert(name.into(), value.into());
        self
    }

    /// The units in a dimension, in place of both bounds of the estimate. The response's usage still corrects them.
    pub fn cost(mut self, dimension: impl Into<String>, units: u64) -> CallOptions {
        self.cost.insert(dimension.into(), units);
        self
    }

    /// The upper bound of the units in a dimension.
    pub fn cost_max(mut self, dimension: impl Into<String>, units: u64) -> CallOptions {
        self.cost_max.insert(dimension.into(), units);
        self
    }

    /// Leaves out the estimate, so that only `cost` and `cost_max` count. A target without a provider refuses the
    /// dimensions that it does not limit.
    pub fn without_estimate(mut self) -> CallOptions {
        self.omits_estimate = true;
        self
    }

    /// The call for a request, by these defaults and the request's `own` options, and how many answers it asks for. `form` is
    /// the start of a streamed body.
    pub(crate) fn call(
        &self,
        own: &CallOptions,
        target: &str,
        request: &Request,
        form: Option<&[u8]>,
    ) -> Result<(Call, u64), Error> {
        let tenant = own.tenant.as_ref().or(self.tenant.as_ref());
        let tenant = tenant.ok_or_else(|| Error::Invalid {
            message: "tenant is missing: set it on the middleware, or in the request's CallOptions"
                .to_owned(),
        })?;
        let priority = own.priority.as_deref().or(self.priority.as_deref());
        let mut call = Call::new(target, tenant, priority.unwrap_or_default());
        let provider = own.provider.as_ref().or(self.provider.as_ref());
        let mut estimate = estimate(request, form, provider);
        let has_own_cost = [self, own]
            .iter()
            .any(|it| it.omits_estimate || !it.cost.is_empty() || !it.cost_max.is_empty());
        let further = (own.labels.keys()).filter(|it| !self.labels.contains_key(*it));
        if !has_own_cost && self.labels.len() + further.count() <= Estimate::OWN_LABELS_MAX {
            estimate = estimate.with_method(request.method().as_str());
        }
        if estimate.is_background() {
            call = call.singly();
        }
        for (name, value) in estimate.labels() {
            call = call.label(name, value);
        }
        let bounds = estimate
            .costs()
            .filter(|_| !self.omits_estimate && !own.omits_estimate)
            .map(|(name, low, high)| (name, (low, high)));
        let mut bounds = BTreeMap::from_iter(bounds);
        for options in [self, own] {
            for (name, value) in &options.labels {
                call = call.label(name, value);
            }
            for (dimension, units) in &options.cost {
                bounds.insert(dimension, (*units, *units));
            }
            for (dimension, units) in &options.cost_max {
                let (low, high) = bounds.entry(dimension).or_default();
                *high = *units;
                // A caller's own bounds in the wrong order are refused with the call.
                if !options.cost.contains_key(dimension) {
                    *low = (*low).min(*units);
                }
            }
        }
        for (dimension, (low, high)) in bounds {
            call = call.cost(dimension, low);
            if high != low {
                call = call.cost_max(dimension, high);
            }
        }
        let traceparent = request.headers().get("traceparent");
        if let Some(traceparent) = traceparent.and_then(|it| it.to_str().ok()) {
            call = call.traceparent(traceparent);
        }
        Ok((call, estimate.answers()))
    }
}

fn estimate(request: &Request, form: Option<&[u8]>, provider: Option<&String>) -> Estimate {
    let url = request.url();
    let host = url.host_str().unwrap_or_default();
    let host = match (provider, url.port()) {
        (Some(provider), _) => provider,
        (None, Some(port)) => &format!("{host}:{port}"),
        (None, None) => host,
    };
    let body = request.body().and_then(reqwest::Body::as_bytes);
    let path = format!("{}?{}", url.path(), url.query().unwrap_or_default());
    Estimate::new(host, &path, body.or(form).unwrap_or_default())
}
