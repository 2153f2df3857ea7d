"""Properties of every number codec."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.codecs.coders import CHUNK
from heliotrope.codecs.numbers import decode, encode_parameters, encode_update
from heliotrope.floats import Floats
from tests.codecs.sending import NUMBER_CODECS, read, sent


def numbers_of(size: int, seed: int) -> Floats:
    return np.random.default_rng(seed).standard_normal(size).astype(np.float32) / 8


@pytest.mark.parametrize("name", NUMBER_CODECS)
@pytest.mark.parametrize("size", [1, 5_000, CHUNK + 1])
def test_residual_equals_the_compression_error(name: str, size: int) -> None:
    own, base, residual, left = (numbers_of(size, seed) for seed in range(4))
    payload = encode_update(name, own, base, residual, left)
    np.testing.assert_array_equal(left, (residual - (own - base)) - read(name, size, payload))
    for seed, array in enumerate((own, base, residual)):
        np.testing.assert_array_equal(array, numbers_of(size, seed))


@pytest.mark.parametrize("name", NUMBER_CODECS)
def test_uses_only_a_few_chunks_of_scratch_memory(name: str) -> None:
    numbers = numbers_of(3_000_000, 1)
    into = np.empty_like(numbers)
    tracemalloc.start()
    try:
        payload = encode_update(name, numbers, numbers, numbers, into)
        decode(name, payload, numbers, into)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak_bytes - payload.size < 6 * 4 * CHUNK


@pytest.mark.parametrize("name", [*NUMBER_CODECS, "parameters"])
@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf])
def test_rejects_non_finite_values(name: str, bad: float) -> None:
    for place in (0, 270, 2_002):
        numbers = numbers_of(2_003, 1)
        numbers[place] = bad
        with pytest.raises(HelioError, match="not finite") as refused:
            encode_parameters(numbers) if name == "parameters" else sent(name, numbers)
        assert refused.value.code == "HELIO-2002"


@pytest.mark.parametrize("name", NUMBER_CODECS)
def test_rejects_malformed_payloads(name: str) -> None:
    payload = sent(name, numbers_of(2_003, 1)).tobytes()
    for other in (payload[:-1], payload + b"\x01", b""):
        with pytest.raises(HelioError, match="cannot be decoded") as refused:
            read(name, 2_003, other)
        assert refused.value.code == "HELIO-4004"


@pytest.mark.parametrize(
    ("name", "first", "code"),
    [
        *((name, np.inf, "HELIO-4004") for name in ("int8", "int4", "e3m0", "int2", "sign")),
        *((name, -3e38, "HELIO-4008") for name in ("int8", "int4", "int2")),
        ("f32", np.nan, "HELIO-4008"),
    ],
)
def test_rejects_a_scale_or_a_value_that_is_not_finite(name: str, first: float, code: str) -> None:
    payload = sent(name, numbers_of(2_000, 1))
    payload[:4].view(np.float32)[0] = first
    with pytest.raises(HelioError, match="not finite") as refused:
        read(name, 2_000, payload)
    assert refused.value.code == code
