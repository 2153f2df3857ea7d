"""Classifies a model's tensors by how a run treats them, and checks that frozen ones do not change."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.fingerprint import ADAPTER_SCALING, Fingerprint
from heliotrope.protocol.manifest import Statistic
from heliotrope.torch.parameters import (
    listed,
    local_tensor,
    matching,
    plain_name,
    reshard,
    unwrapped,
)
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.stages import Stages
from heliotrope.torch.stored import Stored, is_localized, stored

# Types that the host reads as float32.
FLOATS = (torch.float32, torch.float16, torch.bfloat16, torch.float64)
# PEFT keeps the layer that `modules_to_save` replaces, and does not compute with it.
REPLACED_BY_PEFT = ".original_module."

_NORM_STATISTICS: Mapping[str, Statistic] = {"running_mean": "mean", "running_var": "variance"}
# Layer attributes that affect outputs but not tensor shapes.
_LAYER_SETTINGS = (
    *("eps", "variance_epsilon", "stride", "padding", "dilation"),
    *("num_heads", "negative_slope", "approximate"),
)
# Keys of a config that concern only training, generation or saving.
_IGNORED_CONFIG_KEYS = re.compile(
    r"^_|^output_|drop|_token_ids?$|^initializer_|^(torch_)?dtype$|^transformers_version$|^use_cache$"
    r"|^architectures$|^problem_type$|^return_dict$|^gradient_checkpointing$|^quantization_config$"
)


@dataclass(frozen=True, slots=True)
class Exchanged:
    shape: tuple[int, ...]
    statistic: Statistic | None


class ModelState:
    """Each tensor is trained, a statistic (averaged), local (may differ between islands) or frozen.

    Under torchrun, all ranks must make the same calls. Each has the tensors of its own pipeline stages.
    """

    def __init__(
        self,
        model: nn.Module,
        trained: Mapping[str, torch.Tensor],
        *,
        local_statistics: bool = False,
        merged_buffers: Sequence[str] = (),
        local_buffers: Sequence[str] = (),
        ranks: Ranks | None = None,
    ) -> None:
        """Raises HELIO-2003 for a pattern that matches nothing, or a buffer that cannot be merged."""
        self.model = unwrapped(model)
        self.trained = trained
        self.ranks = ranks
        self.conversion = model.conversion if isinstance(model, Stages) else None
        self.statistics: dict[str, Statistic] = {}
        self.local: set[str] = set()
        # Buffers that `state_dict` leaves out.
        self._unsaved: set[str] = set()
        buffers = {plain_name(name): (name, buffer) for name, buffer in self.model.named_buffers()}
        every = self.united(lambda: dict.fromkeys(buffers))
        merged, local = matching(merged_buffers, every, "buffer"), matching(local_buffers, every, "buffer")
        # Everything that the run exchanges, on any rank, by its name in the run.
        self.exchanged = self.united(lambda: self._classify(buffers, merged, local, local_statistics))
        # For this rank's shard of each frozen tensor: a fast checksum, and a SHA-256 to confirm a change.
        self._watched: dict[str, tuple[int, str]] = {}
        self._scaling: dict[str, Any] = {}

    def _classify(
        self,
        buffers: Mapping[str, tuple[str, torch.Tensor]],
        merged: set[str],
        local: set[str],
        local_statistics: bool,
    ) -> dict[str, Exchanged]:
        for name, (path, buffer) in buffers.items():
            owner, _, attribute = path.rpartition(".")
            module = self.model.get_submodule(owner)
            is_saved = attribute not in module._non_persistent_buffers_set
            statistic = _NORM_STATISTICS.get(attribute) if is_saved else None
            if not is_saved:
                self._unsaved.add(name)
            if name in local or attribute == "num_batches_tracked" or (statistic and local_statistics):
                self.local.add(name)
            elif (statistic or name in merged) and buffer.dtype == torch.float32 and buffer.numel() > 0:
                self.statistics[name] = statistic or "mean"
            elif name in merged:
                raise HelioError(
                    "HELIO-2003",
                    f"{name} is in merged_buffers, and is empty or not float32.",
                    "Keep it in float32, or name it in local_buffers.",
                )
        tensors = {**self.trained, **{name: buffers[name][1] for name in self.statistics}}
        return {
            in_run: Exchanged(part.shape, self.statistics.get(name))
            for name, tensor in tensors.items()
            for in_run, part in self.in_run({name: tensor}).items()
        }

    def gathered[T](self, work: Callable[[], T]) -> list[T]:
        """The result of `work` on each rank. If it raises a HelioError on any, it does so on all."""
        if self.ranks is None:
            return [work()]
        results: list[T] = []
        self.ranks.together(lambda: results.append(work()))
        return self.ranks.gathered(results[0])

    def united[T](self, work: Callable[[], Mapping[str, T]]) -> dict[str, T]:
        return _union(self.gathered(work))

    def in_run(self, tensors: Mapping[str, torch.Tensor]) -> dict[str, Stored]:
        """These tensors under the names and in the layout that the run uses."""
        if self.conversion is None:
            return {name: stored(tensor) for name, tensor in tensors.items()}
        return _union(self.conversion.parts(name, tensor) for name, tensor in tensors.items())

    def held(self) -> dict[str, Stored]:
        """This rank's part of `exchanged`."""
        tensors = self.tensors() if self.statistics else {}
        return self.in_run({**self.trained, **{name: tensors[name] for name in self.statistics}})

    def saved(self) -> dict[str, torch.Tensor]:
        """The parameters and persistent buffers. A tied tensor appears once."""
        return {name: tensor for name, tensor in self.tensors().items() if name not in self._unsaved}

    def tensors(self) -> dict[str, torch.Tensor]:
        """All parameters and buffers as they are now: a module may replace a buffer with a new tensor."""
        reshard(self.model)
        every = (*self.model.named_parameters(), *self.model.named_buffers())
        # With tensor parallelism, DDP's first forward pass unregisters these, and keeps training them.
        localized = {name: tensor for name, tensor in self.trained.items() if is_localized(tensor)}
        return localized | {plain_name(name): tensor for name, tensor in every}

    def frozen(self) -> dict[str, torch.Tensor]:
        others = {*self.trained, *self.statistics, *self.local, *self._unsaved}
        return {
            name: tensor
            for name, tensor in self.tensors().items()
            if name not in others and REPLACED_BY_PEFT not in f".{name}" and is_dense(tensor)
        }

    @cached_property
    def fingerprint(self) -> Fingerprint:
        stages = self.gathered(self._own_fingerprint)
        return Fingerprint(
            _union(each.hashes for each in stages),
            _union(each.sketches for each in stages),
            _union(each.settings for each in stages),
        )

    def _own_fingerprint(self) -> Fingerprint:
        hashes = {name: sha256_of(part.whole()) for name, part in self.in_run(self.frozen()).items()}
        sketches = {
            name: _sketch(stored(tensor).whole())
            for name, tensor in self.tensors().items()
            if not isinstance(tensor, nn.Parameter)
            and tensor.dtype in FLOATS
            and is_dense(tensor)
            and (name in hashes or name in self._unsaved - self.local - self.statistics.keys())
        }
        return Fingerprint(hashes, sketches, self.adapter_scaling() | dict(self._settings()))

    def adapter_scaling(self) -> dict[str, float]:
        """The scaling factor of each PEFT adapter layer."""
        found = {}
        for name, module in self.model.named_modules():
            scaling = vars(module).get("scaling")
            if isinstance(scaling, dict) and hasattr(module, "active_adapters"):
                active = [float(scaling[each]) for each in module.active_adapters if each in scaling]
                for number, value in enumerate(active):
                    which = f" (adapter {number + 1})" if number else ""
                    found[f"{ADAPTER_SCALING} of {_layer(name)}{which}"] = value
        return found

    def configs(self) -> Iterator[dict[str, Any]]:
        """The configs of all `transformers` submodels, outermost first."""
        if self.conversion is not None and self.conversion.config is not None:
            # The longest sequence that an island trains on does not change the model.
            yield {
                key: each for key, each in self.conversion.config.items() if key != "max_position_embeddings"
            }
        seen = set()
        for module in self.model.modules():
            config = vars(module).get("config")
            if hasattr(config, "model_type") and hasattr(config, "to_dict") and id(config) not in seen:
                seen.add(id(config))
                yield config.to_dict()  # type: ignore[union-attr]

    def _settings(self) -> Iterator[tuple[str, Any]]:
        yield from _flattened("setting ", next(self.configs(), {}))
        for name, module in self.model.named_modules():
            if type(module).__module__ == nn.modules.activation.__name__:
                yield f"type of {_layer(name)}", type(module).__name__
            for attribute in _LAYER_SETTINGS:
                value = vars(module).get(attribute)
                if isinstance(value, int | float | str | tuple):
                    yield f"{attribute} of {_layer(name)}", value

    def watch(self) -> None:
        """Remembers the frozen tensors and the adapter scaling, for :meth:`require_unchanged`."""
        self._scaling = self.adapter_scaling()
        frozen = self.frozen()
        for (name, tensor), checksum in zip(frozen.items(), _checksums(frozen), strict=True):
            held = stored(tensor)
            is_known = "fingerprint" in vars(self) and type(held) is Stored and self.conversion is None
            digest = self.fingerprint.hashes[name] if is_known else sha256_of(held.local())
            self._watched[name] = checksum, digest

    def require_unchanged(self) -> None:
        """Reads each frozen tensor once on its device, which costs less than a forward pass.

        :raises HelioError: HELIO-2003 when the loop has changed what the run's result would lack"""
        frozen, changed = self.frozen(), []
        for (name, tensor), checksum in zip(frozen.items(), _checksums(frozen), strict=True):
            before, digest = self._watched.get(name, (None, None))
            # A tensor that was only cast to a wider type is still the same.
            if checksum != before and sha256_of(stored(tensor).local()) == digest:
                self._watched[name] = checksum, digest
            elif checksum != before:
                changed.append(name)
        if parameters := [name for name in changed if isinstance(frozen[name], nn.Parameter)]:
            raise HelioError(
                "HELIO-2003",
                f"{listed(parameters)} changed after this island joined, and only parameters that were "
                "trainable then are exchanged: the run's model would lack the change.",
                f'Name them when you join, on every island of a new run: trainable_later=["{parameters[0]}", '
                "…], where * matches any text.",
            )
        if changed:
            raise HelioError(
                "HELIO-2003",
                f"The loop changes the buffer {listed(changed)}, which is not exchanged: the run's model "
                "would lack the change.",
                f'In a new run, join with merged_buffers=["{changed[0]}", …] to average it over the islands, '
                "or with local_buffers=[…] where the model's outputs do not depend on it.",
            )
        for name, value in self.adapter_scaling().items():
            if value != self._scaling.get(name):
                raise HelioError(
                    "HELIO-2003",
                    f"The {name} changed to {value:g} after this island joined.",
                    "Set it before joining, and keep it: the run saves one adapter_config.json.",
                )


def _union[T](mappings: Iterable[Mapping[str, T]]) -> dict[str, T]:
    """The first value of each key."""
    union: dict[str, T] = {}
    for mapping in mappings:
        union |= {key: value for key, value in mapping.items() if key not in union}
    return union


def is_dense(tensor: torch.Tensor) -> bool:
    """Whether its values are a plain array: not offloaded, sparse, or wrapped by a quantization library."""
    local = local_tensor(tensor)
    return not (local.is_meta or local.layout != torch.strided or hasattr(local, "__tensor_flatten__"))


def bytes_of(tensor: torch.Tensor) -> memoryview:
    flat = tensor.detach().cpu().contiguous().reshape(-1)
    return flat.view(torch.uint8).numpy().data if flat.numel() > 0 else memoryview(b"")


def sha256_of(tensor: torch.Tensor) -> str:
    """Hash a tensor as the host does: floats as float32, so a half-precision file matches its model."""
    tensor = tensor.detach()
    return hashlib.sha256(bytes_of(tensor.cpu().float() if tensor.dtype in FLOATS else tensor)).hexdigest()


def _checksums(tensors: Mapping[str, torch.Tensor]) -> list[int]:
    """Sums of the bit patterns as integers, which wrap around and so lose no small change to rounding."""
    sums = []
    for tensor in tensors.values():
        flat = stored(tensor).local().reshape(-1)
        kind = {1: torch.uint8, 2: torch.int16, 4: torch.int32}.get(flat.element_size(), torch.int64)
        bits = flat.contiguous().view(kind) if flat.numel() > 0 else flat.new_zeros(1, dtype=kind)
        # Four bytes at a time where possible: a sum of one or two bytes would often collide.
        if bits.element_size() < 4 and (bits.nbytes % 4, bits.storage_offset() % 4) == (0, 0):
            bits = bits.view(torch.int32)
        sums.append(bits.sum(dtype=bits.dtype if bits.element_size() >= 4 else torch.int64))
    return [int(each) for each in sums]


def _sketch(buffer: torch.Tensor) -> list[float]:
    # Masks hold infinities.
    values = buffer.detach().cpu().double().reshape(-1).nan_to_num(0.0, 1e30, -1e30)
    direction = torch.arange(values.numel(), dtype=torch.float64, device="cpu").square().cos()
    return [values.numel(), float(values.norm()), float(values @ direction)]


def _layer(name: str) -> str:
    return plain_name(f"{name}.").removesuffix(".") or "the model"


def _flattened(prefix: str, config: Mapping[Any, Any]) -> Iterator[tuple[str, Any]]:
    for key, value in config.items():
        if _IGNORED_CONFIG_KEYS.search(str(key)):
            continue
        if isinstance(value, Mapping):
            yield from _flattened(f"{prefix}{key}.", value)
        else:
            yield f"{prefix}{key}", value
