"""Linear layers with a frozen base and LoRA, computed with nothing but matrix products.

Autograd would cast a shared input once per product, and scale and add each adapter's output and each input
gradient in separate passes over memory. Here the products accumulate into their results.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin.models.layers import Dense


def project(x: Tensor, *layers: Dense) -> Sequence[Tensor]:
    """Each layer's output for the same input, in the autocast type."""
    if torch.is_autocast_enabled(x.device.type):
        x = x.to(torch.get_autocast_dtype(x.device.type))
    # The compiler fuses those passes itself.
    if torch.compiler.is_compiling() or not all(map(_is_adapted, layers)):
        return [layer(x) for layer in layers]
    adapters = [each.weight for layer in layers for each in (layer.lora_A, layer.lora_B) if each is not None]
    outputs = _Projections.apply(x.flatten(0, -2), layers, *adapters)
    return [y.unflatten(0, x.shape[:-1]) for y in outputs]


def _is_adapted(layer: Dense) -> bool:
    trains_bias = layer.bias is not None and layer.bias.requires_grad
    return layer.frozen is not None and layer.lora_A is not None and not trains_bias


class _Projections(torch.autograd.Function):
    """y = x · Wᵀ + h · Bᵀ for each layer, with h = scale · x · Aᵀ. `adapters` are each layer's A and B."""

    @staticmethod
    def forward(ctx: Any, x: Tensor, layers: Sequence[Any], *adapters: Tensor) -> tuple[Tensor, ...]:
        outputs, saved = [], []
        for layer, a, b in zip(layers, adapters[::2], adapters[1::2], strict=True):
            a, b = a.to(x.dtype), b.to(x.dtype)
            h = (x @ a.T).mul_(layer.lora_scale)
            outputs.append(layer.frozen.propagate(x, layer.bias).addmm_(h, b.T))
            saved += [a, b, h]
        ctx.layers = layers
        ctx.save_for_backward(x, *saved)
        return tuple(outputs)

    @staticmethod
    def backward(ctx: Any, *gradients: Tensor) -> tuple[Tensor | None, ...]:
        x, *saved = ctx.saved_tensors
        of_x, of_adapters = None, []
        for number, (layer, gradient) in enumerate(zip(ctx.layers, gradients, strict=True)):
            a, b, h = saved[3 * number : 3 * number + 3]
            of_h = (gradient @ b).mul_(layer.lora_scale)
            of_adapters += [of_h.T @ x, gradient.T @ h]
            if ctx.needs_input_grad[0]:
                of_x = layer.frozen.backpropagate(gradient, of_x).addmm_(of_h, a)
        return of_x, None, *of_adapters
