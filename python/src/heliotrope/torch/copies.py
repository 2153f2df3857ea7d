"""Asynchronous GPU-to-host copies: a fast on-device snapshot, then a transfer on a separate CUDA stream."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import torch

from heliotrope.floats import Floats


class BackgroundCopies:
    def __init__(self, done: Callable[[int], None]) -> None:
        """`done` is called from another thread with the index of each fragment whose copy has finished."""
        self._done = done
        self._waiter = ThreadPoolExecutor(1, "copies")
        self._stream: torch.cuda.Stream | None = None
        # Whether each host buffer, by address, could be pinned (page-locked).
        self._pinned: dict[int, bool] = {}

    def begin(self, fragment: int, tensors: Sequence[torch.Tensor], into: Floats) -> bool:
        """Start a copy. Returns False, without copying, if the tensors are not on CUDA or pinning fails."""
        if not all(tensor.is_cuda for tensor in tensors) or not self._pin(into, tensors[0].device):
            return False
        if self._stream is None:
            self._stream = torch.cuda.Stream(tensors[0].device)  # type: ignore[no-untyped-call]
        # After this snapshot, training can modify the parameters again.
        snapshot = torch.cat([tensor.reshape(-1) for tensor in tensors])
        self._stream.wait_stream(torch.cuda.current_stream(snapshot.device))
        with torch.cuda.stream(self._stream):
            torch.from_numpy(into).copy_(snapshot, non_blocking=True)
            snapshot.record_stream(self._stream)
            copied = self._stream.record_event()

        device = snapshot.device

        def wait() -> None:
            # A new thread's device is GPU 0, on which a call to CUDA may create another context.
            torch.cuda.set_device(device)
            copied.synchronize()
            self._done(fragment)

        self._waiter.submit(wait)
        return True

    def close(self) -> None:
        self._waiter.shutdown(wait=True)
        for address, is_pinned in self._pinned.items():
            if is_pinned:
                torch.cuda.cudart().cudaHostUnregister(address)  # type: ignore[no-untyped-call]

    def _pin(self, array: Floats, device: torch.device) -> bool:
        address = array.ctypes.data
        if address not in self._pinned:
            status = torch.cuda.cudart().cudaHostRegister(address, array.nbytes, 0)  # type: ignore[no-untyped-call]
            self._pinned[address] = int(status) == 0
            if not self._pinned[address]:
                # WSL limits pinned memory. CUDA keeps the error, and the next kernel launch raises it.
                with suppress(RuntimeError):
                    torch.ones(1, device=device)
        return self._pinned[address]
