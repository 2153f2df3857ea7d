"""The dense codecs, compared bit for bit with their specification."""

from __future__ import annotations

import numpy as np
import pytest

from heliotrope.codecs.coders import CHUNK
from heliotrope.codecs.numbers import encode_update
from heliotrope.floats import Floats
from tests.codecs.reference import reference_bytes
from tests.codecs.sending import NUMBER_CODECS, VECTORS, read, sent

RANDOM = np.random.default_rng(7)


def singles(values: object) -> Floats:
    return np.array(values, np.float32)


def of_all_magnitudes(size: int, largest: float) -> Floats:
    """Signed values down to the smallest subnormals, both in separate blocks and mixed."""
    powers = np.where(
        np.arange(size) < size // 2, np.linspace(-45, largest, size), RANDOM.uniform(-45, largest, size)
    )
    return singles(10.0**powers * RANDOM.choice([-1, 1], size))


@pytest.mark.parametrize("name", NUMBER_CODECS)
@pytest.mark.parametrize("size", [1, 2, 255, 256, 257, 4_095, 4_096, 4_097])
def test_matches_the_reference_implementation(name: str, size: int) -> None:
    cases = {
        "normal": singles(RANDOM.standard_normal(size) * 0.01),
        "all magnitudes": of_all_magnitudes(size, 4.8 if name == "f16" else 38.5),
        # With a block maximum of 127, 7 or 1, these are half and quarter steps, so rounding ties are
        # frequent.
        "ties of int8": singles(RANDOM.integers(-508, 509, size) / 4),
        "ties of int4": singles(RANDOM.integers(-28, 29, size) / 4),
        "ties of e3m0": singles(RANDOM.integers(-256, 257, size) / 256),
        "ties of halves": singles(1 + RANDOM.integers(-4_096, 4_097, size) / 2**13),
        "zeros": singles(np.zeros(size)),
        "negative zeros": singles(np.full(size, -0.0)),
        "denormal": singles(RANDOM.integers(-99, 100, size) * 2.0**-149),
        "equal": singles(np.full(size, -0.3)),
    }
    for case, numbers in cases.items():
        assert sent(name, numbers).tobytes() == reference_bytes(name, numbers), case


@pytest.mark.parametrize("name", NUMBER_CODECS)
def test_result_does_not_depend_on_chunking(name: str) -> None:
    numbers = singles(RANDOM.standard_normal(2 * CHUNK + 300))
    payload = sent(name, numbers)
    parts = np.split(numbers, [CHUNK - 256, CHUNK, 2 * CHUNK + 256])
    own = [sent(name, part) for part in parts]
    scales = [
        -(-part.size // 256) * 4 if name in ("int8", "int4", "e3m0", "int2", "sign") else 0 for part in parts
    ]
    together = [each[:front] for each, front in zip(own, scales, strict=True)]
    together += [each[front:] for each, front in zip(own, scales, strict=True)]
    assert payload.tobytes() == np.concatenate(together).tobytes()
    expected = [read(name, part.size, each) for part, each in zip(parts, own, strict=True)]
    np.testing.assert_array_equal(read(name, numbers.size, payload), np.concatenate(expected))


@pytest.mark.parametrize("vector", VECTORS["vectors"], ids=lambda vector: str(len(vector["values"])))
def test_matches_the_test_vectors(vector: dict[str, dict[str, str]]) -> None:
    numbers = singles(vector["values"])
    for name, expected in vector["bytes"].items():
        if name in NUMBER_CODECS:
            nothing = np.zeros_like(numbers)
            payload = encode_update(name, nothing, numbers, nothing, np.empty_like(numbers))
            assert payload.tobytes().hex() == expected, name


def test_bf16_keeps_the_largest_float32_values_finite() -> None:
    largest = singles([3.4e38, -3.4e38])
    payload = sent("bf16", largest)
    assert payload.tobytes() == reference_bytes("bf16", largest)
    assert np.isfinite(read("bf16", 2, payload)).all()


def test_int4_decodes_the_unused_code_as_the_lowest_level() -> None:
    payload = singles([2]).tobytes() + b"\x10"
    assert read("int4", 2, payload).tolist() == [-14, -14]
