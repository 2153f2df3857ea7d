"""Builds batches from the data that the coordinator delivers: an index, and the pieces that it lists.

A batch waits only for its own pieces, so training starts before the shard is downloaded.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from typing import Any

import numpy as np

from heliotrope.builtin.data.assigned_rows import AssignedRows, block_source, row_source
from heliotrope.builtin.data.batches import (
    MASKED,
    Batch,
    Batches,
    Numbers,
    Span,
    document_spans,
    example_spans,
    held_out_documents,
    held_out_examples,
    held_out_windows,
    pack_pairs,
    pack_text,
    window_spans,
)
from heliotrope.builtin.data.permutation import Indices
from heliotrope.builtin.data.pieces import BLOCKS, PIECE_BYTES, Pieces, Wanted
from heliotrope.builtin.data.port import DataPort
from heliotrope.errors import HelioError

_MAX_INDEX_BYTES = 72 * 2**20
_MAX_BLOCK_TOKENS = 2**16
_TYPES = {"u8": "u1", "u16": "<u2", "u32": "<u4", "f32": "<f4", "f64": "<f8"}
_HASH = re.compile(r"[0-9a-f]{64}")

Index = Mapping[str, Any]


def training_batches(port: DataPort, pieces: Pieces, job: Mapping[str, Any], seed: int) -> Batches:
    """Batches of a whole step, with all its micro-batches.

    :raises HelioError: HELIO-4009 for a refusal or invalid data; HELIO-4002 when the host is unreachable
    """
    index = _ask(port, "training")
    pairs = job.get("dpo") is not None
    rows, context = job["batch"] * (2 if pairs else 1), job["context"]
    pack = _packer(index, rows, context, pairs)
    if index["kind"] == "stream":
        # The host has shuffled the rows, so they are read in order.
        stream = _Streamed(index, context + 1, pieces)
        blocks = block_source(pieces, stream.dtype, index["rowsPerBlock"], context + 1)
        return Batches(
            stream,
            lambda step: [((step * rows + row) * (context + 1), context + 1) for row in range(rows)],
            pack,
            leased=AssignedRows(blocks, rows, pack),
        )
    numbers = _numbers_of(index, pieces)
    spans: Callable[[int], list[Span]]
    if index["kind"] == "examples":
        size = _example_size(index)
        examples = numbers.length // size
        spans = example_spans(examples, size, rows, seed)
    elif index["documents"] is None:
        examples = numbers.length // context
        spans = window_spans(numbers.length, context, rows, seed)
    else:
        examples = index["documents"]["length"] // (2 if pairs else 1)
        spans = _on_first_use(
            lambda: document_spans(_starts(index, pieces), numbers.length, context, job["batch"], seed, pairs)
        )
    if index.get("servesRows") is not True:
        return Batches(numbers, spans, pack, examples)
    length = _example_size(index) if index["kind"] == "examples" else context + 1
    source = row_source(pieces, seed, numbers.dtype, 0 if index.get("documents") else length, length)
    fits = pieces.can_hold(numbers.length * numbers.dtype.itemsize)
    epoch_steps = examples / job["batch"] if fits else math.inf
    leased = AssignedRows(source, rows, pack, epoch_steps, job["stop"]["steps"] * job["islands"])
    return Batches(numbers, spans, pack, examples, leased)


def _on_first_use(make: Callable[[], Callable[[int], list[Span]]]) -> Callable[[int], list[Span]]:
    """An island that reads rows never needs the document offsets."""
    made = cache(make)
    return lambda step: made()(step)


def held_out_batches(port: DataPort, pieces: Pieces, job: Mapping[str, Any]) -> tuple[Batches, int]:
    """Batches of one micro-batch each, and how many there are."""
    index = _ask(port, "held-out")
    pairs = job.get("dpo") is not None
    rows, context, max_tokens = (
        job["batch"] // job["inner"]["microBatches"] * (2 if pairs else 1),
        job["context"],
        job["evaluation"]["tokens"],
    )
    numbers = _numbers_of(index, pieces)
    if index["kind"] == "examples":
        size = _example_size(index)
        spans = held_out_examples(numbers.length // size, size, max_tokens)
    elif index["documents"] is None:
        spans = held_out_windows(numbers.length, context, max_tokens)
    else:
        spans = held_out_documents(_starts(index, pieces), numbers.length, context, max_tokens, pairs)
    batches = Batches(
        numbers, lambda i: spans[i * rows : (i + 1) * rows], _packer(index, rows, context, pairs)
    )
    return batches, math.ceil(len(spans) / rows)


class _Delivered:
    """An array that is split into pieces of `pieceLength` elements. The last piece may be shorter."""

    def __init__(self, index: Index, pieces: Pieces) -> None:
        self.length: int = index["length"]
        self.dtype = np.dtype(_TYPES[index["type"]])
        self._piece_length: int = index["pieceLength"]
        self._hashes: list[str] = index["pieces"]
        self._pieces = pieces

    def read(self, spans: Sequence[Span]) -> list[Numbers]:
        touched = self._touched(spans)
        content = self._pieces.get([self._wanted(number) for number in touched])
        known = {n: np.frombuffer(piece, self.dtype) for n, piece in zip(touched, content, strict=True)}
        return [self._cut(known, *span) for span in spans]

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        return self._pieces.load_ahead([self._wanted(number) for number in self._touched(spans)])

    def _cut(self, known: Mapping[int, Numbers], begin: int, count: int) -> Numbers:
        length = self._piece_length
        parts = [
            known[n][max(0, begin - n * length) : begin + count - n * length]
            for n in self._of((begin, count))
        ]
        return parts[0] if len(parts) == 1 else np.concatenate(parts)

    def _touched(self, spans: Sequence[Span]) -> list[int]:
        """Indices of the pieces that these spans need, without duplicates."""
        for begin, count in spans:
            if not (begin >= 0 and count > 0 and begin + count <= self.length):
                raise _invalid(
                    f"elements {begin} to {begin + count} are outside an array of length {self.length}"
                )
        return list(dict.fromkeys(number for span in spans for number in self._of(span)))

    def _of(self, span: Span) -> range:
        begin, count = span
        return range(begin // self._piece_length, (begin + count - 1) // self._piece_length + 1)

    def _wanted(self, number: int) -> Wanted:
        count = min(self._piece_length, self.length - number * self._piece_length)
        return Wanted(self._hashes[number], count * self.dtype.itemsize)


class _Streamed(_Delivered):
    """An endless array of tokens, whose pieces are numbered blocks of whole rows."""

    def __init__(self, index: Index, row_tokens: int, pieces: Pieces) -> None:
        rows, kind = index.get("rowsPerBlock"), index.get("type")
        max_rows = max(2, _MAX_BLOCK_TOKENS // row_tokens)
        if not (isinstance(rows, int) and 0 < rows <= max_rows and kind in ("u16", "u32")):
            raise _invalid("the blocks of the streamed text have an invalid size or type")
        array = {"length": 2**62, "type": kind, "pieceLength": rows * row_tokens, "pieces": []}
        super().__init__(array, pieces)

    def load_ahead(self, spans: Sequence[Span]) -> bool:
        """Prefetches only one batch and one more block: the host's cache must hold that for all islands."""
        touched = self._touched(spans)
        self._pieces.load_ahead([self._wanted(number) for number in (*touched, touched[-1] + 1)])
        return False

    def _wanted(self, number: int) -> Wanted:
        return Wanted(f"{BLOCKS}{number}", self._piece_length * self.dtype.itemsize)


def _numbers_of(index: Index, pieces: Pieces) -> _Delivered:
    numbers = _Delivered(index["rows" if index["kind"] == "examples" else "tokens"], pieces)
    if numbers.length == 0:
        raise _invalid("they are empty")
    return numbers


def _starts(index: Index, pieces: Pieces) -> Indices:
    """Document offsets are loaded completely: 8 bytes per document."""
    documents = _Delivered(index["documents"], pieces)
    return documents.read([(0, documents.length)])[0].astype(np.int64)


def _example_size(index: Index) -> int:
    """Elements per row: the features, then the class or the regression targets."""
    return math.prod(index["shape"]) + (index["outputs"] if index["numeric"] else 1)


def _packer(index: Index, rows: int, context: int, pairs: bool) -> Callable[[Sequence[Numbers]], Batch]:
    if index["kind"] != "examples":
        return partial(_pack_tokens, count=rows, context=context, pairs=pairs)
    return partial(_pack_examples, index=index, count=rows)


def _pack_tokens(rows: Sequence[Numbers], count: int, context: int, pairs: bool) -> Batch:
    """Moves the mask bit of 16-bit tokens to bit 31."""
    if rows[0].dtype.itemsize == 2:
        rows = [(row & 0x7FFF) + (row >> 15) * np.uint32(MASKED) for row in rows]
    return (pack_pairs if pairs else pack_text)(rows, count, context)


def _pack_examples(rows: Sequence[Numbers], index: Index, count: int) -> Batch:
    """Pads an incomplete last batch with masked rows of zeros."""
    table = np.stack(rows)
    size, numeric = math.prod(index["shape"]), index["numeric"]
    inputs = np.zeros((count, size), np.float32)
    inputs[: len(rows)] = _scaled(table[:, :size], index["scaling"])
    targets = np.zeros((count, index["outputs"]) if numeric else count, np.float32 if numeric else np.int64)
    targets[: len(rows)] = table[:, size:] if numeric else table[:, size]
    weights = (np.arange(count) < len(rows)).astype(np.float32)
    return Batch(inputs.reshape(count, *index["shape"]), targets, weights)


def _scaled(features: Numbers, scaling: Mapping[str, Sequence[float]] | None) -> Numbers:
    """Scales pixels as (x / 255 − mean) / deviation, per channel."""
    if scaling is None:
        return features
    each = features.shape[1] // len(scaling["mean"])
    mean, deviation = (np.repeat(scaling[key], each) for key in ("mean", "deviation"))
    scaled: Numbers = (features.astype(np.float32) / np.float32(255) - mean) / deviation
    return scaled


def _ask(port: DataPort, part: str) -> Index:
    try:
        index = json.loads(port.ask(part, _MAX_INDEX_BYTES))
        if index["kind"] == "stream" and part == "training":
            return index  # type: ignore[no-any-return]
        arrays = [index["rows"]] if index["kind"] == "examples" else [index["tokens"], index["documents"]]
        wrong = next((array for array in arrays if array is not None and not _is_consistent(array)), None)
        if index["kind"] == "examples" and index["rows"]["length"] % _example_size(index):
            wrong = index["rows"]
    except (ValueError, KeyError, TypeError) as error:
        raise _invalid(f"the index of the {part} data is malformed ({error})") from error
    if wrong is not None:
        raise _invalid(f"an array of the {part} data does not match its pieces")
    return index  # type: ignore[no-any-return]


def _is_consistent(array: Mapping[str, Any]) -> bool:
    length, piece_length = array["length"], array["pieceLength"]
    return (
        0 < piece_length * np.dtype(_TYPES[array["type"]]).itemsize <= PIECE_BYTES
        and len(array["pieces"]) == math.ceil(length / piece_length)
        and all(_HASH.fullmatch(piece) for piece in array["pieces"])
    )


def _invalid(what: str) -> HelioError:
    return HelioError(
        "HELIO-4009",
        f"The data from the host are invalid: {what}.",
        "Ask the host, or join with files of your own: --data ./my-texts.",
    )
