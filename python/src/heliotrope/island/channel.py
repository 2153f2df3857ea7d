"""Starts the island in a Node process, and exchanges frames with it over its standard input and output."""

from __future__ import annotations

import contextlib
import queue
import subprocess
import threading
from collections.abc import Callable

from heliotrope import _platform
from heliotrope.frames import Header, frame_head, read_frame
from heliotrope.program.command import find_island, node_environment

# Timeout for a graceful exit, in which the island tells the host that it leaves.
_EXIT_TIMEOUT_S = 10.0


class Channel:
    def __init__(self, received: Callable[[Header, bytearray], None], ended: Callable[[], None]) -> None:
        """Both functions are called on the reading thread, after :meth:`listen`.

        :raises HelioError: HELIO-1006 if the island or Node is not installed
        """
        # Only the training process receives Ctrl-C; it then shuts the island down.
        self._process = subprocess.Popen(
            [*find_island(), "join", "--loop"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=node_environment(),
            **_platform.own_process_group(),
        )
        self._outgoing: queue.SimpleQueue[tuple[bytes, bytes | memoryview] | None] = queue.SimpleQueue()
        # The reading thread replies too, and must not wait for a full pipe while the island does.
        self._writer = threading.Thread(target=self._write, name="to island", daemon=True)
        self._reader = threading.Thread(target=self._read, args=(received, ended), name="island", daemon=True)

    def listen(self) -> None:
        self._writer.start()
        self._reader.start()

    def send(self, header: Header, payload: bytes | memoryview = b"") -> None:
        """Thread-safe, and does not block. `payload` must stay unchanged until the island has received it."""
        self._outgoing.put((frame_head(header, len(payload)), payload))

    def close(self) -> int:
        """Wait for the island to exit, and return its status."""
        self._outgoing.put(None)
        try:
            self._process.wait(_EXIT_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
        self._reader.join(_EXIT_TIMEOUT_S)
        return self._process.wait()

    def _write(self) -> None:
        # The reading thread reports an island that has gone.
        assert self._process.stdin is not None
        with contextlib.suppress(OSError), self._process.stdin as pipe:
            while (parts := self._outgoing.get()) is not None:
                pipe.writelines(parts)
                pipe.flush()
                # A payload may be the last reference to a large array.
                del parts

    def _read(self, received: Callable[[Header, bytearray], None], ended: Callable[[], None]) -> None:
        assert self._process.stdout is not None
        try:
            with contextlib.suppress(EOFError), self._process.stdout as pipe:
                while True:
                    received(*read_frame(pipe.readinto))  # type: ignore[attr-defined]
        finally:
            ended()
