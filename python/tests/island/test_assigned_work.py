"""Assigned ranges. The expected behavior is that of `src/island/core/assigned-work.ts` and `rounds.ts`."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from heliotrope.island import state as sm
from heliotrope.island.clocks import RoundRanges
from heliotrope.island.state_machine import steps_until_poll
from tests.island.test_overlap import Island


def leased() -> Island:
    """At the start of its third round: ten steps, three of overlap, and further batches to prefetch."""
    island = Island()
    island.pulled()
    island.merged(version=2, round_=2, overlapSteps=3, ranges=[[100, 4], [200, 16]], scheduleStride=0.5)
    return island


def change(island: Island, steps: int, *ranges: Any, version: int = 2) -> list[sm.Effect]:
    message = {"kind": "lease", "version": version, "stepsUntilDue": steps, "ranges": ranges}
    return island.happens(sm.InboundMessage(message))


def test_takes_the_learning_rate_factor_of_a_lease() -> None:
    island = leased()
    message = {"kind": "lease", "version": 2, "stepsUntilDue": 5, "ranges": [[100, 5]], "rateFactor": 1.41}
    island.happens(sm.InboundMessage(message))
    assert island.state.clocks[0].lease == RoundRanges(((100, 5),), 1, 1.41)


def test_never_trains_beyond_its_lease() -> None:
    island = leased()
    assert island.state.clocks[0].lease == RoundRanges(((100, 4), (200, 16)), 0.5)
    change(island, 10, [100, 4])
    assert (island.waits, steps_until_poll(island.state)) == (False, 4)
    island.steps(4)
    assert island.waits


def test_keeps_its_steps_if_a_new_lease_begins_with_them() -> None:
    island = leased()
    island.steps(5)
    due = sm.Send({"kind": "due", "fragment": 0, "version": 2, "slackMs": 0})
    assert change(island, 5, [100, 2], [102, 2], [200, 1]) == [due]
    assert island.pulled() == [sm.Contribute(0, 2, 3, 5, 500, False)]


def test_starts_a_new_round_if_its_batches_went_to_another_island() -> None:
    island = leased()
    island.steps(5)
    assert change(island, 10, [100, 10], version=1) == []
    assert change(island, 10, [100, 10]) == [sm.ApplyGlobal(0, sm.KEEP_NOTHING, 20)]
    assert (island.state.clocks[0].steps, island.state.clocks[0].round) == (0, 4)


def test_keeps_overlapped_steps_only_if_they_begin_the_next_lease() -> None:
    def merged(first: int) -> tuple[int, list[sm.Keep]]:
        island = leased()
        island.steps(10)
        island.pulled()
        island.steps(2)
        effects = island.merged(version=3, round_=3, ranges=[[first, 10]], overlapScale=0.8)
        return island.state.clocks[0].steps, [e.keep for e in effects if isinstance(e, sm.ApplyGlobal)]

    assert merged(206) == (2, [sm.Keep(0.0, "handing-in"), sm.Keep(0.8)])
    assert merged(207) == (0, [sm.KEEP_NOTHING])


def test_steps_of_a_checkpoint_stay_on_the_lease_that_they_were_taken_on() -> None:
    island = leased()
    saved = replace(island.state.clocks[0], steps=3, lease=RoundRanges(((50, 10),)))
    island.happens(sm.Prepared("latest", (saved,), 20))
    assert island.state.place == 23
    assert change(island, 10, [100, 4], [200, 16]) == [sm.ApplyGlobal(0, sm.KEEP_NOTHING, 20)]
