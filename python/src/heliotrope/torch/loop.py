"""Base class that implements the island's calls across all ranks."""

from __future__ import annotations

import atexit
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import torch
from torch import nn

from heliotrope import _platform
from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.floats import Floats
from heliotrope.island.background import answer
from heliotrope.island.calls import BackgroundCall, Clock, Evaluation, NoisySteps, Options, Origin, Restored
from heliotrope.island.partition import Partition
from heliotrope.island.process import IslandProcess
from heliotrope.island.slice_owner import SliceOwner
from heliotrope.torch.codec_state import Part, parts_of
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.fragments import ModelFragments, Piece, Span
from heliotrope.torch.holdings import Holdings, TensorHoldings
from heliotrope.torch.parameters import require_manifest
from heliotrope.torch.rank_links import RankLinks
from heliotrope.torch.ranks import Ranks


class Loop(ABC):
    """Rank 0 receives each call and broadcasts it to the others (:meth:`follow`).

    A call's arrays are whole fragments, flattened in manifest order, which only rank 0 has. Without them,
    each rank uses the arrays of its `SliceOwner`.
    """

    def __init__(self, ranks: Ranks) -> None:
        self._ranks = ranks
        self._copies: BackgroundCopies | None = None
        self._fragments: ModelFragments | None = None
        self._partition: Partition | None = None
        self._owner = SliceOwner(ranks.rank, ranks.size)
        self._process: IslandProcess | None = None
        self._links: RankLinks | None = None
        # The names of each fragment's tensors.
        self._names: list[list[str]] = []

    def open(self, options: Options, waiting: Callable[[], None]) -> IslandProcess | None:
        """Start the island on rank 0, and connect it to the slice owners of all ranks."""
        ranks, process = self._ranks, None

        def call_owner(rank: int, call: BackgroundCall) -> None:
            if links is not None and rank > 0:
                links.send(rank, call)
            elif process is not None:
                answer(self._owner, 0, call, process.reply)

        def received(message: Any) -> None:
            if process is not None:
                process.reply(message)
            elif links is not None:
                answer(self._owner, ranks.rank, message, partial(links.send, 0))

        def failed(error: HelioError) -> None:
            if process is not None:
                process.failed(error)

        def start() -> None:
            nonlocal process
            if ranks.is_first:
                self._process = process = IslandProcess(options, self, waiting, call_owner)
                self.copies_beside_training(process.copied)

        links = RankLinks(ranks, received, failed) if ranks.size > 1 else None
        ranks.together(start)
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

    def noisy_steps(self) -> list[NoisySteps]:
        """Every DP-SGD step so far."""
        return []

    # The island's calls, which rank 0 receives (`src/island/node/loop/loop-trainer.ts`).

    def prepare(self, assignment: Assignment) -> None:
        """Set up for the run. Raises HELIO-4006 if the local model does not match the run's fragments."""
        self._call("prepare", assignment)

    def assign_slices(self, slice_elements: int | None) -> None:
        """Deal the slices out to the ranks. Without slices, rank 0 has whole fragments."""
        self._call("assign_slices", slice_elements)

    def read(self, fragment: int, into: Floats | None) -> bool:
        """Copy a fragment's current parameters. Returns False if the copy is asynchronous."""
        return bool(self._call("read", fragment, into=into))

    def take(
        self,
        fragment: int,
        parameters: Floats | None,
        share: float,
        moved_from: Floats | None,
        origin: Origin | None = None,
    ) -> None:
        """Apply global parameters, and keep this `share` of the local ones or, with an `origin`, of the
        change since then.
        """
        self._call("take", fragment, share, origin, arrays=(parameters, moved_from))

    def evaluate(self, parameters: tuple[Floats, ...] | None, part: int, of: int) -> Evaluation:
        """Evaluate global parameters on one part of the held-out data, then restore the local parameters."""
        measured: Evaluation = self._call("evaluate", part, of, parameters=parameters)
        return measured

    @abstractmethod
    def save(
        self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...] | None
    ) -> None:
        """Checkpoint the trainer's state, the fragment clocks and the codec state.

        :param checkpoint: the run's name for the checkpoint; None if the user's loop requested it
        :param exchange: each fragment's residual, then each one's codec memory
        """

    @abstractmethod
    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...] | None
    ) -> Restored | None:
        """Load the named or latest local checkpoint, if there is one, and fill in the codec state."""

    def close(self) -> None:
        if self._copies is not None:
            self._copies.close()

    # The per-rank implementations.

    @abstractmethod
    def _opened(self, assignment: Assignment) -> tuple[nn.Module, Mapping[str, torch.Tensor]]:
        """Return the model and its exchanged tensors by name."""

    @abstractmethod
    def _measured(self, part: int, of: int) -> Evaluation:
        """Evaluate the current model on one part of the held-out data. A collective."""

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

    def _assign_slices(self, slice_elements: int | None) -> None:
        assert self._partition is not None
        self._partition = Partition(self._partition.elements, slice_elements, self._ranks.size)
        # Joining gathers whole tensors, whose memory would stay resident beside the slices.
        _platform.trim_heap()

    def _read(self, fragment: int, into: Floats | None = None) -> bool:
        self._before_read(fragment)
        self._holdings.refresh()
        if self._ranks.size == 1:
            return self._of_model.read(fragment, self._owner.snapshots[fragment] if into is None else into)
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
        """Views of this rank's codec state: `first`, or that of its slices."""
        return parts_of(self._owner.residuals if first is None else first, self._partition, self._ranks.rank)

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
