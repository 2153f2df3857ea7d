"""Receives global versions in the background: the owners download and decode their slices as they appear.

The state machine learns of a version once it is complete, so the model never holds a part of a merge. Later
messages wait until then, as they do behind the frames of a transfer.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import numpy as np

from heliotrope.codecs.coders import CODERS
from heliotrope.codecs.numbers import cut_numbers
from heliotrope.connection import CoordinatorConnection, Download, Received
from heliotrope.connection.slice_client import RequestFailure
from heliotrope.island.background import Background
from heliotrope.island.owners import Owners
from heliotrope.island.slice_requests import SliceRequests, TransferError, all_of, unless
from heliotrope.island.state import Global, Message
from heliotrope.island.transition import malformed


@dataclass(frozen=True, slots=True)
class Arrived:
    """The owners have decoded the transfer with this header."""

    content: Message


class Downloader:
    """One transfer at a time."""

    def __init__(self, connection: CoordinatorConnection, owners: Owners, background: Background) -> None:
        self._connection = connection
        self._owners = owners
        self._background = background
        self._requests = SliceRequests(connection, owners, "fetch")
        self._arrived: Arrived | None = None
        self.is_busy = False

    def start(
        self, item: Received | Download, content: Global, begin: Callable[[Global], Awaitable[None]]
    ) -> None:
        """`begin` prepares the owners for the version."""
        is_cut = isinstance(item, Download) or len(self._owners.partition.slices[content.fragment]) > 1
        if is_cut and content.codec not in CODERS:
            raise malformed(f"sent a sliced fragment in {content.codec}, which needs whole fragments")

        async def receive() -> None:
            await begin(content)
            if isinstance(item, Received):
                await self._decode(item, content)
            if isinstance(item, Received) or await self._download(item, content):
                self._arrived = Arrived(item.content)
            self.is_busy = False
            self._connection.wake()

        self.is_busy = True
        self._background.start(receive())

    def take(self) -> Arrived | None:
        arrived, self._arrived = self._arrived, None
        return arrived

    async def _decode(self, item: Received, content: Global) -> None:
        """Distribute a whole payload, from a connection without slices."""
        assert isinstance(item.payload, memoryview)
        parts, payload = (
            self._owners.partition.slices[content.fragment],
            np.frombuffer(item.payload, np.uint8),
        )
        if len(parts) == 1:
            await self._owners.call(parts[0].owner, "decode", parts[0], payload)
            return
        codec = "f32" if content.form == "parameters" else content.codec
        # As many slices at a time as there are owners, so that few are copied at once.
        step = len(self._owners.partition.owners()) + 1
        for first in range(0, len(parts), step):
            await all_of(
                self._owners.call(
                    part.owner,
                    "decode",
                    part,
                    cut_numbers(codec, payload, parts[-1].stop, part.start, part.stop),
                )
                for part in parts[first : first + step]
            )

    async def _download(self, download: Download, content: Global) -> bool:
        """Returns False if the connection is lost. The coordinator then sends the version again."""
        parts, before_s = self._owners.partition.slices[content.fragment], self._requests.busy_s
        numbers: set[int] = set()

        async def fetch() -> int:
            ready = await download.slices.get()
            if ready["slice"] >= len(parts) or ready["slice"] in numbers:
                raise malformed(f"announced slice {ready['slice']} twice, or in a fragment of {len(parts)}")
            numbers.add(ready["slice"])

            async def url(_: RequestFailure | None) -> str:
                return ready["url"]

            return int(await self._requests.request(parts[ready["slice"]], url, ready["hash"]))

        async def fetch_all() -> None:
            size_bytes = sum(await all_of(fetch() for _ in parts))
            self._connection.end_download(download, size_bytes, self._requests.busy_s - before_s)
            self._requests.succeeded()

        why = "closed"
        try:
            is_complete = await unless(download.lost, fetch_all())
        except TransferError as error:
            is_complete, why = False, self._requests.failed(error)
        await self._owners.each(content.fragment, "end_download", content.fragment)
        if not is_complete:
            self._connection.abandon(why)
        return is_complete
