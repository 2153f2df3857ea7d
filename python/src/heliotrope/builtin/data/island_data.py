"""An island's training and validation data: those that the host delivers, or its owner's text."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Mapping
from concurrent.futures import Future, wait
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from heliotrope.assignment import Assignment
from heliotrope.builtin.data.batches import (
    Batch,
    Batches,
    InMemory,
    document_spans,
    island_seed,
    pack_text,
    window_spans,
)
from heliotrope.builtin.data.delivered import held_out_batches, training_batches
from heliotrope.builtin.data.local_text import read_local_text
from heliotrope.builtin.data.pieces import Pieces
from heliotrope.builtin.data.port import DataPort
from heliotrope.builtin.data.workers import Workers
from heliotrope.errors import HelioError
from heliotrope.protocol.ranges import Ranges, slice_ranges

# Memory cache for delivered data: half a billion 16-bit tokens.
_MEMORY_BYTES = 2**30


class IslandData:
    """Training and held-out batches.

    :param preparation: the assignment's parsed `preparation`
    :raises HelioError: HELIO-1007 if the run's data are private and this island has none
    """

    def __init__(
        self,
        assignment: Assignment,
        preparation: Mapping[str, Any],
        own_data: Path | None,
        tls: ssl.SSLContext | None,
        fingerprint: str | None,
    ) -> None:
        job, offer = assignment.job, assignment.data_offer
        seed = island_seed(job, assignment.island)
        if own_data is None and offer["kind"] == "private":
            raise HelioError(
                "HELIO-1007",
                "The run's data stay with their owners, and this island has no local data.",
                "Join with files of your own: heliotrope-island join LINK --data ./my-texts",
            )
        self._port = (
            DataPort(assignment.base_url, offer, tls, fingerprint) if offer["kind"] == "delivered" else None
        )
        self._pieces = Pieces(self._port, _MEMORY_BYTES) if self._port else None
        self._held_out: Batches | None = None
        self.held_out_count = 0
        if own_data is not None:
            self._training = _own_batches(own_data, job, preparation, seed)
        if self._port and self._pieces:
            if own_data is None:
                self._training = training_batches(self._port, self._pieces, job, seed)
            if assignment.evaluates:
                self._held_out, self.held_out_count = held_out_batches(self._port, self._pieces, job)
        self._worker = Workers(1, "heliotrope-batches")
        self._next: tuple[int, Future[Batch]] | None = None
        self._upcoming: Ranges = ()

    @property
    def examples(self) -> int | None:
        return self._training.examples

    def expect(self, ranges: Ranges) -> None:
        """Announces the steps that are read next, in order, so that only their data are downloaded."""
        self._upcoming = ranges

    def training(self, step: int) -> Batch:
        """The batch of a step. The next step's batch is prepared in the background."""
        made = self._request(step)
        if self._upcoming:
            self._upcoming = slice_ranges(self._upcoming, 1)
            self._next = self._begin(self._upcoming[0][0]) if self._upcoming else None
        else:
            self._next = self._begin(step + 1)
        return made.result()

    def has_arrived(self, step: int, timeout_s: float) -> bool:
        """Waits at most this long for the batch of a step, or for the error that `training` then raises."""
        return bool(wait([self._request(step)], timeout_s).done)

    def _request(self, step: int) -> Future[Batch]:
        if self._upcoming and self._upcoming[0][0] != step:
            self._upcoming = ()
        if self._next is None or self._next[0] != step:
            self._next = self._begin(step)
        return self._next[1]

    def _begin(self, step: int) -> tuple[int, Future[Batch]]:
        batches, upcoming = self._training, self._upcoming
        return step, self._worker.submit(lambda: batches.first_of(upcoming) if upcoming else batches[step])

    def held_out(self, number: int) -> Batch:
        if self._held_out is None:
            raise IndexError("this island has no held-out data")
        return self._held_out[number]

    def renew(self, base_url: str, offer: Mapping[str, Any]) -> None:
        """Applies a new data offer after a reconnect."""
        if self._port and offer["kind"] == "delivered":
            self._port.renew(base_url, offer)

    def close(self) -> None:
        self._worker.close()
        if self._port and self._pieces:
            self._port.close()
            self._pieces.close()


def _own_batches(data: Path, job: Mapping[str, Any], preparation: Mapping[str, Any], seed: int) -> Batches:
    if preparation["kind"] != "text":
        raise HelioError(
            "HELIO-1006",
            f"The run trains on {preparation['kind']}, but Python islands can read only text with --data.",
            "Leave --data out, or join with the full island: heliotrope join LINK --data.",
        )
    if job.get("dpo") is not None:
        raise HelioError(
            "HELIO-1006",
            "The run trains on preference pairs, which heliotrope-island cannot read with --data.",
            "Leave --data out, or join with the full island: heliotrope join LINK --data.",
        )
    rows, context, packed = job["batch"], job["context"], job["data"]["packing"]
    keys = job["data"]
    pair = (keys["promptField"], keys["completionField"]) if "promptField" in keys else None
    text = read_local_text(data, keys.get("field"), preparation, pair)
    for notice in text.notices:
        logging.getLogger("heliotrope").warning("%s", notice)
    needed = context + 1 if packed else 2
    if len(text.tokens) < needed:
        raise HelioError(
            "HELIO-1003",
            f"The text of --data has {len(text.tokens)} tokens, and {needed} are needed.",
            "Provide more text.",
        )
    length = len(text.tokens)
    excess = np.maximum(0, np.diff(text.starts, append=length) - context - 1)
    if not packed and excess.any():
        logging.getLogger("heliotrope").warning(
            "%d of %d records are truncated to the run's context of %d tokens, so %d tokens are never read. "
            "Shorten them, or ask the host for a larger sequenceLength.",
            np.count_nonzero(excess),
            len(excess),
            context,
            excess.sum(),
        )
    spans = (
        window_spans(length, context, rows, seed)
        if packed
        else document_spans(text.starts, length, context, rows, seed)
    )
    examples = length // context if packed else len(text.starts)
    return Batches(InMemory(text.tokens), spans, partial(pack_text, count=rows, context=context), examples)
