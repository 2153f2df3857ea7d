"""Shared memory between the training process and the exchange process.

A killed process leaves nothing behind. `_platform.py` has the system calls.
"""

from __future__ import annotations

import numpy as np
import numpy.typing as npt

from heliotrope import _platform
from heliotrope._platform import Pipe, SharedMemory

Floats = npt.NDArray[np.float32]


def new_file(size_bytes: int) -> SharedMemory:
    """Create zeroed shared memory."""
    return _platform.new_shared_memory(size_bytes)


def map_floats(descriptor: SharedMemory, elements: int) -> Floats:
    """Map shared memory as a float32 array and close the descriptor. The array keeps the memory alive."""
    try:
        return _as_floats(descriptor, elements)
    finally:
        _platform.close_shared_memory(descriptor)


def send_floats(connection: Pipe, peer_pid: int, elements: int) -> Floats:
    """Create an array and share it with the peer process, which calls :func:`receive_floats`."""
    memory = new_file(4 * elements)
    try:
        array = _as_floats(memory, elements)
        _platform.send_shared_memory(connection, memory, peer_pid)
        return array
    finally:
        _platform.close_shared_memory(memory)


def receive_floats(connection: Pipe, elements: int) -> Floats:
    return map_floats(_platform.receive_shared_memory(connection), elements)


def _as_floats(memory: SharedMemory, elements: int) -> Floats:
    if elements == 0:
        return np.empty(0, np.float32)
    return np.frombuffer(_platform.map_shared_memory(memory, 4 * elements), np.float32, elements)


class SharedCounters:
    """Shared-memory counters that the training process writes at every step, and a flag that requests a poll.

    Each access takes well under a microsecond.
    """

    SIZE_BYTES = 88

    def __init__(self, descriptor: SharedMemory) -> None:
        self._map = _platform.map_shared_memory(descriptor, self.SIZE_BYTES)
        self._numbers = memoryview(self._map).cast("d")

    @property
    def asks(self) -> bool:
        """Whether the exchange process wants the training process to poll."""
        return self._numbers[0] != 0

    @asks.setter
    def asks(self, asks: bool) -> None:
        self._numbers[0] = 1.0 if asks else 0.0

    @property
    def steps(self) -> int:
        return int(self._numbers[1])

    @steps.setter
    def steps(self, steps: int) -> None:
        self._numbers[1] = steps

    @property
    def tokens(self) -> int:
        return int(self._numbers[2])

    @property
    def compute_s(self) -> float:
        """Seconds spent in the training loop, excluding time in this package."""
        return float(self._numbers[3])

    @property
    def loss(self) -> float:
        return float(self._numbers[4])

    @property
    def grad_norm(self) -> float:
        return float(self._numbers[5])

    @property
    def learning_rate(self) -> float:
        """The learning rate of the latest step; NaN if it is unknown."""
        return float(self._numbers[10])

    @learning_rate.setter
    def learning_rate(self, rate: float) -> None:
        self._numbers[10] = rate

    @property
    def skipped_steps(self) -> int:
        return int(self._numbers[6])

    @property
    def cpu_s(self) -> float:
        """CPU seconds of the training process since it joined."""
        return float(self._numbers[8])

    @cpu_s.setter
    def cpu_s(self, seconds: float) -> None:
        self._numbers[8] = seconds

    @property
    def peak_bytes(self) -> int:
        """Peak memory of the training process."""
        return int(self._numbers[9])

    @peak_bytes.setter
    def peak_bytes(self, size_bytes: int) -> None:
        self._numbers[9] = size_bytes

    @property
    def duty_share(self) -> float:
        """Duty cycle, which limits power use where the device has no power cap."""
        return float(self._numbers[7])

    @duty_share.setter
    def duty_share(self, share: float) -> None:
        self._numbers[7] = share

    def count(self, tokens: int, compute_s: float, loss: float, grad_norm: float, skipped_steps: int) -> None:
        """Add the work done since the previous call."""
        numbers = self._numbers
        numbers[2] += tokens
        numbers[3] += compute_s
        numbers[4] = loss
        numbers[5] = grad_norm
        numbers[6] += skipped_steps
