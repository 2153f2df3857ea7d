"""The island's state in a checkpoint that the user's loop writes: `Island.state_dict()`."""

from __future__ import annotations

from typing import Any

import numpy as np
import torch

from heliotrope.assignment import Assignment
from heliotrope.island.clocks import Clock
from heliotrope.island.shared_memory import Floats
from heliotrope.torch.loop import Loop
from heliotrope.torch.ranks import Ranks

State = dict[str, Any]


class UserCheckpointLoop(Loop):
    def __init__(self, ranks: Ranks) -> None:
        super().__init__(ranks)
        self._run: str | None = None
        # State loaded from the user's checkpoint, and state to store in the next one.
        self.restored: State | None = None
        self.kept: State | None = None

    def save(self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...]) -> None:
        """Collect state for the user's own checkpoint.

        Checkpoints that the run requests store nothing here.
        """
        if checkpoint is None:
            arrays = [torch.from_numpy(array.copy()) for array in exchange]
            self.kept = {"run": self._run, "clocks": [_plain(clock) for clock in clocks], "exchange": arrays}

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...]
    ) -> tuple[Clock, ...] | None:
        state = self.restored
        if state is None or state["run"] != self._run:
            return None
        for array, kept in zip(exchange, state["exchange"], strict=True):
            np.copyto(array, kept.numpy())
        clocks = tuple(Clock(**clock) for clock in state["clocks"])
        return clocks if tuple(clock.version for clock in clocks) == versions else None

    def _prepare(self, assignment: Assignment) -> None:
        self._run = assignment.run
        super()._prepare(assignment)


def _plain(clock: Clock) -> dict[str, int]:
    """The fields of a clock that survive a restart."""
    return {"version": clock.version, "round": clock.round, "steps": clock.steps, "tokens": clock.tokens}
