"""Accumulates the state changes and effects of one state machine transition."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, TypeVar

from heliotrope.errors import HelioError
from heliotrope.island.clocks import Clock, Outer
from heliotrope.island.state import Effect, IslandState

T = TypeVar("T")


class Transition:
    def __init__(self, state: IslandState) -> None:
        self.state = state
        self.effects: list[Effect] = []

    def update(self, **change: Any) -> None:
        self.state = replace(self.state, **change)

    def set_clock(self, fragment: int, clock: Clock) -> None:
        self.update(clocks=with_item(self.state.clocks, fragment, clock))

    def effect(self, effect: Effect) -> None:
        self.effects.append(effect)

    @property
    def outer(self) -> Outer:
        """The outer settings of the joined run."""
        assert self.state.outer is not None
        return self.state.outer


def with_item(items: tuple[T, ...], at: int, item: T) -> tuple[T, ...]:  # noqa: UP047 (T is a released name)
    return (*items[:at], item, *items[at + 1 :])


def malformed(did: str) -> HelioError:
    return HelioError(
        "HELIO-4004", f"The coordinator {did}.", "Both sides must run the same version of Heliotrope."
    )


def no_such_fragment(fragment: int) -> HelioError:
    return malformed(f"referred to fragment {fragment}, which does not exist")
