"""State transitions of a fragment's round: due, snapshot, upload, merge, apply. Pure."""

from __future__ import annotations

from dataclasses import replace

from heliotrope.island.assigned_work import continues_ranges, ranges_in
from heliotrope.island.clocks import (
    Work,
    inner_steps_at,
    is_due,
    mark_uploaded,
    overlap_steps_of,
    overlapped_work,
    received,
    steps_until_apply,
    unmerged,
    with_overlap,
)
from heliotrope.island.state import (
    KEEP_EVERYTHING,
    KEEP_NOTHING,
    ApplyGlobal,
    Contribute,
    Global,
    IslandState,
    Keep,
    Message,
    Rebase,
    Send,
    Snapshot,
)
from heliotrope.island.transition import Transition, no_such_fragment, with_item

# Largest `slackMs` that the protocol allows.
_MAX_SLACK_MS = 1e9

# The outer step has already made part of the progress of the steps that overlapped the merge, so keeping all
# of their change overshoots.
_OVERLAP_SCALE = 0.6


def contribute(turn: Transition, fragment: int, masked: Message | None = None) -> None:
    """Upload the fragment's update. `masked` is the request, if it is for a secure sum."""
    outer = turn.outer
    if fragment >= len(turn.state.clocks):
        raise no_such_fragment(fragment)
    if outer.exact_overlap:
        # The next update was requested before the previous merge was applied.
        if _is_unwritten(turn.state, fragment):
            _write(turn, fragment)
        _read(turn, fragment)
    _snapshot_for_overlap(turn, fragment)
    clock = turn.state.clocks[fragment]
    snapshot = None if clock.overlap is None else clock.overlap.snapshot
    if outer.exact_overlap:
        snapshot = clock.handed_in
    counted = snapshot or Work(clock.steps, clock.tokens)
    was_read = snapshot is not None
    turn.effect(
        Contribute(fragment, clock.version, clock.round, counted.steps, counted.tokens, was_read, masked)
    )
    if outer.one_step_delay:
        _next_round(turn, fragment)
    elif not outer.exact_overlap:
        turn.set_clock(fragment, replace(clock, handed_in=counted))


def begin(turn: Transition) -> None:
    """Start training. With island sampling, first apply the rounds that others trained in the meantime."""
    if turn.state.outer is not None and turn.state.outer.sampled:
        for fragment in range(len(turn.state.clocks)):
            if _is_unwritten(turn.state, fragment):
                _write(turn, fragment)
    clocks = tuple(
        replace(clock, reported=False, is_resumed=clock.is_resumed or turn.state.is_resuming)
        for clock in turn.state.clocks
    )
    turn.update(training=True, is_resuming=False, clocks=clocks)
    report_due(turn)


def change_ranges(turn: Transition, message: Message) -> None:
    """Replace the round's ranges. The round starts again unless its steps are the first of the new ranges."""
    if not turn.state.clocks:
        return
    clock, newest = turn.state.clocks[0], turn.state.newest[0]
    assigned, until_due = ranges_in(message), message["stepsUntilDue"]
    if not clock.version == newest.version == message["version"]:
        return
    if (
        clock.steps_until_due == until_due
        and clock.lease
        and assigned
        and clock.lease.ranges == assigned.ranges
    ):
        return
    following = (
        replace(clock, steps_until_due=until_due, reported=False, held_since_s=None, overlap=None)
        if clock.handed_in is None and continues_ranges(clock, clock.steps, assigned)
        else received(clock.version, clock.round + 1, until_due)
    )
    turn.set_clock(0, replace(with_overlap(following, message.get("overlapSteps", 0)), lease=assigned))
    if following.steps < clock.steps:
        turn.update(place=newest.run_step)
        turn.effect(ApplyGlobal(0, KEEP_NOTHING, newest.run_step))
    report_due(turn)


def on_decoded(turn: Transition, content: Global) -> None:
    outer, fragment = turn.outer, content.fragment
    turn.update(opened=turn.state.opened + 1)
    if not is_newer_version(turn.state, fragment, content.version):
        # A later version, sent for evaluation, overtook the decoding. An island that has uploaded must still
        # end its round, or it would wait for this merge forever.
        clock = turn.state.clocks[fragment]
        if clock.handed_in is not None and not outer.exact_overlap and content.version > clock.version:
            _write(turn, fragment)
            report_due(turn)
        return
    turn.update(newest=with_item(turn.state.newest, fragment, content))
    if outer.one_step_delay:
        turn.update(place=max(turn.state.place, content.run_step))
        turn.effect(ApplyGlobal(fragment, KEEP_EVERYTHING, turn.state.place))
        # Any earlier due report referred to the merge that has just arrived.
        turn.set_clock(fragment, replace(turn.state.clocks[fragment], reported=False))
    elif outer.exact_overlap:
        # Make the new version available for evaluation immediately, without changing the local parameters.
        turn.effect(ApplyGlobal(fragment, KEEP_EVERYTHING, turn.state.place))
        apply_due_merges(turn)
    else:
        _write(turn, fragment)
    # The fragment may already be due again.
    report_due(turn)


def apply_due_merges(turn: Transition) -> None:
    """With exact overlap: apply the merged fragments that are scheduled for this step."""
    if turn.state.outer is None or not turn.state.outer.exact_overlap:
        return
    for fragment, clock in enumerate(turn.state.clocks):
        until_due = turn.state.newest[fragment].steps_until_due
        if _is_unwritten(turn.state, fragment) and steps_until_apply(clock, turn.outer, until_due) <= 0:
            _write(turn, fragment)


def is_newer_version(state: IslandState, fragment: int, version: int) -> bool:
    """Whether a decoded version is still the latest. A newer one may have arrived after a reconnect."""
    return version > state.newest[fragment].version


def report_due(turn: Transition) -> None:
    if turn.state.rest is not None:
        return
    # Snapshot at the exact due step, even while disconnected.
    if turn.state.outer is not None and turn.state.outer.exact_overlap:
        for fragment, clock in enumerate(turn.state.clocks):
            if is_due(clock):
                _read(turn, fragment)
    for fragment, clock in enumerate(turn.state.clocks):
        if is_due(clock) and clock.overlap is not None and clock.overlap.snapshot is None:
            _snapshot_for_overlap(turn, fragment)
    if turn.state.link != "joined":
        return
    for fragment, clock in enumerate(turn.state.clocks):
        if not is_due(clock):
            continue
        ahead = clock.steps_until_due + overlap_steps_of(clock, turn.outer) - clock.steps
        slack_ms = max(0, min(_MAX_SLACK_MS, round(1000 * ahead * turn.state.step_s)))
        turn.effect(
            Send({"kind": "due", "fragment": fragment, "version": clock.version, "slackMs": slack_ms})
        )
        turn.set_clock(fragment, replace(turn.state.clocks[fragment], reported=True))


def _read(turn: Transition, fragment: int) -> None:
    """Snapshot a fragment, once per round."""
    clock = turn.state.clocks[fragment]
    if clock.handed_in is not None:
        return
    turn.effect(Snapshot(fragment))
    turn.set_clock(fragment, mark_uploaded(clock))


def _snapshot_for_overlap(turn: Transition, fragment: int) -> None:
    """In an overlapped round, take the snapshot that is uploaded. Later steps belong to the next round.

    It is taken again only if the island has trained beyond the overlap, as it does while disconnected.
    """
    clock = turn.state.clocks[fragment]
    overlap = clock.overlap
    if overlap is None or clock.steps == 0:
        return
    if overlap.snapshot is not None and clock.steps - overlap.snapshot.steps <= overlap.steps:
        return
    turn.effect(Snapshot(fragment))
    turn.set_clock(
        fragment, replace(clock, overlap=replace(overlap, snapshot=Work(clock.steps, clock.tokens)))
    )


def _next_round(turn: Transition, fragment: int) -> None:
    """With one-step delay: rebase on the latest merged version, which may be unchanged, and start a round."""
    newest, clock = turn.state.newest[fragment], turn.state.clocks[fragment]
    turn.effect(Rebase(fragment, newest.version))
    turn.update(place=max(turn.state.place, newest.run_step))
    turn.effect(ApplyGlobal(fragment, KEEP_NOTHING, turn.state.place))
    is_same = newest.version == clock.version
    steps = inner_steps_at(turn.outer, turn.state.place) if is_same else newest.steps_until_due
    turn.set_clock(fragment, received(newest.version, clock.round + 1, steps))


def _write(turn: Transition, fragment: int) -> None:
    """Replace or mix the local parameters with the latest global ones, and start the next round."""
    outer, newest, clock = turn.outer, turn.state.newest[fragment], turn.state.clocks[fragment]
    overlapped = overlapped_work(clock, newest.round)
    if overlapped is not None and not continues_ranges(clock, overlapped.steps, newest.lease):
        overlapped = None
    carried = unmerged(clock, newest.round) if outer.carry_over or outer.exact_overlap else overlapped
    keep = (
        Keep(outer.local_share)
        if carried is None or (outer.exact_overlap and not outer.carry_over)
        else Keep(0.0, moved_from=carried.since)
    )
    place = turn.state.place
    following = received(newest.version, max(clock.round, newest.round) + 1, newest.steps_until_due, carried)
    turn.set_clock(fragment, replace(with_overlap(following, newest.overlap_steps), lease=newest.lease))
    turn.update(place=max(place if outer.exact_overlap else 0, _next_place(turn.state, newest.run_step)))
    turn.effect(ApplyGlobal(fragment, keep, turn.state.place))
    scale = newest.overlap_scale or (_OVERLAP_SCALE if outer.damps_overlap else 1)
    if overlapped is not None and scale < 1:
        turn.effect(ApplyGlobal(fragment, Keep(scale), turn.state.place))
    turn.effect(Rebase(fragment, newest.version))


def _is_unwritten(state: IslandState, fragment: int) -> bool:
    return state.newest[fragment].version > state.clocks[fragment].version


def _next_place(state: IslandState, run_step: int) -> int:
    """The step from which to continue.

    With asynchronous merges, the run's step is a mean over islands, so the island's own step is never
    lowered.
    """
    assert state.outer is not None
    if state.outer.pull == "due":
        return max(state.place, run_step)
    # If a version was received only for evaluation, the clock counts from an earlier one, so skip it.
    return max(
        known.run_step + clock.steps if known.version == clock.version else 0
        for known, clock in zip(state.newest, state.clocks, strict=True)
    )
