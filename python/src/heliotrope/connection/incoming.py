"""Events that the connection delivers to the session."""

from dataclasses import dataclass
from pathlib import Path

from heliotrope.protocol.frames import Content
from heliotrope.protocol.messages import CoordinatorMessage


@dataclass(frozen=True, slots=True)
class Connected:
    """A connection opened. Later messages are sent on it."""


@dataclass(frozen=True, slots=True)
class Lost:
    """The connection was lost. Messages are dropped until it reconnects."""


@dataclass(frozen=True, slots=True)
class InboundMessage:
    message: CoordinatorMessage


@dataclass(frozen=True, slots=True)
class Received:
    """A transfer completed and its hash was verified."""

    content: Content
    payload: memoryview | Path
    """The bytes, owned by the receiver. For `base`, a file that exists until the connection is closed."""
    since_s: float
    """Arrival time of the first byte (`time.monotonic`)."""
    hash: str = ""


Incoming = Connected | Lost | InboundMessage | Received
