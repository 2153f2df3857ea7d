"""A bandwidth-limited TCP proxy, so that a test can act in the middle of a transfer, or cut it."""

from __future__ import annotations

import asyncio
import re
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from tests.hosts import HANG_TIMEOUT_S

_PIECE_S = 0.05


class SlowLink:
    """Listens on its own port and limits the upload rate."""

    def __init__(self, port: int, bytes_per_s: int, cuts: Sequence[tuple[bytes, int]] = ()) -> None:
        """Each of `cuts` in turn closes all connections: after a request with this pattern, once its
        connection has carried this many more bytes."""
        self.cuts = list(cuts)
        # Like a reverse proxy with a limit on request bodies.
        self.refuses_uploads = False
        self.refused = 0
        self._writers: list[asyncio.StreamWriter] = []
        # The connections that the next cut applies to, and the bytes that each has left.
        self._left_bytes: dict[object, int] = {}
        self._to = port
        self._piece = max(1, int(bytes_per_s * _PIECE_S))
        self._ready = threading.Event()
        self._loop = asyncio.new_event_loop()
        # When a full buffer was last forwarded, which means that a transfer is in progress.
        self._full_s = 0.0
        self.port = 0
        threading.Thread(target=self._serve, daemon=True).start()
        self._ready.wait(10)

    def until_transfer(self, within_s: float = HANG_TIMEOUT_S) -> None:
        """Waits until the middle of a transfer."""
        begun_s = time.monotonic()
        while self._full_s < begun_s:
            assert time.monotonic() < begun_s + within_s, "nothing was transferred"
            time.sleep(0.01)

    def close(self) -> None:
        self._loop.call_soon_threadsafe(self._loop.stop)

    def _serve(self) -> None:
        async def serve() -> None:
            server = await asyncio.start_server(self._connected, "127.0.0.1", 0)
            self.port = server.sockets[0].getsockname()[1]
            self._ready.set()

        self._loop.create_task(serve())
        self._loop.run_forever()

    async def _connected(self, up: asyncio.StreamReader, back: asyncio.StreamWriter) -> None:
        first = await up.read(4) if self.refuses_uploads else b""
        if first == b"PUT ":
            self.refused += 1
            back.write(b"HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")
            with suppress(OSError):
                await up.read()
            return back.close()
        down, on = await asyncio.open_connection("127.0.0.1", self._to)
        on.write(first)
        self._writers += (on, back)
        await asyncio.gather(
            self._carry(up, on, back, slowly=True), self._carry(down, back, back, slowly=False)
        )

    async def _carry(
        self, source: asyncio.StreamReader, to: asyncio.StreamWriter, client: object, *, slowly: bool
    ) -> None:
        with suppress(OSError):
            while piece := await source.read(self._piece if slowly else 65_536):
                self._cut_if_due(client, piece)
                to.write(piece)
                await to.drain()
                if slowly and len(piece) == self._piece:
                    self._full_s = time.monotonic()
                    await asyncio.sleep(_PIECE_S)
        to.close()

    def _cut_if_due(self, client: object, piece: bytes) -> None:
        if self.cuts and re.match(self.cuts[0][0], piece):
            self._left_bytes.setdefault(client, self.cuts[0][1])
        if client not in self._left_bytes:
            return
        self._left_bytes[client] -= len(piece)
        if self._left_bytes[client] < 0:
            self._left_bytes.clear()
            del self.cuts[0]
            while self._writers:
                self._writers.pop().transport.abort()
            raise ConnectionResetError


@contextmanager
def slow_link(port: int, bytes_per_s: int, cuts: Sequence[tuple[bytes, int]] = ()) -> Iterator[SlowLink]:
    road = SlowLink(port, bytes_per_s, cuts)
    try:
        yield road
    finally:
        road.close()
