"""Finds the optimizers whose steps change the exchanged weights. DeepSpeed is never imported here."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Any, cast

import torch
from torch import nn
from torch.utils.hooks import RemovableHandle

from heliotrope.errors import HelioError
from heliotrope.torch.parameters import is_of_library, is_opacus
from heliotrope.torch.stored import stored

# The positional and keyword arguments that a step hook gets.
StepCall = tuple[tuple[Any, ...], dict[str, Any]]


class HookedStep:
    """Gives a library's own step method the hooks and attributes of a `torch.optim.Optimizer`."""

    def __init__(self, owner: Any, method: str, inner: Sequence[torch.optim.Optimizer]) -> None:
        self._owner, self._method, self._inner = owner, method, inner
        self._before: OrderedDict[int, Callable[..., Any]] = OrderedDict()
        self._after: OrderedDict[int, Callable[..., Any]] = OrderedDict()
        self._unhooked: Callable[..., Any] | None = None

    @property
    def param_groups(self) -> list[dict[str, Any]]:
        return [group for each in self._inner for group in each.param_groups]

    @property
    def state(self) -> dict[torch.Tensor, Any]:
        return {tensor: state for each in self._inner for tensor, state in each.state.items()}

    def register_step_pre_hook(self, hook: Callable[..., Any]) -> RemovableHandle:
        return self._register(self._before, hook)

    def register_step_post_hook(self, hook: Callable[..., Any]) -> RemovableHandle:
        return self._register(self._after, hook)

    def close(self) -> None:
        if self._unhooked is not None:
            setattr(self._owner, self._method, self._unhooked)
            self._unhooked = None

    def _register(self, hooks: OrderedDict[int, Any], hook: Callable[..., Any]) -> RemovableHandle:
        if self._unhooked is None:
            unhooked = self._unhooked = getattr(self._owner, self._method)

            def step(*arguments: Any, **keywords: Any) -> Any:
                for each in list(self._before.values()):
                    each(self, (self,), {})
                result = unhooked(*arguments, **keywords)
                for each in list(self._after.values()):
                    each(self, (self,), {})
                return result

            setattr(self._owner, self._method, step)
        handle = RemovableHandle(hooks)
        hooks[handle.id] = hook
        return handle


class ZeroStep(HookedStep):
    """DeepSpeed's ZeRO. The run exchanges its float32 master weights (`stored.py`)."""

    def __init__(self, zero: Any) -> None:
        """Raises HELIO-2003 for a configuration whose master weights cannot be read between two steps."""
        super().__init__(zero, "step", [zero.optimizer])
        self._is_stage_3 = hasattr(zero, "fp32_partitioned_groups_flat")
        if getattr(zero, "swap_optimizer", False) or getattr(zero, "params_in_nvme_and_cpu", False):
            raise HelioError(
                "HELIO-2003",
                "DeepSpeed offloads the weights to NVMe.",
                "Offload them to the CPU, or not at all.",
            )
        kind = type(zero).__name__
        if kind not in ("DeepSpeedZeroOptimizer", "DeepSpeedZeroOptimizer_Stage3", "BF16_Optimizer"):
            raise HelioError(
                "HELIO-2003",
                f"DeepSpeed's {kind} keeps master weights that an island cannot exchange.",
                "Set zero_optimization.stage to 1, 2 or 3, without ZenFlow, SuperOffload, Reflow or MiCS.",
            )
        if any(stored(each).dtype != torch.float32 for each in self.param_groups[0]["params"]):
            raise HelioError(
                "HELIO-2003",
                "DeepSpeed's master weights are not float32, so small updates would be lost to rounding.",
                "Remove bf16_master_weights_and_grads and fp16_master_weights_and_grads from its config.",
            )

    @property
    def param_groups(self) -> list[dict[str, Any]]:
        """One group of the model's parameters. The inner optimizer has flat partitions instead."""
        zero = self._owner
        groups = zero.fp16_groups if self._is_stage_3 else getattr(zero, "bit16_groups", None)
        parameters = [each for group in groups or zero.bf16_groups for each in group]
        return [{"lr": zero.optimizer.param_groups[0].get("lr"), "params": parameters}]

    @property
    def replica(self) -> int:
        return torch.distributed.get_rank(self._owner.dp_process_group)

    @property
    def was_skipped(self) -> bool:
        return bool(getattr(self._owner, "overflow", False))

    @torch.no_grad()
    def refresh_copies(self) -> None:
        """Copy the master weights to the parameters that the model computes with. A collective."""
        zero = self._owner
        if not self._is_stage_3:
            zero.update_lp_params()
            return
        # Small parameters stay gathered between steps. The next forward pass gathers them again.
        zero._partition_all_parameters()
        for parameter in self.param_groups[0]["params"]:
            master = stored(parameter).local()
            parameter.ds_tensor.data[: len(master)].copy_(master)
        zero.invalidate_secondary_tensor()


def stepping_optimizers(model: nn.Module, optimizer: Any) -> list[torch.optim.Optimizer]:
    """The optimizers that change the parameters, and have PyTorch's step hooks."""
    given = list(optimizer) if isinstance(optimizer, list | tuple) else [optimizer]
    if is_of_library(model, "deepspeed", "DeepSpeedEngine"):
        given = [model.optimizer]
    if not given:
        raise HelioError("HELIO-2003", "No optimizer was given.", "Pass the optimizers that train the model.")
    return [_innermost(each) for each in given]


def _innermost(optimizer: Any) -> torch.optim.Optimizer:
    """Unwrap the optimizers of accelerate, Lightning and Opacus. Opacus calls its own once per noisy step."""
    if is_of_library(optimizer, "torch", "PostLocalSGDOptimizer"):
        return _innermost(optimizer.optim)
    if is_opacus(optimizer, "DPOptimizer"):
        return _innermost(optimizer.original_optimizer)
    if is_of_library(optimizer, "deepspeed", "DeepSpeedOptimizer"):
        optimizer = ZeroStep(optimizer)
    if isinstance(optimizer, HookedStep) or "_optimizer_step_post_hooks" in getattr(
        optimizer, "__dict__", ()
    ):
        return cast(torch.optim.Optimizer, optimizer)
    if not hasattr(optimizer, "optimizer"):
        raise HelioError(
            "HELIO-2003",
            f"The optimizer is a {type(optimizer).__name__}, which has no step hooks.",
            "Pass the torch.optim.Optimizer that trains the model.",
        )
    return _innermost(optimizer.optimizer)


def is_transparent(optimizer: object) -> bool:
    """Whether a step starts from the parameters' current values, and cannot start from a hidden copy."""
    if isinstance(optimizer, HookedStep):
        return isinstance(optimizer, ZeroStep) or all(map(is_transparent, optimizer._inner))
    step = getattr(type(optimizer), "step", None)
    hooks = vars(optimizer).get("_optimizer_step_post_hooks")
    return getattr(step, "__module__", "").startswith("torch.optim.") and not hooks


def after_closure(args: tuple[Any, ...], kwargs: dict[str, Any], then: Callable[[], None]) -> StepCall | None:
    """The arguments of `Optimizer.step`, with a closure that also calls `then`. None if there is none."""
    # The first argument is the optimizer.
    closure = args[1] if len(args) > 1 else kwargs.get("closure")
    if not callable(closure):
        return None

    def extended(*arguments: Any, **keywords: Any) -> Any:
        loss = closure(*arguments, **keywords)
        then()
        return loss

    return (
        ((args[0], extended, *args[2:]), kwargs) if len(args) > 1 else (args, kwargs | {"closure": extended})
    )
