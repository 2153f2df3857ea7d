"""Frames between Python and Node: a JSON header and a binary payload (`src/ml/pytorch/frames.ts`)."""

from __future__ import annotations

import json
import struct
from collections.abc import Callable, Mapping
from typing import Any

_PREFIX = struct.Struct("<II")

Header = Mapping[str, Any]
Frame = tuple[Header, bytearray]


def frame_head(header: Header, payload_bytes: int) -> bytes:
    """The bytes that precede a frame's payload."""
    text = json.dumps(header).encode()
    return _PREFIX.pack(len(text), payload_bytes) + text


def read_frame(read_into: Callable[[memoryview], int | None]) -> Frame:
    """Raises EOFError at the end of the stream."""

    def read(count: int) -> bytearray:
        data = bytearray(count)
        rest = memoryview(data)
        while len(rest) > 0:
            if not (received := read_into(rest)):
                raise EOFError
            rest = rest[received:]
        return data

    header_bytes, payload_bytes = _PREFIX.unpack(read(_PREFIX.size))
    return json.loads(read(header_bytes)), read(payload_bytes)
