"""Encodings of one fragment of float32 values, specified bit by bit in docs/reference/protocol.md.

Numbers are worked on a chunk at a time, so that all passes over a chunk find it in the processor's cache, and
a fragment needs no second one of its size.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final, TypeAlias

import numpy as np
import numpy.typing as npt

from heliotrope.errors import HelioError

Numbers: TypeAlias = npt.NDArray[np.float32]
Bytes: TypeAlias = npt.NDArray[np.uint8]
Buffer: TypeAlias = bytes | bytearray | memoryview

# Numbers that share one scale.
BLOCK: Final = 256
# Numbers that are worked on at once. Measured: fewer cost more calls, more fall out of the cache.
CHUNK: Final = 65_536


@dataclass(frozen=True, slots=True)
class Update:
    """An island's parameters, what they are the difference to, and what earlier updates have left over."""

    own: Numbers
    base: Numbers
    # Error feedback (Seide et al. 2014; Karimireddy et al., arXiv 1901.09847): nothing is lost, only late.
    residual: Numbers
    # What the codec kept from the last payload: `Codec.memory_elements` numbers, zeros at first.
    memory: Numbers

    def write(self, start: int, into: Numbers) -> None:
        """into ← base − own + residual, from place `start` on."""
        end = start + into.size
        # Both steps are rounded as the TypeScript codecs round them, and give the same signs to zeros.
        np.subtract(self.own[start:end], self.base[start:end], out=into)
        np.subtract(self.residual[start:end], into, out=into)


@dataclass(frozen=True, slots=True)
class Sent:
    payload: memoryview
    # What the payload does not carry, and the codec's memory: both belong to the next update.
    residual: Numbers
    memory: Numbers


@dataclass(frozen=True)
class Codec(ABC):
    """A way to encode fragments of so many numbers."""

    elements: int

    @property
    def statistics_offset(self) -> int:
        """From this index on, a payload has the values of running statistics and not differences."""
        return self.elements

    @property
    def memory_elements(self) -> int:
        """Numbers that a sender keeps from one payload to the next, beside its residual."""
        return 0

    def send(self, update: Update) -> Sent:
        """Encodes base − own + residual. Keeps no reference to any array of `update`.

        Raises HELIO-2002 when a number is not finite.
        """
        left = np.empty(self.elements, np.float32)
        memory = update.memory.copy()
        # What is not finite is refused with a sentence; numpy need not warn of it as well.
        with np.errstate(all="ignore"):
            payload = self.encode(update, left, memory)
        return Sent(payload.data, left, memory)

    @abstractmethod
    def encode(self, update: Update, left: Numbers, memory: Numbers) -> Bytes:
        """Gives the payload, and leaves in `left` what it does not carry, and in `memory` what is kept."""

    @abstractmethod
    def read(self, payload: Buffer) -> Iterator[tuple[int, Numbers]]:
        """The numbers of a payload from first to last, in chunks with the places where they begin.

        A chunk is good only until the next one is taken. Raises HELIO-4004 when the payload is not one of
        this codec.
        """

    def subtract(self, payload: Bytes, left: Numbers) -> None:
        """left ← left − what a reader of the payload will have."""
        for start, chunk in self.read(payload.data):
            left[start : start + chunk.size] -= chunk


def not_finite() -> HelioError:
    return HelioError(
        "HELIO-2002", "A number to be sent is not finite.", "Training diverged: lower inner.rate."
    )


def malformed(detail: str) -> HelioError:
    return HelioError(
        "HELIO-4004",
        f"A fragment cannot be read: {detail}.",
        "Both sides must run the same version and the same run.",
    )
