"""A slice owner's pool of arrays: the latest global parameters, the base, the next version, and residuals."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import chain

import numpy as np

from heliotrope.floats import Floats


class GlobalArrays:
    def __init__(
        self,
        elements: Sequence[int],
        of_exchange: Callable[[int], Sequence[Floats]],
    ) -> None:
        """`of_exchange` returns the arrays of a fragment that the exchange still uses."""
        self._elements = elements
        self._of_exchange = of_exchange
        self._arrays: list[list[Floats]] = [[] for _ in elements]
        # Returned by `free`, and not yet passed to `set_newest` or `drop`.
        self._in_flight: list[list[Floats]] = [[] for _ in elements]
        self.newest: list[Floats] = []
        # The global parameters that training last started from.
        self.received: list[Floats] = []

    def free(self, fragment: int) -> Floats:
        """Return an unused array for the next version, allocating one if necessary."""
        needed = chain(
            self._in_flight[fragment],
            self.newest[fragment : fragment + 1],
            self.received[fragment : fragment + 1],
            self._of_exchange(fragment),
        )
        numbers = {id(array) for array in needed}
        array = next((each for each in self._arrays[fragment] if id(each) not in numbers), None)
        if array is None:
            array = np.zeros(self._elements[fragment], np.float32)
            self._arrays[fragment].append(array)
        self._in_flight[fragment].append(array)
        return array

    def begin(self) -> None:
        """Allocate each fragment's first version."""
        for fragment in range(len(self._elements)):
            array = self.free(fragment)
            self.drop(fragment, array)
            self.newest.append(array)
            self.received.append(array)

    def set_newest(self, fragment: int, array: Floats) -> None:
        self.drop(fragment, array)
        self.newest[fragment] = array

    def set_received(self, fragment: int) -> None:
        """Record that training now continues from the latest version."""
        self.received[fragment] = self.newest[fragment]

    def drop(self, fragment: int, array: Floats) -> None:
        """Release an array that `free` returned."""
        self._in_flight[fragment] = [each for each in self._in_flight[fragment] if each is not array]
