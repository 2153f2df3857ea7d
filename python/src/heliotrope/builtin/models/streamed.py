"""Frozen matrices that stay in a file, so that a base of any size runs layer by layer in little memory.

The operating system's file cache keeps as much of the file in RAM as other programs and a cgroup's limit
allow. The copies to a GPU have not run on real hardware.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.nf4 import Nf4Matrix
from heliotrope.errors import HelioError, explain_os_error

# Each tensor in a window's buffer has this alignment, as GPU kernels expect.
_ALIGNMENT_BYTES = 256
# This much of a layer goes to a GPU while the rest is still being read.
_TRANSFER_BYTES = 2**24


class TensorFile:
    """An open, buffered file of tensors that several threads may use."""

    def __init__(self, file: Any) -> None:
        self._file, self._lock = file, threading.Lock()

    def read_into(self, tensor: Tensor, offset: int) -> bool:
        """Fill a contiguous tensor in RAM. Returns False if the file ends first."""
        with self._lock:
            self._file.seek(offset)
            return bool(self._file.readinto(_bytes_of(tensor)) == tensor.nbytes)

    def write(self, tensor: Tensor, offset: int) -> None:
        with self._lock:
            self._file.seek(offset)
            self._file.write(_bytes_of(tensor.cpu().contiguous()))
            self._file.flush()


def _bytes_of(tensor: Tensor) -> memoryview:
    return tensor.view(-1).view(torch.uint8).numpy().data


@dataclass(frozen=True)
class Extent:
    """Where a two-dimensional tensor is stored."""

    file: TensorFile
    offset: int
    shape: tuple[int, int]
    dtype: torch.dtype

    @property
    def size_bytes(self) -> int:
        return math.prod(self.shape) * self.dtype.itemsize

    def offset_of(self, row: int) -> int:
        return self.offset + row * self.shape[1] * self.dtype.itemsize

    def read_into(self, rows: Tensor, first: int = 0) -> Tensor:
        try:
            if self.file.read_into(rows, self.offset_of(first)):
                return rows
        except OSError as error:
            raise explain_os_error(error, "read the base weights") from error
        raise HelioError(
            "HELIO-3002",
            "The file of the base weights was truncated during training.",
            "Restart the island, which then checks the file again.",
        )


def matrix_of(parts: Sequence[Tensor], inputs: int) -> FrozenMatrix:
    """:param parts: the values and any scales. Unsigned bytes hold NF4."""
    return Nf4Matrix(parts[0], parts[1], inputs) if parts[0].dtype == torch.uint8 else FrozenMatrix(*parts)


@dataclass(frozen=True)
class StoredMatrix:
    """The values of a frozen matrix in a file, followed by its scales if it is quantized."""

    parts: Sequence[Extent]
    inputs: int
    # Makes the matrix from some rows of the parts, and `inputs`.
    build: Callable[[Sequence[Tensor], int], FrozenMatrix] = matrix_of

    def read(self, begin: int, end: int) -> FrozenMatrix:
        """A range of rows, in RAM."""
        rows = [
            part.read_into(torch.empty((end - begin, part.shape[1]), dtype=part.dtype), begin)
            for part in self.parts
        ]
        return self.build(rows, self.inputs)


class StreamedMatrix(FrozenMatrix):
    """Gets its rows at each use. Rows are quantized independently, so the values are a resident matrix's.

    :param load: returns the rows from `begin` to `end` on `device`, valid until another layer is used
    """

    def __init__(
        self, outputs: int, inputs: int, device: torch.device, load: Callable[[int, int], FrozenMatrix]
    ) -> None:
        # An integer type makes the products run in blocks of rows.
        super().__init__(torch.empty((outputs, 0), dtype=torch.int8, device=device))
        self.inputs, self._load = inputs, load

    def loaded(self) -> FrozenMatrix:
        """All rows, valid until another layer is used."""
        return self._load(0, len(self.values))

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        if isinstance(rows, slice):
            begin, end, _ = rows.indices(len(self.values))
            values = self._load(begin, end).lookup(slice(None), dtype)
            # Autograd must not save a view of a buffer that the next layer overwrites.
            return values.clone() if torch.is_grad_enabled() else values
        distinct, places = torch.unique(rows, return_inverse=True)
        return torch.cat([self.lookup(slice(row, row + 1), dtype) for row in distinct.tolist()])[places]


class LayerWindow:
    """Holds two layers on the device: the one that computes, and the next one, which a thread copies.

    A checkpointed layer is recomputed and differentiated in one visit, so a micro-batch reads it twice.

    :param layers: the matrices of each layer, in the order of the forward pass
    """

    def __init__(self, layers: Sequence[Sequence[StoredMatrix]], device: torch.device) -> None:
        self._layers, self._device = layers, device
        self._offsets = [_layout(layer) for layer in layers]
        size_bytes = max(end for _, end in self._offsets)
        # Neighbors never share a buffer: layer n uses buffer n mod 2.
        self._buffers = [torch.empty(size_bytes, dtype=torch.uint8, device=device) for _ in layers[:2]]
        self._stream: Any = _copy_stream(device)
        # Only a pinned source is copied while the GPU computes. Other GPUs get their copy at first use.
        self._staging = (
            self._buffers
            if device.type == "cpu"
            else [_host_buffer(size_bytes, pinned=self._stream is not None) for _ in self._buffers]
        )
        self._thread = ThreadPoolExecutor(1, "base-prefetch", _select_device_of, (self._stream,))
        # For each buffer: its layer, and the copy if no one has waited for it yet.
        self._held: list[int | None] = [None, None]
        self._copies: list[Future[None] | None] = [None, None]
        self._current = -1

    def rows(self, layer: int, index: int, begin: int, end: int) -> FrozenMatrix:
        """A range of rows of a layer's matrix, valid until another layer is used."""
        if layer != self._current:
            self._enter(layer)
        parts, stored = self._views(self._buffers[layer % 2], layer, index), self._layers[layer][index]
        return stored.build([part[begin:end] for part in parts], stored.inputs)

    def _enter(self, layer: int) -> None:
        is_forward = layer == 0 or self._current < layer < len(self._layers) - 1
        slot, self._current = layer % 2, -1
        self._request(layer)
        if (copy := self._copies[slot]) is not None:
            # A copy that fails is repeated at the next use.
            self._held[slot] = self._copies[slot] = None
            copy.result()
            if self._stream is None and self._staging is not self._buffers:
                self._buffers[slot].copy_(self._staging[slot])
            self._held[slot] = layer
        self._current = layer
        if len(self._layers) > 1:
            self._request(layer + 1 if is_forward else layer - 1)

    def _request(self, layer: int) -> None:
        slot = layer % 2
        if self._held[slot] == layer:
            return
        # The GPU may not yet have run the operators that read the buffer's previous layer.
        released = None if self._stream is None else torch.cuda.current_stream(self._device).record_event()
        self._held[slot], self._copies[slot] = layer, self._thread.submit(self._copy, layer, released)

    def _copy(self, layer: int, released: Any) -> None:
        staging, (offsets, size_bytes) = self._staging[layer % 2], self._offsets[layer]
        if self._stream is not None:
            self._stream.wait_event(released)
        sent = 0
        try:
            for index, matrix in enumerate(self._layers[layer]):
                if offsets[index][0] - sent >= _TRANSFER_BYTES:
                    self._transfer(layer % 2, slice(sent, offsets[index][0]))
                    sent = offsets[index][0]
                for part, view in zip(matrix.parts, self._views(staging, layer, index), strict=True):
                    part.read_into(view)
            self._transfer(layer % 2, slice(sent, size_bytes))
        finally:
            # Afterwards, any stream may read the buffer, and the staging buffer may be overwritten.
            if self._stream is not None:
                self._stream.synchronize()

    def _transfer(self, slot: int, span: slice) -> None:
        if self._stream is not None:
            with torch.cuda.stream(self._stream):
                self._buffers[slot][span].copy_(self._staging[slot][span], non_blocking=True)

    def _views(self, buffer: Tensor, layer: int, index: int) -> list[Tensor]:
        offsets = self._offsets[layer][0][index]
        return [
            buffer[offset : offset + part.size_bytes].view(part.dtype).view(part.shape)
            for part, offset in zip(self._layers[layer][index].parts, offsets, strict=True)
        ]


def layers_to_stream(layer_bytes: Sequence[float], excess_bytes: float) -> int:
    """The fewest layers, from the first, whose streaming frees `excess_bytes`; all if that frees less."""
    for count in range(len(layer_bytes)):
        if freed_bytes(layer_bytes[:count]) >= excess_bytes:
            return count
    return len(layer_bytes) if len(layer_bytes) > 2 else 0


def freed_bytes(layer_bytes: Sequence[float]) -> float:
    """The memory that streaming these layers frees. The window holds two of the largest."""
    return sum(layer_bytes) - min(2, len(layer_bytes)) * max(layer_bytes, default=0)


def _layout(matrices: Sequence[StoredMatrix]) -> tuple[list[list[int]], int]:
    """The offset of each part of each matrix in a buffer, and the buffer's size."""
    offsets: list[list[int]] = []
    end = 0
    for matrix in matrices:
        offsets.append([])
        for part in matrix.parts:
            offsets[-1].append(end)
            end += part.size_bytes + -part.size_bytes % _ALIGNMENT_BYTES
    return offsets, end


def _copy_stream(device: torch.device) -> object:
    return torch.cuda.Stream(device) if device.type == "cuda" else None  # type: ignore[no-untyped-call]


def _select_device_of(stream: Any) -> None:
    """A new thread's device is GPU 0. Leaving `torch.cuda.stream` selects it, which creates a context."""
    if stream is not None:
        torch.cuda.set_device(stream.device)


def _host_buffer(size_bytes: int, *, pinned: bool) -> Tensor:
    # Windows and WSL limit pinned memory. A pageable source is slower, but also correct.
    with suppress(RuntimeError):
        return torch.empty(size_bytes, dtype=torch.uint8, pin_memory=pinned)
    return torch.empty(size_bytes, dtype=torch.uint8)
