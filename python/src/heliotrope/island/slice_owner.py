"""One rank's slices: their exchange state, and the threads that encode, transfer and decode them.

Rank 0's owner runs in the exchange process, and every other rank's in its training process. The exchange
process decides everything, and calls the methods through `owners.py`. Owners decode a merge as it streams,
but the model gets it only when it is complete, so a lost connection never leaves half a merge.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal

import numpy as np

from heliotrope.codecs.codec import Bytes
from heliotrope.codecs.numbers import encoded_bytes
from heliotrope.connection.slice_client import Location, RequestFailure, SliceClient
from heliotrope.errors import HelioError
from heliotrope.exchange import Decoder, Encoder, FragmentExchange
from heliotrope.island.clocks import Outer
from heliotrope.island.globals import GlobalArrays
from heliotrope.island.partition import Partition, Slice
from heliotrope.island.shared_memory import Floats
from heliotrope.island.state import Global
from heliotrope.protocol.hashes import piece_digests
from heliotrope.protocol.manifest import Fragment
from heliotrope.protocol.slices import MAX_SLICE_REQUESTS, slice_hash

if TYPE_CHECKING:
    from heliotrope.island.secure_aggregation import Hiding

# NumPy holds the GIL between its calls, so further threads would only wait.
_MAX_CODEC_THREADS = 8
_MAX_CONNECTIONS = 8

# The role of a received version: the next one after a merge, the latest, or the base after a reconnect.
Commit = Literal["merged", "overtaken", "shown", "reset"]


def connections_per_rank(ranks: int) -> int:
    """In each direction. One TCP connection rarely fills a long link."""
    return max(1, min(_MAX_CONNECTIONS, MAX_SLICE_REQUESTS // (2 * ranks)))


@dataclass(frozen=True, slots=True)
class Encoded:
    """An encoded slice, which its owner keeps. `warning` is for the island's log."""

    # Empty for a slice that travels in frames, which have another hash.
    hash: str
    warning: str | None = None


@dataclass(slots=True)
class _Update:
    # None for a masked update, which has no codec state.
    encoder: Encoder | None
    base: Floats
    # The previous update's payloads, whose memory this one takes over slice by slice.
    reusable: dict[int, Bytes]
    payloads: dict[int, Bytes] = field(default_factory=dict)
    client: SliceClient = field(default_factory=SliceClient)


@dataclass(slots=True)
class _Version:
    """A global version that is being received. Training does not see it before `commit`."""

    content: Global
    decoder: Decoder
    # Hashes of the slices of full parameters that have arrived, which an interrupted download keeps.
    hashes: dict[int, str]
    client: SliceClient = field(default_factory=SliceClient)
    jobs: list[Future[int | RequestFailure]] = field(default_factory=list)


class SliceOwner:
    """Holds four float32 arrays of its share: the snapshot, the base, the residual, and one that is in turn
    the next residual and the next version.

    Call it from one thread. A method that returns a future works in the background.
    """

    def __init__(
        self, rank: int = 0, new_array: Callable[[int], Floats] = lambda size: np.zeros(size, np.float32)
    ) -> None:
        """`new_array` returns zeros."""
        self._rank = rank
        self._new_array = new_array
        self._pools: tuple[ThreadPoolExecutor, ...] = ()
        self._updates: dict[int, _Update] = {}
        self._versions: dict[int, _Version] = {}
        # The latest snapshot of each fragment's local parameters.
        self.snapshots: list[Floats] = []

    def begin(self, layout: Sequence[Fragment], outer: Outer, partition: Partition) -> None:
        """Allocate the state. The parameters are undefined until each fragment has been reset."""
        self._layout = layout
        sizes = [partition.share(fragment, self._rank) for fragment in range(len(layout))]
        # Only codecs that treat all values alike can be sliced, so a share needs no tensors.
        shares = [
            each if size == each.elements else Fragment(size, ())
            for each, size in zip(layout, sizes, strict=True)
        ]
        exchange: FragmentExchange | None = None
        self.arrays = GlobalArrays(sizes, self._new_array, lambda at: exchange.needed(at) if exchange else ())
        self.arrays.begin()
        self.exchange = exchange = FragmentExchange(
            shares, outer.up_codec, outer.max_staleness, self.arrays.newest, outer.error_feedback, self._spare
        )
        self.snapshots = [self._new_array(size) for size in sizes]
        threads, connections = _codec_threads(), connections_per_rank(len(partition.owners()))
        self._cores = threading.Semaphore(threads)
        self._codecs = ThreadPoolExecutor(threads, "codecs")
        self._uploads = ThreadPoolExecutor(connections, "uploads")
        self._downloads = ThreadPoolExecutor(connections, "downloads")
        self._pools = self._codecs, self._uploads, self._downloads

    def close(self) -> None:
        for transfer in (*self._updates.values(), *self._versions.values()):
            transfer.client.close()  # type: ignore[attr-defined]
        for pool in self._pools:
            pool.shutdown(wait=False, cancel_futures=True)

    # Updates.

    def begin_update(self, fragment: int, round: int, codec: str | None) -> None:
        """Fix the base and residual of the next update. The previous one must be encoded.

        :param codec: None for a masked update
        """
        # After this, no request can send from the previous payloads.
        self.end_upload(fragment)
        reusable = self._updates.pop(fragment).payloads if fragment in self._updates else {}
        own = self.snapshots[fragment]
        encoder = None if codec is None else self.exchange.encoder(fragment, own, round, codec)
        self._updates[fragment] = _Update(encoder, self.exchange.base(fragment), reusable)

    def encode(self, part: Slice, place: int, hiding: Hiding | None, hashes: bool) -> Future[Encoded]:
        """Encode a slice of the snapshot. Fails with HELIO-2002 if a value is not finite."""
        return self._codecs.submit(self._encode, self._updates[part.fragment], part, place, hiding, hashes)

    def take_payload(self, part: Slice) -> Bytes:
        """An encoded slice, for a connection that needs whole fragments."""
        return self._updates[part.fragment].payloads.pop(part.number)

    def put(self, part: Slice, location: Location) -> Future[RequestFailure | None]:
        update = self._updates[part.fragment]
        return self._uploads.submit(update.client.put, location, update.payloads[part.number].data)

    def end_upload(self, fragment: int) -> None:
        """Close an upload's connections. It can be resumed."""
        if update := self._updates.get(fragment):
            update.client.close()
            update.client = SliceClient()

    # Global versions.

    def begin_version(self, content: Global) -> None:
        """Prepare to receive a version. The fragment's update must be encoded, and no checkpoint open."""
        fragment, before = content.fragment, self._versions.get(content.fragment)
        # This frees the array of the previous residual for the new version.
        self.exchange.settle(fragment, content.round)
        into = self.arrays.free(fragment) if before is None else before.decoder.into
        hashes = before.hashes if before is not None and content.form == "parameters" else {}
        decoder = self.exchange.decoder(fragment, content.form, content.codec, into)
        self._versions[fragment] = _Version(content, decoder, hashes)

    def decode(self, part: Slice, payload: Bytes) -> Future[None]:
        version = self._versions[part.fragment]
        version.hashes.pop(part.number, None)
        return self._codecs.submit(version.decoder.decode, part.in_owner, payload.data)

    def fetch(self, part: Slice, location: Location, hash_: str) -> Future[int | RequestFailure]:
        """Download and decode a slice. The result is the number of bytes downloaded."""
        version = self._versions[part.fragment]
        version.jobs.append(self._downloads.submit(self._fetch, version, part, location, hash_))
        return version.jobs[-1]

    def end_download(self, fragment: int) -> Future[None]:
        """Close a download's connections, and wait until nothing writes to its array."""
        version = self._versions[fragment]
        version.client.close()

        def drain() -> None:
            wait(version.jobs)

        return self._downloads.submit(drain)

    def commit(self, fragment: int, how: Commit) -> None:
        version = self._versions.pop(fragment)
        content, parameters = version.content, version.decoder.into
        if how == "reset":
            self.exchange.reset(fragment, parameters, content.round)
        elif how == "shown":
            self.exchange.show(fragment, content.version, parameters, content.round)
        else:
            self.exchange.add(fragment, content.version, parameters, content.round)
        (self.arrays.drop if how == "overtaken" else self.arrays.set_newest)(fragment, parameters)
        if how == "reset":
            self.applied(fragment)

    def applied(self, fragment: int) -> None:
        """Training continues from the latest version."""
        self.arrays.set_received(fragment)

    def rebase(self, fragment: int, version: int) -> None:
        self.exchange.rebase(fragment, version)

    def digests(self, part: Slice) -> Future[bytes]:
        """The digests of the latest version's hash pieces."""
        return self._codecs.submit(piece_digests, self.arrays.newest[part.fragment][part.in_owner].data)

    def _spare(self, fragment: int) -> Floats:
        """An array for the exchange, which from then on reports it as needed."""
        array = self.arrays.free(fragment)
        self.arrays.drop(fragment, array)
        return array

    def _encode(
        self, update: _Update, part: Slice, place: int, hiding: Hiding | None, hashes: bool
    ) -> Encoded:
        own, warning = self.snapshots[part.fragment][part.in_owner], None
        reusable = update.reusable.pop(part.number, None)
        if hiding is not None:
            delta = update.base[part.in_owner] - own
            self._require_finite(delta, part, place)
            warning = self._clamping(delta, part, hiding.range) if hiding.noise is None else None
            payload = hiding.masked(delta).view(np.uint8)
        else:
            assert update.encoder is not None
            try:
                payload = update.encoder.encode(part.in_owner, reusable)
            except HelioError:
                self._require_finite(own, part, place)
                raise
        update.payloads[part.number] = payload
        return Encoded(slice_hash(payload.data) if hashes else "", warning)

    def _fetch(self, version: _Version, part: Slice, location: Location, hash_: str) -> int | RequestFailure:
        if version.hashes.get(part.number) == hash_:
            return 0
        version.hashes.pop(part.number, None)
        is_whole = version.content.form == "parameters"
        payload = (
            version.decoder.into[part.in_owner].view(np.uint8)
            if is_whole
            else np.empty(encoded_bytes(version.content.codec, part.elements), np.uint8)
        )
        failure = version.client.get(location, payload.data)
        if failure is not None:
            return failure
        with self._cores:
            if slice_hash(payload.data) != hash_:
                return RequestFailure(0, "the slice does not match its hash")
            version.decoder.decode(part.in_owner, payload.data)
        if is_whole:
            version.hashes[part.number] = hash_
        return payload.size

    def _require_finite(self, values: Floats, part: Slice, place: int) -> None:
        is_finite = np.isfinite(values)
        if not is_finite.all():
            raise HelioError(
                "HELIO-2002",
                f"Training diverged: {self._name_at(part, int(is_finite.argmin()))} holds a number that is "
                f"not finite, by step {place}.",
                "Lower the learning rate, clip gradients, or skip steps whose gradient is not finite.",
            )

    def _clamping(self, delta: Floats, part: Slice, range_: float) -> str | None:
        sizes = np.abs(delta)
        count = np.count_nonzero(sizes > range_)
        if count == 0:
            return None
        at = int(sizes.argmax())
        return (
            f"{count:,} values changed by more than {range_:g} in this round and were clipped, such as "
            f"{self._name_at(part, at)} by {sizes[at]:.4g}: raise outer.secureAggregation.range"
        )

    def _name_at(self, part: Slice, at: int) -> str:
        tensors = self._layout[part.fragment].tensors
        return next(tensor.name for tensor in reversed(tensors) if tensor.offset <= part.start + at)


def _codec_threads() -> int:
    """This rank's share of the machine's cores."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min(_MAX_CODEC_THREADS, cores // int(os.environ.get("LOCAL_WORLD_SIZE") or 1)))
