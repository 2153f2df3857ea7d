"""A batch of sequences that grow by one token at a time, for `generation.py`.

Both classes return the hidden state [sequences, width] of each sequence's last token.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin.models.kv_cache import KvCache
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.transformers_model import TransformersModel

# Prompt tokens per forward pass, which bounds the attention scores.
_PREFILL_TOKENS = 512


class ContinuousBatch:
    """Decodes sequences of any lengths in one pass.

    As in `src/ml/rl/embedded-decoder.ts`, row 0 of the KV cache holds the latest prompt.
    """

    def __init__(self, model: LanguageModel, device: torch.device, rows: int, max_length: int) -> None:
        self._model, self._device = model, device
        self._cache = KvCache(rows + 1, max_length)
        self._prompt: list[int] = []
        # The number of cached tokens in each row of the batch.
        self._lengths: list[int] = []

    def add(self, prompt: list[int], count: int) -> Tensor:
        """Append `count` rows that begin with `prompt`. Returns one state for all."""
        shared = 0
        # The last token always runs, because its probabilities are needed.
        while shared < min(len(prompt) - 1, len(self._prompt)) and prompt[shared] == self._prompt[shared]:
            shared += 1
        for begin in range(shared, len(prompt), _PREFILL_TOKENS):
            tokens = prompt[begin : begin + _PREFILL_TOKENS]
            hidden = self._forward(0, [tokens], [list(range(begin, begin + len(tokens)))])
        first = len(self._lengths) + 1
        self._cache.copy(0, slice(first, first + count), len(prompt))
        self._prompt = prompt
        self._lengths += [len(prompt)] * count
        return hidden

    def extend(self, tokens: list[int]) -> Tensor:
        hidden = self._forward(1, [[token] for token in tokens], [[n] for n in self._lengths])
        self._lengths = [length + 1 for length in self._lengths]
        return hidden

    def remove(self, row: int) -> None:
        """The last row takes the place of `row`."""
        length = self._lengths.pop()
        if row < len(self._lengths):
            self._cache.copy(len(self._lengths) + 1, slice(row + 1, row + 2), length)
            self._lengths[row] = length

    def _forward(self, first_row: int, tokens: list[list[int]], positions: list[list[int]]) -> Tensor:
        ids, places = (torch.tensor(each, device=self._device) for each in (tokens, positions))
        self._cache.select(first_row, places, max(each[-1] for each in positions) + 1)
        return self._model.hidden(ids, cache=self._cache)[:, -1]


@dataclass(eq=False)
class _Group:
    cache: Any
    size: int = 1


class GroupedBatch:
    """Decodes the sequences of each prompt in a pass of their own, because they have the same length.

    Without padding, the caches of `transformers` are exact for sliding windows and recurrent layers too.
    """

    def __init__(self, model: TransformersModel, device: torch.device) -> None:
        self._model, self._device = model, device
        # Each row's group, and its index in that group's cache.
        self._rows: list[tuple[_Group, int]] = []

    def add(self, prompt: list[int], count: int) -> Tensor:
        group = _Group(self._model.new_cache())
        self._rows += [(group, 0)] * count
        return self._forward(group, [prompt])

    def extend(self, tokens: list[int]) -> Tensor:
        members: dict[_Group, list[int]] = {}
        for row, (group, _) in enumerate(self._rows):
            members.setdefault(group, []).append(row)
        hidden = torch.empty(len(tokens), self._model.head.width, device=self._device)
        for group, rows in members.items():
            kept = [self._rows[row][1] for row in rows]
            if kept != list(range(group.size)):
                group.cache.reorder_cache(torch.tensor(kept, device=self._device))
                group.size = len(kept)
                for index, row in enumerate(rows):
                    self._rows[row] = (group, index)
            hidden[rows] = self._forward(group, [[tokens[row]] for row in rows]).float()
        return hidden

    def remove(self, row: int) -> None:
        self._rows[row] = self._rows[-1]
        self._rows.pop()

    def _forward(self, group: _Group, tokens: list[list[int]]) -> Tensor:
        return self._model.hidden(torch.tensor(tokens, device=self._device), cache=group.cache)[:, -1]
