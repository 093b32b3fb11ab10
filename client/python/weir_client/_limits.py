"""The limits of the Python layer. All others are in `_common`, or the Rust client's."""

# Milliseconds for which the main thread waits at a time. Python runs signal handlers only in between.
MAIN_THREAD_WAIT_MS = 50
# The same for other threads, which only an exception from another thread interrupts.
THREAD_WAIT_MS = 1_000
# One event loop in this many of the process's file descriptors gets two of its own; 32 loops under the usual limit.
DESCRIPTORS_PER_WATCHING_LOOP = 32
# Seconds between two looks of an event loop without descriptors: from a fast answer, doubling, to a small part of a
# try's timeout.
POLL_MIN_S = 0.001
POLL_MAX_S = 0.05
# Seconds for which `admit` waits for the resources to start a client, as the Rust client does for a connection, and
# between two tries.
SHORTAGE_WAIT_S = 30.0
SHORTAGE_PAUSE_S = 0.2
# Seconds between two extensions of a running call's grant, which lasts ten minutes at least: two tries may fail.
EXTEND_EVERY_S = 180.0
# Different mistakes in reported use that are warned of. More than a program has, unless it makes names from data.
WARNINGS_MAX = 1_024
# Seconds of a Retry-After that are believed: the longest period of a limit.
RETRY_AFTER_MAX_S = 31 * 86_400.0
# Seconds of any time that is given, as in the Rust binding: a year, which every clock can add.
SECONDS_MAX = 366 * 86_400
# Items of a list in a usage object, of which no more would fit.
USAGE_ITEMS_MAX = 1_024
# Keys of read usages that are remembered before the unused ones are looked for, so that a search serves many calls.
SWEEP_KEYS_MIN = 256
# Tasks whose failed upstreams a process remembers, at about 300 bytes each. Those that failed first are forgotten.
FAILED_TASKS_MAX = 10_000
