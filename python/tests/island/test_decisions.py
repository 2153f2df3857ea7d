"""The island's machine decides as the one in Node does (`src/island/core/state-machine.ts`), in lives recorded there."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import pytest

from heliotrope.island import state as decided
from heliotrope.island.clocks import Clock, inner_steps_at
from heliotrope.island.machine import activity, outer_of, quiet_steps, react
from heliotrope.island.state import Effect, Event, Global, IslandState, Keep
from tests.protocol.vectors import vectors

LIVES = vectors("decisions")["islands"]
EVER = math.inf


@pytest.mark.parametrize("life", LIVES, ids=lambda life: life["outer"]["strategy"])
def test_decides_as_the_island_in_node(life: dict[str, Any]) -> None:
    state = IslandState()
    for turn in life["turns"]:
        event, effects = turn["event"], turn["effects"]
        if event["kind"] == "asked":
            state, next_ = activity(state, event["atMs"] / 1000)
            until_ms = None if next_.hold_until_s is None else 1000 * next_.hold_until_s
            # Seconds are rounded: until now is no time at all.
            if until_ms is not None and until_ms - event["atMs"] < 1e-6:
                until_ms = None
            assert until_ms == pytest.approx(EVER if event["untilMs"] == "ever" else event["untilMs"])
            continue
        for _ in range(turn.get("times", 1)):
            # As many steps as it takes without asking have no consequence.
            is_quiet = event["kind"] == "stepped" and quiet_steps(state) > 1
            state, done = react(state, _event(event))
            assert [_plain(effect) for effect in done] == [_expected(effect) for effect in effects]
            assert not (is_quiet and effects)


def _after(state: IslandState, turn: dict[str, Any]) -> IslandState:
    """What a turn makes of an island, whatever it does."""
    event = turn["event"]
    if event["kind"] == "asked":
        return activity(state, event["atMs"] / 1000)[0]
    for _ in range(turn.get("times", 1)):
        state, _effects = react(state, _event(event))
    return state


def test_steps_that_are_quiet_may_be_told_at_once() -> None:
    """The training process tells of several steps in one word."""
    for life in LIVES:
        state = IslandState()
        for turn in life["turns"]:
            event, times = turn["event"], turn.get("times", 1)
            if event["kind"] != "stepped" or times == 1:
                state = _after(state, turn)
                continue
            one_by_one = state
            for _ in range(times):
                one_by_one, _ = react(one_by_one, _event(event))
            at_once = decided.Stepped(times, times * event["tokens"], event["stepMs"] / 1000)
            state, effects = react(state, at_once)
            assert not effects
            assert replace(state, step_s=0.0) == replace(one_by_one, step_s=0.0)
            state = one_by_one


def test_places_of_two_versions_may_be_underway() -> None:
    """A run settles right after its last merge, which may still be on its way."""
    for life in LIVES:
        state = IslandState()
        for turn in life["turns"]:
            event = turn["event"]
            state = _after(state, turn)
            if event["kind"] == "told" and event["message"]["kind"] == "place":
                message = event["message"]
                state, _ = react(state, decided.Told({**message, "version": message["version"] + 1}))


def test_rounds_grow_with_the_run() -> None:
    outer = outer_of({"outer": {**LIVES[0]["outer"], "innerSteps": 10, "innerStepsGrowth": 0.5}})
    assert [inner_steps_at(outer, step) for step in (0, 400, 900, 10_000, 10**9)] == [10, 10, 15, 50, 100]


def _event(event: dict[str, Any]) -> Event:
    match event["kind"]:
        case "connected":
            return decided.Connected()
        case "lost":
            return decided.Lost()
        case "ruled":
            return decided.Ruled(event["rest"])
        case "told":
            return decided.Told(event["message"])
        case "received":
            return decided.Received(event["content"])
        case "prepared":
            return decided.Prepared(event["restored"], _clocks(event["clocks"]), event["place"])
        case "opened":
            return decided.Opened(_fragment(event["content"]))
        case "stepped":
            return decided.Stepped(1, event["tokens"], event["stepMs"] / 1000)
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
    """As the vectors have it."""
    kind = {"KeepReceipt": "receipt"}.get(type(effect).__name__, type(effect).__name__.lower())
    match effect:
        case decided.Resume(run, holds):
            told = [{"version": h.version, "newest": h.newest, "round": h.round} for h in holds]
            return {"kind": kind, "run": run, "holds": told}
        case decided.Prepare() | decided.KeepReceipt():
            return {"kind": kind}
        case decided.Open(content) | decided.Show(content) | decided.Reset(content):
            return {"kind": kind, "content": replace(content, form="parameters", codec="f32")}
        case decided.Take(fragment, keep, place):
            return {"kind": kind, "fragment": fragment, "keep": keep, "place": place}
        case decided.Contribute():
            fields = {name: getattr(effect, name) for name in ("fragment", "version", "round", "steps")}
            return {"kind": kind, **fields, "tokens": effect.tokens, "wasRead": effect.was_read}
        case decided.Save(checkpoint, clocks):
            plain = [(each.version, each.round, each.steps, each.tokens) for each in clocks]
            return {"kind": kind, "checkpoint": checkpoint, "clocks": plain}
        case decided.Send(message):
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
    """Seconds and milliseconds round in other places."""
    return {**message, **({"slackMs": round(message["slackMs"])} if "slackMs" in message else {})}
