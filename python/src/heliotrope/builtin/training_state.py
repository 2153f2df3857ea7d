"""A rank's state of each trained parameter between steps: its gradient and optimizer state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import nullcontext
from typing import TYPE_CHECKING, Any

import torch
from torch import Tensor, nn
from torch.optim import AdamW

from heliotrope.builtin.models.layers import kinds_of
from heliotrope.builtin.optimizers import build_optimizers, state_keys
from heliotrope.builtin.ranks import Ranks
from heliotrope.torch.parameters import local_tensor, shard_of

if TYPE_CHECKING:
    from heliotrope.builtin.sharding.model import ShardedModel

# PyTorch optimizer state keys → the names in a full island's checkpoint.
_STATE_NAMES = {"exp_avg": "mean", "exp_avg_sq": "square", "momentum": "momentum", "slow": "slow"}


class TrainingState:
    """With `sharded`, `parameters` and `moments` are distributed tensors. All others are this rank's shards.

    :param model: allocated
    :param muon_dtype: the type of Muon's matrix products
    """

    def __init__(
        self,
        job: Mapping[str, Any],
        model: nn.Module,
        ranks: Ranks,
        muon_dtype: torch.dtype,
        sharded: ShardedModel | None,
    ) -> None:
        self._outer, self._ranks, self._sharded = job["outer"], ranks, sharded
        # The exchanged parameters, by manifest name. The run's values are loaded into them later.
        self.parameters = {name: p for name, p in model.named_parameters() if p.requires_grad}
        # The optimizers work on plain tensors, whose operators are dispatched much faster.
        self.shards: dict[str, Any] = {
            name: p if sharded is None else local_tensor(p) for name, p in self.parameters.items()
        }
        # One flat gradient buffer, so that a step needs one norm and one all-reduce.
        sizes = [shard.numel() for shard in self.shards.values()]
        self.gradients = torch.zeros(sum(sizes), device=next(iter(self.shards.values())).device)
        for shard, gradient in zip(self.shards.values(), torch.split(self.gradients, sizes), strict=True):
            shard.grad = gradient.view_as(shard)
        shapes = {name: p.shape for name, p in self.parameters.items()}
        exchange = None if sharded is None else sharded.matrices
        self.optimizers = build_optimizers(job, self.shards, kinds_of(model), muon_dtype, shapes, exchange)
        # By `parameter:name`.
        self.moments = dict(self._new_moments())

        def zeros() -> dict[str, Tensor]:
            return {name: torch.zeros_like(shard) for name, shard in self.shards.items()}

        # FedProx pulls the parameters toward these.
        self.anchors = zeros() if self._outer["proximal"] else {}
        # SCAFFOLD adds these to the clipped gradients (Karimireddy et al., arXiv 1910.06378).
        self.corrections = zeros() if self._outer["strategy"] == "scaffold" else {}

    def zero_gradients(self) -> None:
        self.gradients.zero_()
        for name, parameter in self.parameters.items():
            # FSDP2 adds to a gradient that exists, and drops it after a failed pass.
            if self._sharded is not None and parameter.grad is None:
                parameter.grad = self._sharded.like(parameter, self.shards[name].grad)

    def reduce_gradients(self) -> Tensor:
        """Sum the gradients over the ranks, unless FSDP2 has. Returns the norm of the whole gradient."""
        if self._sharded is None:
            self._ranks.add_up(self.gradients)
            return torch.linalg.vector_norm(self.gradients)  # type: ignore[no-any-return]
        square: Tensor = torch.linalg.vector_norm(self.gradients).square()
        self._ranks.add_up(square)
        return square.sqrt()

    @torch.no_grad()
    def update(self, gradient_factor: float, schedule_factor: float) -> None:
        """Scale the gradients, and step the optimizers at a multiple of their peak learning rates."""
        with nullcontext() if self._sharded is None else self._sharded.updating():
            if gradient_factor != 1:
                self.gradients.mul_(gradient_factor)
            for name, anchor in self.anchors.items():
                # FedProx (Li et al., arXiv 1812.06127, section 3.2).
                self.shards[name].grad.add_(self.shards[name] - anchor, alpha=self._outer["proximal"])
            for name, correction in self.corrections.items():
                self.shards[name].grad.add_(correction)
            for optimizer in self.optimizers:
                for group in optimizer.param_groups:
                    group["lr"] = schedule_factor * group["initial_lr"]
                optimizer.step()

    def load_moments(self, state: Mapping[str, Tensor | float]) -> None:
        """Missing tensors become zero. The others are whole, or distributed like `moments`."""
        for name, moment in self.moments.items():
            if name not in state:
                local_tensor(moment).zero_()
                continue
            given = local_tensor(torch.as_tensor(state[name]))
            is_whole = given.numel() == moment.numel()
            local_tensor(moment).copy_(
                given.view(moment.shape)[shard_of(moment).slices] if is_whole else given
            )

    def set_age(self, updates: int) -> None:
        """Set the number of updates for Adam's bias correction."""
        for optimizer in self.optimizers:
            for own in optimizer.state.values() if isinstance(optimizer, AdamW) else ():
                own["step"].fill_(updates)

    def _new_moments(self) -> Iterator[tuple[str, Tensor]]:
        names = {shard: name for name, shard in self.shards.items()}
        for optimizer in self.optimizers:
            for shard in (each for group in optimizer.param_groups for each in group["params"]):
                name, own = names[shard], optimizer.state[shard]
                if isinstance(optimizer, AdamW):
                    own["step"] = torch.zeros(
                        (), device=shard.device if optimizer.defaults["fused"] else "cpu"
                    )
                for key in state_keys(optimizer):
                    moment = own[key] = torch.zeros_like(shard)
                    if self._sharded is not None:
                        moment = self._sharded.like(self.parameters[name], moment)
                    yield f"{name}:{_STATE_NAMES[key]}", moment
