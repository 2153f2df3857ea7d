"""A language model whose trained parameters FSDP2 shards by rows (Zhao et al., arXiv 2304.11277).

Each block is gathered for its forward pass and again for its backward pass, in float32. The parameters
outside the blocks stay gathered during a step, because the losses call the output layer themselves.
"""

from __future__ import annotations

import warnings
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch import Tensor, nn
from torch.distributed.device_mesh import DeviceMesh
from torch.distributed.fsdp import fully_shard, register_fsdp_forward_method
from torch.distributed.tensor import DTensor

from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.weights import allocate
from heliotrope.builtin.sharding.lockstep import Intent, Lockstep
from heliotrope.builtin.sharding.matrices import MatrixExchange
from heliotrope.torch.parameters import reshard

# Some architectures take a single token for a step of decoding.
_IDLE_TOKENS = 2


class ShardedModel:
    """All ranks must make the same calls in order. `model.hidden` works only within `run`.

    :param model: on the meta device
    """

    def __init__(
        self, model: LanguageModel, device: torch.device, group: dist.ProcessGroup, lockstep: Lockstep
    ) -> None:
        self._model: Any = model
        self._device, self._lockstep = device, lockstep
        self._mesh = DeviceMesh.from_group(group, device.type)
        self.matrices = MatrixExchange(group, self._lockstep)

    def allocate(self, base: Path | None) -> None:
        """Like `weights.allocate`. One block at a time is whole. Uses no collectives."""
        model = self._model
        shapes = {
            (module, name): parameter.shape
            for module in model.modules()
            for name, parameter in module.named_parameters(recurse=False)
            if parameter.requires_grad
        }
        blocks = _blocks_of(model)
        # `allocate` would make them whole.
        for module, name in shapes:
            setattr(module, name, None)
        allocate(model, self._device, base)
        # A module that several blocks share belongs to the root.
        owners = Counter(module for block in blocks for module in block.modules())
        for unit in (*blocks, model):
            modules = {each for each in unit.modules() if unit is model or owners[each] == 1}
            for module, name in [place for place in shapes if place[0] in modules]:
                zeros = torch.zeros(shapes.pop((module, name)), device=self._device)
                setattr(module, name, nn.Parameter(zeros))
            self._shard(unit)
        model.set_reshard_after_backward(False, recurse=False)
        # The transformers families return the last positions of a hidden state. Nothing changes it in place.
        warnings.filterwarnings("ignore", rf"FSDP2-wrapped module \({type(model).__name__}\) returned a view")
        register_fsdp_forward_method(model, "hidden")
        self._hidden: Callable[..., Tensor] = model.hidden
        model.hidden = self._announced_hidden

    def warm_up(self) -> None:
        """Initialize FSDP2 and the buffers of the collectives, before activations compete for memory."""
        with torch.no_grad():
            self.run(lambda: self._model.hidden(self._idle_tokens()))

    def run(self, work: Callable[[], Tensor]) -> Tensor:
        """Run this rank's passes, of which it may have fewer than another. Gradients are summed over ranks.

        If `work` fails on any rank, all ranks raise the same kind of error, and `grad` is then None.
        """
        try:
            with self._lockstep.together():
                result = work()
                self._follow_others()
        except Exception:
            self._model.reset_iter_state()
            raise
        reshard(self._model)
        return result

    @contextmanager
    def updating(self) -> Iterator[None]:
        """A context for optimizers that use `matrices`."""
        with self._lockstep.together():
            yield
            self._lockstep.meet(Intent.FINISH)

    def like(self, parameter: Any, shard: Tensor) -> Tensor:
        """The distributed tensor of which `shard` is this rank's part. They share their memory."""
        layout = {"shape": parameter.shape, "stride": parameter.stride()}
        return DTensor.from_local(shard, self._mesh, parameter.placements, **layout)

    def _shard(self, unit: Any) -> None:
        frozen = {each for each in unit.parameters() if not each.requires_grad}
        fully_shard(
            unit, mesh=self._mesh, reshard_after_forward=unit is not self._model, ignored_params=frozen
        )
        unit.set_custom_all_gather(_AllGather(self._lockstep))
        unit.set_custom_reduce_scatter(_ReduceScatter(self._lockstep))
        # The loss is already divided by the whole batch's tokens, so gradients are summed, not averaged.
        unit.set_gradient_divide_factor(1.0)
        unit.set_force_sum_reduction_for_comms(True)
        unit.set_reduce_scatter_unused_params(True, recurse=False)

    def _announced_hidden(self, *arguments: Any) -> Tensor:
        trains = torch.is_grad_enabled()
        self._lockstep.meet(Intent.FORWARD_WITH_GRADIENTS if trains else Intent.FORWARD)
        # Autocast's cache would keep a 16-bit copy of every block.
        caches = torch.is_autocast_cache_enabled()
        torch.set_autocast_cache_enabled(False)
        try:
            hidden = self._hidden(*arguments)
        finally:
            torch.set_autocast_cache_enabled(caches)
        if trains:
            # The hook of a later tensor runs before FSDP2's.
            hidden = hidden.view_as(hidden)
            hidden.register_hook(self._announce_backward)  # type: ignore[no-untyped-call]
        return hidden

    def _announce_backward(self, _gradient: Tensor) -> None:
        self._lockstep.meet(Intent.BACKWARD)

    def _follow_others(self) -> None:
        """Other ranks need this one's shards, so mirror their remaining passes with a gradient of zero."""
        waiting: deque[Tensor] = deque()
        while (intent := self._lockstep.meet(Intent.FINISH)) != Intent.FINISH:
            if intent == Intent.BACKWARD:
                torch.autograd.backward(waiting[0], torch.zeros_like(waiting.popleft()))
                continue
            with torch.set_grad_enabled(intent == Intent.FORWARD_WITH_GRADIENTS):
                hidden = self._hidden(self._idle_tokens())
            if hidden.requires_grad:
                waiting.append(hidden)

    def _idle_tokens(self) -> Tensor:
        return torch.ones((1, _IDLE_TOKENS), dtype=torch.long, device=self._device)


def _blocks_of(model: nn.Module) -> list[nn.Module]:
    """The members of the outermost list with the most parameters."""
    lists = [module for module in model.modules() if isinstance(module, nn.ModuleList)]
    return list(dict.fromkeys(max(lists, key=lambda blocks: len(list(blocks.parameters())))))


class _Collective:
    """FSDP2's interface for custom collectives. The ranks meet after all allocations that could fail."""

    def __init__(self, lockstep: Lockstep) -> None:
        self._meet = lockstep.meet

    def allocate(self, size: Sequence[int], *, dtype: torch.dtype, device: torch.device) -> Tensor:
        return torch.empty(*size, dtype=dtype, device=device)


class _AllGather(_Collective):
    def __call__(self, output_tensor: Tensor, input_tensor: Tensor, **options: Any) -> Any:
        self._meet(Intent.ALL_GATHER, output_tensor.numel())
        return dist.all_gather_into_tensor(output_tensor, input_tensor, **options)


class _ReduceScatter(_Collective):
    def __call__(self, output_tensor: Tensor, input_tensor: Tensor, **options: Any) -> Any:
        self._meet(Intent.REDUCE_SCATTER, input_tensor.numel())
        return dist.reduce_scatter_tensor(output_tensor, input_tensor, **options)
