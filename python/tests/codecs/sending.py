"""Helpers for the codec tests."""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import Any, Final

import numpy as np

from heliotrope.codecs import Buffer, Codec, EncodedUpdate, FloatArray, Update
from heliotrope.protocol.manifest import Fragment, Tensor

NUMBER_CODECS: Final = ("f32", "f16", "bf16", "int8", "int4", "e3m0", "int2", "sign")
COMPOUND_CODECS: Final = ("top-1/64+int4", "top-1/8+f32", "top-1/3+bf16", "low-rank-4+int8", "low-rank-2+f32")

VECTORS: Final[dict[str, Any]] = json.loads(
    (Path(__file__).parents[3] / "src/exchange/protocol/vectors/codecs.json").read_text(encoding="utf-8")
)


def fragment_of(*shapes: tuple[int, ...]) -> Fragment:
    ends = np.cumsum([0, *(math.prod(shape) for shape in shapes)]).tolist()
    tensors = tuple(Tensor(f"tensor {i}", shape, "other", 0, ends[i]) for i, shape in enumerate(shapes))
    return Fragment(ends[-1], tensors)


def sent(codec: Codec, numbers: FloatArray) -> EncodedUpdate:
    """Encode values with a zero residual."""
    nothing = np.zeros_like(numbers)
    return codec.send(Update(nothing, numbers, nothing, np.zeros(codec.memory_elements, np.float32)))


def read(codec: Codec, payload: Buffer) -> FloatArray:
    """Decode a whole payload, checking that its chunks are contiguous and in order."""
    numbers = np.empty(codec.elements, np.float32)
    end = 0
    for start, chunk in codec.read(payload):
        assert start == end
        end += chunk.size
        numbers[start:end] = chunk
    assert end == codec.elements
    return numbers
