"""A round that the coordinator lets overlap its merge. The cases are those of the full island's tests."""

from __future__ import annotations

from typing import Any

from heliotrope.island import state as sm
from heliotrope.island.clocks import Outer, received
from heliotrope.island.state_machine import activity, steps_until_poll, transition
from heliotrope.protocol.status import make_status
from tests.protocol.vectors import vectors

OUTER = Outer(10, 1, 0, 30, 0, 0, False, False, False, "present", "f32", True)


class Island:
    """Has just finished the ten steps of its second round, and may take three more."""

    def __init__(self) -> None:
        self.state = sm.IslandState(
            link="joined",
            outer=OUTER,
            prepared=True,
            training=True,
            clocks=(received(0, 1, 10),),
            newest=(sm.Global(0, 0, 0, 10, 0),),
            came=(0,),
        )
        self.merged(version=1, round_=1, overlapSteps=3)
        assert sm.Snapshot(0) in self.steps(10)

    def happens(self, event: sm.Event) -> list[sm.Effect]:
        self.state, effects = transition(self.state, event)
        return effects

    def steps(self, count: int) -> list[sm.Effect]:
        return self.happens(sm.Stepped(count, 100 * count, 0.01))

    def pulled(self) -> list[sm.Effect]:
        return self.happens(sm.InboundMessage({"kind": "pull", "fragment": 0, "version": 1}))

    def merged(self, version: int, round_: int, **more: Any) -> list[sm.Effect]:
        which = {"fragment": 0, "version": version}
        self.happens(
            sm.InboundMessage({"kind": "place", **which, "stepsUntilDue": 10, "round": round_, **more})
        )
        content = {"kind": "merged", **which, "runStep": 10 * version, "form": "parameters", "codec": "f32"}
        [decode] = self.happens(sm.Received(content))
        assert isinstance(decode, sm.Decode)
        return self.happens(sm.Decoded(decode.content))

    @property
    def waits(self) -> bool:
        return activity(self.state, 0)[1].hold_until_s is not None


def test_uploads_the_round_as_it_was_and_keeps_the_later_steps() -> None:
    island = Island()
    assert steps_until_poll(island.state) == 3
    island.steps(1)
    assert island.pulled() == [sm.Contribute(0, 1, 2, 10, 1000, True)]
    island.steps(1)
    waited_early = island.waits
    island.steps(1)
    assert (waited_early, island.waits) == (False, True)
    effects = island.merged(version=2, round_=2)
    assert [effect for effect in effects if isinstance(effect, sm.ApplyGlobal)] == [
        sm.ApplyGlobal(0, sm.Keep(0.0, moved_from="handing-in"), 23),
        sm.ApplyGlobal(0, sm.Keep(0.6), 23),
    ]
    assert steps_until_poll(island.state) == 7


def test_drops_them_if_its_update_missed_the_merge() -> None:
    island = Island()
    island.pulled()
    island.steps(2)
    assert sm.ApplyGlobal(0, sm.KEEP_NOTHING, 20) in island.merged(version=2, round_=1)


def test_reports_the_kept_steps_if_the_owner_has_paused_it() -> None:
    island = Island()
    island.pulled()
    island.steps(2)
    island.happens(sm.PolicyChanged(make_status("away", "policy", "The sun has set.")))
    report = island.merged(version=2, round_=2)[-1]
    assert isinstance(report, sm.Send)
    assert report.message["due"] == [{"fragment": 0, "version": 2}]


def test_offers_a_lost_upload_again_if_it_reconnects_while_paused() -> None:
    island = Island()
    island.pulled()
    island.happens(sm.Lost())
    island.happens(sm.PolicyChanged(make_status("away", "policy", "The sun has set.")))
    island.happens(sm.Connected())
    job = {"outer": vectors("decisions")["islands"][0]["outer"], "model": {}}
    welcome = {"kind": "welcome", "run": "run", "job": job, "fragments": []}
    report = island.happens(sm.InboundMessage(welcome))[-1]
    assert isinstance(report, sm.Send)
    assert report.message["due"] == [{"fragment": 0, "version": 1}]


def test_keeps_the_data_lead_of_the_newest_version_only() -> None:
    island = Island()
    island.pulled()
    island.merged(version=2, round_=2, dataLead=-7)
    assert island.state.newest[0].data_lead == -7
    island.merged(version=3, round_=2)
    assert island.state.newest[0].data_lead == 0
