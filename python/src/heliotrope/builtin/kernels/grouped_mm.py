"""Multiplies consecutive groups of rows by one matrix each, with PyTorch's `grouped_mm` or in a loop."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from itertools import accumulate
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.kernels.kernel import TIMED_TOKENS, Function, Kernel, SelfTestError, Trial


def _load() -> Function:
    """On a GPU without a grouped kernel, PyTorch would wait for the offsets at each call, and then loop."""
    grouped_mm = F.grouped_mm
    if torch.cuda.is_available():
        x = torch.zeros((2, 64, 64), dtype=torch.bfloat16, device="cuda")
        ends = torch.tensor([32, 64], dtype=torch.int32, device="cuda")
        before = torch.cuda.get_sync_debug_mode()
        torch.cuda.set_sync_debug_mode("error")
        try:
            grouped_mm(x[0], x.mT, offs=ends)
        except RuntimeError as error:
            raise SelfTestError("PyTorch has none for this GPU") from error
        finally:
            torch.cuda.set_sync_debug_mode(before)
    return grouped_mm


GROUPED_MM = Kernel("grouped products for experts", _load, needs_triton=False)


def multiply_groups(
    x: Tensor, matrices: Tensor, counts: Sequence[int], fused: Function | None, out: Tensor
) -> None:
    """Without autograd.

    :param x: [rows, inputs], with `counts` rows for each of `matrices` [groups, inputs, outputs]
    :param fused: from `GROUPED_MM.on`
    """
    if fused is None:
        groups, results = (torch.split(each, list(counts)) for each in (x, out))
        for rows, matrix, result in zip(groups, matrices, results, strict=True):
            torch.mm(rows, matrix, out=result)
        return
    ends = torch.tensor(list(accumulate(counts)), dtype=torch.int32).to(x.device, non_blocking=True)
    out.copy_(fused(x, matrices, offs=ends))


class _BothWays(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, x: Tensor, matrices: Tensor, counts: Sequence[int]) -> Tensor:
        ctx.matrices, ctx.counts, ctx.fused = matrices, counts, GROUPED_MM.on(x)
        y = x.new_empty(len(x), matrices.shape[1])
        multiply_groups(x, matrices.mT, counts, ctx.fused, out=y)
        return y

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None]:
        of_x = gradient.new_empty(len(gradient), ctx.matrices.shape[2])
        multiply_groups(gradient, ctx.matrices, ctx.counts, ctx.fused, out=of_x)
        return of_x, None, None


def grouped_mm_trial(outputs: int, inputs: int) -> Trial:
    """Uses a matrix in both layouts, and groups that are no multiple of a tile."""
    counts = [1, 70, 13]

    @cache
    def matrices(repeats: int, device: torch.device, dtype: torch.dtype) -> Tensor:
        values = torch.randn(len(counts), outputs, inputs, generator=torch.Generator().manual_seed(1))
        return values.mul_(inputs**-0.5).to(device, dtype).repeat(repeats, 1, 1)

    def compute(x: Tensor) -> Tensor:
        repeats = len(x) // sum(counts)
        return _BothWays.apply(x, matrices(repeats, x.device, x.dtype), counts * repeats)  # type: ignore[no-any-return]

    def example(repeats: int = 1) -> list[Tensor]:
        return [torch.randn(repeats * sum(counts), inputs)]

    # As many experts as a layer dequantizes at once.
    timed_repeats = min(TIMED_TOKENS // sum(counts), max(1, 2**26 // (len(counts) * outputs * inputs)))
    return Trial(GROUPED_MM, compute, example, 1, lambda: example(timed_repeats))
