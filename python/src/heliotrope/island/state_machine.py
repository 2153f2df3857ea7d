"""The island's state machine. Pure: time is an argument, and `session.py` executes the effects.

Mirrors `src/island/core/state-machine.ts`. The tests replay a transcript of that implementation.
"""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import islice
from typing import TypeVar

from heliotrope.errors import HelioError
from heliotrope.island.assigned_work import assigned_steps_left, ranges_in, restored_ranges
from heliotrope.island.clocks import (
    Outer,
    is_plain_rounds,
    mark_waiting,
    received,
    stepped,
    steps_until_apply,
    steps_until_wait,
    wait_until_s,
    with_overlap,
)
from heliotrope.island.pause import apply_policy, report_kept_steps, report_paused
from heliotrope.island.rounds import (
    apply_due_merges,
    begin,
    change_ranges,
    contribute,
    on_decoded,
    report_due,
)
from heliotrope.island.state import (
    KEEP_EVERYTHING,
    KEEP_NOTHING,
    WAIT_FOREVER,
    Activity,
    ApplyGlobal,
    Connected,
    Decode,
    Decoded,
    Effect,
    End,
    Evaluate,
    Event,
    FragmentCursor,
    FragmentVersions,
    Global,
    Hello,
    InboundMessage,
    IslandState,
    KeepReceipt,
    Log,
    Lost,
    Message,
    PendingTransfers,
    Planned,
    PolicyChanged,
    Prepare,
    Prepared,
    QueuedMessage,
    Received,
    Reset,
    Resume,
    Save,
    Send,
    Stepped,
    StoreGlobal,
    Unmask,
)
from heliotrope.island.transition import Transition, malformed, no_such_fragment, with_item
from heliotrope.protocol.versions import Versions, agreed_version

T = TypeVar("T")

# The host is untrusted: show a command that it suggests only if it is a plain `heliotrope` command.
_HELIOTROPE_COMMAND = re.compile(r"heliotrope( [\w./:=@-]+)+")
# Refusal codes that are raised unchanged. Others become HELIO-4003 and are quoted in the message.
_KNOWN_REFUSALS = ("HELIO-4005", "HELIO-4006")
# Maximum time between polls by the trainer, which bounds the age of the progress shown for the run.
_MAX_POLL_INTERVAL_S = 2.0
# A `place` message precedes its fragment. Keep those of this many in-flight versions per fragment.
_MAX_IN_FLIGHT = 3


def transition(state: IslandState, event: Event) -> tuple[IslandState, list[Effect]]:
    """Apply one event, and return the new state and the effects to execute.

    :raises HelioError: HELIO-4003 if the coordinator refuses the island, HELIO-4004 on a protocol violation
    """
    turn = Transition(state)
    _accept(turn, event)
    return turn.state, turn.effects


def activity(state: IslandState, now_s: float) -> tuple[IslandState, Activity]:
    """Decide whether to train or wait. The returned state records when the wait began."""
    if not state.training or state.outer is None or state.rest is not None or state.is_resuming:
        return state, WAIT_FOREVER
    if any(assigned_steps_left(clock) == 0 for clock in state.clocks):
        return state, WAIT_FOREVER
    clocks = mark_waiting(state.clocks, state.outer, now_s)
    return replace(state, clocks=clocks), Activity(
        wait_until_s(clocks, state.outer, now_s, is_joined=state.link == "joined")
    )


def steps_until_poll(state: IslandState) -> int:
    """Number of steps that the trainer can take without polling, provided that no message arrives.

    During these steps no fragment becomes due, forces a wait, or has to be applied.
    """
    if state.outer is None:
        return 1
    until = [int(_MAX_POLL_INTERVAL_S / state.step_s)] if state.step_s > 0 else [1]
    for clock, newest in zip(state.clocks, state.newest, strict=True):
        if not clock.reported and clock.steps_until_due > 0:
            until.append(clock.steps_until_due - clock.steps)
        limits = (steps_until_wait(clock, state.outer), assigned_steps_left(clock))
        until.extend(steps for steps in limits if steps is not None)
        if state.outer.exact_overlap and newest.version > clock.version:
            until.append(steps_until_apply(clock, state.outer, newest.steps_until_due))
    return max(1, min(until))


def _accept(turn: Transition, event: Event) -> None:
    match event:
        case Connected():
            turn.update(link="joining", awaited=None, places=())
        case Lost():
            # The coordinator repeats its requests after a reconnect. Only `stop` must be kept.
            final = tuple(queued for queued in turn.state.later if queued.message["kind"] == "stop")
            turn.update(link="lost", awaited=None, later=final)
        case PolicyChanged(rest):
            apply_policy(turn, rest)
        case InboundMessage(message):
            _on_message(turn, message)
        case Received(content):
            _receive(turn, content)
        case Prepared():
            _prepared(turn, event)
        case Decoded(content):
            clock = turn.state.clocks[content.fragment]
            on_decoded(turn, content)
            report_kept_steps(turn, clock, turn.state.clocks[content.fragment])
            _handle_queued(turn)
        case Stepped(steps, tokens, step_s):
            before = turn.state.step_s
            turn.update(
                clocks=tuple(stepped(clock, steps, tokens) for clock in turn.state.clocks),
                place=turn.state.place + steps,
                step_s=step_s if before == 0 else 0.8 * before + 0.2 * step_s,
            )
            apply_due_merges(turn)
            report_due(turn)


def _require_same_run(state: IslandState, run: str) -> None:
    """An island signs only for the run that it joined."""
    if state.run is None or state.run == run:
        return
    raise HelioError(
        "HELIO-4003",
        f"That address now hosts the run {run}, but this island is part of {state.run}.",
        "Join again to take part in the new run.",
    )


def _on_message(turn: Transition, message: Message) -> None:
    match message["kind"]:
        case "challenge":
            agreed_version(Versions(message["protocol"], message.get("oldest", message["protocol"])))
            if message.get("run") is None:
                raise malformed("did not say which run it hosts")
            _require_same_run(turn.state, message["run"])
            turn.effect(Hello(message["nonce"], message["run"]))
        case "standing":
            turn.effect(Log(_describe_status(message)))
        case "admitted":
            _admitted(turn, message)
        case "alive" | "missing":
            # The connection handles heartbeats, and this island never requests payloads by hash.
            pass
        case "place":
            place = FragmentCursor(
                message["fragment"],
                message["version"],
                message["stepsUntilDue"],
                message["round"],
                message.get("overlapSteps", 0),
                message.get("dataLead", 0),
                ranges_in(message),
                message.get("overlapScale"),
            )
            turn.update(places=_with_place(turn.state.places, place))
        case "witness" | "unmask":
            turn.effect(Unmask(message))
        case "receipt":
            turn.effect(KeepReceipt(message))
        case "plan":
            turn.effect(Planned(message["plan"]))
        case "paused":
            turn.update(training=False)
            turn.effect(Log("the host has paused the run; training resumes automatically when the run does"))
        case "welcome":
            _welcomed(turn, message)
        case "refused":
            code = message["code"]
            known = code if code in _KNOWN_REFUSALS else "HELIO-4003"
            also = "" if code == known else f" ({code})"
            raise HelioError(
                known, f"The coordinator refused this island{also}: {message['what']}", message["remedy"]
            )
        case "lease" | "pull" | "evaluate" | "checkpoint" | "stop" | "start" | "wait":
            turn.update(later=(*turn.state.later, QueuedMessage(turn.state.arrived, message)))
            _handle_queued(turn)


def _admitted(turn: Transition, message: Message) -> None:
    state = turn.state
    _require_same_run(state, message["run"])
    if not state.prepared:
        return turn.effect(Resume(None, ()))
    holds = tuple(
        FragmentVersions(clock.version, newest.version, clock.round)
        for clock, newest in zip(state.clocks, state.newest, strict=True)
    )
    turn.effect(Resume(message["run"], holds))


def _handle_queued(turn: Transition) -> None:
    """Handle queued messages once the fragments that preceded them are decoded."""
    while turn.state.later and turn.state.later[0].after <= turn.state.opened:
        queued, *rest = turn.state.later
        turn.update(later=tuple(rest))
        message = queued.message
        match message["kind"]:
            case "lease":
                change_ranges(turn, message)
            case "pull":
                _pulled(turn, message)
            case "evaluate":
                turn.effect(Evaluate(message))
            case "checkpoint":
                turn.effect(Save(message["checkpoint"], turn.state.clocks))
            case "stop":
                turn.effect(End(message["reason"]))
            case "start":
                begin(turn)
            case "wait":
                turn.update(training=False)


def _pulled(turn: Transition, pull: Message) -> None:
    is_masked = "sum" in pull
    if is_masked != turn.outer.masked:
        kind = "a masked" if is_masked else "an unmasked"
        raise malformed(f"requested {kind} update, contrary to the run's settings")
    contribute(turn, pull["fragment"], pull if is_masked else None)


def outer_of(job: Message) -> Outer:
    """Read the job's outer settings. Raises HELIO-4006 if one is unsupported."""
    outer = job["outer"]
    if outer.get("secureAggregation", {}).get("whole"):
        raise HelioError(
            "HELIO-4006",
            "The run is a federated query, which Python islands do not answer.",
            "Join with a full island instead: heliotrope join LINK --data FILE.",
        )
    if outer.get("shareMomentumEvery") is not None:
        raise HelioError(
            "HELIO-4006",
            "The run sets outer.shareMomentumEvery, which Python islands do not support.",
            "Join with a full island instead: heliotrope join LINK.",
        )
    return Outer(
        inner_steps=outer["innerSteps"],
        damps_overlap=outer.get("schedule") != "measured" or outer["momentum"] > 0 or outer["rate"] > 1,
        inner_steps_growth=outer.get("innerStepsGrowth", 0.0),
        fragments=outer["fragments"],
        overlap_steps=outer["overlapSteps"],
        grace_s=outer["graceS"],
        max_staleness=outer["maxStaleness"],
        local_share=outer["localShare"],
        carry_over=outer["carryOver"],
        exact_overlap=outer["exactOverlap"],
        one_step_delay=outer["oneStepDelay"],
        pull=outer["pull"],
        sampled=outer.get("sampling") is not None,
        masked=outer.get("secureAggregation") is not None,
        up_codec=outer["upCodec"],
        error_feedback=outer.get("errorFeedback", True),
    )


def _welcomed(turn: Transition, welcome: Message) -> None:
    state = turn.state
    if state.link != "joining" or state.awaited is not None:
        raise malformed("sent a second welcome message")
    outer = outer_of(welcome["job"])
    outer = replace(outer, waits_for_merges=outer.masked or state.adds_noise)
    fragments = tuple(welcome["fragments"])
    if any(fragment >= outer.fragments for fragment in fragments):
        raise malformed(f"announced fragment {max(fragments)}, but the run has only {outer.fragments}")
    job = welcome["job"]
    # As `hasBaseFile` decides on the host.
    with_base = job["model"].get("lora") is not None or "tensors" in job["model"] or "dpo" in job
    turn.update(
        run=welcome["run"],
        outer=outer,
        awaited=PendingTransfers(welcome, not state.prepared, not state.prepared and with_base, fragments),
    )
    _finish_joining(turn)


def _receive(turn: Transition, content: Message) -> None:
    awaited = turn.state.awaited
    match content["kind"]:
        case "preparation":
            if awaited is not None:
                turn.update(awaited=replace(awaited, preparation=False))
            _finish_joining(turn)
        case "base":
            if awaited is not None:
                turn.update(awaited=replace(awaited, base=False))
            _finish_joining(turn)
        case "global":
            _receive_whole(turn, content)
        case _:
            merged = announced(turn.state, content)
            assert merged is not None
            came = with_item(turn.state.came, merged.fragment, merged.version)
            turn.update(arrived=turn.state.arrived + 1, came=came)
            turn.effect(Decode(merged))


def announced(state: IslandState, content: Message) -> Global | None:
    """The version that a transfer brings; None if the island does not need it.

    :raises HelioError: HELIO-4004 if the island cannot use it
    """
    turn = Transition(state)
    if content["kind"] == "global":
        return _global_of(turn, content) if is_wanted(state, content) else None
    if content["kind"] != "merged":
        raise malformed(f"sent a {content['kind']}")
    if content["fragment"] >= len(state.clocks):
        raise no_such_fragment(content["fragment"])
    _require_base(turn, content)
    return _global_of(turn, content)


def is_wanted(state: IslandState, content: Message) -> bool:
    """Whether a full fragment is needed for joining, or is newer than the local version."""
    fragment = content["fragment"]
    if state.awaited is not None and fragment in state.awaited.fragments:
        return True
    return fragment < len(state.came) and bool(content["version"] > state.came[fragment])


def _receive_whole(turn: Transition, content: Message) -> None:
    awaited, fragment = turn.state.awaited, content["fragment"]
    if not is_wanted(turn.state, content):
        return
    whole = _global_of(turn, content)
    if awaited is None or fragment not in awaited.fragments:
        return _on_unrequested_fragment(turn, whole)
    left = tuple(each for each in awaited.fragments if each != fragment)
    turn.update(awaited=replace(awaited, fragments=left))
    _take_whole(turn, whole)
    _finish_joining(turn)


def _require_base(turn: Transition, content: Message) -> None:
    """A delta applies only to the version immediately before it."""
    fragment, version, has = content["fragment"], content["version"], turn.state.came[content["fragment"]]
    if content["form"] != "update" or has == version - 1:
        return
    raise malformed(
        f"sent a delta against version {version - 1} of fragment {fragment}, "
        f"but this island has version {has}"
    )


def _on_unrequested_fragment(turn: Transition, content: Global) -> None:
    """Handle an unrequested full fragment: the island missed its merge and must evaluate it.

    The fragment becomes the latest version. Local training and the round continue unchanged.
    """
    fragment = content.fragment
    turn.update(
        newest=with_item(turn.state.newest, fragment, content),
        came=with_item(turn.state.came, fragment, content.version),
    )
    turn.effect(StoreGlobal(content))
    turn.effect(ApplyGlobal(fragment, KEEP_EVERYTHING, turn.state.place))


def _with_place(places: tuple[FragmentCursor, ...], place: FragmentCursor) -> tuple[FragmentCursor, ...]:
    others = tuple(each for each in places if each.fragment != place.fragment)
    before = (each for each in places if each.fragment == place.fragment and each.version != place.version)
    return (*others, place, *islice(before, _MAX_IN_FLIGHT - 1))


def _global_of(turn: Transition, content: Message) -> Global:
    """Combine a fragment with the `place` message that announced its version."""
    fragment, version = content["fragment"], content["version"]
    told = (each for each in turn.state.places if each.fragment == fragment and each.version == version)
    place = next(told, None)
    if place is None:
        raise malformed(f"sent version {version} of fragment {fragment} without its place message")
    return Global(
        fragment,
        version,
        content["runStep"],
        place.steps_until_due,
        place.round,
        content.get("form", "parameters"),
        content.get("codec", "f32"),
        place.overlap_steps if is_plain_rounds(turn.outer) else 0,
        place.data_lead,
        place.lease,
        place.overlap_scale,
    )


def _describe_status(message: Message) -> str:
    next_, fix = message["next"], message["fix"]
    what = "" if next_ is None else f": {next_['what']}"
    command = f" · {fix}" if fix is not None and _HELIOTROPE_COMMAND.fullmatch(fix) else ""
    return f"{message['state']} ({message['reason']}){what}{command}"


def _take_whole(turn: Transition, content: Global) -> None:
    """Reset a fragment to a full global version. Before the trainer is prepared, it is only recorded."""
    fragment, state = content.fragment, turn.state
    clock = with_overlap(
        received(content.version, content.round + 1, content.steps_until_due), content.overlap_steps
    )
    turn.update(
        clocks=_placed(state.clocks, fragment, replace(clock, lease=content.lease)),
        newest=_placed(state.newest, fragment, content),
        came=_placed(state.came, fragment, content.version),
        place=_place_after(state, content),
    )
    if not turn.state.prepared:
        return
    turn.effect(Reset(content))
    turn.effect(ApplyGlobal(fragment, KEEP_NOTHING, turn.state.place))


def _place_after(state: IslandState, content: Global) -> int:
    """The position in the schedule and the data after a download. A rollback moves it back."""
    # The steps that this island lost were assigned again, so the schedule continues at the run's step.
    if content.lease is not None:
        return content.run_step
    known = dict(enumerate(state.newest))
    before = known.pop(content.fragment, None)
    if before is None or content.run_step >= before.run_step:
        return max(state.place, content.run_step)
    awaited = () if state.awaited is None else state.awaited.fragments
    reloaded = [each.run_step for index, each in known.items() if index not in awaited]
    return max([content.run_step, *reloaded])


def _placed(items: tuple[T, ...], at: int, item: T) -> tuple[T, ...]:  # noqa: UP047 (T is a released name)
    """A new island receives fragments in order. A reconnecting island can receive any subset."""
    if at > len(items):
        raise malformed(f"sent fragment {at} out of order")
    return (*items, item) if at == len(items) else with_item(items, at, item)


def _finish_joining(turn: Transition) -> None:
    """After the last transfer, a reconnecting island is ready and a new island prepares its trainer."""
    awaited = turn.state.awaited
    if awaited is None or not awaited.is_complete:
        return
    if turn.state.prepared:
        _become_ready(turn, None)
    else:
        turn.effect(Prepare(awaited.welcome))


def _prepared(turn: Transition, event: Prepared) -> None:
    before = turn.state.clocks
    # Restore the step counters, but keep the due steps that the coordinator sent.
    clocks = (
        before
        if event.clocks is None
        else tuple(
            replace(
                mine,
                steps=kept.steps,
                tokens=kept.tokens,
                lease=mine.lease and restored_ranges(kept, turn.state.newest[0].run_step),
            )
            for mine, kept in zip(before, event.clocks, strict=True)
        )
    )
    follows_ranges = any(clock.lease for clock in clocks)
    place = turn.state.newest[0].run_step + clocks[0].steps if follows_ranges else event.place
    turn.update(prepared=True, place=place, clocks=clocks)
    awaited = turn.state.awaited
    # After a reconnect during preparation, the new welcome may still be incomplete.
    if awaited is not None and awaited.is_complete:
        _become_ready(turn, event.restored)


def _become_ready(turn: Transition, restored: str | None) -> None:
    turn.update(link="joined", awaited=None)
    turn.effect(Send({"kind": "ready", "restored": restored}))
    if turn.state.rest is not None:
        report_paused(turn, turn.state.rest, has_reconnected=True)
