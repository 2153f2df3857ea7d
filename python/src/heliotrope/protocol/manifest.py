"""The manifest: the tensors that a run exchanges, and their layout in flat fragments.

Islands follow this order, not the order of their own parameters.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal

Role = Literal["embedding", "other"]
# Kinds of running statistics. Both are merged by a weighted mean; a variance also stays positive.
Statistic = Literal["mean", "variance"]


@dataclass(frozen=True, slots=True)
class Tensor:
    """`shape` is empty for a scalar. `offset` is in elements from the start of the fragment."""

    name: str
    shape: tuple[int, ...]
    role: Role
    fragment: int
    offset: int
    statistic: Statistic | None = None

    @property
    def elements(self) -> int:
        return math.prod(self.shape)


@dataclass(frozen=True, slots=True)
class Fragment:
    """A group of tensors that is merged as a unit, flattened in this order."""

    elements: int
    tensors: tuple[Tensor, ...]


def fragments_in(entries: Sequence[Mapping[str, Any]]) -> tuple[Fragment, ...]:
    """The fragments of a manifest's `tensors`, which the island has validated."""
    tensors: list[list[Tensor]] = [[] for _ in range(1 + max(entry["fragment"] for entry in entries))]
    for entry in entries:
        tensor = Tensor(
            entry["name"],
            tuple(entry["shape"]),
            entry["role"],
            entry["fragment"],
            entry["offset"],
            entry.get("statistic"),
        )
        tensors[tensor.fragment].append(tensor)
    return tuple(Fragment(sum(tensor.elements for tensor in each), tuple(each)) for each in tensors)
