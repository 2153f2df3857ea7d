"""A clock for heartbeat timeouts."""


class ListeningClock:
    """Counts only the time in which this process was able to receive.

    After a local stall or suspend, messages are waiting in the socket, so the peer must not be timed out.
    """

    def __init__(self, most_s: float, now_s: float) -> None:
        """`most_s` is the maximum that one tick counts. A longer gap is treated as a local stall."""
        self._max_tick_s = most_s
        self._ticked_s = now_s
        self._counted_s = 0.0

    def tick(self, now_s: float) -> None:
        """Advance the clock. Call this at intervals shorter than `most_s`."""
        self._counted_s = self.at(now_s)
        self._ticked_s = now_s

    def at(self, now_s: float) -> float:
        """The clock's reading at real time `now_s`."""
        return self._counted_s + max(0.0, min(self._max_tick_s, now_s - self._ticked_s))
