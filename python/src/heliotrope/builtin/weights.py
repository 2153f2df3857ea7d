"""Allocates a model that was built on the meta device, and reads its frozen base from a safetensors file.

The file is read in small pieces, not mapped, so that loading needs no more memory than the result.
"""

from __future__ import annotations

import json
import math
import weakref
from collections.abc import Iterator
from contextlib import ExitStack
from io import BufferedReader
from pathlib import Path
from typing import Any, Literal, Protocol

import torch
from torch import Tensor, nn

from heliotrope.builtin.models.experts import FrozenExperts, holds_experts
from heliotrope.builtin.models.frozen import FrozenMatrix, quantize
from heliotrope.builtin.models.layers import Dense, Embedding
from heliotrope.builtin.models.nf4 import NF4_BYTES_PER_WEIGHT, Nf4Matrix, quantize_nf4
from heliotrope.builtin.models.streamed import StreamedMatrix
from heliotrope.errors import HelioError, explain_os_error

_TYPES = {"F32": torch.float32, "F16": torch.float16, "BF16": torch.bfloat16}
# The limit of the safetensors format.
_MAX_HEADER_BYTES = 100_000_000
_PIECE_WEIGHTS = 2**20


class Openable(Protocol):
    """A path, or another source of a file's bytes."""

    def open(self, mode: Literal["rb"], /) -> BufferedReader: ...


def frozen_bytes(model: nn.Module, base: Path | None, *, quantized: bool, four_bit: bool = False) -> int:
    """About the memory that `materialize` needs for the frozen weights. Without `base`, they have 16 bits."""
    count = sum(p.numel() for p in model.parameters() if not p.requires_grad)
    if not quantized:
        return base.stat().st_size if base is not None and base.exists() else 2 * count
    tables = [module.weight for module in model.modules() if isinstance(module, Embedding)]
    in_int8 = sum(p.numel() for p in tables if not p.requires_grad) if four_bit else count
    return in_int8 + int(NF4_BYTES_PER_WEIGHT * (count - in_int8))


def materialize(
    model: nn.Module,
    device: torch.device,
    base: Openable | None,
    *,
    quantized: bool,
    four_bit: bool = False,
    shared_with: nn.Module | None = None,
    streamed: bool = False,
) -> None:
    """Give trainable parameters zeros and frozen ones the values in `base`.

    :param quantized: hold the frozen matrices in int8
    :param four_bit: with `quantized`, use NF4 for all but the embeddings and the head
    :param shared_with: a materialized model of the same base, whose frozen matrices are used, not copied
    :param streamed: leave the frozen matrices in `base`, which stays open, and read them at each use
    :raises HelioError: HELIO-4004 if `base` lacks a frozen tensor or is damaged
    """
    frozen = {name for name, p in model.named_parameters() if not p.requires_grad}
    shared: dict[str, Any] = {} if shared_with is None else dict(shared_with.named_modules())
    bits = (4 if four_bit else 8) if quantized else None
    try:
        with ExitStack() as files:
            file = _BaseFile(files.enter_context(base.open("rb"))) if frozen and base is not None else None
            if missing := sorted(frozen - (file.names if file else set())):
                raise _invalid(f"did not send {', '.join(missing[:5])}")
            for path, module in list(model.named_modules()):
                for name, meta in list(module.named_parameters(path, recurse=False)):
                    attribute = name.rpartition(".")[2]
                    if file is None or name not in frozen:
                        setattr(module, attribute, nn.Parameter(torch.zeros(meta.shape, device=device)))
                    elif isinstance(module, Dense | Embedding) and attribute == "weight":
                        del module.weight
                        own_bits = 8 if quantized and isinstance(module, Embedding) else bits
                        inputs_first = module.kind.inputs_first
                        module.frozen = getattr(shared.get(path), "frozen", None) or (
                            _streamed(file, name, meta.shape, 0, own_bits)
                            if streamed and not inputs_first
                            else _matrix(
                                file.pieces(name, meta.shape), meta.shape, inputs_first, device, own_bits
                            )
                        )
                    elif holds_experts(name, meta):
                        delattr(module, attribute)
                        matrices = (
                            (_streamed(file, name, meta.shape, i, bits) for i in range(len(meta)))
                            if streamed
                            else (
                                _matrix(iter([expert]), expert.shape, False, device, bits)
                                for piece in file.pieces(name, meta.shape)
                                for expert in piece
                            )
                        )
                        setattr(module, attribute, shared.get(name) or FrozenExperts(matrices))
                    else:
                        values = torch.cat(list(file.pieces(name, meta.shape))).to(device, torch.float32)
                        setattr(module, attribute, nn.Parameter(values, requires_grad=False))
            if streamed:
                weakref.finalize(model, files.pop_all().close)
    except OSError as error:
        raise explain_os_error(error, f"read the base weights in {base}") from error
    # Buffers are computed on the CPU.
    model.to(device)


def _matrix(
    pieces: Iterator[Tensor], shape: torch.Size, inputs_first: bool, device: torch.device, bits: int | None
) -> FrozenMatrix:
    """:param bits: 4, 8, or None for the stored precision"""
    if inputs_first:
        # Only GPT-2 stores [inputs, outputs], and its matrices are small.
        whole = torch.cat(list(pieces)).T
        pieces, shape = iter([whole]), whole.shape
    held: list[Tensor] = []
    begin = 0
    for piece in pieces:
        parts = quantize_nf4(piece.to(device)) if bits == 4 else quantize(piece) if bits == 8 else [piece]
        held = held or [torch.empty(shape[0], p.shape[1], dtype=p.dtype, device=device) for p in parts]
        for whole, part in zip(held, parts, strict=True):
            whole[begin : begin + len(piece)] = part
        begin += len(piece)
    return Nf4Matrix(held[0], held[1], shape[1]) if bits == 4 else FrozenMatrix(*held)


def _streamed(file: _BaseFile, name: str, shape: torch.Size, index: int, bits: int | None) -> FrozenMatrix:
    """:param index: of the matrix among stacked ones"""
    outputs, inputs = shape[-2:]

    def load(begin: int, end: int) -> FrozenMatrix:
        rows = file.rows(name, shape, index * outputs + begin, (end - begin, inputs))
        return _matrix(iter([rows]), rows.shape, False, rows.device, bits)

    return StreamedMatrix(outputs, inputs, load)


class _BaseFile:
    def __init__(self, file: BufferedReader) -> None:
        self._file = file
        header_bytes = int.from_bytes(file.read(8), "little")
        self._data_offset = 8 + header_bytes
        try:
            self._header = json.loads(file.read(min(header_bytes, _MAX_HEADER_BYTES)))
            self.names: set[str] = set(self._header.keys())
        except (ValueError, AttributeError):
            raise _invalid("sent base weights that are not a safetensors file") from None

    def pieces(self, name: str, shape: torch.Size) -> Iterator[Tensor]:
        """Consecutive ranges of a tensor's rows, in its stored type."""
        rows = max(1, _PIECE_WEIGHTS // math.prod(shape[1:]))
        for first in range(0, shape[0], rows):
            yield self.rows(name, shape, first, (min(rows, shape[0] - first), *shape[1:]))

    def rows(self, name: str, shape: torch.Size, first: int, wanted: tuple[int, ...]) -> Tensor:
        """A part of a tensor with the shape `wanted`, which follows `first` rows of that shape."""
        match self._header[name]:
            case {"dtype": str(kind), "shape": stored, "data_offsets": [int(begin), int(end)]} if (
                kind in _TYPES and stored == list(shape) and begin >= 0
            ) and end - begin == math.prod(shape) * _TYPES[kind].itemsize:
                dtype = _TYPES[kind]
            case _:
                raise _invalid(f"sent {name}, but not as floats of shape {list(shape)}")
        self._file.seek(self._data_offset + begin + first * math.prod(wanted[1:]) * dtype.itemsize)
        piece = torch.empty(wanted, dtype=dtype)
        if self._file.readinto(piece.view(-1).view(torch.uint8).numpy().data) != piece.nbytes:
            raise _invalid(f"sent base weights that end within {name}")
        return piece


def _invalid(what: str) -> HelioError:
    return HelioError(
        "HELIO-4004", f"The coordinator {what}.", "Both sides must run the same version of Heliotrope."
    )
