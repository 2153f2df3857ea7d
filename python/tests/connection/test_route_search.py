"""Route failover and backoff, without a clock or a network."""

import random

import pytest

from heliotrope.connection.listening_clock import ListeningClock
from heliotrope.connection.route_search import ConnectionResult, Route, RouteSearch

FAILED = ConnectionResult("nobody listens there")


def routes(count: int) -> list[Route]:
    return [Route(f"ws://10.0.0.{number + 1}:7420/v1/run") for number in range(count)]


def search(count: int, reconnect_timeout_s: float = 60, drawn: float = 1) -> RouteSearch:
    return RouteSearch(routes(count), reconnect_timeout_s, 0, lambda: drawn)


def test_tries_every_route_and_backs_off_after_each_pass() -> None:
    searching = search(3)
    tried = [(searching.route, searching.after(FAILED, 1)) for _ in range(9)]
    assert [wait_s for _, wait_s in tried] == [0, 0, 0.2, 0, 0, 0.4, 0, 0, 0.8]
    assert [route for route, _ in tried] == 3 * routes(3)


def test_backoff_is_exponential_jittered_and_bounded() -> None:
    drawn = random.Random(1)
    searching = RouteSearch(routes(1), 1e9, 0, drawn.random)
    now_s = 0.0
    for round in range(60):
        wait_s = searching.after(FAILED, now_s)
        bound_s = min(0.2 * 2**round, max(5, now_s / 10), 30)
        assert wait_s is not None
        assert bound_s / 2 <= wait_s <= bound_s
        now_s += wait_s


def test_reconnect_timeout_counts_from_the_last_message() -> None:
    searching = search(1)
    assert searching.after(ConnectionResult("closed", joined_s=1, heard_s=3_600), 3_615) == 0.2
    assert searching.after(FAILED, 3_659) is not None
    assert searching.after(FAILED, 3_661) is None


def test_tries_every_route_before_timing_out() -> None:
    searching = search(2, reconnect_timeout_s=0)
    assert searching.after(FAILED, 100) == 0
    assert searching.after(FAILED, 100) is None
    assert searching.unreachable.what.count("nobody listens there") == 2


def test_keeps_a_good_route_leaves_a_silent_one_and_backs_off_from_a_flapping_one() -> None:
    searching = search(2)
    assert (searching.after(ConnectionResult("closed", joined_s=0, heard_s=20), 20), searching.is_detour) == (
        0.2,
        False,
    )
    silent = ConnectionResult("silent", joined_s=0, heard_s=20, is_silent=True)
    assert (searching.after(silent, 20), searching.is_detour) == (0, True)
    brief = ConnectionResult("closed", joined_s=19.9, heard_s=20)
    assert [searching.after(brief, 20) for _ in range(6)] == [0, 0.2, 0, 0.4, 0, 0.8]


@pytest.mark.parametrize("at_s", [10.5, 20])
def test_returns_to_the_first_route_when_the_coordinator_says_so(
    at_s: float,
) -> None:
    searching = search(3)
    searching.after(FAILED, 0)
    searching.after(ConnectionResult("closed", joined_s=0, heard_s=10), 10)
    assert searching.route == routes(3)[1]
    searching.after(ConnectionResult("its relay is back", joined_s=10, heard_s=at_s, is_to_first=True), at_s)
    assert searching.route == routes(3)[0]


def test_honors_the_coordinators_retry_after_without_timing_out() -> None:
    searching = search(2, reconnect_timeout_s=10, drawn=0)
    for now_s in range(0, 1_000, 30):
        assert (searching.after(ConnectionResult("full", retry_after_s=30), now_s), searching.is_detour) == (
            30,
            False,
        )
    assert searching.after(ConnectionResult("full", retry_after_s=1e9), 1_000) == 3_600


def test_honors_retry_after_up_to_a_minute_if_all_routes_send_it() -> None:
    searching = search(2, drawn=0)

    def after(*asked_s: float | None) -> list[float | None]:
        return [searching.after(ConnectionResult("HTTP 429", route_after_s=each), 0) for each in asked_s]

    assert [after(9, 7), after(None, 7), after(1e9, 1e9)] == [[0, 7], [0, 0.2], [0, 60]]


def test_connect_timeout_grows_with_each_pass() -> None:
    searching = search(2, drawn=0)
    times = []
    for _ in range(10):
        times.append(searching.connect_s(0))
        searching.after(FAILED, 0)
    assert times == [5, 5, 10, 10, 15, 15, 20, 20, 20, 20]
    assert (searching.connect_s(45.5), searching.connect_s(59.9)) == (14.5, 3)


def test_a_local_stall_does_not_count_toward_the_heartbeat_timeout() -> None:
    clock = ListeningClock(most_s=2, now_s=100)
    clock.tick(101)
    assert clock.at(101.5) == 1.5
    clock.tick(4_000)
    assert clock.at(4_000) == 3
    assert clock.at(3_999) == 3
