"""Base class that implements the exchange process's `Trainer` calls across all ranks."""

from __future__ import annotations

import atexit
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope import _platform
from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation, HostWeights, Options, Origin, OwnerCall, RankFailed
from heliotrope.island.clocks import Clock, RoundRanges
from heliotrope.island.owners import answer
from heliotrope.island.partition import Partition
from heliotrope.island.process import ExchangeProcess
from heliotrope.island.shared_memory import Floats
from heliotrope.island.slice_owner import SliceOwner
from heliotrope.privacy.accountant import NoisySteps
from heliotrope.torch.codec_state import Part, parts_of
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.fragments import ModelFragments, Piece, Span
from heliotrope.torch.holdings import Holdings, TensorHoldings
from heliotrope.torch.model_file import write_model
from heliotrope.torch.parameters import require_manifest
from heliotrope.torch.rank_links import RankLinks
from heliotrope.torch.ranks import Ranks


class Loop(ABC):
    """Rank 0 receives each call and broadcasts it to the others (:meth:`follow`).

    A call's arrays are rank 0's slices. The other ranks use those of their own `SliceOwner`.
    """

    def __init__(self, ranks: Ranks) -> None:
        self._ranks = ranks
        self._copies: BackgroundCopies | None = None
        self._fragments: ModelFragments | None = None
        self._partition: Partition | None = None
        self._owner = SliceOwner(ranks.rank)
        self._links: RankLinks | None = None
        # The names of each fragment's tensors.
        self._names: list[list[str]] = []

    def open(self, options: Options, waiting: Callable[[], None]) -> ExchangeProcess | None:
        """Start the exchange process on rank 0, and connect it to the slice owners of the other ranks."""
        ranks, process = self._ranks, None

        def forward(call: OwnerCall) -> None:
            if links is not None:
                links.send(call.rank, call)

        def received(message: Any) -> None:
            if process is not None:
                process.send(message)
            elif links is not None:
                answer(self._owner, message, partial(links.send, 0))

        def failed(error: HelioError) -> None:
            if process is not None:
                process.send(RankFailed(error))

        links = RankLinks(ranks, received, failed) if ranks.size > 1 else None
        if ranks.is_first:
            process = ExchangeProcess(replace(options, ranks=ranks.size), self, waiting, forward)
            self.copies_beside_training(process.copied)
        if links is not None:
            self._links = links
            links.start()
            # A thread that is still inside gloo aborts the process when the interpreter ends.
            atexit.register(self.leave)
        return process

    def leave(self, error: BaseException | None = None) -> None:
        """Disconnect from the other ranks. After an error, each raises it at its next collective or poll."""
        fault = None if not isinstance(error, Exception) else self._fault_of(error)
        links, self._links = self._links, None
        if links is not None:
            atexit.unregister(self.leave)
            links.close(fault)
        self._owner.close()
        if fault is not None:
            self._ranks.set_fault(fault)
            self._ranks.abort()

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
            try:
                if method != "wait":
                    self._execute(method, *arguments)
            except HelioError as error:
                # Rank 0 broadcasts a shared error in the final command.
                if not self._ranks.is_shared(error):
                    raise

    def end(self, word: str, argument: Any) -> None:
        """On rank 0: release the other ranks from `follow`."""
        if word == "go" or argument[1] is None:
            self._ranks.told((word, argument))
        elif self._ranks.fault is None:
            # A rank that has gone must not hide the error that ends the run.
            with suppress(HelioError):
                self._ranks.told((word, argument))
        else:
            self.leave(argument[1])

    def wait(self) -> None:
        """On rank 0: send a keepalive, so that the other ranks do not time out."""
        self._ranks.told(("wait", ()))

    # Calls that rank 0 receives (`heliotrope.island.calls.Trainer`).

    def write_model(self, file: Path) -> None:
        self._tell("write_model", None)
        self._execute("write_model", file)

    def write_description(self, file: Path, weights: HostWeights, names: tuple[str, ...]) -> None:
        self._tell("write_description", None, weights, names)
        self._execute("write_description", file, weights, names)

    def prepare(self, assignment: Assignment) -> None:
        self._call("prepare", assignment)

    def assign_slices(self, partition: Partition) -> None:
        self._call("assign_slices", partition)

    def read(self, fragment: int, into: Floats) -> bool:
        return bool(self._call("read", fragment, into=into))

    def take(
        self,
        fragment: int,
        parameters: Floats,
        share: float,
        moved_from: Floats | None,
        origin: Origin = "receipt",
    ) -> None:
        self._call(
            "take", fragment, share, None if moved_from is None else origin, arrays=(parameters, moved_from)
        )

    def evaluate(self, parameters: tuple[Floats, ...], part: int, of: int) -> Evaluation:
        measured: Evaluation = self._call("evaluate", part, of, parameters=parameters)
        return measured

    def go_to(self, place: int, data_lead: int = 0) -> int:
        return int(self._call("go_to", place, data_lead))

    def follow_ranges(self, assigned: RoundRanges, steps: int, place: int) -> None:
        self._call("follow_ranges", assigned, steps, place)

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

    def _follow_ranges(self, assigned: RoundRanges, steps: int, place: int) -> None:
        """Called only for loops that read the host's data (`Options.follows_ranges`)."""
        raise NotImplementedError

    def _write_model(self, file: Path | None) -> None:
        write_model(self._own_parameters(), self._ranks, file)

    def _write_description(self, file: Path | None, weights: HostWeights, names: tuple[str, ...]) -> None:
        """Called only for loops with their own model (`Options.describes`)."""
        raise NotImplementedError

    def _holdings_of(self, assignment: Assignment) -> Holdings:
        """This rank's tensors, once `_opened` has returned. All ranks call this together.

        :raises HelioError: HELIO-4006 if the model does not match the run's manifest
        """
        require_manifest(self._named, assignment.fragments)
        return TensorHoldings(self._named, self._model)

    def _before_read(self, fragment: int) -> None:  # noqa: B027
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
        self._partition = Partition([each.elements for each in assignment.fragments])

    def _assign_slices(self, partition: Partition) -> None:
        self._partition = partition
        # Joining gathers whole tensors, whose memory would stay resident beside the slices.
        _platform.trim_heap()

    def _read(self, fragment: int, into: Floats | None = None) -> bool:
        self._before_read(fragment)
        self._holdings.refresh()
        if self._ranks.size == 1:
            return self._of_model.read(fragment, into)
        spans, arrays = self._spans(fragment, into, lambda: self._owner.snapshots)
        for wave in self._of_model.waves(spans):
            self._of_model.gather(wave, arrays)
        return True

    def _take(
        self,
        fragment: int,
        share: float,
        origin: Origin | None,
        arrays: tuple[Floats | None, Floats | None] = (None, None),
    ) -> None:
        """Apply a global fragment. `arrays` are rank 0's parameters and origin."""
        self._holdings.refresh()
        owner = self._owner
        origins = self._scattered(
            fragment, arrays[1], lambda: owner.snapshots if origin == "handing-in" else owner.arrays.received
        )
        for new in self._scattered(fragment, arrays[0], lambda: owner.arrays.newest):
            self._of_model.write(new, share, None if origin is None else next(origins))
            for piece, values in new:
                if anchors := self._anchors_of(piece.tensor.name):
                    piece.of_regions(anchors).copy_(values)
            # Free these buffers before the next are allocated.
            new.clear()
        self._holdings.written(self._names[fragment])
        self._after_take(fragment)

    def _evaluate(self, part: int, of: int, parameters: Sequence[Floats] | None = None) -> Evaluation:
        """Swap in the global parameters, evaluate them, and restore the local ones."""
        names = [name for each in self._names for name in each]
        self._holdings.refresh()
        own = self._swap_in(parameters)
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
            self._of_model.write(own[::-1], 0.0, None)
            self._holdings.written(names)

    def _swap_in(self, parameters: Sequence[Floats] | None) -> list[tuple[Piece, torch.Tensor]]:
        """Write the global parameters, and return the local values that differed, in host memory.

        Right after a merge none differs. Statistics are always kept, because an evaluation may change them.
        """
        own = []
        for fragment in range(len(self._names)):
            first = None if parameters is None else parameters[fragment]
            for new in self._scattered(fragment, first, lambda: self._owner.arrays.newest):
                for piece, values in new:
                    local, bits = self._of_model.local(piece), torch.int32
                    if piece.tensor.statistic or not torch.equal(
                        local.view(bits), values.to(local.device).view(bits)
                    ):
                        own.append((piece, local.to("cpu", copy=True)))
                        self._of_model.write([(piece, values)], 0.0, None)
        return own

    def _scattered(
        self, fragment: int, first: Floats | None, of_owner: Callable[[], Sequence[Floats]]
    ) -> Iterator[list[tuple[Piece, torch.Tensor]]]:
        """This rank's values of the owners' arrays, a few slices at a time. Each step is a collective."""
        spans, arrays = self._spans(fragment, first, of_owner)
        for wave in self._of_model.waves(spans):
            yield self._of_model.scatter(wave, arrays)

    def _spans(
        self, fragment: int, first: Floats | None, of_owner: Callable[[], Sequence[Floats]]
    ) -> tuple[list[Span], dict[Span, Floats]]:
        """A fragment's slices, and the arrays of those that this rank owns: in `first` on rank 0."""
        assert self._partition is not None
        spans, arrays = [], {}
        for each in self._partition.slices[fragment]:
            spans.append(Span(fragment, each.start, each.stop, each.owner))
            if each.owner == self._ranks.rank:
                arrays[spans[-1]] = (of_owner()[fragment] if first is None else first)[each.in_owner]
        return spans, arrays

    def _codec_state(self, first: Sequence[Floats] | None) -> list[Part]:
        """Views of this rank's codec state, which is `first` on rank 0."""
        partition, rank = self._partition, self._ranks.rank
        if first is None:
            is_owner = partition is not None and rank in partition.owners()
            first = self._owner.exchange.save().residuals if is_owner else ()
        return parts_of(first, partition, rank)

    @property
    def _of_model(self) -> ModelFragments:
        assert self._fragments is not None
        return self._fragments

    def _call(self, method: str, *arguments: Any, **on_first: Any) -> Any:
        """On rank 0: execute a per-rank implementation on all ranks."""
        self._tell(method, *arguments)
        return self._execute(method, *arguments, **on_first)

    def _tell(self, method: str, *arguments: Any) -> None:
        if self._ranks.size > 1:
            self._ranks.told((method, arguments))

    def _execute(self, method: str, *arguments: Any, **on_first: Any) -> Any:
        try:
            return getattr(self, f"_{method}")(*arguments, **on_first)
        except Exception as error:
            # The other ranks may be waiting for this one in a collective.
            if self._ranks.size > 1 and not self._ranks.is_shared(error):
                self.leave(error)
            raise

    def _fault_of(self, error: Exception) -> HelioError:
        if isinstance(error, HelioError):
            return error
        return HelioError(
            "HELIO-5002",
            f"Rank {self._ranks.rank} of this island failed with {type(error).__name__}: {error}.",
            "Fix that error and restart all ranks. The run continues meanwhile.",
        )
