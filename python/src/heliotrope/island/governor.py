"""Enforces the owner's energy policy between steps, and reports energy use to the coordinator."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, Protocol

from heliotrope.island.pause import may_sleep
from heliotrope.island.policy_process import PolicyProcess
from heliotrope.island.state import IslandState, Message
from heliotrope.protocol.status import Status

SendMessage = Callable[[Message], None]

# Throughput is noisy. A change by less than this factor does not trigger a new energy plan.
_SAME_SPEED = 1.25


class Sleeper(Protocol):
    def sleep(self) -> None: ...
    def awaken(self) -> None: ...


class EnergyGovernor:
    def __init__(self, owner: PolicyProcess | None) -> None:
        self._policy = owner
        self._paused_since_s: float | None = None
        self._is_asleep = False
        self._has_energy_plan = False
        # The last totals and forecast that were sent, compared by identity.
        self._sent_energy: Mapping[str, Any] | None = None
        self._sent_forecast: tuple[Mapping[str, Any], float | None] | None = None

    @property
    def rest(self) -> Status | None:
        """Why training is paused and until when; None if training is allowed."""
        return None if self._policy is None else self._policy.rest

    @property
    def duty_share(self) -> float:
        """Duty cycle: the fraction of time in which the island may compute, in (0, 1]."""
        return 1.0 if self._policy is None else min(1.0, max(0.01, self._policy.duty_share))

    def is_news(self, state: IslandState) -> bool:
        return state.rest != self.rest

    def keep_to(self, state: IslandState, connection: Sleeper) -> None:
        """Disconnect once a paused island has uploaded everything, and reconnect when it may train again."""
        if state.rest is None:
            self._paused_since_s = None
            if self._is_asleep:
                self._is_asleep = False
                connection.awaken()
            return
        if self._paused_since_s is None:
            self._paused_since_s = time.monotonic()
        # An island paused by the run's own energy plan stays connected, so that the run can resume it.
        if state.rest["reason"] == "planned-later" or self._is_asleep:
            return
        if may_sleep(state, time.monotonic() - self._paused_since_s):
            self._is_asleep = True
            connection.sleep()

    def begin(self, run: str, island: str, job: Message) -> None:
        """Attribute energy use to this run from now on."""
        self._has_energy_plan = job.get("energy", {}).get("plan") is not None
        if self._policy is not None:
            self._policy.begin(run, island)

    def trained(self, tokens: int, compute_s: float) -> None:
        if self._policy is not None:
            self._policy.trained(tokens, compute_s)

    def planned(self, plan: Message | None) -> None:
        """Pass on the run's schedule for using grid power. With None, only the owner's policy applies."""
        if self._policy is not None:
            self._policy.planned(plan)

    def connected(self, tell: SendMessage) -> None:
        """Resend the energy totals, which the coordinator may not have after a reconnect."""
        self._sent_energy = None
        self.news(tell)

    def news(self, tell: SendMessage) -> None:
        """Send the energy totals if they have changed."""
        energy = None if self._policy is None else self._policy.energy
        if energy is None or energy is self._sent_energy:
            return
        self._sent_energy = energy
        tell({"kind": "energy", **energy})

    async def settle(self, rest: Status | None, tell: SendMessage) -> None:
        """Log the energy used so far, when the island pauses (`rest`) or leaves the run (None)."""
        if self._policy is not None:
            await self._policy.settle(rest)
            self.news(tell)

    def forecast(self, state: IslandState, tokens_per_s: float) -> Message | None:
        """The site's power forecast, if the run uses an energy plan and the forecast has changed."""
        share = None if self._policy is None or not self._has_energy_plan else self._policy.share
        # After a reconnect, the coordinator may be a new process that has no forecast.
        if state.link != "joined" or share is None:
            self._sent_forecast = None
            return None
        tokens_per_wh = (
            3600 * tokens_per_s / share["mostW"] if tokens_per_s > 0 and share["mostW"] > 0 else None
        )
        sent = self._sent_forecast
        if sent is not None and sent[0] is share and _is_same_speed(sent[1], tokens_per_wh):
            return None
        self._sent_forecast = (share, tokens_per_wh)
        return {**share, "tokensPerWh": tokens_per_wh}


def _is_same_speed(before: float | None, now: float | None) -> bool:
    if before is None or now is None:
        return before == now
    return max(before / now, now / before) < _SAME_SPEED
