"""Encodings of one fragment of float32 values, specified bit by bit in docs/reference/protocol.md.

Values are processed in chunks that fit the CPU cache, so encoding needs no full-size temporary array.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import numpy as np
import numpy.typing as npt

from heliotrope.errors import HelioError

FloatArray = npt.NDArray[np.float32]
Bytes = npt.NDArray[np.uint8]
Buffer = bytes | bytearray | memoryview

# Number of values that share one quantization scale.
BLOCK: Final = 256
# Values per chunk. Measured: smaller chunks add call overhead, larger ones miss the CPU cache.
CHUNK: Final = 65_536
# The same for dense codecs, which make more and shorter NumPy calls on each chunk.
DENSE_CHUNK: Final = 2 * CHUNK


@dataclass(frozen=True, slots=True)
class Update:
    """Encoder input: the island's parameters, the global parameters they started from, and codec state."""

    own: FloatArray
    base: FloatArray
    # Error feedback (Seide et al. 2014; Karimireddy et al., arXiv 1901.09847): the compression error of
    # earlier updates, which is added to this one.
    residual: FloatArray
    # Codec state from the previous payload: `Codec.memory_elements` values, initially zero.
    memory: FloatArray

    def write(self, start: int, into: FloatArray) -> None:
        """into ← base − own + residual, beginning at index `start`."""
        end = start + into.size
        # This order of operations matches the rounding and the signed zeros of the TypeScript codecs.
        np.subtract(self.own[start:end], self.base[start:end], out=into)
        np.subtract(self.residual[start:end], into, out=into)


@dataclass(frozen=True, slots=True)
class EncodedUpdate:
    payload: memoryview
    # Compression error and codec state, both inputs of the next update.
    residual: FloatArray
    memory: FloatArray


@dataclass(frozen=True)
class Codec(ABC):
    """Encoder and decoder for fragments with `elements` values."""

    elements: int

    @property
    def statistics_offset(self) -> int:
        """Index from which a payload holds absolute running statistics (batch norm) instead of deltas."""
        return self.elements

    @property
    def memory_elements(self) -> int:
        """Size of the state that the sender keeps between payloads, excluding the residual."""
        return 0

    def send(self, update: Update) -> EncodedUpdate:
        """Encode base − own + residual. Keeps no reference to the arrays of `update`.

        Raises HELIO-2002 if a value is NaN or infinite.
        """
        left = np.empty(self.elements, np.float32)
        memory = update.memory.copy()
        # Non-finite values raise a HelioError, so numpy's warnings are redundant.
        with np.errstate(all="ignore"):
            payload = self.encode(update, left, memory)
        return EncodedUpdate(payload.data, left, memory)

    @abstractmethod
    def encode(self, update: Update, left: FloatArray, memory: FloatArray) -> Bytes:
        """Return the payload. Writes the compression error to `left` and the codec state to `memory`."""

    @abstractmethod
    def read(self, payload: Buffer) -> Iterator[tuple[int, FloatArray]]:
        """Decode a payload in order, yielding (start index, chunk).

        Each chunk is valid only until the next is requested. Raises HELIO-4004 if the payload is malformed.
        """

    def is_surely_finite(self, payload: Buffer) -> bool:
        """Whether a payload is known, without decoding it, to hold no NaN or infinity."""
        return False

    def subtract(self, payload: Bytes, left: FloatArray) -> None:
        """left ← left − the decoded payload."""
        for start, chunk in self.read(payload.data):
            left[start : start + chunk.size] -= chunk


def not_finite() -> HelioError:
    return HelioError(
        "HELIO-2002",
        "The update contains a value that is not finite.",
        "Training diverged: lower inner.learningRate.",
    )


def malformed(detail: str) -> HelioError:
    return HelioError(
        "HELIO-4004",
        f"A fragment cannot be decoded: {detail}.",
        "Check that both sides use the same Heliotrope version and the same run.",
    )
