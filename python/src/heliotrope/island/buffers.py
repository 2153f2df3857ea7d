"""Named arrays in which whole fragments wait between the model and the island."""

from __future__ import annotations

import numpy as np

from heliotrope.floats import Bytes, Floats


class Buffers:
    """The island reads and writes them piece by piece, also during a step."""

    def __init__(self) -> None:
        self.arrays: dict[str, Floats] = {}

    def allocate(self, name: str, elements: int) -> None:
        """Zeros, which take no memory until they are written."""
        self.arrays[name] = np.zeros(elements, np.float32)

    def write(self, name: str, begin: int, payload: Bytes) -> None:
        self.arrays[name][begin : begin + payload.size // 4] = payload.view(np.float32)

    def read(self, name: str, begin: int, end: int) -> Bytes:
        return self.arrays[name][begin:end].view(np.uint8)

    def free(self, name: str) -> None:
        self.arrays.pop(name, None)
