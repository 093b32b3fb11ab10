//! Explanations of table columns, for `--help` and the manual pages.

/// The columns of `status`.
pub(super) const STATUS: &str = "\
The rules version says how calls are decided. Shards switch to version 2 when all nodes answer and know it, and to
later ones with the feature level, which `upgrade` raises.

Columns of nodes:
    CLIENTS, PEERS  addresses for clients and for the other nodes
    STATE           up, drained, no answer, `unreachable from` nodes that cannot connect to its peer address, or
                    `refused by` nodes that reject it: either side may have lost its data directory
    VERSION, UP     release with its commit, and time since start
    LEADS           number of shards that it leads with a quorum

Columns of shards:
    LEADER, TERM    the leading node, and its Raft term
    APPLIED         last log entry that each replica has applied, as NODE:INDEX
    TARGETS         number of targets
    STATE           ok, degraded (a replica does not answer), no leader, or REPLICAS DIFFER (replicas that applied the
                    same entries have different states: a bug)

Lines below the tables name the nodes with notices that are due. If there are any, or if some node has a [webhook] in its
configuration, they also name the nodes without one.";

/// The columns of `member list`.
pub(super) const MEMBERS: &str = "\
Columns:
    CLIENTS, PEERS  addresses for clients and for the other nodes
    REGION, ZONE    where the node runs
    LEVEL           highest feature level that it allows
    REPLICAS        number of shards in which it votes, as NOW/WANTED
    LEADS           number of shards that it leads
    STATE           invited (it may join), active, or leaving (its replicas move away); edge if it takes no replicas;
                    no answer, or `unreachable from` nodes that cannot connect to its peer address";

/// The columns of `placement`.
pub(super) const PLACEMENT: &str = "\
Columns:
    SHARD           a shard, or the catalog, which keeps members and placement
    NOW, WANTED     the nodes that vote in it, and those that should
    LEADER          the node that leads it
    PREFERRED       the node that should
    HOME            the zone, region or node where it should be led
    STATE           ok, waiting (for its turn to move, or for a node), moving, degraded (a voter does not answer), or no
                    leader";

/// The columns of `targets`.
pub(super) const TARGETS: &str = "\
Columns:
    VERSION         current version of the policy
    SHARD           shard that the target belongs to
    USED            for each limit: units currently counted against its cap, and the cap; with `each`, only the cap.
                    With a provider, also the binding or fullest limit of three models, those that are down or held
                    first. At an upstream, a model is named MODEL@UPSTREAM
    WAITING         calls in the queue, and after a + those that are blocked: they wait for an account
    GRANTS          admitted calls that are not released yet";

/// The columns of `target`.
pub(super) const TARGET: &str = "\
Columns of limits:
    USED, CAP, PER  units currently counted against the cap; the cap; its period
    GUARD           how much longer than the period a start counts, because calls arrive later than they start
    KIND            sliding or bucket
    ENFORCED BY     provider, or us (Weir alone)
    COUNTS          what the provider counts: a call's use, or its reservation

Columns of scoped limits, if the policy has any:
    SCOPED LIMIT    its name
    USED, CAP       units that count now, and the cap without exceptions. With `each`, `weir ctl quota` has a tenant's use
    PER, KIND       its period, or for slots their TTL; sliding, bucket, fixed or slots
    RESETS IN       time until the next reset of a fixed window
    HELD            asks that it has deferred or rejected
    WOULD HOLD      with enforce = false: calls that it would have held. A line below names their latest tenants
    SCOPE           its `each` and `only`

Columns of upstreams, if the policy has any. Each row sums up the upstream's models:
    UPSTREAM        its name, which is the PROVIDER of its accounts below
    STATE           up, held, down (its calls keep failing), or down for some (only for the tenants whose own calls do)
    SHARE           its part of the requests of all upstreams in the last minute
    REQUESTS, TOKENS
                    what it has counted in the last minute, and its cap for a minute
    SLOTS           the smallest cap of the limits of slots that select it
    WAITING         calls that wait for room there
    SPILL AFTER, PROFILE
                    as in the policy; - if its name stands for its profile
    SERVES          the calls that its `models` and `only` let in

Columns of provider accounts, if the policy has a provider. Amounts are units per period:
    PROVIDER, MODEL whose limits these are, by the labels of calls; - for calls without the label
    PER, WINDOW     the period, and how the provider is taken to count: sliding, bucket or fixed
    REPORTED        the limit that its responses name; - if they name none
    OUTSIDE         what Weir infers that others use of it
    FOUND           how far the search for the cap has got: it climbs while calls wait, and falls back after a 429
    CAP, PACE, USED the cap in force, the rate at which calls start, and the units that count now
    SET BY          what sets the pace: policy (cap or min_cap), reported (or the share of it), outside, search or backoff
    BINDS           yes if calls wait for this limit
A sentence on each account follows, with any hold, probe, failure, backoff or outvoted reporter.

Columns of loans, if branches in other regions have any:
    LENT TO, REGION the branch's node, and its region
    BLOCK           units that it may start before their grants arrive
    COUNTS          units of each cap that are kept free for it, beside those used
    SILENT FOR      time since its last renewal, normally below a second
    ALONE           maybe if it could be going on without the leader; its earlier use then counts too
    ENDS IN         time until the loan is forgotten, unless it is renewed

Columns of priorities:
    WEIGHT, WAITING its weight, or strict with any starvation limit; the calls in its queue
    ADMITTED, DEFERRED, REJECTED
                    answers since the target was created
    429             released calls that the provider had refused
    SERVED          capacity used by admitted calls, as the time in which the cap allows that much, by the limit that a
                    call uses most of. Weights divide this.
    HERE            waiting calls whose callers can be woken or are due back; the others sleep
    LATE            grants that reached their callers too late to be used, and were replaced

`weir ctl policy-keys` explains the settings below the tables.";

/// The columns of `explain`.
pub(super) const EXPLAIN: &str = "\
Columns of upstreams, if the call is routed. All else is about the one that is chosen:
    UPSTREAM, WAIT  how long the call would wait there; - if it can never go there
    PENALTY         what the choice adds to that: the rest of spill_after, and affinity_wait unless it is the call's home
    CHOICE          chosen, candidate, or why it is left out; home marks the one to which the call's affinity leads

Columns of limits, which for a scoped limit are about the call's account:
    COST            units that the call would be charged
    AHEAD           units of the calls that go first
    USED, CAP       units currently counted against the cap, and the cap
    EARLIEST IN     earliest start after those calls if this were the only limit; never if the cost is above the cap

Lines below them name the tenant's credit or debt, what was added to a cap, and limits that a restore has closed.

With a provider, the account for the call's labels follows, as `weir ctl target --help` explains it.

Columns of priorities:
    WAITING         calls in its queue
    AHEAD           those that go before this call
    SHARE AHEAD     capacity they need, as the time in which the cap allows that much, by the limit that a call uses
                    most of
    HERE, HERE AHEAD
                    waiting calls, and calls ahead, whose callers can be woken or are due back. The others sleep: they
                    keep their places, but not the capacity that passes meanwhile";

/// The columns of `watch`.
pub(super) const WATCH: &str = "\
Columns:
    LEADER          node that leads the target's shard
    ADMITTED/s, DEFERRED/s, 429/s
                    answers per second, and released calls that the provider had refused, since the last refresh
    WAITING         calls in the queue of each priority, and those that are blocked: they wait for an account
    USED            for each limit without `each`: percentage of its cap in use; `closed` if the cap is 0; `held` after a
                    Retry-After, which `weir ctl resume` ends. With a provider, also the binding or fullest limit of
                    three models, those that are down or held first";

/// The columns of `history`.
pub(super) const HISTORY: &str = "\
Columns:
    TIME (UTC)      start of the time step
    TENANT, PRIORITY
                    with --by
    ADMITTED, DEFERRED, REJECTED
                    answers; a waiting call is counted as deferred each time it asks
    429             released calls that the provider had refused
    UNGATED         calls that clients let through without a decision and reported later
    BLOCK, HOME, ALONE calls that branches in other regions admitted, if any: at once on their block, with the leader's
                    answer, or while cut off. ADMITTED or UNGATED counts them too
    WOULD HOLD      admitted calls that a limit with enforce = false would have held
    SPENT           their use in money, each call rounded up to a millionth of a dollar. Bill from `weir ctl ledger`
    USED            units charged, adjusted by the releases of the step: negative if they refunded more";

/// The columns of `quota`.
pub(super) const QUOTA: &str = "\
Columns:
    USED            units that count against the cap now; corrections can take this above the cap
    REMAINING       units that could start now, if no call waited and none was paced
    CAP             the account's cap, after tiers, exceptions and additions
    RESETS IN       time until the next reset of a fixed window, or else until all present use has expired; never for credit
    KIND            sliding, bucket, fixed or slots
    SCOPE           whose calls the account counts. Without `each`, other tenants use it too

Lines below the table name the tenant's credit or debt, what was added to a cap, and limits that a restore has closed.
Limits that follow a provider are not listed: `weir ctl target` shows them.";

/// The columns of `tenants`.
pub(super) const TENANTS: &str = "\
Columns:
    TENANT          a tenant that has terms or accounts, or with --refused one whose call was rejected
    TIER            from its terms or else from the policy
    LEFT            for each limit with an account for each tenant: what remains, and the cap. For credit, the balance,
                    which is negative in debt
    LAST REFUSAL    why and when a call was last rejected, and how many were. A new leader remembers none";

/// The columns of `adjustments`.
pub(super) const ADJUSTMENTS: &str = "\
Columns:
    TIME (UTC)      when it was applied
    ID, BY          its id, and the principal that sent it first
    ADD             what it added to the cap of each limit
    CHARGE, REFUND  what it booked in the ledger, or reversed there
    LABELS          those that selected the accounts and the ledger's row";

/// The columns of `ledger`.
pub(super) const LEDGER: &str = "\
Columns:
    TENANT          the tenant; (overflow) for all calls that found the ledger full, which is empty in CSV and JSON
    VALUE           the value of the priced label, such as a model
    LABEL           the value of the policy's ledger_label, if it has one. In CSV, this is the last column
    CALLS           calls that were booked
    SETTLED         prices of the calls that reported their whole use
    ESTIMATED       prices of the others, whose use or price is a guess
    TOTAL           both together. No amount is rounded. It is negative if the tenant is owed a refund, by `adjust` or
                    because an estimate that was taken has turned out too high. CSV and JSON have that as refund_usd too

In CSV, a name that a spreadsheet would take for a formula or shorten as a number, such as =1+1 or 007, gets an
apostrophe in front, and so does a name that begins with one. The same holds for each part after a semicolon. To get the
name, remove one apostrophe from each part that begins with one. If any name is not ASCII, the file begins
with the byte order mark of UTF-8.";

/// The columns of `versions`.
pub(super) const VERSIONS: &str = "\
Columns:
    VERSION         version number; restoring a policy creates a new version
    AGE             time since it was applied, in cluster time
    APPLIED BY      who applied it: `anonymous` until clients are authenticated
    CHANGES         changes since the previous version, named as in a policy file";

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    /// The headings of all tables in a golden file: the lines in capitals.
    fn heads(file: &str) -> Vec<String> {
        let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
        let text = std::fs::read_to_string(golden.join(file)).unwrap();
        let is_heading = |line: &&str| line.starts_with(|first: char| first.is_ascii_uppercase());
        let lines = text.lines().filter(is_heading);
        let columns = lines.flat_map(|line| line.split("  ").map(str::trim));
        columns
            .filter(|column| !column.is_empty())
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn every_column_is_explained_unless_obvious() {
        // The first column names the rows.
        let plain = ["NODE", "SHARD", "TARGET", "LIMIT", "PRIORITY", "DIMENSION"];
        for (file, help) in [
            ("status.txt", STATUS),
            ("members.txt", MEMBERS),
            ("placement.txt", PLACEMENT),
            ("targets.txt", TARGETS),
            ("target.txt", TARGET),
            ("explain-deferred.txt", EXPLAIN),
            ("watch.txt", WATCH),
            ("versions.txt", VERSIONS),
            ("history.txt", HISTORY),
            ("history-spent.txt", HISTORY),
            ("target-scoped.txt", TARGET),
            ("target-provider.txt", TARGET),
            ("quota.txt", QUOTA),
            ("ledger.txt", LEDGER),
        ] {
            let heads = heads(file);
            assert!(heads.len() > 2, "{file}: {heads:?}");
            let unknown = |head: &String| !plain.contains(&head.as_str()) && !help.contains(head);
            let unknown: Vec<_> = heads.into_iter().filter(unknown).collect();
            assert_eq!(unknown, [""; 0], "{file}");
        }
    }
}
