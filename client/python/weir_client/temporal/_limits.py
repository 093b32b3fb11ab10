"""The bounds of the plugin, with their units and reasons."""

WAIT_IN_PLACE_S = 1.0
"""Default of the longest expected wait that stays in its slot. Temporal may stretch a shorter timer to a second."""
BRIEF_WAIT_S = 0.25
"""The same while half of the slots wait already: giving a slot back and taking it again costs about as much."""
OVERRUN_FACTOR = 3
"""How many times longer a wait in place may turn out, because higher priorities get ahead of it."""
TIMEOUT_PART = 0.1
"""The part of an attempt's timeout that a wait in place may take. The timeout was chosen for the call."""
TIMEOUT_PART_COUNTED = 0.5
"""The same if giving the slot back would spend one of a limited number of attempts."""
RETURN_EARLY_S = 0.25
"""A sleeper returns this long before its turn and waits in place: timers and dispatch are never on time."""
SLEEP_MIN_S = 0.01
"""Shortest sleep. To Temporal a delay of zero means none was given."""
CHECK_EVERY_S = 0.1
"""How often a wait in place heartbeats and looks for a cancel, of which threaded activities get no notice."""
SLOTS_DEFAULT = 100
"""Slots assumed if the worker names no number: the default of the SDK."""

PAUSE_S = 1.0
"""Sleep after a 429 without Retry-After, and between asks in an outage."""
QUEUE_FULL_PAUSE_S = (5.0, 15.0)
"""Range of the sleep of a call that found the queue full: thousands wait, so there is no hurry."""
FAR_WAIT_S = 3_600.0
"""A call that sleeps on its workflow's timer keeps its place, by asking each minute, only this close to its start."""
FAR_SLEEP_PART = 0.1
"""Before that, it sleeps for this part of what it has waited. A month then takes 160 sleeps instead of 45 000."""
HELD_SLEEP_MAX_S = 60.0
"""Longest sleep of a call that is held in an outage. Sleeps grow to it, by the same part of the outage."""
OUTAGE_MAX_S = 60.0
"""Default of how long calls outlast a cluster that decides nothing: enough to restart all of its nodes."""
THROTTLES_MAX = 10
"""429s of one call that spend no attempt. Some never end, as for an account without credit."""
CANCEL_MAX_S = 1.0
"""How long a slot is held to give up a place, which would lapse anyway."""
OPTION_MAX_S = 31 * 86_400.0
"""Longest time in an option: the longest period of a limit."""

DESCRIBE_EVERY_S = 0.2
"""Pause between a worker's questions whether a run with sleepers has ended. They count against Temporal's limits."""
DESCRIBE_RUN_EVERY_S = 0.5
"""Shortest time between two such questions about one run."""
DESCRIBE_MAX_S = 5.0
"""How long one such question may hold up the others."""
CHECKS_AFTER_FIND = 20
"""Questions without a pause after one that freed a place: enough to find all of a batch that is a tenth of a queue."""
WATCH_AFTER_DUE_S = 10.0
"""How long a sleeper is watched beyond its sleep. By then it has returned to some worker, or its place has lapsed."""
SLEEPING_RUNS_MAX = 100_000
"""Runs with sleepers that a worker remembers, at about a kilobyte each. The places of others lapse by themselves."""

TARGETS_MAX = 10_000
"""Targets that a worker remembers: those of a full shard."""
CLIENTS_MAX = 64
"""Clients of transports for which it does so. A program has one, unless it makes one for each call."""
PRIORITIES_FRESH_S = 30.0
"""How long the order of a policy's priorities is used before it is read again."""
PRIORITIES_WAIT_S = 1.0
"""How long calls wait for that order, from the first that needs it. After it, the cluster may well be down."""
FAIRNESS_KEY_BYTES_MAX = 64
"""Temporal's bound, in UTF-8. Its server answers a longer key by failing the workflow task, for ever."""
ID_PART_CHARS = 48
"""Of the run's and the activity's id in an admission id, which has at most 128 bytes."""
EXIT_WAIT_S = 5.0
"""How long an exit waits for the threads of Temporal's SDK. They need one turn on a processor, however busy it is."""
EXIT_POLL_S = 0.001
"""How often it looks meanwhile. Each pause leaves the interpreter lock to them."""
