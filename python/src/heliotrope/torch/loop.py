"""Base class that implements the exchange process's `Trainer` calls across all ranks."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation, HostWeights
from heliotrope.island.clocks import Clock, Lease
from heliotrope.island.shared_memory import Floats
from heliotrope.privacy.accountant import NoisySteps
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.fragments import ModelFragments
from heliotrope.torch.holdings import Holdings, TensorHoldings
from heliotrope.torch.model_file import write_model
from heliotrope.torch.parameters import require_manifest
from heliotrope.torch.ranks import Ranks


class Loop(ABC):
    """Rank 0 receives each call and broadcasts it to the others (:meth:`follow`).

    Only rank 0 has the arrays.
    """

    def __init__(self, ranks: Ranks) -> None:
        self._ranks = ranks
        self._copies: BackgroundCopies | None = None
        self._fragments: ModelFragments | None = None
        # The names of each fragment's tensors.
        self._names: list[list[str]] = []

    def copies_beside_training(self, copied: Callable[[int], None]) -> None:
        """Enable asynchronous GPU copies. `copied` is called with each fragment whose copy has finished."""
        if self._ranks.size == 1:
            self._copies = BackgroundCopies(copied)

    def follow(self) -> tuple[str, Any]:
        """On ranks other than 0: execute broadcast calls, and return the final `go` or `over` command."""
        while True:
            command: tuple[str, Any] = self._ranks.told(None)
            method, arguments = command
            if method in ("go", "over"):
                return command
            if method != "wait":
                # Rank 0 gets the same error and broadcasts it in the final command.
                with suppress(HelioError):
                    getattr(self, f"_{method}")(*arguments)

    def end(self, word: str, argument: Any) -> None:
        """On rank 0: release the other ranks from `follow`."""
        self._ranks.told((word, argument))

    def wait(self) -> None:
        """On rank 0: send a keepalive, so that the other ranks do not time out."""
        self._ranks.told(("wait", ()))

    # Calls that rank 0 receives (`heliotrope.island.calls.Trainer`).

    def write_model(self, file: Path) -> None:
        self._tell("write_model", None)
        self._write_model(file)

    def write_description(self, file: Path, weights: HostWeights, names: tuple[str, ...]) -> None:
        self._tell("write_description", None, weights, names)
        self._write_description(file, weights, names)

    def prepare(self, assignment: Assignment) -> None:
        self._tell("prepare", assignment)
        self._prepare(assignment)

    def read(self, fragment: int, into: Floats) -> bool:
        self._tell("read", fragment)
        return self._read(fragment, into)

    def take(self, fragment: int, parameters: Floats, share: float, moved_from: Floats | None) -> None:
        self._tell("take", fragment, share, moved_from is not None)
        self._take(fragment, share, moved_from is not None, parameters, moved_from)

    def evaluate(self, parameters: tuple[Floats, ...], part: int, of: int) -> Evaluation:
        self._tell("evaluate", part, of)
        return self._evaluate(part, of, parameters)

    def go_to(self, place: int, data_lead: int = 0) -> int:
        self._tell("go_to", place, data_lead)
        return self._go_to(place, data_lead)

    def follow_lease(self, lease: Lease, steps: int, place: int) -> None:
        self._tell("follow_lease", lease, steps, place)
        self._follow_lease(lease, steps, place)

    def count_examples(self) -> int | None:
        return None

    def noisy_steps(self) -> list[NoisySteps]:
        """Called only for loops that use DP-SGD (`Options.adds_noise`)."""
        raise NotImplementedError

    def review(self, job: Mapping[str, Any]) -> None:  # noqa: B027
        """A loop that brings its own model has nothing to check."""

    @abstractmethod
    def renew(self, base_url: str, data_offer: Mapping[str, Any]) -> None: ...

    @abstractmethod
    def save(
        self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...]
    ) -> None: ...

    @abstractmethod
    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...]
    ) -> tuple[Clock, ...] | None: ...

    def close(self) -> None:
        if self._copies is not None:
            self._copies.close()

    # The per-rank implementations.

    @abstractmethod
    def _opened(self, assignment: Assignment) -> tuple[nn.Module, Mapping[str, torch.Tensor]]:
        """Return the model and its exchanged tensors by name."""

    @abstractmethod
    def _own_parameters(self) -> dict[str, nn.Parameter]:
        """The trainable parameters, before the run's assignment is known.

        :raises HelioError: HELIO-4006 if this loop gets its model from the run
        """

    @abstractmethod
    def _measured(self, part: int, of: int) -> Evaluation:
        """Evaluate the current model on one part of the held-out data. A collective."""

    @abstractmethod
    def _go_to(self, place: int, data_lead: int) -> int: ...

    def _follow_lease(self, lease: Lease, steps: int, place: int) -> None:
        """Called only for loops that read the host's data (`Options.follows_ranges`)."""
        raise NotImplementedError

    def _write_model(self, file: Path | None) -> None:
        write_model(self._own_parameters(), self._ranks, file)

    def _write_description(self, file: Path | None, weights: HostWeights, names: tuple[str, ...]) -> None:
        """Called only for loops with their own model (`Options.describes`)."""
        raise NotImplementedError

    def _holdings_of(self, assignment: Assignment) -> Holdings:
        """What this rank holds, once `_opened` has returned. All ranks call this together.

        :raises HelioError: HELIO-4006 if the model does not match the run's manifest
        """
        require_manifest(self._named, assignment.fragments)
        return TensorHoldings(self._named, self._model)

    def _before_read(self) -> None:  # noqa: B027
        """Hook before an upload. Raises HelioError if the local model no longer matches the run's."""

    def _after_take(self, fragment: int) -> None:  # noqa: B027
        """Hook on all ranks after a global fragment was applied, and `Holdings.written` has run."""

    def _anchors_of(self, name: str) -> Sequence[torch.Tensor]:
        """For FedProx: tensors like `Holdings.values(name)` that get each applied global version, or none."""
        return ()

    def _prepare(self, assignment: Assignment) -> None:
        def open_model() -> None:
            self._model, self._named = self._opened(assignment)

        def find_holdings() -> None:
            self._holdings = self._holdings_of(assignment)

        self._ranks.together(open_model)
        self._ranks.together(find_holdings)
        self._fragments = ModelFragments(self._holdings, assignment.fragments, self._ranks, self._copies)
        self._names = [[tensor.name for tensor in each.tensors] for each in assignment.fragments]

    def _read(self, fragment: int, into: Floats | None = None) -> bool:
        self._before_read()
        self._holdings.refresh()
        return self._of_model.read(fragment, into)

    def _take(
        self,
        fragment: int,
        share: float,
        is_moved: bool,
        parameters: Floats | None = None,
        moved_from: Floats | None = None,
    ) -> None:
        """Apply a global fragment."""
        self._holdings.refresh()
        fragments = self._of_model
        new = fragments.received(fragment, parameters)
        fragments.write(new, share, fragments.received(fragment, moved_from) if is_moved else None)
        for piece, values in new:
            if anchors := self._anchors_of(piece.tensor.name):
                piece.of_regions(anchors).copy_(values)
        self._holdings.written(self._names[fragment])
        self._after_take(fragment)

    def _evaluate(self, part: int, of: int, parameters: Sequence[Floats] | None = None) -> Evaluation:
        """Swap in the global parameters, evaluate them, and restore the local ones."""
        self._holdings.refresh()
        own = {name: [each.clone() for each in held] for name, held in self._of_model.held().items()}
        for fragment in range(len(self._names)):
            whole = None if parameters is None else parameters[fragment]
            self._of_model.write(self._of_model.received(fragment, whole), 0.0, None)
        names = [name for each in self._names for name in each]
        self._holdings.written(names)
        # Submodules can be in a different train/eval mode than the root.
        modes = {module: module.training for module in self._model.modules()}
        self._model.eval()
        try:
            return self._measured(part, of)
        finally:
            for module, was_training in modes.items():
                module.training = was_training
            self._holdings.refresh()
            with torch.no_grad():
                for name, held in self._of_model.held().items():
                    for values, kept in zip(held, own[name], strict=True):
                        values.copy_(kept)
            self._holdings.written(names)

    @property
    def _of_model(self) -> ModelFragments:
        assert self._fragments is not None
        return self._fragments

    def _tell(self, method: str, *arguments: Any) -> None:
        if self._ranks.size > 1:
            self._ranks.told((method, arguments))
