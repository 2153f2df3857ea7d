"""The island's state in the user's own checkpoint: `Island.state_dict()` or `sharded_state`."""

from __future__ import annotations

import json
import warnings
from collections.abc import Callable
from typing import Any

from heliotrope.assignment import Assignment
from heliotrope.floats import Floats
from heliotrope.island.calls import Clock, Restored
from heliotrope.torch.codec_state import Part, fill, gather_whole
from heliotrope.torch.loop import Loop
from heliotrope.torch.ranks import Ranks

State = dict[str, Any]

# DCP loads the keys that a rank asks for, before the island knows its slices. So the ranks share this many
# keys, whatever their number, and each saves its slices under the first of its keys.
_KEYS = 256


class ShardedState:
    """Implements DCP's `Stateful`. All ranks call `state_dict`."""

    def __init__(self, take: Callable[[], State], load: Callable[[State], None]) -> None:
        self._take, self._load = take, load

    def state_dict(self) -> State:
        return self._take()

    def load_state_dict(self, state_dict: State) -> None:
        self._load(state_dict)


class UserCheckpointLoop(Loop):
    """A state has one of two forms.

    Each rank's own: `island` (JSON with the run and the clocks) and `residuals` (tuples of parts, which DCP
    stores as they are). Or the whole on rank 0: `run`, `clocks` and `exchange` (a list of arrays).
    """

    def __init__(self, ranks: Ranks) -> None:
        super().__init__(ranks)
        self._run: str | None = None
        # State that was loaded and is not restored yet, or was saved and is not taken yet.
        self._about: State = {}
        self._parts: list[Part] = []

    @property
    def is_prepared(self) -> bool:
        return self._run is not None

    def load_state(self, state: State) -> None:
        if "residuals" in state:
            self._about = json.loads(state["island"])
            self._parts = [part for parts in state["residuals"].values() for part in parts]
        else:
            self._about = {"run": state["run"], "clocks": state["clocks"], "arrays": len(state["exchange"])}
            self._parts = [(number, 0, values) for number, values in enumerate(state["exchange"])]

    def take_state(self, *, full: bool) -> State:
        """The state that :meth:`save` has collected or, before the island joins, that was loaded.

        With `full`, this is a collective.
        """
        about, parts, ranks = self._about, self._parts, self._ranks
        if self.is_prepared:
            self._about, self._parts = {}, []
        if not full:
            keys = range(ranks.rank, max(_KEYS, ranks.size), ranks.size)
            residuals = {str(key): tuple(parts) if key == ranks.rank else () for key in keys}
            return {"island": json.dumps(about), "residuals": residuals}
        if not about or not self.is_prepared:
            return {}
        arrays = gather_whole(parts, about["arrays"], ranks)
        return {"run": about["run"], "clocks": about["clocks"], "exchange": arrays} if ranks.is_first else {}

    def save(
        self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...] | None
    ) -> None:
        """Collect state for the user's own checkpoint."""
        about = {"run": self._run, "clocks": list(map(_plain, clocks)), "arrays": 2 * len(clocks)}
        self._call("save", about, exchange=exchange)

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...] | None
    ) -> Restored | None:
        about = self._about
        is_of_run = about.get("run") == self._run
        self._call("restore", is_of_run, exchange=exchange)
        if not is_of_run:
            return None
        clocks = tuple(about["clocks"])
        return Restored(clocks if tuple(clock["version"] for clock in clocks) == versions else None)

    def _prepare(self, assignment: Assignment) -> None:
        self._run = assignment.run
        super()._prepare(assignment)

    def _save(self, about: State, exchange: tuple[Floats, ...] | None = None) -> None:
        self._about = about
        self._parts = [(number, at, values.clone()) for number, at, values in self._codec_state(exchange)]

    def _restore(self, is_of_run: bool, exchange: tuple[Floats, ...] | None = None) -> None:
        parts = self._parts if self._about.get("run") == self._run else []
        self._about, self._parts = {}, []
        if is_of_run and not fill(self._codec_state(exchange), parts, self._ranks) and self._ranks.is_first:
            warnings.warn(
                "The island's state lacks the error feedback of some ranks, which restarts at zero, so this "
                "run does not resume bit for bit. Save island.sharded_state on every rank, with "
                "torch.distributed.checkpoint, or save island.state_dict() on rank 0.",
                stacklevel=1,
            )


def _plain(clock: Clock) -> dict[str, int]:
    """The fields of a clock that survive a restart."""
    return {key: clock[key] for key in ("version", "round", "steps", "tokens")}
