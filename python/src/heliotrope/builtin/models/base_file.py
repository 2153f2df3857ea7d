"""Finds the frozen tensors in a base's safetensors file, which holds each in one of three forms.

- As floats.
- Quantized while it was downloaded (`src/island/node/storage/quantized-base.ts`): NAME has the result of
  `quantize` or `quantize_nf4`, NAME:scales its scales, and the metadata's `quantization` names the format.
- As it was published, with the suffixes of MXFP4, FP8 or bitsandbytes (`src/ml/models/dequantize.ts`). The
  metadata then has a `quantization_config`.

An island on its host's machine may be given the index of a model's shards in place of the file.
"""

from __future__ import annotations

import json
import math
import os
from bisect import bisect_right
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from io import BufferedReader
from itertools import accumulate
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin.models.coded import E2M1, CodedMatrix, Levels, RoundedNf4Matrix
from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.nf4 import NF4_BLOCK, has_nf4
from heliotrope.builtin.models.streamed import Extent, StoredMatrix, TensorFile
from heliotrope.errors import HelioError, explain_os_error

_FLOATS = {"F32": torch.float32, "F16": torch.float16, "BF16": torch.bfloat16}
_TYPES = {**_FLOATS, "U8": torch.uint8, "I8": torch.int8, "F8_E4M3": torch.uint8}
_ROUNDINGS = {"float16": torch.float16, "bfloat16": torch.bfloat16}
_BITS = {"nf4": 4, "int8": 8}
# The limit of the safetensors format.
_MAX_HEADER_BYTES = 100_000_000
_MX_BLOCK = 32
_INDEX = "model.safetensors.index.json"
_QUANT_STATE = ".quant_state.bitsandbytes__"


def files_behind(base: Path) -> list[Path]:
    """The file itself, or the shards that it lists if it is an index."""
    if base.name != _INDEX:
        return [base]
    names = json.loads(base.read_text(encoding="utf-8"))["weight_map"].values()
    return [base.parent / name for name in dict.fromkeys(names)]


def stored_bytes(base: Path) -> int:
    return sum(each.stat().st_size for each in files_behind(base))


@dataclass(frozen=True)
class StoredForm:
    """The storage of a quantized base file, for the memory plan. Both are None for a file of floats."""

    # The bits per weight in which the base can be held, best first. None is the form in the file.
    formats: tuple[int | None, ...] | None = None
    # Mean bytes per layer weight, if a published quantized checkpoint is held unchanged.
    weight_bytes: float | None = None


def stored_form(job: Mapping[str, Any], base: Path | None) -> StoredForm:
    """:param base: None before the download"""
    published = job["model"].get("published")
    if base is not None and base.exists():
        try:
            with ExitStack() as files:
                file = BaseFile(*(files.enter_context(each.open("rb")) for each in files_behind(base)))
        except OSError as error:
            raise explain_os_error(error, f"read the base weights in {base}") from error
        if file.bits is not None:
            return StoredForm((file.bits,))
        published = published if file.is_published else None
    if published is None:
        return StoredForm()
    # Quantizing again would add error, and saves memory only from eight bits to four.
    formats = (None, 4) if published["format"] == "fp8" else (None,)
    return StoredForm(None if "quantization" in job["model"] else formats, published["bytesPerWeight"])


@dataclass(frozen=True)
class Located:
    """A matrix in the file."""

    stored: StoredMatrix
    # The type of its values once they are decoded; None if it is stored as floats.
    decoded: torch.dtype | None = None
    # Whether the file has the transpose of the model's matrix.
    is_transposed: bool = False
    # 4 or 8 if the model's own quantization to these bits is `quantized`, so that it need not be computed.
    bits: int | None = None
    quantized: StoredMatrix | None = None


class BaseFile:
    """:raises HelioError: HELIO-4004 from any method, if the file is damaged or has another shape"""

    def __init__(self, file: BufferedReader, *more_shards: BufferedReader) -> None:
        shards = (file, *more_shards)
        starts = [0, *accumulate(os.fstat(each.fileno()).st_size for each in shards[:-1])]
        self.tensors: TensorFile = _Shards(shards, starts)
        self._header: dict[str, Any] = {}
        self._data_offsets: dict[str, int] = {}
        metadata: dict[str, Any] = {}
        try:
            for shard, start in zip(shards, starts, strict=True):
                header_bytes = int.from_bytes(shard.read(8), "little")
                header = json.loads(shard.read(min(header_bytes, _MAX_HEADER_BYTES)))
                metadata |= header.pop("__metadata__", {})
                self._header |= header
                self._data_offsets |= dict.fromkeys(header, start + 8 + header_bytes)
            self._settings = json.loads(metadata.get("quantization_config", "null"))
        except ValueError, AttributeError, TypeError:
            raise invalid_base("sent base weights that are not a safetensors file") from None
        self.is_published = self._settings is not None
        # Bits per weight, if the file was quantized while it was downloaded.
        self.bits = _BITS.get(metadata.get("quantization", ""))
        self.names: set[str] = {*self._header, *(name.removesuffix("_blocks") for name in self._header)}

    def has_floats(self, name: str) -> bool:
        return name in self._header and self._type_of(name) in _FLOATS and self._state_of(name) is None

    def floats(self, name: str, shape: Sequence[int]) -> Tensor:
        offset, dtype = self._locate(name, _FLOATS, shape)
        return self._read(name, torch.empty(tuple(shape), dtype=dtype), offset)

    def matrix(self, name: str, shape: Sequence[int], index: int) -> Located:
        """:param index: among the matrices of a tensor with more than two dimensions"""
        *stack, rows, columns = shape
        if name not in self._header:
            return self._mxfp4(name, stack, rows, columns, index)
        if (state := self._state_of(name)) is not None:
            return self._bitsandbytes(name, state, shape, index)
        if self._type_of(name) == "F8_E4M3" and self.is_published:
            return self._fp8(name, shape, index)
        if self.bits is None or self.has_floats(name):
            return Located(StoredMatrix([self._extent(name, _FLOATS, shape, index)], columns))
        bits = 8 if self._type_of(name) == "I8" else 4
        blocks = math.ceil(columns / NF4_BLOCK)
        width, scales = (columns, 1) if bits == 8 else (blocks * NF4_BLOCK // 2, blocks)
        parts = [
            self._extent(name, ("I8", "U8"), [*stack, rows, width], index),
            self._extent(f"{name}:scales", ("F32",), [*stack, rows, scales], index),
        ]
        stored = StoredMatrix(parts, columns)
        return Located(stored, torch.float32, bits=bits, quantized=stored)

    def _mxfp4(self, name: str, stack: list[int], rows: int, columns: int, index: int) -> Located:
        groups = [*stack, columns, rows // _MX_BLOCK]
        offset, dtype = self._locate(f"{name}_blocks", ("U8",), [*groups, _MX_BLOCK // 2])
        codes = Extent(self.tensors, offset + index * columns * rows // 2, (columns, rows // 2), dtype)
        parts = [codes, self._extent(f"{name}_scales", ("U8",), groups, index)]
        return Located(StoredMatrix(parts, rows, _coded(E2M1)), torch.bfloat16, is_transposed=True)

    def _fp8(self, name: str, shape: Sequence[int], index: int) -> Located:
        rows, columns = shape[-2:]
        block_rows, block_columns = self._settings.get("weight_block_size") or (rows, columns)
        down, across = math.ceil(rows / block_rows), math.ceil(columns / block_columns)
        factors = self._values(f"{name}_scale_inv", index * down * across, down * across)
        # Each row gets its own scales, for equal groups of columns.
        group = math.gcd(columns, block_columns)

        def scales(begin: int, end: int) -> Tensor:
            blocks = factors().float().view(down, across)[torch.arange(begin, end) // block_rows]
            return blocks[:, torch.arange(0, columns, group) // block_columns]

        parts = [self._extent(name, ("F8_E4M3",), shape, index), _computed(scales, rows, columns // group)]
        return Located(StoredMatrix(parts, columns, _coded("e4m3")), torch.bfloat16)

    def _bitsandbytes(self, name: str, state_name: str, shape: Sequence[int], index: int) -> Located:
        rows, columns = shape[-2:]
        try:
            state = json.loads(bytes(self._values(state_name)().tolist()))
            block, nested_block = int(state["blocksize"]), int(state.get("nested_blocksize", 0))
            nested_offset = float(state["nested_offset"]) if nested_block else 0
            fits = state["shape"] == list(shape) and block > 0 and columns % math.lcm(block, 2) == 0
        except ValueError, KeyError, TypeError:
            fits = False
        offset, dtype, count = self._locate_flat(name)
        if not fits or 2 * count * dtype.itemsize != math.prod(shape):
            raise invalid_base(f"sent {name}, but not in four bits with the shape {list(shape)}")
        rounding, groups = _ROUNDINGS.get(state.get("dtype"), torch.float32), columns // block

        def scales(begin: int, end: int) -> Tensor:
            first, last = ((index * rows + row) * groups for row in (begin, end))
            absmax = self._values(f"{name}.absmax", first, last - first)()
            if not nested_block:
                return absmax.float()
            # Double quantization (QLoRA, arXiv 2305.14314).
            outer = self._values(f"{name}.nested_absmax")()[torch.arange(first, last) // nested_block]
            return self._values(f"{name}.nested_quant_map", 0, 256)()[absmax.int()] * outer + nested_offset

        codes = Extent(self.tensors, offset + index * rows * columns // 2, (rows, columns // 2), torch.uint8)
        parts = [codes, _computed(scales, rows, groups)]
        if not (state_name.endswith("nf4") and block == NF4_BLOCK and has_nf4()):
            levels = tuple(self._values(f"{name}.quant_map", 0, 16)().tolist())
            return Located(StoredMatrix(parts, columns, _coded(levels, rounding)), rounding)
        stored = StoredMatrix(
            parts, columns, lambda p, inputs: RoundedNf4Matrix(p[0], p[1], inputs, rounding)
        )
        # Quantizing the decoded values would find the same codes, and the rounded scales.
        rounded = _computed(lambda begin, end: scales(begin, end).to(rounding).float(), rows, groups)
        return Located(stored, rounding, bits=4, quantized=StoredMatrix([codes, rounded], columns))

    def _type_of(self, name: str) -> object:
        entry = self._header[name]
        return str(entry.get("dtype")) if isinstance(entry, dict) else None

    def _state_of(self, name: str) -> str | None:
        names = (f"{name}{_QUANT_STATE}{kind}" for kind in ("nf4", "fp4"))
        return next((each for each in names if each in self._header), None)

    def _extent(self, name: str, types: Any, shape: Sequence[int], index: int) -> Extent:
        offset, dtype = self._locate(name, types, shape)
        rows, columns = shape[-2:]
        return Extent(self.tensors, offset + index * rows * columns * dtype.itemsize, (rows, columns), dtype)

    def _values(self, name: str, first: int = 0, count: int | None = None) -> Callable[[], Tensor]:
        """Checks a range of a flattened tensor now, and returns the function that reads it."""
        offset, dtype, total = self._locate_flat(name)
        size = total if count is None else count
        if first + size > total:
            raise invalid_base(f"sent {name} with only {total} values")
        return lambda: self._read(name, torch.empty(size, dtype=dtype), offset + first * dtype.itemsize)

    def _locate_flat(self, name: str) -> tuple[int, torch.dtype, int]:
        match self._header.get(name):
            case {"shape": list(shape)} if all(isinstance(size, int) for size in shape):
                return *self._locate(name, _TYPES, shape), math.prod(shape)
            case _:
                raise invalid_base(f"did not send {name}")

    def _locate(self, name: str, types: Any, shape: Sequence[int]) -> tuple[int, torch.dtype]:
        """:param types: the permitted safetensors types"""
        match self._header.get(name):
            case {"dtype": str(kind), "shape": stored, "data_offsets": [int(begin), int(end)]} if (
                kind in types and stored == list(shape) and begin >= 0
            ) and end - begin == math.prod(shape) * _TYPES[kind].itemsize:
                return self._data_offsets[name] + begin, _TYPES[kind]
            case _:
                wanted = "floats" if types is _FLOATS else " or ".join(types)
                raise invalid_base(f"sent {name}, but not as {wanted} of shape {list(shape)}")

    def _read(self, name: str, tensor: Tensor, offset: int) -> Tensor:
        if not self.tensors.read_into(tensor, offset):
            raise invalid_base(f"sent base weights that end within {name}")
        return tensor


def _coded(
    levels: Levels, rounding: torch.dtype = torch.bfloat16
) -> Callable[[Sequence[Tensor], int], FrozenMatrix]:
    return lambda parts, inputs: CodedMatrix(parts[0], parts[1], inputs, levels, rounding)


class _Shards(TensorFile):
    """Reads files as if they followed each other. No tensor spans two."""

    def __init__(self, files: Sequence[BufferedReader], starts: Sequence[int]) -> None:
        super().__init__(None)
        self._shards, self._starts = [TensorFile(each) for each in files], starts

    def read_into(self, tensor: Tensor, offset: int) -> bool:
        number = bisect_right(self._starts, offset) - 1
        return self._shards[number].read_into(tensor, offset - self._starts[number])


class _ComputedRows(TensorFile):
    """Takes a file's place for float32 scales that the checkpoint stores in another layout."""

    def __init__(self, compute: Callable[[int, int], Tensor]) -> None:
        super().__init__(None)
        self._compute = compute

    def read_into(self, tensor: Tensor, offset: int) -> bool:
        first = offset // (4 * tensor.shape[1])
        tensor.copy_(self._compute(first, first + len(tensor)).view(tensor.shape))
        return True


def _computed(compute: Callable[[int, int], Tensor], rows: int, columns: int) -> Extent:
    return Extent(_ComputedRows(compute), 0, (rows, columns), torch.float32)


def invalid_base(what: str) -> HelioError:
    return HelioError(
        "HELIO-4004", f"The coordinator {what}.", "Both sides must run the same version of Heliotrope."
    )
