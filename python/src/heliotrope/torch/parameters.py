"""A user's parameters as the run's manifest has them: names, shapes, and what each rank holds of them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any, cast

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment

if TYPE_CHECKING:
    from torch.distributed.tensor import DTensor

# What wrappers put into names: torch.compile, activation checkpointing, FSDP1, PEFT.
_WRAPPERS = ("_orig_mod.", "_checkpoint_wrapped_module.", "_fsdp_wrapped_module.")
PEFT_PREFIX = "base_model.model."
_PEFT_ADAPTER = ".default."

# As many names as a sentence has room for.
_MOST_NAMED = 3


def without_wrappers(name: str) -> str:
    for wrapper in _WRAPPERS:
        name = name.replace(wrapper, "")
    return name


def plain_name(name: str) -> str:
    """A parameter's name in the model itself, whatever it is wrapped in."""
    return without_wrappers(name).removeprefix(PEFT_PREFIX).replace(_PEFT_ADAPTER, ".")


def unwrapped(model: nn.Module) -> nn.Module:
    """The model inside DDP and torch.compile, in whichever order they wrap it."""
    if isinstance(model, nn.parallel.DistributedDataParallel | nn.DataParallel):
        return unwrapped(model.module)
    compiled = model._modules.get("_orig_mod")
    return model if compiled is None else unwrapped(compiled)


def trained_parameters(
    model: nn.Module, optimizers: Sequence[torch.optim.Optimizer], trainable_later: Sequence[str] = ()
) -> dict[str, nn.Parameter]:
    """What the optimizers train of a model, by its plain names. A tensor that two layers share is there once.

    :param trainable_later: patterns of frozen parameters that count as trained
    :raises HelioError: HELIO-2003 for what cannot be an island: other parameters, too few bits
    """
    inner = unwrapped(model)
    reshard(inner)
    every = {plain_name(name): p for name, p in inner.named_parameters()}
    later = matching(trainable_later, every, "parameter")
    named = {name: p for name, p in every.items() if p.requires_grad or name in later}
    if not named:
        raise HelioError(
            "HELIO-2003", "The model has no parameter that is trained.", "Set requires_grad before joining."
        )
    _require_same({name: p for name, p in named.items() if name not in later}, optimizers)
    for name, parameter in named.items():
        if parameter.dtype != torch.float32:
            dtype = str(parameter.dtype).removeprefix("torch.")
            raise HelioError(
                "HELIO-2003",
                f"{name} is kept in {dtype}: of many small steps most would be lost to rounding.",
                "Keep parameters in float32 (model.float(), or dtype=torch.float32 in from_pretrained), and "
                "compute in bfloat16 with torch.autocast or FSDP2's MixedPrecisionPolicy.",
            )
    return named


def matching(patterns: Sequence[str], names: Mapping[str, object], kind: str) -> set[str]:
    """:raises HelioError: HELIO-2003 for a pattern that matches no name"""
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
    """For runs that do not merge running statistics.

    :raises HelioError: HELIO-2003 when the model has a batch norm that keeps some"""
    for name, module in model.named_modules():
        if isinstance(module, nn.modules.batchnorm._BatchNorm) and module.track_running_stats:
            raise statistics_not_merged(f"{plain_name(name)} is a batch norm, whose statistics")


def statistics_not_merged(subject: str) -> HelioError:
    return HelioError(
        "HELIO-2003",
        f"{subject} this run does not merge: the run's model would lack them. Its host or its first island "
        "has an earlier version of Heliotrope, or joined with other options.",
        "Update both and begin a new run; or join with local_statistics=True (or local_buffers), and compute "
        "the statistics anew on the saved model.",
    )


def _require_same(named: dict[str, nn.Parameter], optimizers: Sequence[torch.optim.Optimizer]) -> None:
    stepped = {id(p) for optimizer in optimizers for group in optimizer.param_groups for p in group["params"]}
    missing = [name for name, parameter in named.items() if id(parameter) not in stepped]
    if missing:
        raise HelioError(
            "HELIO-2003",
            f"No optimizer that was given trains {listed(missing)}.",
            "Give all optimizers, made from this model's parameters after it was wrapped; "
            "freeze what is not trained (requires_grad_(False)).",
        )


def require_manifest(named: Mapping[str, torch.Tensor], fragments: Iterable[Fragment]) -> None:
    """What is exchanged has to be what is trained here; in which order is the run's affair.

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
            "Build the model as the host has it: the same configuration, and the same parameters frozen.",
        )


def _is(shape: tuple[int, ...] | None) -> str:
    return "is missing" if shape is None else f"is {' × '.join(map(str, shape)) or 'a single number'}"


def listed(names: Sequence[str]) -> str:
    more = len(names) - _MOST_NAMED
    return ", ".join(names[:_MOST_NAMED]) + (f" and {more} more" if more > 0 else "")


def reshard(model: nn.Module) -> None:
    """Frees what FSDP2 gathered. After a forward without a backward the root's parameters stay whole, and
    what is written into their shards would not be seen (pytorch/pytorch#144289)."""
    for module in model.modules():
        if hasattr(module, "reshard") and hasattr(module, "unshard"):
            cast(Any, module).reshard()


@dataclass(frozen=True, slots=True)
class Part:
    """What a rank holds of a tensor: a box of it."""

    offsets: tuple[int, ...]
    shape: tuple[int, ...]

    @property
    def slices(self) -> tuple[slice, ...]:
        return tuple(slice(at, at + size) for at, size in zip(self.offsets, self.shape, strict=True))


def part_of(parameter: torch.Tensor) -> Part:
    """This rank's box of a parameter; the whole of one that is not sharded."""
    sharded = _as_sharded(parameter)
    if sharded is None:
        return Part((0,) * parameter.ndim, tuple(parameter.shape))
    from torch.distributed.tensor._utils import compute_local_shape_and_global_offset

    shape, offsets = compute_local_shape_and_global_offset(
        sharded.shape, sharded.device_mesh, sharded.placements
    )
    return Part(tuple(offsets), tuple(shape))


def local_of(parameter: torch.Tensor) -> torch.Tensor:
    """The memory that this rank has of a parameter; to be written into as well."""
    sharded = _as_sharded(parameter)
    detached = parameter.detach()
    return detached if sharded is None else cast(Any, detached).to_local()


def whole_of(tensor: torch.Tensor) -> torch.Tensor:
    """All of a tensor. All ranks call it together, as each may have a part."""
    detached = tensor.detach()
    return detached if _as_sharded(tensor) is None else cast(Any, detached).full_tensor()


def _as_sharded(parameter: torch.Tensor) -> DTensor | None:
    if not torch.distributed.is_available():
        return None
    from torch.distributed.tensor import DTensor

    return parameter if isinstance(parameter, DTensor) else None
