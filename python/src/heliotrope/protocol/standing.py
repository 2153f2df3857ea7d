"""Where an island is, as a person understands it: a word, the cause, what comes next, a command that helps.

It travels both ways: an island says why it does not train, the coordinator says what it makes of it.
"""

from typing import Annotated, Literal, TypedDict

from heliotrope.protocol.schema import Limits

State = Literal["waiting", "joining", "training", "holding", "away", "gone", "banned", "finished"]
"""Those that this version says. Another may say others: whoever shows them shows the word."""

Sentence = Annotated[str, Limits(most=2_000)]


class Next(TypedDict):
    """What happens next; `atS` in seconds since 1970, null where nobody knows."""

    what: Sentence
    atS: float | None


class Standing(TypedDict):
    state: Annotated[str, Limits(most=32)]
    reason: Annotated[str, Limits(most=64, pattern="[a-z][a-z0-9-]*")]
    next: Next | None
    fix: Annotated[str, Limits(most=500)] | None


def standing(
    state: State, reason: str, what: str | None = None, at_s: float | None = None, fix: str | None = None
) -> Standing:
    """`reason` is a word of docs/reference/protocol.md, such as `quiet-hours`."""
    return {
        "state": state,
        "reason": reason,
        "next": None if what is None else {"what": what, "atS": at_s},
        "fix": fix,
    }
