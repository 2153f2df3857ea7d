"""Flat float32 arrays in RAM, through which tensors pass between the device and Node.

A copy to or from the device is quick, and happens between steps. Node reads and fills the buffers in
background requests, which run beside the steps and never touch the device.
"""

from __future__ import annotations

from collections.abc import Sequence

import torch
from torch import Tensor

from heliotrope.engine.channel import Header


class HostBuffers:
    """Node never uses a buffer in a background request and in another request at once."""

    def __init__(self) -> None:
        self._buffers: dict[str, Tensor] = {}
        # Fresh memory costs a page fault per 4 kB, so the buffers of `recycled` are used again.
        self._recycled: set[str] = set()
        self._spare: list[Tensor] = []

    def capture(self, name: str, tensors: Sequence[Tensor]) -> None:
        sizes = [tensor.numel() for tensor in tensors]
        for part, tensor in zip(torch.split(self._sized(name, sum(sizes)), sizes), tensors, strict=True):
            part.copy_(tensor)

    def recycled(self, name: str, length: int) -> Tensor:
        """A new buffer, in the memory of an earlier one. All such buffers must have the same length."""
        self._recycled.add(name)
        self._buffers[name] = self._spare.pop() if self._spare else torch.empty(length, dtype=torch.float32)
        return self._buffers[name]

    def free(self, name: str) -> None:
        buffer = self._buffers.pop(name, None)
        if buffer is not None and name in self._recycled:
            self._recycled.remove(name)
            self._spare.append(buffer)

    def view(self, name: str, begin: int, end: int) -> Tensor:
        return self._buffers[name][begin:end]

    def answer(self, request: Header, payload: bytearray) -> bytes | memoryview:
        """Run a background request."""
        name = request["buffer"]
        match request["op"]:
            case "read":
                return self.view(name, request["begin"], request["end"]).numpy().data.cast("B")
            case "fill":
                values = torch.frombuffer(payload, dtype=torch.float32).numpy()
                begin = request["begin"]
                # NumPy copies in this thread, and leaves PyTorch's threads to the step.
                self._sized(name, request["length"]).numpy()[begin : begin + len(values)] = values
            case "free":
                self.free(name)
        return b""

    def _sized(self, name: str, length: int) -> Tensor:
        if name not in self._buffers or len(self._buffers[name]) != length:
            self._buffers[name] = torch.empty(length, dtype=torch.float32)
        return self._buffers[name]
