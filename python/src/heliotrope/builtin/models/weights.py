"""Allocates a model that was built on the meta device, and reads its frozen base from a safetensors file.

The file is read in small pieces, not mapped, so that loading needs no more memory than the result. Matrices
are streamed from the base itself if it has them in the wanted format (`base_file.py`). Otherwise they are
quantized into an unnamed file beside it.
"""

from __future__ import annotations

import math
import re
import shutil
import tempfile
import weakref
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from io import BufferedReader
from pathlib import Path
from typing import Any, Literal, Protocol

import torch
from torch import Tensor, nn

from heliotrope.builtin.models.base_file import BaseFile, Located, files_behind, invalid_base, stored_bytes
from heliotrope.builtin.models.experts import FrozenExperts, holds_experts
from heliotrope.builtin.models.frozen import FrozenMatrix, TransposedMatrix, join, quantize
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

_PIECE_WEIGHTS = 2**20
_LOAD_THREADS = 4
# Disk space that quantized layers leave for checkpoints and other programs.
_DISK_RESERVE_BYTES = 2 * 10**9
_HEAD = "lm_head.weight"
# A smaller embedding saves too little memory to be read from the file.
_MIN_STREAMED_TABLE_WEIGHTS = 100_000_000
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
    # The shape of the stored tensor.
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


def quantizable_tensors(model: nn.Module, bits: int) -> dict[str, int]:
    """The frozen tensors whose rows are quantized when the base is held in `bits`, and the bits of each."""
    first = (sources[0] for *_, sources in _frozen_parameters(model) if sources)
    return {source.name: source.bits(bits) or bits for source in first if not source.inputs_first}


def frozen_bytes(model: nn.Module, base: Path | None, *, quantized: bool, four_bit: bool = False) -> int:
    """About the memory that `materialize` needs for the frozen weights. Without `base`, they have 16 bits."""
    if not quantized and base is not None and base.exists():
        return stored_bytes(base)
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
    base: Openable,
    holding: Holding,
    report: Callable[[str], None],
    folder: Path | None = None,
) -> None:
    """Load the frozen matrices of the first model, after freeing those that it holds.

    :param models: allocated models; the others get the matrices that they share with the first
    :param folder: for a `base` that is no path and is readable only now: where streamed matrices are copied
    :raises HelioError: HELIO-4004 if `base` is damaged, HELIO-3002 if `folder` has no room
    """
    sources = list(dict.fromkeys(source for *_, source in _places(models[:1])))
    if not sources:
        return
    # Whatever refers to the previous matrices must let go of them before the new ones are allocated.
    matrices: dict[_Source, FrozenMatrix] = {source: _Unloaded(source) for source in sources}
    places = [place for place in _places(models) if place[2] in matrices]
    for parent, key, source in places:
        _put(parent, key, source, matrices[source])
    # A CPU that streams layers also leaves an untied embedding in the file: a step reads few of its rows.
    streams_table = device.type == "cpu" and holding.streamed_layers and any(s.name == _HEAD for s in sources)
    streamed = [
        source
        for source in sources
        if (holding.streamed_rows and not source.inputs_first)
        or (source.layer is not None and source.layer < holding.streamed_layers)
        or (
            streams_table
            and source.is_table
            and source.name != _HEAD
            and source.weights >= _MIN_STREAMED_TABLE_WEIGHTS
        )
    ]
    with _opened(base) as (file, files):
        assert file is not None
        if streamed:
            path = base if isinstance(base, Path) else None
            matrices |= _streamed(file, path, folder, streamed, device, holding, report)
            if path is not None:
                # The base stays open for as long as a matrix reads from it.
                weakref.finalize(file.tensors, files.pop_all().close)
        resident = [source for source in sources if isinstance(matrices[source], _Unloaded)]
        read = partial(_resident, file, device=device, bits=holding.bits)
        matrices |= zip(resident, _in_threads(read, resident, device), strict=True)
    for parent, key, source in places:
        _put(parent, key, source, matrices[source])
    for module in models[0].modules():
        parts = [getattr(module, name).frozen for name in getattr(module, "joined_layers", ())]
        if parts and None not in parts:
            join(parts)


def _in_threads(
    read: Callable[[_Source], FrozenMatrix], sources: Sequence[_Source], device: torch.device
) -> list[FrozenMatrix]:
    """One thread reads while another copies to the GPU. On a CPU, each operator has all cores already."""
    if _LOAD_THREADS == 1 or device.type not in ("cuda", "xpu"):
        return list(map(read, sources))
    # A new thread's device is GPU 0, on which it would create a context.
    select = partial(torch.get_device_module(device).set_device, device)
    with ThreadPoolExecutor(_LOAD_THREADS, "base-loader", select) as pool:
        return list(pool.map(read, sources))


@contextmanager
def _opened(
    base: Openable | None, model: nn.Module | None = None
) -> Iterator[tuple[BaseFile | None, ExitStack]]:
    """The base, unless `model` has no frozen parameters, and the stack that closes it."""
    is_needed = model is None or any(not p.requires_grad for p in model.parameters())
    try:
        with ExitStack() as files:
            if base is None or not is_needed:
                yield None, files
                return
            shards: Sequence[Openable] = files_behind(base) if isinstance(base, Path) else [base]
            yield BaseFile(*(files.enter_context(each.open("rb")) for each in shards)), files
    except OSError as error:
        raise explain_os_error(error, f"read the base weights in {base}") from error


def _allocate(
    model: nn.Module, device: torch.device, file: BaseFile | None, shared_with: nn.Module | None
) -> None:
    frozen = list(_frozen_parameters(model))
    if missing := sorted({name for _, name, *_ in frozen} - (file.names if file else set())):
        raise invalid_base(f"did not send {', '.join(missing[:5])}")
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
            values = _whole(file, name, meta.shape).to(device, torch.float32)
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
            if isinstance(child, FrozenMatrix) and not isinstance(parent, FrozenMatrix):
                yield parent, key, child.source


def _put(parent: nn.Module, key: str, source: _Source, matrix: FrozenMatrix) -> None:
    matrix.source = source
    setattr(parent, key, matrix)


def _quantized(rows: Tensor, device: torch.device, bits: int | None) -> Sequence[Tensor]:
    return [rows] if bits is None else (quantize_nf4 if bits == 4 else quantize)(rows.to(device))


def _piece_rows(outputs: int, inputs: int) -> list[tuple[int, int]]:
    rows = max(1, _PIECE_WEIGHTS // inputs)
    return [(first, min(outputs, first + rows)) for first in range(0, outputs, rows)]


def _floats(located: Located, begin: int, end: int, device: torch.device) -> Tensor:
    """A range of a matrix's rows, in the type in which a file of floats would have them."""
    stored = located.stored
    rows = stored.read(0, stored.parts[0].shape[0]) if located.is_transposed else stored.read(begin, end)
    if located.decoded is None:
        return rows.values
    values = rows.to(device).lookup(slice(None), located.decoded)
    return values.T[begin:end].contiguous() if located.is_transposed else values


def _whole(file: BaseFile, name: str, shape: torch.Size) -> Tensor:
    if len(shape) < 2 or file.has_floats(name):
        return file.floats(name, shape)
    located = (file.matrix(name, shape, index) for index in range(math.prod(shape[:-2])))
    return torch.stack([_floats(each, 0, shape[-2], torch.device("cpu")) for each in located]).view(shape)


def _as_stored(file: BaseFile, located: Located, source: _Source, bits: int | None) -> StoredMatrix | None:
    """The matrix in the file, if that is the format that `bits` asks for."""
    bits = source.bits(bits)
    if file.bits is not None and located.bits not in (None, bits):
        raise HelioError(
            "HELIO-2003",
            f"The base model was stored in {file.bits} bits, but {source.name} is needed in another format.",
            "Start the island again.",
        )
    return located.stored if bits is None else located.quantized if bits == located.bits else None


def _converted(
    located: Located, source: _Source, device: torch.device, bits: int | None
) -> Iterator[Sequence[Tensor]]:
    """The values and any scales of consecutive ranges of rows."""
    outputs, inputs = source.shape[-2:]
    for begin, end in [(0, outputs)] if located.is_transposed else _piece_rows(outputs, inputs):
        yield _quantized(_floats(located, begin, end, device), device, source.bits(bits))


def _joined(pieces: Iterable[Sequence[Tensor]], outputs: int, device: torch.device) -> list[Tensor]:
    held: list[Tensor] = []
    begin = 0
    for parts in pieces:
        held = held or [torch.empty(outputs, p.shape[1], dtype=p.dtype, device=device) for p in parts]
        for whole, part in zip(held, parts, strict=True):
            whole[begin : begin + len(part)] = part
        begin += len(parts[0])
    return held


def _resident(file: BaseFile, source: _Source, device: torch.device, bits: int | None) -> FrozenMatrix:
    if source.inputs_first:
        rows = _whole(file, source.name, source.shape).T
        parts = _joined([_quantized(rows, device, source.bits(bits))], len(rows), device)
        return matrix_of(parts, rows.shape[1])
    located = file.matrix(source.name, source.shape, source.index)
    stored = _as_stored(file, located, source, bits)
    if stored is None:
        parts = _joined(_converted(located, source, device, bits), source.shape[-2], device)
        return matrix_of(parts, source.shape[-1])
    outputs = stored.parts[0].shape[0]
    pieces = (list(stored.read(*rows).buffers()) for rows in _piece_rows(outputs, stored.inputs))
    matrix = stored.build(_joined(pieces, outputs, device), stored.inputs)
    return TransposedMatrix(matrix) if located.is_transposed else matrix


def _streamed(
    file: BaseFile,
    base: Path | None,
    folder: Path | None,
    sources: Sequence[_Source],
    device: torch.device,
    holding: Holding,
    report: Callable[[str], None],
) -> dict[_Source, FrozenMatrix]:
    """:param base: None if `file` cannot be read later"""
    bits = holding.bits
    located = {source: file.matrix(source.name, source.shape, source.index) for source in sources}
    found = {s: _as_stored(file, located[s], s, bits) for s in sources if base is not None}
    stored = {source: each for source, each in found.items() if each is not None}
    transposed = {source for source in stored if located[source].is_transposed}
    others = {source: located[source] for source in sources if source not in stored}
    folder = folder or (base.parent if base else Path(tempfile.gettempdir()))
    # A verifier shares its disk with the host, which will write a merged model of the base's size.
    reserve_bytes = _DISK_RESERVE_BYTES + (stored_bytes(base) if base and holding.streamed_rows else 0)
    copies = _copied(others, folder, reserve_bytes, device, bits) if others else {}
    loads: dict[_Source, Callable[[int, int], FrozenMatrix]] = {}
    if copies is None and base is None:
        raise HelioError(
            "HELIO-3002",
            f"No space left in {folder} for the layers of the model that do not fit in memory.",
            "Free some space there, or use a device with more memory.",
        )
    if copies is None:
        report(f"{folder} has no room for the quantized layers, so each use quantizes them again")

        def requantized(source: _Source, begin: int, end: int) -> FrozenMatrix:
            rows = _floats(located[source], begin, end, device).to(device)
            return matrix_of(_quantized(rows, device, source.bits(bits)), rows.shape[1])

        loads = {source: partial(requantized, source) for source in others}
    stored |= copies or {}
    loads |= {s: each.read for s, each in stored.items() if holding.streamed_rows or s.layer is None}
    if numbers := sorted({source.layer or 0 for source in stored if source not in loads}):
        layers = [[s for s in sources if s.layer == number and s in stored] for number in numbers]
        window = LayerWindow([[stored[source] for source in layer] for layer in layers], device)
        for number, layer in enumerate(layers):
            loads |= {source: partial(window.rows, number, index) for index, source in enumerate(layer)}
    return {
        s: TransposedMatrix(StreamedMatrix(s.shape[-1], s.shape[-2], device, loads[s]))
        if s in transposed
        else StreamedMatrix(s.shape[-2], s.shape[-1], device, loads[s])
        for s in sources
    }


def _copied(
    matrices: Mapping[_Source, Located],
    folder: Path,
    reserve_bytes: int,
    device: torch.device,
    bits: int | None,
) -> dict[_Source, StoredMatrix] | None:
    """Convert the matrices into a file that disappears with them. None if the disk cannot hold it."""
    needed_bytes = sum(
        source.quantized_bytes(bits)
        if bits
        else source.weights * (each.decoded or each.stored.parts[0].dtype).itemsize
        for source, each in matrices.items()
    )
    with suppress(OSError), ExitStack() as files:
        if shutil.disk_usage(folder).free < needed_bytes + reserve_bytes:
            return None
        target = TensorFile(files.enter_context(tempfile.TemporaryFile(dir=folder)))
        stored: dict[_Source, StoredMatrix] = {}
        end = 0
        for source, located in matrices.items():
            extents: list[Extent] = []
            row = 0
            for parts in _converted(located, source, device, bits):
                for number, part in enumerate(parts):
                    if row == 0:
                        extents.append(Extent(target, end, (source.shape[-2], part.shape[1]), part.dtype))
                        end += extents[-1].size_bytes
                    target.write(part, extents[number].offset_of(row))
                row += len(parts[0])
            stored[source] = StoredMatrix(extents, source.shape[-1])
        weakref.finalize(target, files.pop_all().close)
        return stored
    return None
