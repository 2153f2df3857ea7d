"""The data of one step, which Node has sampled and collated."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

Numbers = NDArray[Any]


@dataclass(frozen=True)
class Batch:
    # Token ids [rows, context], or features [rows, …].
    inputs: Numbers
    # Next token at each position, class labels [rows], or regression targets [rows, n].
    targets: Numbers
    # Loss weight per target: 0 for padding and prompts.
    weights: NDArray[np.float32]
    # Number of preference pairs. Rows 2i and 2i + 1 are chosen and rejected; later rows are padding.
    pairs: int | None = None


def batch_of(layout: Mapping[str, Any], payload: bytearray) -> Batch:
    """Read the frame that `src/ml/pytorch/batch-frame.ts` writes."""
    raw = np.frombuffer(payload, np.uint8)
    parts = np.split(raw, np.cumsum(layout["partBytes"])[:-1])
    # Copied, because a part need not be aligned in the payload.
    types = [*layout["types"], "float32"]
    inputs, targets, weights = (part.copy().view(kind) for part, kind in zip(parts, types, strict=True))
    inputs = inputs.reshape(-1, *layout["rowShape"])
    if inputs.dtype == np.int64:
        return Batch(
            inputs, targets.reshape(inputs.shape), weights.reshape(inputs.shape), layout.get("pairs")
        )
    return Batch(inputs, targets if targets.dtype == np.int64 else targets.reshape(len(inputs), -1), weights)
