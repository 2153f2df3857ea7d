"""The state, events and effects of the island's state machine."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal

from heliotrope.island.clocks import Clock, Outer, RoundRanges
from heliotrope.protocol.status import Status

# A control message or transfer header, already validated by `protocol/messages.py`.
Message = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class FragmentCursor:
    """This island's position in a fragment's rounds, which the coordinator sends before the fragment."""

    fragment: int
    version: int
    steps_until_due: int
    # This island's latest round that is merged, or stored for the next merge.
    round: int
    # Steps that the island may train past the end of the round, and keep on top of the next merge.
    overlap_steps: int = 0
    # Steps by which the island reads its data ahead of the run's step, or behind it.
    data_lead: int = 0
    lease: RoundRanges | None = None
    # The share of its overlapped progress that the island keeps, in place of the run's.
    overlap_scale: float | None = None


@dataclass(frozen=True, slots=True)
class Global:
    """Metadata of a global fragment version, combined with its `place` message."""

    fragment: int
    version: int
    run_step: int
    steps_until_due: int
    round: int
    # Encoding of a merged fragment.
    form: Literal["parameters", "update"] = "parameters"
    codec: str = "f32"
    overlap_steps: int = 0
    data_lead: int = 0
    lease: RoundRanges | None = None
    overlap_scale: float | None = None


@dataclass(frozen=True, slots=True)
class PendingTransfers:
    """The transfers that are still outstanding while the island joins."""

    welcome: Message
    preparation: bool
    base: bool
    fragments: tuple[int, ...]

    @property
    def is_complete(self) -> bool:
        return not (self.preparation or self.base or self.fragments)


@dataclass(frozen=True, slots=True)
class QueuedMessage:
    """A message queued behind fragments that are still being decoded, to preserve the sending order."""

    after: int
    message: Message


# In 0.2.0, `clocks` followed `rest`.
@dataclass(frozen=True, slots=True)
class IslandState:
    # lost: no connection. joining: receiving the run's state. joined: may respond and report.
    link: Literal["lost", "joining", "joined"] = "lost"
    # The run's id; None before the first `welcome`.
    run: str | None = None
    outer: Outer | None = None
    awaited: PendingTransfers | None = None
    # Whether the model, data and parameters are loaded.
    prepared: bool = False
    training: bool = False
    # Why the owner's energy policy has paused training; None if it has not.
    rest: Status | None = None
    # Whether a pause has ended and the coordinator has not answered with `start` yet. That answer follows
    # every merge decided during the pause, and such a merge would overwrite any step taken before it arrives.
    is_resuming: bool = False
    clocks: tuple[Clock, ...] = ()
    # Latest decoded version of each fragment. With one-step delay, the clock may refer to the one before.
    newest: tuple[Global, ...] = ()
    # Latest received version of each fragment, including versions still being decoded.
    came: tuple[int, ...] = ()
    # Positions announced for upcoming versions of each fragment, newest first.
    places: tuple[FragmentCursor, ...] = ()
    # Numbers of merged fragments received and decoded.
    arrived: int = 0
    opened: int = 0
    later: tuple[QueuedMessage, ...] = ()
    # Step in the learning rate schedule and data: the run's merged steps plus local steps since then.
    place: int = 0
    # Seconds per inner step (moving average).
    step_s: float = 0.0
    # Whether the training loop uses DP-SGD, so that every step spends privacy budget.
    adds_noise: bool = False


# Events.


@dataclass(frozen=True, slots=True)
class Connected:
    pass


@dataclass(frozen=True, slots=True)
class Lost:
    pass


@dataclass(frozen=True, slots=True)
class PolicyChanged:
    """The owner's policy paused training (or allowed it: None). Repeated when the reason or time changes."""

    rest: Status | None


@dataclass(frozen=True, slots=True)
class InboundMessage:
    message: Message


@dataclass(frozen=True, slots=True)
class Received:
    """A transfer completed. The session holds its payload."""

    content: Message


@dataclass(frozen=True, slots=True)
class Prepared:
    # The local checkpoint that was restored. If `clocks` is None, at most the optimizer state was restored.
    restored: str | None
    clocks: tuple[Clock, ...] | None
    place: int


@dataclass(frozen=True, slots=True)
class Decoded:
    content: Global


@dataclass(frozen=True, slots=True)
class Stepped:
    """Steps taken since the last poll, and the seconds per step."""

    steps: int
    tokens: int
    step_s: float


Event = Connected | Lost | PolicyChanged | InboundMessage | Received | Prepared | Decoded | Stepped


# Effects, which the session executes in order.


@dataclass(frozen=True, slots=True)
class Hello:
    nonce: str
    run: str


@dataclass(frozen=True, slots=True)
class FragmentVersions:
    version: int
    newest: int
    round: int


@dataclass(frozen=True, slots=True)
class Resume:
    run: str | None
    holds: tuple[FragmentVersions, ...]


@dataclass(frozen=True, slots=True)
class KeepReceipt:
    message: Message


@dataclass(frozen=True, slots=True)
class Planned:
    plan: Message | None


@dataclass(frozen=True, slots=True)
class Log:
    sentence: str


@dataclass(frozen=True, slots=True)
class Send:
    message: Message


@dataclass(frozen=True, slots=True)
class Prepare:
    """Load the model, parameters and local checkpoint. Followed by a `Prepared` event."""

    welcome: Message


@dataclass(frozen=True, slots=True)
class Decode:
    """Store a merged fragment as the next version. Followed by a `Decoded` event."""

    content: Global


@dataclass(frozen=True, slots=True)
class Keep:
    """How much local progress survives when global parameters are applied.

    With `share` α: θ ← α θ + (1 − α) θ_global. With `moved_from`: θ ← θ_global + (θ − θ_from), where θ_from
    is the last upload ("handing-in") or the last received version ("receipt").
    """

    share: float = 0.0
    moved_from: Literal["handing-in", "receipt"] | None = None


KEEP_NOTHING = Keep(0.0)
KEEP_EVERYTHING = Keep(1.0)


@dataclass(frozen=True, slots=True)
class ApplyGlobal:
    """Apply the latest global parameters of a fragment, and continue from step `place`."""

    fragment: int
    keep: Keep
    place: int


@dataclass(frozen=True, slots=True)
class StoreGlobal:
    """Store a full fragment, sent for evaluation, as the latest version."""

    content: Global


@dataclass(frozen=True, slots=True)
class Reset:
    """Reset a fragment's base to a full global version."""

    content: Global


@dataclass(frozen=True, slots=True)
class Rebase:
    """Use this global version as the base of the next delta."""

    fragment: int
    version: int


@dataclass(frozen=True, slots=True)
class Snapshot:
    """Snapshot a fragment's local parameters for a later upload."""

    fragment: int


@dataclass(frozen=True, slots=True)
class Contribute:
    """Encode and upload an update in the background, from a new snapshot or from the last `Snapshot`."""

    fragment: int
    version: int
    round: int
    steps: int
    tokens: int
    was_read: bool
    # With secure aggregation: the request, which describes the sum.
    pull: Message | None = None

    @property
    def session(self) -> str | None:
        """The secure sum for which the update's masks are valid."""
        return None if self.pull is None else str(self.pull["sum"]["session"])


@dataclass(frozen=True, slots=True)
class Unmask:
    """Answer a `witness` or `unmask` request."""

    message: Message


@dataclass(frozen=True, slots=True)
class Evaluate:
    message: Message


@dataclass(frozen=True, slots=True)
class Save:
    checkpoint: str
    clocks: tuple[Clock, ...]


@dataclass(frozen=True, slots=True)
class End:
    reason: str


Effect = (
    Hello
    | Resume
    | KeepReceipt
    | Planned
    | Log
    | Send
    | Prepare
    | Decode
    | ApplyGlobal
    | StoreGlobal
    | Reset
    | Rebase
    | Snapshot
    | Contribute
    | Unmask
    | Evaluate
    | Save
    | End
)


@dataclass(frozen=True, slots=True)
class Activity:
    """The next action: train if `hold_until_s` is None, otherwise wait until that time at most."""

    hold_until_s: float | None


WAIT_FOREVER = Activity(math.inf)
