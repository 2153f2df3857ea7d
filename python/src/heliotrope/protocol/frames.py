"""Binary frames for bulk data.

A frame is "HELI", a version byte, three zero bytes, the header length (uint32, little-endian), a JSON header,
and a piece of the payload. Large payloads span several frames, so that control messages can be interleaved.
"""

import json
import struct
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Annotated, Final, Literal, Protocol, TypedDict, cast

from heliotrope.errors import HelioError
from heliotrope.protocol.hashes import (
    HASH_PATTERN,
    PIECE_BYTES,
    SHORT_PIECE_BYTES,
    Bytes,
    PieceHasher,
)
from heliotrope.protocol.identity import SIGNATURE_PATTERN
from heliotrope.protocol.schema import Limits, Malformed, checker

_PREFIX: Final = struct.Struct("<4sB3xI")
_MAGIC: Final = b"HELI"
_FRAME_VERSION: Final = 2
_MAX_HEADER_BYTES: Final = 4_096

MAX_FRAME_BYTES: Final = _PREFIX.size + _MAX_HEADER_BYTES + PIECE_BYTES
"""Largest frame that a peer may send."""

MAX_PARTIAL_TRANSFERS: Final = 8
"""Maximum number of resumable partial transfers that a message can list."""

_CODEC_PATTERN: Final = (
    r"(top-1/([2-9]|[1-9][0-9]{1,2}|[1-3][0-9]{3}|40[0-8][0-9]|409[0-6])\+"
    r"|low-rank-([1-9]|[1-9][0-9]|1[0-9]{2}|2[0-4][0-9]|25[0-6])\+)?(f32|f16|bf16|int8|int4|e3m0|int2|sign)"
)

Counter = Annotated[int, Limits(0)]
Hash = Annotated[str, Limits(pattern=HASH_PATTERN)]
Signature = Annotated[str, Limits(pattern=SIGNATURE_PATTERN)]
Form = Literal["parameters", "update"]
Codec = Annotated[str, Limits(pattern=_CODEC_PATTERN)]


class Contribution(TypedDict):
    """Island → coordinator: an update for a fragment, with the work done since `version` was received."""

    kind: Literal["contribution"]
    fragment: Counter
    version: Counter
    round: Counter
    steps: Counter
    tokens: Counter
    form: Literal["parameters", "update", "masked"]
    codec: Codec
    signature: Signature


class Merged(TypedDict):
    """Coordinator → island: the result of a merge. `runStep` is the run's step at that merge."""

    kind: Literal["merged"]
    fragment: Counter
    version: Counter
    runStep: Counter
    form: Form
    codec: Codec


class Global(TypedDict):
    """Coordinator → island: a fragment's current global parameters, in float32."""

    kind: Literal["global"]
    fragment: Counter
    version: Counter
    runStep: Counter


class Preparation(TypedDict):
    """Coordinator → island: the run's preprocessing settings, such as the tokenizer, as JSON."""

    kind: Literal["preparation"]


class Base(TypedDict):
    """Coordinator → island: the frozen base weights for LoRA, as a safetensors file."""

    kind: Literal["base"]


Content = Contribution | Merged | Global | Preparation | Base


class _Header(TypedDict):
    content: Content
    totalBytes: Annotated[int, Limits(0, 2**43)]
    offset: Counter
    hash: Hash


class Sink(Protocol):
    """Destination in which a payload is assembled."""

    @property
    def payload(self) -> memoryview | Path: ...

    def put(self, piece: memoryview, offset: int) -> None: ...

    def verified(self, hash: str) -> None:
        """Called when the complete payload matches its hash."""


class MemorySink:
    """A sink in memory."""

    def __init__(self, total_bytes: int) -> None:
        self.payload = memoryview(bytearray(total_bytes))

    def put(self, piece: memoryview, offset: int) -> None:
        self.payload[offset : offset + len(piece)] = piece

    def verified(self, hash: str) -> None:
        pass


@dataclass(slots=True)
class PartialTransfer:
    """The part of a payload that arrived before the connection broke (possibly all of it)."""

    hash: str
    total_bytes: int
    sink: Sink
    received_bytes: int = 0
    # Kept so that a resumed transfer need not hash its earlier bytes again.
    hasher: PieceHasher = field(default_factory=PieceHasher)


@dataclass(frozen=True, slots=True)
class Transfer:
    """A complete payload whose hash has been verified."""

    content: Content
    payload: memoryview | Path
    hash: str


def encode_frames(content: Content, payload: Bytes, hash: str, from_bytes: int = 0) -> Iterator[bytes]:
    """Split a payload into frames. `from_bytes` is the resume offset: a piece boundary, or the full size."""
    whole = memoryview(payload).cast("B")
    for offset in range(from_bytes, max(len(whole), from_bytes + 1), PIECE_BYTES):
        header = {"content": content, "totalBytes": len(whole), "offset": offset, "hash": hash}
        text = json.dumps(header, ensure_ascii=False, separators=(",", ":")).encode()
        yield b"".join(
            (_PREFIX.pack(_MAGIC, _FRAME_VERSION, len(text)), text, whole[offset : offset + PIECE_BYTES])
        )


class FrameAssembler:
    """Reassembles the frames of one connection: one transfer at a time, with a size limit."""

    def __init__(
        self,
        most_bytes: Callable[[Content], int],
        sink: Callable[[Content, int], Sink] = lambda _, total_bytes: MemorySink(total_bytes),
        before: Sequence[PartialTransfer] = (),
        cached_base: Callable[[str], PartialTransfer | None] = lambda _: None,
    ) -> None:
        """`most_bytes` returns a payload's size limit.

        `before` holds partial transfers of earlier connections. `cached_base` finds a base model that the
        sender has skipped.
        """
        self._max_bytes = most_bytes
        self._sink = sink
        self._before = tuple(before)
        self._cached_base = cached_base
        self._open: tuple[Content, PartialTransfer] | None = None

    @property
    def beginnings(self) -> tuple[PartialTransfer, ...]:
        """Partial transfers that the next connection can resume, newest last."""
        begun = () if self._open is None or self._open[1].received_bytes == 0 else (self._open[1],)
        return (*self._before, *begun)[-MAX_PARTIAL_TRANSFERS:]

    def skips_base(self, frame: bytes) -> bool:
        """Whether the frame stands for a cached base model, which `accept` then takes long to verify."""
        return self._open is None and _is_skipped_base(_read_frame(frame)[0])

    def accept(self, frame: bytes) -> Transfer | None:
        """Add a frame. Returns the transfer if this frame completes it.

        Raises HELIO-4004 for a malformed, oversized, out-of-order or corrupt frame.
        """
        header, piece = _read_frame(frame)
        if self._open is None:
            self._open = header["content"], self._begin(header)
        content, begun = self._open
        offset = begun.received_bytes
        if (header["hash"], header["offset"], header["totalBytes"]) != (
            begun.hash,
            offset,
            begun.total_bytes,
        ):
            raise _damaged(
                f"piece at {header['offset']} of {header['hash'][:8]} came "
                f"where byte {offset} of {begun.hash[:8]} belongs"
            )
        end = offset + len(piece)
        if end > begun.total_bytes:
            raise _damaged("it is longer than its header says")
        whole_end = min(begun.total_bytes, offset - offset % PIECE_BYTES + PIECE_BYTES)
        if end > whole_end:
            raise _damaged(f"it has {len(piece)} bytes, which cross a piece boundary")
        if end != whole_end and (len(piece) == 0 or len(piece) % SHORT_PIECE_BYTES != 0):
            raise _damaged(f"it has {len(piece)} bytes and is not the last one")
        if len(piece) > 0:
            begun.sink.put(piece, offset)
            begun.hasher.add(piece)
        begun.received_bytes = end
        if end < begun.total_bytes:
            return None
        self._open = None
        if begun.hasher.end() != begun.hash:
            raise _damaged("its payload does not match its hash")
        begun.sink.verified(begun.hash)
        if content["kind"] == "merged":
            # Joining is complete, so the partial transfers are no longer needed.
            self._before = ()
        elif content["kind"] == "base" and end > 0:
            # Base weights are large and constant. Keep them in case the connection breaks again.
            self._before = (*self._before, begun)
        return Transfer(content, begun.sink.payload, begun.hash)

    def _begin(self, header: _Header) -> PartialTransfer:
        content, total_bytes, name = header["content"], header["totalBytes"], header["hash"]
        most_bytes = self._max_bytes(content)
        if total_bytes > most_bytes:
            raise _damaged(f"it announces {total_bytes} bytes and at most {most_bytes} are expected")
        known = next((each for each in self._before if each.hash == name), None)
        self._before = tuple(each for each in self._before if each is not known)
        if _is_skipped_base(header) and (known is None or known.received_bytes < total_bytes):
            known = self._cached_base(name)
        if header["offset"] > 0 and known is not None:
            return known
        try:
            return PartialTransfer(name, total_bytes, self._sink(content, total_bytes))
        except MemoryError:
            raise _damaged(f"there is no memory for its {total_bytes} bytes") from None


def _is_skipped_base(header: _Header) -> bool:
    return header["content"]["kind"] == "base" and 0 < header["offset"] == header["totalBytes"]


def _read_frame(frame: bytes) -> tuple[_Header, memoryview]:
    if not _PREFIX.size <= len(frame) <= MAX_FRAME_BYTES:
        raise _damaged(f"it has {len(frame)} bytes")
    magic, version, header_bytes = _PREFIX.unpack_from(frame)
    if magic != _MAGIC:
        raise _damaged('it does not begin with "HELI"')
    if version != _FRAME_VERSION:
        raise _damaged(f"it has version {version}, not {_FRAME_VERSION}")
    begin = _PREFIX.size + header_bytes
    if header_bytes > _MAX_HEADER_BYTES or begin > len(frame):
        raise _damaged(f"its header of {header_bytes} bytes does not fit")
    try:
        header = checker(_Header)(json.loads(frame[_PREFIX.size : begin].decode()))
    except Malformed as fault:
        raise _damaged(f"its header is wrong at {fault}") from None
    except ValueError, RecursionError:
        raise _damaged("its header is not JSON") from None
    return cast(_Header, header), memoryview(frame)[begin:]


def _damaged(detail: str) -> HelioError:
    return HelioError(
        "HELIO-4004",
        f"A frame is damaged: {detail}.",
        "The connection is closed; the island reconnects automatically.",
    )
