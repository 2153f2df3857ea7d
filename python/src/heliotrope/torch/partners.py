"""Finds the ranks with which a user's loop may have exchanged activations, from its groups' collectives."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
import torch.distributed as dist

# The collectives with which loops log, and the size of what they log, such as a loss, a score and a count.
_LOGGING_METHODS = ("allgather", "allreduce", "barrier", "broadcast", "reduce")
_MAX_LOGGED_VALUES = 3


class Partners:
    """Counts every collective but barriers and those of a few scalars.

    Backends count collectives without their sizes, so `ProcessGroup`'s methods are wrapped until `close`.
    """

    def __init__(self, ignored: dist.ProcessGroup | None) -> None:
        self._ignored = ignored
        self.restart()
        # C++ would take a wrapper for the override of a Python subclass, and call it recursively.
        is_native = all(type(group) is dist.ProcessGroup for group in self._counts)
        self._methods = {name: vars(dist.ProcessGroup)[name] for name in _LOGGING_METHODS if is_native}
        for name in self._methods:
            setattr(dist.ProcessGroup, name, self._discounting(getattr(dist.ProcessGroup, name)))

    def restart(self) -> None:
        self._counts = {group: _count(group) for group in self._groups()}

    def ranks(self) -> set[int]:
        """The members of the groups that were used since `restart`."""
        used = (group for group in self._groups() if _count(group) != self._counts.get(group))
        return {rank for group in used for rank in dist.get_process_group_ranks(group)}

    def close(self) -> None:
        while self._methods:
            setattr(dist.ProcessGroup, *self._methods.popitem())

    def _groups(self) -> list[dist.ProcessGroup]:
        return [group for group in dist.distributed_c10d._world.pg_map if group is not self._ignored]

    def _discounting(self, method: Callable[..., Any]) -> Any:
        def call(group: dist.ProcessGroup, *arguments: Any, **keywords: Any) -> Any:
            is_unused = _count(group) == self._counts.get(group)
            work = method(group, *arguments, **keywords)
            if is_unused and _is_logged([*arguments, *keywords.values()]):
                self._counts[group] = _count(group)
            return work

        return torch.compiler.disable(call)  # type: ignore[no-untyped-call]


def _is_logged(value: object) -> bool:
    if isinstance(value, torch.Tensor):
        return value.dim() <= 1 and value.numel() <= _MAX_LOGGED_VALUES
    return not isinstance(value, list | tuple) or all(map(_is_logged, value))


def _count(group: Any) -> object:
    """A value that changes with each collective of a group, or with each call if a backend has no counter."""
    try:
        return [group._get_backend(device)._get_sequence_number_for_group() for device in group._device_types]
    except (AttributeError, RuntimeError):
        return object()
