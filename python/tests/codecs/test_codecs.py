"""Properties of every codec."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.codecs import FloatArray, Update, codec_for
from heliotrope.codecs.codec import CHUNK
from tests.codecs.sending import COMPOUND_CODECS, NUMBER_CODECS, fragment_of, read, sent

CODECS = (*NUMBER_CODECS, *COMPOUND_CODECS)
FRAGMENTS = {
    "a number": fragment_of((1,)),
    "a vector": fragment_of((5_000,)),
    "matrices and vectors": fragment_of((40, 50), (3,), (300, 13, 10), (7,)),
    "more than a chunk": fragment_of((500, 300), (1,)),
}


def numbers_of(size: int, seed: int) -> FloatArray:
    return np.random.default_rng(seed).standard_normal(size).astype(np.float32) / 8


@pytest.mark.parametrize("name", CODECS)
@pytest.mark.parametrize("fragment", FRAGMENTS.values(), ids=FRAGMENTS)
def test_residual_equals_the_compression_error(name: str, fragment: object) -> None:
    codec = codec_for(name, fragment)  # type: ignore[arg-type]
    own, base, residual = (numbers_of(codec.elements, seed) for seed in range(3))
    update = Update(own, base, residual, np.zeros(codec.memory_elements, np.float32))
    result = codec.send(update)
    np.testing.assert_array_equal(result.residual, (residual - (own - base)) - read(codec, result.payload))
    for seed, array in enumerate((own, base, residual)):
        np.testing.assert_array_equal(array, numbers_of(codec.elements, seed))


@pytest.mark.parametrize("name", CODECS)
def test_error_feedback_loses_nothing_over_many_rounds(name: str) -> None:
    codec = codec_for(name, fragment_of((24, 32), (5,)))
    base = np.zeros(codec.elements, np.float32)
    residual, memory = base, np.zeros(codec.memory_elements, np.float32)
    wanted, arrived = np.zeros((2, codec.elements))
    for round in range(100):
        own = numbers_of(codec.elements, round)
        result = codec.send(Update(own, base, residual, memory))
        residual, memory = result.residual, result.memory
        wanted -= own
        arrived += read(codec, result.payload)
    # Only float32 rounding error remains.
    np.testing.assert_allclose(arrived + residual, wanted, atol=2e-5)


@pytest.mark.parametrize("name", CODECS)
def test_uses_only_a_few_chunks_of_scratch_memory(name: str) -> None:
    codec = codec_for(name, fragment_of((2_000, 1_000), (1_000_000,)))
    numbers = numbers_of(codec.elements, 1)
    update = Update(numbers, numbers, numbers, np.zeros(codec.memory_elements, np.float32))
    tracemalloc.start()
    try:
        result = codec.send(update)
        given, most_sending = tracemalloc.get_traced_memory()
        tracemalloc.reset_peak()
        for _ in codec.read(result.payload):
            pass
        most_reading = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    chunk = 4 * CHUNK
    # Compound codecs also hold the parts of the payload, which add at most its size again.
    assert most_sending - given < 12 * chunk + (result.payload.nbytes if name in COMPOUND_CODECS else 0)
    assert most_reading - given < 12 * chunk


@pytest.mark.parametrize("name", CODECS)
@pytest.mark.parametrize("bad", [np.nan, np.inf, -np.inf])
def test_rejects_non_finite_values(name: str, bad: float) -> None:
    codec = codec_for(name, fragment_of((40, 50), (3,)))
    for place in (0, 270, codec.elements - 1):
        numbers = numbers_of(codec.elements, 1)
        numbers[place] = bad
        with pytest.raises(HelioError, match="not finite") as refused:
            sent(codec, numbers)
        assert refused.value.code == "HELIO-2002"


@pytest.mark.parametrize("name", CODECS)
def test_rejects_malformed_payloads(name: str) -> None:
    codec = codec_for(name, fragment_of((40, 50), (3,)))
    payload = bytes(sent(codec, numbers_of(codec.elements, 1)).payload)
    for other in (payload[:-1], payload + b"\x01", b""):
        with pytest.raises(HelioError, match="cannot be decoded") as refused:
            read(codec, other)
        assert refused.value.code == "HELIO-4004"
    random = np.random.default_rng(3)
    codes = {"HELIO-4004"}
    with np.errstate(all="ignore"):
        for _ in range(50):
            noise = bytearray(payload)
            for place in random.integers(0, len(payload), 9):
                noise[place] = random.integers(256)
            # Either decoding raises a HelioError, or it yields every value.
            try:
                read(codec, noise)
            except HelioError as error:
                codes.add(error.code)
    assert codes == {"HELIO-4004"}


@pytest.mark.parametrize("name", ["int8", "int4", "e3m0", "int2", "sign", "top-1/8+int4", "low-rank-2+int8"])
def test_refuses_a_scale_that_is_not_finite(name: str) -> None:
    codec = codec_for(name, fragment_of((40, 50)))
    payload = bytearray(sent(codec, numbers_of(codec.elements, 1)).payload)
    start = 2 if name.startswith("low-rank") else 0
    payload[start : start + 4] = np.float32(np.inf).tobytes()
    with pytest.raises(HelioError, match="a scale is not finite"):
        read(codec, payload)


@pytest.mark.parametrize(
    "name",
    [
        "",
        "int3",
        "int8 ",
        "int4\n",
        "top-1/1+int4",
        "top-1/4097+int4",
        "low-rank-257+f32",
        "low-rank-2+top-1/2+f32",
    ],
)
def test_rejects_unknown_codec_names(name: str) -> None:
    with pytest.raises(HelioError, match="there is no codec"):
        codec_for(name, fragment_of((40, 50)))
