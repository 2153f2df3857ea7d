"""An island's side of the exchange: encodes contributions and decodes merged fragments.

It knows nothing of training. Global parameters are kept where the caller has them, perhaps in memory that is
shared with another process: he writes into none of them while `needed` names it.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

import numpy as np

from heliotrope.codecs import Buffer, Codec, Numbers, Update, codec_for, encode_numbers, malformed
from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment


@dataclass(frozen=True, slots=True)
class EncodedFragment:
    """A fragment as it travels: the parameters themselves (in f32), or a difference in the named codec."""

    form: Literal["parameters", "update"]
    codec: str
    payload: Buffer


@dataclass(frozen=True, slots=True)
class ExchangeState:
    """What an island's checkpoint keeps of the exchange; one array a fragment."""

    # What its lossy contributions left over (error feedback), up to the last merge.
    residuals: tuple[Numbers, ...]
    memories: tuple[Numbers, ...]


@dataclass(frozen=True, slots=True)
class _Side:
    residual: Numbers
    memory: Numbers


@dataclass(slots=True)
class _FragmentState:
    """What an island keeps of a fragment for the exchange."""

    layout: Fragment
    codec: Codec
    # The global parameters that its next contribution is the difference to.
    base: Numbers
    # As of the last contribution that was merged; and with the one that is under way, of its round.
    settled: _Side
    pending: tuple[int, _Side] | None = None
    # Global parameters that came since, by version: training may go on from any of them.
    later: dict[int, Numbers] = field(default_factory=dict)

    def settle(self, round: int) -> None:
        """Residual and memory count once the contribution was merged. `round` is the newest that was."""
        if self.pending is not None and self.pending[0] <= round:
            self.settled, self.pending = self.pending[1], None


class FragmentExchange:
    def __init__(
        self,
        fragments: Sequence[Fragment],
        up_codec: str,
        max_staleness: int,
        parameters: Sequence[Numbers],
        error_feedback: bool = True,
    ) -> None:
        """`parameters` are the newest global ones, by fragment; the settings are the job's."""
        # In full precision the parameters themselves are sent, which needs no common base; unless bases may
        # differ.
        self._sends_whole = up_codec == "f32" and max_staleness == 0
        self._up_codec = up_codec
        self._error_feedback = error_feedback
        self._fragments = [
            self._begin(layout, codec_for(up_codec, layout), own)
            for layout, own in zip(fragments, parameters, strict=True)
        ]

    def _begin(self, layout: Fragment, codec: Codec, parameters: Numbers) -> _FragmentState:
        # An exact codec leaves no residual.
        residual = np.zeros(0 if self._sends_whole else layout.elements, np.float32)
        side = _Side(residual, np.zeros(codec.memory_elements, np.float32))
        return _FragmentState(layout, codec, _sized(layout, parameters), side)

    def contribute(self, fragment: int, own: Numbers, round: int) -> EncodedFragment:
        """Encodes where the island is with a fragment; `own` may be written again as soon as this returns.

        A contribution that is asked for again, or was lost, starts from what was left over before it. Raises
        HELIO-2002 when a number is not finite.
        """
        state = self._fragments[fragment]
        if self._sends_whole:
            return EncodedFragment("parameters", "f32", encode_numbers("f32", own).data)
        settled = state.settled
        sent = state.codec.send(Update(own, state.base, settled.residual, settled.memory))
        if not self._error_feedback:
            sent.residual.fill(0)
        state.pending = (round, _Side(sent.residual, sent.memory))
        return EncodedFragment("update", self._up_codec, sent.payload)

    def receive(
        self, fragment: int, version: int, encoded: EncodedFragment, round: int, into: Numbers | None = None
    ) -> Numbers:
        """Opens a merged fragment, the version after the one that came last, into an array that it keeps.

        `round` is this island's newest that was merged. Raises HELIO-4004 when the fragment cannot be read,
        HELIO-4008 when it has numbers that are not finite: then nothing has changed but `into`.
        """
        state = self._fragments[fragment]
        newest = next(reversed(state.later.values()), state.base)
        whole = encoded.form == "parameters"
        codec = codec_for("f32" if whole else encoded.codec, state.layout)
        if into is None:
            into = np.empty(state.layout.elements, np.float32)
        # What is not finite is refused with a sentence; numpy need not warn of it as well.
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

    def needed(self, fragment: int) -> tuple[Numbers, ...]:
        """The global parameters of a fragment that are not to be written into now."""
        state = self._fragments[fragment]
        # In this order: `rebase` may be at it in another thread, and moves one of these to `base`.
        return (*state.later.values(), state.base)

    def show(self, fragment: int, version: int, parameters: Numbers, round: int) -> None:
        """Takes a whole fragment as the newest, in place of all since the one that training goes on from."""
        state = self._fragments[fragment]
        state.later = {version: _sized(state.layout, parameters)}
        state.settle(round)

    def reset(self, fragment: int, parameters: Numbers, round: int) -> None:
        """Takes a fragment whole, after a reconnection."""
        state = self._fragments[fragment]
        state.base = _sized(state.layout, parameters)
        state.later = {}
        state.settle(round)

    def rebase(self, fragment: int, version: int) -> None:
        """Goes on from a version of the global parameters: one that came since, or the one from before."""
        state = self._fragments[fragment]
        if version in state.later:
            state.base = state.later[version]
            state.later = {each: held for each, held in state.later.items() if each > version}

    def save(self) -> ExchangeState:
        """What a checkpoint needs. The arrays are not copied, and never written again."""
        settled = [state.settled for state in self._fragments]
        return ExchangeState(tuple(side.residual for side in settled), tuple(side.memory for side in settled))

    def load(self, saved: ExchangeState) -> None:
        """Goes on from a checkpoint. Raises HELIO-3001 when it is of other fragments, or of another codec."""
        if self._sends_whole:
            return
        sides = [_Side(*each) for each in zip(saved.residuals, saved.memories, strict=True)]
        if [_sizes(side) for side in sides] != [_sizes(state.settled) for state in self._fragments]:
            raise HelioError(
                "HELIO-3001",
                "What the checkpoint keeps of the exchange has other sizes than this run's fragments.",
                "Take the checkpoint of this run.",
            )
        for state, side in zip(self._fragments, sides, strict=True):
            state.settled = _Side(side.residual.copy(), side.memory.copy())
            state.pending = None


def _sizes(side: _Side) -> tuple[int, int]:
    return side.residual.size, side.memory.size


def _sized(layout: Fragment, parameters: Numbers) -> Numbers:
    if parameters.size != layout.elements:
        raise malformed(f"it has {parameters.size} numbers instead of {layout.elements}")
    return parameters


def _require_finite(chunk: Numbers) -> None:
    if not np.isfinite(chunk).all():
        raise HelioError(
            "HELIO-4008",
            "A fragment cannot be used: it holds numbers that are not finite.",
            "Training diverged where it comes from: lower inner.rate.",
        )
