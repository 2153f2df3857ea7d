"""Tells replicas that were initialized with different seeds from plain shards, which look the same at first.

Both get the values of the first rank that holds them, as they would get the run's. The first backward pass
then decides:

- Replicas with their own batches compute different gradients, and average them. Experts and pipeline stages
  do not average theirs.
- Replicas with one batch compute equal gradients, each on its own. Equal tensor-parallel shards compute equal
  gradients too, but exchange activations between the start of the forward pass and their first gradient.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

import numpy as np
import torch
from torch import nn
from torch.utils.hooks import RemovableHandle

from heliotrope.torch.forward_hooks import before_forward
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import local_tensor, plain_name
from heliotrope.torch.partners import Partners
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.replicas import not_replicas, sketch_of
from heliotrope.torch.stored import stored

# Relative distances below which two ranks' gradients are the same computation, or the same average.
_SYMMETRIC = 1e-5
_AVERAGED = 0.01


class UnequalStart:
    """The constructor, `has_gradients` and `require_replicas` are collectives."""

    def __init__(self, state: ModelState, differing: Mapping[str, int], ranks: Ranks) -> None:
        """:param differing: this rank's tensors that differ from those of their first rank, with that rank"""
        self._trained, self._ranks = state.trained, ranks
        for rank, names in enumerate(ranks.gathered(dict(differing))):
            for name, first in names.items():
                self._copy(name, first, rank)
        # A DTensor declares its replicas.
        self._undeclared = {
            name: first
            for name, first in differing.items()
            if first not in stored(self._trained[name]).mesh_ranks()
        }
        self._watched = {name for names in ranks.gathered(list(self._undeclared)) for name in names}
        self.is_proven = not self._watched
        # The sketches of the gradients that this rank computed, before any averaging.
        self._computed: dict[str, torch.Tensor] = {}
        self._hooks: list[RemovableHandle] = []
        self._hooked: set[int] = set()
        self._has_begun = False
        self._traffic = Partners(ranks.group) if self._watched else None
        # The ranks that may have exchanged activations with this one before its first gradient.
        self._partners: set[int] = set()
        for name, parameter in self._trained.items():
            self._watch(name, parameter)
        for path, module in state.model.named_modules() if self._watched else ():
            self._hooks += before_forward(module, partial(self._entering, path))

    def has_gradients(self) -> bool:
        return any(self._ranks.gathered(bool(self._computed)))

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
                if (self._undeclared[name] in self._partners and _is_close(mine[0], theirs[0], _SYMMETRIC))
                or (are_gradients_final and not _is_close(mine[1], theirs[1], _AVERAGED))
            ]
            if names := wrong if pairs else list(self._undeclared):
                raise not_replicas(names, (self._undeclared[names[0]], self._ranks.rank), is_start=True)

        self._ranks.together(check)
        self.is_proven = True

    def close(self) -> None:
        if self._traffic is not None:
            self._traffic.close()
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

    def _entering(self, path: str, module: nn.Module, *_: object) -> None:
        if torch.compiler.is_compiling():
            return
        if self._traffic is not None and not self._has_begun:
            self._has_begun = True
            self._traffic.restart()
        # FSDP2 computes with gathered parameters, which a module has only during its own pass.
        for name, parameter in module.named_parameters(path, recurse=False):
            self._watch(plain_name(name), parameter)

    def _watch(self, name: str, parameter: Any) -> None:
        if name in self._watched and parameter.requires_grad and id(parameter) not in self._hooked:
            self._hooked.add(id(parameter))
            self._hooks.append(parameter.register_hook(partial(self._see, name)))

    def _see(self, name: str, gradient: torch.Tensor) -> None:
        if self._traffic is not None and not self._computed:
            self._partners = self._traffic.ranks()
        self._computed[name] = _sketch(gradient) + self._computed.get(name, 0.0)

    def _final(self, name: str) -> np.ndarray:
        """A loop that steps during the backward pass has no gradient left."""
        gradient = self._trained[name].grad
        return _sketch(torch.zeros(1) if gradient is None else gradient).cpu().numpy()


def _sketch(gradient: torch.Tensor) -> torch.Tensor:
    return sketch_of(local_tensor(gradient).to_dense())


def _is_close(first: np.ndarray, second: np.ndarray, tolerance: float) -> bool:
    first, second = first.astype(np.float64), second.astype(np.float64)
    return bool(np.linalg.norm(first - second) <= tolerance * np.linalg.norm(first))
