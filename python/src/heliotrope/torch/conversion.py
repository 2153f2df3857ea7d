"""Exchanges a model under the names and in the layout of another library, without copying its tensors.

A conversion may rename tensors, split them and reorder their rows. It is run on row numbers to find out how.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import numpy as np
import torch

from heliotrope.errors import HelioError
from heliotrope.torch.parameters import Shard
from heliotrope.torch.regions import Region, Shape
from heliotrope.torch.stored import Stored, stored


@dataclass
class Conversion:
    # Converts a state dict, also one that has a single tensor.
    convert: Callable[[dict[str, torch.Tensor]], Mapping[str, torch.Tensor]]
    # The config.json of the converted model.
    config: dict[str, Any] | None = None
    _traced: dict[str, dict[str, torch.Tensor]] = field(default_factory=dict)

    def parts(self, name: str, tensor: torch.Tensor) -> dict[str, Stored]:
        """The tensors that this one becomes. A buffer that the conversion omits keeps its name.

        :raises HelioError: HELIO-2003 if the conversion does more than rearrange rows
        """
        source = stored(tensor)
        if name not in self._traced:
            self._traced[name] = self._trace(name, source.shape)
        rows = self._traced[name]
        if not rows and not isinstance(tensor, torch.nn.Parameter):
            return {name: source}
        if not rows:
            raise _untraceable(name, "omits it")
        if len(rows) == 1 and _is_identity(next(iter(rows.values())), source.shape):
            return dict.fromkeys(rows, source)
        return {new: Rearranged(source, numbers) for new, numbers in rows.items()}

    def _trace(self, name: str, shape: Shape) -> dict[str, torch.Tensor]:
        """For each result, the source row of each of its rows. The rows of a vector are its values."""
        numbers = torch.arange(math.prod(_leading(shape)), dtype=torch.int32, device="cpu").view(
            _leading(shape)
        )
        try:
            results = self._convert_rows(name, numbers, shape[-1] if len(shape) > 1 else None)
        except Exception as error:
            raise _untraceable(name, f"fails with {type(error).__name__}: {error}") from error
        if results:
            found = torch.cat([each.flatten() for each in results.values()]).sort().values
            if not torch.equal(found, numbers.flatten().to(found.dtype)):
                raise _untraceable(name, "changes, repeats or omits values")
        return {new: each.long() for new, each in results.items()}

    def _convert_rows(
        self, name: str, numbers: torch.Tensor, columns: int | None
    ) -> Mapping[str, torch.Tensor]:
        if columns is None:
            return self.convert({name: numbers})
        # Two columns are enough, unless the conversion expects the real number.
        with suppress(Exception):
            return self._convert_matrix(name, numbers, 2)
        return self._convert_matrix(name, numbers, columns)

    def _convert_matrix(self, name: str, numbers: torch.Tensor, columns: int) -> dict[str, torch.Tensor]:
        # Values rise along one axis and fall along the other, so a transposition shows.
        offsets = torch.arange(columns, dtype=numbers.dtype, device="cpu")
        results = self.convert({name: numbers[..., None] - offsets})
        for each in results.values():
            if each.ndim < 2 or each.shape[-1] != columns or not torch.equal(each[..., :1] - offsets, each):
                raise ValueError("its columns do not stay in place")
        return {new: each[..., 0].clone() for new, each in results.items()}


def _leading(shape: Shape) -> Shape:
    """The dimensions that number the rows."""
    return shape[:-1] if len(shape) > 1 else shape


def _is_identity(rows: torch.Tensor, shape: Shape) -> bool:
    return rows.shape == _leading(shape) and bool((rows.flatten().diff() == 1).all())


def _untraceable(name: str, what: str) -> HelioError:
    return HelioError(
        "HELIO-2003", f"{name} cannot be exchanged in another layout: the conversion {what}.", "Omit it."
    )


@dataclass(frozen=True, slots=True)
class _Run:
    """A region of the result, and the local rows that hold it: `first`, `first + step`, and so on."""

    region: Shard
    first: int
    step: int
    count: int
    columns: slice


class Rearranged(Stored):
    """Selected rows of a whole or sharded tensor, in another order."""

    def __init__(self, source: Stored, rows: torch.Tensor) -> None:
        super().__init__(source.tensor)
        self._source = source
        self._rows = rows
        self._has_columns = len(source.shape) > 1
        self._found: list[_Run] | None = None

    @property
    def shape(self) -> Shape:
        return (*self._rows.shape, *self._source.shape[-1:]) if self._has_columns else (*self._rows.shape,)

    def local(self) -> torch.Tensor:
        return self._source.local()

    def regions(self) -> list[Region]:
        return [run.region for run in self._runs()]

    def views(self, local: torch.Tensor) -> list[torch.Tensor]:
        rows = local.view(-1, local.shape[-1] if self._has_columns else 1)
        return [
            rows[run.first :: run.step][: run.count, run.columns].view(run.region.shape)
            for run in self._runs()
        ]

    def whole(self) -> torch.Tensor:
        whole = self._source.whole()
        return (whole.flatten(0, -2) if self._has_columns else whole.flatten())[self._rows.to(whole.device)]

    def _runs(self) -> list[_Run]:
        if self._found is None:
            local = self.local()
            positions = np.arange(math.prod(_leading(local.shape))).reshape(_leading(local.shape))
            # A stand-in for the local tensor whose views tell where each region lies in it.
            stand_in = torch.empty(local.shape, device="meta")
            self._found = []
            for box, view in zip(self._source.regions(), self._source.views(stand_in), strict=False):
                assert isinstance(box, Shard)
                if view.numel() > 0:
                    offsets = np.unravel_index(int(view.storage_offset()), tuple(local.shape))
                    self._found += self._runs_in(box, Shard(tuple(map(int, offsets)), box.shape), positions)
        return self._found

    def _runs_in(self, box: Shard, in_local: Shard, positions: np.ndarray) -> Iterator[_Run]:
        axes = positions.ndim
        # The local row of each source row, or -1.
        local_rows = np.full(_leading(self._source.shape), -1)
        local_rows[box.slices[:axes]] = positions[in_local.slices[:axes]]
        wanted = local_rows.reshape(-1)[self._rows.numpy()]
        columns = in_local.slices[-1] if self._has_columns else slice(0, 1)
        for index in np.ndindex(wanted.shape[:-1]):
            rows, at = wanted[index].tolist(), 0
            while at < len(rows):
                if rows[at] < 0:
                    at += 1
                    continue
                end, step = at + 1, max(1, rows[at + 1] - rows[at] if at + 1 < len(rows) else 1)
                while end < len(rows) and rows[end] - rows[end - 1] == step:
                    end += 1
                offsets, shape = (*index, at, *box.offsets[axes:]), (end - at, *box.shape[axes:])
                yield _Run(Shard(offsets, (1,) * len(index) + shape), rows[at], step, end - at, columns)
                at = end
