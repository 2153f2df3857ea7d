"""The frozen experts of a mixture-of-experts layer, which `transformers` stacks in one 3-D parameter."""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.kernels.grouped_mm import GROUPED_MM, multiply_groups
from heliotrope.builtin.kernels.kernel import Function
from heliotrope.builtin.models.frozen import FrozenMatrix, TransposedMatrix, block_weights
from heliotrope.builtin.models.streamed import StreamedMatrix


def holds_experts(name: str, parameter: Tensor) -> bool:
    return parameter.ndim == 3 and ".experts." in name


class FrozenExperts(nn.Module):
    """Takes the parameter's place in `F.linear(x, experts[i])` and `x @ experts[i]`."""

    def __init__(self, matrices: Iterable[FrozenMatrix]) -> None:
        super().__init__()
        self.matrices: Any = nn.ModuleList(matrices)

    def __getitem__(self, index: Tensor | int) -> _Expert:
        return _Expert(self.matrices[int(index)])

    def products(self, rows: Tensor, counts: Sequence[int], *, transposed: bool) -> Tensor:
        """x · Wᵀ, or x · W if `transposed`, for `counts` consecutive rows of each expert."""
        if torch.is_autocast_enabled(rows.device.type):
            rows = rows.to(torch.get_autocast_dtype(rows.device.type))
        used = [(matrix, count) for matrix, count in zip(self.matrices, counts, strict=True) if count]
        if isinstance(used[0][0], TransposedMatrix):
            used, transposed = [(matrix.stored, count) for matrix, count in used], not transposed
        return _Products.apply(rows, used, transposed, GROUPED_MM.on(rows))  # type: ignore[no-any-return]


class _Products(torch.autograd.Function):
    """Saves no tensor: the backward pass dequantizes the experts again."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, used: Any, transposed: bool, fused: Function | None) -> Tensor:
        ctx.others = used, not transposed, fused
        return _multiply(x, used, transposed, fused)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None, None]:
        return _multiply(gradient, *ctx.others), None, None, None


def _multiply(
    x: Tensor, used: Sequence[tuple[FrozenMatrix, int]], transposed: bool, fused: Function | None
) -> Tensor:
    """Dequantizes several experts at once, because a launch takes longer than the work for one."""
    first = used[0][0]
    outputs, inputs = len(first.values), first.inputs
    # Half a block leaves room for the joined copy in the memory of one.
    size = block_weights(x.device) // 2 // (outputs * inputs)
    x, y = x.contiguous(), x.new_empty(len(x), inputs if transposed else outputs)
    # Joining matrices that need no conversion only pays with the kernel.
    if size < 2 or (fused is None and first.values.dtype == x.dtype):
        size = 1
    end = 0
    for at in range(0, len(used), size):
        matrices, counts = zip(*used[at : at + size], strict=True)
        begin, end = end, end + sum(counts)
        rows = x[begin:end]
        if len(matrices) == 1:
            y[begin:end] = (
                matrices[0].backpropagate(rows) if transposed else matrices[0].propagate(rows, None)
            )
        else:
            stack = torch.unflatten(_joined(matrices).lookup(slice(None), x.dtype), 0, (-1, outputs))
            multiply_groups(rows, stack if transposed else stack.mT, counts, fused, out=y[begin:end])
            # Free this group before the next is dequantized.
            del stack
    return y


def _joined(matrices: Sequence[FrozenMatrix]) -> FrozenMatrix:
    """One matrix with the rows of all. Every format quantizes its rows independently."""
    held = [each.loaded() if isinstance(each, StreamedMatrix) else each for each in matrices]
    joined = copy.copy(held[0])
    joined._buffers = {
        name: None if buffer is None else torch.cat([getattr(each, name) for each in held])
        for name, buffer in joined._buffers.items()
    }
    return joined


@dataclass(frozen=True)
class _Expert:
    """Not a tensor, so that autograd cannot save a dequantized copy of every expert."""

    matrix: FrozenMatrix

    @classmethod
    def __torch_function__(
        cls, function: Callable[..., Tensor], _types: Any, args: tuple[Any, ...], _kwargs: Any = None
    ) -> Any:
        x, expert, *bias = args
        if function is F.linear:
            return expert.matrix.linear(x, *bias)
        if function in (Tensor.matmul, Tensor.__matmul__):
            return expert.matrix.linear(x, transposed=True)
        return NotImplemented
