"""Per-fragment counters of local work since the last global version (as in Decoupled DiLoCo). Pure.

Mirrors `src/island/core/fragment-clock.ts`. The tests replay a transcript of that implementation.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from heliotrope.protocol.ranges import Ranges

# As in `src/island/core/fragment-clock.ts`.
_MAX_ROUNDS_PER_UPDATE = 4


@dataclass(frozen=True, slots=True)
class Work:
    steps: int
    tokens: int


@dataclass(frozen=True, slots=True)
class Overlap:
    # Maximum steps past the end of the round.
    steps: int
    # The round's work at the snapshot that is uploaded. None until it is taken.
    snapshot: Work | None = None


@dataclass(frozen=True, slots=True)
class RoundRanges:
    # Step k of the round trains on batch k of these ranges. Adjacent ones are joined.
    ranges: Ranges
    # Steps of the learning rate schedule per step of this island.
    schedule_stride: float = 1.0
    # Multiplies the learning rate.
    rate_factor: float = 1.0


@dataclass(frozen=True, slots=True)
class Clock:
    version: int
    # The round to which these counters belong.
    round: int
    steps: int = 0
    tokens: int = 0
    # Step count at which the fragment is reported due for a merge; 0 once the run needs no more updates.
    steps_until_due: int = 0
    reported: bool = False
    # Counters at the last upload. None before the first upload and after a restart.
    handed_in: Work | None = None
    # When the island began to wait for this merge. It waits once per version, at most for the grace period.
    held_since_s: float | None = None
    # Whether the island came back from a pause during this round.
    is_resumed: bool = False
    # Set if the coordinator lets this island train on during this round's merge (`outer.adaptiveOverlap`).
    overlap: Overlap | None = None
    # Set if the coordinator assigns the work (`assigned_work.py`). Checkpoints store this key.
    lease: RoundRanges | None = None


@dataclass(frozen=True, slots=True)
class Unmerged:
    """Local work that is not included in a merge that has just arrived."""

    since: Literal["receipt", "handing-in"]
    steps: int
    tokens: int
    # Steps that already counted toward an earlier due merge, and do not count again.
    due_before: int


@dataclass(frozen=True, slots=True)
class Outer:
    """The outer-loop settings that an island needs (`job.outer`)."""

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
    # Whether each round trains only a sample of the islands.
    sampled: bool = False
    # Whether secure aggregation is on.
    masked: bool = False
    # The number of inner steps grows as this factor times √step, from `inner_steps` up to 100.
    inner_steps_growth: float = 0.0
    # False without outer momentum: a merge makes no progress of its own, so overlapped steps count in full.
    damps_overlap: bool = True
    # Whether the island waits for a late merge without a time limit.
    waits_for_merges: bool = False


_MAX_GROWN_INNER_STEPS = 100


def inner_steps_at(outer: Outer, run_step: int) -> int:
    """Number of inner steps (H) in the round that begins at `run_step`."""
    grown = math.floor(outer.inner_steps_growth * math.sqrt(run_step) + 0.5)
    return max(outer.inner_steps, min(_MAX_GROWN_INNER_STEPS, run_step, grown))


def received(version: int, round: int, steps_until_due: int, carried: Unmerged | None = None) -> Clock:
    """The clock after receiving a global version. `carried` is local work that is kept on top of it."""
    if carried is None:
        return Clock(version, round, steps_until_due=steps_until_due)
    due = 0 if steps_until_due == 0 else steps_until_due + carried.due_before
    return Clock(version, round, carried.steps, carried.tokens, due)


def is_plain_rounds(outer: Outer) -> bool:
    """Whether all islands merge the whole model together, and wait for the result."""
    is_delayed = outer.overlap_steps > 0 or outer.exact_overlap or outer.carry_over or outer.one_step_delay
    is_partial = outer.fragments > 1 or outer.pull != "present" or outer.sampled
    return not (is_delayed or is_partial or outer.masked)


def with_overlap(clock: Clock, steps: int) -> Clock:
    return replace(clock, overlap=Overlap(steps)) if steps > 0 else clock


def overlap_steps_of(clock: Clock, outer: Outer) -> int:
    """Steps that the island may take past the end of a round before it waits."""
    return outer.overlap_steps if clock.overlap is None else clock.overlap.steps


def overlapped_work(clock: Clock, merged: int) -> Unmerged | None:
    """The steps since an overlapped round's snapshot, if a merge of the rounds up to `merged` includes it."""
    snapshot = None if clock.overlap is None else clock.overlap.snapshot
    # An update that missed the merge may still arrive for the next one, so its steps must not be kept.
    if snapshot is None or clock.handed_in is None or merged < clock.round or clock.steps == snapshot.steps:
        return None
    return unmerged(replace(clock, handed_in=snapshot), merged)


def stepped(clock: Clock, steps: int, tokens: int) -> Clock:
    return replace(clock, steps=clock.steps + steps, tokens=clock.tokens + tokens)


def mark_uploaded(clock: Clock) -> Clock:
    return replace(clock, handed_in=Work(clock.steps, clock.tokens))


def unmerged(clock: Clock, merged: int) -> Unmerged | None:
    """Local work missing from a merge that includes this island's rounds up to `merged`.

    This is the work since the upload, or since the last global version if the upload missed the merge.
    Returns None if it is unknown.
    """
    before = clock.handed_in
    if merged < clock.round:
        due_before = clock.steps if before is None else before.steps
        return Unmerged("receipt", clock.steps, clock.tokens, due_before)
    if before is None:
        return None
    return Unmerged("handing-in", clock.steps - before.steps, clock.tokens - before.tokens, 0)


def steps_until_apply(clock: Clock, outer: Outer, steps_until_due: int) -> int:
    """With exact overlap: steps left until the merged fragment is applied. Zero or less means now."""
    if clock.handed_in is None:
        return 0
    return min(outer.overlap_steps, steps_until_due) - (clock.steps - clock.handed_in.steps)


def is_due(clock: Clock) -> bool:
    return not clock.reported and 0 < clock.steps_until_due <= clock.steps


def wait_until_s(
    clocks: Sequence[Clock], outer: Outer, now_s: float, *, is_joined: bool = True
) -> float | None:
    """Time until which the island must wait for a merge; None if it can keep training.

    The island runs up to `overlap_steps` ahead of a fragment's merge, then waits for at most the grace
    period. It waits indefinitely if further steps cannot be merged: the run needs no more updates, the next
    merge would overwrite them, the coordinator would not credit them, or the island is disconnected.

    :param is_joined: whether the island is connected, so that a merge can arrive
    """
    if all(c.steps_until_due == 0 or _is_replaced(c, outer) or _is_exhausted(c, outer) for c in clocks):
        return math.inf
    if not is_joined and any(_is_ahead(clock, outer) for clock in clocks):
        return math.inf
    # Steps beyond the round would not be merged, and with DP-SGD they would spend the privacy budget.
    if outer.waits_for_merges and all(
        clock.steps >= clock.steps_until_due + overlap_steps_of(clock, outer) for clock in clocks
    ):
        return math.inf
    until = [_held_since_s(clock, now_s) + outer.grace_s for clock in clocks if _is_ahead(clock, outer)]
    latest_s = max(until, default=-math.inf)
    return latest_s if latest_s > now_s else None


def mark_waiting(clocks: Sequence[Clock], outer: Outer, now_s: float) -> tuple[Clock, ...]:
    """Record the start of the wait for each fragment whose overlap is used up."""
    # After a pause, fragments may be pulled one by one with no step in between. They share one grace period.
    uploaded = [c for c in clocks if c.handed_in is not None and c.handed_in.steps == c.steps]
    since_s = min((_held_since_s(clock, now_s) for clock in uploaded), default=now_s)
    return tuple(
        replace(clock, held_since_s=since_s if _is_cut_short(clock, outer) else now_s)
        if clock.held_since_s is None and _is_ahead(clock, outer)
        else clock
        for clock in clocks
    )


def steps_until_wait(clock: Clock, outer: Outer) -> int | None:
    """Steps left until the island may have to wait for this fragment; None if it will not wait (again)."""
    if clock.steps_until_due == 0 or clock.held_since_s is not None:
        return None
    if _is_cut_short(clock, outer):
        return 0
    return _last_useful_step(clock, outer) + overlap_steps_of(clock, outer) - clock.steps


def _held_since_s(clock: Clock, now_s: float) -> float:
    return now_s if clock.held_since_s is None else clock.held_since_s


def _is_ahead(clock: Clock, outer: Outer) -> bool:
    return clock.steps_until_due > 0 and (
        _is_cut_short(clock, outer)
        or clock.steps >= _last_useful_step(clock, outer) + overlap_steps_of(clock, outer)
    )


def _is_cut_short(clock: Clock, outer: Outer) -> bool:
    """Whether a pause made the island upload before the end of its round, possibly without any steps."""
    is_early = clock.handed_in is not None and clock.handed_in.steps < clock.steps_until_due
    return clock.is_resumed and is_early and not (outer.carry_over or outer.exact_overlap)


def _is_replaced(clock: Clock, outer: Outer) -> bool:
    """Whether the next merge will overwrite the steps being trained now."""
    is_kept = outer.carry_over or outer.exact_overlap or outer.local_share > 0
    # With secure aggregation or sampling, a merge can miss its quorum, and islands are then asked again.
    is_asked_again = outer.masked or outer.sampled
    # An upload without steps may never be merged: a merge needs at least one update with work.
    has_steps = clock.handed_in is not None and clock.handed_in.steps > 0
    return has_steps and _is_ahead(clock, outer) and not is_kept and not is_asked_again


def _is_exhausted(clock: Clock, outer: Outer) -> bool:
    """Whether the update holds as many rounds of work as the coordinator is sure to credit."""
    max_steps = _MAX_ROUNDS_PER_UPDATE * (clock.steps_until_due + overlap_steps_of(clock, outer))
    return clock.steps >= max_steps and not (outer.masked or outer.sampled)


def _last_useful_step(clock: Clock, outer: Outer) -> int:
    """The step at which work for the next merge ends.

    This is the due step, or the step of an earlier upload by a paused or slow island. The merge overwrites
    later steps unless the run carries them over.
    """
    before = clock.handed_in
    if outer.carry_over or outer.exact_overlap or before is None or before.steps == 0:
        return clock.steps_until_due
    return min(before.steps, clock.steps_until_due)
