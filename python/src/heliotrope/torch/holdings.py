"""A rank's parts of the run's tensors. The exchange reads and writes a model only through this."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence

import torch
from torch import nn

from heliotrope.torch.parameters import local_tensor, reshard, shard_of
from heliotrope.torch.regions import Region
from heliotrope.torch.stored import Stored


class Holdings(ABC):
    """Tensors have their names in the manifest.

    Together, the ranks must hold every value. Regions may overlap; the values that they share must be equal.
    """

    @abstractmethod
    def regions(self, name: str) -> Sequence[Region]:
        """This rank's regions of a tensor, which never change. None if it is in another pipeline stage."""

    @abstractmethod
    def values(self, name: str) -> Sequence[torch.Tensor]:
        """A writable float32 view for each region, on any device: a box in its shape, a range as a vector.

        Called at each use, and only on ranks with a region. It must not be a collective.
        """

    def refresh(self) -> None:  # noqa: B027
        """Make `values` current. All ranks call this before they read or write, so it may be a collective."""

    def written(self, names: Sequence[str]) -> None:  # noqa: B027
        """All ranks call this after these tensors were written, also ranks that hold none of them.

        Master weights refresh their low-precision copies here.
        """


class TensorHoldings(Holdings):
    """Plain tensors, which every rank holds whole, and DTensors. `named` is read at each use."""

    def __init__(self, named: Mapping[str, torch.Tensor], model: nn.Module | None = None) -> None:
        self._named = named
        self._model = model

    def regions(self, name: str) -> Sequence[Region]:
        return [shard_of(self._named[name])] if name in self._named else []

    def values(self, name: str) -> Sequence[torch.Tensor]:
        return [local_tensor(self._named[name])]

    def refresh(self) -> None:
        if self._model is not None:
            reshard(self._model)


class StoredHoldings(Holdings):
    """The tensors of a user's model, however they are stored."""

    def __init__(self, find: Callable[[], Mapping[str, Stored]], written: Callable[[], None]) -> None:
        """`find` is called before each use, because a module may replace a buffer."""
        self._find, self._written = find, written
        self.held = dict(find())
        # The last views of each tensor, and the address of the values that they show.
        self._views: dict[str, tuple[int, list[torch.Tensor]]] = {}

    def regions(self, name: str) -> Sequence[Region]:
        return self.held[name].regions() if name in self.held else []

    def values(self, name: str) -> Sequence[torch.Tensor]:
        held = self.held[name]
        local = held.local()
        if name not in self._views or self._views[name][0] != local.data_ptr():
            self._views[name] = local.data_ptr(), held.views(local)
        return self._views[name][1]

    def refresh(self) -> None:
        for name, found in self._find().items():
            if found.tensor is not self.held[name].tensor:
                self.held[name] = found

    def written(self, names: Sequence[str]) -> None:
        self._written()
