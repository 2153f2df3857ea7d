"""Helpers for the codec tests."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import numpy as np

from heliotrope.codecs.numbers import decode, encode_update
from heliotrope.floats import Bytes, Floats

NUMBER_CODECS: Final = ("f32", "f16", "bf16", "int8", "int4", "e3m0", "int2", "sign")

VECTORS: Final[dict[str, Any]] = json.loads(
    (Path(__file__).parents[3] / "src/exchange/protocol/vectors/codecs.json").read_text(encoding="utf-8")
)


def sent(name: str, numbers: Floats) -> Bytes:
    """Encode the values themselves: 0 − (0 − x) would lose the sign of a zero, but x − (0 − 0) keeps it."""
    nothing = np.zeros_like(numbers)
    return encode_update(name, nothing, nothing, numbers, np.empty_like(numbers))


def read(name: str, elements: int, payload: Bytes | bytes | bytearray) -> Floats:
    numbers = np.full(elements, np.nan, np.float32)
    decode(name, np.frombuffer(payload, np.uint8), None, numbers)
    return numbers
