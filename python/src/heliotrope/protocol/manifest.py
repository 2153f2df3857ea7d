"""The manifest: the tensors that a run exchanges, and their layout in flat fragments.

Islands follow this order, not the order of their own parameters.
"""

import math
from dataclasses import dataclass
from typing import Annotated, Final, Literal, NotRequired, TypedDict

from heliotrope.protocol.schema import Limits

_MAX_ELEMENTS: Final = 2**40
_MAX_FRAGMENTS: Final = 1_000

FragmentNumber = Annotated[int, Limits(0, _MAX_FRAGMENTS - 1)]
NumberCodec = Literal["f32", "f16", "bf16", "int8", "int4", "e3m0", "int2", "sign"]
Role = Literal["embedding", "other"]
# Kinds of running statistics. Both are merged by a weighted mean; a variance also stays positive.
Statistic = Literal["mean", "variance"]


class ManifestTensor(TypedDict):
    name: Annotated[str, Limits(1, 512)]
    shape: Annotated[list[Annotated[int, Limits(1, _MAX_ELEMENTS)]], Limits(most=8)]
    role: Role
    fragment: FragmentNumber
    offset: Annotated[int, Limits(0, _MAX_ELEMENTS)]
    statistic: NotRequired[Statistic]


class Manifest(TypedDict):
    """The manifest as sent in `welcome`."""

    tensors: Annotated[list[ManifestTensor], Limits(1, 100_000)]
    # Codecs that a `pull` may ask for in place of the run's.
    thriftyCodecs: NotRequired[Annotated[list[NumberCodec], Limits(most=8)]]
    # Values per slice, if this connection uses the sliced exchange (`slices.py`).
    sliceElements: NotRequired[Annotated[int, Limits(256, _MAX_ELEMENTS)]]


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


def manifest_error(manifest: Manifest, fragments: int) -> str | None:
    """The first inconsistency in a manifest, such as a gap or duplicate name; None if it is valid."""
    names: set[str] = set()
    ends = [0] * fragments
    with_statistics: set[int] = set()
    for entry in manifest["tensors"]:
        name, fragment, offset = entry["name"], entry["fragment"], entry["offset"]
        if name in names:
            return f"it names {name} twice"
        names.add(name)
        if fragment >= fragments:
            return f"it puts {name} into fragment {fragment} of {fragments}"
        if offset != ends[fragment]:
            return f"{name} begins at {offset} of fragment {fragment} instead of {ends[fragment]}"
        if "statistic" in entry:
            if offset == 0:
                return f"fragment {fragment} has no parameter before {name}"
            with_statistics.add(fragment)
        elif fragment in with_statistics:
            return f"{name} follows the statistics of fragment {fragment}"
        ends[fragment] = offset + math.prod(entry["shape"])
        if ends[fragment] > _MAX_ELEMENTS:
            return f"fragment {fragment} has more than {_MAX_ELEMENTS} numbers"
    return f"fragment {ends.index(0)} is empty" if 0 in ends else None


def fragments_in(manifest: Manifest) -> tuple[Fragment, ...]:
    """The manifest's fragments by index. Validate the manifest with `manifest_error` first."""
    tensors: list[list[Tensor]] = [
        [] for _ in range(1 + max(entry["fragment"] for entry in manifest["tensors"]))
    ]
    for entry in manifest["tensors"]:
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
