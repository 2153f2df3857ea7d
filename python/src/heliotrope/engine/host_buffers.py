"""Flat float32 arrays in RAM, through which tensors pass between the device and Node.

A copy to or from the device is quick, and happens between steps. Node reads and fills the buffers in
background requests, which run beside the steps and never touch the device. A rank of a sharded model stores
only its own ranges of a buffer.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from torch import Tensor

from heliotrope.engine.tensors import Extent, HeldRanges
from heliotrope.frames import Header


class HostBuffers:
    """Node never uses a buffer in a background request and in another request at once.

    :param extents: this rank's range of each tensor, if the model is sharded
    """

    def __init__(self, extents: Mapping[str, Extent] | None = None) -> None:
        self._extents = extents
        self._buffers: dict[str, Tensor] = {}
        self._held: dict[str, HeldRanges] = {}
        # Fresh memory costs a page fault per 4 kB, so the buffers of `recycled` are used again.
        self._recycled: set[str] = set()
        self._spare: list[Tensor] = []

    def capture(self, name: str, tensors: Sequence[Tensor], names: Sequence[str] | None = None) -> None:
        """:param names: those of `tensors`, which are this rank's shards"""
        sizes = [tensor.numel() for tensor in tensors]
        for part, tensor in zip(
            torch.split(self._sized(name, sum(sizes), names), sizes), tensors, strict=True
        ):
            part.copy_(tensor)

    def recycled(self, name: str, length: int, names: Sequence[str] | None = None) -> Tensor:
        """A new buffer, in the memory of an earlier one. All such buffers must have the same length."""
        self._recycled.add(name)
        if self._spare:
            self._buffers[name] = self._spare.pop()
        return self._sized(name, length, names)

    def free(self, name: str) -> None:
        buffer = self._buffers.pop(name, None)
        self._held.pop(name, None)
        if buffer is not None and name in self._recycled:
            self._recycled.remove(name)
            self._spare.append(buffer)

    def view(self, name: str, begin: int, end: int) -> Tensor:
        """This rank's elements of a range."""
        return self._buffers[name][self._held[name].stored(begin, end)]

    def header_of(self, request: Header) -> Header:
        """The header of the reply to a background request."""
        if request["op"] != "read" or self._extents is None:
            return {}
        begin, end = request["begin"], request["end"]
        return {"spans": self._held[request["buffer"]].spans(begin, end), "length": end - begin}

    def answer(self, request: Header, payload: bytearray) -> bytes | memoryview:
        """Run a background request."""
        name = request["buffer"]
        match request["op"]:
            case "read":
                return bytes_of(self.view(name, request["begin"], request["end"]))
            case "fill":
                values = torch.frombuffer(payload, dtype=torch.float32).numpy()
                if name not in self._held or self._held[name].length != request["length"]:
                    self._sized(name, request["length"], request.get("names"))
                begin = request["begin"]
                for at, count in self._held[name].spans(begin, begin + len(values)):
                    # NumPy copies in this thread, and leaves PyTorch's threads to the step.
                    self.view(name, begin + at, begin + at + count).numpy()[:] = values[at : at + count]
            case "free":
                self.free(name)
        return b""

    def _sized(self, name: str, length: int, names: Sequence[str] | None) -> Tensor:
        if names is None or self._extents is None:
            held = self._held[name] = HeldRanges([Extent(0, length, length)])
        else:
            held = self._held[name] = HeldRanges([self._extents[each] for each in names])
        if name not in self._buffers or len(self._buffers[name]) != held.elements:
            self._buffers[name] = torch.empty(held.elements, dtype=torch.float32)
        return self._buffers[name]


def bytes_of(values: Tensor) -> bytes | memoryview:
    return values.numpy().data.cast("B") if len(values) > 0 else b""
