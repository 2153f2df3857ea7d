"""Uploads one update slice by slice, each as soon as its owner has encoded it."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Callable, Sequence
from typing import cast

from heliotrope.connection import CoordinatorConnection
from heliotrope.connection.slice_client import RequestFailure
from heliotrope.island.owners import Owners
from heliotrope.island.partition import Slice
from heliotrope.island.slice_owner import Encoded
from heliotrope.island.slice_requests import EXPIRED, SliceRequests, TransferError, all_of, unless
from heliotrope.island.state import Message
from heliotrope.island.transition import malformed
from heliotrope.protocol.slices import UploadBegin, UploadUrls, slices_hash

_URLS_TIMEOUT_S = 120.0
_CANCELLED = 410


class SlicedUpload:
    """One attempt, on one connection. :meth:`resumed` continues it on the next."""

    def __init__(
        self,
        connection: CoordinatorConnection,
        owners: Owners,
        requests: SliceRequests,
        header: Message,
        encoded: Sequence[asyncio.Future[Encoded]],
        name: str | None = None,
    ) -> None:
        """`header` has the fields that the island signs."""
        self._connection = connection
        self._owners = owners
        self._requests = requests
        self._encoded = encoded
        self._urls: Sequence[str | None] = ()
        self._has_urls = asyncio.Event()
        self._stopped = asyncio.Event()
        self.header = header
        self.name = name or secrets.token_urlsafe(12)

    def resumed(self) -> SlicedUpload:
        return SlicedUpload(
            self._connection, self._owners, self._requests, self.header, self._encoded, self.name
        )

    def offered(self, message: UploadUrls) -> None:
        if not message["urls"]:
            return self.stop()
        self._urls = message["urls"]
        self._has_urls.set()

    def stop(self) -> None:
        """Start no further request, and close the open ones."""
        if not self._stopped.is_set():
            self._stopped.set()
            self._owners.tell(self.header["fragment"], "end_upload", self.header["fragment"])

    async def send(self, sign: Callable[[str], str]) -> None:
        """Returns when the upload has finished, or was stopped. If it fails, the island reconnects."""
        try:
            await unless(self._stopped, self._send(sign))
        except TransferError as error:
            if not self._stopped.is_set():
                self._connection.reconnect(self._requests.failed(error))
        self.stop()

    async def _send(self, sign: Callable[[str], str]) -> None:
        before_s = self._requests.busy_s
        self._ask_for_urls()
        hashes = await all_of(map(self._send_slice, self._owners.partition.slices[self.header["fragment"]]))
        if self._stopped.is_set():
            return
        signature, busy_ms = sign(slices_hash(hashes)), round(1000 * (self._requests.busy_s - before_s))
        self._connection.send(
            {"kind": "upload-end", "upload": self.name, "signature": signature, "busyMs": busy_ms}
        )
        self._requests.succeeded()

    def _ask_for_urls(self) -> None:
        if not self._stopped.is_set():
            self._has_urls.clear()
            self._connection.send(
                cast(UploadBegin, {**self.header, "kind": "upload-begin", "upload": self.name})
            )

    async def _send_slice(self, part: Slice) -> str:
        # Encoding goes on if the upload stops, because the residual needs all slices.
        hash_ = (await asyncio.shield(self._encoded[part.number])).hash
        tried: str | None = None

        async def url(failure: RequestFailure | None) -> str | None:
            nonlocal tried
            if failure is not None and tried is not None:
                if failure.status == _CANCELLED and tried.startswith("/"):
                    self.stop()
                elif (
                    failure.status in EXPIRED and self._has_urls.is_set() and tried == self._urls[part.number]
                ):
                    self._ask_for_urls()
            tried = (await self._current_urls())[part.number]
            return None if self._stopped.is_set() else tried

        await self._requests.request(part, url)
        if tried is not None and not self._stopped.is_set():
            self._connection.send(
                {"kind": "upload-slice", "upload": self.name, "slice": part.number, "hash": hash_}
            )
        return hash_

    async def _current_urls(self) -> Sequence[str | None]:
        try:
            async with asyncio.timeout(_URLS_TIMEOUT_S):
                await self._has_urls.wait()
        except TimeoutError:
            raise TransferError(f"{self._connection.base_url}: it sent no URLs") from None
        if len(self._urls) != len(self._encoded):
            raise malformed(f"sent {len(self._urls)} URLs for {len(self._encoded)} slices")
        return self._urls
