"""Writes and loads a model one tensor at a time, because a second full copy may not fit in memory."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from itertools import chain, starmap
from pathlib import Path

import numpy as np
import torch

from heliotrope.errors import HelioError, explain_os_error
from heliotrope.floats import Floats
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.description import Saved
from heliotrope.torch.fragments import ModelFragments
from heliotrope.torch.model_state import bytes_of
from heliotrope.torch.ranks import Ranks

# PyTorch's types by their names in the safetensors format.
_TYPES = {
    **{f"float{bits}": f"F{bits}" for bits in (16, 32, 64)},
    **{f"int{bits}": f"I{bits}" for bits in (8, 16, 32, 64)},
    **{f"uint{bits}": f"U{bits}" for bits in (8, 16, 32, 64)},
    **{"bfloat16": "BF16", "bool": "BOOL", "complex64": "C64"},
    **{"float8_e4m3fn": "F8_E4M3", "float8_e5m2": "F8_E5M2", "float8_e8m0fnu": "F8_E8M0"},
}

_Entry = tuple[str, torch.dtype, tuple[int, ...]]


def write_model(
    named: Mapping[str, torch.Tensor],
    ranks: Ranks,
    file: Path | None,
    arrays: Mapping[str, Floats] | None = None,
    metadata: Mapping[str, str] | None = None,
) -> None:
    """Write whole tensors to safetensors: a checkpoint, or the model for a host that accepts no description.

    A collective: all ranks must call it, and only rank 0 passes `file`.

    :param named: float32 tensors, which may be sharded
    :param arrays: further tensors, which only rank 0 has
    :raises HelioError: HELIO-3002 to 3004 on a file system error
    """
    tensors, model = _one_by_one(named, ranks)
    arrays = arrays or {}

    def read(number: int) -> memoryview:
        numbers = np.empty(0 if file is None else tensors[number].elements, np.float32)
        model.read(number, None if file is None else numbers)
        return numbers.data

    shapes = {tensor.name: tensor.shape for tensor in tensors} | {n: each.shape for n, each in arrays.items()}
    entries = [(name, torch.float32, shape) for name, shape in shapes.items()]
    contents = chain(map(read, range(len(tensors))), (array.data for array in arrays.values()))
    _write(file, entries, contents, metadata or {})


def load_model(
    named: Mapping[str, torch.Tensor], ranks: Ranks, read: Callable[[str], torch.Tensor] | None
) -> None:
    """Overwrite float32 tensors, whichever way they are sharded. A collective; only rank 0 passes `read`."""
    tensors, model = _one_by_one(named, ranks)
    for number, tensor in enumerate(tensors):
        whole = None if read is None else read(tensor.name).reshape(tensor.elements).numpy()
        model.write(model.received(number, whole), 0.0, None)


def _one_by_one(named: Mapping[str, torch.Tensor], ranks: Ranks) -> tuple[list[Tensor], ModelFragments]:
    tensors = [Tensor(name, tuple(each.shape), "other", i, 0) for i, (name, each) in enumerate(named.items())]
    return tensors, ModelFragments(named, [Fragment(each.elements, (each,)) for each in tensors], ranks)


def write_described(
    description: str | None, tensors: Sequence[Saved], file: Path | None, ranks: Ranks | None = None
) -> None:
    """Write a model description and the union of the ranks' tensors. A collective, like :func:`write_model`.

    :raises HelioError: also HELIO-2003 for a dtype that safetensors does not support
    """
    own = {each.name: each for each in tensors}
    listed = [(each.name, each.held.dtype, each.shape) for each in tensors]
    # Each tensor is sent by the first rank that holds it.
    sources: dict[str, tuple[int, _Entry]] = {}
    for rank, entries in enumerate([listed] if ranks is None else ranks.gathered(listed)):
        sources |= {entry[0]: (rank, entry) for entry in entries if entry[0] not in sources}

    def content(source: int, entry: _Entry) -> memoryview:
        name, dtype, shape = entry
        # `values` is a collective of the user's group, whose timeout may be minutes. No rank enters it while
        # rank 0 still writes the tensors of other pipeline stages.
        if ranks is not None:
            ranks.gathered_numbers(0)
        values = own[name].values() if name in own else None
        size = dtype.itemsize * math.prod(shape)
        if ranks is not None and source != 0 and size > 0:
            if ranks.is_first:
                values = torch.empty(size, dtype=torch.uint8, device="cpu")
                ranks.receive(values, source)
            elif ranks.rank == source and values is not None:
                ranks.send(values.cpu().contiguous().reshape(-1).view(torch.uint8), 0)
        return memoryview(b"") if file is None or values is None else bytes_of(values)

    metadata = {} if description is None else {"heliotrope": description}
    _write(file, [entry for _, entry in sources.values()], starmap(content, sources.values()), metadata)


def _write(
    file: Path | None, entries: Sequence[_Entry], contents: Iterable[memoryview], metadata: Mapping[str, str]
) -> None:
    header: dict[str, object] = {"__metadata__": metadata} if metadata else {}
    end = 0
    for name, dtype, shape in entries:
        kind = _TYPES.get(str(dtype).removeprefix("torch."))
        if kind is None:
            raise HelioError(
                "HELIO-2003",
                f"{name} is of type {dtype}, which safetensors cannot store.",
                "Convert it, or register it as a buffer with persistent=False.",
            )
        begin, end = end, end + dtype.itemsize * math.prod(shape)
        header[name] = {"dtype": kind, "shape": shape, "data_offsets": [begin, end]}
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    error: OSError | None = None
    with ExitStack() as opened:
        try:
            if file is not None:
                written = opened.enter_context(file.open("wb"))
                written.write(len(text).to_bytes(8, "little") + text)
        except OSError as raised:
            error = raised
        # Keep consuming after a write error: the other ranks are still sending and would hang.
        for content in contents:
            try:
                if file is not None and error is None:
                    written.write(content)
            except OSError as raised:
                error = raised
    if error is not None:
        raise explain_os_error(error, f"write {file}")
