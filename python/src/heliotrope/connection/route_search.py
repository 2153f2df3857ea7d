"""Route failover and backoff: which address to try next, when, and for how long.

Every address is tried, because only a refusal from the coordinator itself is final. The reconnect timeout
counts from the coordinator's last message. Times are seconds on the caller's clock.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final
from urllib.parse import urlsplit

from heliotrope.errors import HelioError
from heliotrope.protocol.invitation import InvitationLink
from heliotrope.protocol.messages import island_path


@dataclass(frozen=True, slots=True)
class Route:
    """One address of the coordinator."""

    url: str
    fingerprint: str | None = None
    """SHA-256 of the server's certificate, if it is self-signed."""

    def __str__(self) -> str:
        return urlsplit(self.url).netloc


def routes_of(link: InvitationLink) -> tuple[Route, ...]:
    """One route per address in the link. A relay's addresses come before those of the host behind it."""
    scheme = "wss" if link.is_secure else "ws"
    own = tuple(
        Route(f"{scheme}://{address}{island_path(link.run)}", link.fingerprint) for address in link.addresses
    )
    return own if link.beyond is None else own + routes_of(link.beyond)


@dataclass(frozen=True, slots=True)
class ConnectionResult:
    """How a connection ended, or why it could not be opened."""

    why: str
    remedy: str | None = None
    """Advice for the user, if there is any."""
    heard_s: float | None = None
    """Time of the coordinator's last message; None if it never responded."""
    joined_s: float | None = None
    """Time at which the island was admitted; None if it never was."""
    is_silent: bool = False
    """The heartbeat timed out, so the next route is tried."""
    is_to_first: bool = False
    """The coordinator reported that the first route is available again."""
    retry_after_s: float | None = None
    """The coordinator cannot admit the island now and asked it to retry after this delay."""
    route_after_s: float | None = None
    """HTTP Retry-After from another server on the route, such as a proxy."""


# Exponential backoff between passes over all routes. The delay doubles up to a tenth of the outage so far,
# clamped to these bounds.
_FIRST_DELAY_S: Final = 0.2
_MIN_DELAY_CAP_S: Final = 5.0
_MAX_DELAY_S: Final = 30.0
# A shorter connection counts as a failure, so a coordinator that drops each one does not cause a busy loop.
_STEADY_S: Final = 3.0
_MAX_RETRY_AFTER_S: Final = 3_600.0
_MAX_ROUTE_AFTER_S: Final = 60.0
# Connect timeouts. They grow with each pass, because the coordinator may be slow rather than down.
_MIN_CONNECT_S: Final = 3.0
_CONNECT_ALONE_S: Final = 10.0
_CONNECT_OF_SEVERAL_S: Final = 5.0
_MAX_CONNECT_S: Final = 20.0
_MAX_NAMED: Final = 8


class RouteSearch:
    def __init__(
        self, routes: Sequence[Route], reconnect_timeout_s: float, now_s: float, random: Callable[[], float]
    ) -> None:
        """`random` returns values in [0, 1) for jitter, so that islands do not all reconnect at once."""
        self._routes = routes
        self._reconnect_timeout_s = reconnect_timeout_s
        self._random = random
        self._tried: dict[Route, ConnectionResult] = {}
        self._index = 0
        # Consecutive failed attempts, over all routes.
        self._failures = 0
        self._delay_s = _FIRST_DELAY_S
        # Shortest Retry-After in this pass; 0 if any route sent none.
        self._round_after_s = math.inf
        self._heard_s = now_s

    @property
    def route(self) -> Route:
        return self._routes[self._index]

    @property
    def is_detour(self) -> bool:
        """Whether the current route is a fallback."""
        return self._index > 0

    @property
    def has_others(self) -> bool:
        return len(self._routes) > 1

    def connect_s(self, now_s: float) -> float:
        """Connect timeout for the current route, capped by the remaining reconnect timeout (at least 3 s)."""
        rounds = self._failures // len(self._routes)
        left_s = max(_MIN_CONNECT_S, self._reconnect_timeout_s - (now_s - self._heard_s))
        first_s = _CONNECT_OF_SEVERAL_S if self.has_others else _CONNECT_ALONE_S
        return min(_MAX_CONNECT_S, (1 + rounds) * first_s, left_s)

    def after(self, ended: ConnectionResult, now_s: float) -> float | None:
        """Return the delay before the next attempt, or None if the reconnect timeout has expired."""
        self._tried[self.route] = ended
        if ended.heard_s is not None:
            self._heard_s = max(self._heard_s, ended.heard_s)
        if ended.retry_after_s is not None:
            # The coordinator itself responded, so this route works.
            self._heard_s = now_s
            return max(self._jittered_s(ended.retry_after_s, _MAX_RETRY_AFTER_S), self._back_off_s(now_s))
        if ended.is_to_first:
            self._index = 0
        if ended.joined_s is not None and now_s - ended.joined_s >= _STEADY_S:
            self._failures = 0
            self._delay_s = _FIRST_DELAY_S
            self._round_after_s = math.inf
            if ended.is_silent:
                self._advance()
            return 0 if ended.is_silent and self.has_others else _FIRST_DELAY_S * self._random()
        self._failures += 1
        if not ended.is_to_first:
            self._advance()
        self._round_after_s = min(self._round_after_s, ended.route_after_s or 0)
        if self._failures >= len(self._routes) and now_s - self._heard_s > self._reconnect_timeout_s:
            return None
        if self._failures % len(self._routes) > 0:
            return 0
        asked_s = self._jittered_s(self._round_after_s, _MAX_ROUTE_AFTER_S)
        self._round_after_s = math.inf
        return max(self._back_off_s(now_s), asked_s)

    @property
    def unreachable(self) -> HelioError:
        """The error that lists each route and its failure."""
        tried = [f"{route} ({ended.why})" for route, ended in self._tried.items()]
        more = f", and {len(tried) - _MAX_NAMED} more addresses" if len(tried) > _MAX_NAMED else ""
        remedies = dict.fromkeys(ended.remedy for ended in self._tried.values() if ended.remedy is not None)
        return HelioError(
            "HELIO-4002",
            f"No coordinator answers at {'; '.join(tried[:_MAX_NAMED])}{more}.",
            " ".join(remedies)
            or "Check that `heliotrope serve` runs there and that the address is right, "
            "or ask the host for a new invitation.",
        )

    def _advance(self) -> None:
        self._index = (self._index + 1) % len(self._routes)

    def _jittered_s(self, after_s: float, max_s: float) -> float:
        return min(max_s, after_s) * (1 + 0.25 * self._random())

    def _back_off_s(self, now_s: float) -> float:
        away_s = now_s - self._heard_s
        longest_s = min(_MAX_DELAY_S, max(_MIN_DELAY_CAP_S, away_s / 10))
        wait_s = min(longest_s, self._delay_s) * (0.5 + 0.5 * self._random())
        self._delay_s = min(_MAX_DELAY_S, 2 * self._delay_s)
        return wait_s
