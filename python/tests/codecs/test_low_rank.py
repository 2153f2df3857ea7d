"""The low-rank (PowerSGD) codec."""

from __future__ import annotations

import hashlib

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.codecs import FloatArray, Update, codec_for
from tests.codecs.sending import VECTORS, fragment_of, read, sent

RANDOM = np.random.default_rng(5)


def product(rows: int, columns: int, rank: int) -> FloatArray:
    """A matrix of this rank, with singular values that fall like 1 / k²."""
    left, right = RANDOM.standard_normal((rows, rank)), RANDOM.standard_normal((rank, columns))
    return (left / np.arange(1, rank + 1) ** 2 @ right).astype(np.float32).reshape(-1)


def distance(a: FloatArray, b: FloatArray) -> float:
    return float(np.linalg.norm(a - b) / np.linalg.norm(a))


def test_decodes_the_test_vectors_bit_for_bit() -> None:
    factored = VECTORS["factored"]
    codec = codec_for(factored["codec"], fragment_of(*map(tuple, factored["shapes"])))
    numbers = read(codec, bytes.fromhex(factored["payload"]))
    assert hashlib.sha256(numbers.data).hexdigest() == factored["sha256"]


def test_encodes_the_factors_of_the_test_vectors() -> None:
    matrix = VECTORS["matrix"]
    numbers = np.array(matrix["values"], np.float32)
    for name, expected in matrix["bytes"].items():
        codec = codec_for(name, fragment_of((matrix["rows"], numbers.size // matrix["rows"])))
        # The protocol does not specify the factorization, so the last bits may differ.
        np.testing.assert_allclose(
            read(codec, sent(codec, numbers).payload), read(codec, bytes.fromhex(expected)), rtol=1e-5
        )


def test_is_exact_at_its_rank_and_sends_small_tensors_dense() -> None:
    numbers = np.concatenate([product(40, 50, 3), np.array([1, 2, 3], np.float32)])
    codec = codec_for("low-rank-4+f32", fragment_of((40, 50), (3,)))
    assert distance(numbers, read(codec, sent(codec, numbers).payload)) < 1e-5
    small = codec_for("low-rank-4+f32", fragment_of((4, 4)))
    np.testing.assert_array_equal(read(small, sent(small, numbers[:16]).payload), numbers[:16])


@pytest.mark.parametrize("shape", [(70_000, 5), (5, 70_000)])
def test_handles_matrices_larger_than_a_chunk(shape: tuple[int, int]) -> None:
    codec = codec_for("low-rank-1+f32", fragment_of(shape))
    numbers = product(*shape, 1)
    assert distance(numbers, read(codec, sent(codec, numbers).payload)) < 1e-5


def test_adapts_the_rank_to_the_spectrum() -> None:
    codec = codec_for("low-rank-8+f32", fragment_of((40, 50)))
    ranks = [sent(codec, product(40, 50, rank)).payload[0] for rank in (1, 3, 8)]
    assert ranks[0] == 1 < ranks[1] <= ranks[2] <= 8
    assert bytes(sent(codec, np.zeros(2_000, np.float32)).payload) == bytes(2)


def test_warm_start_improves_each_payload() -> None:
    codec = codec_for("low-rank-2+f32", fragment_of((40, 50)))
    numbers = product(40, 50, 2) + RANDOM.standard_normal(2_000).astype(np.float32) / 5
    nothing, memory = np.zeros_like(numbers), np.zeros(codec.memory_elements, np.float32)
    errors = []
    for _ in range(4):
        result = codec.send(Update(nothing, numbers, nothing, memory))
        memory = result.memory
        errors.append(distance(numbers, read(codec, result.payload)))
    assert errors[3] < errors[0]


def test_refuses_a_rank_that_is_too_large() -> None:
    codec = codec_for("low-rank-2+f32", fragment_of((40, 50)))
    payload = bytes([3, 0]) + bytes(3 * 90 * 4)
    with pytest.raises(HelioError, match="rank 3, but the maximum is 2") as refused:
        read(codec, payload)
    assert refused.value.code == "HELIO-4004"
