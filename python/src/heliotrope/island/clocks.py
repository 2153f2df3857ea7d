"""An island's view of each fragment: what it did since it last received it (Decoupled DiLoCo's counters).
Pure.

The same rules as `src/island/core/fragment-clock.ts`; a transcript of that one is replayed against these in the
tests.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal


@dataclass(frozen=True, slots=True)
class Work:
    steps: int
    tokens: int


@dataclass(frozen=True, slots=True)
class Clock:
    version: int
    # Number of the round that it counts.
    round: int
    steps: int = 0
    tokens: int = 0
    # Steps since receipt at which it reports the fragment due; 0 once the run needs no more of it.
    steps_until_due: int = 0
    reported: bool = False
    # Its counters at its last contribution; None before that, and after a restart, which has no copy.
    handed_in: Work | None = None
    # When the island began to hold for this fragment; it holds once a version, at most for the grace.
    held_since_s: float | None = None


@dataclass(frozen=True, slots=True)
class Unmerged:
    """What an island did that is in no merge yet, when it receives one."""

    since: Literal["receipt", "handing-in"]
    steps: int
    tokens: int
    # Steps of it for which a merge was due before: they make none due again.
    due_before: int


@dataclass(frozen=True, slots=True)
class Outer:
    """What an island has to know of the run's outer settings (`job.outer`)."""

    inner_steps: int
    fragments: int
    overlap_steps: int
    grace_s: float
    max_staleness: int
    local_share: float
    carry_over: bool
    exact_overlap: bool
    one_step_delay: bool
    pull: str
    up_codec: str
    error_feedback: bool
    # Whether only some of the islands train each round.
    sampled: bool = False
    # Whether updates are added up under masks.
    masked: bool = False
    # H grows with the run, as this times √step, from `inner_steps` up to 100.
    inner_steps_growth: float = 0.0


_MOST_GROWN = 100


def inner_steps_at(outer: Outer, run_step: int) -> int:
    """H of the round that begins at the run's step `run_step`."""
    grown = math.floor(outer.inner_steps_growth * math.sqrt(run_step) + 0.5)
    return max(outer.inner_steps, min(_MOST_GROWN, run_step, grown))


def received(version: int, round: int, steps_until_due: int, carried: Unmerged | None = None) -> Clock:
    """:param carried: work that is kept on top of what was received"""
    if carried is None:
        return Clock(version, round, steps_until_due=steps_until_due)
    due = 0 if steps_until_due == 0 else steps_until_due + carried.due_before
    return Clock(version, round, carried.steps, carried.tokens, due)


def stepped(clock: Clock, steps: int, tokens: int) -> Clock:
    return replace(clock, steps=clock.steps + steps, tokens=clock.tokens + tokens)


def handed_in(clock: Clock) -> Clock:
    return replace(clock, handed_in=Work(clock.steps, clock.tokens))


def unmerged(clock: Clock, merged: int) -> Unmerged | None:
    """What is in no merge when one comes that has the island's rounds up to `merged`: what it did since it
    handed in, or since it received if that came too late. None when it does not know."""
    before = clock.handed_in
    if merged < clock.round:
        due_before = clock.steps if before is None else before.steps
        return Unmerged("receipt", clock.steps, clock.tokens, due_before)
    if before is None:
        return None
    return Unmerged("handing-in", clock.steps - before.steps, clock.tokens - before.tokens, 0)


def steps_to_writing(clock: Clock, outer: Outer, steps_until_due: int) -> int:
    """With an exact overlap: in how many steps what was merged is to be written. 0 or less: now."""
    if clock.handed_in is None:
        return 0
    return min(outer.overlap_steps, steps_until_due) - (clock.steps - clock.handed_in.steps)


def is_due(clock: Clock) -> bool:
    return not clock.reported and 0 < clock.steps_until_due <= clock.steps


def holds_until_s(
    clocks: Sequence[Clock], outer: Outer, now_s: float, *, is_joined: bool = True
) -> float | None:
    """Until when the island has to hold; None when it may train on.

    It may run `overlap_steps` ahead of a fragment's merge, then waits; after the grace it trains on whether
    or not the merge came. When the run needs no more of any fragment, it holds for good. Once it has handed
    in all of them it waits for the first merge, however long that takes: it would take the place of all that
    was trained meanwhile.

    :param is_joined: whether a merge may come
    """
    if all(clock.steps_until_due == 0 or (is_joined and _is_replaced(clock, outer)) for clock in clocks):
        return math.inf
    until = [_held_since_s(clock, now_s) + outer.grace_s for clock in clocks if _is_ahead(clock, outer)]
    latest_s = max(until, default=-math.inf)
    return latest_s if latest_s > now_s else None


def holding(clocks: Sequence[Clock], outer: Outer, now_s: float) -> tuple[Clock, ...]:
    """Marks since when the island holds for each fragment that it is ahead of."""
    return tuple(
        replace(clock, held_since_s=now_s)
        if clock.held_since_s is None and _is_ahead(clock, outer)
        else clock
        for clock in clocks
    )


def steps_to_hold(clock: Clock, outer: Outer) -> int | None:
    """In how many steps it may have to hold for this fragment; None where it will not, or has done so
    already."""
    if clock.steps_until_due == 0 or clock.held_since_s is not None:
        return None
    return _end_of_stretch(clock, outer) + outer.overlap_steps - clock.steps


def _held_since_s(clock: Clock, now_s: float) -> float:
    return now_s if clock.held_since_s is None else clock.held_since_s


def _is_ahead(clock: Clock, outer: Outer) -> bool:
    return clock.steps_until_due > 0 and clock.steps >= _end_of_stretch(clock, outer) + outer.overlap_steps


def _is_replaced(clock: Clock, outer: Outer) -> bool:
    """Whether the merge takes the place of what is trained now."""
    is_kept = outer.carry_over or outer.exact_overlap or outer.local_share > 0
    # Where too few handed in, as in a secure sum, nothing is merged, and they are asked for more.
    is_asked_again = outer.masked or outer.sampled
    return clock.handed_in is not None and _is_ahead(clock, outer) and not is_kept and not is_asked_again


def _end_of_stretch(clock: Clock, outer: Outer) -> int:
    """The step at which its work for a merge ends: where it is due, or where it has handed in before, as one
    does that rested or was slower than the others. What it trained beyond, the merge would take the place of,
    unless the run carries it over."""
    before = clock.handed_in
    if outer.carry_over or outer.exact_overlap or before is None or before.steps == 0:
        return clock.steps_until_due
    return min(before.steps, clock.steps_until_due)
