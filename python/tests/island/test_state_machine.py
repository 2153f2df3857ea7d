"""Replays transcripts of `src/island/core/state-machine.ts` against the Python state machine."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import pytest

from heliotrope.island import state as sm
from heliotrope.island.clocks import Clock, inner_steps_at
from heliotrope.island.state import Effect, Event, Global, IslandState, Keep
from heliotrope.island.state_machine import activity, outer_of, steps_until_poll, transition
from tests.protocol.vectors import vectors

TRANSCRIPTS = vectors("decisions")["islands"]
EVER = math.inf
# Effects whose kind in the vectors is not their class name.
KINDS = {
    "KeepReceipt": "receipt",
    "Log": "say",
    "Decode": "open",
    "ApplyGlobal": "take",
    "StoreGlobal": "show",
    "Snapshot": "read",
}


@pytest.mark.parametrize("transcript", TRANSCRIPTS, ids=lambda transcript: transcript["outer"]["strategy"])
def test_makes_the_same_decisions_as_the_node_island(transcript: dict[str, Any]) -> None:
    state = IslandState()
    for turn in transcript["turns"]:
        event, effects = turn["event"], turn["effects"]
        if event["kind"] == "asked":
            state, next_ = activity(state, event["atMs"] / 1000)
            until_ms = None if next_.hold_until_s is None else 1000 * next_.hold_until_s
            # Allow for rounding: a wait that ends now is no wait.
            if until_ms is not None and until_ms - event["atMs"] < 1e-6:
                until_ms = None
            assert until_ms == pytest.approx(EVER if event["untilMs"] == "ever" else event["untilMs"])
            continue
        for _ in range(turn.get("times", 1)):
            # Steps within the poll budget must have no effects.
            is_quiet = event["kind"] == "stepped" and steps_until_poll(state) > 1
            state, done = transition(state, _event(event))
            assert [_plain(effect) for effect in done] == [_expected(effect) for effect in effects]
            assert not (is_quiet and effects)


def _after(state: IslandState, turn: dict[str, Any]) -> IslandState:
    """Apply a recorded turn and discard its effects."""
    event = turn["event"]
    if event["kind"] == "asked":
        return activity(state, event["atMs"] / 1000)[0]
    for _ in range(turn.get("times", 1)):
        state, _effects = transition(state, _event(event))
    return state


def test_steps_within_the_poll_budget_can_be_batched() -> None:
    """The training process reports several steps in one event."""
    for transcript in TRANSCRIPTS:
        state = IslandState()
        for turn in transcript["turns"]:
            event, times = turn["event"], turn.get("times", 1)
            if event["kind"] != "stepped" or times == 1:
                state = _after(state, turn)
                continue
            one_by_one = state
            for _ in range(times):
                one_by_one, _ = transition(one_by_one, _event(event))
            at_once = sm.Stepped(times, times * event["tokens"], event["stepMs"] / 1000)
            state, effects = transition(state, at_once)
            assert not effects
            assert replace(state, step_s=0.0) == replace(one_by_one, step_s=0.0)
            state = one_by_one


def test_positions_of_two_versions_can_be_in_flight() -> None:
    """A run's final version follows its last merge immediately, which may still be in transit."""
    for transcript in TRANSCRIPTS:
        state = IslandState()
        for turn in transcript["turns"]:
            event = turn["event"]
            state = _after(state, turn)
            if event["kind"] == "told" and event["message"]["kind"] == "place":
                message = event["message"]
                state, _ = transition(
                    state, sm.InboundMessage({**message, "version": message["version"] + 1})
                )


def test_inner_steps_grow_with_the_run() -> None:
    outer = outer_of({"outer": {**TRANSCRIPTS[0]["outer"], "innerSteps": 10, "innerStepsGrowth": 0.5}})
    assert [inner_steps_at(outer, step) for step in (0, 400, 900, 10_000, 10**9)] == [10, 10, 15, 50, 100]


def _event(event: dict[str, Any]) -> Event:
    match event["kind"]:
        case "connected":
            return sm.Connected()
        case "lost":
            return sm.Lost()
        case "ruled":
            return sm.PolicyChanged(event["rest"])
        case "told":
            return sm.InboundMessage(event["message"])
        case "received":
            return sm.Received(event["content"])
        case "prepared":
            return sm.Prepared(event["restored"], _clocks(event["clocks"]), event["place"])
        case "opened":
            return sm.Decoded(_fragment(event["content"]))
        case "stepped":
            return sm.Stepped(1, event["tokens"], event["stepMs"] / 1000)
        case kind:
            raise AssertionError(f"no such event: {kind}")


def _clocks(clocks: list[dict[str, Any]] | None) -> tuple[Clock, ...] | None:
    if clocks is None:
        return None
    return tuple(Clock(each["version"], each["round"], each["steps"], each["tokens"]) for each in clocks)


def _fragment(content: dict[str, Any]) -> Global:
    return Global(
        content["fragment"],
        content["version"],
        content["runStep"],
        content["stepsUntilDue"],
        content["round"],
    )


def _plain(effect: Effect) -> dict[str, Any]:
    """An effect in the format of the test vectors."""
    kind = KINDS.get(type(effect).__name__, type(effect).__name__.lower())
    match effect:
        case sm.Resume(run, holds):
            told = [{"version": h.version, "newest": h.newest, "round": h.round} for h in holds]
            return {"kind": kind, "run": run, "holds": told}
        case sm.Prepare() | sm.KeepReceipt():
            return {"kind": kind}
        case sm.Decode(content) | sm.StoreGlobal(content) | sm.Reset(content):
            return {"kind": kind, "content": replace(content, form="parameters", codec="f32")}
        case sm.ApplyGlobal(fragment, keep, place):
            return {"kind": kind, "fragment": fragment, "keep": keep, "place": place}
        case sm.Contribute():
            fields = {name: getattr(effect, name) for name in ("fragment", "version", "round", "steps")}
            return {"kind": kind, **fields, "tokens": effect.tokens, "wasRead": effect.was_read}
        case sm.Save(checkpoint, clocks):
            plain = [(each.version, each.round, each.steps, each.tokens) for each in clocks]
            return {"kind": kind, "checkpoint": checkpoint, "clocks": plain}
        case sm.Send(message):
            return {"kind": kind, "message": _rounded(message)}
        case _:
            return {"kind": kind, **{name: getattr(effect, name) for name in effect.__slots__}}


def _expected(effect: dict[str, Any]) -> dict[str, Any]:
    match effect["kind"]:
        case "open" | "show" | "reset":
            return {**effect, "content": _fragment(effect["content"])}
        case "take":
            return {**effect, "keep": _keep(effect["keep"])}
        case "save":
            plain = [
                (each["version"], each["round"], each["steps"], each["tokens"]) for each in effect["clocks"]
            ]
            return {**effect, "clocks": plain}
        case "send":
            return {**effect, "message": _rounded(effect["message"])}
        case _:
            return effect


def _keep(keep: dict[str, Any]) -> Keep:
    return Keep(keep["share"]) if keep["kind"] == "share" else Keep(moved_from=keep["from"])


def _rounded(message: Any) -> dict[str, Any]:
    """Seconds and milliseconds round differently."""
    return {**message, **({"slackMs": round(message["slackMs"])} if "slackMs" in message else {})}
