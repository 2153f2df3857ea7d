"""Messages between rank 0 and each other rank that travel during training, on background threads."""

from __future__ import annotations

import pickle
import queue
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

import torch

from heliotrope.errors import HelioError
from heliotrope.torch.ranks import LINK_TAG, Ranks

# A link may be silent for the whole run. A rank that dies closes its connections.
_NEVER = timedelta(days=3_650)
_CLOSE_TIMEOUT_S = 5.0


@dataclass(frozen=True, slots=True)
class _End:
    """The last message in each direction. Its receiver answers in kind, which ends both threads."""

    error: HelioError | None


class RankLinks:
    """The first error on any rank becomes `Ranks.fault` on all of them."""

    def __init__(
        self, ranks: Ranks, received: Callable[[Any], None], failed: Callable[[HelioError], None]
    ) -> None:
        """Both functions are called on background threads."""
        assert ranks.group is not None
        self._ranks = ranks
        self._group: Any = ranks.group
        self._received = received
        self._failed = failed
        self._peers = range(1, ranks.size) if ranks.is_first else range(1)
        self._outgoing: queue.SimpleQueue[tuple[int, Any] | None] = queue.SimpleQueue()
        self._sender = threading.Thread(target=self._send_all, name="rank links", daemon=True)
        self._receivers = [
            threading.Thread(target=self._receive_all, args=(peer,), name=f"rank {peer}", daemon=True)
            for peer in self._peers
        ]

    def start(self) -> None:
        self._ranks.has_links = True
        for thread in (self._sender, *self._receivers):
            thread.start()

    def send(self, rank: int, message: Any) -> None:
        """Does not block. A message to a rank that has left is dropped."""
        self._outgoing.put((rank, message))

    def close(self, error: HelioError | None) -> None:
        """Tell the peers that this rank leaves, and wait for their answers."""
        for peer in self._peers:
            self.send(peer, _End(error))
        self._outgoing.put(None)
        until_s = time.monotonic() + _CLOSE_TIMEOUT_S
        for thread in (self._sender, *self._receivers):
            thread.join(max(0.0, until_s - time.monotonic()))

    def _send_all(self) -> None:
        ended: set[int] = set()
        while (item := self._outgoing.get()) is not None:
            peer, message = item
            if peer in ended:
                continue
            data = torch.frombuffer(bytearray(pickle.dumps(message)), dtype=torch.uint8)
            try:
                for tensor in (torch.tensor([data.numel()], device="cpu"), data):
                    self._group.send([tensor], peer, LINK_TAG).wait(_NEVER)
            except RuntimeError:
                # The thread that receives from this peer reports it.
                ended.add(peer)
            if isinstance(message, _End):
                ended.add(peer)

    def _receive_all(self, peer: int) -> None:
        while not isinstance(message := self._receive(peer), _End):
            self._received(message)
        error = message.error
        if error is not None:
            self._ranks.set_fault(error)
            self._failed(error)
        for each in [peer] if error is None else self._peers:
            self.send(each, _End(error))

    def _receive(self, peer: int) -> Any:
        try:
            size = torch.zeros(1, dtype=torch.int64, device="cpu")
            self._group.recv([size], peer, LINK_TAG).wait(_NEVER)
            data = torch.empty(int(size), dtype=torch.uint8, device="cpu")
            self._group.recv([data], peer, LINK_TAG).wait(_NEVER)
        except RuntimeError:
            return _End(self._ranks.gone())
        return pickle.loads(data.numpy().data)
