"""Direct preference optimization (Rafailov et al., arXiv 2305.18290), with the sigmoid loss of TRL.

A pair's loss is −log σ(β · margin). The margin is the chosen answer's log-probability minus the rejected
one's, each relative to the reference model. As in TRL, dropout is off.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Batch
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.losses import chunked_cross_entropy
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.models.weights import Holding, allocate, load_matrices, materialize
from heliotrope.builtin.passes import Passes
from heliotrope.builtin.plan import Activations, Plan
from heliotrope.builtin.ranks import Ranks


def load_reference(
    job: Mapping[str, Any],
    policy: LanguageModel,
    device: torch.device,
    base: Path | None,
    *,
    streamed: bool = False,
) -> LanguageModel:
    """The frozen base model. It shares the policy's frozen matrices, so with LoRA it takes little memory.

    :param streamed: leave its blocks in `base`, because no rank of a sharded policy can hold them
    """
    with torch.device("meta"):
        reference = build_model({**job, "model": {**job["model"], "lora": None}}, policy.head.rows, [], 0)
    assert isinstance(reference, LanguageModel)
    reference.requires_grad_(False)
    if streamed and base is not None:
        allocate(reference, device, base)
        load_matrices(
            [reference], device, base, Holding(streamed_layers=reference.layer_count), lambda _: None
        )
    else:
        materialize(reference, device, base, quantized=False, shared_with=policy)
    return reference


class PreferencePasses(Passes):
    """Passes over batches whose rows 2i and 2i + 1 are a chosen and a rejected record, one pair at a time."""

    def __init__(
        self,
        model: LanguageModel,
        reference: LanguageModel,
        device: torch.device,
        ranks: Ranks,
        beta: float,
        activations: Activations,
    ) -> None:
        super().__init__(model, device, ranks, 0, activations)
        self._policy, self._reference, self._beta = model, reference, beta

    def count(self, batch: Batch) -> int:
        assert batch.pairs is not None
        return batch.pairs

    def accumulate(
        self, batch: Batch, plan: Plan, masks: DropoutMasks, step: int, loss_weight: float
    ) -> Tensor:
        dtype = devices.HALF_TYPES.get(plan.precision, torch.float32)
        loss_sum = torch.zeros((), device=self._device)
        with devices.tf32(plan.precision == "tf32"):
            for pair in self._pairs(batch):
                # A row of the plan is a pair.
                with self._planned(plan, max(inputs.numel() for inputs, *_ in pair)):
                    margin, states = self._margin(pair, dtype, loss_weight)
                loss_sum -= F.logsigmoid(margin)
                # The loss's derivative by the chosen record's cross-entropy. The rejected one's is opposite.
                slope = self._beta * torch.sigmoid(-margin)
                for sign, hidden, (_, _, targets, weights) in zip((1, -1), states, pair, strict=True):
                    _, gradient = chunked_cross_entropy(
                        hidden,
                        self._policy.head,
                        targets,
                        sign * slope * weights,
                        dtype=dtype,
                        gradient_scale=loss_weight,
                    )
                    if hidden.requires_grad:
                        torch.autograd.backward(hidden, gradient)
        return loss_sum

    @torch.no_grad()
    def measure(self, batch: Batch, plan: Plan) -> Tensor:
        """In float32: the summed loss, and the number of pairs with a positive margin."""
        sums = torch.zeros(2, device=self._device)
        with devices.tf32(False):
            for pair in self._pairs(batch):
                margin, _ = self._margin(pair, torch.float32)
                sums += torch.stack([-F.logsigmoid(margin), (margin > 0).float()])
        return sums

    def _pairs(self, batch: Batch) -> Iterator[list[list[Tensor]]]:
        for pair in range(self._ranks.index, self.count(batch), self._ranks.count):
            yield [self._targets(batch, np.array([row]), trim=True) for row in (2 * pair, 2 * pair + 1)]

    def _margin(
        self, pair: list[list[Tensor]], dtype: torch.dtype, loss_weight: float = 0
    ) -> tuple[Tensor, list[Tensor]]:
        """β · margin, and the policy's hidden states at the targets of both records."""
        with torch.no_grad():
            before = [self._score(self._reference, record, dtype)[0] for record in pair]
        scores = (self._score(self._policy, record, dtype, loss_weight / 2) for record in pair)
        losses, states = zip(*scores, strict=True)
        return self._beta * ((before[0] - losses[0]) - (before[1] - losses[1])), list(states)

    def _score(
        self, model: LanguageModel, record: list[Tensor], dtype: torch.dtype, router_weight: float = 0
    ) -> tuple[Tensor, Tensor]:
        """A record's summed cross-entropy, and the hidden states at its targets."""
        inputs, positions, targets, weights = record
        with torch.autocast(self._device.type, dtype, enabled=dtype != torch.float32):
            hidden = model.hidden(inputs)[0].index_select(0, positions)
        if router_weight:
            hidden = with_router_loss(model, hidden, [positions[-1] + 1], [router_weight])
        return chunked_cross_entropy(hidden, model.head, targets, weights, dtype=dtype)[0], hidden
