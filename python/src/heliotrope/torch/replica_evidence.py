"""Watches a loop's first steps, to tell replicas from plain shards that have the same name.

Two copies of a tensor are shards if their ranks depend on each other, and the loop does not average them.

- Ranks depend on each other if they exchange tensors between the start of the first forward pass and its
  first gradient, or if they average the gradients of other tensors. Otherwise each trains a whole model.
- The loop averages a tensor if its gradients are equal, or if its values become equal after they were not.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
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
from heliotrope.torch.stored import stored

# Relative distances below which two ranks' results are the same computation, or the same average.
_SYMMETRIC = 1e-5
_AVERAGED = 0.01
# Scales a rank's first gradients, so that they equal another's only if averaged. bfloat16 can represent it.
_MARK = 1 + 2**-7
# A prime, so that the sums do not follow the columns of a matrix.
_SUMS = 1021
_SKETCH = 32


class ReplicaEvidence:
    """The constructor, `has_gradients`, `symmetric_shards` and `stepped` are collectives."""

    def __init__(
        self, state: ModelState, copies: Mapping[str, int], unequal: Collection[str], ranks: Ranks
    ) -> None:
        """:param copies: this rank's tensors that an earlier rank holds too, with the first such rank
        :param unequal: the copies that started with other values, and were given those of their first rank
        """
        self._trained, self._ranks = state.trained, ranks
        self._first, self._unequal = copies, [name for name in unequal if name in copies]
        # Whether the first step must wait for :meth:`symmetric_shards`.
        self.has_unequal_start = any(ranks.gathered(bool(self._unequal)))
        # The copies that the loop has not been seen to average, and those that need another rank.
        self.unaveraged = set(copies)
        self.dependent: set[str] = set()
        # The copies whose gradients have differed.
        self._diverging: set[str] = set()
        self._watched: set[str] = set()
        self._watch_unaveraged()
        # Sketches from the start of the current step, and the weights of the previous step.
        self._sample: dict[str, tuple[torch.Tensor, torch.Tensor]] | None = None
        self._previous: dict[str, np.ndarray] = {}
        # Sketches of the first gradients that this rank computed, before any averaging.
        self._computed: dict[str, torch.Tensor] = {}
        self._hooks: list[RemovableHandle] = []
        self._hooked: set[int] = set()
        self._has_begun = False
        self._traffic = Partners(ranks.group) if self._watched else None
        # The ranks that may have exchanged activations with this one.
        self._partners: set[int] = set()
        for name, parameter in self._trained.items():
            self._hook(name, parameter)
        for path, module in state.model.named_modules() if self._watched else ():
            # Wrappers communicate before the model starts, as when DDP broadcasts its buffers.
            if next(module.parameters(recurse=False), None) is not None:
                self._hooks += before_forward(module, partial(self._entering, path))

    def has_gradients(self) -> bool:
        return any(self._ranks.gathered(bool(self._computed)))

    def symmetric_shards(self) -> list[str]:
        """The shards that later steps would not reveal. Call this after the first backward pass.

        Tensor-parallel shards that were made equal compute equal gradients, and so stay equal.
        """
        self._end_first_pass()
        own = {
            name: (each.cpu().numpy(), _sketch(self._trained[name].grad).cpu().numpy())
            for name, each in self._computed.items()
        }
        every = self._ranks.gathered(own)
        dependent = [name for name in self._unequal if name in self.dependent]
        pairs = {
            name: (own[name], every[self._first[name]][name])
            for name in dependent
            if name in own and name in every[self._first[name]] and own[name][0].any()
        }
        shards = [
            name
            for name, ((computed, final), (their_computed, their_final)) in pairs.items()
            if _is_close(computed, their_computed, _SYMMETRIC)
            and not (final.any() and np.array_equal(final, their_final))
        ]
        return shards if pairs else dependent

    def stepping(self) -> None:
        """Sample the weights and gradients, before the first of the step's optimizers."""
        if self._sample is None:
            tensors = {name: each for name, each in self._trained.items() if name in self._watched}
            self._sample = {
                name: (sketch_of(stored(each).local()), _sketch(each.grad)) for name, each in tensors.items()
            }

    def stepped(self) -> None:
        """Compare the step's samples. Does nothing once the loop has averaged every copy."""
        if not self._watched:
            return
        self._end_first_pass()
        self.stepping()
        assert self._sample is not None
        own = {name: [each.cpu().numpy() for each in pair] for name, pair in self._sample.items()}
        every = self._ranks.gathered(own)
        differing, in_lockstep = set(), set()
        for name in sorted(self.unaveraged):
            (weights, gradient), (their_weights, their_gradient) = own[name], every[self._first[name]][name]
            start = self._previous.get(name, weights)
            if name in self._diverging and _is_close(weights - start, their_weights - start, _AVERAGED):
                self.unaveraged.remove(name)
            elif _is_close(gradient, their_gradient, _AVERAGED):
                self.unaveraged.remove(name)
                # The gradient of a bias can be equal by chance.
                if self._trained[name].dim() > 1:
                    in_lockstep.add(self._first[name])
            elif gradient.any() or their_gradient.any():
                differing.add(name)
        self._diverging |= differing
        self.dependent |= {name for name in differing if self._first[name] in in_lockstep}
        self._sample, self._previous = None, {name: weights for name, (weights, _) in own.items()}
        self._watch_unaveraged()

    def merged(self) -> None:
        """The run has made copies equal, which says nothing about the loop."""
        self._previous = {}

    def uploading(self) -> None:
        """Each watched step waits for the device, so watching ends at the first upload of any progress."""
        if self._traffic is None:
            self.close()

    def close(self) -> None:
        self._watched = set()
        self._unhook()

    def _watch_unaveraged(self) -> None:
        self._watched = {name for names in self._ranks.gathered(self.unaveraged) for name in names}

    def _end_first_pass(self) -> None:
        if self._traffic is None:
            return
        me = self._ranks.rank
        every = self._ranks.gathered(self._partners if self._computed else self._traffic.ranks())
        self._unhook()
        # The last stage of a pipeline sends nothing before its first gradient, but the first stage does.
        self.dependent |= {
            name for name, rank in self._first.items() if rank in every[me] or me in every[rank]
        }

    def _unhook(self) -> None:
        if self._traffic is not None:
            self._traffic.close()
            self._traffic = None
        while self._hooks:
            self._hooks.pop().remove()

    def _entering(self, path: str, module: nn.Module, *_: object) -> None:
        if torch.compiler.is_compiling() or not torch.is_grad_enabled():
            return
        if self._traffic is not None and not self._has_begun:
            self._has_begun = True
            self._traffic.restart()
        # FSDP2 computes with gathered parameters, which a module has only during its own pass.
        for name, parameter in module.named_parameters(path, recurse=False):
            self._hook(plain_name(name), parameter)

    def _hook(self, name: str, parameter: Any) -> None:
        if name in self._watched and parameter.requires_grad and id(parameter) not in self._hooked:
            self._hooked.add(id(parameter))
            self._hooks.append(parameter.register_hook(partial(self._see, name)))

    def _see(self, name: str, gradient: torch.Tensor | None) -> torch.Tensor | None:
        if gradient is None:
            return None
        if self._traffic is not None and not self._computed:
            self._partners = self._traffic.ranks()
        self._computed[name] = _sketch(gradient) + self._computed.get(name, 0.0)
        return gradient * _MARK if name in self._unequal and self._first[name] in self._partners else None


def sketch_of(tensor: torch.Tensor) -> torch.Tensor:
    """A linear projection of all values onto a few numbers, which roughly preserves distances."""
    flat = (torch.view_as_real(tensor) if tensor.is_complex() else tensor).reshape(-1).float()
    body = len(flat) - len(flat) % _SUMS
    sums = flat.new_zeros(_SKETCH**2)
    sums[:_SUMS] = flat[:body].view(-1, _SUMS).sum(0)
    sums[: len(flat) - body] += flat[body:]
    # Masks hold infinities.
    sums = sums.nan_to_num(0.0, 1e30, -1e30)
    weights = torch.arange(len(sums), dtype=torch.float32, device=sums.device).square().cos()
    return (sums * weights).view(-1, _SKETCH).sum(0)


def _sketch(gradient: torch.Tensor | None) -> torch.Tensor:
    return sketch_of(torch.zeros(1) if gradient is None else local_tensor(gradient).detach().to_dense())


def _is_close(first: np.ndarray, second: np.ndarray, tolerance: float) -> bool:
    """False for zeros, which are equal without any averaging."""
    first, second = first.astype(np.float64), second.astype(np.float64)
    return bool(np.linalg.norm(first - second) < tolerance * np.linalg.norm(first))
