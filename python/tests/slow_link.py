"""A bandwidth-limited TCP proxy, so that a test can act in the middle of a transfer."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from tests.hosts import HANG_TIMEOUT_S

_PIECE_S = 0.05


class SlowLink:
    """Listens on its own port and limits the upload rate."""

    def __init__(self, port: int, bytes_per_s: int) -> None:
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
        down, on = await asyncio.open_connection("127.0.0.1", self._to)
        await asyncio.gather(self._carry(up, on, slowly=True), self._carry(down, back, slowly=False))

    async def _carry(self, source: asyncio.StreamReader, to: asyncio.StreamWriter, *, slowly: bool) -> None:
        with suppress(OSError):
            while piece := await source.read(self._piece if slowly else 65_536):
                to.write(piece)
                await to.drain()
                if slowly and len(piece) == self._piece:
                    self._full_s = time.monotonic()
                    await asyncio.sleep(_PIECE_S)
        to.close()


@contextmanager
def slow_link(port: int, bytes_per_s: int) -> Iterator[SlowLink]:
    road = SlowLink(port, bytes_per_s)
    try:
        yield road
    finally:
        road.close()
