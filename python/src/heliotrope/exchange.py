"""Encodes an island's updates and decodes merged fragments. Independent of the training framework.

The caller owns the arrays of global parameters, which may be in shared memory. It must not write to an array
while `needed` returns it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

import numpy as np

from heliotrope.codecs import Buffer, Codec, FloatArray, Update, codec_for, encode_numbers, malformed
from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment


@dataclass(frozen=True, slots=True)
class EncodedFragment:
    """A fragment on the wire: full f32 parameters, or a delta in the named codec."""

    form: Literal["parameters", "update"]
    codec: str
    payload: Buffer


@dataclass(frozen=True, slots=True)
class ExchangeState:
    """The codec state in an island's checkpoint, one array per fragment."""

    # Error feedback residuals, as of the last merge.
    residuals: tuple[FloatArray, ...]
    memories: tuple[FloatArray, ...]


@dataclass(frozen=True, slots=True)
class _CodecState:
    residual: FloatArray
    memory: FloatArray


@dataclass(slots=True)
class _FragmentState:
    """Exchange state of one fragment."""

    layout: Fragment
    codec: Codec
    # The global parameters against which the next delta is computed.
    base: FloatArray
    # Codec state after the last merged update, and (round, state) for the update in flight.
    settled: _CodecState
    pending: tuple[int, _CodecState] | None = None
    # Newer global parameters by version. Training may continue from any of them.
    later: dict[int, FloatArray] = field(default_factory=dict)

    def settle(self, round: int) -> None:
        """Commit the pending codec state if its update was merged. `round` is the latest merged round."""
        if self.pending is not None and self.pending[0] <= round:
            self.settled, self.pending = self.pending[1], None


class FragmentExchange:
    def __init__(
        self,
        fragments: Sequence[Fragment],
        up_codec: str,
        max_staleness: int,
        parameters: Sequence[FloatArray],
        error_feedback: bool = True,
    ) -> None:
        """`parameters` are the latest global parameters by fragment. The other settings come from the job."""
        # With f32, full parameters are sent, which needs no common base. With staleness, bases can differ, so
        # deltas are sent.
        self._sends_whole = up_codec == "f32" and max_staleness == 0
        self._up_codec = up_codec
        self._error_feedback = error_feedback
        self._fragments = [
            self._begin(layout, codec_for(up_codec, layout), own)
            for layout, own in zip(fragments, parameters, strict=True)
        ]

    def _begin(self, layout: Fragment, codec: Codec, parameters: FloatArray) -> _FragmentState:
        # A lossless codec has no residual.
        residual = np.zeros(0 if self._sends_whole else layout.elements, np.float32)
        side = _CodecState(residual, np.zeros(codec.memory_elements, np.float32))
        return _FragmentState(layout, codec, _sized(layout, parameters), side)

    def contribute(self, fragment: int, own: FloatArray, round: int) -> EncodedFragment:
        """Encode the island's parameters for a fragment. `own` can be reused as soon as this returns.

        A repeated or lost update is encoded again from the last committed residual. Raises HELIO-2002 if a
        value is NaN or infinite.
        """
        state = self._fragments[fragment]
        if self._sends_whole:
            return EncodedFragment("parameters", "f32", encode_numbers("f32", own).data)
        settled = state.settled
        sent = state.codec.send(Update(own, state.base, settled.residual, settled.memory))
        if not self._error_feedback:
            sent.residual.fill(0)
        state.pending = (round, _CodecState(sent.residual, sent.memory))
        return EncodedFragment("update", self._up_codec, sent.payload)

    def pseudo_gradient(self, fragment: int, own: FloatArray) -> FloatArray:
        """Base − own, for secure aggregation. Its quantization is fine enough to omit error feedback."""
        return self._fragments[fragment].base - own

    def receive(
        self,
        fragment: int,
        version: int,
        encoded: EncodedFragment,
        round: int,
        into: FloatArray | None = None,
    ) -> FloatArray:
        """Decode the next version of a merged fragment into an array, and keep a reference to it.

        `round` is this island's latest merged round. Raises HELIO-4004 if the payload is malformed, or
        HELIO-4008 if a value is NaN or infinite. After an error, only `into` has changed.
        """
        state = self._fragments[fragment]
        newest = next(reversed(state.later.values()), state.base)
        whole = encoded.form == "parameters"
        codec = codec_for("f32" if whole else encoded.codec, state.layout)
        if into is None:
            into = np.empty(state.layout.elements, np.float32)
        # Non-finite values raise a HelioError, so numpy's warnings are redundant.
        with np.errstate(all="ignore"):
            for start, chunk in codec.read(encoded.payload):
                _require_finite(chunk)
                place = slice(start, start + chunk.size)
                if whole or start >= codec.statistics_offset:
                    into[place] = chunk
                else:
                    np.add(newest[place], chunk, out=into[place])
        state.later[version] = into
        state.settle(round)
        return into

    def needed(self, fragment: int) -> tuple[FloatArray, ...]:
        """The arrays of global parameters that are in use and must not be overwritten."""
        state = self._fragments[fragment]
        # Read `later` first: `rebase` may be moving one of its arrays to `base` in another thread.
        return (*state.later.values(), state.base)

    def show(self, fragment: int, version: int, parameters: FloatArray, round: int) -> None:
        """Store a full fragment as the latest version. It replaces all versions newer than the base."""
        state = self._fragments[fragment]
        state.later = {version: _sized(state.layout, parameters)}
        state.settle(round)

    def reset(self, fragment: int, parameters: FloatArray, round: int) -> None:
        """Replace the base with a full fragment after a reconnect."""
        state = self._fragments[fragment]
        state.base = _sized(state.layout, parameters)
        state.later = {}
        state.settle(round)

    def rebase(self, fragment: int, version: int) -> None:
        """Make `version` the base for the next delta. Does nothing if it is the base already."""
        state = self._fragments[fragment]
        if version in state.later:
            state.base = state.later[version]
            state.later = {each: held for each, held in state.later.items() if each > version}

    def save(self) -> ExchangeState:
        """Return the state for a checkpoint. The arrays are not copied; they are never modified."""
        settled = [state.settled for state in self._fragments]
        return ExchangeState(tuple(side.residual for side in settled), tuple(side.memory for side in settled))

    def load(self, saved: ExchangeState) -> None:
        """Restore from a checkpoint. Raises HELIO-3001 if it has different fragments or a different codec."""
        if self._sends_whole:
            return
        sides = [_CodecState(*each) for each in zip(saved.residuals, saved.memories, strict=True)]
        if [_sizes(side) for side in sides] != [_sizes(state.settled) for state in self._fragments]:
            raise HelioError(
                "HELIO-3001",
                "The codec state in the checkpoint does not match the sizes of this run's fragments.",
                "Use a checkpoint of this run.",
            )
        for state, side in zip(self._fragments, sides, strict=True):
            state.settled = _CodecState(side.residual.copy(), side.memory.copy())
            state.pending = None


def _sizes(side: _CodecState) -> tuple[int, int]:
    return side.residual.size, side.memory.size


def _sized(layout: Fragment, parameters: FloatArray) -> FloatArray:
    if parameters.size != layout.elements:
        raise malformed(f"it has {parameters.size} numbers instead of {layout.elements}")
    return parameters


def _require_finite(chunk: FloatArray) -> None:
    if not np.isfinite(chunk).all():
        raise HelioError(
            "HELIO-4008",
            "A fragment cannot be used: it holds numbers that are not finite.",
            "Training diverged on the sender: lower inner.learningRate.",
        )
