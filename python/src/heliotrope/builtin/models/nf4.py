"""Frozen matrices in 4-bit NormalFloat (QLoRA, arXiv 2305.14314), in the format of bitsandbytes."""

from __future__ import annotations

import importlib.util
from functools import cache
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.models.frozen import FrozenMatrix
from heliotrope.builtin.models.libraries import load_library

# Weights that share one float32 scale.
NF4_BLOCK = 64
# Values that are compared at once. They stay in the CPU's cache for all 15 comparisons.
_CPU_PIECE = 2**16
# Weights that plain operators decode at once. Each takes six bytes meanwhile.
_DECODED_PIECE = 2**22
NF4_BYTES_PER_WEIGHT = 0.5 + 4 / NF4_BLOCK


def has_nf4() -> bool:
    return importlib.util.find_spec("bitsandbytes") is not None


@cache
def nf4_library() -> Any:
    """:raises HelioError: HELIO-4006 if bitsandbytes is missing"""
    return load_library("bitsandbytes.functional", "a 4-bit base (model.quantization: nf4)")


@cache
def _has_kernels(device: torch.device) -> bool:
    """Whether bitsandbytes has native code for the device.

    Before Pascal (compute capability 6), a launch fails and ends the process. For an Apple GPU, it compiles a
    decoder for each shape and type, and Dynamo keeps only eight. The others need 10 bytes per weight.
    """
    if device.type == "cuda":
        return torch.cuda.get_device_capability(device)[0] >= 6
    return device.type != "mps"


def quantize_nf4(rows: Tensor) -> tuple[Tensor, Tensor]:
    """Packed values [rows, columns / 2] and scales [rows, blocks]. Rows are padded to whole blocks."""
    padding = -rows.shape[1] % NF4_BLOCK
    padded = (F.pad(rows, (0, padding)) if padding else rows).float().contiguous()
    if padded.is_cpu or not _has_kernels(padded.device):
        packed, scales = _quantize_on_cpu(padded.cpu())
        return packed.to(rows.device), scales.to(rows.device)
    packed, state = nf4_library().quantize_4bit(padded, blocksize=NF4_BLOCK, quant_type="nf4")
    return packed.view(len(rows), -1), state.absmax.view(len(rows), -1)


def _quantize_on_cpu(rows: Tensor) -> tuple[Tensor, Tensor]:
    """The same bits as `quantize_4bit`, whose binary search for each weight is five times slower on a CPU."""
    levels = nf4_library().get_4bit_type("nf4", device="cpu")
    midpoints = ((levels[:-1] + levels[1:]) / 2).numpy()
    blocks = rows.detach().view(-1, NF4_BLOCK)
    scales = blocks.abs().amax(1, keepdim=True)
    scaled = (blocks * (1 / scales.clamp(min=1e-38))).view(-1).numpy()
    codes = np.zeros(len(scaled), np.uint8)
    for begin in range(0, len(scaled), _CPU_PIECE):
        values, own = scaled[begin : begin + _CPU_PIECE], codes[begin : begin + _CPU_PIECE]
        for midpoint in midpoints:
            own += (values > midpoint).view(np.uint8)
    # The first code of a pair goes in the upper four bits.
    pairs = codes.view("<u2")
    packed = torch.from_numpy(((pairs << 4) | (pairs >> 8)).astype(np.uint8))
    return packed.view(len(rows), -1), scales.view(len(rows), -1)


@cache
def _level_pairs(device: torch.device) -> Tensor:
    """The two values of each byte: [256, 2]."""
    levels = nf4_library().get_4bit_type("nf4", device="cpu")
    return torch.cartesian_prod(levels, levels).to(device)


def _decode(packed: Tensor, scales: Tensor, dtype: torch.dtype) -> Tensor:
    """The values of `dequantize_4bit`, by plain operators."""
    result = packed.new_empty((len(packed), 2 * packed.shape[1]), dtype=dtype)
    count = max(1, _DECODED_PIECE // result.shape[1])
    for target, codes, own in zip(*(torch.split(x, count) for x in (result, packed, scales)), strict=True):
        values = _level_pairs(packed.device).index_select(0, codes.flatten().int())
        target.copy_(values.view(*own.shape, NF4_BLOCK).mul_(own[..., None]).flatten(1))
    return result


class Nf4Matrix(FrozenMatrix):
    """The result of `quantize_nf4`, for a matrix with `inputs` columns."""

    def __init__(self, values: Tensor, scales: Tensor, inputs: int) -> None:
        super().__init__(values, scales)
        self.inputs = inputs

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        assert self.scales is not None
        library, packed = nf4_library(), self.values[rows]
        if not _has_kernels(packed.device):
            return _decode(packed, self.scales[rows], dtype)[:, : self.inputs]
        shape = torch.Size((len(packed), 2 * packed.shape[1]))
        state = library.QuantState(
            self.scales[rows].flatten(), shape, blocksize=NF4_BLOCK, quant_type="nf4", dtype=dtype
        )
        values: Tensor = library.dequantize_4bit(packed.view(-1, 1), state)
        return values[:, : self.inputs]
