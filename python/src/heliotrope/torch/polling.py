"""Decides when an island's ranks poll it, and executes its calls on all of them."""

from __future__ import annotations

import math
import time

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options, Work
from heliotrope.island.process import IslandProcess
from heliotrope.torch.loop import Loop
from heliotrope.torch.ranks import Ranks

# Target fraction of training time that ranks spend synchronizing on whether to poll.
_SYNC_TIME_FRACTION = 0.005
_MAX_SYNC_INTERVAL = 50


class Poller:
    """Starts the island on rank 0. All ranks must make the same calls."""

    def __init__(self, options: Options, loop: Loop, ranks: Ranks) -> None:
        self._loop, self._ranks = loop, ranks
        self.process: IslandProcess | None = loop.open(options, self._wait)
        # How the run ended for this island; None while it continues.
        self.ending: str | None = None
        # Steps since the ranks last synchronized, and the interval until the next time.
        self._steps = 0
        self._sync_interval = 1
        self._synced_s = 0.0
        self._sync_duration_s = 0.0

    def stepped(self) -> bool:
        """Count a step. Returns whether to poll now, which is the same on all ranks."""
        self._steps += 1
        if self._steps < self._sync_interval:
            return False
        process = self.process
        steps, self._steps = self._steps, 0
        if self._ranks.size == 1:
            assert process is not None
            return process.stepped(steps)
        before_s = time.perf_counter()
        steps_apart = 0
        if process is not None and not process.stepped(steps):
            steps_apart = max(1, min(process.steps_left, self._next_sync_interval(steps, before_s)))
        self._sync_interval = self._ranks.told_number(steps_apart)
        self._sync_duration_s, self._synced_s = time.perf_counter() - before_s, time.perf_counter()
        return self._sync_interval == 0

    def poll(
        self, work: Work | None, *, saves: bool = False, timeout_s: float = math.inf, holds: bool = False
    ) -> bool:
        """:meth:`IslandProcess.ask` on all ranks."""
        self._sync_interval = 1
        if self.process is None:
            word, argument = self._loop.follow()
            if word == "over":
                self.ending, error = argument
                if error is not None:
                    raise error
            return word == "over" or bool(argument)
        error = None
        try:
            can_continue = self.process.ask(
                work, noisy_steps=self._loop.noisy_steps, saves=saves, timeout_s=timeout_s, holds=holds
            )
        except HelioError as raised:
            error, can_continue = raised, False
        self.ending = self.process.ending
        if self._ranks.size > 1:
            self._loop.end(*(("go", can_continue) if self.ending is None else ("over", (self.ending, error))))
        if error is not None:
            raise error
        return can_continue

    def _next_sync_interval(self, steps: int, now_s: float) -> int:
        """Steps until the next synchronization, chosen to keep its cost near `_SYNC_TIME_FRACTION`."""
        step_s = max(1e-6, (now_s - self._synced_s) / steps)
        return min(_MAX_SYNC_INTERVAL, 1 + int(self._sync_duration_s / (_SYNC_TIME_FRACTION * step_s)))

    def _wait(self) -> None:
        if self._ranks.size > 1:
            self._loop.wait()
