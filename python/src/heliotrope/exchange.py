"""Encodes an island's updates and decodes merged fragments. Independent of the training framework.

The caller owns the arrays of global parameters, which may be in shared memory. It must not write to an array
while `needed` returns it. With a dense codec, a "fragment" may be any sequence of a real fragment's slices,
and threads may encode or decode different slices at the same time.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal

import numpy as np

from heliotrope.codecs import Buffer, Codec, FloatArray, Update, codec_for, encode_numbers, malformed
from heliotrope.codecs.codec import Bytes
from heliotrope.codecs.numbers import NumberCodec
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


@dataclass(frozen=True, slots=True)
class Encoder:
    """Encodes one update. It reads the arrays that were current when it was created."""

    layout: Fragment
    codec: str
    update: Update
    # Receives the codec state that applies once this update is merged. None if parameters are sent.
    following: _CodecState | None
    error_feedback: bool

    def encode(self, part: slice, reusable: Bytes | None = None) -> Bytes:
        """Encode the whole fragment or one slice. Raises HELIO-2002 if a value is NaN or infinite.

        :param reusable: an earlier payload that nothing reads any more, and that may be overwritten
        """
        update, following = self.update, self.following
        if following is None:
            return encode_numbers("f32", update.own[part], reusable)
        inputs = Update(update.own[part], update.base[part], update.residual[part], update.memory)
        codec, residual = _codec_of(self.codec, self.layout, part), following.residual[part]
        # Non-finite values raise a HelioError, so numpy's warnings are redundant.
        with np.errstate(all="ignore"):
            if isinstance(codec, NumberCodec):
                payload = codec.encode(inputs, residual, following.memory, reusable)
            else:
                payload = codec.encode(inputs, residual, following.memory)
        if not self.error_feedback:
            residual.fill(0)
        return payload


@dataclass(frozen=True, slots=True)
class Decoder:
    """Decodes one global version into an array."""

    layout: Fragment
    codec: str
    # The version to which the payload is added. None if it holds parameters.
    previous: FloatArray | None
    into: FloatArray

    def decode(self, part: slice, payload: Buffer) -> None:
        """Decode the whole fragment or one slice.

        Raises HELIO-4004 if the payload is malformed, or HELIO-4008 if a value is NaN or infinite.
        """
        codec = _codec_of(self.codec, self.layout, part)
        with np.errstate(all="ignore"):
            is_finite = codec.is_surely_finite(payload)
            for start, chunk in codec.read(payload):
                if not is_finite:
                    _require_finite(chunk)
                place = slice(part.start + start, part.start + start + chunk.size)
                if self.previous is None or start >= codec.statistics_offset:
                    self.into[place] = chunk
                else:
                    np.add(self.previous[place], chunk, out=self.into[place])


@dataclass(slots=True)
class _FragmentState:
    """Exchange state of one fragment."""

    layout: Fragment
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
        new_residual: Callable[[int], FloatArray] | None = None,
    ) -> None:
        """`parameters` are the latest global parameters by fragment. The other settings come from the job.

        `new_residual` returns an array for a fragment that `needed` does not list: zeros at the first call.
        """
        # With f32, full parameters are sent, which needs no common base. With staleness, bases can differ, so
        # deltas are sent.
        self._sends_whole = up_codec == "f32" and max_staleness == 0
        self._up_codec = up_codec
        self._error_feedback = error_feedback
        self._new_residual = new_residual or (lambda at: np.zeros(fragments[at].elements, np.float32))
        self._fragments = [
            self._begin(fragment, layout, own)
            for fragment, (layout, own) in enumerate(zip(fragments, parameters, strict=True))
        ]

    def _begin(self, fragment: int, layout: Fragment, parameters: FloatArray) -> _FragmentState:
        # A lossless codec has no residual.
        residual = np.zeros(0, np.float32) if self._sends_whole else self._new_residual(fragment)
        memory = np.zeros(codec_for(self._up_codec, layout).memory_elements, np.float32)
        return _FragmentState(layout, _sized(layout, parameters), _CodecState(residual, memory))

    def encoding(self, preferred: str | None = None) -> tuple[Literal["parameters", "update"], str]:
        """The form and codec of an update. `preferred` is a dense codec in place of the run's dense one."""
        return ("parameters", "f32") if self._sends_whole else ("update", preferred or self._up_codec)

    def encoder(self, fragment: int, own: FloatArray, round: int, codec: str) -> Encoder:
        """Begin an update, which must be completely encoded before the next update or version begins.

        A repeated or lost update is encoded again from the last committed residual.
        """
        state = self._fragments[fragment]
        settled, following = state.settled, None
        if not self._sends_whole:
            # The abandoned update's array can be reused.
            state.pending = None
            following = _CodecState(self._new_residual(fragment), settled.memory.copy())
            state.pending = round, following
        update = Update(own, state.base, settled.residual, settled.memory)
        return Encoder(state.layout, codec, update, following, self._error_feedback)

    def contribute(self, fragment: int, own: FloatArray, round: int) -> EncodedFragment:
        """Encode a whole update with :meth:`encoder`. `own` can be reused as soon as this returns."""
        form, codec = self.encoding()
        return EncodedFragment(
            form, codec, self.encoder(fragment, own, round, codec).encode(slice(0, own.size)).data
        )

    def base(self, fragment: int) -> FloatArray:
        """The global parameters against which the next delta is computed."""
        return self._fragments[fragment].base

    def settle(self, fragment: int, round: int) -> None:
        """Commit the last update's codec state if it was merged. `round` is the latest merged round."""
        self._fragments[fragment].settle(round)

    def decoder(self, fragment: int, form: str, codec: str, into: FloatArray) -> Decoder:
        """Begin the next version. :meth:`add` stores it."""
        state = self._fragments[fragment]
        if form == "parameters":
            return Decoder(state.layout, "f32", None, into)
        return Decoder(state.layout, codec, next(reversed(state.later.values()), state.base), into)

    def add(self, fragment: int, version: int, parameters: FloatArray, round: int) -> None:
        state = self._fragments[fragment]
        state.later[version] = parameters
        state.settle(round)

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
        if into is None:
            into = np.empty(self._fragments[fragment].layout.elements, np.float32)
        self.decoder(fragment, encoded.form, encoded.codec, into).decode(slice(0, into.size), encoded.payload)
        self.add(fragment, version, into, round)
        return into

    def needed(self, fragment: int) -> tuple[FloatArray, ...]:
        """The arrays of global parameters and residuals that are in use and must not be overwritten."""
        state = self._fragments[fragment]
        pending = () if state.pending is None else (state.pending[1].residual,)
        return (*state.later.values(), state.base, state.settled.residual, *pending)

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
        """Return the state for a checkpoint. The arrays are not copied, and stay valid while `needed`."""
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
            if side.residual is not state.settled.residual:
                np.copyto(state.settled.residual, side.residual)
            state.settled = _CodecState(state.settled.residual, side.memory.copy())
            state.pending = None


def _codec_of(name: str, layout: Fragment, part: slice) -> Codec:
    elements = part.stop - part.start
    return codec_for(name, layout if elements == layout.elements else Fragment(elements, ()))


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
