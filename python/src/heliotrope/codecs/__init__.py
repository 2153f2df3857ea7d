"""Compression codecs for fragments. `codec_for` looks one up by name; `codec.py` has the interface."""

from __future__ import annotations

import re
from typing import Final

from heliotrope.codecs.codec import Buffer, Codec, EncodedUpdate, FloatArray, Update, malformed
from heliotrope.codecs.low_rank import LowRankCodec
from heliotrope.codecs.numbers import NumberCodec, encode_numbers
from heliotrope.codecs.top_k import TopCodec
from heliotrope.codecs.with_statistics import WithStatistics
from heliotrope.protocol.manifest import Fragment

__all__ = [
    "Buffer",
    "Codec",
    "EncodedUpdate",
    "FloatArray",
    "Update",
    "codec_for",
    "encode_numbers",
    "malformed",
]

_NAME: Final = re.compile(
    r"(?:top-1/([1-9]\d{0,3})\+|low-rank-([1-9]\d{0,2})\+)?(f32|f16|bf16|int8|int4|e3m0|int2|sign)", re.ASCII
)


def codec_for(name: str, fragment: Fragment) -> Codec:
    """Return the named codec for a fragment. Raises HELIO-4004 if the name is unknown."""
    parameters = tuple(tensor for tensor in fragment.tensors if tensor.statistic is None)
    if len(parameters) < len(fragment.tensors):
        inner = Fragment(sum(tensor.elements for tensor in parameters), parameters)
        return WithStatistics(fragment.elements, codec_for(name, inner))
    parts = _NAME.fullmatch(name)
    one_in, rank = (int(parts[1] or 2), int(parts[2] or 1)) if parts else (0, 0)
    if parts is None or not 2 <= one_in <= 4_096 or rank > 256:
        raise malformed(f"there is no codec {name[:40]!r}")
    if parts[1]:
        return TopCodec(fragment.elements, one_in, parts[3])
    if parts[2]:
        return LowRankCodec(fragment.elements, rank, parts[3], fragment.tensors)
    return NumberCodec(fragment.elements, parts[3])
