"""A frozen matrix that stays on disk, so that a model of any size runs layer by layer in little memory."""

from __future__ import annotations

from collections.abc import Callable

import torch
from torch import Tensor

from heliotrope.builtin.models.frozen import FrozenMatrix


class StreamedMatrix(FrozenMatrix):
    """Reads and quantizes its rows at each use. Rows are quantized independently, so the values are the same.

    :param load: returns the rows from `begin` to `end`, as they would be held in memory
    """

    def __init__(self, outputs: int, inputs: int, load: Callable[[int, int], FrozenMatrix]) -> None:
        # An integer type makes the products run in blocks of rows.
        super().__init__(torch.empty((outputs, 0), dtype=torch.int8))
        self.inputs, self._load = inputs, load

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        if isinstance(rows, slice):
            begin, end, _ = rows.indices(len(self.values))
            return self._load(begin, end).lookup(slice(None), dtype)
        distinct, places = torch.unique(rows, return_inverse=True)
        return torch.cat([self.lookup(slice(row, row + 1), dtype) for row in distinct.tolist()])[places]
