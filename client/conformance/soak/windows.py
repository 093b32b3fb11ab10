"""How full each kind of limit has been, over all its windows. Times are in seconds, and ascend."""

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

# How long before a given arrival its call may have started.
Lag = Callable[[float], float]


class Peak(NamedTuple):
    calls: float
    at: float
    """The first moment with so many."""


def highest(peaks: Sequence[Peak]) -> Peak:
    return max(peaks, key=lambda it: it.calls, default=Peak(0, 0))


def sliding(times: Sequence[float], per: float) -> Peak:
    """The most calls in any window of one period, wherever it begins."""
    peaks, first = [], 0
    for last, at in enumerate(times):
        while times[first] <= at - per:
            first += 1
        peaks.append(Peak(last - first + 1, at))
    return highest(peaks)


def sliding_starts(times: Sequence[float], per: float, cap: int, lag: Lag) -> Peak:
    """As `sliding`, for the starts of calls that arrived up to `lag` later.

    Each call gets the earliest start that its arrival and the cap allow, so no other choice could fit if this does not.
    Unlike a window that is shorter by `lag`, that also finds a small excess which goes on for several periods.
    """
    starts: list[float] = []
    for at in times:
        # The microsecond keeps rounding from putting both calls into one window.
        room_at = starts[-cap] + per + 1e-6 if len(starts) >= cap else -math.inf
        starts.append(min(at, max(at - lag(at), room_at, *starts[-1:])))
    return sliding(starts, per)


def bucket(times: Sequence[float], rate: float) -> Peak:
    """The depth that a bucket with this refill a second needs in order to admit all calls."""
    peaks = [Peak(0, -math.inf)]
    for at in times:
        owed, since = peaks[-1]
        peaks.append(Peak(max(owed - (at - since) * rate, 0) + 1, at))
    return highest(peaks[1:])


class Slack(NamedTuple):
    """How far from its arrival a call may have been counted."""

    lag: Lag = lambda _: 0
    lead: float = 0
    in_flight: int = 0
    """The most calls that can be on their way at a reset."""
    since: float = -math.inf
    """Nothing was counted before this time."""


def fixed(unix_times: Sequence[float], per: float, cap: int, slack: Slack) -> Peak:
    """The most calls between two resets, which are at multiples of the period.

    A call that may belong to either of two windows gets the earlier one if that has room.
    """
    windows: Counter[int] = Counter()
    carried_back: Counter[int] = Counter()
    peaks = []
    for at in unix_times:
        earliest = max(at - slack.lag(at), slack.since)
        earlier, window, later = (int(it // per) for it in (earliest, at, at + slack.lead))
        if earlier < window and windows[earlier] < cap and carried_back[earlier] < slack.in_flight:
            carried_back[earlier] += 1
            window = earlier
        elif windows[window] >= cap:
            window = later
        windows[window] += 1
        peaks.append(Peak(windows[window], at))
    return highest(peaks)


def slots(arrived: Sequence[float], answered: Sequence[float]) -> Peak:
    """The most calls that ran at once."""
    peaks, running = [], 0
    for at, change in sorted([(it, 1) for it in arrived] + [(it, -1) for it in answered]):
        running += change
        peaks.append(Peak(running, at))
    return highest(peaks)
