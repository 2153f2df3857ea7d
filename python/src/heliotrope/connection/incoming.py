"""Events that the connection delivers to the session."""

import asyncio
from dataclasses import dataclass, field
from pathlib import Path

from heliotrope.protocol.frames import Content
from heliotrope.protocol.messages import CoordinatorMessage
from heliotrope.protocol.slices import DownloadSlice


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


@dataclass(frozen=True, slots=True)
class Download:
    """A transfer by slices has begun. The receiver ends it with `end_download` or `abandon`."""

    number: int
    content: Content
    slices: asyncio.Queue[DownloadSlice] = field(default_factory=asyncio.Queue)
    """The slices that are ready, which do not wait behind other messages."""
    lost: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the connection closes, which ends the validity of the URLs."""


Incoming = Connected | Lost | InboundMessage | Received | Download
