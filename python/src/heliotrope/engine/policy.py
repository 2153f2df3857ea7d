"""GRPO's passes for `src/ml/rl/pytorch-policy.ts`, in float32. `src/ml/rl/grpo.ts` defines the loss.

A request's `lengths` has the prompt and completion length of each sequence. Its float32 payload has the token
ids of all sequences and, for a gradient, three constants per completion token: the advantage, and the
log-probabilities under the sampling version and the base model. The reply has two values per completion
token: its log-probability, and the highest one in its place. A gradient's reply ends with its norm.
"""

from __future__ import annotations

from functools import partial

import torch
from torch import Tensor
from torch.nn.utils.rnn import pad_sequence

from heliotrope.builtin import devices
from heliotrope.builtin.learner import Learner
from heliotrope.builtin.losses import chunk_logits
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.router_loss import with_router_loss
from heliotrope.builtin.plan import Plan
from heliotrope.builtin.prefix_sharing import Pack, tree_hidden
from heliotrope.engine.channel import Header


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
        self._model, self._ranks, self._request = learner.model, learner.ranks, request
        self._lengths: list[list[int]] = request["lengths"]
        self._device, self._sharing = payload.device, learner.sharing
        totals = [prompt + completion for prompt, completion in self._lengths]
        self._sequences = torch.split(payload[: sum(totals)].long(), totals)
        self._inputs = [ids.numpy()[:-1] for ids in torch.split(payload[: sum(totals)].long().cpu(), totals)]
        self._terms = payload[sum(totals) :].view(-1, 3)
        completions = [completion for _, completion in self._lengths]
        self.count = sum(completions)
        # For each sequence, the indices of its completion tokens among all.
        self._indices = torch.split(torch.arange(self.count, device=self._device), completions)

    def run(self, plan: Plan, *, trains: bool) -> Tensor:
        """This rank's scores, with zeros for the other ranks' sequences."""
        scores = torch.zeros(self.count, 2, device=self._device)
        chunk_tokens = max(1, chunk_logits(self._device) // self._model.head.rows)
        with devices.tf32(False):
            for pack in self._micro_batches(plan):
                rows = pack.rows
                hidden, targets = self._hidden(pack, plan)
                indices = torch.cat([self._indices[row] for row in rows])
                # Each chunk of logits is differentiated and freed before the next.
                leaf = hidden.detach().requires_grad_(trains)
                for begin in range(0, len(indices), chunk_tokens):
                    chunk = slice(begin, begin + chunk_tokens)
                    logits = self._model.head.logits(leaf[chunk]) / self._request["temperature"]
                    every = logits.log_softmax(1)
                    log_probs = every.gather(1, targets[chunk, None])[:, 0]
                    scores[indices[chunk]] = torch.stack([log_probs.detach(), every.detach().amax(1)], 1)
                    if trains:
                        torch.autograd.backward(self._loss(log_probs, self._terms[indices[chunk]]))
                if trains:
                    lengths = [sum(self._lengths[row]) - 1 for row in rows]
                    weights = [self._request.get("tokenWeight", 0) * self._lengths[row][1] for row in rows]
                    balanced = with_router_loss(self._model, hidden, lengths, weights)
                    torch.autograd.backward(balanced, leaf.grad)
        return scores.flatten()

    def _micro_batches(self, plan: Plan) -> list[Pack]:
        """Sequences with a common prompt go together, or else those of similar length."""
        order = sorted(range(len(self._lengths)), key=lambda row: -sum(self._lengths[row]))
        own = order[self._ranks.index :: self._ranks.count]
        groups = [own[begin : begin + plan.micro_rows] for begin in range(0, len(own), plan.micro_rows)]
        if self._sharing is None:
            return [Pack(group) for group in groups]
        return self._sharing.packs({row: self._inputs[row] for row in own}, groups, plan)

    def _hidden(self, pack: Pack, plan: Plan) -> tuple[Tensor, Tensor]:
        """The head's input for each completion token of the pack, and those tokens."""
        model, rows = self._model, pack.rows
        if self._sharing is not None and pack.tree_tokens:
            own = self._sharing.activations.for_tokens(plan, pack.tree_tokens)
            model.configure(own.checkpointed_layers, compiled=False)
            inputs = [self._inputs[row] for row in rows]
            hidden = tree_hidden(model, inputs, max(map(len, inputs)), self._device)
        else:
            model.configure(plan.checkpointed_layers, compiled=False)
            hidden = model.hidden(pad_sequence([self._sequences[row][:-1] for row in rows], batch_first=True))
        length, lengths = hidden.shape[1], [self._lengths[row] for row in rows]
        positions = [
            i * length + prompt - 1 + token
            for i, (prompt, completion) in enumerate(lengths)
            for token in range(completion)
        ]
        targets = torch.cat([self._sequences[row][self._lengths[row][0] :] for row in rows])
        return hidden.flatten(0, 1)[torch.tensor(positions, device=self._device)], targets

    def _loss(self, log_probs: Tensor, terms: Tensor) -> Tensor:
        advantages, old, reference = terms.unbind(1)
        clip, kl_weight = self._request["clip"], self._request["klWeight"]
        ratio = (log_probs - old).exp()
        losses = -torch.minimum(ratio * advantages, ratio.clamp(1 - clip, 1 + clip) * advantages)
        if kl_weight > 0:
            log_ratio = reference - log_probs
            losses = losses + kl_weight * ratio * (log_ratio.expm1() - log_ratio)
        return losses.sum()
