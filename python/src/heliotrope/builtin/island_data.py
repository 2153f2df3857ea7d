"""Requests the built-in loop's batches from the island, which reads and samples the data."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future, wait

from heliotrope.builtin.batch import Batch, batch_of
from heliotrope.frames import Frame

# Takes `training` or `heldOut`, and the batch's number.
RequestBatch = Callable[[str, int], Future[Frame]]


class IslandData:
    def __init__(self, request: RequestBatch) -> None:
        self._request = request
        self._next: tuple[int, Future[Frame]] | None = None

    def training(self, number: int, following: int | None) -> Batch:
        """The batch with this number. The `following` one is requested meanwhile."""
        requested = self._requested(number)
        if following is not None:
            self._requested(following)
        return _batch_in(requested)

    def has_arrived(self, number: int, timeout_s: float) -> bool:
        """Waits at most this long for a batch, or for the error that `training` then raises."""
        return bool(wait([self._requested(number)], timeout_s).done)

    def held_out(self, number: int) -> Batch:
        return _batch_in(self._request("heldOut", number))

    def _requested(self, number: int) -> Future[Frame]:
        if self._next is None or self._next[0] != number:
            self._next = number, self._request("training", number)
        return self._next[1]


def _batch_in(requested: Future[Frame]) -> Batch:
    # On Windows, Ctrl-C does not interrupt a wait without a timeout.
    while not wait([requested], 0.25).done:
        pass
    header, payload = requested.result()
    return batch_of(header["batch"], payload)
