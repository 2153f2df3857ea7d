"""Support for a loop that Opacus makes differentially private (DP-SGD). Opacus is never imported here."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.island.calls import NoisySteps
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import is_opacus, listed


class PrivateLoop:
    """Reads the steps that a `PrivacyEngine` has accounted for.

    :raises HelioError: HELIO-2003 if a part of an update would have no noise
    """

    def __init__(self, engine: Any, optimizers: Sequence[Any], state: ModelState) -> None:
        # Accelerate and Lightning wrap Opacus's optimizer.
        private = [getattr(each, "optimizer", each) for each in optimizers]
        if len(private) != 1 or not is_opacus(private[0], "DPOptimizer") or not hasattr(engine, "accountant"):
            raise HelioError(
                "HELIO-2003",
                "privacy_engine needs an Opacus PrivacyEngine, and its optimizer as the only one.",
                "Pass the model and optimizer that privacy_engine.make_private returns.",
            )
        if state.statistics:
            raise HelioError(
                "HELIO-2003",
                f"{listed(list(state.statistics))} would be uploaded, but Opacus adds no noise to buffers.",
                "Name them in local_buffers, or replace batch norm with Opacus's ModuleValidator.fix.",
            )
        self._engine, self._optimizer = engine, private[0]

    def examples_per_step(self) -> int:
        """The expected batch size. The actual sizes would tell the host which batches were sampled."""
        return max(1, round(self._optimizer.expected_batch_size))

    def history(self) -> list[NoisySteps]:
        """Raises HELIO-2003 if the engine has counted no step, or one without noise."""
        done = [(float(z), float(q), int(n)) for z, q, n in self._engine.accountant.history]
        if not done or any(noise <= 0 for noise, _, _ in done):
            raise HelioError(
                "HELIO-2003",
                "The accountant of privacy_engine has no steps, or steps without noise.",
                "Pass the engine that made this optimizer private, with a noise_multiplier above 0.",
            )
        return done
