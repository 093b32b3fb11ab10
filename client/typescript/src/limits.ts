/** All bounds of the client, with their units and reasons. */

export * from "./common.js";

/** Addresses of one client. Three to five are usual. */
export const SERVERS_MAX = 64;
/** One answer. A target with all its prices and tiers is the largest. */
export const ANSWER_BYTES_MAX = 16 * 1024 * 1024;

/** The cluster's bound for a duration: 31 days. */
export const DURATION_MAX_MS = 31 * 86_400_000;
/** Runtimes fire a longer timer at once. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

/** Default timeout of a request: twice the time after which a node says that it has no decision. */
export const TRY_TIMEOUT_MS = 1000;
/** Default silence before an outage: longer than an election. */
export const UNGATED_AFTER_MS = 3000;
/** A timeout that fires this late shows that this process stood still, and says nothing about the node. */
export const STALL_MS = 200;
/** A probe that fails this soon was refused. Repeating three such probes puts an outage off by little. */
export const REFUSED_WITHIN_MS = 100;
/** How far late answers lengthen the timeout of a request: well above `LINGER_MS`, and the most that a user can set. */
export const SLOW_TRY_MAX_MS = 10_000;
/** How long such a timeout counts if no further answer is measured. */
export const SLOW_COUNTS_FOR_MS = 60_000;
/** One long poll. A node that hangs is noticed after it, before the call's place expires. */
export const POLL_MS = 5000;
/** How long `tryAdmit` looks for a node that decides, before it defers the call itself. */
export const DECISION_MS = 1500;
/** How long a node that did not answer is asked last: longer than an election. */
export const SUSPECT_MS = 5000;
/** How long after a failure the first node is tried again although another answers. A try may cost a timeout. */
export const RETURN_AFTER_MS = 60_000;
/** First pause after a request that failed. It doubles. */
export const BACKOFF_MIN_MS = 20;
/** Longest such pause while an election may be under way. */
export const BACKOFF_MAX_MS = 400;
/** Longest such pause at all. The call is back before its place expires. */
export const BACKOFF_LONG_MS = 5000;
/** Longest pause for overload that is kept. Nodes ask for seconds, so a longer one is a fault. */
export const PAUSE_MAX_MS = 60_000;
/** A call with a place in the queue waits for no longer pause, or it would lose the place. */
export const PLACED_PAUSE_MAX_MS = 2400;
/** Asks for one target that await their answers, without long polls. Each has a connection. Enough for 10,000 a second at 100 ms. */
export const ASKS_MAX = 1024;
/** Other requests of one kind that are sent at a time. Enough for 10,000 calls a second at 25 ms each. */
export const FIRST_TRIES_MAX = 256;
/** Those that may be repeating a request, so that a cluster in trouble gets a few hundred a second at most. */
export const REPEATS_MAX = 16;
/**
 * How long a request stays open after its timeout. A late answer shows that the node lives, and saves the connection.
 * With syncs of 1.5 s, an ask that waits for the commit before its own takes so long.
 */
export const LINGER_MS = 6000;
/** Such requests to one node. Further ones are closed, so that a node which hangs does not use up the file descriptors. */
export const LINGERING_MAX = 32;
/** How often those who wait for a turn look for one that a runtime has dropped. */
export const TURN_CHECK_MS = 1000;
/** How long the cancel of a waiting call is repeated. A lost one can leave a billed grant, and slow disks elect in 18 s. */
export const CANCEL_FOR_MS = 30_000;
/** How long anything else is repeated at first. The cluster remembers a call for longer, so it knows every repeat. */
export const RETRY_MAX_MS = 10_000;
/** Releases and cancels under way. Further ones are dropped and counted; their charge expires by itself. */
export const DELIVERIES_MAX = 16_384;
/** How long a release is kept after that, from feature level 5: half of the time in which it corrects an estimate. */
export const KEPT_FOR_MS = 24 * 3_600_000;
/** How long the cluster remembers the report of an ungated call. It would charge a later one as another call. */
export const CORRECTS_FOR_MS = 48 * 3_600_000;
/** Kept releases: as many as a large process has running calls. Further ones are dropped and counted. */
export const KEPT_MAX = 16_384;
/** Their size: a kilobyte for each. */
export const KEPT_BYTES_MAX = 16 * 1024 * 1024;
/** Longest pause before one of them is tried for each target. */
export const KEPT_EVERY_MS = 2000;
/** Default of how long `flush` and `close` wait: enough for an election. */
export const FLUSH_MS = 5000;

/** The least time that is asked for between an answer and the sending of its call: enough within a region. */
export const WINDOW_MIN_MS = 50;
/** The most that a node accepts. */
export const WINDOW_MAX_MS = 10_000;
/** Recent answers from which that time is chosen. */
export const WINDOW_SAMPLES = 16;
/** The longest `send_spread` that a policy has by default. A call that is later still than its window draws a warning. */
export const SEND_SPREAD_USUAL_MS = 100;
/** Late grants in a row after which `tryAdmit` defers, and `admit` pauses and warns. */
export const LATE_IN_A_ROW_MAX = 4;
/** The node's bound for the requests of one attempt. */
export const SEQUENCE_MAX = 100_000;
/** How often a grant without slots is extended. It lasts ten minutes at least, so two tries may fail. */
export const EXTEND_EVERY_MS = 180_000;

/** Nodes whose probes must fail before an outage, unless there are fewer. Two of five may be down while the cluster works. */
export const SILENT_NODES_MIN = 3;
/** Parts of `ungatedAfterMs`, after each of which a silence is probed. Most silences end before the first. */
export const SILENCE_PARTS = 3;
/** Evidence of a quorum that is younger is recent, however short `ungatedAfterMs` is: five of a leader's heartbeats. */
export const RECENT_MS = 500;
/** Probes in a row that must find no quorum before an outage. A single one may have met a stale connection. */
export const PROBES_TO_BEGIN = 2;
/** In an outage, one of so many probes goes through the log, since a branch can decide without a quorum. */
export const LOG_PROBE_EVERY = 4;
/** A silence ends if the quorum lives and no ask has failed for this long: longer than a call pauses and asks. */
export const CALM_MS = 7000;
/** Mean pause between two probes in an outage. */
export const PROBE_EVERY_MS = 500;
/** Answered probes in a row that end an outage. One answer of an unstable cluster must not make a fleet wait again. */
export const PROBES_TO_END = 2;
/** Probing stops, and silence is forgotten, when no call has needed the target for this long. */
export const IDLE_MS = 30_000;
/** How long a refusal that a node could not confirm keeps calls from going out ungated. */
export const REFUSAL_STANDS_MS = 60_000;
/** Targets whose state is kept: those of a full shard. */
export const TARGETS_MAX = 10_000;
/** Ungated calls kept for reporting. Further ones are only counted. */
export const UNGATED_MAX = 10_000;
/** The responses of those calls. Beyond it, calls are reported with their estimates. */
export const UNGATED_RESPONSE_BYTES_MAX = 8 * 1024 * 1024;
/** Its bound for a report's size, less room for the envelope. */
export const REPORT_BYTES_MAX = 240 * 1024;
/** Longest pause before a report. The clients of a fleet all come back from an outage at once. */
export const REPORT_PAUSE_MS = 400;
/** Mean pause before a report is tried again. */
export const REPORT_EVERY_MS = 2000;
/** Calls, and as many accounts, that are remembered as held by a limit of our own. */
export const SPENT_MAX = 32_768;
/** Limits of one target in which they are looked up: all that a policy can have. */
export const SPENT_LIMITS_MAX = 160;
/** Longest pause of a held call. It need not hurry, but is back before its place expires. */
export const HELD_RETRY_MS = 5000;
/** Targets whose policy is kept. */
export const POLICIES_MAX = 1000;
/** How long a policy is used before it is read again. */
export const POLICY_FRESH_MS = 60_000;
/** Shortest pause between two reads of one policy. */
export const POLICY_TRY_MS = 1000;
/** Shortest interval between two warnings of one kind. */
export const WARNING_EVERY_MS = 60_000;
/** Mistakes of the program that are remembered, so that each is warned of once. */
export const MISTAKES_MAX = 1024;

/** Largest message of AWS's event stream that is read. Those of models have a few hundred bytes. */
export const FRAME_BYTES_MAX = 1024 * 1024;
/** Most that is read of a form that is a stream before its call asks. Providers take sound and images of 25 MB. */
export const FORM_AHEAD_BYTES_MAX = 32 * 1024 * 1024;
/** Longest wait for that. A form that comes more slowly, such as a live recording, has to name its model first. */
export const FORM_AHEAD_MS = 2000;
/** Of a part of a form, the headers that are read. They have its name, and perhaps that of a file. */
export const FORM_HEAD_BYTES_MAX = 1024;
/** Most that is kept of one text in an error. Google names the wait after some 600 characters. */
export const TEXT_BYTES_MAX = 1024;
/** Most that is read of one text. No character has less than a byte. */
export const TEXT_CHARS_MAX = TEXT_BYTES_MAX;
/** Most that is kept of a field's name. Real ones have half as much. */
export const FIELD_CHARS_MAX = 64;
/** Of an error's body, what is read before the verdict is asked for. The caller gets the rest as it comes. */
export const ERROR_BYTES_MAX = 64 * 1024;
/** How long the node's verdict is waited for, before the status alone decides. */
export const VERDICT_MS = 2000;
/** The part of a request's timeout for which it waits by default. The provider needs the rest for its answer. */
export const WAIT_SHARE = 0.5;
/** Longest wait of a request that is signed for AWS, which accepts a signature for five minutes. */
export const SIGNED_WAIT_MAX_MS = 240_000;
/** Requests whose ages differ by less when they are aborted have met the same timeout. Timers are seldom later. */
export const SAME_AGE_MS = 50;
/** How often a throttled request is sent again. A provider that still refuses it has a reason that Weir cannot see. */
export const RESENDS_MAX = 3;
/** Before the first of these if the provider names no wait. It doubles. */
export const RESEND_PAUSE_MS = 250;
/** Longest such wait of a request without a deadline: the default timeout of the SDKs. */
export const RESEND_PAUSE_MAX_MS = 600_000;
/** Shortest pause before a request asks again that only the reservations of running calls keep out. */
export const RESERVED_PAUSE_MIN_MS = 100;
/** Longest such pause. A running call may end at any moment. */
export const RESERVED_PAUSE_MAX_MS = 1000;
/** Refusals that `refusalOf` finds by a copy of their headers. An SDK hands on its error within moments. */
export const REFUSALS_MAX = 4096;
/** Errors, responses and bodies that `refusalOf` looks through. A framework around an SDK makes fewer than ten. */
export const LAYERS_MAX = 64;

/** Default of the longest wait for which a task keeps its slot. Engines may stretch a shorter timer to a second. */
export const WAIT_IN_PLACE_MS = 1000;
/** A sleeper returns this long before its turn and waits in place, since timers and dispatch are never on time. */
export const RETURN_EARLY_MS = 250;
/** Shortest sleep of a task. To an engine, a delay of zero means that none was given. */
export const SLEEP_MIN_MS = 10;
/** Sleep of a task after a 429 without Retry-After, and in an outage. */
export const TASK_PAUSE_MS = 1000;
/** Longest sleep of a task that found the queue full. Thousands wait, so there is no hurry. */
export const QUEUE_FULL_PAUSE_MS = 15_000;
/** Default of how long tasks outlast a cluster that decides nothing: enough to restart all of its nodes. */
export const OUTAGE_MAX_MS = 60_000;
/** 429s of one task at one worker that spend no attempt. Some never end, as for an account without credit. */
export const THROTTLES_MAX = 10;
