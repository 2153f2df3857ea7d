"""Gives each island its own part of torchtitan's data set, of which all would read the same batches."""

from __future__ import annotations

import logging
import pickle
from collections.abc import Iterator
from dataclasses import dataclass, fields, is_dataclass
from typing import Any

from torchtitan.components.data.loader import BaseDataLoader

_logger = logging.getLogger(__name__)


class IslandDataLoader(BaseDataLoader):  # type: ignore[misc]
    """Builds the configured loader once the run has assigned a part, as if all islands were one job."""

    @dataclass(kw_only=True, slots=True)
    class Config(BaseDataLoader.Config):  # type: ignore[misc]
        inner: Any

    @staticmethod
    def around(inner: Any) -> Any:
        shared = {each.name: getattr(inner, each.name) for each in fields(BaseDataLoader.Config) if each.init}
        return IslandDataLoader.Config(**shared, inner=inner)

    def __init__(self, config: Any, *, dp_world_size: int, dp_rank: int, **arguments: Any) -> None:
        self.max_num_documents = config.max_num_documents
        self._config, self._arguments = config.inner, arguments
        self._rank, self._size = dp_rank, dp_world_size
        self._loader: Any = None
        # This rank's number among the ranks of all islands, their count, and the loader's state.
        self._place: tuple[int, int] | None = None
        self._state: dict[str, Any] = {}

    def read_shard(self, index: int, count: int) -> None:
        # Streams are dealt out in turn, and other data sets are cut into ranges. These numbers give an
        # island the same part whatever its number of ranks.
        rank = self._rank * count + index if _is_streamed(self._config) else index * self._size + self._rank
        size = count * self._size
        self._loader = self._config.build(dp_world_size=size, dp_rank=rank, **self._arguments)
        if self._place == (rank, size):
            self._loader.load_state_dict(self._state)
        elif self._place is not None:
            _logger.warning(
                "This island has another part of the data than its checkpoint, and starts it anew."
            )
        self._place = rank, size

    def __iter__(self) -> Iterator[Any]:
        batches: Iterator[Any] = iter(self._loader)
        return batches

    def state_dict(self) -> dict[str, Any]:
        """One opaque value: a checkpoint loads only the keys that exist before the loader is built."""
        state = self._state if self._loader is None else self._loader.state_dict()
        return {f"island_dp_rank_{self._rank}": pickle.dumps((self._place, state))}

    def load_state_dict(self, state_dict: dict[str, Any]) -> None:
        if state_dict:
            self._place, self._state = pickle.loads(state_dict[f"island_dp_rank_{self._rank}"])

    def close(self) -> None:
        if self._loader is not None:
            self._loader.close()


def _is_streamed(config: object) -> bool:
    if hasattr(getattr(config, "_owner", None), "build_iter_dataset"):
        return True
    if isinstance(config, list | tuple):
        return any(map(_is_streamed, config))
    is_node = is_dataclass(config) and not isinstance(config, type)
    return is_node and any(_is_streamed(getattr(config, each.name, None)) for each in fields(config))  # type: ignore[arg-type]
