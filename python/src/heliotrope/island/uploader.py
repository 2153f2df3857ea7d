"""Uploads updates. Parameters are copied between two steps; encoding and sending overlap with training."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

import numpy as np

from heliotrope.errors import HelioError
from heliotrope.exchange import FragmentExchange
from heliotrope.island.background import Background
from heliotrope.island.outbox import Outbox, Outgoing
from heliotrope.island.secure_aggregation import Hiding
from heliotrope.island.shared_memory import Floats
from heliotrope.island.state import Contribute
from heliotrope.island.trainer_port import TrainerPort
from heliotrope.protocol.hashes import Bytes, content_hash
from heliotrope.protocol.identity import Identity, update_text
from heliotrope.protocol.manifest import Fragment

# Sends an update, starting at the given byte offset.
Upload = Callable[[Outgoing, int], Coroutine[Any, Any, None]]
# Called before each new update is encoded. Returns how to mask it, or raises if it must not leave the site.
Release = Callable[[Contribute], Coroutine[Any, Any, Hiding | None]]


class Uploader:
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
        self._run = ""
        self._layout: Sequence[Fragment] = ()
        self._exchange: FragmentExchange | None = None
        self._copying: dict[int, asyncio.Future[None] | None] = {}
        self._packing: dict[int, asyncio.Future[Outgoing]] = {}
        self.outbox = Outbox()
        self._sends_again = False
        # The latest snapshot of each fragment's local parameters.
        self.own: list[Floats] = []

    def begin(
        self, run: str, layout: Sequence[Fragment], exchange: FragmentExchange, carries_over: bool
    ) -> None:
        self._run, self._layout, self._exchange = run, layout, exchange
        # With carry-over, carried work is measured from the latest snapshot, so every request needs a new
        # upload.
        self._sends_again = carries_over

    async def read(self, fragment: int) -> None:
        """Snapshot a fragment, after its previous snapshot has been encoded."""
        packing = self._packing.pop(fragment, None)
        if packing is not None:
            await asyncio.wait([packing])
        self._copying[fragment] = await self._trainer.read(fragment, self.own[fragment])

    async def contribute(self, asked: Contribute, place: int) -> None:
        """Upload a fragment, or resume its interrupted upload. Returns as soon as training can continue."""
        if self.outbox.is_leaving(asked) and not self._sends_again:
            return
        before = self.outbox.under_way(asked)
        if before is not None:
            return self._background.start(self.outbox.leave(asked, self._upload(*before)))
        if not asked.was_read:
            await self.read(asked.fragment)
        hiding = None if self._release is None else await self._release(asked)
        packing = asyncio.ensure_future(self._packed(asked, place, hiding))
        self._packing[asked.fragment] = packing

        async def send() -> None:
            outgoing = await packing
            self.outbox.keep(outgoing)
            await self._upload(outgoing, 0)

        self._background.start(self.outbox.leave(asked, send()))

    async def _packed(self, asked: Contribute, place: int, hiding: Hiding | None) -> Outgoing:
        copying = self._copying.pop(asked.fragment, None)
        if copying is not None:
            await copying
        return await self._background.in_codecs(self._pack, asked, self.own[asked.fragment], place, hiding)

    def _pack(self, asked: Contribute, own: Floats, place: int, hiding: Hiding | None) -> Outgoing:
        _require_finite(own, self._layout[asked.fragment], place)
        assert self._exchange is not None
        payload: Bytes
        if hiding is None:
            encoded = self._exchange.contribute(asked.fragment, own, asked.round)
            form, codec, payload = str(encoded.form), encoded.codec, encoded.payload
        else:
            delta = self._exchange.pseudo_gradient(asked.fragment, own)
            _require_finite(delta, self._layout[asked.fragment], place)
            if hiding.noise is None:
                self._report_clamping(delta, self._layout[asked.fragment], hiding.range)
            form, codec, payload = "masked", "f32", hiding.masked(delta).data.cast("B")
        hash_ = content_hash(payload)
        update = {
            "kind": "contribution",
            "fragment": asked.fragment,
            "version": asked.version,
            "round": asked.round,
            "steps": asked.steps,
            "tokens": asked.tokens,
            "form": form,
            "codec": codec,
        }
        signature = self._identity.sign(update_text(self._run, update, hash_))
        shares = None if hiding is None else {**hiding.shares, "hash": hash_}
        return Outgoing({**update, "signature": signature}, payload, hash_, shares)

    def _report_clamping(self, delta: Floats, layout: Fragment, range_: float) -> None:
        sizes = np.abs(delta)
        if count := np.count_nonzero(sizes > range_):
            at = int(sizes.argmax())
            self._say(
                f"{count:,} values changed by more than {range_:g} in this round and were clipped, such as "
                f"{_name_at(layout, at)} by {sizes[at]:.4g}: raise outer.secureAggregation.range"
            )


def _name_at(layout: Fragment, at: int) -> str:
    return next(tensor.name for tensor in reversed(layout.tensors) if tensor.offset <= at)


# Values checked at a time, sized to fit the CPU cache.
_CHUNK = 65_536


def _require_finite(own: Floats, layout: Fragment, place: int) -> None:
    for start in range(0, own.size, _CHUNK):
        chunk = own[start : start + _CHUNK]
        if np.isfinite(chunk).all():
            continue
        name = _name_at(layout, start + int(np.argmin(np.isfinite(chunk))))
        raise HelioError(
            "HELIO-2002",
            f"Training diverged: {name} holds a number that is not finite, by step {place}.",
            "Lower the learning rate, clip gradients, or skip steps whose gradient is not finite.",
        )
