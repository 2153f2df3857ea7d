"""Shared memory between the training process and the exchange process.

Arrays are backed by anonymous files whose descriptors are passed over the pipe. A killed process leaves
nothing behind, and a container's small /dev/shm is not a limit.
"""

from __future__ import annotations

import mmap
import os
import tempfile
from multiprocessing import reduction
from multiprocessing.connection import Connection

import numpy as np
import numpy.typing as npt

Floats = npt.NDArray[np.float32]


def new_file(size_bytes: int) -> int:
    """Create an anonymous sparse file and return its descriptor."""
    if hasattr(os, "memfd_create"):
        descriptor = os.memfd_create("heliotrope", os.MFD_CLOEXEC)
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.truncate(descriptor, size_bytes)
    return descriptor


def map_floats(descriptor: int, elements: int) -> Floats:
    """Map a file as a float32 array and close the descriptor. The memory lives as long as the array."""
    try:
        if elements == 0:
            return np.empty(0, np.float32)
        return np.frombuffer(mmap.mmap(descriptor, 4 * elements), np.float32, elements)
    finally:
        os.close(descriptor)


def send_floats(connection: Connection, peer_pid: int, elements: int) -> Floats:
    """Create an array and share it with the peer process, which calls :func:`receive_floats`."""
    descriptor = new_file(4 * elements)
    reduction.send_handle(connection, descriptor, peer_pid)
    return map_floats(descriptor, elements)


def receive_floats(connection: Connection, elements: int) -> Floats:
    return map_floats(reduction.recv_handle(connection), elements)


class SharedCounters:
    """Shared-memory counters that the training process writes at every step, and a flag that requests a poll.

    Each access takes well under a microsecond.
    """

    SIZE_BYTES = 72

    def __init__(self, descriptor: int) -> None:
        self._map = mmap.mmap(descriptor, self.SIZE_BYTES)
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
