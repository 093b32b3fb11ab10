//! What another policy would have done with a target's recent calls.

use super::leader_of;
use crate::limits::{ADMIN_TIMEOUT, RETRY_MAX};
use crate::options::Timeout;
use crate::transport::failure::Failure;
use crate::{Client, Error, wire};
use tokio::time::Instant;

impl Client {
    /// Replays the calls of a target's last minutes under its policy and under another. Changes nothing.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the policy is, or if the target's leader is too old to replay; [`Error::Overloaded`] if it stays
    /// busy with other replays for ten seconds.
    pub async fn replay(
        &self,
        target: &str,
        policy: wire::Policy,
    ) -> Result<wire::ReplayResponse, Error> {
        let destination = leader_of(target)?;
        let request = wire::ReplayRequest {
            target: target.to_owned(),
            policy: Some(policy),
        };
        // No short first tries: a replay ends early to meet its timeout, and would cover fewer calls.
        let (timeout, until) = (Timeout::Exactly(ADMIN_TIMEOUT), Instant::now() + RETRY_MAX);
        let shared = &self.owner.shared;
        let delivered = shared.deliver_on(&destination, &request, timeout, until, false);
        delivered.await.map_err(Failure::into_error)
    }
}
