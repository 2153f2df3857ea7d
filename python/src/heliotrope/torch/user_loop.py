"""Adapter for a user's training loop, which owns the model, data, schedule and checkpoints."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import nn
from torch.utils.hooks import RemovableHandle

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation, HostWeights
from heliotrope.privacy.accountant import NoisySteps
from heliotrope.torch.description import Saved, describe
from heliotrope.torch.holdings import Holdings, TensorHoldings
from heliotrope.torch.model_checks import require_model_of_run
from heliotrope.torch.model_file import write_described
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.opacus import PrivateLoop
from heliotrope.torch.parameters import local_tensor, require_manifest
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.user_checkpoint import State as State
from heliotrope.torch.user_checkpoint import UserCheckpointLoop

# Evaluates the held-out batches whose index modulo `of` is `part`. Returns the summed loss and the number of
# tokens (or examples).
Measure = Callable[[int, int], tuple[float, int]]


class UserLoop(UserCheckpointLoop):
    def __init__(
        self,
        model: nn.Module,
        named: dict[str, nn.Parameter],
        optimizers: Sequence[torch.optim.Optimizer],
        ranks: Ranks,
        measure: Measure | None,
        state: ModelState | None = None,
        private: PrivateLoop | None = None,
        examples: int | None = None,
    ) -> None:
        super().__init__(ranks)
        self._private = private
        self._examples = examples
        self._given = model, named
        self._state = state or ModelState(model, named)
        self._description: tuple[str, list[Saved]] | None = None
        # Parameters and statistics by the run's names, which are the model's names with `_prefix`.
        self._exchanged: dict[str, torch.Tensor] = {}
        self._prefix = ""
        self._optimizers = optimizers
        # FedProx (Li et al. 2020): the coefficient, and the global parameters that each step is pulled
        # toward.
        self._pull = 0.0
        self._anchors: dict[str, torch.Tensor] = {}
        self._hooks: list[RemovableHandle] = []
        self._measure = measure

    def renew(self, base_url: str, data_offer: Mapping[str, Any]) -> None:
        """Nothing to do: the user's loop loads its own data."""

    def count_examples(self) -> int | None:
        return self._examples

    def noisy_steps(self) -> list[NoisySteps]:
        assert self._private is not None
        return self._private.history()

    def _write_description(self, file: Path | None, weights: HostWeights, names: tuple[str, ...]) -> None:
        if names and weights.is_protected and any(map(_has_stepped, self._optimizers)):
            raise HelioError(
                "HELIO-4011",
                "The run would start from this model's weights, which are sent without masks or noise, but "
                "its optimizer has already trained them.",
                "No weights were sent. Join with an untrained model, or let another site join first.",
            )
        if self._description is None or not names:
            self._description = describe(self._state, weights.are_named, weights.config)
        text, tensors = self._description
        wanted = set(names)
        write_described(text, [each for each in tensors if each.name in wanted], file)

    def _opened(self, assignment: Assignment) -> tuple[nn.Module, Mapping[str, torch.Tensor]]:
        self._description = None
        self._prefix = require_model_of_run(self._state, assignment)
        self._state.watch()
        self._find_exchanged()
        self._pull = assignment.job["outer"].get("proximal", 0.0)
        if self._pull > 0:
            self._hooks = [each.register_step_pre_hook(self._pull_back) for each in self._optimizers]
        return self._given[0], self._exchanged

    def _find_exchanged(self) -> None:
        """Look the tensors up again before each use, because a module may have replaced a buffer."""
        state = self._state
        if self._exchanged and not state.statistics:
            return
        tensors = state.tensors()
        self._exchanged |= {
            self._prefix + name: tensors[name] for name in (*state.trained, *state.statistics)
        }

    def _before_read(self) -> None:
        self._ranks.together(self._state.require_unchanged)

    def _holdings_of(self, assignment: Assignment) -> Holdings:
        require_manifest(self._exchanged, assignment.fragments)
        return _CurrentTensors(self._exchanged, self._model, self._find_exchanged)

    def _anchors_of(self, name: str) -> Sequence[torch.Tensor]:
        if self._pull == 0:
            return ()
        if name not in self._anchors:
            self._anchors[name] = torch.empty_like(local_tensor(self._exchanged[name]))
        return [self._anchors[name]]

    @torch.no_grad()
    def _pull_back(self, optimizer: torch.optim.Optimizer, *_: Any) -> None:
        mine = {id(p) for group in optimizer.param_groups for p in group["params"]}
        for name, anchor in self._anchors.items():
            parameter = self._exchanged[name]
            if id(parameter) in mine and parameter.grad is not None:
                local_tensor(parameter.grad).add_(local_tensor(parameter) - anchor, alpha=self._pull)

    def close(self) -> None:
        super().close()
        for hook in self._hooks:
            hook.remove()

    def _own_parameters(self) -> dict[str, nn.Parameter]:
        return self._given[1]

    def _measured(self, part: int, of: int) -> Evaluation:
        assert self._measure is not None
        with torch.no_grad():
            each = self._ranks.gathered(self._measure(part, of))
        loss, tokens = sum(float(loss) for loss, _ in each), sum(int(tokens) for _, tokens in each)
        # A non-finite loss passes here and is reported as divergence.
        if loss < 0 or tokens < 0:
            raise HelioError(
                "HELIO-1006",
                f"evaluate returned a loss of {loss:g} over {tokens}, but neither may be negative.",
                "Return the summed loss and the number of tokens. Add a constant to negative log densities.",
            )
        return Evaluation(loss, tokens)

    def _go_to(self, place: int, data_lead: int) -> int:
        return place


class _CurrentTensors(TensorHoldings):
    def __init__(self, named: Mapping[str, torch.Tensor], model: nn.Module, find: Callable[[], None]) -> None:
        super().__init__(named, model)
        self._find = find

    def refresh(self) -> None:
        super().refresh()
        self._find()


def _has_stepped(optimizer: torch.optim.Optimizer) -> bool:
    """Adagrad has state before its first step. SGD without momentum never has any, so it is not detected."""
    return any(state and state.get("step", 1) > 0 for state in optimizer.state.values())
