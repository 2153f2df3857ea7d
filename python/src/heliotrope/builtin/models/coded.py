"""Frozen matrices in the 4-bit and 8-bit formats in which checkpoints are published.

Their values equal those that `transformers` and bitsandbytes dequantize, including the rounding to 16 bits.
"""

from __future__ import annotations

from functools import cache
from typing import Literal

import torch
from torch import Tensor

from heliotrope.builtin.models.frozen import FrozenMatrix, block_weights
from heliotrope.builtin.models.nf4 import Nf4Matrix

# The value of each 4-bit code, or "e4m3" for the 8-bit floats of the OCP Microscaling Formats.
Levels = tuple[float, ...] | Literal["e4m3"]
E2M1: Levels = tuple(sign * value for sign in (1.0, -1.0) for value in (0, 0.5, 1, 1.5, 2, 3, 4, 6))
# Decoding needs several times the memory of its result, so a block of rows is decoded in this many pieces.
_PIECES_PER_BLOCK = 8


@cache
def _byte_table(levels: Levels, low_first: bool, dtype: torch.dtype, device: torch.device) -> Tensor:
    """The values of each byte. A pair is packed into one integer, so that a single lookup finds both."""
    codes = torch.arange(256)
    if levels == "e4m3":
        return codes.to(torch.uint8).view(torch.float8_e4m3fn).to(dtype).to(device)
    halves = [codes & 15, codes >> 4] if low_first else [codes >> 4, codes & 15]
    pairs = torch.tensor(levels, dtype=dtype)[torch.stack(halves, 1)]
    return pairs.view(torch.int32 if dtype.itemsize == 2 else torch.int64).flatten().to(device)


@cache
def _e8m0_table(device: torch.device) -> Tensor:
    return (2.0 ** torch.arange(-127, 129, dtype=torch.float64)).to(torch.bfloat16).to(device)


class CodedMatrix(FrozenMatrix):
    """W = levels[codes] · scales, rounded to `rounding`.

    :param values: bytes [outputs, inputs], or [outputs, inputs / 2] for 4-bit codes
    :param scales: [outputs, groups] in float32, or MXFP4's exponents, whose pairs begin with the low bits
    """

    def __init__(
        self, values: Tensor, scales: Tensor, inputs: int, levels: Levels, rounding: torch.dtype
    ) -> None:
        super().__init__(values, scales)
        self.inputs, self._levels, self._rounding = inputs, levels, rounding

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        assert self.scales is not None
        codes, scales = self.values[rows], self.scales[rows]
        result = codes.new_empty((*codes.shape[:-1], self.inputs), dtype=dtype)
        count = max(1, block_weights(codes.device) // _PIECES_PER_BLOCK // self.inputs)
        pieces = (torch.split(each.flatten(0, -2), count) for each in (result, codes, scales))
        for target, own_codes, own_scales in zip(*pieces, strict=True):
            target.copy_(self._decoded(own_codes, own_scales))
        return result

    def _decoded(self, codes: Tensor, scales: Tensor) -> Tensor:
        is_mx = scales.dtype == torch.uint8
        if is_mx:
            # A power of two times an E2M1 value is exact in bfloat16.
            scales = _e8m0_table(codes.device)[scales.int()]
        table = _byte_table(self._levels, is_mx, scales.dtype, codes.device)
        values = table.index_select(0, codes.flatten().int()).view(scales.dtype).view(*scales.shape, -1)
        return values.mul_(scales[..., None]).flatten(1).to(self._rounding)


class RoundedNf4Matrix(Nf4Matrix):
    """A published NF4 matrix, which the kernel of bitsandbytes decodes into the checkpoint's type."""

    def __init__(self, values: Tensor, scales: Tensor, inputs: int, rounding: torch.dtype) -> None:
        super().__init__(values, scales, inputs)
        self._rounding = rounding

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        return super().lookup(rows, self._rounding).to(dtype)
