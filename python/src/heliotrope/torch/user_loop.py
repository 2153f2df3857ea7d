"""Adapter for a user's training loop, which owns the model, data, schedule and checkpoints."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation, HostWeights, NoisySteps
from heliotrope.torch.data_parallel import DataParallel
from heliotrope.torch.description import Saved, describe
from heliotrope.torch.holdings import Holdings, StoredHoldings
from heliotrope.torch.kept_merges import KeptMerges, Moment
from heliotrope.torch.model_checks import require_model_of_run
from heliotrope.torch.model_file import write_described
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.opacus import PrivateLoop
from heliotrope.torch.optimizers import HookedStep, ZeroStep, is_transparent
from heliotrope.torch.parameters import MASTER_WEIGHTS, listed, local_tensor, not_optimized, reshard
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.replicas import Replicas
from heliotrope.torch.stored import Stored
from heliotrope.torch.user_checkpoint import UserCheckpointLoop

# Evaluates the held-out batches whose index modulo `of` is `part`. Returns the summed loss and the number of
# tokens (or examples).
Measure = Callable[[int, int], tuple[float, int]]
# The result of `Island.state_dict`.
State = dict[str, Any]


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
        """A collective."""
        super().__init__(ranks)
        self._private = private
        self._examples = examples
        self._given = model, named
        self._state = state or ModelState(model, named, ranks=ranks)
        self._description: tuple[str, list[Saved]] | None = None
        self._described_for: tuple[bool, str | None] | None = None
        # The run's names are the model's names with this prefix.
        self._prefix = ""
        self._optimizers = optimizers
        self._optimized = named.keys() - set(not_optimized(named, optimizers))
        self._foreign = self._foreign_tensors()
        self._replicas = Replicas(self._state, ranks)
        self._merges: KeptMerges | None = None
        self._outer: Mapping[str, Any] = {}
        # The run's step when this island joined.
        self._first_place: int | None = None
        # Whether a batch was sampled is private.
        self.data_parallel = DataParallel(model, optimizers, ranks, reads_inputs=private is None)
        # The island's part of the data, and the number of parts.
        self.shard = 0, 1
        # FedProx (Li et al. 2020): the coefficient, and the global parameters that each step is pulled
        # toward.
        self._proximal_mu = 0.0
        self._anchors: dict[str, list[torch.Tensor]] = {}
        # Registered here, because the run's settings may arrive while the optimizer calls its hooks.
        self._hooks = [
            each.register_step_pre_hook(self._add_proximal_gradient)
            for each in optimizers
            if not isinstance(each, HookedStep)
        ]
        self._measure = measure

    @property
    def model(self) -> nn.Module:
        """With its wrappers."""
        return self._given[0]

    def count_examples(self) -> int | None:
        return self._examples

    def noisy_steps(self) -> list[NoisySteps]:
        return [] if self._private is None else self._private.history()

    def write_description(self, file: Path, weights: HostWeights, names: tuple[str, ...]) -> None:
        """Write a safetensors file with the model's description and the named tensors."""
        self._tell("write_description", None, weights, names)
        self._execute("write_description", file, weights, names)

    def go_to(self, place: int) -> None:
        """Called once, with the run's step when this island joins."""
        self._call("go_to", place)

    def _go_to(self, place: int) -> None:
        self._first_place = place

    def entering(self) -> None:
        """Start the checks, before the island connects. A collective."""
        self._replicas.compare_at_start()
        is_plain = bool(self._optimizers) and all(map(is_transparent, self._optimizers))
        self._merges = KeptMerges(self._state.trained, is_transparent=is_plain)

    @property
    def is_proven(self) -> bool:
        """False until :meth:`prove` if the ranks started with different weights."""
        return self._replicas.is_proven

    def prove(self, *, may_wait: bool) -> None:
        """Check the first gradients. With `may_wait`, do nothing if there are none yet. A collective."""
        if may_wait and not self._replicas.evidence.has_gradients():
            return
        # The loop may have loaded other weights since they were described.
        self._description = None
        self._replicas.prove()

    def entered(self) -> None:
        """The model has the weights that it trains from. A collective."""
        self._replicas.remember()

    def sample(self, moment: Moment) -> None:
        """A collective at the moment `stepped`."""
        if self._merges is not None:
            self._merges.sample(moment)
        if moment == "stepping":
            self._replicas.evidence.stepping()
        elif moment == "stepped":
            self._replicas.evidence.stepped()

    def close(self) -> None:
        super().close()
        self.data_parallel.close()
        self._replicas.evidence.close()
        for hook in self._hooks:
            hook.remove()
        for optimizer in self._optimizers:
            if isinstance(optimizer, HookedStep):
                optimizer.close()

    def _write_description(self, file: Path | None, weights: HostWeights, names: tuple[str, ...]) -> None:
        if names and weights.is_protected and any(self._ranks.gathered(_has_stepped(self._optimizers))):
            raise HelioError(
                "HELIO-4011",
                "The run would start from this model's weights, which are sent without masks or noise, but "
                "its optimizer has already trained them.",
                "No weights were sent. Join with an untrained model, or let another site join first.",
            )
        # Describing hashes the whole model, and a busy host is asked repeatedly.
        if self._description is None or self._described_for != (weights.are_named, weights.config):
            self._description = describe(self._state, weights.are_named, weights.config)
            self._described_for = weights.are_named, weights.config
        text, tensors = self._description
        wanted = set(names)
        write_described(text, [each for each in tensors if each.name in wanted], file, self._ranks)

    def _opened(self, assignment: Assignment) -> tuple[nn.Module, Mapping[str, torch.Tensor]]:
        self._description = None
        self._prefix = require_model_of_run(self._state, assignment)
        self._state.watch()
        self.shard = assignment.shard
        self._outer = assignment.job["outer"]
        self._proximal_mu = self._outer.get("proximal", 0.0)
        if self._proximal_mu > 0 and any(isinstance(each, HookedStep) for each in self._optimizers):
            raise HelioError(
                "HELIO-4006",
                "The run sets outer.proximal (FedProx), which DeepSpeed and torchtitan islands lack.",
                "Join with a loop of your own and FSDP2, or remove the key from the run file.",
            )
        return self._given

    def _holdings_of(self, assignment: Assignment) -> Holdings:
        def find() -> dict[str, Stored]:
            reshard(self._state.model)
            return {self._prefix + name: each for name, each in self._state.held().items()}

        def refresh_copies() -> None:
            for optimizer in self._optimizers:
                if isinstance(optimizer, ZeroStep):
                    optimizer.refresh_copies()

        self._held = StoredHoldings(find, refresh_copies)
        return self._held

    def _before_read(self, fragment: int) -> None:
        def require_healthy() -> None:
            self._require_optimized()
            self._state.require_unchanged()
            if self._merges is not None:
                accepts_any_start = self._first_place == 0 and _only_averages(self._outer)
                self._merges.require_kept(self._outer["innerSteps"], accepts_any_start=accepts_any_start)

        self._ranks.together(require_healthy)
        self._replicas.average({name.removeprefix(self._prefix) for name in self._names[fragment]})

    def _after_take(self, fragment: int) -> None:
        self._replicas.evidence.merged()

    def _require_optimized(self) -> None:
        """Raises HELIO-2003 unless the model and the optimizers still use the parameters that joined."""
        trained, used = self._state.trained, set(map(id, self._state.tensors().values()))
        if replaced := [name for name, parameter in trained.items() if id(parameter) not in used]:
            raise HelioError(
                "HELIO-2003",
                f"The model replaced {listed(replaced)} after this island joined, so merges do not reach it.",
                "Shard and load the model, and create its optimizer, before heliotrope.join().",
            )
        lost = not_optimized(trained, self._optimizers)
        lost = [name for name in lost if name in self._optimized and trained[name].requires_grad]
        # A loop may stop training some of its parameters, but not train other tensors in their place.
        if lost and (len(lost) == len(self._optimized) or self._foreign_tensors() > self._foreign):
            raise HelioError(
                "HELIO-2003",
                f"The optimizer stopped training {listed(lost)} after joining. No update was sent.",
                f"Keep the model's own parameters in the optimizer. {MASTER_WEIGHTS}",
            )

    def _foreign_tensors(self) -> int:
        """The number of tensors that the optimizers train and the model lacks."""
        own = set(map(id, (*self._state.model.parameters(), *self._state.trained.values())))
        groups = (group for each in self._optimizers for group in each.param_groups)
        return sum(id(tensor) not in own for group in groups for tensor in group["params"])

    def _anchors_of(self, name: str) -> Sequence[torch.Tensor]:
        if self._proximal_mu > 0 and name not in self._anchors:
            self._anchors[name] = [each.clone() for each in self._held.values(name)]
        return self._anchors.get(name, ())

    @torch.no_grad()
    def _add_proximal_gradient(self, optimizer: torch.optim.Optimizer, *_: Any) -> None:
        if not self._anchors:
            return
        mine = {id(p) for group in optimizer.param_groups for p in group["params"]}
        for name, anchors in self._anchors.items():
            held = self._held.held[name]
            if id(held.tensor) in mine and held.tensor.grad is not None:
                gradients = held.views(local_tensor(held.tensor.grad))
                for gradient, values, anchor in zip(gradients, self._held.values(name), anchors, strict=True):
                    gradient.add_(values - anchor, alpha=self._proximal_mu)

    def _measured(self, part: int, of: int) -> Evaluation:
        assert self._measure is not None
        with torch.no_grad():
            loss_sum, count = self._measure(part, of)
        each = self.data_parallel.evaluated(float(loss_sum), int(count))
        loss, tokens = sum(loss for loss, _ in each), sum(tokens for _, tokens in each)
        # A non-finite loss passes here and is reported as divergence.
        if loss < 0 or tokens < 0:
            raise HelioError(
                "HELIO-1006",
                f"evaluate returned a loss of {loss:g} over {tokens}, but neither may be negative.",
                "Return the summed loss and the number of tokens. Add a constant to negative log densities.",
            )
        return Evaluation(loss, tokens)


def _only_averages(outer: Mapping[str, Any]) -> bool:
    """Whether a merge is the mean of the islands' weights, however far these are from the previous one."""
    return outer.get("optimizer") in ("nesterov", "momentum") and (outer["rate"], outer["momentum"]) == (1, 0)


def _has_stepped(optimizers: Sequence[torch.optim.Optimizer]) -> bool:
    """Adagrad and L-BFGS have state before their first step. Plain SGD never has any, so is not detected."""
    states = (state for each in optimizers for state in each.state.values() if state)
    return any(state.get("step", state.get("n_iter", 1)) > 0 for state in states)
