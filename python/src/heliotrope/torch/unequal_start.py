"""Tells replicas that were initialized with different seeds from plain shards, which look the same at first.

Both get the values of the first rank that holds them, as they would get the run's. The first backward pass
then decides. Replicas compute different gradients from their own batches, and average them. Equal
tensor-parallel shards compute equal gradients, and experts or pipeline stages do not average theirs.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

import numpy as np
import torch

from heliotrope.torch.ranks import Ranks
from heliotrope.torch.replicas import not_replicas, sketch_of
from heliotrope.torch.stored import stored

# Relative distances below which two ranks' gradients are the same computation, or the same average.
_SYMMETRIC = 1e-5
_AVERAGED = 0.01


class UnequalStart:
    """The constructor and `require_replicas` are collectives."""

    def __init__(
        self, trained: Mapping[str, torch.Tensor], differing: Mapping[str, int], ranks: Ranks
    ) -> None:
        """:param differing: this rank's tensors that differ from those of their first rank, with that rank"""
        self._trained, self._ranks = trained, ranks
        for rank, names in enumerate(ranks.gathered(dict(differing))):
            for name, first in names.items():
                self._copy(name, first, rank)
        # A DTensor declares its replicas.
        self._undeclared = {
            name: first
            for name, first in differing.items()
            if first not in stored(trained[name]).mesh_ranks()
        }
        watched = {name for names in ranks.gathered(list(self._undeclared)) for name in names}
        self.is_proven = not watched
        # The sketches of the gradients that this rank computed, before any averaging.
        self._computed: dict[str, torch.Tensor] = {}
        self._hooks = [
            trained[name].register_hook(partial(self._see, name))  # type: ignore[no-untyped-call]
            for name in watched & trained.keys()
            if trained[name].requires_grad
        ]

    def require_replicas(self, *, are_gradients_final: bool) -> None:
        """Call this after a backward pass.

        :param are_gradients_final: False if the optimizer's step may still average them
        :raises HelioError: HELIO-2003 on all ranks
        """
        self.close()
        own = {name: (each.cpu().numpy(), self._final(name)) for name, each in self._computed.items()}
        every = self._ranks.gathered(own)

        def check() -> None:
            pairs = {
                name: (own[name], every[first][name])
                for name, first in self._undeclared.items()
                if name in own and name in every[first] and own[name][0].any()
            }
            wrong = [
                name
                for name, (mine, theirs) in pairs.items()
                if _is_close(mine[0], theirs[0], _SYMMETRIC)
                or (are_gradients_final and not _is_close(mine[1], theirs[1], _AVERAGED))
            ]
            if names := wrong if pairs else list(self._undeclared):
                raise not_replicas(names, (self._undeclared[names[0]], self._ranks.rank), is_start=True)

        self._ranks.together(check)
        self.is_proven = True

    def close(self) -> None:
        while self._hooks:
            self._hooks.pop().remove()

    def _copy(self, name: str, source: int, target: int) -> None:
        if self._ranks.rank == source:
            self._ranks.send(stored(self._trained[name]).local().cpu().contiguous(), target)
        elif self._ranks.rank == target:
            local = stored(self._trained[name]).local()
            values = torch.empty(local.shape, dtype=local.dtype, device="cpu")
            self._ranks.receive(values, source)
            local.copy_(values)

    def _see(self, name: str, gradient: torch.Tensor) -> None:
        self._computed[name] = sketch_of(gradient.detach().to_dense()) + self._computed.get(name, 0.0)

    def _final(self, name: str) -> np.ndarray:
        """A loop that steps during the backward pass has no gradient left."""
        gradient = self._trained[name].grad
        return sketch_of(torch.zeros(1) if gradient is None else gradient.detach().to_dense()).cpu().numpy()


def _is_close(first: np.ndarray, second: np.ndarray, tolerance: float) -> bool:
    first, second = first.astype(np.float64), second.astype(np.float64)
    return bool(np.linalg.norm(first - second) <= tolerance * np.linalg.norm(first))
