"""The session's calls to the model in the training process: train, apply, evaluate, save and restore."""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from math import isfinite
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options, Poll
from heliotrope.island.clocks import Clock
from heliotrope.island.global_model import GlobalModel
from heliotrope.island.progress import Progress
from heliotrope.island.shared_memory import SharedCounters
from heliotrope.island.state import ApplyGlobal, IslandState, Message
from heliotrope.island.trainer_port import TrainerPort
from heliotrope.privacy.accountant import NoisySteps


class LocalModel:
    def __init__(
        self,
        options: Options,
        trainer: TrainerPort,
        counters: SharedCounters,
        model: GlobalModel,
        progress: Progress,
        await_long: Callable[[Awaitable[Any]], Awaitable[Any]],
    ) -> None:
        """`await_long` awaits a call that may take minutes, and serves the connection meanwhile."""
        self._options = options
        self._trainer = trainer
        self._counters = counters
        self._global = model
        self._progress = progress
        self._await_long = await_long

    async def train(self, steps: int, place: int) -> Poll:
        """Train until the next poll. Fails if training stalls, because other islands wait for this one."""
        task, timeout_s = asyncio.ensure_future(self._trainer.go(steps, place)), self._options.step_timeout_s
        while True:
            before = self._counters.steps
            done, _ = await asyncio.wait([task], timeout=timeout_s)
            if done:
                return task.result()
            if self._counters.steps == before:
                raise HelioError(
                    "HELIO-5001",
                    f"The training loop has taken no step for {timeout_s:,.0f} s.",
                    "Check what is blocking it. If a step really takes this long, pass a larger "
                    "step_timeout_s.",
                )

    async def take(self, take: ApplyGlobal, data_lead: int) -> None:
        fragment, keep = take.fragment, take.keep
        # The local parameters stay. The global version is only used for evaluation.
        if keep.share == 1:
            return
        started_s = time.monotonic()
        moved_from = None
        if keep.moved_from == "handing-in":
            moved_from = self._global.owners.first.snapshots[fragment]
        elif keep.moved_from == "receipt":
            moved_from = self._global.arrays.received[fragment]
        newest = self._global.arrays.newest[fragment]
        await self._trainer.call(
            "take", fragment, newest, keep.share, moved_from, keep.moved_from or "receipt"
        )
        await self._trainer.call("go_to", take.place, data_lead)
        await self._global.applied(fragment)
        self._progress.exchanged(time.monotonic() - started_s)

    async def take_newest(self) -> None:
        for fragment, newest in enumerate(self._global.arrays.newest):
            await self._trainer.call("take", fragment, newest, 0.0, None)

    async def evaluate(self, request: Message) -> AsyncIterator[Message]:
        """One `evaluated` message for each requested part."""
        started_s = time.monotonic()
        for part in request["parts"]:
            newest = tuple(self._global.arrays.newest)
            measured = await self._await_long(self._trainer.call("evaluate", newest, part, request["of"]))
            yield {
                "kind": "evaluated",
                "evaluation": request["evaluation"],
                "part": part,
                # JSON has no NaN or infinity, so a diverged model reports the largest finite loss.
                "lossSum": measured.loss_sum if isfinite(measured.loss_sum) else sys.float_info.max,
                "tokens": measured.tokens,
                **({} if measured.correct is None else {"correct": measured.correct}),
                **({} if measured.base is None else {"base": measured.base}),
            }
        self._progress.evaluated(time.monotonic() - started_s)

    async def noisy_steps(self) -> list[NoisySteps] | None:
        """The steps of DP-SGD so far; None for a loop without it."""
        if not self._options.adds_noise:
            return None
        history: list[NoisySteps] = (
            await self._trainer.call("noisy_steps") if self._counters.steps > 0 else []
        )
        return history

    async def save(self, checkpoint: str | None, clocks: tuple[Clock, ...]) -> None:
        async with self._global.residuals_lock:
            await self._await_long(self._trainer.call("save", checkpoint, clocks, self._global.codec_state()))

    async def restore(self, checkpoint: str | None, state: IslandState) -> tuple[Clock, ...] | None:
        """Load the local checkpoint and codec state. None if there is none, or the run has moved on."""
        kept = self._global.codec_state()
        versions = tuple(clock.version for clock in state.clocks)
        clocks: tuple[Clock, ...] | None = await self._await_long(
            self._trainer.call("restore", checkpoint, versions, kept)
        )
        self._global.load_codec_state(kept)
        return clocks
