//! Decodes and checks a call's body, and finds its upstreams. That happens on another thread unless it is quick.
//!
//! Each piece of work owns the call's place, so that the body counts for as long as it exists, even if the caller leaves.

use super::room::RoomPlace;
use super::{Exchange, Outline, off_thread};
use crate::keys::CallerKey;
use crate::limits::INSPECT_INLINE_BYTES_MAX;
use crate::refusal::{Cause, Refusal};
use crate::request::{self, Endpoint, Prepared, Routing};
use bytes::Bytes;
use http::request::Parts;
use std::sync::Arc;
use tokio::time::Instant;

/// A call's key, its tenant, and its priority, which is empty for the target's first.
type Caller = (Arc<CallerKey>, Arc<str>, String);
/// A request whose body has been read.
type Received = (Endpoint, Parts, Bytes);

impl Exchange<'_> {
    /// The call, and the outline by which its upstreams were chosen.
    pub(super) async fn prepare(
        &self,
        caller: Caller,
        received: Received,
        place: RoomPlace,
    ) -> Result<(Prepared, Arc<Outline>, RoomPlace), Refusal> {
        let (shared, target) = (&self.worker.shared, &*self.route.target);
        let outline = shared.outlines.of(target, &shared.client).await;
        outline.compare_once(self.route, &self.config.routes);
        let (received, place) = self.decode(received, place).await?;
        let is_routed = outline.upstreams.routes(self.route);
        let spare = is_routed.then(|| (caller.clone(), received.clone()));
        let (prepared, place) = self
            .inspect(caller, outline.clone(), received, place)
            .await?;
        let (refusal, (caller, received)) = match (prepared, spare) {
            (Err(it), Some(spare)) if matches!(it.cause, Cause::Misconfigured | Cause::NoRoute) => {
                (it, spare)
            }
            (prepared, _) => return Ok((prepared?, outline, place)),
        };
        // The policy may have gained the call's upstream or model since it was read.
        let read = shared
            .outlines
            .fresh(target, &shared.client, Instant::now());
        let fresh = Box::pin(read).await;
        let fresh = fresh.filter(|it| it.upstreams != outline.upstreams);
        let fresh = fresh.ok_or(refusal)?;
        let again = self.inspect(caller, fresh.clone(), received, place);
        let (prepared, place) = Box::pin(again).await?;
        Ok((prepared?, fresh, place))
    }

    async fn decode(
        &self,
        (endpoint, parts, body): Received,
        mut place: RoomPlace,
    ) -> Result<(Received, RoomPlace), Refusal> {
        if !request::is_encoded(&parts.headers) {
            return Ok(((endpoint, parts, body), place));
        }
        let (body_max, bytes) = (self.config.bounds.body_max, body.len());
        let decode = move || {
            let body = request::decode(&parts.headers, body, body_max, &mut |more| {
                place.take_bytes(more)
            })?;
            place.free_bytes(bytes);
            Ok(((endpoint, parts, body), place))
        };
        off_thread(self.worker, decode).await
    }

    /// The inner error is about the request, and the outer one about the gateway.
    async fn inspect(
        &self,
        (key, tenant, priority): Caller,
        outline: Arc<Outline>,
        (endpoint, parts, body): Received,
        mut place: RoomPlace,
    ) -> Result<(Result<Prepared, Refusal>, RoomPlace), Refusal> {
        let (route, bytes) = (self.route.clone(), body.len());
        let inspect = move || {
            let routing = Routing {
                tenant: &tenant,
                priority: outline.priority(&priority),
                policy: &outline.upstreams,
                is_priced: outline.is_priced(),
                has_budget: outline.has_budget,
            };
            let permits = |it: &str| key.permits_model(it);
            let prepared =
                request::prepare(&route, &endpoint, parts, body, &permits, Some(routing));
            if let Ok(prepared) = &prepared {
                place.take_bytes(prepared.extra_bytes())?;
            }
            Ok((prepared, place))
        };
        if bytes <= INSPECT_INLINE_BYTES_MAX {
            return inspect();
        }
        off_thread(self.worker, inspect).await
    }
}
