"""The island's copy of the global model and its codec state, which the slice owners of all ranks hold."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import numpy as np

from heliotrope.exchange import ExchangeState
from heliotrope.island import state as sm
from heliotrope.island.clocks import Outer
from heliotrope.island.globals import GlobalArrays
from heliotrope.island.owners import Owners, RemoteCall
from heliotrope.island.partition import Partition
from heliotrope.island.shared_memory import Floats
from heliotrope.island.slice_owner import Commit, SliceOwner
from heliotrope.protocol.hashes import hash_of_digests
from heliotrope.protocol.manifest import Fragment


class GlobalModel:
    """All methods need :meth:`begin`.

    :param new_array: allocates zeros that are shared with the trainer
    """

    def __init__(self, new_array: Callable[[int], Floats]) -> None:
        self._new_array = new_array
        self._first = SliceOwner(0, new_array)
        self._owners: Owners | None = None
        self._shared_memories: tuple[Floats, ...] | None = None
        # A checkpoint reads the residuals in place, and a new version reuses their arrays.
        self.residuals_lock = asyncio.Lock()

    @property
    def has_begun(self) -> bool:
        return self._owners is not None

    @property
    def owners(self) -> Owners:
        assert self._owners is not None
        return self._owners

    @property
    def arrays(self) -> GlobalArrays:
        """Rank 0's slices."""
        return self._first.arrays

    async def begin(
        self,
        layout: Sequence[Fragment],
        outer: Outer,
        partition: Partition | None = None,
        remote: RemoteCall | None = None,
    ) -> None:
        """Start the owners. Without a partition, rank 0 owns everything."""
        partition = partition or Partition([fragment.elements for fragment in layout])
        owners = self._owners = Owners(self._first, partition, remote)
        await asyncio.gather(
            *(owners.call(rank, "begin", layout, outer, partition) for rank in partition.owners())
        )

    def close(self) -> None:
        self._first.close()

    async def hash_of(self, fragment: int) -> str:
        """The content hash of the latest version."""
        return hash_of_digests(b"".join(await asyncio.gather(*self.owners.each_slice(fragment, "digests"))))

    async def begin_version(self, content: sm.Global) -> None:
        """Prepare the owners for a version, which :meth:`decode` or :meth:`store_whole` then stores."""
        async with self.residuals_lock:
            await self.owners.each(content.fragment, "begin_version", content)

    async def decode(self, content: sm.Global, is_newest: bool = True) -> None:
        """Store the merged version that the owners have decoded."""
        await self._commit(content, "merged" if is_newest else "overtaken")

    async def store_whole(self, content: sm.Global, *, resets: bool) -> None:
        """Make the owners' uncompressed version the newest, or with `resets` the only one."""
        await self._commit(content, "reset" if resets else "shown")

    async def applied(self, fragment: int) -> None:
        await self.owners.each(fragment, "applied", fragment)

    async def rebase(self, fragment: int, version: int) -> None:
        await self.owners.each(fragment, "rebase", fragment, version)

    def codec_state(self) -> tuple[Floats, ...]:
        """Rank 0's codec state in shared memory: the residuals themselves, then copies of the memories."""
        if not self.has_begun:
            return ()
        state = self._first.exchange.save()
        if self._shared_memories is None:
            self._shared_memories = tuple(self._new_array(each.size) for each in state.memories)
        for shared, memory in zip(self._shared_memories, state.memories, strict=True):
            np.copyto(shared, memory)
        return (*state.residuals, *self._shared_memories)

    def load_codec_state(self, arrays: tuple[Floats, ...]) -> None:
        half = len(arrays) // 2
        self._first.exchange.load(ExchangeState(arrays[:half], arrays[half:]))

    async def _commit(self, content: sm.Global, how: Commit) -> None:
        await self.owners.each(content.fragment, "commit", content.fragment, how)
