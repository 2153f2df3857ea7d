"""Wire format of data delivery: arrays in gzipped pieces, addressed by SHA-256."""

import hashlib
import json
import math
import zlib
from typing import Annotated, Any, Final, Literal, NotRequired, TypedDict, cast

import numpy as np
from numpy.typing import NDArray

from heliotrope.errors import HelioError
from heliotrope.protocol.hashes import HASH_PATTERN
from heliotrope.protocol.schema import MAX_INTEGER, Limits, Malformed, checker

PIECE_BYTES: Final = 128 * 1024
"""Maximum uncompressed size of a piece."""
MAX_PACKED_BYTES: Final = PIECE_BYTES + 1024
"""Allows for gzip's overhead on incompressible data."""
MAX_INDEX_BYTES: Final = 72 * 2**20

_DTYPES: Final = {"u8": "<u1", "u16": "<u2", "u32": "<u4", "f32": "<f4", "f64": "<f8"}

_Name = Annotated[str, Limits(pattern=HASH_PATTERN)]
_Size = Annotated[int, Limits(1, 2**31)]


class WebFile(TypedDict):
    """A public file and its hash."""

    url: Annotated[str, Limits(most=2_048, pattern="https://.*")]
    sha256: _Name


class Delivered(TypedDict):
    """The island requests data under `path` with its own token. `files` are public URLs of the same data."""

    kind: Literal["delivered"]
    path: Annotated[str, Limits(pattern="(/[A-Za-z0-9._-]{1,100}){1,8}")]
    token: Annotated[str, Limits(pattern="[A-Za-z0-9._~+/-]{16,256}")]
    files: NotRequired[Annotated[list[WebFile], Limits(1, 1_000)]]


class Private(TypedDict):
    """Data stay with their owners: the island trains on files of its own."""

    kind: Literal["private"]


DataOffer = Delivered | Private


class PieceArray(TypedDict):
    """An array that is split into pieces of `pieceLength` elements. The last piece may be shorter."""

    type: Literal["u8", "u16", "u32", "f32", "f64"]
    length: Annotated[int, Limits(0, MAX_INTEGER)]
    pieceLength: Annotated[int, Limits(1)]
    pieces: Annotated[list[_Name], Limits(most=2**20)]


class TextIndex(TypedDict):
    """`tokens` are ids; the highest bit masks a token in the loss.

    `documents` holds each document's start offset; None if documents are packed.
    """

    kind: Literal["text"]
    vocabularySize: _Size
    tokens: PieceArray
    documents: PieceArray | None


class Scaling(TypedDict):
    mean: Annotated[list[float], Limits(most=2**20)]
    deviation: Annotated[list[float], Limits(most=2**20)]


class ExamplesIndex(TypedDict):
    """A row is an example's features, then its class, or with `numeric` the `outputs` numbers to predict."""

    kind: Literal["examples"]
    shape: Annotated[list[_Size], Limits(1, 4)]
    outputs: _Size
    numeric: bool
    rows: PieceArray
    scaling: Scaling | None


ShardIndex = TextIndex | ExamplesIndex


def read_index(text: str | bytes) -> ShardIndex:
    """Parses the response to GET `training` or `held-out`. Raises HELIO-4009 if it is invalid."""
    try:
        index = cast(ShardIndex, checker(ShardIndex)(json.loads(text)))
        _check_lengths(index)
    except (Malformed, ValueError, RecursionError) as error:
        raise HelioError(
            "HELIO-4009",
            f"The host's data index is invalid: {error}.",
            "Install the version of Heliotrope that the host has.",
        ) from error
    return index


def _check_lengths(index: ShardIndex) -> None:
    if index["kind"] == "text":
        arrays = [index["tokens"], *([index["documents"]] if index["documents"] is not None else [])]
    else:
        arrays = [index["rows"]]
        numbers = math.prod(index["shape"]) + (index["outputs"] if index["numeric"] else 1)
        if index["rows"]["length"] % numbers != 0:
            raise Malformed("the array length is not a multiple of the row length", ("rows",))
    for array in arrays:
        piece_bytes = array["pieceLength"] * np.dtype(_DTYPES[array["type"]]).itemsize
        if len(array["pieces"]) != -(-array["length"] // array["pieceLength"]) or piece_bytes > PIECE_BYTES:
            raise Malformed("the piece count or size does not match the array length")


def open_piece(array: PieceArray, number: int, packed: bytes) -> NDArray[Any] | None:
    """Decompresses a piece; None if its size or hash does not match.

    Stops at the expected size, which defuses decompression bombs.
    """
    dtype = np.dtype(_DTYPES[array["type"]])
    length = min(array["pieceLength"], array["length"] - number * array["pieceLength"])
    unpacker = zlib.decompressobj(wbits=16 + zlib.MAX_WBITS)
    try:
        content = unpacker.decompress(packed, length * dtype.itemsize + 1)
    except zlib.error:
        return None
    if (
        len(content) != length * dtype.itemsize
        or hashlib.sha256(content).hexdigest() != array["pieces"][number]
    ):
        return None
    return np.frombuffer(content, dtype)
