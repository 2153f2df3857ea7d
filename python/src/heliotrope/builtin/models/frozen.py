"""Frozen weight matrices, held in their stored precision or in int8 and converted only while they are used.

As in QLoRA (Dettmers et al., arXiv 2305.14314), the backward pass converts a matrix again instead of saving
the converted copy. Only plain PyTorch operators are used, so every device can run them.
"""

from __future__ import annotations

import copy
import weakref
from collections.abc import Sequence
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

# Weights that are converted at once. On a CPU they stay in the cache until they are multiplied.
_CPU_BLOCK_WEIGHTS, _GPU_BLOCK_WEIGHTS = 2**21, 2**26
_INT8_MAX = 127
# By their `id`.
_MATRICES: weakref.WeakValueDictionary[int, FrozenMatrix] = weakref.WeakValueDictionary()


def block_weights(device: torch.device) -> int:
    return _CPU_BLOCK_WEIGHTS if device.type == "cpu" else _GPU_BLOCK_WEIGHTS


def quantize(rows: Tensor) -> tuple[Tensor, Tensor]:
    """Symmetric int8 values [rows, columns] and a float32 scale per row [rows, 1]."""
    rows = rows.float()
    # A GPU would multiply by the reciprocal of a scalar, and get other scales than a CPU.
    scales = rows.abs().amax(1, keepdim=True) / rows.new_full((1,), _INT8_MAX)
    scales.clamp_(min=torch.finfo(torch.float32).tiny)
    return (rows / scales).round_().to(torch.int8), scales


class FrozenMatrix(nn.Module):
    """W = values · scales.

    :param values: [outputs, inputs], of any float type or int8
    :param scales: [outputs, 1] for int8 values
    """

    values: Tensor
    scales: Tensor | None
    # Where `weights.py` read it, and can read it again in another format.
    source: Any
    # For the first matrix of `join`: the one whose rows they all are.
    joined: FrozenMatrix | None = None

    def __init__(self, values: Tensor, scales: Tensor | None = None) -> None:
        super().__init__()
        self.register_buffer("values", values, persistent=False)
        self.register_buffer("scales", scales, persistent=False)
        self.inputs = values.shape[1]
        self._register()

    def _register(self) -> None:
        _MATRICES[id(self)] = self
        # Stands for the matrix in an operator's arguments: see `matrix_with`.
        self.key = torch.tensor([id(self)], device="cpu")

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        values = self.values[rows].to(dtype)
        return values if self.scales is None else values.mul_(self.scales[rows])

    def linear(self, x: Tensor, bias: Tensor | None = None, *, transposed: bool = False) -> Tensor:
        """x · Wᵀ + bias, or x · W if `transposed`, in the autocast type. The bias gets no gradient."""
        if torch.is_autocast_enabled(x.device.type):
            x = x.to(torch.get_autocast_dtype(x.device.type))
        return _Linear.apply(x, bias, self, transposed)  # type: ignore[no-any-return]

    def propagate(self, x: Tensor, bias: Tensor | None, onto: Tensor | None = None) -> Tensor:
        """x · Wᵀ + bias

        :param onto: [rows, outputs], in place of a bias; the result is added to it in place
        """
        blocks = self._blocks(x.dtype)
        bias = None if bias is None else bias.to(x.dtype)
        if onto is not None:
            for block in blocks:
                onto[:, block].addmm_(x, self.lookup(block, x.dtype).T)
            return onto
        if len(blocks) == 1:
            return F.linear(x, self.lookup(blocks[0], x.dtype), bias)
        y = x.new_empty((*x.shape[:-1], len(self.values)))
        for block in blocks:
            y[..., block] = F.linear(x, self.lookup(block, x.dtype))
        return y if bias is None else y.add_(bias)

    def backpropagate(self, gradient: Tensor, onto: Tensor | None = None) -> Tensor:
        """gradient · W: the gradient of `linear`'s input.

        :param onto: [rows, inputs], to which the result is added in place
        """
        first, *others = self._blocks(gradient.dtype)
        if onto is not None and not others:
            return onto.addmm_(gradient, self.lookup(first, gradient.dtype))
        total = gradient[..., first] @ self.lookup(first, gradient.dtype)
        for block in others:
            # Sum in float32, as a single product would.
            total = total.float().add_(gradient[..., block] @ self.lookup(block, gradient.dtype))
        return total.to(gradient.dtype) if onto is None else onto.add_(total)

    def _blocks(self, dtype: torch.dtype) -> list[slice]:
        outputs, inputs = len(self.values), self.inputs
        rows = outputs if self.values.dtype == dtype else max(1, block_weights(self.values.device) // inputs)
        return [slice(begin, begin + rows) for begin in range(0, outputs, rows)]


def matrix_with(key: Tensor) -> FrozenMatrix:
    return _MATRICES[int(key)]


def join(parts: Sequence[FrozenMatrix]) -> None:
    """Store matrices that read the same input as one, if they have the same format.

    Larger matrices than a block stay apart: each one fills the device, and is converted in one piece.
    """
    first = parts[0]
    formats = {(type(each), *((b.dtype, b.shape[1]) for b in each.buffers())) for each in parts}
    weights = first.inputs * sum(len(each.values) for each in parts)
    # A streamed or transposed matrix has no values of its own.
    if len(formats) > 1 or first.values.numel() == 0 or weights > block_weights(first.values.device):
        return
    joined = copy.copy(first)
    joined._buffers = dict(first._buffers)
    joined._register()
    for name, _ in list(first.named_buffers()):
        setattr(joined, name, whole := torch.cat([getattr(each, name) for each in parts]))
        for each, rows in zip(parts, torch.split(whole, [len(e.values) for e in parts]), strict=True):
            setattr(each, name, rows)
    # No submodule, whose buffers would count twice.
    vars(first)["joined"] = joined


class TransposedMatrix(FrozenMatrix):
    """The transpose of `stored`, whose format cannot be transposed without quantizing it again."""

    def __init__(self, stored: FrozenMatrix) -> None:
        super().__init__(torch.empty((stored.inputs, 0), dtype=torch.int8, device=stored.values.device))
        self.stored, self.inputs = stored, len(stored.values)

    def lookup(self, rows: Tensor | slice, dtype: torch.dtype = torch.float32) -> Tensor:
        return self.stored.lookup(slice(None), dtype).T[rows]

    def propagate(self, x: Tensor, bias: Tensor | None, onto: Tensor | None = None) -> Tensor:
        y = self.stored.backpropagate(x, onto)
        return y if bias is None else y.add_(bias)

    def backpropagate(self, gradient: Tensor, onto: Tensor | None = None) -> Tensor:
        total = self.stored.propagate(gradient, None)
        return total if onto is None else onto.add_(total)


class _Linear(torch.autograd.Function):
    """Saves no tensor: the input's gradient needs only the matrix."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, bias: Tensor | None, matrix: FrozenMatrix, transposed: bool) -> Tensor:
        ctx.matrix, ctx.transposed = matrix, transposed
        return matrix.backpropagate(x) if transposed else matrix.propagate(x, bias)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, None, None, None]:
        matrix = ctx.matrix
        of_x = matrix.propagate(gradient, None) if ctx.transposed else matrix.backpropagate(gradient)
        return of_x, None, None, None
