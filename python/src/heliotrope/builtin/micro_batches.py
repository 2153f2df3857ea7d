"""Divides a rank's rows of text among forward passes, and lays out the tokens of each pass.

Records are packed into one sequence (`models/packed.py`). Recurrent and convolutional layers would mix
packed records, so those models get padded rows of similar length. The division depends only on the batch and
the plan. Costs are in tokens: 1 is a token's forward and backward pass through the blocks.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

import numpy as np
import torch
from torch import Tensor

from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.layers import Dropout
from heliotrope.builtin.models.packed import LENGTH_STEP, Integers, Packed, common_length, gather
from heliotrope.builtin.plan import Activations, Plan, gathers_between_gpus
from heliotrope.builtin.ranks import Ranks

# The cost of one more pass. With streamed layers, it also copies those again.
_CPU_PASS_TOKENS, _GPU_PASS_TOKENS, _STREAMED_PASS_TOKENS = 32, 256, 1024
# Between the cost of gathering the weights over NVLink and over PCIe.
_SHARDED_PASS_TOKENS = 8192
# For each further row, a shared token's keys and values are copied. This is their share of its memory.
_SHARED_MEMORY = 0.25
# Measured for small models, and less for large: the time of that copy.
_SHARED_COST = 0.05
# With a frozen base, a forward pass is half of the work. A checkpointed block repeats it.
_RECOMPUTE_SHARE = 0.5
# Shared prefixes must save this share of the cost. A smaller gain may be no real one.
_MIN_GAIN = 0.1

# The rows that must be in one pass: a record, or the two of a preference pair.
Unit = tuple[int, ...]


@dataclass(frozen=True)
class MicroBatch:
    """The rows of one forward pass."""

    rows: list[int]
    # [1, tokens] if they are packed, and otherwise [rows, length].
    tokens: Tensor
    # For each row, the index of each of its tokens in the flattened `tokens`.
    places: Sequence[Integers]
    packed: Packed | None
    # The number of ordinary tokens that need as much memory, per row of a unit.
    memory_tokens: int

    def origins(self) -> tuple[Integers, Integers]:
        """The row and the position of each of `tokens`. Padding has those of its row's first token."""
        if self.packed is None:
            return np.array(self.rows)[:, None], np.arange(self.tokens.shape[1])[None]
        rows, positions = np.zeros((2, *self.tokens.shape), np.int64)
        for row, places in zip(self.rows, self.places, strict=True):
            rows[0, places], positions[0, places] = row, np.arange(len(places))
        return rows, positions

    def hidden(self, model: LanguageModel, places: Tensor, dropout: Dropout | None = None) -> Tensor:
        """The head's input [places, width]."""
        return gather(model.hidden(self.tokens, dropout, self.packed).flatten(0, 1), places)


class _Group(NamedTuple):
    units: list[Unit]
    own_tokens: int
    shared_tokens: int = 0

    @property
    def memory_tokens(self) -> int:
        return int((self.own_tokens + _SHARED_MEMORY * self.shared_tokens) / len(self.units[0]))


def pass_cost(plan: Plan, device: torch.device) -> int:
    if device.type == "cpu":
        return _CPU_PASS_TOKENS
    if plan.sharded:
        return _SHARDED_PASS_TOKENS
    return _STREAMED_PASS_TOKENS if plan.streamed_layers else _GPU_PASS_TOKENS


@dataclass(frozen=True)
class Divider:
    """Each of n ranks takes every n-th unit, from the longest to the shortest."""

    activations: Activations
    device: torch.device
    ranks: Ranks

    def of_windows(self, ids: Mapping[int, Integers], length: int, plan: Plan) -> Iterator[MicroBatch]:
        """Rows that fill `length`, or nearly. They need no packing, and every step has the same shapes."""
        own = list(ids)[self.ranks.index :: self.ranks.count]
        for begin in range(0, len(own), plan.micro_rows):
            yield self._padded({row: ids[row] for row in own[begin : begin + plan.micro_rows]}, length, 1)

    def of_records(
        self,
        model: LanguageModel,
        ids: Mapping[int, Integers],
        plan: Plan,
        *,
        unit_rows: int,
        may_share: bool,
    ) -> Iterator[MicroBatch]:
        """:param ids: the tokens of each row without padding; `unit_rows` consecutive rows stay together"""
        numbers = list(ids)
        units = [tuple(numbers[at : at + unit_rows]) for at in range(0, len(numbers), unit_rows)]
        if not model.packs:
            lengths = [max(len(ids[row]) for row in unit) for unit in units]
            for group in self.by_length(np.array(lengths), plan):
                rows = {row: ids[row] for index in group for row in units[index]}
                yield self._padded(rows, self._rounded(lengths[group[0]]), unit_rows)
            return
        units.sort(key=lambda unit: -sum(len(ids[row]) for row in unit))
        own = units[self.ranks.index :: self.ranks.count]
        groups = _first_fit(own, ids, self._pass_tokens(plan))
        for packed_group in self._sharing(groups, ids, plan) if may_share else groups:
            order = [row for unit in packed_group.units for row in unit]
            packed = Packed([ids[row] for row in order], self.device, shares=packed_group.shared_tokens > 0)
            yield MicroBatch(order, packed.tokens, packed.places, packed, packed_group.memory_tokens)

    def by_length(self, lengths: Integers, plan: Plan) -> list[list[int]]:
        """Groups of indices, longest first. A row joins a group if its padding costs less than a pass."""
        max_tokens, max_padding = self._pass_tokens(plan), pass_cost(plan, self.device)
        groups: list[list[int]] = []
        longest = 0
        for row in np.argsort(-lengths, kind="stable")[self.ranks.index :: self.ranks.count].tolist():
            if (
                not groups
                or longest - lengths[row] > max_padding
                or (len(groups[-1]) + 1) * longest > max_tokens
            ):
                groups.append([])
                longest = lengths[row]
            groups[-1].append(row)
        return groups

    def _pass_tokens(self, plan: Plan) -> int:
        if gathers_between_gpus(plan, self.device):
            return plan.micro_rows * self.activations.row_tokens
        return self.activations.pass_tokens(plan)

    def _rounded(self, length: int) -> int:
        return min(self.activations.row_tokens, length + -length % LENGTH_STEP)

    def _padded(self, ids: Mapping[int, Integers], length: int, unit_rows: int) -> MicroBatch:
        tokens = np.zeros((len(ids), length), np.int64)
        for own, row in zip(tokens, ids.values(), strict=True):
            own[: len(row)] = row
        places = [number * length + np.arange(len(row)) for number, row in enumerate(ids.values())]
        on_device = torch.from_numpy(tokens).to(self.device)
        return MicroBatch(list(ids), on_device, places, None, tokens.size // unit_rows)

    def _sharing(self, apart: list[_Group], ids: Mapping[int, Integers], plan: Plan) -> list[_Group]:
        """Groups that share prefixes, if those cost less than `apart`. They may need more checkpoints."""
        # In this order, no earlier record has more in common with a record than its predecessor has.
        units = sorted((unit for group in apart for unit in group.units), key=lambda u: ids[u[0]].tobytes())
        limits = (self._pass_tokens(plan), self.activations.max_tokens(plan))
        best = min(
            (_in_order(units, ids, limit) for limit in limits), key=lambda each: self._cost(each, plan)
        )
        return best if self._cost(best, plan) < (1 - _MIN_GAIN) * self._cost(apart, plan) else apart

    def _cost(self, groups: list[_Group], plan: Plan) -> float:
        def cost_of(group: _Group) -> float:
            checkpointed = self.activations.for_tokens(plan, group.memory_tokens).checkpointed_layers
            factor = 1 + _RECOMPUTE_SHARE * checkpointed / self.activations.layers
            return pass_cost(plan, self.device) + factor * (
                group.own_tokens + _SHARED_COST * group.shared_tokens
            )

        return sum(map(cost_of, groups))


def _first_fit(units: Sequence[Unit], ids: Mapping[int, Integers], max_tokens: int) -> list[_Group]:
    groups: list[_Group] = []
    for unit in units:
        tokens = sum(len(ids[row]) for row in unit)
        for number, group in enumerate(groups):
            if (
                larger := _Group([*group.units, unit], group.own_tokens + tokens)
            ).memory_tokens <= max_tokens:
                groups[number] = larger
                break
        else:
            groups.append(_Group([unit], tokens))
    return groups


def _in_order(units: Sequence[Unit], ids: Mapping[int, Integers], max_tokens: int) -> list[_Group]:
    """Consecutive units, whose rows share their prefixes."""

    def extended(group: _Group, unit: Unit) -> _Group:
        rows = [*(group.units[-1][-1:] if group.units else ()), *unit]
        shared = sum(common_length(ids[before], ids[row]) for before, row in pairwise(rows))
        own = sum(len(ids[row]) for row in unit) - shared
        return _Group([*group.units, unit], group.own_tokens + own, group.shared_tokens + shared)

    groups: list[_Group] = []
    for unit in units:
        if groups and (larger := extended(groups[-1], unit)).memory_tokens <= max_tokens:
            groups[-1] = larger
        else:
            groups.append(extended(_Group([], 0), unit))
    return groups
