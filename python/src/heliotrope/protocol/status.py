"""An island's status for display: state, reason, next event, and a suggested command.

Both sides send it: the island to explain why it is not training, the coordinator to give its own view.
"""

from typing import Annotated, Literal, TypedDict

from heliotrope.protocol.schema import Limits

State = Literal["waiting", "joining", "training", "holding", "away", "gone", "banned", "finished"]
"""The states that this version sends. Unknown states from a newer peer are displayed as they are."""

Sentence = Annotated[str, Limits(most=2_000)]


class Next(TypedDict):
    """The next expected event. `atS` is Unix time in seconds, or null if unknown."""

    what: Sentence
    atS: float | None


class Status(TypedDict):
    state: Annotated[str, Limits(most=32)]
    reason: Annotated[str, Limits(most=64, pattern="[a-z][a-z0-9-]*")]
    next: Next | None
    fix: Annotated[str, Limits(most=500)] | None


def make_status(
    state: State, reason: str, what: str | None = None, at_s: float | None = None, fix: str | None = None
) -> Status:
    """Build a status. `reason` is a code from docs/reference/protocol.md, such as `quiet-hours`."""
    return {
        "state": state,
        "reason": reason,
        "next": None if what is None else {"what": what, "atS": at_s},
        "fix": fix,
    }
