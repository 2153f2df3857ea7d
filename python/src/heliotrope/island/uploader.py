"""Uploads updates. Parameters are copied between two steps; encoding and sending overlap with training."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from heliotrope.codecs.coders import CODERS
from heliotrope.codecs.numbers import join_numbers
from heliotrope.connection import CoordinatorConnection
from heliotrope.island.background import Background
from heliotrope.island.outbox import Outbox, Outgoing
from heliotrope.island.owners import Owners
from heliotrope.island.partition import Slice
from heliotrope.island.secure_aggregation import Hiding
from heliotrope.island.slice_owner import Encoded
from heliotrope.island.slice_requests import SliceRequests, all_of
from heliotrope.island.sliced_upload import SlicedUpload
from heliotrope.island.state import Contribute, Message
from heliotrope.island.trainer_port import TrainerPort
from heliotrope.protocol.hashes import content_hash
from heliotrope.protocol.identity import Identity, update_text
from heliotrope.protocol.manifest import Fragment
from heliotrope.protocol.slices import UploadUrls

# Sends an update in frames, starting at the given byte offset.
Upload = Callable[[Outgoing, int], Coroutine[Any, Any, None]]
# Called before each new update is encoded. Returns how to mask it, or raises if it must not leave the site.
Release = Callable[[Contribute], Coroutine[Any, Any, Hiding | None]]

_ENCODING_INTERVAL_S = 1.0


class Uploader:
    """The owners encode an update's slices, which travel by URL or, without `slices`, joined in frames."""

    def __init__(
        self,
        trainer: TrainerPort,
        identity: Identity,
        background: Background,
        upload: Upload,
        release: Release | None = None,
        say: Callable[[str], None] = lambda _: None,
    ) -> None:
        self._trainer = trainer
        self._identity = identity
        self._background = background
        self._upload = upload
        self._release = release
        self._say = say
        self._connection: CoordinatorConnection | None = None
        # The manifest on the current connection.
        self._manifest: Message = {}
        self._copying: dict[int, asyncio.Future[None] | None] = {}
        self._packing: dict[int, asyncio.Future[Any]] = {}
        self._sliced: dict[int, SlicedUpload] = {}
        # The fragments whose sliced upload began on an earlier connection.
        self._interrupted: set[int] = set()
        # The request that is being answered, and the tasks that report that an update is being prepared.
        self._pull: Message = {}
        self._reports: dict[int, asyncio.Task[None]] = {}
        self.outbox = Outbox()

    def begin(
        self,
        run: str,
        layout: Sequence[Fragment],
        exchange: Owners,
        carries_over: bool,
        connection: CoordinatorConnection | None = None,
    ) -> None:
        """Without a `connection`, updates travel only through `upload`."""
        self._run, self._layout, self._owners, self._connection = run, layout, exchange, connection
        # With carry-over, carried work is measured from the latest snapshot, so every request needs a new
        # upload.
        self._sends_again = carries_over
        if connection is not None:
            self._requests = SliceRequests(connection, exchange, "put")
            connection.on_upload_urls = self._offered

    def welcomed(self, welcome: Message) -> None:
        self._manifest = welcome["manifest"]
        self.outbox.welcomed(welcome["beginnings"])

    def disconnected(self) -> None:
        for task in self._reports.values():
            task.cancel()
        self._reports.clear()
        for upload in self._sliced.values():
            upload.stop()
        self._interrupted = set(self._sliced)

    def forget_interrupted(self, fragment: int) -> None:
        """A new version has arrived, so an interrupted upload is out of date."""
        self._interrupted.discard(fragment)

    @contextmanager
    def answering(self, pull: Message) -> Iterator[None]:
        """Tell the host that the island is not late, from now until the update is encoded."""
        fragment, self._pull = pull["fragment"], pull
        if fragment not in self._reports or self._reports[fragment].done():
            self._reports[fragment] = asyncio.ensure_future(self._report_encoding(fragment))
        try:
            yield
        finally:
            self._pull = {}

    async def encoded(self, fragment: int) -> None:
        """Wait until the fragment's last update is encoded."""
        if fragment in self._packing:
            await asyncio.wait([self._packing[fragment]])

    async def read(self, fragment: int) -> None:
        """Snapshot a fragment, after its previous snapshot has been encoded."""
        await self.encoded(fragment)
        self._copying[fragment] = await self._trainer.read(fragment, self._owners.first.snapshots[fragment])

    async def contribute(self, asked: Contribute, place: int) -> None:
        """Upload a fragment, or resume its interrupted upload. Returns as soon as training can continue."""
        fragment = asked.fragment
        if (self.outbox.is_leaving(asked) and not self._sends_again) or self._resume(asked):
            return
        if fragment in self._sliced:
            self._sliced.pop(fragment).stop()
        await (self.encoded(fragment) if asked.was_read else self.read(fragment))
        hiding = None if self._release is None else await self._release(asked)
        form, codec = (
            self._owners.first.exchange.encoding(self._preferred_codec())
            if hiding is None
            else ("masked", "f32")
        )
        header = {**_work_of(asked), "form": form, "codec": codec}
        encoded = await self._encode(asked, place, hiding, codec)
        if self._connection is not None and "sliceElements" in self._manifest:
            self._packing[fragment] = packing = asyncio.ensure_future(all_of(encoded))
            self._background.start(_checked(packing))
            return self._send_slices(
                asked, SlicedUpload(self._connection, self._owners, self._requests, header, encoded)
            )
        self._packing[fragment] = joining = asyncio.ensure_future(self._joined(header, encoded, hiding))

        async def send() -> None:
            outgoing = await joining
            self.outbox.keep(outgoing)
            await self._upload(outgoing, 0)

        self._background.start(self.outbox.leave(asked, send()))

    def _resume(self, asked: Contribute) -> bool:
        """Continue an upload that a lost connection interrupted, if it answers this request."""
        if (frames := self.outbox.under_way(asked)) is not None:
            self._background.start(self.outbox.leave(asked, self._upload(*frames)))
            return True
        was_interrupted = asked.fragment in self._interrupted and "sliceElements" in self._manifest
        self._interrupted.discard(asked.fragment)
        if not was_interrupted or not _work_of(asked).items() <= self._sliced[asked.fragment].header.items():
            return False
        self._send_slices(asked, self._sliced[asked.fragment].resumed())
        return True

    def _preferred_codec(self) -> str | None:
        """The codec that the request names, if the run allows it."""
        codec: str | None = self._pull.get("thin", {}).get("codec")
        is_dense = self._owners.first.exchange.encoding()[1] in CODERS
        return codec if is_dense and codec in self._manifest.get("thriftyCodecs", ()) else None

    async def _encode(
        self, asked: Contribute, place: int, hiding: Hiding | None, codec: str
    ) -> list[asyncio.Future[Encoded]]:
        """Fix the update's base, which the next effect may replace, and start to encode its slices."""
        fragment = asked.fragment
        await self._owners.each(fragment, "begin_update", fragment, asked.round, None if hiding else codec)
        copying, hashes = self._copying.pop(fragment, None), "sliceElements" in self._manifest

        async def encode(part: Slice) -> Encoded:
            if copying is not None:
                await copying
            encoded: Encoded = await self._owners.call(part.owner, "encode", part, place, hiding, hashes)
            if encoded.warning is not None:
                self._say(encoded.warning)
            return encoded

        return [asyncio.ensure_future(encode(part)) for part in self._owners.partition.slices[fragment]]

    def _send_slices(self, asked: Contribute, upload: SlicedUpload) -> None:
        self._sliced[asked.fragment] = upload
        sending = upload.send(lambda hash_: self._signature(upload.header, hash_))
        self._background.start(self.outbox.leave(asked, sending))

    def _offered(self, message: UploadUrls) -> None:
        for upload in self._sliced.values():
            if upload.name == message["upload"]:
                upload.offered(message)

    async def _joined(
        self, header: Message, encoded: Sequence[asyncio.Future[Encoded]], hiding: Hiding | None
    ) -> Outgoing:
        await all_of(encoded)
        fragment, in_codecs = header["fragment"], self._background.in_codecs
        payloads = await all_of(self._owners.each_slice(fragment, "take_payload"))
        sizes = [part.elements for part in self._owners.partition.slices[fragment]]
        payload = (
            payloads[0]
            if len(sizes) == 1
            else await in_codecs(join_numbers, header["codec"], payloads, sizes)
        )
        hash_ = await in_codecs(content_hash, payload.data)
        content = {"kind": "contribution", **header, "signature": self._signature(header, hash_)}
        return Outgoing(
            content, payload.data, hash_, None if hiding is None else {**hiding.shares, "hash": hash_}
        )

    def _signature(self, header: Message, hash_: str) -> str:
        return self._identity.sign(update_text(self._run, header, hash_))

    async def _report_encoding(self, fragment: int) -> None:
        while self._connection is not None and (
            self._pull.get("fragment") == fragment
            or (fragment in self._packing and not self._packing[fragment].done())
        ):
            self._connection.send({"kind": "encoding", "fragment": fragment})
            await asyncio.sleep(_ENCODING_INTERVAL_S)


def _work_of(asked: Contribute) -> dict[str, int]:
    return {name: getattr(asked, name) for name in ("fragment", "version", "round", "steps", "tokens")}


async def _checked(work: asyncio.Future[Any]) -> None:
    await work
