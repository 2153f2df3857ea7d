"""Collectives for the ranks of one island.

Rank 0 talks to the coordinator; all ranks act at the same step.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from datetime import timedelta
from typing import Any, TypeVar, cast

import torch
import torch.distributed as dist

from heliotrope.errors import HelioError

T = TypeVar("T")


class Ranks:
    """Uses a separate gloo group, so it cannot disturb the order of the user's collectives."""

    def __init__(self, timeout_s: float) -> None:
        """Raises HELIO-2003 under torchrun without a process group, where each rank would be an island."""
        self._timeout_s = timeout_s
        self._group: dist.ProcessGroup | None = None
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
                "If torchrun restarted them, set TORCH_DISABLE_SHARE_RDZV_TCP_STORE=1 for it; otherwise "
                "they try to connect to the previous ranks.",
            ) from error

    @property
    def is_first(self) -> bool:
        return self.rank == 0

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
            raise first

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
            raise HelioError(
                "HELIO-5001",
                f"A rank of this island is gone, or did nothing for {self._timeout_s:.0f} s "
                f"(seen by rank {self.rank} of {self.size}).",
                "Restart all ranks, for example with torchrun --max-restarts. The run continues meanwhile.",
            ) from error
