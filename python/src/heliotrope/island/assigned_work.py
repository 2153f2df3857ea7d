"""The island's side of assigned work. Pure. Mirrors `src/island/core/assigned-work.ts`.

Invariant: the steps of a round are the first batches of its ranges, in order. The coordinator therefore knows
the records of an update from its number of steps.
"""

from __future__ import annotations

from heliotrope.island.clocks import Clock, RoundRanges
from heliotrope.island.state import Message
from heliotrope.protocol.ranges import count_batches, join_ranges, slice_ranges


def ranges_in(message: Message) -> RoundRanges | None:
    """The ranges of a `place` or `lease` message."""
    if "ranges" not in message:
        return None
    stride, rate_factor = message.get("scheduleStride", 1.0), message.get("rateFactor", 1.0)
    return RoundRanges(join_ranges(message["ranges"]), stride, rate_factor)


def assigned_steps_left(clock: Clock) -> int | None:
    """The steps that the assigned ranges still allow, if any are assigned. Further batches are prefetched."""
    if clock.lease is None:
        return None
    allowed = clock.steps_until_due + (0 if clock.overlap is None else clock.overlap.steps)
    return max(0, min(count_batches(clock.lease.ranges), allowed) - clock.steps)


def continues_ranges(clock: Clock, count: int, following: RoundRanges | None) -> bool:
    """Whether `following` begins with the batches of the last `count` steps, so that they count toward it."""
    if following is None:
        return True
    trained = slice_ranges(clock.lease.ranges if clock.lease else (), clock.steps - count, clock.steps)
    return count_batches(trained) == count and trained == slice_ranges(following.ranges, 0, count)


def restored_ranges(clock: Clock, run_step: int) -> RoundRanges:
    """The ranges of a checkpoint's steps, which the coordinator then confirms or replaces.

    Version 0.4.0 saved none, and a lone island read on from the run's step.
    """
    return clock.lease or RoundRanges(join_ranges([(run_step, clock.steps)]))
