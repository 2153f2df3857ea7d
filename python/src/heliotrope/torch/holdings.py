"""What a rank holds of the run's tensors. The exchange reads and writes a model only through this."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence

import torch
from torch import nn

from heliotrope.torch.parameters import local_tensor, reshard, shard_of
from heliotrope.torch.regions import Region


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
