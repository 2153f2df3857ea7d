"""Which rank owns each slice of the model. The owner holds the slice's exchange state, and transfers it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Slice:
    """The values [start, stop) of a fragment."""

    fragment: int
    number: int
    start: int
    stop: int
    owner: int
    # An owner keeps its slices of a fragment in one array, in order. This is the offset in that array.
    offset: int

    @property
    def elements(self) -> int:
        return self.stop - self.start

    @property
    def in_owner(self) -> slice:
        return slice(self.offset, self.offset + self.elements)


class Partition:
    """Deals the slices out in turn, so that all ranks are busy while a fragment streams in order.

    Without `slice_elements`, each fragment is one slice, which rank 0 owns.
    """

    def __init__(self, elements: Sequence[int], slice_elements: int | None = None, ranks: int = 1) -> None:
        self.elements = tuple(elements)
        self.slice_elements = slice_elements
        owners, dealt = 1 if slice_elements is None else ranks, 0
        # Indexed by fragment.
        self.slices: list[list[Slice]] = []
        self._shares: list[dict[int, int]] = []
        for fragment, total in enumerate(elements):
            slices: list[Slice] = []
            shares: dict[int, int] = {}
            size = slice_elements or total
            for number, start in enumerate(range(0, total, size)):
                owner = (dealt + number) % owners
                offset = shares.get(owner, 0)
                slices.append(Slice(fragment, number, start, min(total, start + size), owner, offset))
                shares[owner] = offset + slices[-1].elements
            dealt += len(slices)
            self.slices.append(slices)
            self._shares.append(shares)

    def share(self, fragment: int, rank: int) -> int:
        """The number of a fragment's values that a rank owns."""
        return self._shares[fragment].get(rank, 0)

    def owners(self, fragment: int | None = None) -> list[int]:
        """The ranks that own a slice of this fragment, or of any."""
        shares = self._shares if fragment is None else [self._shares[fragment]]
        return sorted({rank for each in shares for rank in each})

    def owned(self, fragment: int, rank: int) -> list[Slice]:
        return [each for each in self.slices[fragment] if each.owner == rank]
