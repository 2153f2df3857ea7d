"""Dropout masks (Srivastava et al. 2014), identical to those of `src/ml/engine/ir/functions.ts`.

A mask is computed from one random number per row and one per column. `models/layers.py` has the formula.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch
from numpy.typing import NDArray

from heliotrope.builtin.models.layers import DROPOUT_PRIME, Dropout
from heliotrope.builtin.seeded_random import integers, random_words

# Steps whose random numbers are drawn together. Each generator is sequential, so numpy vectorizes across
# them.
_STEPS_AT_ONCE = 16


class DropoutMasks:
    """Generates each step's dropout masks.

    :param seed: the island's seed
    :param shape: micro-batch shape: (rows, context) for text, (rows,) for examples
    :param widths: activation width at each dropout layer
    """

    def __init__(
        self, seed: int, rate: float, micro_batches: int, shape: tuple[int, ...], widths: Sequence[int]
    ) -> None:
        self._seed, self._rate, self._micro_batches = seed, rate, micro_batches
        self._shape, self._widths = shape, widths
        self._first = -1
        self._words: NDArray[np.uint32] = np.empty(0, np.uint32)

    @property
    def is_off(self) -> bool:
        return self._rate == 0

    def reseed(self, seed: int) -> None:
        if seed != self._seed:
            self._seed, self._first = seed, -1

    def of(
        self, step: int, device: torch.device, rows: NDArray[np.int64], *positions: NDArray[np.int64]
    ) -> Dropout | None:
        """The masks for `rows` of the step's full batch; None if dropout is off.

        :param positions: for text, those of the tokens in their rows. Both broadcast to the tokens' shape.
        """
        if self.is_off:
            return None
        first = step - step % _STEPS_AT_ONCE
        if first != self._first:
            self._first, self._words = first, self._draw(first)
        # [values, micro-batches, dropout layers]
        drawn = 1 + integers(self._words[:, step - first], DROPOUT_PRIME - 1).astype(np.int32)
        count = int(np.prod(self._shape))
        residues = []
        for place, width in enumerate(self._widths):
            by_row = drawn[:count, :, place].T.reshape(-1, *self._shape[1:], 1)[rows, *positions]
            pair = by_row, drawn[count : count + width, :, place].T
            residues.append(tuple(torch.from_numpy(np.ascontiguousarray(part)).to(device) for part in pair))
        # All rows of a micro-batch use the same column values.
        return Dropout(self._rate, residues, torch.from_numpy(rows // self._shape[0]).to(device))  # type: ignore[arg-type]

    def _draw(self, first: int) -> NDArray[np.uint32]:
        steps = np.arange(first, first + _STEPS_AT_ONCE)[:, None, None]
        parts, places = np.arange(self._micro_batches)[:, None], np.arange(len(self._widths))
        return random_words(int(np.prod(self._shape)) + max(self._widths), self._seed, steps, parts, places)
