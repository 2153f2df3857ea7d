"""Decides which rows form a prefix tree (`models/prefix_tree.py`): those that are then faster, and fit.

The choice depends only on the batch and the plan. Costs are in tokens: 1 is a token's forward and backward
pass through the blocks, without attention.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch
from torch import Tensor, nn

from heliotrope.builtin import devices
from heliotrope.builtin.data.batches import Numbers
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dense, kinds_of
from heliotrope.builtin.models.prefix_tree import LENGTH_STEP, PrefixTree, common_lengths, depth_first_order
from heliotrope.builtin.models.safe_config import size_of
from heliotrope.builtin.plan import Activations, Plan

# The cost of one more pass. With streamed layers, it also copies those again.
_CPU_PASS_TOKENS, _GPU_PASS_TOKENS, _STREAMED_PASS_TOKENS = 32, 256, 1024
# Between the cost of gathering the weights over NVLink and over PCIe.
_SHARDED_PASS_TOKENS = 8192
# The cost of gathering one token of a row for attention. It is measured for small models, and less for large.
_GATHER_TOKENS = 0.1
# With a frozen base, a forward pass is half of the work. A checkpointed block repeats it.
_RECOMPUTE_SHARE = 0.5
# Trees must save this share of the tokens, and of the estimated cost. A smaller gain may be no real one.
_MIN_GAIN = 0.1


class Pack(NamedTuple):
    """The rows of one micro-batch."""

    rows: Any
    # If they form a prefix tree: the number of ordinary tokens that need as much memory. Otherwise 0.
    tree_tokens: int = 0


def pass_cost(plan: Plan, device: torch.device) -> int:
    if device.type == "cpu":
        return _CPU_PASS_TOKENS
    if plan.sharded:
        return _SHARDED_PASS_TOKENS
    return _STREAMED_PASS_TOKENS if plan.streamed_layers else _GPU_PASS_TOKENS


def tree_hidden(model: LanguageModel, rows: Sequence[Numbers], length: int, device: torch.device) -> Tensor:
    """`model.hidden` of the rows' token ids, padded to `length`. Common prefixes are computed once."""
    tree = PrefixTree(rows, length, device)
    return tree.to_rows(model.hidden(tree.tokens, None, tree))


class PrefixSharing:
    """:param model: on the meta device; it must have `shares_prefixes`"""

    def __init__(
        self, model: LanguageModel, job: Mapping[str, Any], activations: Activations, device: torch.device
    ) -> None:
        self.activations, self._device, self._context = activations, device, job["context"]
        outputs = [m for name, m in model.named_modules() if name.endswith(".o_proj")]
        queries = max((m.inputs for m in outputs if isinstance(m, Dense)), default=model.head.width)
        # Per channel, a query and a key take 4 FLOP forward and 10 backward. A frozen weight takes 2 and 2.
        self._score_tokens = 14 * queries * model.layer_count / (4 * _active_weights(model))
        # For each token of a row, attention keeps q, k, v, its output and any scores. Gradients add to that.
        scores = 0 if devices.has_fused_attention(device) else model.fused_heads * self._context
        row_bytes = 4 * self._context * (2 if "dpo" in job else 1)
        self._row_share = row_bytes * (6 * queries + 3 * scores) / activations.layer_bytes
        self._limits: dict[tuple[Plan, int], Numbers] = {}

    def packs(self, rows: Mapping[int, Numbers], groups: Sequence[Any], plan: Plan) -> list[Pack]:
        """Regroups the rows if that is faster.

        :param rows: the token ids of each row of `groups`, without padding
        :param groups: the rows of each micro-batch without trees
        """
        numbers, tokens = np.array(list(rows)), list(rows.values())
        lengths, by_prefix = np.array([len(each) for each in tokens]), depth_first_order(tokens)
        best = [Pack(group) for group in groups]
        if common_lengths(tokens, by_prefix).sum() <= _MIN_GAIN * lengths.sum():
            return best
        shapes = [(len(group), self._padded(max(len(rows[row]) for row in group))) for group in groups]
        max_cost = (1 - _MIN_GAIN) * sum(self._cost(n * at, n * at, at, n * at, plan) for n, at in shapes)
        # If all rows have the same prefix, similar lengths matter more: attention also runs on the padding.
        for order in (by_prefix, np.argsort(-lengths, kind="stable").tolist()):
            cost, packs = self._divide(numbers[order], lengths[order], common_lengths(tokens, order), plan)
            if cost < max_cost:
                max_cost, best = cost, packs
        return best

    def pair_tokens(self, pair: Sequence[Numbers], plan: Plan) -> int:
        """`Pack.tree_tokens` for the records of a DPO pair, per record; 0 if two passes are as fast."""
        lengths, shared = np.array([len(each) for each in pair]), common_lengths(pair, (0, 1))[1]
        padded = self._padded(lengths)
        length, nodes = padded.max(), _rounded(lengths.sum() - shared)
        tokens = math.ceil(nodes / 2 + self._row_share * length)
        apart = self._cost(padded, padded, padded, length, plan).sum()
        together = self._cost(nodes + _GATHER_TOKENS * 2 * length, 2 * length, length, tokens, plan)
        is_faster = shared > _MIN_GAIN * lengths.sum() and together < (1 - _MIN_GAIN) * apart
        return tokens if is_faster else 0

    def _divide(
        self, rows: Numbers, lengths: Numbers, common: Numbers, plan: Plan
    ) -> tuple[float, list[Pack]]:
        """The cheapest division into packs of consecutive rows, by dynamic programming, and its cost."""
        # For each number of leading rows: their lowest cost, and their last pack.
        costs, lasts = np.zeros(len(rows) + 1), [Pack(rows[:0])]
        for end in range(1, len(rows) + 1):
            # Element i describes the pack of the i + 1 rows before `end`.
            back = slice(end - 1, None, -1)
            length = self._padded(np.maximum.accumulate(lengths[back]))
            nodes = _rounded(np.cumsum(lengths[back] - common[back]) + common[back])
            attended = np.arange(1, end + 1) * length
            work, tokens = nodes + _GATHER_TOKENS * attended, np.ceil(nodes + self._row_share * attended)
            # A single row needs no tree.
            work[0] = tokens[0] = length[0]
            totals = costs[back] + self._cost(work, attended, length, tokens, plan)
            more = int(totals.argmin())
            costs[end] = totals[more]
            lasts.append(Pack(rows[end - 1 - more : end], int(tokens[more]) if more else 0))
        packs, end = [], len(rows)
        while end:
            packs.append(lasts[end])
            end -= len(lasts[end].rows)
        return costs[-1], packs[::-1]

    def _cost(self, work: Any, attended: Any, length: Any, tokens: Any, plan: Plan) -> Any:
        """The cost of a pass; infinite if it exceeds the plan's memory. The arguments may be arrays.

        :param work: its cost without attention and checkpointing
        :param attended: the tokens of its padded rows, which have `length` each
        :param tokens: the number of ordinary tokens that need as much memory
        """
        key, layers = (plan, plan.spare_bytes), self.activations.layers
        if key not in self._limits:
            self._limits[key] = np.array(self.activations.max_tokens(plan))
        checkpointed = np.searchsorted(self._limits[key], tokens)
        factor = np.where(checkpointed > layers, math.inf, 1 + _RECOMPUTE_SHARE * checkpointed / layers)
        return pass_cost(plan, self._device) + factor * (work + self._score_tokens * attended * length / 2)

    def _padded(self, lengths: Any) -> Any:
        return np.minimum(self._context, _rounded(lengths))


def _rounded(tokens: Any) -> Any:
    return tokens + -tokens % LENGTH_STEP


def _active_weights(model: nn.Module) -> int:
    """The weights of the blocks that one token is multiplied by."""
    settings, kinds = getattr(model, "settings", None), kinds_of(model)
    experts = settings and (size_of(settings, "num_experts_per_tok") or size_of(settings, "top_k_experts"))
    return sum(
        math.prod(p.shape[-2:]) * (experts if experts and p.ndim == 3 else 1)
        for name, p in model.named_parameters()
        if kinds[name].role in ("matrix", "kernel")
    )
