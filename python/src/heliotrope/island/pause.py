"""State transitions for pausing under the owner's energy policy, and when to disconnect. Pure."""

from __future__ import annotations

from dataclasses import replace

from heliotrope.island.clocks import Clock
from heliotrope.island.rounds import report_due
from heliotrope.island.state import IslandState, Send
from heliotrope.island.transition import Transition
from heliotrope.protocol.status import Status, make_status

# Stay connected during short pauses, because a reconnect could miss the next merge.
_MIN_PAUSE_S = 5.0
# How long to stay connected for work that no merge would overwrite, or that a merge has passed over.
_UPLOAD_TIMEOUT_S = 600.0

_RESUMED = make_status("training", "at-work", "The owner's energy policy allows training again.")


def apply_policy(turn: Transition, rest: Status | None) -> None:
    """Pause or resume by the owner's policy, which takes priority over the run.

    A paused island takes no more steps, reports why and until when, and uploads each fragment at its next
    merge.
    """
    before = turn.state.rest
    turn.update(rest=rest, is_resuming=rest is None and (before is not None or turn.state.is_resuming))
    if turn.state.link != "joined":
        return
    if rest is not None:
        return report_paused(turn, rest)
    if before is None:
        return
    turn.effect(Send({"kind": "standing", **_RESUMED}))
    # Due reports sent before or during the pause are obsolete.
    turn.update(clocks=tuple(replace(clock, reported=False) for clock in turn.state.clocks))
    report_due(turn)


def report_paused(turn: Transition, rest: Status, has_reconnected: bool = False) -> None:
    """After a reconnect, an upload that is not merged may have been lost with the last connection."""
    came = turn.state.came
    due = [
        {"fragment": fragment, "version": clock.version}
        for fragment, clock in enumerate(turn.state.clocks)
        if _has_work(clock) or (has_reconnected and clock.steps > 0 and came[fragment] == clock.version)
    ]
    turn.effect(Send({"kind": "standing", **rest, "due": due}))


def report_kept_steps(turn: Transition, before: Clock, after: Clock) -> None:
    """Report steps kept from an overlapped merge. A paused island is asked only for work that it reported."""
    is_kept = before.overlap is not None and after.version > before.version and after.steps > 0
    if is_kept and turn.state.rest is not None and turn.state.link == "joined":
        report_paused(turn, turn.state.rest)


def may_sleep(state: IslandState, rested_s: float) -> bool:
    """Whether an island that has been paused for `rested_s` can disconnect."""
    return rested_s >= _MIN_PAUSE_S and (
        _is_all_merged(state)
        or (state.link == "joined" and rested_s > _UPLOAD_TIMEOUT_S and not _awaits_first_merge(state))
    )


def _awaits_first_merge(state: IslandState) -> bool:
    """Whether the next merge would overwrite the island's work if the island were not there to upload it."""
    if state.outer is None or state.outer.carry_over or state.outer.exact_overlap:
        return False
    return any(
        clock.steps > 0 and clock.steps_until_due > 0 and came == clock.version
        for clock, came in zip(state.clocks, state.came, strict=True)
    )


def _has_work(clock: Clock) -> bool:
    """Whether the fragment has steps that were never uploaded."""
    return clock.steps > (0 if clock.handed_in is None else clock.handed_in.steps)


def _is_all_merged(state: IslandState) -> bool:
    """Whether all local work has been merged."""
    return state.link == "joined" and (
        not state.training
        or all(
            clock.steps == 0 or (not _has_work(clock) and came > clock.version)
            for clock, came in zip(state.clocks, state.came, strict=True)
        )
    )
