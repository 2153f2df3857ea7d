"""Linear layers that read the same input, computed with few and large matrix products.

With a frozen base, autograd would cast the input once per product, and scale and add each adapter's output in
separate passes over memory. Here the adapters share their products, which the frozen ones accumulate into.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.kernels.eight_bit import BLOCK, EIGHT_BIT
from heliotrope.builtin.models.frozen import FrozenMatrix, matrix_with

if TYPE_CHECKING:
    from heliotrope.builtin.models.layers import Dense


def project(x: Tensor, *layers: Dense) -> Sequence[Tensor]:
    """Each layer's output for the same input, in the autocast type."""
    if torch.is_autocast_enabled(x.device.type):
        x = x.to(torch.get_autocast_dtype(x.device.type))
    if all(layer.frozen is not None for layer in layers):
        return [torch.unflatten(y, 0, x.shape[:-1]) for y in _of_frozen(x.reshape(-1, x.shape[-1]), layers)]
    is_trained = all(layer.frozen is None and layer.lora_A is None for layer in layers)
    if not (is_trained and torch.compiler.is_compiling()):
        return [layer(x) for layer in layers]
    # The compiler joins trained matrices while it casts them.
    weight = torch.cat([layer.weight.to(x.dtype) for layer in layers])
    return torch.split(F.linear(x, weight, _bias_of(layers, x.dtype)), [e.outputs for e in layers], -1)


def _bias_of(layers: Sequence[Any], dtype: torch.dtype) -> Tensor | None:
    return None if layers[0].bias is None else _cat([layer.bias for layer in layers]).to(dtype)


def _cat(tensors: Sequence[Tensor], dimension: int = 0) -> Tensor:
    return tensors[0] if len(tensors) == 1 else torch.cat(list(tensors), dimension)


def _of_frozen(x: Tensor, layers: Sequence[Any]) -> list[Tensor]:
    joined = layers[0].frozen.joined if len(layers) > 1 else None
    groups = [[layer] for layer in layers] if joined is None else [layers]
    matrices = tuple(layer.frozen for layer in layers) if joined is None else (joined,)
    adapted = [layer for layer in layers if layer.lora_A is not None]
    down = _cat([layer.lora_A.weight for layer in adapted]).to(x.dtype) if adapted else None
    ups = [_up_of(group, x.dtype) for group in groups]
    biases = [_bias_of(group, x.dtype) for group in groups]
    outputs = _Projections.apply(x, matrices, adapted[0].lora_scale if adapted else 0, down, *ups, *biases)
    return list(outputs if joined is None else torch.split(outputs[0], [e.outputs for e in layers], 1))


def _up_of(layers: Sequence[Any], dtype: torch.dtype) -> Tensor | None:
    """The adapters' B, on the diagonal of a matrix [outputs, ranks]."""
    ups = [layer.lora_B.weight for layer in layers if layer.lora_B is not None]
    if len(layers) == 1 or not ups:
        return ups[0].to(dtype) if ups else None
    blocks = (ups[0].new_empty(e.outputs, 0) if e.lora_B is None else e.lora_B.weight for e in layers)
    return torch.block_diag(*blocks).to(dtype)  # type: ignore[no-untyped-call,no-any-return]


class _Projections(torch.autograd.Function):
    """y = x · Wᵀ + h · Bᵀ + bias for each matrix, where h is its part of scale · x · Aᵀ."""

    @staticmethod
    def forward(
        ctx: Any, x: Tensor, matrices: Sequence[FrozenMatrix], scale: float, down: Tensor | None, *others: Any
    ) -> tuple[Tensor, ...]:
        """:param others: each matrix's B, then each one's bias, which gets no gradient. Any may be None."""
        ups, biases = others[: len(matrices)], others[len(matrices) :]
        h = None if down is None else (x @ down.T).mul_(scale)
        ctx.matrices, ctx.scale = matrices, scale
        ctx.save_for_backward(None if down is None else x, down, h, *ups)
        return tuple(
            _product(matrix, x, part, None if up is None else up.T, bias, False)
            for matrix, part, up, bias in zip(matrices, _parts_of(h, ups), ups, biases, strict=True)
        )

    @staticmethod
    def backward(ctx: Any, *gradients: Tensor) -> tuple[Tensor | None, ...]:
        x, down, h, *ups = ctx.saved_tensors
        of_x = of_h = of_down = None
        if down is not None:
            parts = [g @ up for g, up in zip(gradients, ups, strict=True) if up is not None]
            of_h = _cat(parts, 1).mul_(ctx.scale)
            of_down = of_h.T @ x
        of_ups = [None if p is None else g.T @ p for g, p in zip(gradients, _parts_of(h, ups), strict=True)]
        if ctx.needs_input_grad[0]:
            of_x = _product(ctx.matrices[0], gradients[0], of_h, down, None, True)
            for matrix, gradient in zip(ctx.matrices[1:], gradients[1:], strict=True):
                of_x = of_x.add_(_product(matrix, gradient, None, None, None, True))
        return of_x, None, None, of_down, *of_ups, *(None for _ in ups)


def _parts_of(h: Tensor | None, ups: Sequence[Tensor | None]) -> list[Tensor | None]:
    """The columns of `h` that each B multiplies."""
    parts: list[Tensor | None] = []
    begin = 0
    for up in ups:
        parts.append(None if h is None or up is None else h[:, begin : begin + up.shape[1]])
        begin += 0 if up is None else up.shape[1]
    return parts


def _product(
    matrix: FrozenMatrix, x: Tensor, left: Any, right: Any, bias: Tensor | None, is_gradient: bool
) -> Tensor:
    """x · Wᵀ, or x · W for a gradient, plus any left · right and bias."""
    if not torch.compiler.is_compiling():
        return _accumulated(matrix, x, left, right, bias, is_gradient)
    outputs = matrix.values.shape[0]
    if (rounded := EIGHT_BIT.on(None)) is None or outputs % BLOCK or matrix.inputs % BLOCK:
        width = matrix.inputs if is_gradient else outputs
        return _opaque_product(matrix.key, x, left, right, bias, is_gradient, width)  # type: ignore[no-any-return]
    # What depends only on a frozen matrix, the compiler may compute once and save for the backward pass.
    if matrix.scales is None:
        weight = matrix.values.to(x.dtype).masked_fill(x[0, 0].isnan(), 0)
    else:
        weight = _opaque_weight(matrix.key, x, outputs, matrix.inputs)
    y: Tensor = rounded(x, weight.T if is_gradient else weight, is_gradient)
    y = y if left is None else y + left @ right
    return y if bias is None else y + bias


def _accumulated(
    matrix: FrozenMatrix, x: Tensor, left: Any, right: Any, bias: Tensor | None, is_gradient: bool
) -> Tensor:
    if left is None:
        return matrix.backpropagate(x) if is_gradient else matrix.propagate(x, bias)
    # The large product reads this sum while it computes, which a product of its own would not hide.
    onto = left @ right if bias is None else torch.addmm(bias, left, right)
    return matrix.backpropagate(x, onto) if is_gradient else matrix.propagate(x, None, onto)


# The compiler knows a matrix only by its key, so that it cannot save a dequantized copy.
@torch.library.custom_op("heliotrope::frozen_product", mutates_args=())
def _opaque_product(
    key: Tensor,
    x: Tensor,
    left: Tensor | None,
    right: Tensor | None,
    bias: Tensor | None,
    is_gradient: bool,
    width: int,
) -> Tensor:
    return _accumulated(matrix_with(key), x, left, right, bias, is_gradient)


@torch.library.custom_op("heliotrope::frozen_weight", mutates_args=())
def _opaque_weight(key: Tensor, x: Tensor, outputs: int, inputs: int) -> Tensor:
    """A quantized matrix in the type of x."""
    return matrix_with(key).lookup(slice(None), x.dtype)


_opaque_product.register_fake(lambda _key, x, *others: x.new_empty((x.shape[0], others[-1])))
_opaque_weight.register_fake(lambda _key, x, *shape: x.new_empty(shape))
