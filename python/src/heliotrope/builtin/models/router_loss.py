"""The load-balancing loss of a mixture of experts (Switch Transformer, arXiv 2101.03961, equation 4).

It applies if config.json has `output_router_logits`, and changes only the gradient. `transformers` computes
it over a micro-batch. Here each row has its own, so that the gradient does not depend on how an island or a
verifier divides the batch.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

import torch
from torch import Tensor, nn

from heliotrope.builtin.models.packed import Integers


class RouterLoss:
    """Holds the router logits of the last forward pass that had gradients."""

    def __init__(self, built: Any, coefficient: float) -> None:
        self._function = sys.modules[type(built).__module__].load_balancing_loss_func
        self._sizes, self._coefficient = (built.num_experts, built.num_experts_per_tok), coefficient
        self._logits: list[Tensor] = []

    @classmethod
    def of(cls, built: Any) -> RouterLoss | None:
        coefficient = getattr(built, "router_aux_loss_coef", None) or getattr(built, "aux_loss_coef", None)
        is_enabled = getattr(built.config, "output_router_logits", False)
        return cls(built, coefficient) if is_enabled and coefficient else None

    def record(self, logits: Sequence[Tensor] | None) -> None:
        self._logits = [layer.flatten(0, -2) for layer in logits or ()]

    def take(self, places: Sequence[Integers], weights: Sequence[float]) -> Tensor:
        """The weighted sum of the rows' losses.

        :param places: for each row, the index of each of its tokens in the flattened input
        """
        layers, self._logits, losses = self._logits, [], []
        for own, weight in zip(places, weights, strict=True):
            if layers and weight:
                indices = torch.from_numpy(own).to(layers[0].device)
                losses.append(weight * self._function(tuple(each[indices] for each in layers), *self._sizes))
        return self._coefficient * torch.stack(losses).sum() if losses else torch.zeros(())


def with_router_loss(
    model: nn.Module, x: Tensor, places: Sequence[Integers], weights: Sequence[float]
) -> Tensor:
    """`x`, whose backward pass also adds the gradient of `RouterLoss.take`, if the model has that loss."""
    router: RouterLoss | None = getattr(model, "router_loss", None)
    return x if router is None else _AlsoMinimize.apply(x, router.take(places, weights))


class _AlsoMinimize(torch.autograd.Function):
    @staticmethod
    def forward(ctx: Any, x: Tensor, loss: Tensor) -> Tensor:
        ctx.one = torch.ones_like(loss)
        return x.view_as(x)

    @staticmethod
    def backward(ctx: Any, gradient: Tensor) -> tuple[Tensor, Tensor]:
        return gradient, ctx.one
