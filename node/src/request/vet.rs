//! Authorizes and checks requests without submitting them, for a node that answers by itself during an outage.
//!
//! Names are not normalized here, because that needs a replica that has caught up. They are when the request is submitted after
//! all.

use super::Handler;
use super::error::internal;
use super::priority::UNNAMED;
use super::responses::{Setting, release_of};
use crate::access::Caller;
use weir_admission::{GrantId, Operation, TargetName};
use weir_proto::call::{Ask, Grant, Meaning, Release, Request, UngatedCall};
use weir_proto::error::WireError;

impl Handler {
    /// The error that an ask would get before the rules see it, or from them if this node's replica lacks its target.
    pub(crate) fn vet_ask(&self, caller: &Caller, mut ask: Ask) -> Result<(), WireError> {
        if ask.priority.is_empty() {
            ask.priority = UNNAMED.into();
        }
        let operation = self.vet(caller, Request::Admit(ask))?;
        let target = operation.target().ok_or_else(|| internal("no target"))?;
        let replica = self.shards.replica(self.shards.shard_of(target));
        let replica = replica.filter(|it| it.has_caught_up() && target.as_str().is_ascii());
        if replica.is_some_and(|it| it.peek(|state| state.policy(target).is_none())) {
            return Err(WireError::target_unknown(target.as_str()));
        }
        Ok(())
    }

    /// The error that a reported call would get before the rules see it.
    pub(crate) fn vet_report(&self, caller: &Caller, call: &UngatedCall) -> Result<(), WireError> {
        let mut call = call.clone();
        if call.priority.is_empty() {
            call.priority = UNNAMED.into();
        }
        self.vet(caller, Request::Report(call)).map(drop)
    }

    /// The release of a call that has no grant, completed from its response, and what that means.
    pub(crate) fn vet_release(
        &self,
        caller: &Caller,
        mut release: Release,
    ) -> Result<(weir_admission::Release, Option<Meaning>), WireError> {
        let target = TargetName::new(&release.target).map_err(|_| internal("no target"))?;
        let (index, offset) = (1, 0);
        let any = Grant::new(self.shards.shard_of(&target), GrantId { index, offset });
        release.grant = Some(any);
        let context = self.check_context(caller, false);
        let (mut operation, unparsed) = release.check(&mut self.names(), context)?;
        let release = release_of(&mut operation).ok_or_else(|| internal("no release"))?;
        if let Some(unparsed) = unparsed {
            Setting::of_replica(&self.shards, release).parse(&self.shards, release, &unparsed);
        }
        Ok((
            release.clone(),
            release.response.as_deref().map(Meaning::of),
        ))
    }

    fn vet(&self, caller: &Caller, mut request: Request) -> Result<Operation, WireError> {
        caller.confine(&mut request)?;
        Ok(request.check(&mut self.names(), self.check_context(caller, false))?)
    }
}
