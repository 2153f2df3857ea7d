"""Direct preference optimization (Rafailov et al., arXiv 2305.18290), with the sigmoid loss of TRL.

A pair's loss is −log σ(β · margin). The margin is the chosen answer's log-probability minus the rejected
one's, each relative to the reference model. As in TRL, dropout is off.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Batch, Numbers
from heliotrope.builtin.dropout import DropoutMasks
from heliotrope.builtin.losses import chunked_cross_entropy
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.models.weights import Holding, allocate, load_matrices, materialize
from heliotrope.builtin.passes import Passes
from heliotrope.builtin.plan import Activations, Plan
from heliotrope.builtin.prefix_sharing import Pack, PrefixSharing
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


class _Part(NamedTuple):
    """One record of a pair, or both as a prefix tree. The tensors are those of `Passes._targets`."""

    pack: Pack
    inputs: Tensor
    positions: Tensor
    targets: Tensor
    # Negative for the rejected record.
    weights: Tensor


class PreferencePasses(Passes):
    """Passes over batches whose rows 2i and 2i + 1 are a chosen and a rejected record, one pair at a time."""

    def __init__(
        self,
        model: LanguageModel,
        reference: LanguageModel,
        device: torch.device,
        ranks: Ranks,
        beta: float,
        activations: Activations | None = None,
        sharing: PrefixSharing | None = None,
    ) -> None:
        super().__init__(model, device, ranks, 0, activations, sharing=sharing)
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
            for pair in self._pairs(batch, plan):
                # A row of the plan is a pair.
                with self._planned(plan, max(part.pack.tree_tokens or part.inputs.numel() for part in pair)):
                    margin, states = self._margin(batch, pair, dtype, loss_weight)
                loss_sum -= F.logsigmoid(margin)
                # The loss's derivative by the chosen record's cross-entropy. The rejected one's is opposite.
                slope = self._beta * torch.sigmoid(-margin)
                for hidden, part in zip(states, pair, strict=True):
                    _, gradient = chunked_cross_entropy(
                        hidden,
                        self._policy.head,
                        part.targets,
                        slope * part.weights,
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
            for pair in self._pairs(batch, plan):
                margin, _ = self._margin(batch, pair, torch.float32)
                sums += torch.stack([-F.logsigmoid(margin), (margin > 0).float()])
        return sums

    def _pairs(self, batch: Batch, plan: Plan) -> Iterator[list[_Part]]:
        ranks, pairs = self._ranks, np.arange(2 * self.count(batch)).reshape(-1, 2)
        signed = replace(batch, weights=batch.weights.copy())
        signed.weights[1::2] *= -1
        for own in range(ranks.index, len(pairs), ranks.count):
            tokens, first = self._tree_tokens(batch, pairs[own], plan), own - ranks.index
            # Sharded ranks must all make one pass for their pair, or all make two.
            beside = pairs[first : first + ranks.count] if plan.sharded else ()
            is_tree = tokens and all(self._tree_tokens(batch, rows, plan) for rows in beside)
            packs = [Pack(pairs[own], tokens)] if is_tree else [Pack(row) for row in pairs[own, :, None]]
            yield [_Part(pack, *self._targets(signed, pack.rows, trim=True)) for pack in packs]

    def _tree_tokens(self, batch: Batch, rows: Numbers, plan: Plan) -> int:
        if self._sharing is None or plan.compiled:
            return 0
        return self._sharing.pair_tokens(self._unpadded(batch, rows), plan)

    def _margin(
        self, batch: Batch, pair: list[_Part], dtype: torch.dtype, loss_weight: float = 0
    ) -> tuple[Tensor, list[Tensor]]:
        """β · margin, and the policy's hidden states at the targets of each part."""
        with torch.no_grad():
            before = [self._score(self._reference, batch, part, dtype)[0] for part in pair]
        scores = (self._score(self._policy, batch, part, dtype, loss_weight / 2) for part in pair)
        losses, states = zip(*scores, strict=True)
        return self._beta * (torch.stack(before) - torch.stack(losses)).sum(), list(states)

    def _score(
        self, model: LanguageModel, batch: Batch, part: _Part, dtype: torch.dtype, router_weight: float = 0
    ) -> tuple[Tensor, Tensor]:
        """A part's weighted sum of cross-entropies, and the hidden states at its targets."""
        with torch.autocast(self._device.type, dtype, enabled=dtype != torch.float32):
            hidden = self._hidden(model, batch, part.pack, part.inputs)
        hidden = hidden.flatten(0, 1).index_select(0, part.positions)
        if router_weight:
            lengths = [len(row) for row in self._unpadded(batch, part.pack.rows)]
            hidden = with_router_loss(model, hidden, lengths, [router_weight] * len(lengths))
        return chunked_cross_entropy(hidden, model.head, part.targets, part.weights, dtype=dtype)[0], hidden
