"""Notices when ranks have run out of inputs in a `Join` context, such as that of DDP's `join`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from torch import nn
from torch.distributed.algorithms.join import Join, Joinable

from heliotrope.torch.ranks import Ranks


class UnevenInputs:
    """A rank without inputs answers only DDP's collectives until all are done, so it cannot poll.

    In a context, the ranks therefore vote before each of the island's collectives. A rank that runs out casts
    a last vote, without waiting for the result. `Join` has no callbacks, so it is wrapped until `close`.
    """

    def __init__(self, stages: Iterable[nn.Module], ranks: Ranks) -> None:
        self._ranks = ranks
        # The island may have joined inside a context.
        self._is_voting = any(isinstance(each, Joinable) and each._join_config.enable for each in stages)
        self._has_idle_ranks = False
        self._methods = {name: vars(Join)[name] for name in ("__enter__", "__exit__")}
        enter, leave = self._methods.values()

        def entering(context: Join) -> Any:
            self._is_voting = context._enable
            return enter(context)

        def leaving(context: Join, kind: type[BaseException] | None, *details: Any) -> Any:
            self._run_out(has_failed=kind is not None and not context._throw_on_early_termination)
            # ZeroRedundancyOptimizer goes on stepping in there.
            self._has_idle_ranks = True
            try:
                return leave(context, kind, *details)
            finally:
                self._has_idle_ranks = False

        for name, wrapper in zip(self._methods, (entering, leaving), strict=True):
            setattr(Join, name, wrapper)

    def has_idle_ranks(self) -> bool:
        """A collective of the ranks that still have inputs."""
        if self._is_voting and any(self._ranks.gathered_numbers(0)):
            self._is_voting, self._has_idle_ranks = False, True
        return self._has_idle_ranks

    def close(self, *, has_failed: bool) -> None:
        self._run_out(has_failed=has_failed)
        while self._methods:
            setattr(Join, *self._methods.popitem())

    def _run_out(self, *, has_failed: bool) -> None:
        if self._is_voting and not has_failed:
            self._ranks.post_number(1)
        self._is_voting = False
