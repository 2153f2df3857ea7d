"""Maps a user's parameters to the run's manifest: names, shapes, and each rank's shard."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, Protocol, cast

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment

if TYPE_CHECKING:
    from torch.distributed.tensor import DTensor

# Name components added by torch.compile, activation checkpointing, FSDP1 and PEFT.
_WRAPPERS = ("_orig_mod.", "_checkpoint_wrapped_module.", "_fsdp_wrapped_module.")
# Added by `Stages`, with a number.
STAGE = "_pipeline_stage_"
_STAGE_PREFIX = re.compile(rf"^{STAGE}\d+\.")
PEFT_PREFIX = "base_model.model."
_PEFT_ADAPTER = ".default."

MASTER_WEIGHTS = (
    "Merges do not reach an optimizer's own master weights, except in DeepSpeed: join after "
    "deepspeed.initialize, with the engine that it returns."
)

# Maximum number of names listed in a message.
_MAX_NAMED = 3


def without_wrappers(name: str) -> str:
    for wrapper in _WRAPPERS:
        name = name.replace(wrapper, "")
    return _STAGE_PREFIX.sub("", name)


def plain_name(name: str) -> str:
    """A parameter's name without the components that wrappers add."""
    return without_wrappers(name).removeprefix(PEFT_PREFIX).replace(_PEFT_ADAPTER, ".")


def is_opacus(value: object, kind: str) -> bool:
    """Whether a value is an instance of the Opacus class with this name."""
    return is_of_library(value, "opacus", kind)


def is_of_library(value: object, library: str, kind: str) -> bool:
    """`isinstance` without importing the library."""
    return any(
        each.__name__ == kind and each.__module__.startswith(f"{library}.") for each in type(value).__mro__
    )


def unwrapped(model: nn.Module) -> nn.Module:
    """The model inside DDP, DeepSpeed, Opacus and torch.compile, in whichever order they wrap it."""
    if is_opacus(model, "AbstractGradSampleModule"):
        return unwrapped(cast(nn.Module, model._module))
    if is_opacus(model, "DifferentiallyPrivateDistributedDataParallel") or is_of_library(
        model, "deepspeed", "DeepSpeedEngine"
    ):
        return unwrapped(cast(nn.Module, model.module))
    if isinstance(model, nn.parallel.DistributedDataParallel | nn.DataParallel):
        return unwrapped(model.module)
    compiled = model._modules.get("_orig_mod")
    return model if compiled is None else unwrapped(compiled)


def trained_parameters(
    model: nn.Module, optimizers: Sequence[torch.optim.Optimizer], trainable_later: Sequence[str] = ()
) -> dict[str, nn.Parameter]:
    """The trainable parameters by unwrapped name. A tied tensor appears once.

    :param trainable_later: patterns of frozen parameters to include
    :raises HelioError: HELIO-2003 if a parameter is not float32, or is in none of the optimizers
    """
    every = parameters_of(model)
    named = select_trained(every, optimizers, matching(trainable_later, every, "parameter"))
    require_trainable(bool(named))
    return named


def parameters_of(model: nn.Module) -> dict[str, nn.Parameter]:
    inner = unwrapped(model)
    reshard(inner)
    return {plain_name(name): p for name, p in inner.named_parameters()}


def require_trainable(has_any: bool) -> None:
    if not has_any:
        raise HelioError(
            "HELIO-2003", "The model has no trainable parameters.", "Set requires_grad before joining."
        )


def select_trained(
    every: Mapping[str, nn.Parameter], optimizers: Sequence[torch.optim.Optimizer], later: set[str]
) -> dict[str, nn.Parameter]:
    """:func:`trained_parameters` for one pipeline stage, which may have none."""
    named = {name: p for name, p in every.items() if p.requires_grad or name in later}
    if missing := [name for name in not_optimized(named, optimizers) if name not in later]:
        raise HelioError(
            "HELIO-2003",
            f"None of the given optimizers trains {listed(missing)}.",
            "Pass all optimizers, created from this model's parameters after wrapping it, and freeze "
            f"parameters that are not trained. {MASTER_WEIGHTS}",
        )
    for name, parameter in named.items():
        # DeepSpeed trains master weights, whose type `ZeroStep` checks.
        has_master = hasattr(parameter, "_hp_mapping") or (
            hasattr(parameter, "ds_id") and parameter.requires_grad
        )
        if (dtype := parameter.dtype) != torch.float32 and not has_master:
            raise HelioError(
                "HELIO-2003",
                f"{name} is stored in {str(dtype).removeprefix('torch.')}, where most small updates would be "
                "lost to rounding.",
                "Keep parameters in float32 (model.float(), or dtype=torch.float32 in from_pretrained), and "
                "compute in bfloat16 with torch.autocast, FSDP2's MixedPrecisionPolicy or DeepSpeed's ZeRO.",
            )
    return named


def not_optimized(
    named: Mapping[str, torch.Tensor], optimizers: Sequence[torch.optim.Optimizer]
) -> list[str]:
    stepped = {id(p) for optimizer in optimizers for group in optimizer.param_groups for p in group["params"]}
    return [name for name, parameter in named.items() if id(parameter) not in stepped]


def matching(patterns: Sequence[str], names: Mapping[str, object], kind: str) -> set[str]:
    """The names that match any pattern. Raises HELIO-2003 for a pattern that matches none."""
    found: set[str] = set()
    for pattern in [patterns] if isinstance(patterns, str) else patterns:
        matched = {name for name in names if fnmatchcase(name, pattern) or name.startswith(f"{pattern}.")}
        if not matched:
            raise HelioError(
                "HELIO-2003",
                f"No {kind} of the model matches {pattern!r}.",
                f"Correct the pattern. The model has {listed(list(names)) or 'none'}.",
            )
        found |= matched
    return found


def require_no_statistics(model: nn.Module) -> None:
    """For runs that do not merge running statistics: raise HELIO-2003 if a batch norm tracks them."""
    for name, module in model.named_modules():
        if isinstance(module, nn.modules.batchnorm._BatchNorm) and module.track_running_stats:
            raise statistics_not_merged(f"{plain_name(name)} is a batch norm, whose statistics")


def statistics_not_merged(subject: str) -> HelioError:
    return HelioError(
        "HELIO-2003",
        f"{subject} this run does not merge: the run's model would lack them. Its host or its first island "
        "has an earlier version of Heliotrope, or joined with other options.",
        "Update both and start a new run. Or join with local_statistics=True (or local_buffers), and "
        "recompute the statistics on the saved model.",
    )


class Shaped(Protocol):
    @property
    def shape(self) -> tuple[int, ...]: ...


def require_manifest(named: Mapping[str, Shaped], fragments: Iterable[Fragment]) -> None:
    """Check that the local tensors match the manifest by name and shape, in any order.

    :raises HelioError: HELIO-4006, naming the first tensor that differs
    """
    given = {tensor.name: tensor.shape for fragment in fragments for tensor in fragment.tensors}
    own = {name: tuple(parameter.shape) for name, parameter in named.items()}
    for name in (*own, *given):
        if own.get(name) == given.get(name):
            continue
        raise HelioError(
            "HELIO-4006",
            f"{name} {_is(given.get(name))} in the run, and {_is(own.get(name))} in the model here.",
            "Build the same model as the host: the same configuration, and the same parameters frozen.",
        )


def _is(shape: tuple[int, ...] | None) -> str:
    return "is missing" if shape is None else f"is {' × '.join(map(str, shape)) or 'a single number'}"


def listed(names: Sequence[str]) -> str:
    more = len(names) - _MAX_NAMED
    return ", ".join(names[:_MAX_NAMED]) + (f" and {more} more" if more > 0 else "")


def reshard(model: nn.Module) -> None:
    """Reshard FSDP2 modules.

    After a forward pass without a backward pass, the root's parameters stay gathered, and writes to their
    shards would be ignored (pytorch/pytorch#144289).
    """
    for module in model.modules():
        if hasattr(module, "reshard") and hasattr(module, "unshard"):
            cast(Any, module).reshard()


@dataclass(frozen=True, slots=True)
class Shard:
    """A rank's rectangular shard of a tensor."""

    offsets: tuple[int, ...]
    shape: tuple[int, ...]

    @property
    def slices(self) -> tuple[slice, ...]:
        return tuple(slice(at, at + size) for at, size in zip(self.offsets, self.shape, strict=True))


def shard_of(parameter: torch.Tensor) -> Shard:
    """This rank's shard of a parameter; the whole tensor if it is not sharded."""
    sharded = _as_sharded(parameter)
    if sharded is None:
        return Shard((0,) * parameter.ndim, tuple(parameter.shape))
    from torch.distributed.tensor._utils import compute_local_shape_and_global_offset

    shape, offsets = compute_local_shape_and_global_offset(
        sharded.shape, sharded.device_mesh, sharded.placements
    )
    return Shard(tuple(offsets), tuple(shape))


def local_tensor(parameter: torch.Tensor) -> torch.Tensor:
    """A writable view of this rank's shard."""
    sharded = _as_sharded(parameter)
    detached = parameter.detach()
    return detached if sharded is None else cast(Any, detached).to_local()


def full_tensor(tensor: torch.Tensor) -> torch.Tensor:
    """The full tensor. A collective if it is sharded."""
    detached = tensor.detach()
    return detached if _as_sharded(tensor) is None else cast(Any, detached).full_tensor()


def _as_sharded(parameter: torch.Tensor) -> DTensor | None:
    if not torch.distributed.is_available():
        return None
    from torch.distributed.tensor import DTensor

    return parameter if isinstance(parameter, DTensor) else None
