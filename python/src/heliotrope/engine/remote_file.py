"""A file whose bytes Node computes on request, so that converted or merged weights need no copy on disk."""

from __future__ import annotations

import io
from typing import Any, Literal

from heliotrope.engine.channel import Channel

_MAX_READ_BYTES = 2**23


class RemoteFile(io.RawIOBase):
    """Usable during one request. Each read is a reply `{read: [begin, end]}`, which Node answers."""

    def __init__(self, channel: Channel) -> None:
        self._channel = channel
        self._position = 0

    def open(self, _mode: Literal["rb"], /) -> io.BufferedReader:
        return io.BufferedReader(self)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._position = offset + {io.SEEK_SET: 0, io.SEEK_CUR: self._position}[whence]
        return self._position

    def readinto(self, buffer: Any) -> int:
        end = self._position + min(len(buffer), _MAX_READ_BYTES)
        self._channel.send({"isReply": True, "read": [self._position, end]})
        _, data = self._channel.receive(on_pause=lambda: None)
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)
