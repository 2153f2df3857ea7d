"""The connection to the Node process."""

from __future__ import annotations

import os
import queue
import socket
import threading
from collections.abc import Callable

from heliotrope import _interruption
from heliotrope.engine.usage import usage
from heliotrope.frames import Header, frame_head, read_frame

# Time without a request that counts as a pause.
_PAUSE_S = 10


class Channel:
    """Connects to Node, and ends this process when Node closes the connection or dies, even during a step.

    :param address: `PORT:TOKEN` of Node's loopback listener
    """

    def __init__(self, address: str, rank: int) -> None:
        port, token = address.split(":")
        self._socket = socket.create_connection(("127.0.0.1", int(port)))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        # Node sends at most one step ahead.
        self._requests: queue.SimpleQueue[tuple[Header, bytearray]] = queue.SimpleQueue()
        # Called just before the process exits.
        self.on_close: Callable[[], None] = lambda: None
        # Answers a request that has `isBackground`, in the reading thread, while a step may be running.
        self.on_background: Callable[[Header, bytearray], None] = lambda _request, _payload: None
        self._sending = threading.Lock()
        self.send({"token": token, "rank": rank, "pid": os.getpid()})
        threading.Thread(target=self._read_requests, daemon=True).start()

    def receive(self, on_pause: Callable[[], None]) -> tuple[Header, bytearray]:
        """Wait for the next request, however long the island pauses. Call `on_pause` once if it does."""
        try:
            return self._requests.get(timeout=_PAUSE_S)
        except queue.Empty:
            on_pause()
            return self._requests.get()

    def send(self, header: Header, payload: bytes | memoryview = b"") -> None:
        """Send a frame. Each one reports this process's resource usage."""
        head = frame_head({**header, "usage": usage()}, len(payload))
        with self._sending:
            self._socket.sendall(head)
            if len(payload) > 0:
                self._socket.sendall(payload)

    def say(self, sentence: str) -> None:
        """Tell the user at once, while a request is still running."""
        self.send({"notice": sentence})

    def _read_requests(self) -> None:
        try:
            while True:
                request, payload = read_frame(self._socket.recv_into)
                if request.get("op") == "interrupt":
                    _interruption.requested.set()
                elif request.get("isBackground"):
                    self.on_background(request, payload)
                else:
                    self._requests.put((request, payload))
        finally:
            for clean_up in _interruption.before_exit.copy():
                clean_up()
            self.on_close()
            # The main thread may be in a long kernel or a collective, where no exception would reach it.
            os._exit(0)
