"""The top-k codec."""

from __future__ import annotations

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.codecs import codec_for
from tests.codecs.sending import fragment_of, read, sent


def test_sends_the_largest_values_of_each_group_with_delta_encoded_indices() -> None:
    numbers = np.zeros(8_192 + 10, np.float32)
    numbers[[3, 200, 4_095, 8_096, 8_201]] = [-5, 7, 1, 2, 0.5]
    codec = codec_for("top-1/2048+f32", fragment_of((numbers.size,)))
    payload = bytes(sent(codec, numbers).payload)
    # Two from each full group, one from the remainder.
    assert np.frombuffer(payload[:20], np.float32).tolist() == [-5, 7, 0, 2, 0.5]
    # 3; 200 − 3 − 1 = 196 = 128 + 68 → c4 01; first of equals: 0; 4000 − 1 = 3999 → 9f 1f; 9.
    assert payload[20:].hex() == "03c401009f1f09"
    assert read(codec, payload)[[3, 200, 4_095, 8_096, 8_201]].tolist() == [-5, 7, 0, 2, 0.5]


def test_ties_go_to_the_lowest_index() -> None:
    numbers = np.tile(np.array([1, -2, 1, 1, 2], np.float32), 20)
    codec = codec_for("top-1/2+f32", fragment_of((100,)))
    kept = np.flatnonzero(read(codec, sent(codec, numbers).payload))
    twos, ones = np.flatnonzero(np.abs(numbers) == 2), np.flatnonzero(numbers == 1)
    assert kept.tolist() == sorted([*twos[:50], *ones[: 50 - twos.size]])


@pytest.mark.parametrize(
    ("gaps", "sentence"),
    [
        ("0009", "an index lies outside its group"),
        ("80ff", "a gap between its indices is invalid"),
        ("008000", "a gap between its indices is invalid"),
        ("0080", "its last gap is truncated"),
        ("00", "1 indices instead of 2"),
        ("", "0 indices instead of 2"),
        ("000000", "11 bytes, but its indices end at byte 10"),
        ("ff7f00", "an index lies outside its group"),
    ],
)
def test_rejects_invalid_indices(gaps: str, sentence: str) -> None:
    codec = codec_for("top-1/5+f32", fragment_of((10,)))
    with pytest.raises(HelioError, match=sentence) as refused:
        read(codec, bytes(8) + bytes.fromhex(gaps))
    assert refused.value.code == "HELIO-4004"
