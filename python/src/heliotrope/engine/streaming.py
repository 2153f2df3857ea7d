"""Chooses the layers that inference and rollouts stream. `builtin/plan.py` chooses for training."""

from __future__ import annotations

from torch import nn

from heliotrope.builtin.models.nf4 import NF4_BYTES_PER_WEIGHT
from heliotrope.builtin.models.streamed import freed_bytes, layers_to_stream
from heliotrope.builtin.models.weights import frozen_bytes, streamable_weights


def streaming_for(
    model: nn.Module, bits: int | None, held_bytes: float, budget_bytes: float
) -> tuple[int, float]:
    """The layers to stream so that the frozen weights fit the budget, and the memory that they then need.

    :param model: on the meta device
    :param held_bytes: of the frozen weights in `bits`, without streaming
    """
    stored_bytes = 2 * held_bytes / max(1, frozen_bytes(model, None, quantized=False))
    weight_bytes = {None: stored_bytes, 8: 1, 4: NF4_BYTES_PER_WEIGHT}[bits]
    layer_bytes = [weights * weight_bytes for weights in streamable_weights(model)]
    layers = layers_to_stream(layer_bytes, held_bytes - budget_bytes)
    return layers, held_bytes - freed_bytes(layer_bytes[:layers])
