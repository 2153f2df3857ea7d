"""Keeps each fragment's last update until it is merged, so that an interrupted upload can resume."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from heliotrope.island.state import Contribute, Message
from heliotrope.protocol.hashes import Bytes


@dataclass(frozen=True, slots=True)
class Outgoing:
    # Frame header: the signed contribution.
    content: Message
    payload: Bytes
    hash: str
    # For a masked update: the `shares` message that precedes it, which names its sum.
    shares: Message | None = None


class Outbox:
    def __init__(self) -> None:
        self._outgoing: dict[int, Outgoing] = {}
        # The partial uploads that the coordinator listed in `welcome`.
        self._known: Sequence[Mapping[str, Any]] = ()
        # For each fragment, the round and secure sum whose update is queued or being sent.
        self._in_flight: dict[int, tuple[int, str | None]] = {}

    def welcomed(self, beginnings: Sequence[Mapping[str, Any]]) -> None:
        self._known = beginnings
        self._in_flight = {}

    def is_leaving(self, asked: Contribute) -> bool:
        """Whether this update is already queued.

        On a slow link, the coordinator repeats its request while other fragments upload. A duplicate would
        delay later updates.
        """
        return self._in_flight.get(asked.fragment) == (asked.round, asked.session)

    def leave(self, asked: Contribute, sending: Coroutine[Any, Any, None]) -> Coroutine[Any, Any, None]:
        """Wrap an upload, and mark it as in flight until it finishes."""
        leaving = self._in_flight
        leaving[asked.fragment] = asked.round, asked.session

        async def leave() -> None:
            try:
                await sending
            finally:
                if leaving.get(asked.fragment) == (asked.round, asked.session):
                    del leaving[asked.fragment]

        return leave()

    def merged(self, fragment: int) -> None:
        self._outgoing.pop(fragment, None)

    def keep(self, outgoing: Outgoing) -> None:
        self._outgoing[outgoing.content["fragment"]] = outgoing

    def under_way(self, asked: Contribute) -> tuple[Outgoing, int] | None:
        """The interrupted upload for this request, and the number of bytes that the coordinator has."""
        outgoing = self._outgoing.get(asked.fragment)
        if outgoing is None or outgoing.content["round"] != asked.round:
            return None
        if outgoing.shares is not None and outgoing.shares["session"] != asked.session:
            return None
        there = next((each for each in self._known if each["hash"] == outgoing.hash), None)
        if there is None:
            return None
        self._known = ()
        return outgoing, there["bytes"]
