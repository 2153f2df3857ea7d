"""Allocates a model that was built on the meta device, and reads its frozen base from a safetensors file.

The file is read in small pieces, not mapped, so that loading needs no more memory than the result. Matrices
that are streamed are quantized once, into an unnamed file beside the base.
"""

from __future__ import annotations

import json
import math
import re
import shutil
import tempfile
import weakref
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from io import BufferedReader
from pathlib import Path
from typing import Any, Literal, Protocol

import torch
from torch import Tensor, nn

from heliotrope.builtin.models.experts import FrozenExperts, holds_experts
from heliotrope.builtin.models.frozen import FrozenMatrix, quantize
from heliotrope.builtin.models.layers import Dense, Embedding
from heliotrope.builtin.models.nf4 import NF4_BYTES_PER_WEIGHT, quantize_nf4
from heliotrope.builtin.models.streamed import (
    Extent,
    LayerWindow,
    StoredMatrix,
    StreamedMatrix,
    TensorFile,
    matrix_of,
)
from heliotrope.errors import HelioError, explain_os_error

_TYPES = {"F32": torch.float32, "F16": torch.float16, "BF16": torch.bfloat16}
# The limit of the safetensors format.
_MAX_HEADER_BYTES = 100_000_000
_PIECE_WEIGHTS = 2**20
# Disk space that quantized layers leave for checkpoints and other programs.
_DISK_RESERVE_BYTES = 2 * 10**9
_LAYER_NUMBER = re.compile(r"\.(\d+)\.")


class Openable(Protocol):
    """A path, or another source of a file's bytes."""

    def open(self, mode: Literal["rb"], /) -> BufferedReader: ...


@dataclass(frozen=True)
class Holding:
    """How the frozen matrices are held."""

    # 4, 8, or None for the stored precision. Embeddings and the head never have fewer than 8.
    bits: int | None = None
    # The matrices of this many layers, from the first, stay in a file. Two layers are on the device.
    streamed_layers: int = 0
    # Every matrix stays in a file, and only the block of rows that is multiplied is in RAM.
    streamed_rows: bool = False


@dataclass(frozen=True)
class _Source:
    """A frozen matrix in the base file."""

    name: str
    # Of the stored tensor.
    shape: torch.Size
    # Among stacked experts.
    index: int = 0
    is_table: bool = False
    # Only GPT-2 stores [inputs, outputs]. Its matrices are small, and are never streamed.
    inputs_first: bool = False

    @property
    def weights(self) -> int:
        return math.prod(self.shape[-2:])

    @property
    def layer(self) -> int | None:
        """The layer with which it can be streamed."""
        found = None if self.is_table or self.inputs_first else _LAYER_NUMBER.search(self.name)
        return None if found is None else int(found[1])

    def bits(self, bits: int | None) -> int | None:
        return 8 if bits is not None and self.is_table else bits

    def quantized_bytes(self, bits: int) -> int:
        return int(self.weights * NF4_BYTES_PER_WEIGHT) if self.bits(bits) == 4 else self.weights


class _Unloaded(FrozenMatrix):
    def __init__(self, source: _Source) -> None:
        super().__init__(torch.empty((0, 0)))
        self.source = source


def _frozen_parameters(model: nn.Module) -> Iterator[tuple[nn.Module, str, Tensor, list[_Source]]]:
    """Each one's module, name and value, and its matrices. A parameter without any is held in float32."""
    for path, module in list(model.named_modules()):
        for name, meta in list(module.named_parameters(path, recurse=False)):
            if meta.requires_grad:
                continue
            if isinstance(module, Dense | Embedding) and name.rpartition(".")[2] == "weight":
                is_table = isinstance(module, Embedding)
                yield module, name, meta, [_Source(name, meta.shape, 0, is_table, module.kind.inputs_first)]
            else:
                experts = len(meta) if holds_experts(name, meta) else 0
                yield module, name, meta, [_Source(name, meta.shape, index) for index in range(experts)]


def frozen_bytes(model: nn.Module, base: Path | None, *, quantized: bool, four_bit: bool = False) -> int:
    """About the memory that `materialize` needs for the frozen weights. Without `base`, they have 16 bits."""
    if not quantized and base is not None and base.exists():
        return base.stat().st_size
    total = 0
    for _, _, meta, sources in _frozen_parameters(model):
        each = [s.quantized_bytes(4 if four_bit else 8) if quantized else 2 * s.weights for s in sources]
        total += sum(each) if sources else 4 * meta.numel()
    return total


def streamable_weights(model: nn.Module) -> tuple[int, ...]:
    """For each layer of a model on the meta device, the frozen weights that can stay in a file."""
    weights: Counter[int] = Counter()
    for *_, sources in _frozen_parameters(model):
        for source in sources:
            if source.layer is not None:
                weights[source.layer] += source.weights
    return tuple(weights[layer] for layer in range(max(weights, default=-1) + 1))


def materialize(
    model: nn.Module,
    device: torch.device,
    base: Openable | None,
    *,
    quantized: bool,
    four_bit: bool = False,
    shared_with: nn.Module | None = None,
) -> None:
    """Give trainable parameters zeros and frozen ones the values in `base`.

    :param quantized: hold the frozen matrices in int8
    :param four_bit: with `quantized`, use NF4 for all but the embeddings and the head
    :param shared_with: an allocated model of the same base, whose frozen matrices are used, not copied
    :raises HelioError: HELIO-4004 if `base` lacks a frozen tensor or is damaged
    """
    bits = (4 if four_bit else 8) if quantized else None
    with _opened(base, model) as (file, _):
        _allocate(model, device, file, shared_with)
        shared = set() if shared_with is None else set(shared_with.modules())
        for parent, key, source in list(_places([model])):
            if file is not None and parent._modules[key] not in shared:
                _put(parent, key, source, _resident(file, source, device, bits))
    # Buffers are computed on the CPU.
    model.to(device)


def allocate(model: nn.Module, device: torch.device, base: Openable | None) -> None:
    """Like `materialize`, but leaves the frozen matrices to `load_matrices`."""
    with _opened(base, model) as (file, _):
        _allocate(model, device, file, None)
    model.to(device)


def load_matrices(
    models: Sequence[nn.Module],
    device: torch.device,
    base: Path,
    holding: Holding,
    report: Callable[[str], None],
) -> None:
    """Load the frozen matrices of the first model, after freeing those that it holds.

    :param models: allocated models; the others get the matrices that they share with the first
    :raises HelioError: HELIO-4004 if `base` is damaged
    """
    sources = list(dict.fromkeys(source for *_, source in _places(models[:1])))
    if not sources:
        return
    # Whatever refers to the previous matrices must let go of them before the new ones are allocated.
    matrices: dict[_Source, FrozenMatrix] = {source: _Unloaded(source) for source in sources}
    places = [place for place in _places(models) if place[2] in matrices]
    for parent, key, source in places:
        _put(parent, key, source, matrices[source])
    streamed = [
        source
        for source in sources
        if (holding.streamed_rows and not source.inputs_first)
        or (source.layer is not None and source.layer < holding.streamed_layers)
    ]
    with _opened(base) as (file, files):
        assert file is not None
        if streamed:
            matrices |= _streamed(file, base, streamed, device, holding, report)
            # The base stays open for as long as a matrix reads from it.
            weakref.finalize(file.tensors, files.pop_all().close)
        for source in sources:
            if isinstance(matrices[source], _Unloaded):
                matrices[source] = _resident(file, source, device, holding.bits)
    for parent, key, source in places:
        _put(parent, key, source, matrices[source])


@contextmanager
def _opened(
    base: Openable | None, model: nn.Module | None = None
) -> Iterator[tuple[_BaseFile | None, ExitStack]]:
    """The base, unless `model` has no frozen parameters, and the stack that closes it."""
    is_needed = model is None or any(not p.requires_grad for p in model.parameters())
    try:
        with ExitStack() as files:
            yield (_BaseFile(files.enter_context(base.open("rb"))) if is_needed and base else None), files
    except OSError as error:
        raise explain_os_error(error, f"read the base weights in {base}") from error


def _allocate(
    model: nn.Module, device: torch.device, file: _BaseFile | None, shared_with: nn.Module | None
) -> None:
    frozen = list(_frozen_parameters(model))
    if missing := sorted({name for _, name, *_ in frozen} - (file.names if file else set())):
        raise _invalid(f"did not send {', '.join(missing[:5])}")
    shared = {
        source: parent._modules[key] for parent, key, source in _places([shared_with] if shared_with else [])
    }
    for module in model.modules():
        for name, trained in list(module.named_parameters(recurse=False)):
            if trained.requires_grad:
                setattr(module, name, nn.Parameter(torch.zeros(trained.shape, device=device)))
    for module, name, meta, sources in frozen:
        assert file is not None
        attribute = name.rpartition(".")[2]
        matrices: list[Any] = [shared.get(source) or _Unloaded(source) for source in sources]
        if not sources:
            values = file.whole(name, meta.shape).to(device, torch.float32)
            setattr(module, attribute, nn.Parameter(values, requires_grad=False))
        elif meta.ndim == 3:
            delattr(module, attribute)
            setattr(module, attribute, FrozenExperts(matrices))
        else:
            del module.weight
            module.frozen = matrices[0]


def _places(models: Sequence[nn.Module]) -> Iterator[tuple[nn.Module, str, _Source]]:
    """The parent, attribute and source of each frozen matrix."""
    for parent in (module for model in models for module in model.modules()):
        for key, child in parent._modules.items():
            if isinstance(child, FrozenMatrix):
                yield parent, key, child.source


def _put(parent: nn.Module, key: str, source: _Source, matrix: FrozenMatrix) -> None:
    matrix.source = source
    setattr(parent, key, matrix)


def _quantized(rows: Tensor, device: torch.device, bits: int | None) -> Sequence[Tensor]:
    return quantize_nf4(rows.to(device)) if bits == 4 else quantize(rows) if bits == 8 else [rows]


def _resident(file: _BaseFile, source: _Source, device: torch.device, bits: int | None) -> FrozenMatrix:
    outputs, inputs = source.shape[::-1] if source.inputs_first else source.shape[-2:]
    pieces = [file.whole(source.name, source.shape).T] if source.inputs_first else file.pieces(source)
    held: list[Tensor] = []
    begin = 0
    for piece in pieces:
        parts = _quantized(piece, device, source.bits(bits))
        held = held or [torch.empty(outputs, p.shape[1], dtype=p.dtype, device=device) for p in parts]
        for whole, part in zip(held, parts, strict=True):
            whole[begin : begin + len(piece)] = part
        begin += len(piece)
    return matrix_of(held, inputs)


def _streamed(
    file: _BaseFile,
    base: Path,
    sources: Sequence[_Source],
    device: torch.device,
    holding: Holding,
    report: Callable[[str], None],
) -> dict[_Source, FrozenMatrix]:
    originals = {source: StoredMatrix([file.extent(source)], source.shape[-1]) for source in sources}
    stored = originals if holding.bits is None else _stored(file, base, sources, device, holding)
    loads: dict[_Source, Callable[[int, int], FrozenMatrix]] = {}
    if stored is None:
        report(f"{base.parent} has no room for the quantized layers, so each use quantizes them again")

        def requantized(source: _Source, begin: int, end: int) -> FrozenMatrix:
            rows = originals[source].read(begin, end).values.to(device)
            return matrix_of(_quantized(rows, device, source.bits(holding.bits)), rows.shape[1])

        loads = {source: partial(requantized, source) for source in sources}
    elif holding.streamed_rows:
        loads = {source: stored[source].read for source in sources}
    else:
        numbers = sorted({source.layer or 0 for source in sources})
        layers = [[source for source in sources if source.layer == number] for number in numbers]
        window = LayerWindow([[stored[source] for source in layer] for layer in layers], device)
        for number, layer in enumerate(layers):
            loads |= {source: partial(window.rows, number, index) for index, source in enumerate(layer)}
    return {s: StreamedMatrix(s.shape[-2], s.shape[-1], device, loads[s]) for s in sources}


def _stored(
    file: _BaseFile, base: Path, sources: Sequence[_Source], device: torch.device, holding: Holding
) -> dict[_Source, StoredMatrix] | None:
    """Quantize the matrices into a file that disappears with them. None if the disk cannot hold it."""
    assert holding.bits is not None
    # A verifier shares its disk with the host, which will write a merged model of the base's size.
    reserve_bytes = _DISK_RESERVE_BYTES + (base.stat().st_size if holding.streamed_rows else 0)
    needed_bytes = sum(source.quantized_bytes(holding.bits) for source in sources)
    with suppress(OSError), ExitStack() as files:
        if shutil.disk_usage(base.parent).free < needed_bytes + reserve_bytes:
            return None
        target = TensorFile(files.enter_context(tempfile.TemporaryFile(dir=base.parent)))
        stored: dict[_Source, StoredMatrix] = {}
        end = 0
        for source in sources:
            extents: list[Extent] = []
            row = 0
            for piece in file.pieces(source):
                for number, part in enumerate(_quantized(piece, device, source.bits(holding.bits))):
                    if row == 0:
                        extents.append(Extent(target, end, (source.shape[-2], part.shape[1]), part.dtype))
                        end += extents[-1].size_bytes
                    target.write(part, extents[number].offset_of(row))
                row += len(piece)
            stored[source] = StoredMatrix(extents, source.shape[-1])
        weakref.finalize(target, files.pop_all().close)
        return stored
    return None


class _BaseFile:
    def __init__(self, file: BufferedReader) -> None:
        self.tensors = TensorFile(file)
        header_bytes = int.from_bytes(file.read(8), "little")
        self._data_offset = 8 + header_bytes
        try:
            self._header = json.loads(file.read(min(header_bytes, _MAX_HEADER_BYTES)))
            self.names: set[str] = set(self._header.keys())
        except (ValueError, AttributeError):
            raise _invalid("sent base weights that are not a safetensors file") from None

    def whole(self, name: str, shape: torch.Size) -> Tensor:
        offset, dtype = self._locate(name, shape)
        return self._read(name, torch.empty(shape, dtype=dtype), offset)

    def extent(self, source: _Source) -> Extent:
        offset, dtype = self._locate(source.name, source.shape)
        offset += source.index * source.weights * dtype.itemsize
        return Extent(self.tensors, offset, (source.shape[-2], source.shape[-1]), dtype)

    def pieces(self, source: _Source) -> Iterator[Tensor]:
        """Consecutive ranges of a matrix's rows, in its stored type."""
        extent = self.extent(source)
        outputs, inputs = extent.shape
        rows = max(1, _PIECE_WEIGHTS // inputs)
        for first in range(0, outputs, rows):
            piece = torch.empty((min(rows, outputs - first), inputs), dtype=extent.dtype)
            yield self._read(source.name, piece, extent.offset_of(first))

    def _locate(self, name: str, shape: torch.Size) -> tuple[int, torch.dtype]:
        match self._header[name]:
            case {"dtype": str(kind), "shape": stored, "data_offsets": [int(begin), int(end)]} if (
                kind in _TYPES and stored == list(shape) and begin >= 0
            ) and end - begin == math.prod(shape) * _TYPES[kind].itemsize:
                return self._data_offset + begin, _TYPES[kind]
            case _:
                raise _invalid(f"sent {name}, but not as floats of shape {list(shape)}")

    def _read(self, name: str, tensor: Tensor, offset: int) -> Tensor:
        if not self.tensors.read_into(tensor, offset):
            raise _invalid(f"sent base weights that end within {name}")
        return tensor


def _invalid(what: str) -> HelioError:
    return HelioError(
        "HELIO-4004", f"The coordinator {what}.", "Both sides must run the same version of Heliotrope."
    )
