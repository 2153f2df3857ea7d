"""Routes tokens to the experts of a `transformers` model with one read from the device per layer.

The library's eager loop waits for the device several times per expert. Its grouped product needs all
experts dequantized at once. This sorts the tokens as the latter does, and dequantizes a few at a time.
"""

from __future__ import annotations

from functools import partial
from typing import Any

import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.experts import FrozenExperts
from heliotrope.builtin.models.lora_extras import AdaptedStack

# Set by `transformers.integrations.moe.use_experts_implementation`, whose classes all compute alike.
_LAYOUT = ("has_gate", "has_bias", "is_transposed", "num_experts")


def sort_routed_tokens(model: nn.Module) -> None:
    """Replace the forward pass of each module of experts. Other layouts keep the library's loop."""
    for module in model.modules():
        if all(hasattr(module, key) for key in _LAYOUT) and not getattr(
            module, "has_post_expert_norm", False
        ):
            module.forward = partial(_forward, module)


def _forward(experts: Any, *args: Tensor, **kwargs: Tensor) -> Tensor:
    """The arguments, whose names differ by model: tokens [n, width], and expert ids and weights [n, k]."""
    given = [*args, *kwargs.values()]
    ids = next(each for each in given if not each.is_floating_point())
    x, weights = (each for each in given if each.is_floating_point())
    sorted_ids, order = ids.flatten().sort(stable=True)
    bounds = torch.searchsorted(sorted_ids, torch.arange(experts.num_experts + 1, device=x.device))
    counts = bounds.diff().tolist()
    if sum(counts) != len(order):
        # Some models route to experts without weights.
        return type(experts).forward(experts, *args, **kwargs)  # type: ignore[no-any-return]
    dtype = torch.get_autocast_dtype(x.device.type) if torch.is_autocast_enabled(x.device.type) else x.dtype
    # A permutation's gradient needs no atomic additions, whose order would vary.
    routed = x.to(dtype).repeat_interleave(ids.shape[1], dim=0).index_select(0, order)
    up = _products(experts, "gate_up_proj" if experts.has_gate else "up_proj", routed, counts)
    active = experts._apply_gate(up) if experts.has_gate else experts.act_fn(up)
    outputs = _products(experts, "down_proj", active, counts).index_select(0, order.argsort())
    weighted = outputs.view(*ids.shape, -1) * weights.to(outputs.dtype)[..., None]
    return weighted.sum(1, dtype=x.dtype)


def _products(experts: Any, name: str, rows: Tensor, counts: list[int]) -> Tensor:
    """Multiply consecutive groups of rows by their expert's matrix, and add its bias and its adapter."""
    matrices, adapters = getattr(experts, name), None
    if isinstance(matrices, AdaptedStack):
        matrices, adapters = matrices.weights, matrices
    if isinstance(matrices, FrozenExperts):
        y = matrices.products(rows, counts, transposed=experts.is_transposed)
    else:
        # With an index, the gradient of each expert would be a tensor of all experts.
        groups = zip(torch.split(rows, counts), matrices.unbind(), strict=True)
        y = torch.cat([x @ w if experts.is_transposed else F.linear(x, w) for x, w in groups if len(x) > 0])
    if experts.has_bias:
        biases = getattr(experts, f"{name}_bias").to(y.dtype).unbind()
        y = y.add_(torch.cat([bias.expand(count, -1) for bias, count in zip(biases, counts, strict=True)]))
    return y if adapters is None else y.add_(adapters.updates(rows, counts), alpha=adapters.scale)
