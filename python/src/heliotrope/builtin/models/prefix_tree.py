"""Computes the common beginnings of several rows once.

The rows' tokens become the nodes of a prefix tree (trie), which the model reads as one sequence in
depth-first order. A node's position is its depth, and it attends to its ancestors and itself.

Only attention mixes tokens. It runs on the rows, whose queries, keys and values are gathered from the nodes.
That repeats the attention within a prefix, but keeps the causal flash kernel, sliding windows and sinks. A
mask over the nodes would lose that kernel, and cost the square of their number in time and memory.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from numpy.typing import NDArray
from torch import Tensor

from heliotrope.builtin.models.layers import attend

Integers = NDArray[np.int64]

# Rows and trees have a multiple of this many tokens, so that the allocator sees few distinct sizes.
LENGTH_STEP = 32


def depth_first_order(rows: Sequence[Integers]) -> list[int]:
    """In this order, no earlier row has a longer prefix in common with a row than its predecessor has."""
    return sorted(range(len(rows)), key=lambda row: rows[row].tobytes())


def common_lengths(rows: Sequence[Integers], order: Sequence[int]) -> Integers:
    """For each row of `order`, the length of the prefix that it has in common with its predecessor."""
    lengths = np.zeros(len(order), np.int64)
    for place in range(1, len(order)):
        before, own = rows[order[place - 1]], rows[order[place]]
        end = min(len(before), len(own))
        lengths[place] = np.append(before[:end] != own[:end], True).argmax()
    return lengths


class PrefixTree:
    """Takes the place of a `KvCache` in one forward pass and its backward pass.

    :param rows: the token ids of each row, without padding
    :param length: of the padded rows
    """

    def __init__(self, rows: Sequence[Integers], length: int, device: torch.device) -> None:
        order = depth_first_order(rows)
        common = common_lengths(rows, order)
        count = sum(map(len, rows)) - int(common.sum())
        # A row's padding reads node 0, and nothing reads the tree's padding. Neither has a gradient.
        nodes = np.zeros((len(rows), length), np.int64)
        tokens, places = np.zeros((2, 1, count + -count % LENGTH_STEP), np.int64)
        begin, previous = 0, 0
        for row, shared in zip(order, common.tolist(), strict=True):
            depths = np.arange(shared, len(rows[row]))
            own = begin + depths - shared
            nodes[row, :shared], nodes[row, depths] = nodes[previous, :shared], own
            tokens[0, own], places[0, own] = rows[row][shared:], row * length + depths
            begin, previous = begin + len(own), row
        # `nodes` is [rows, length]. The others are [1, nodes]; a place is an index into the flattened rows.
        self.nodes, self.tokens, self.positions, self._places = (
            torch.from_numpy(each).to(device) for each in (nodes, tokens, places % length, places)
        )
        self._masks: dict[tuple[int, bool], Tensor] = {}

    def to_rows(self, x: Tensor) -> Tensor:
        """[1, nodes, …] to [rows, length, …]. A shared node's gradient is the sum over its rows."""
        return _gather(x, self.nodes)

    def to_nodes(self, x: Tensor) -> Tensor:
        """[rows, length, …] to [1, nodes, …]. A shared node is read from one of its rows."""
        return _gather(x, self._places)

    def attend(self, q: Tensor, k: Tensor, v: Tensor, scale: float | None = None) -> Tensor:
        """Like `layers.attend`, for the nodes."""
        return self.to_nodes(attend(self.to_rows(q), self.to_rows(k), self.to_rows(v), scale))

    def row_mask(self, window: int | None, *, additive: bool) -> Tensor | None:
        """The rows' causal mask [1, 1, length, length]; None if a causal kernel needs none.

        :param window: a query sees itself and the `window` − 1 keys before
        :param additive: 0 and −∞ for eager attention, instead of True and False
        """
        length = self.nodes.shape[1]
        window = min(window or length, length)
        if window == length and not additive:
            return None
        if (window, additive) not in self._masks:
            sees = self.nodes.new_ones((1, 1, length, length), dtype=torch.bool).tril().triu(1 - window)
            self._masks[window, additive] = torch.where(sees, 0, -torch.inf) if additive else sees
        return self._masks[window, additive]


def _gather(x: Tensor, indices: Tensor) -> Tensor:
    """Unlike that of `index_select`, the gradient of `embedding` adds in a fixed order on a GPU."""
    return F.embedding(indices, x.flatten(0, 1).flatten(1)).view(*indices.shape, *x.shape[2:])
