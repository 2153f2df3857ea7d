"""GRPO's passes for `src/ml/rl/pytorch-policy.ts`, in float32. `src/ml/rl/grpo.ts` defines the loss.

A request's `lengths` has the prompt and completion length of each sequence. Its float32 payload has the token
ids of all sequences and, for a gradient, three constants per completion token: the advantage, and the
log-probabilities under the sampling version and the base model. The reply has two values per completion
token: its log-probability, and the highest one in its place. A gradient's reply ends with its norm.
"""

from __future__ import annotations

from functools import partial

import numpy as np
import torch
from torch import Tensor

from heliotrope.builtin import devices
from heliotrope.builtin.learner import Learner
from heliotrope.builtin.losses import chunk_logits
from heliotrope.builtin.micro_batches import MicroBatch
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.plan import Plan
from heliotrope.frames import Header


def score(learner: Learner, request: Header, payload: Tensor) -> Tensor:
    """The scores, flattened. The gradient buffers stay untouched."""
    batch = _PolicyBatch(learner, request, payload)
    with torch.no_grad():
        return learner.sum_over_ranks(partial(batch.run, trains=False), (2 * batch.count,))


def policy_gradient(learner: Learner, request: Header, payload: Tensor) -> Tensor:
    """Replace the learner's gradients. Returns the flattened scores, followed by the gradient norm."""
    batch = _PolicyBatch(learner, request, payload)
    scores, norm = learner.differentiate(partial(batch.run, trains=True), (2 * batch.count,))
    return torch.cat([scores, norm[None]])


class _PolicyBatch:
    def __init__(self, learner: Learner, request: Header, payload: Tensor) -> None:
        assert isinstance(learner.model, LanguageModel)
        self._model, self._divider, self._request = learner.model, learner.divider, request
        self._lengths: list[list[int]] = request["lengths"]
        self._device = payload.device
        totals = [prompt + completion for prompt, completion in self._lengths]
        self._sequences = np.split(payload[: sum(totals)].long().cpu().numpy(), np.cumsum(totals)[:-1])
        self._terms = payload[sum(totals) :].view(-1, 3)
        completions = [completion for _, completion in self._lengths]
        self.count = sum(completions)
        # For each sequence, the indices of its completion tokens among all.
        self._indices = np.split(np.arange(self.count), np.cumsum(completions)[:-1])

    def run(self, plan: Plan, *, trains: bool) -> Tensor:
        """This rank's scores, with zeros for the other ranks' sequences."""
        model, scores = self._model, torch.zeros(self.count, 2, device=self._device)
        chunk_tokens = max(1, chunk_logits(self._device) // model.head.rows)
        inputs = {row: self._sequences[row][:-1] for row in range(len(self._lengths))}
        with devices.tf32(False):
            for part in self._divider.of_records(model, inputs, plan, unit_rows=1, may_share=True):
                places, targets, indices = self._completions(part)
                own = self._divider.activations.for_tokens(plan, part.memory_tokens)
                model.configure(own.checkpointed_layers, compiled=False)
                hidden = part.hidden(model, places)
                # Each chunk of logits is differentiated and freed before the next.
                leaf = hidden.detach().requires_grad_(trains)
                for begin in range(0, len(indices), chunk_tokens):
                    chunk = slice(begin, begin + chunk_tokens)
                    every = (model.head.logits(leaf[chunk]) / self._request["temperature"]).log_softmax(1)
                    log_probs = every.gather(1, targets[chunk, None])[:, 0]
                    scores[indices[chunk]] = torch.stack([log_probs.detach(), every.detach().amax(1)], 1)
                    if trains:
                        torch.autograd.backward(self._loss(log_probs, self._terms[indices[chunk]]))
                if trains:
                    weights = [
                        self._request.get("tokenWeight", 0) * self._lengths[row][1] for row in part.rows
                    ]
                    torch.autograd.backward(with_router_loss(model, hidden, part.places, weights), leaf.grad)
        return scores.flatten()

    def _completions(self, part: MicroBatch) -> list[Tensor]:
        """For each completion token: its predecessor's place in the pass, its id, and its index among all."""
        rows = [
            (
                places[self._lengths[row][0] - 1 :],
                self._sequences[row][self._lengths[row][0] :],
                self._indices[row],
            )
            for row, places in zip(part.rows, part.places, strict=True)
        ]
        return [torch.from_numpy(np.concatenate(each)).to(self._device) for each in zip(*rows, strict=True)]

    def _loss(self, log_probs: Tensor, terms: Tensor) -> Tensor:
        advantages, old, reference = terms.unbind(1)
        clip, kl_weight = self._request["clip"], self._request["klWeight"]
        ratio = (log_probs - old).exp()
        losses = -torch.minimum(ratio * advantages, ratio.clamp(1 - clip, 1 + clip) * advantages)
        if kl_weight > 0:
            log_ratio = reference - log_probs
            losses = losses + kl_weight * ratio * (log_ratio.expm1() - log_ratio)
        return losses.sum()
