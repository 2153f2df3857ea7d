"""The codec state of a rank's share of one fragment: the base of its updates, and their residuals."""

from __future__ import annotations

from dataclasses import dataclass, field

from heliotrope.floats import Floats


@dataclass(slots=True)
class ExchangeState:
    # The global parameters against which the next delta is computed.
    base: Floats
    # The residual after the last merged update. Empty if updates are the parameters themselves.
    residual: Floats
    # The round of the update in flight, and the residual that applies once it is merged. A repeated or lost
    # update is therefore encoded again from the same state.
    pending: tuple[int, Floats] | None = None
    # Newer global parameters by version. Training may continue from any of them.
    later: dict[int, Floats] = field(default_factory=dict)

    @property
    def needed(self) -> tuple[Floats, ...]:
        """The arrays that must not be overwritten."""
        return (*self.later.values(), self.base, self.residual, *(self.pending or ())[1:])

    def settle(self, round: int) -> None:
        """Commit the pending residual if its update was merged. `round` is the latest merged round."""
        if self.pending is not None and self.pending[0] <= round:
            self.residual, self.pending = self.pending[1], None

    def rebase(self, version: int) -> None:
        """Make `version` the base for the next delta. Does nothing if it is the base already."""
        if version in self.later:
            self.base = self.later[version]
            self.later = {each: held for each, held in self.later.items() if each > version}
