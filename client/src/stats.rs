//! Counters of a client.

/// Counts since the client was created. All are monotonic, except those marked as a level.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Calls that the cluster admitted, singly or on a prepaid grant.
    pub admitted: u64,
    /// Deferrals, including those by the client itself.
    pub deferred: u64,
    /// Deferrals by the client itself.
    pub deferred_locally: u64,
    /// Rejections.
    pub rejected: u64,
    /// Waiting calls that were woken before their deferral had passed.
    pub woken: u64,
    /// Asks sent. Divided by `admitted`: asks per admission.
    pub asks: u64,
    /// Retries of any kind.
    pub retries: u64,
    /// Retries withheld because the shard's retry budget was used up (a tenth of the tries plus
    /// [`crate::limits::RETRY_RESERVE`]) or the client was backing off from the shard. The call became a
    /// deferral or an error, or was left to the mode. Releases, cancels and reports are retried regardless,
    /// with doubled timeouts.
    pub retries_withheld: u64,
    /// Grants discarded because their answer came after the reply window, or because this process stalled.
    pub late_answers: u64,
    /// Answers made stale by a newer ask or attempt.
    pub stale_answers: u64,
    /// Calls let through without a decision in [`crate::Mode::Open`].
    pub ungated_open: u64,
    /// Calls let through without a decision in [`crate::Mode::Local`].
    pub ungated_local: u64,
    /// Calls refused because the cluster did not answer ([`crate::Mode::Closed`], or
    /// [`crate::Mode::Local`] without a policy or a share).
    pub refused: u64,
    /// Outages: how often a shard did not answer for [`crate::Options::ungated_after`].
    pub outages: u64,
    /// Level: shards that are not answering.
    pub shards_out: u64,
    /// Level: ungated calls not yet reported.
    pub reports_pending: u64,
    /// Ungated calls that were reported and answered.
    pub reports_done: u64,
    /// Ungated calls that were never charged: the queue was full, their report's outcome was unknown for too
    /// long to repeat it safely, or the cluster no longer knows their target.
    pub reports_lost: u64,
    /// Level: releases and cancels that the background task still has to send, with those kept through an outage.
    pub releases_pending: u64,
    /// Releases and cancels given up: the queue was full or no answer came in time, which from feature level 5 is 24 hours
    /// for a release. Their charge expires by itself.
    pub releases_lost: u64,
}

/// Counts of [prepaid](crate::Options::prepaid) grants since the client was created, and their levels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PrepaidStats {
    /// Calls that started on a prepaid grant. They are among [`Stats::admitted`].
    pub calls: u64,
    /// Prepaid grants received.
    pub grants: u64,
    /// Level: keys that are busy, or were within the last seconds.
    pub keys: u64,
    /// Level: calls that wait in this process for the next grant of their key.
    pub waiting: u64,
}

/// How a client has fared with overloaded nodes since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverloadStats {
    /// Asks that a node refused because it was overloaded.
    pub overloaded: u64,
    /// Level: calls that wait in this process for their turn to ask, because a shard is overloaded, slow or without a leader.
    pub parked: u64,
    /// Liveness probes sent, each to one node.
    pub liveness_probes: u64,
    /// How often such a probe showed that a shard which did not answer still had its quorum. Calls then wait in every mode.
    pub found_live: u64,
}
