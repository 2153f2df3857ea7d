"""Collectives for the ranks of one island.

Rank 0 talks to the coordinator; all ranks act at the same step.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from typing import Any, TypeVar, cast

import torch
import torch.distributed as dist

from heliotrope.errors import HelioError

T = TypeVar("T")

# Point-to-point tags besides 0: that of `rank_links.py`, and one that is never sent.
LINK_TAG = 1
_UNUSED_TAG = 2
# How long a failed collective waits to learn the cause from the rank that failed.
_FAULT_WAIT_S = 2.0


class Ranks:
    """Uses a separate gloo group, so it cannot disturb the order of the user's collectives."""

    def __init__(self, timeout_s: float) -> None:
        """Raises HELIO-2003 under torchrun without a process group, where each rank would be an island."""
        self._timeout_s = timeout_s
        self._group: dist.ProcessGroup | None = None
        # The first error with which any rank has left the island.
        self.fault: HelioError | None = None
        self._has_fault = threading.Event()
        self.has_links = False
        self._shared_error: HelioError | None = None
        world = int(os.environ.get("WORLD_SIZE", "1"))
        if not (dist.is_available() and dist.is_initialized()):
            if world > 1:
                raise HelioError(
                    "HELIO-2003",
                    f"There are {world} ranks, but no process group is initialized.",
                    "Call torch.distributed.init_process_group() before heliotrope.join().",
                )
            self.rank, self.size = 0, 1
            return
        self.rank, self.size = dist.get_rank(), dist.get_world_size()
        if self.size > 1:
            self._group = self._new_group()

    def _new_group(self) -> dist.ProcessGroup:
        timeout = timedelta(seconds=self._timeout_s)
        try:
            return cast(dist.ProcessGroup, dist.new_group(backend="gloo", timeout=timeout))
        except RuntimeError as error:
            reason = str(error).splitlines()[0]
            raise HelioError(
                "HELIO-5001",
                f"The ranks of this island cannot reach each other: {reason}",
                "On several nodes, set GLOO_SOCKET_IFNAME to the network interface that connects them, such "
                "as eth0. If torchrun restarted the ranks, set TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1 for it.",
            ) from error

    @property
    def is_first(self) -> bool:
        return self.rank == 0

    @property
    def group(self) -> dist.ProcessGroup | None:
        """None for a single rank."""
        return self._group

    def told(self, value: T | None) -> T:
        """Broadcast an object from rank 0. The other ranks pass None."""
        box = [value]
        if self.size > 1:
            self._with_timeout(lambda: dist.broadcast_object_list(box, 0, group=self._group))
        return box[0]  # type: ignore[return-value]

    def told_number(self, number: int) -> int:
        """Broadcast an integer from rank 0. Faster than `told`: a fraction of a millisecond."""
        if self.size == 1:
            return number
        box = torch.tensor([number])
        self._with_timeout(lambda: dist.broadcast(box, 0, group=self._group))
        return int(box[0])

    def gathered(self, value: T) -> list[T]:
        """All-gather one object per rank, in rank order."""
        values: list[Any] = [value] * self.size
        if self.size > 1:
            self._with_timeout(lambda: dist.all_gather_object(values, value, group=self._group))
        return values

    def gathered_numbers(self, number: int) -> list[int]:
        """All-gather one integer per rank. Faster than `gathered`."""
        numbers = torch.zeros(self.size, dtype=torch.int64)
        numbers[self.rank] = number
        if self.size > 1:
            self._with_timeout(lambda: dist.all_reduce(numbers, group=self._group))
        return numbers.tolist()

    def post_number(self, number: int) -> None:
        """Take part in :meth:`gathered_numbers` without waiting for the other ranks."""
        numbers = torch.zeros(self.size, dtype=torch.int64)
        numbers[self.rank] = number
        self._with_timeout(lambda: dist.all_reduce(numbers, group=self._group, async_op=True))

    def together(self, work: Callable[[], None]) -> None:
        """Run `work` on all ranks.

        If any rank raises a HelioError, all raise the first one, so none hangs.
        """
        error = None
        try:
            work()
        except HelioError as raised:
            error = raised
        first = next((each for each in self.gathered(error) if each is not None), None)
        if first is not None:
            self._shared_error = first
            raise first

    def is_shared(self, error: BaseException) -> bool:
        """Whether :meth:`together` has raised this error on all ranks."""
        return error is self._shared_error

    def set_fault(self, error: HelioError) -> None:
        """Thread-safe."""
        self.fault = self.fault or error
        self._has_fault.set()

    def abort(self) -> None:
        """Close this rank's connections, so that no rank waits for it. The user's groups are not affected."""
        if self.size > 1:
            group: Any = self._group
            # Gloo has no call for this, but closes them all when a receive times out.
            for peer in (each for each in range(self.size) if each != self.rank):
                with suppress(RuntimeError):
                    group.recv([torch.zeros(1, device="cpu")], peer, _UNUSED_TAG).wait(
                        timedelta(milliseconds=1)
                    )

    def exchange(
        self, sends: Sequence[tuple[torch.Tensor, int]], receives: Sequence[tuple[torch.Tensor, int]]
    ) -> None:
        """Send and receive CPU tensors, each with its peer, all at once. Peers must agree on the order."""

        def move() -> None:
            requests = [dist.irecv(tensor, rank, group=self._group) for tensor, rank in receives]
            requests += [dist.isend(tensor, rank, group=self._group) for tensor, rank in sends]
            for request in requests:
                assert request is not None
                request.wait()

        self._with_timeout(move)

    def send(self, tensor: torch.Tensor, rank: int) -> None:
        self._with_timeout(lambda: dist.send(tensor, rank, group=self._group))

    def receive(self, tensor: torch.Tensor, rank: int) -> None:
        self._with_timeout(lambda: dist.recv(tensor, rank, group=self._group))

    def broadcast(self, tensor: torch.Tensor) -> None:
        if self.size > 1:
            self._with_timeout(lambda: dist.broadcast(tensor, 0, group=self._group))

    def _with_timeout(self, work: Callable[[], Any]) -> None:
        try:
            work()
        except RuntimeError as error:
            self._has_fault.wait(_FAULT_WAIT_S if self.has_links else 0)
            raise self.fault or self.gone() from error

    def gone(self) -> HelioError:
        return HelioError(
            "HELIO-5001",
            f"A rank of this island is gone, or did nothing for {self._timeout_s:.0f} s "
            f"(seen by rank {self.rank} of {self.size}).",
            "Restart all ranks, for example with torchrun --max-restarts. The run continues meanwhile.",
        )
