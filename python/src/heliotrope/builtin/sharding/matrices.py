"""Applies a function of whole matrices to matrices whose rows are sharded. Muon orthogonalizes this way.

One all-to-all gives each rank some of the matrices, and a second returns the rows of the results. So no
matrix is computed twice, and a rank holds only its own.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812
from torch import Tensor

from heliotrope.builtin.sharding.lockstep import Intent, Lockstep


class MatrixExchange:
    def __init__(self, group: dist.ProcessGroup, lockstep: Lockstep) -> None:
        self._group, self._lockstep = group, lockstep
        self.ranks = dist.get_world_size(group)

    def map(self, function: Callable[[Tensor], Tensor], shards: Sequence[Tensor], rows: int) -> list[Tensor]:
        """This rank's rows of each result. A collective.

        :param function: maps [matrices, rows, columns] to the same shape; some matrices may be zero
        :param shards: this rank's rows of matrices of one shape, as `torch.chunk` divides them
        """
        per_rank, chunk = math.ceil(len(shards) / self.ranks), math.ceil(rows / self.ranks)
        own_rows, columns = shards[0].shape
        stack = shards[0].new_zeros(self.ranks * per_rank, chunk, columns)
        for place, shard in zip(stack, shards, strict=False):
            place[:own_rows] = shard
        # [ranks, per_rank, chunk, columns]: by the rank that computes, and then by the rank of the rows.
        stack = self._exchanged(stack.view(self.ranks, per_rank, chunk, columns))
        stack = stack.transpose(0, 1).flatten(1, 2)[:, :rows]
        stack = F.pad(function(stack), (0, 0, 0, self.ranks * chunk - rows))
        stack = self._exchanged(torch.stack(stack.chunk(self.ranks, dim=1)))
        return list(stack.flatten(0, 1)[: len(shards), :own_rows].unbind())

    def _exchanged(self, sent: Tensor) -> Tensor:
        received = torch.empty_like(sent)
        self._lockstep.meet(Intent.ALL_TO_ALL, sent.numel())
        dist.all_to_all_single(received, sent, group=self._group)
        return received
