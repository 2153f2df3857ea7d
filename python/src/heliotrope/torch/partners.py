"""Finds the ranks with which a user's loop may have exchanged activations, from its groups' collectives."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist

# The collectives with which loops log, and the size of what they log, such as a loss, a score and a count.
_LOGGING_METHODS = ("allgather", "allreduce", "barrier", "broadcast", "reduce")
_MAX_LOGGED_VALUES = 3
# Gloo does not count these.
_POINT_TO_POINT = ("recv", "send")


class Partners:
    """Counts all communication but barriers, a few scalars and DDP's buffers.

    Backends count collectives without their sizes, so `ProcessGroup`'s methods are wrapped until `close`.
    """

    def __init__(self, ignored: dist.ProcessGroup | None) -> None:
        self._ignored = ignored
        self.restart()
        # C++ would take a wrapper for the override of a Python subclass, and call it recursively.
        is_native = all(type(group) is dist.ProcessGroup for group in self._counts)
        names = (*_LOGGING_METHODS, *_POINT_TO_POINT) if is_native else ()
        self._originals: list[tuple[object, str, object]] = []
        for name in names:
            self._wrap(dist.ProcessGroup, name, _is_logged)
        # DDP broadcasts its buffers with this. A compiled model shows no start of its pass after that.
        self._wrap(dist, "_broadcast_coalesced", lambda _: True)

    def restart(self) -> None:
        self._counts = {group: _count(group) for group in self._groups()}

    def ranks(self) -> set[int]:
        """The members of the groups that were used since `restart`."""
        used = (group for group in self._groups() if _count(group) != self._counts.get(group))
        return {rank for group in used for rank in dist.get_process_group_ranks(group)}

    def close(self) -> None:
        while self._originals:
            setattr(*self._originals.pop())

    def _groups(self) -> list[dist.ProcessGroup]:
        return [group for group in dist.distributed_c10d._world.pg_map if group is not self._ignored]

    def _wrap(self, owner: object, name: str, is_ignored: Callable[[object], bool]) -> None:
        self._originals.append((owner, name, vars(owner)[name]))
        method = getattr(owner, name)

        def call(group: dist.ProcessGroup, *arguments: Any, **keywords: Any) -> Any:
            is_unused = _count(group) == self._counts.get(group)
            work = method(group, *arguments, **keywords)
            if is_unused:
                self._counts[group] = _count(group) if is_ignored([*arguments, *keywords.values()]) else None
            return work

        setattr(owner, name, torch.compiler.disable(call))  # type: ignore[no-untyped-call]


def _is_logged(value: object) -> bool:
    if isinstance(value, torch.Tensor):
        return value.dim() <= 1 and value.numel() <= _MAX_LOGGED_VALUES
    return not isinstance(value, list | tuple) or all(map(_is_logged, value))


def _count(group: Any) -> object:
    """A value that changes with each collective of a group, or with each call if a backend has no counter."""
    try:
        return [group._get_backend(device)._get_sequence_number_for_group() for device in group._device_types]
    except AttributeError, RuntimeError:
        return object()
