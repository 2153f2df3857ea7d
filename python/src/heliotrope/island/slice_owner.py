"""One rank's slices: their exchange state, and the threads that encode, transfer and decode them.

The island decides everything (`src/island/node/loop/owner-sync.ts`). Owners decode a merge as it streams, but
the model gets it only when it is complete, so a lost connection never leaves half a merge.
"""

from __future__ import annotations

import hashlib
import os
import threading
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from typing import Any, Literal

import numpy as np

from heliotrope.codecs.numbers import decode, encode_parameters, encode_update, encoded_bytes
from heliotrope.errors import HelioError
from heliotrope.floats import Bytes, Floats
from heliotrope.island.exchange import ExchangeState
from heliotrope.island.globals import GlobalArrays
from heliotrope.island.partition import Partition, Slice
from heliotrope.island.slice_client import Location, RequestFailure, SliceClient
from heliotrope.protocol.hashes import piece_digests
from heliotrope.protocol.manifest import fragments_in

# NumPy holds the GIL between its calls, so further threads would only wait.
_MAX_CODEC_THREADS = 8

# The role of a received version: the next one after a merge, the latest, or the base after a reconnect.
Commit = Literal["merged", "shown", "reset"]


@dataclass(slots=True)
class _Update:
    codec: str
    # The base, the residual and the next residual when the update began. None if parameters are sent.
    delta: tuple[Floats, Floats, Floats] | None
    # The previous update's payloads, whose memory this one takes over slice by slice.
    reusable: dict[int, Bytes]
    payloads: dict[int, Bytes] = field(default_factory=dict)
    client: SliceClient = field(default_factory=SliceClient)


@dataclass(slots=True)
class _Version:
    """A global version that is being received. Training does not see it before `commit`."""

    codec: str
    # The version to which the payload is added. None if it holds parameters.
    previous: Floats | None
    into: Floats
    client: SliceClient = field(default_factory=SliceClient)
    jobs: list[Future[RequestFailure | None]] = field(default_factory=list)

    def decode(self, part: Slice, payload: Bytes) -> None:
        previous = None if self.previous is None else self.previous[part.in_owner]
        decode(self.codec, payload, previous, self.into[part.in_owner])


class SliceOwner:
    """Holds four float32 arrays of its share: the snapshot, the base, the residual, and one that is in turn
    the next residual and the next version.

    Call it from one thread. A method that returns a future works in the background.
    """

    def __init__(self, rank: int = 0, ranks: int = 1) -> None:
        self._rank, self._ranks = rank, ranks
        self._pools: tuple[ThreadPoolExecutor, ...] = ()
        self._states: list[ExchangeState] = []
        self._updates: dict[int, _Update] = {}
        self._versions: dict[int, _Version] = {}
        # The latest snapshot of each fragment's local parameters.
        self.snapshots: list[Floats] = []

    def begin(
        self,
        tensors: Sequence[Mapping[str, Any]],
        slice_elements: int,
        sends_deltas: bool,
        has_feedback: bool,
        connections: int,
    ) -> list[list[int]]:
        """Allocate the state. The parameters are undefined until each fragment has been reset.

        :returns: the owner of each slice of each fragment
        """
        self._layout = fragments_in(tensors)
        self._sends_deltas, self._has_feedback = sends_deltas, has_feedback
        partition = Partition([each.elements for each in self._layout], slice_elements, self._ranks)
        self._slices = partition.slices
        sizes = [partition.share(fragment, self._rank) for fragment in range(len(self._layout))]
        self.arrays = GlobalArrays(sizes, lambda at: self._states[at].needed if self._states else ())
        self.arrays.begin()
        self._states = [
            ExchangeState(base, self._spare(fragment) if sends_deltas else np.zeros(0, np.float32))
            for fragment, base in enumerate(self.arrays.newest)
        ]
        self.snapshots = [np.zeros(size, np.float32) for size in sizes]
        threads = _codec_threads()
        self._cores = threading.Semaphore(threads)
        self._codecs = ThreadPoolExecutor(threads, "codecs")
        self._uploads = ThreadPoolExecutor(connections, "uploads")
        self._downloads = ThreadPoolExecutor(connections, "downloads")
        self._pools = self._codecs, self._uploads, self._downloads
        return [[part.owner for part in parts] for parts in self._slices]

    @property
    def residuals(self) -> list[Floats]:
        """As of the last merge. A checkpoint reads and writes them in place."""
        return [state.residual for state in self._states]

    def close(self) -> None:
        for transfer in (*self._updates.values(), *self._versions.values()):
            transfer.client.close()  # type: ignore[attr-defined]
        for pool in self._pools:
            pool.shutdown(wait=False, cancel_futures=True)

    # Updates.

    def begin_update(self, fragment: int, round: int, codec: str) -> None:
        """Fix the base and residual of the next update. The previous one must be encoded."""
        # After this, no request can send from the previous payloads.
        self.end_upload(fragment)
        reusable = self._updates.pop(fragment).payloads if fragment in self._updates else {}
        state, delta = self._states[fragment], None
        if self._sends_deltas:
            # An abandoned update's array can be reused.
            state.pending = None
            state.pending = round, self._spare(fragment)
            delta = state.base, state.residual, state.pending[1]
        self._updates[fragment] = _Update(codec, delta, reusable)

    def encode(self, fragment: int, number: int, place: int, hashes: bool) -> Future[str | Bytes]:
        """Encode a slice of the snapshot. Fails with HELIO-2002 if a value is not finite.

        :param hashes: keep the payload for :meth:`put`, and return its hash in its place
        """
        part = self._slices[fragment][number]
        return self._codecs.submit(self._encode, self._updates[fragment], part, place, hashes)

    def put(self, fragment: int, number: int, location: Mapping[str, Any]) -> Future[RequestFailure | None]:
        update = self._updates[fragment]
        return self._uploads.submit(update.client.put, Location(**location), update.payloads[number].data)

    def end_upload(self, fragment: int) -> None:
        """Close an upload's connections. It can be resumed."""
        if update := self._updates.get(fragment):
            update.client.close()
            update.client = SliceClient()

    # Global versions.

    def begin_version(self, fragment: int, round: int, codec: str, is_delta: bool) -> None:
        """Prepare to receive a version. The fragment's update must be encoded, and no checkpoint open.

        The slices of an interrupted download stay in place.
        """
        state, before = self._states[fragment], self._versions.get(fragment)
        # This frees the array of the previous residual for the new version.
        state.settle(round)
        into = self.arrays.free(fragment) if before is None else before.into
        previous = next(reversed(state.later.values()), state.base) if is_delta else None
        self._versions[fragment] = _Version(codec, previous, into)

    def decode(self, fragment: int, number: int, payload: Bytes) -> Future[None]:
        return self._codecs.submit(self._versions[fragment].decode, self._slices[fragment][number], payload)

    def fetch(
        self, fragment: int, number: int, location: Mapping[str, Any], hash_: str
    ) -> Future[RequestFailure | None]:
        """Download and decode a slice."""
        version, part = self._versions[fragment], self._slices[fragment][number]
        version.jobs.append(self._downloads.submit(self._fetch, version, part, Location(**location), hash_))
        return version.jobs[-1]

    def end_download(self, fragment: int) -> Future[None]:
        """Close a download's connections, and wait until nothing writes to its array."""
        version = self._versions[fragment]
        version.client.close()

        def drain() -> None:
            wait(version.jobs)

        return self._downloads.submit(drain)

    def commit(self, fragment: int, version: int, how: Commit) -> None:
        received, state = self._versions.pop(fragment), self._states[fragment]
        received.client.close()
        if how == "reset":
            state.base, state.later = received.into, {}
        else:
            state.later = {**(state.later if how == "merged" else {}), version: received.into}
        self.arrays.set_newest(fragment, received.into)
        if how == "reset":
            self.applied(fragment)

    def applied(self, fragment: int) -> None:
        """Training continues from the latest version."""
        self.arrays.set_received(fragment)

    def rebase(self, fragment: int, version: int) -> None:
        self._states[fragment].rebase(version)

    def digests(self, fragment: int, number: int) -> Future[bytes]:
        """The digests of the latest version's hash pieces."""
        part = self._slices[fragment][number]
        return self._codecs.submit(piece_digests, self.arrays.newest[fragment][part.in_owner].data)

    def _spare(self, fragment: int) -> Floats:
        """An array for the exchange state, which from then on reports it as needed."""
        array = self.arrays.free(fragment)
        self.arrays.drop(fragment, array)
        return array

    def _encode(self, update: _Update, part: Slice, place: int, hashes: bool) -> str | Bytes:
        own, reusable = self.snapshots[part.fragment][part.in_owner], update.reusable.pop(part.number, None)
        try:
            if update.delta is None:
                payload = encode_parameters(own, reusable)
            else:
                base, residual, left = (each[part.in_owner] for each in update.delta)
                payload = encode_update(update.codec, own, base, residual, left, reusable)
                if not self._has_feedback:
                    left.fill(0)
        except HelioError:
            self._require_finite(own, part, place)
            raise
        if not hashes:
            return payload
        update.payloads[part.number] = payload
        return hashlib.sha256(payload.data).hexdigest()

    def _fetch(self, version: _Version, part: Slice, location: Location, hash_: str) -> RequestFailure | None:
        payload = (
            version.into[part.in_owner].view(np.uint8)
            if version.previous is None
            else np.empty(encoded_bytes(version.codec, part.elements), np.uint8)
        )
        if failure := version.client.get(location, payload.data):
            return failure
        with self._cores:
            if hashlib.sha256(payload.data).hexdigest() != hash_:
                return RequestFailure(0, "the slice does not match its hash")
            version.decode(part, payload)
        return None

    def _require_finite(self, values: Floats, part: Slice, place: int) -> None:
        is_finite = np.isfinite(values)
        if is_finite.all():
            return
        at, tensors = part.start + int(is_finite.argmin()), self._layout[part.fragment].tensors
        name = next(tensor.name for tensor in reversed(tensors) if tensor.offset <= at)
        raise HelioError(
            "HELIO-2002",
            f"Training diverged: {name} holds a number that is not finite, by step {place}.",
            "Lower the learning rate, clip gradients, or skip steps whose gradient is not finite.",
        )


def _codec_threads() -> int:
    """This rank's share of the machine's cores."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return max(1, min(_MAX_CODEC_THREADS, cores // int(os.environ.get("LOCAL_WORLD_SIZE") or 1)))
