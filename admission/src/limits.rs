//! All bounds and constants of the rules, with their units and reasons.

use crate::Micros;

const SECOND: Micros = 1_000_000;

/// Bytes of a name: long enough for a model path or a UUID with a prefix, short enough to copy.
pub const NAME_BYTES_MAX: usize = 128;
/// Bytes of a caller's admission id.
pub const ADMISSION_ID_BYTES_MAX: usize = 128;
/// Dimensions of a policy or a cost. Providers count requests, input and output tokens, images and money.
pub const DIMENSIONS_MAX: usize = 8;
/// Limits of a policy: four periods for each of eight dimensions.
pub const LIMITS_MAX: usize = 32;
/// Priorities of a policy. Decisions are linear in them.
pub const PRIORITIES_MAX: usize = 8;
/// Tenants that a policy can give a weight.
pub const TENANT_WEIGHTS_MAX: usize = 10_000;
/// Labels of an ask.
pub const LABELS_MAX: usize = 8;
/// Units of a cap or a cost. Sums over all waiting tickets stay below 2^63.
pub const UNITS_MAX: u64 = 1 << 46;
/// Weight of a priority or tenant.
pub const WEIGHT_MAX: u32 = 10_000;
/// Default weight of tenants that the policy does not name.
pub const TENANT_WEIGHT_DEFAULT: u32 = 100;
/// Shortest period of a limit: with shorter ones the reply window would take too much of the cap.
pub const PERIOD_MIN: Micros = SECOND;
/// Longest period of a limit: a month.
pub const PERIOD_MAX: Micros = 31 * 86_400 * SECOND;
/// Longest reply window and send spread.
pub const WINDOW_KNOB_MAX: Micros = 10 * SECOND;
/// Long calls confirm when they were sent if their reply window is more than this part of a period: 1/50. Below it,
/// the extra message costs more than the cap that it frees.
pub const CONFIRM_PART: u64 = 50;
/// Shortest commit horizon.
pub const HORIZON_MIN: Micros = 1_000;
/// Longest commit horizon.
pub const HORIZON_MAX: Micros = SECOND;
/// Default commit horizon: an ask whose start is this near is granted, with a `start_in`.
pub const HORIZON_DEFAULT: Micros = 30_000;
/// Largest safety margin for estimated costs, in thousandths of a standard deviation.
pub const SIGMAS_MILLI_MAX: u32 = 10_000;
/// Default safety margin for estimated costs, in thousandths of a standard deviation. Without one, some calls get
/// a 429. A provider with sliding windows needs more than one with fixed windows.
pub const SIGMAS_MILLI_DEFAULT: u32 = 2_500;
/// Longest deadline, Retry-After or age that a caller may send.
pub const CALLER_DURATION_MAX: Micros = PERIOD_MAX;
/// Longest hold after a Retry-After, unless the policy names another or has a longer period. A provider has no
/// reason to ask for more than a period, and one wrong header must not close a target for days.
pub const HOLD_MAX_DEFAULT: Micros = 3_600 * SECOND;

/// Targets per shard.
pub const TARGETS_MAX: usize = 10_000;
/// Earlier policies kept per target.
pub const FORMER_POLICIES_MAX: usize = 15;
/// Tenant weights in all kept policies of a target together: they are what makes a policy large.
pub const FORMER_TENANT_WEIGHTS_MAX: usize = 2 * TENANT_WEIGHTS_MAX;
/// Dimensions of earlier policies that calls may go on naming, per target: eight times what one policy can have.
/// Beyond it, those that were limited longest ago are unknown again.
pub const FORMER_DIMENSIONS_MAX: usize = 64;
/// Waiting tickets per target.
pub const TICKETS_PER_TARGET_MAX: u64 = 100_000;
/// Waiting tickets per tenant, priority and target.
pub const TICKETS_PER_TENANT_MAX: u32 = 10_000;
/// Admission ids remembered per target. Beyond it the oldest that do not wait are forgotten; their charges
/// stay.
pub const IDS_PER_TARGET_MAX: usize = 400_000;
/// Stale entries of a target's schedule of expiries that cause no compaction, however few grants are live. Each takes 16
/// bytes, and with fewer a compaction would find little to remove.
pub(crate) const STALE_EXPIRIES_MIN: u64 = 8;
/// Idle tenants whose finish tags and learned estimates are remembered per target.
pub const IDLE_TENANTS_MAX: usize = 100_000;
/// Earlier attempts per admission whose late messages are recognised.
pub const CLOSED_ATTEMPTS_MAX: usize = 8;
/// Operations per batch.
pub const BATCH_OPERATIONS_MAX: usize = 512;
/// Operations whose records are prefetched together: enough to overlap the reads, few enough for the records,
/// about 1 KiB per operation, to stay in the cache until they are used.
pub(crate) const PREFETCH_MAX: usize = 64;
/// Queues whose digests are kept during a run of prefetched operations. Searching them all costs less than computing
/// one.
pub(crate) const QUEUE_DIGESTS_MAX: usize = 8;
/// Expired records of each kind that one operation sweeps. Bounds the cost of an operation.
pub const SWEEP_PER_OPERATION_MAX: usize = 64;
/// Inherited tickets that one operation changes. The wait of each is worked out anew, and a full queue at once could stall a
/// leader that has only just been elected.
pub const UNWAKES_PER_OPERATION_MAX: usize = 4_096;

/// Starts per limit for which the pacer remembers the credit. With fewer, less cap time is refunded when a
/// call costs less than estimated. Each takes 24 bytes.
pub const PACER_MARKS_MAX: usize = 64;

/// Clients retry one attempt for at most this long.
pub const CLIENT_RETRY_MAX: Micros = 10 * SECOND;
/// How long a settled admission is remembered.
pub const RELEASED_MEMORY: Micros = 15 * SECOND;
/// How long an unreleased grant is remembered at least.
pub const UNRELEASED_MEMORY_MIN: Micros = 600 * SECOND;
/// Lateness after which a ticket lapses and no longer blocks others, in horizons.
pub const LAPSE_HORIZONS: u64 = 4;
/// Burst while others wait, in horizons.
pub const BUSY_BURST_HORIZONS: u64 = 4;
/// The longest round trip that distance explains. A pacer makes up for a longer one only within its burst after idle time.
pub const ROUND_TRIP_MAX: Micros = 500_000;
/// How long a lapsed ticket keeps its place at least.
pub const EXPIRE_MIN: Micros = 10 * SECOND;
/// How long a lapsed ticket keeps its place at most. Until then it counts towards the bounds on tickets, and most
/// callers that are this late have died.
pub const EXPIRE_MAX: Micros = 120 * SECOND;
/// Sliding limits with a longer period are budgets: by default they are not paced, and waiting calls do not limit
/// their credit. Even pacing would turn a day's budget into a limit for each second.
pub const PACED_PERIOD_MAX: Micros = 3_600 * SECOND;
/// How long an idle tenant's finish tag and learned estimates are remembered at least.
pub const TENANT_MEMORY: Micros = 600 * SECOND;
/// The most queues that are searched for a recent tenant. A leader does that for each release, which must stay cheap.
pub(crate) const QUEUES_SEARCHED_MAX: usize = 256;
/// Cap on each sample of the average lateness of returning callers.
pub const LATENESS_MAX: Micros = 200_000;
/// Initial average lateness, before any measurement.
pub const LATENESS_START: Micros = 35_000;
/// The number of callers over which two things are averaged: how many return, and how late. At ten calls a second, a
/// dead worker shows within two seconds.
pub const RETURN_SAMPLES: u32 = 16;
/// The share of callers that may fail to return before others are told to return earlier, in 1/1024: a few are always
/// lost, and early returns cost asks.
pub const MISSING_USUAL: u32 = 128;
/// After this many callers in a row that returned in time, nobody starts out of order. With 4, a fleet that loses a
/// fifth of its callers would leave a part of the cap unused.
pub const PUNCTUAL_MIN: u32 = 16;
/// From this average of oversleeping on, a priority keeps its claim while its queue is empty. One caller that is very
/// late does not reach it.
pub const OVERSLEPT_MUCH: Micros = 100_000;
/// Sleepers are suspected while more callers than this have lately stayed away than have returned. A fleet that loses a
/// fifth of its callers gets there once in a thousand calls.
pub const SUSPICION_USUAL: u32 = 4;
/// A queue that has just formed begins with this count, so four callers have to return before the others are trusted.
pub const SUSPICION_START: u32 = 2 * SUSPICION_USUAL;
/// The highest count: after many have died, it takes as many returns to be trusted again as to be punctual.
pub const SUSPICION_MAX: u32 = SUSPICION_USUAL + PUNCTUAL_MIN;
/// Shortest time after which a caller behind suspected sleepers has to return. Many engines have no faster timers.
pub const SUSPECT_SLEEP_MIN: Micros = SECOND;
/// A guess of more than this part of a cap, 1/16, holds up the queue, so callers with wakes come back to renew it too.
pub const LARGE_GUESS_PART: u64 = 16;
/// Until a target has learned what calls use, waits are guesses, and sleepers return after this time at the latest.
pub const LEARNING_SLEEP: Micros = SECOND;
/// While a target learns what calls use, sleepers sleep this much longer for each ticket ahead, so that a long queue
/// asks 16 times a second.
pub const LEARNING_SLEEP_PER_PLACE: Micros = SECOND / 16;
/// Headroom is kept for a higher priority that asked within this time, or within the longest period if that
/// is more.
pub const HEADROOM_MEMORY_MIN: Micros = 10 * SECOND;
/// Automatic headroom takes at most this part of a cap: 1/200.
pub const HEADROOM_AUTO_PART: u64 = 200;
/// Longest `retry_in`.
pub const RETRY_IN_MAX: Micros = 60 * SECOND;
/// The longest sleep of a caller that has waited before, if an account would keep slots or a rate for it for longer. Nobody can tell a
/// sleeper that a refund or a higher cap has brought its room early, so that room stays unused until it asks.
pub(crate) const AWAITED_SLEEP_MAX: Micros = 4 * SECOND;
/// A caller that will be woken also returns unprompted, after twice the expected wait plus this.
pub const WAKE_GRACE: Micros = SECOND;
/// Waits longer than the horizon by more than this use wakes; shorter ones only a timer.
pub const WAKE_MARGIN: Micros = 20_000;
/// Tickets delayed by one dimension that a search for near starts checks: a smaller call can fit before a larger one.
/// Those behind them that use the dimension are passed over.
pub const NEAR_SKIPS_MAX: usize = 8;
/// Tickets that are passed over in one search: reading them all would cost too much.
pub const NEAR_PASSES_MAX: usize = 64;
/// Shortest `retry_in`.
pub const RETRY_IN_MIN: Micros = 1_000;
/// Credit that an idle priority can save, in nanoseconds of cap time.
pub const PRIORITY_CREDIT_NS: i128 = 200_000_000;
/// How far a priority or tenant that waits can fall behind and still catch up, in nanoseconds of cap time. Others use
/// what its callers sleep through: with the credit of an idle one, it would not get its share.
pub const WAITING_CREDIT_NS: i128 = 2_000_000_000;
/// A call is large if a provider's rate takes longer than this to allow it. Nobody minds a shorter pause.
pub(crate) const LARGE_CALL_TAKES: Micros = SECOND;
/// A call may pass the pause of one that is at least this many times as large.
pub(crate) const PASSING_CALL_PART: u64 = 4;
/// A prompt is huge if fewer than this many of its size fill a cap. The error of a smaller prompt's estimate fits into the usual margin.
pub(crate) const HUGE_PROMPT_PART: u64 = 8;
/// Takes the place of [`WAITING_CREDIT_NS`] in the queue of a provider account. One call of a language model can take seconds
/// of such a cap, and so can the errors in the estimates of a backlog.
pub(crate) const PROVIDER_CREDIT_NS: u64 = 8_000_000_000;
/// A priority that is this far behind, in nanoseconds of cap time, keeps lower ones from being granted beyond the
/// horizon. It is half of what the priority can still catch up.
pub const UNDERSERVED_NS: i128 = WAITING_CREDIT_NS / 2;
/// A priority that is behind by [`UNDERSERVED_NS`] holds back lower ones for this long after its last ask. That is
/// longer than a slow timer keeps its callers asleep.
pub const UNDERSERVED_MEMORY: Micros = 2 * SECOND;
/// Credit that an idle tenant can save, in nanoseconds of cap time.
pub const TENANT_CREDIT_NS: i128 = 100_000_000;

/// Loans per target, also those of dead branches that still count. An extension is linear in them.
pub const LOANS_MAX: usize = 64;
/// All blocks together while calls wait, in thousandths of a cap. This much of it stays unused. At 600 calls a minute
/// it gives each of three regions two calls, enough for their first priority.
pub const BLOCKS_BUSY_MILLI: u64 = 12;
/// Each block while no call waits, in thousandths of a cap: enough for bursts, and for one far region that has all the
/// work.
pub const BLOCK_IDLE_MILLI: u64 = 50;
/// The part of a block that priorities below the first may use, in thirds. They would take all of it.
pub const LOWER_PRIORITY_THIRDS: u64 = 2;
/// Time between a branch's extensions: several can be lost within [`HOME_SILENCE`].
pub const RENEW_EVERY: Micros = SECOND;
/// The answer to an extension is used only if it comes within this time, which bounds when the leader gave it.
pub const RENEWAL_WINDOW: Micros = SECOND;
/// The time until a smaller block counts as smaller: one extension to tell its branch, and one to confirm.
pub const RECALL_TAKES: Micros = 2 * RENEW_EVERY;
/// How long a block may be used after its extension was sent: through elections and short outages.
pub const LEASE: Micros = 60 * SECOND;
/// A branch gives its loan back after this time without an ask.
pub const BRANCH_IDLE: Micros = 60 * SECOND;
/// Longest reply window of a start that a branch allows. Its workers are near.
pub const BRANCH_WINDOW_MAX: Micros = SECOND;
/// Longest time from a branch's answer until its call is sent.
pub const LOAN_SLACK: Micros = HORIZON_MAX + BRANCH_WINDOW_MAX;
/// The times of a loan are longer by this part, 1/500, for two clocks that are each 0.1 % off.
pub const LOAN_DRIFT_PART: u64 = 500;
/// The leader keeps a branch's use for it from this long after the last answer that it knows to have arrived.
pub const HOME_SILENCE: Micros = 5 * SECOND;
/// Replaces [`HOME_SILENCE`] if the leader knows the ages of the branch's starts. Keeping the use then costs little at
/// first, so it begins sooner: after one more extension than is ever unconfirmed. Each second that the leader waits
/// takes a second's worth of starts from the branch.
pub const HOME_SILENCE_BY_AGE: Micros = 3 * RENEW_EVERY;
/// A branch relies on the leader keeping its use from this long after it sent the last extension that was answered.
pub const BRANCH_SILENCE: Micros = 7 * SECOND;
/// Longest `alone_for`. A dead region's part of the cap lies idle that long.
pub const ALONE_FOR_MAX: Micros = 3_600 * SECOND;
/// Shortest period under `alone_for`: only starts that still count after [`BRANCH_SILENCE`] are replaced.
pub const ALONE_PERIOD_MIN: Micros = 10 * SECOND;
/// Longest period under `alone_for`: what is kept for a dead branch lies idle for one period more.
pub const ALONE_PERIOD_MAX: Micros = 600 * SECOND;
/// Resolution of a branch's record of its own starts: at most 2400 entries for each dimension.
pub(crate) const RECENT_QUANTUM: Micros = 250_000;
/// Parts of a period by which a branch tells the ages of its starts. At a minute, what is kept for it then begins to
/// count in steps of a second.
pub const AGE_SLICES: usize = 64;
/// Calls that a branch owes: all of them could wait in one tenant's queue. Further ones ask the leader first.
pub const DEBTS_MAX: usize = TICKETS_PER_TENANT_MAX as usize;
/// Waiting calls that a branch knows of, and likewise its tenants' estimates. Each extension reads them all.
pub const BRANCH_RECORDS_MAX: usize = 20_000;
/// Calls started alone that a branch keeps for reporting. It admits no more while all of them still count.
pub const UNREPORTED_MAX: usize = 100_000;
/// How long a branch keeps an unreported call at most: no limit counts the call by then, and its target may be gone.
pub const UNREPORTED_MEMORY: Micros = 2 * ALONE_FOR_MAX;
/// Reports that a branch has under way: half a log entry, so that its return does not crowd out asks.
pub const REPORTS_AT_ONCE_MAX: usize = BATCH_OPERATIONS_MAX / 2;

/// Scoped limits of a policy: a few for each of the models of a provider. An ask is compared with each.
pub const SCOPED_LIMITS_MAX: usize = 128;
/// Tiers of a policy.
pub const TIERS_MAX: usize = 64;
/// Tenants in all tiers of a policy. Those beyond it get their tiers [one by one](crate::UpdateTenant).
pub const TIER_TENANTS_MAX: usize = 10_000;
/// Exceptions in the `caps` of all limits of a policy. Further tenants get their caps [one by
/// one](crate::UpdateTenant).
pub const CAP_EXCEPTIONS_MAX: usize = 10_000;
/// Label values with prices or aliases in a policy: half as many again as the largest public table of models has.
pub const PRICED_VALUES_MAX: usize = 8_192;
/// The most priced values that programs of [`Rules::V4`](crate::Rules::V4) accept.
pub const PRICED_VALUES_V4_MAX: usize = 4_096;
/// Kinds with a price of their own in one entry, beside its dimensions. Providers bill about a dozen.
pub const PRICE_EXTRAS_MAX: usize = 16;
/// Conditional rows of one entry's prices: four service tiers by four lengths of the prompt. A release is compared with each.
pub const PRICE_ROWS_MAX: usize = 16;
/// Until calls have reported their use, an estimate takes a range of output tokens to be at most this wide. SDKs name a
/// model's largest output as their maximum, which hardly any answer comes near.
pub const OUTPUT_GUESS_MAX: u64 = 4_096;
/// How long an estimated booking can be corrected, and a report is remembered: twice the time in which providers finish a batch.
pub const BOOKING_MEMORY: Micros = 48 * 3_600 * SECOND;
/// Bookings per target that can still be corrected. Beyond it, the oldest of the tenant with the most becomes final.
pub const OPEN_BOOKINGS_MAX: usize = 100_000;
/// The newest open bookings of a tenant that are read to tell what is held for it. The shard decides nothing meanwhile.
pub const HELD_BOOKINGS_MAX: usize = 1_000;
/// Reports and late releases that a target remembers, to take each once. Beyond it, the oldest of the tenant with the most
/// is forgotten.
pub const FINISHED_CALLS_MAX: usize = 400_000;
/// The ledger counts pico-USD, and budgets micro-USD.
pub(crate) const PICO_PER_MICRO: u64 = 1_000_000;
/// A price in pico-USD for each unit: a million dollars.
pub const PRICE_MAX: u64 = 1_000_000_000_000_000_000;
/// Bytes of all entries in the maps of a policy, each with its name and a number, so that it fits into a log entry.
pub const POLICY_ENTRIES_BYTES_MAX: usize = 1_400_000;
/// Shortest time for which a slot outlives its last heartbeat: several elections.
pub const TTL_MIN: Micros = 10 * SECOND;
/// Longest time for which a slot outlives its last heartbeat. A grant has to outlive its slots.
pub const TTL_MAX: Micros = 300 * SECOND;
/// For how long a priced call keeps its reservation after the last heartbeat, if its caller has promised heartbeats. That outlasts
/// an election, and frees a dead gateway's credit within 30 s.
pub const HEARTBEAT_TTL: Micros = 20 * SECOND;
/// The tokens a second that a model is taken to generate if nothing tells better. That is usual for a large model.
pub const OUTPUT_PER_SECOND: u64 = 50;
/// Heartbeats in one TTL: two can be lost.
pub const HEARTBEATS_PER_TTL: u64 = 3;
/// How long calls are taken to keep a slot until some have ended.
pub const HOLDING_START: Micros = SECOND;
/// The wait that is named to a call which fits a fixed window if running calls use less than they were charged. Nobody
/// knows when those end, and the reset may be weeks away.
pub const REFUND_WAIT: Micros = 2 * SECOND;
/// Calls that one call can pass because they are too large for the rest of a fixed window. Its ask examines each of them.
pub(crate) const PASSED_MAX: u64 = 256;
/// Blocked calls of one priority that a check looks at while each is too large for the rest of a fixed window. A smaller one
/// further back gets that rest when its caller asks again.
pub(crate) const OVERTAKING_CHECKED_MAX: usize = 8;
/// Slots that one operation frees because their heartbeats have stopped. A whole fleet may have died at once.
pub const SLOT_LAPSES_PER_OPERATION_MAX: usize = 1_024;
/// Rounds of the sweep in one tick, so that the grants of a dead fleet are soon booked on a quiet target.
pub(crate) const TICK_SWEEPS_MAX: usize = 16;
/// While slots are held, a leader [ticks](crate::SystemOperation::Tick) if its log was silent this long.
pub const TICK_EVERY: Micros = SECOND;
/// A leader proposes a [`Calendar`](crate::Calendar) this often: clocks drift by 12 ms at most meanwhile.
pub const CALENDAR_EVERY: Micros = 60 * SECOND;
/// Boundaries of each zone in a calendar. With three, two windows can pass without a leader.
pub const CALENDAR_ENDS: usize = 3;
/// Periods in a calendar, each with its zone, its unit and its first day. There are 600 zones, and 31 billing days in each.
pub const CALENDAR_ZONES_MAX: usize = 2_048;
/// How far a provider's wall clock may be from the cluster's.
pub const WALL_SKEW: Micros = SECOND;
/// Shortest fixed window that a provider enforces. Starts near a boundary count on both sides of it.
pub const PROVIDER_WINDOW_MIN: Micros = 10 * SECOND;
/// Largest `starvation_limit`.
pub const STARVATION_LIMIT_MAX: u32 = 10_000;
/// Calls of several weighted priorities that a strict call counts as ahead of it, since they are merged one by one.
/// With more, its wait is underestimated, and its caller asks once more.
pub const STARVATION_TURNS_MAX: u64 = 64;
/// Accounts with use, per target: about 360 MB. Beyond it, calls that would open another are rejected.
pub const ACCOUNTS_MAX: usize = 1 << 20;
/// Accounts up to which a new policy opens more, for copies of use. The rest of the table is left to new tenants.
pub const ACCOUNTS_COPIED_MAX: usize = ACCOUNTS_MAX / 4 * 3;
/// Calls per target that wait for accounts of their own tenants: the other half of the tickets is for those with quota.
pub const BLOCKED_MAX: u64 = TICKETS_PER_TARGET_MAX / 2;
/// Tenants per target with a tier or an exception [of their own](crate::UpdateTenant).
pub const TENANT_TERMS_MAX: usize = 250_000;
/// Tenants that a limit which is not enforced names as those that it would have held.
pub const WOULD_HOLD_TENANTS_MAX: usize = 16;
/// Pairs of a provider and a model that a target follows. Each can take 100 KB, which every snapshot copies at once.
pub const PROVIDER_ACCOUNTS_MAX: usize = 128;
/// Limits of each provider account: the four usual dimensions by the minute, and what the policy and the responses add.
pub const PROVIDER_ACCOUNT_LIMITS_MAX: usize = 16;
/// Limits of one account that the policy names, which leaves room for the usual ones and four from responses.
pub const PROVIDER_KNOWN_LIMITS_MAX: usize = 8;
/// The period of the limits that every provider account has.
pub const PROVIDER_USUAL_PERIOD: Micros = 60 * SECOND;
/// The pace at which an account begins if the policy names no rate. It serves 200 calls in seven seconds, and the first 429
/// of a smaller provider comes before many more are under way.
pub const QUICK_REQUESTS_PER_SECOND: u64 = 32;
/// The pace at which a limit of the policy begins if it has no cap, in requests: that of the lowest paid tiers.
pub const START_REQUESTS_PER_SECOND: u64 = 1;
/// The same in tokens or any other units but requests.
pub const START_UNITS_PER_SECOND: u64 = 1_000;
/// How long an idle provider account is remembered.
pub const PROVIDER_ACCOUNT_MEMORY: Micros = 86_400 * SECOND;
/// How long an idle provider account is remembered if the provider has answered, but never served a call.
pub const UNSERVED_ACCOUNT_MEMORY: Micros = 60 * SECOND;
/// Provider accounts are checked this often for what time has changed, all in one operation.
pub const PROVIDER_ADVANCE_EVERY: Micros = SECOND / 4;
/// Reporters whose newest responses count. The medians of seven withstand three that are wrong.
pub const REPORTERS_MAX: usize = 7;
/// A response counts until this many others have come, so that a dead worker soon has no say.
pub const REPORTER_RESPONSES: u64 = 32;
/// A reporter's response counts for at most this long, which is more than a worker waits for its probe in a small
/// fleet.
pub const REPORTER_MEMORY: Micros = 600 * SECOND;
/// Time between two probes of an account that is held.
pub const PROBE_EVERY: Micros = 60 * SECOND;
/// Shortest time that a caller is made to return after because a cap is rising fast: one doubling.
pub const RISING_SLEEP: Micros = SECOND;
/// While a cap rises fast, callers far back in the queue return later, so that each doubling of the queue's length adds
/// only this many asks a second.
pub const RISING_ASKS_PER_SECOND: u64 = 256;
/// Readings of one response. No provider reports more than six limits.
pub const READINGS_MAX: usize = 8;
/// A whole limit, as a `share` in percent.
pub const SHARE_MAX: u32 = 100;
/// Shortest `slow_after`.
pub const SLOW_AFTER_MIN: Micros = 1_000;
/// Longest `slow_after`: SDKs give up after ten minutes.
pub const SLOW_AFTER_MAX: Micros = 600 * SECOND;
/// Rows of a ledger. Further tenants and values are booked to one overflow row.
pub const LEDGER_ROWS_MAX: usize = 100_000;
/// Rows of a ledger that are read or taken at once: 330 KB with the longest names.
pub const LEDGER_PAGE_MAX: usize = 1_000;
/// How long a deleted target is remembered after the last take of its ledger, whose answer may have been lost.
pub const TAKE_MEMORY: Micros = 86_400 * SECOND;

/// A table whose keys callers choose has a reserve of this part of its bound, 1/4, for tenants that hold little of it.
pub const RESERVE_PART: usize = 4;
/// A tenant holds little of a table while it has less than this part, 1/1000. It then takes 250 tenants to fill the reserve.
pub const SMALL_HOLDER_PART: usize = 1_000;
/// In a small table, it holds little while it has fewer entries than this.
pub const SMALL_HOLDER_ENTRIES: usize = 4;
/// Rows that a full ledger adds for tenants, without their models: one for each tenant that can have terms.
pub const LEDGER_TENANT_ROWS_MAX: usize = TENANT_TERMS_MAX;
/// A full table of provider accounts may evict that of a single tenant after this time without a call.
pub const PROVIDER_ACCOUNT_IDLE: Micros = 60 * SECOND;
/// Reported waits whose principals a target remembers: those that end last.
pub const REPORTED_WAITS_MAX: usize = 16;
/// A shorter wait is over before an operator could ask who has reported it.
pub const REPORTED_WAIT_MIN: Micros = SECOND;

/// Units of one adjustment, or ten million dollars. As micro-USD it fits into 64 bits of pico-USD.
pub const ADJUSTMENT_MAX: u64 = 10_000_000_000_000;
/// Adjustments that a target remembers: about 100 MB. Beyond it, further ones are refused.
pub const ADJUSTMENTS_MAX: usize = 250_000;
/// How long an adjustment is remembered: longer than a month, and than a payment provider repeats its webhooks.
pub const ADJUSTMENT_MEMORY: Micros = 35 * 86_400 * SECOND;
/// The wait that is named to a call which has too little credit. Nobody knows when its tenant will pay.
pub const CREDIT_WAIT: Micros = 3_600 * SECOND;
/// The last day on which a month can begin. A shorter month uses its own last day.
pub const BILLING_DAY_MAX: u8 = 31;
/// Caps for single values that one tenant can have. Each update of the tenant copies them.
pub const VALUE_CAPS_PER_TENANT_MAX: usize = 10_000;
/// Caps for single values of all tenants of a target: about 20 MB.
pub const VALUE_CAPS_MAX: usize = 250_000;
/// Caps for single values in one update: 280 KB with the longest names.
pub const VALUE_CAPS_PER_UPDATE_MAX: usize = 1_000;
/// Accounts that one step through a tenant changes, which takes about a millisecond.
pub const ACCOUNTS_PER_STEP_MAX: usize = 1_024;
/// Percentages in a limit's `notify_at`. Every change of an account is compared with each.
pub const NOTIFY_AT_MAX: usize = 4;
/// Notices whose delivery one operation records.
pub const NOTICES_PER_OPERATION_MAX: usize = 256;
/// Limits of which an admission tells what remains. More would not fit into the headers that proxies pass on.
pub const REMAINING_LIMITS_MAX: usize = 4;

/// Calls of one prepaid grant: more than a process starts in the longest validity.
pub const PREPAID_CALLS_MAX: u32 = 1 << 20;
/// Units of a prepaid grant in any dimension, at their upper bounds. Its calls can use four times as much and still report
/// it, and as micro-USD it fits into 64 bits of pico-USD.
pub const PREPAID_UNITS_MAX: u64 = UNITS_MAX / 4;
/// The validity of a prepaid grant is this part of the shortest period, 1/600. It costs that part of a provider's cap.
pub const PREPAID_VALIDITY_PART: u64 = 600;
/// Shortest validity: several round trips, so that the next grant arrives in time.
pub const PREPAID_VALIDITY_MIN: Micros = 20_000;
/// Longest validity: what is not started is kept from others that long, and a 429 stops other processes that late.
pub const PREPAID_VALIDITY_MAX: Micros = 250_000;
/// A prepaid grant takes at most this part of what is left of a limit, 1/16, beyond what the pace frees in a horizon. The
/// grants then shrink as a quota runs out, and its last calls go to whoever asks.
pub const PREPAID_LEFT_PART: u64 = 16;

const _: () = assert!(
    PREPAID_VALIDITY_MAX < PERIOD_MIN,
    "every window has room for a validity"
);
const _: () = assert!(TTL_MAX < UNRELEASED_MEMORY_MIN);
const _: () = assert!(2 * TICK_EVERY < TTL_MIN / 2, "ticks leave no gap");
const _: () = assert!(
    BRANCH_SILENCE >= RENEWAL_WINDOW + HOME_SILENCE + HORIZON_MAX,
    "what home granted without keeping a branch's use has started before that goes on alone"
);
const _: () = assert!(
    RECALL_TAKES > HORIZON_MAX,
    "a call that waits for loans is not granted"
);
const _: () = assert!(
    BRANCH_WINDOW_MAX <= PERIOD_MIN,
    "home allows every window that a branch gives"
);
const _: () = assert!(
    HORIZON_MAX <= PERIOD_MIN,
    "grants alone never make an account's bucket refill faster than its cap"
);
const _: () = assert!(HOME_SILENCE_BY_AGE <= HOME_SILENCE);
const _: () = assert!(ALONE_PERIOD_MIN > BRANCH_SILENCE);
const _: () = assert!(
    RELEASED_MEMORY > CLIENT_RETRY_MAX,
    "a retry must meet the memory of its first try"
);
const _: () = assert!(
    FORMER_TENANT_WEIGHTS_MAX >= TENANT_WEIGHTS_MAX,
    "the policy that was just replaced is remembered, however large"
);
const _: () = assert!(UNRELEASED_MEMORY_MIN > RELEASED_MEMORY);
const _: () = assert!(
    ((TICKETS_PER_TARGET_MAX + TICKETS_PER_TARGET_MAX / RESERVE_PART as u64) as u128)
        * (UNITS_MAX as u128)
        < (1 << 63)
);
const _: () = assert!(ADJUSTMENT_MAX <= u64::MAX / PICO_PER_MICRO);
const _: () = assert!(IDS_PER_TARGET_MAX as u64 > TICKETS_PER_TARGET_MAX);
const _: () = assert!(HORIZON_MIN <= HORIZON_DEFAULT && HORIZON_DEFAULT <= HORIZON_MAX);

/// Upstreams of a target. With four models each, they have all of its provider accounts.
pub const UPSTREAMS_MAX: usize = 32;
/// Upstreams that an ask lists, and that it avoids. The choice builds a route for each, and a ticket stores their names.
pub const UPSTREAMS_PER_ASK_MAX: usize = 16;
/// Labels of a routed ask. Its upstream becomes one more.
pub const ROUTED_LABELS_MAX: usize = LABELS_MAX - 1;
/// Longest `spill_after` and `affinity_wait`. Providers finish even a batch within a day.
pub const ROUTING_WAIT_MAX: Micros = 86_400 * SECOND;
/// The default of `affinity_wait`: a call goes to its home if that has room, and never waits for it.
pub const AFFINITY_WAIT_DEFAULT: Micros = 1_000;
/// Failures without a success between them after which an upstream is down. One that fails every tenth call has so many in a
/// row once in 100,000 calls.
pub const FAILURES_UNTIL_DOWN: u32 = 5;
/// The failures for which an unexplained 429 counts. Each also halves the cap, and after three of them calls would wait long for the next try.
pub(crate) const FAILURES_PER_THROTTLE: u32 = 2;
/// The most that the failures of one tenant or key count for others, so that it takes two more to mark an upstream down for all.
pub const FAILURES_OF_OTHERS_MAX: u32 = FAILURES_UNTIL_DOWN - 2;
/// An unanswered call is overdue after this many times the mean time of its upstream's calls. Few healthy calls take that long.
pub(crate) const OVERDUE_FACTOR: u64 = 4;
/// No call is overdue sooner than this, so that a worker's pause or a change of leader does not pass for a hang.
pub(crate) const OVERDUE_MIN: Micros = 3 * SECOND;
/// The successful calls from which that mean is first trusted. Each further one has the weight of one among so many.
pub(crate) const OVERDUE_SAMPLES: u64 = 16;
/// The unanswered calls that an account watches. Those of two tenants are enough to mark it down for all.
pub(crate) const UNANSWERED_CALLS_MAX: usize = 2 * FAILURES_UNTIL_DOWN as usize;
/// Those of them that one key may have. That leaves room for the two which it takes to mark the account down for all.
pub(crate) const UNANSWERED_CALLS_PER_KEY_MAX: usize = UNANSWERED_CALLS_MAX - 2;
/// Time between two probes of an upstream that is down. Each costs a call one try, and a recovery is found within this time.
pub const DOWN_PROBE_EVERY: Micros = 5 * SECOND;
/// For this long a probe that is due is left to other tenants than the one that had the last, and half as long to other keys.
pub(crate) const DOWN_PROBE_TURN: Micros = SECOND;
/// The first calls of a queue look for a better upstream this often. Each look costs as much as an ask.
pub(crate) const MOVE_CHECK_EVERY: Micros = SECOND / 10;
/// A call leaves an upstream that works for a busy one only if its wait is longer than twice the new one by this much.
pub(crate) const MOVE_GAIN_MIN: Micros = 10 * SECOND;
/// Calls of one queue that are found to stay, before the sweep turns to other queues. The first of each priority fit into that.
pub(crate) const WALK_STEPS_MAX: usize = PRIORITIES_MAX + 1;
/// The pause between two walks over the whole queue of an upstream that is held or down.
pub(crate) const WALK_EVERY: Micros = SECOND;
/// Queues that are offered a free slot of another upstream at once. The others find it at their next look.
pub(crate) const MOVABLE_QUEUES_CHECKED_MAX: usize = UPSTREAMS_PER_ASK_MAX;
