"""Moves ranges of a fragment between the ranks that hold its shards and the rank that owns each range."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import torch

from heliotrope.errors import HelioError
from heliotrope.floats import Floats
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.copies import BackgroundCopies
from heliotrope.torch.holdings import Holdings, TensorHoldings
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.regions import Intersection, Region, covers, intersections, is_inside, shape_of

# The spans' worth of values that a rank buffers at once, on average.
_SPANS_PER_RANK = 4
# A loop may have changed PyTorch's default type and device.
_ON_HOST: dict[str, Any] = {"dtype": torch.float32, "device": "cpu"}


@dataclass(frozen=True, slots=True)
class Span:
    """The values [start, stop) of a fragment, and the rank that has them as one array."""

    fragment: int
    start: int
    stop: int
    owner: int


@dataclass(frozen=True, slots=True)
class Piece:
    """The values that a span shares with region number `region` of a rank."""

    tensor: Tensor
    region: int
    shared: Intersection

    def of_span(self, span: Span, flat: torch.Tensor) -> torch.Tensor:
        at, block = self.tensor.offset + self.shared.start - span.start, self.shared.block
        return flat[at : at + math.prod(block)].view(block)[self.shared.in_block]

    def of_regions(self, tensors: Sequence[torch.Tensor]) -> torch.Tensor:
        return tensors[self.region][self.shared.in_local]


# The result of `scatter`.
Values = Sequence[tuple[Piece, torch.Tensor]]


class ModelFragments:
    """All ranks must make the same calls. The spans of one call move at the same time."""

    def __init__(
        self,
        named: Mapping[str, torch.Tensor] | Holdings,
        fragments: Sequence[Fragment],
        ranks: Ranks,
        copies: BackgroundCopies | None = None,
    ) -> None:
        """Raises HELIO-2003 on all ranks if no rank holds some values."""
        self._holdings = named if isinstance(named, Holdings) else TensorHoldings(named)
        self._fragments = fragments
        self._ranks = ranks
        self._copies = copies
        self._offsets = [[tensor.offset for tensor in fragment.tensors] for fragment in fragments]
        self._tensors = {tensor.name: tensor for fragment in fragments for tensor in fragment.tensors}
        mine = {name: tuple(self._holdings.regions(name)) for name in self._tensors}
        # Indexed by rank and name.
        self._regions: list[dict[str, tuple[Region, ...]]] = ranks.gathered(mine)
        self._require_covered()
        self._gathers: dict[Span, dict[int, list[Piece]]] = {}
        held = [
            sum(math.prod(shape_of(each)) for regions in rank.values() for each in regions)
            for rank in self._regions
        ]
        self._spans_at_once = _SPANS_PER_RANK * sum(each.elements for each in fragments) // max(1, *held)

    def waves(self, spans: Sequence[Span]) -> Iterator[Sequence[Span]]:
        """Group spans for :meth:`gather` and :meth:`scatter`, so that many ranks work, with small buffers."""
        size = max(1, min(self._ranks.size, self._spans_at_once))
        return (spans[first : first + size] for first in range(0, len(spans), size))

    @torch.no_grad()
    def gather(self, spans: Sequence[Span], into: Mapping[Span, Floats]) -> None:
        """Copy the model's values into the arrays of their owners. Each rank passes its own arrays."""
        me = self._ranks.rank
        sends, receives = [], []
        arriving: list[tuple[torch.Tensor, torch.Tensor]] = []
        for span in spans:
            if span not in self._gathers:
                sources = self._sources(span).items()
                self._gathers[span] = {rank: each for rank, each in sources if me in (rank, span.owner)}
            for rank, pieces in self._gathers[span].items():
                if rank == me == span.owner:
                    for piece in pieces:
                        piece.of_span(span, torch.from_numpy(into[span])).copy_(self.local(piece))
                elif rank == me:
                    sends.append((_packed([self.local(piece) for piece in pieces]), span.owner))
                elif span.owner == me:
                    views = [piece.of_span(span, torch.from_numpy(into[span])) for piece in pieces]
                    if len(views) == 1 and views[0].is_contiguous():
                        receives.append((views[0].view(-1), rank))
                    else:
                        receives.append((torch.empty(_elements(pieces), **_ON_HOST), rank))
                        arriving += zip(views, _unpacked(pieces, receives[-1][0]), strict=True)
        self._ranks.exchange(sends, receives)
        for view, values in arriving:
            view.copy_(values)

    def scatter(
        self, spans: Sequence[Span], arrays: Mapping[Span, Floats]
    ) -> list[tuple[Piece, torch.Tensor]]:
        """Send the owners' arrays to the ranks that hold their values. Returns this rank's, on the CPU."""
        me = self._ranks.rank
        sends, receives = [], []
        mine: list[tuple[Piece, torch.Tensor]] = []
        for span in spans:
            if span.owner != me:
                if pieces := self._pieces(span, me):
                    receives.append((torch.empty(_elements(pieces), **_ON_HOST), span.owner))
                    mine += zip(pieces, _unpacked(pieces, receives[-1][0]), strict=True)
                continue
            flat = torch.from_numpy(arrays[span])
            for rank in range(self._ranks.size):
                pieces = self._pieces(span, rank)
                views = [piece.of_span(span, flat) for piece in pieces]
                if rank == me:
                    mine += zip(pieces, views, strict=True)
                elif pieces:
                    sends.append(
                        (
                            flat
                            if _elements(pieces) == flat.numel() and _in_order(pieces)
                            else _packed(views),
                            rank,
                        )
                    )
        self._ranks.exchange(sends, receives)
        return mine

    def local(self, piece: Piece) -> torch.Tensor:
        """A writable view of the model's values."""
        return piece.of_regions(self._values(piece.tensor.name))

    def read(self, fragment: int, into: Floats | None) -> bool:
        """Copy a whole fragment into `into`, which only rank 0 passes.

        :returns: False if the copy is asynchronous; `copies` then reports its completion
        """
        span = self._whole(fragment)
        if self._copies is not None and into is not None:
            pieces = self._pieces(span, 0)
            if _in_order(pieces) and self._copies.begin(fragment, list(map(self.local, pieces)), into):
                return False
        self.gather([span], {} if into is None else {span: into})
        return True

    def received(self, fragment: int, parameters: Floats | None) -> Values:
        """:meth:`scatter` for a whole fragment, which only rank 0 passes."""
        span = self._whole(fragment)
        return self.scatter([span], {} if parameters is None else {span: parameters})

    @torch.no_grad()
    def write(
        self,
        new: Values,
        share: float,
        moved_from: Values | None,
    ) -> None:
        """θ ← share · θ + (1 − share) · global, or θ ← global + share · (θ − moved_from).

        Statistics are replaced: a difference added to a variance could make it negative."""
        for number, (piece, values) in enumerate(new):
            local = self.local(piece)
            if piece.tensor.statistic or (moved_from is None and share == 0):
                local.copy_(values)
            elif moved_from is not None:
                local.sub_(moved_from[number][1].to(local.device)).mul_(share).add_(values.to(local.device))
            else:
                local.mul_(share).add_(values.to(local.device), alpha=1 - share)

    def _whole(self, fragment: int) -> Span:
        return Span(fragment, 0, self._fragments[fragment].elements, 0)

    def _values(self, name: str) -> Sequence[torch.Tensor]:
        values = self._holdings.values(name)
        found = [(each.dtype, tuple(each.shape)) for each in values]
        if found != [(torch.float32, shape_of(each)) for each in self._regions[self._ranks.rank][name]]:
            raise HelioError(
                "HELIO-2003",
                f"{name} has changed its type or shape on rank {self._ranks.rank} since this island joined.",
                "Convert, wrap and shard the model before heliotrope.join().",
            )
        return values

    def _overlapped(self, span: Span) -> Iterator[tuple[Tensor, int, int]]:
        """Each tensor in a span, with the range of its values that the span has."""
        tensors = self._fragments[span.fragment].tensors
        for tensor in tensors[max(0, bisect_right(self._offsets[span.fragment], span.start) - 1) :]:
            if tensor.offset >= span.stop:
                return
            yield tensor, max(0, span.start - tensor.offset), min(tensor.elements, span.stop - tensor.offset)

    def _pieces(self, span: Span, rank: int) -> list[Piece]:
        return [
            Piece(tensor, number, shared)
            for tensor, start, stop in self._overlapped(span)
            for number, region in enumerate(self._regions[rank][tensor.name])
            for shared in intersections(tensor.shape, region, start, stop)
        ]

    def _sources(self, span: Span) -> dict[int, list[Piece]]:
        """The pieces that each rank contributes. A replica is read on the owner, or on the next rank."""
        size = self._ranks.size
        sources: dict[int, list[Piece]] = {}
        for tensor, start, stop in self._overlapped(span):
            seen: set[Region] = set()
            for rank in ((span.owner + step) % size for step in range(size)):
                for number, region in enumerate(self._regions[rank][tensor.name]):
                    for shared in () if region in seen else intersections(tensor.shape, region, start, stop):
                        sources.setdefault(rank, []).append(Piece(tensor, number, shared))
                    seen.add(region)
        return sources

    def _require_covered(self) -> None:
        is_covered = cache(covers)
        for name, tensor in self._tensors.items():
            regions = frozenset(
                each for held in self._regions for each in held[name] if 0 not in shape_of(each)
            )
            if not all(is_inside(tensor.shape, each) for each in regions):
                raise HelioError(
                    "HELIO-4006",
                    f"A rank holds a shard of {name} that lies outside its shape in the run, {tensor.shape}.",
                    "Build the same model as the host.",
                )
            if not is_covered(tensor.shape, regions):
                raise HelioError(
                    "HELIO-2003",
                    f"No rank of this island holds {'the rest of ' if regions else ''}{name}.",
                    "Shard the model over all ranks of this island.",
                )


def _elements(pieces: Sequence[Piece]) -> int:
    return sum(math.prod(piece.shared.shape) for piece in pieces)


def _in_order(pieces: Sequence[Piece]) -> bool:
    """Whether the pieces, flattened and joined, are one range of the fragment."""
    starts = [piece.tensor.offset + piece.shared.start for piece in pieces]
    stops = [start + math.prod(piece.shared.block) for start, piece in zip(starts, pieces, strict=True)]
    return starts[1:] == stops[:-1] and all(piece.shared.shape == piece.shared.block for piece in pieces)


def _packed(views: Sequence[torch.Tensor]) -> torch.Tensor:
    flat = [view.reshape(-1).cpu() for view in views]
    return flat[0].contiguous() if len(flat) == 1 else torch.cat(flat)


def _unpacked(pieces: Sequence[Piece], flat: torch.Tensor) -> list[torch.Tensor]:
    parts = torch.split(flat, [math.prod(piece.shared.shape) for piece in pieces])
    return [part.view(piece.shared.shape) for piece, part in zip(pieces, parts, strict=True)]
