"""Describes a model to the host: what is exchanged, and the tensors and files that its library would save.

`transformers` and PEFT save tensors under other names than a model has in memory, and `transformers` splits
fused ones. Their own conversion functions are run on placeholders to find out how, so no table of
architectures is kept here. Format: docs/reference/protocol-extensions.md.
"""

from __future__ import annotations

import copy
import json
import sys
import tempfile
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from importlib import import_module
from pathlib import Path
from typing import Any

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.model_state import REPLACED_BY_PEFT, ModelState, is_dense, sha256_of
from heliotrope.torch.parameters import PEFT_PREFIX, plain_name, without_wrappers
from heliotrope.torch.stages import Stages
from heliotrope.torch.stored import Stored, stored

Tensors = Mapping[str, torch.Tensor]


@dataclass(frozen=True, slots=True)
class Saved:
    """A tensor of the saved model: all of `tensor`, or a strided view of it."""

    name: str
    # Its key in the model's state dict.
    key: str
    tensor: torch.Tensor
    # Shape, strides and offset.
    view: tuple[tuple[int, ...], tuple[int, ...], int] | None = None
    # Other names that this tensor may have in the host's weights.
    aliases: tuple[str, ...] = ()
    is_of_base: bool = False
    # The part of `tensor` that has this name in the run, if the model is exchanged in another layout.
    converted: Stored | None = None

    @property
    def held(self) -> Stored:
        return self.converted or stored(self.tensor)

    def values(self) -> torch.Tensor:
        """The full values. A collective: all ranks that hold the tensor must call it."""
        whole = self.held.whole()
        if self.view is None:
            return whole
        flat, (shape, strides, offset) = whole.contiguous(), self.view
        return flat.as_strided(shape, strides, flat.storage_offset() + offset)

    @property
    def shape(self) -> tuple[int, ...]:
        return self.held.shape if self.view is None else self.view[0]


@dataclass(frozen=True, slots=True)
class SavedModel:
    tensors: list[Saved]
    files: dict[str, str] = field(default_factory=dict)
    format: str = "state-dict"


def describe(state: ModelState, has_weights: bool, host_config: str | None) -> tuple[str, list[Saved]]:
    """Describe the union of the ranks' pipeline stages. A collective: all ranks must call it.

    :param has_weights: whether the run file sets `model.weights`
    :param host_config: the config.json of those weights
    :returns: the description as JSON, and those of its tensors that this rank holds
    :raises HelioError: HELIO-2003 for a tensor that safetensors cannot store
    """
    fingerprint = state.fingerprint
    saved: list[Saved] = []

    def describe_stage() -> tuple[SavedModel, list[dict[str, Any]]]:
        model = _own_model(state, has_weights, host_config)
        saved.extend(model.tensors)
        return replace(model, tensors=[]), _entries(state, saved)

    stages = state.gathered(describe_stage)
    entries: dict[str, dict[str, Any]] = {}
    for _, listed in stages:
        for entry in listed:
            entries[entry["name"]] = entry | entries.get(entry["name"], {})
    model = next((model for model, _ in stages if model.files), stages[0][0])
    description = {
        "format": model.format,
        "exchanged": [
            {"name": name, "shape": each.shape} | ({"statistic": each.statistic} if each.statistic else {})
            for name, each in state.exchanged.items()
        ],
        "saved": list(entries.values()),
        "files": model.files,
        "fingerprint": fingerprint.to_json(),
    }
    return json.dumps(description), saved


def _own_model(state: ModelState, has_weights: bool, host_config: str | None) -> SavedModel:
    if state.conversion is not None:
        config = state.conversion.config
        converted = [
            Saved(name, key, tensor, converted=part)
            for key, tensor in state.saved().items()
            for name, part in state.in_run({key: tensor}).items()
        ]
        return SavedModel(converted, {} if config is None else {"config.json": json.dumps(config, indent=2)})
    tensors = state.tensors()
    exchanged = {name: tensors[name] for name in (*state.trained, *state.statistics)}
    model = _saved_model(state.model, exchanged, has_weights, host_config)
    present = {id(each.tensor) for each in model.tensors}
    saved = [each for each in model.tensors if is_dense(each.tensor) or not each.is_of_base]
    saved += [Saved(name, name, tensor) for name, tensor in exchanged.items() if id(tensor) not in present]
    return replace(model, tensors=saved)


def _entries(state: ModelState, saved: list[Saved]) -> list[dict[str, Any]]:
    names = {id(tensor): name for name, tensor in state.tensors().items()}
    repeats = Counter(id(each.tensor) for each in saved if each.view is None and each.converted is None)
    entries = []
    for each in saved:
        if not is_dense(each.tensor):
            raise HelioError(
                "HELIO-2003",
                f"{each.name} is offloaded, sparse or quantized, so the run cannot save it.",
                "Load it as a dense tensor, or register it as a buffer with persistent=False.",
            )
        own = names.get(id(each.tensor), each.name)
        name = own if each.converted is None else each.name
        known = state.fingerprint.hashes.get(name) if each.view is None else None
        entry = {
            "name": each.name,
            "shape": each.shape,
            "sha256": known or sha256_of(each.values()),
            "tensor": name if name in state.exchanged else None,
            "view": each.view and {"strides": each.view[1], "offset": each.view[2]},
            "aliases": each.aliases or None,
            "tied": name if each.view is None and repeats[id(each.tensor)] > 1 else None,
            "local": own in state.local or None,
            "base": each.is_of_base or None,
        }
        entries.append({key: value for key, value in entry.items() if value is not None})
    return entries


def _saved_model(
    root: nn.Module, exchanged: Tensors, has_weights: bool, host_config: str | None
) -> SavedModel:
    if isinstance(root, Stages):
        stages = [_saved_model(each, exchanged, has_weights, host_config) for each in root.children()]
        tensors = {each.name: each for stage in stages for each in stage.tensors}
        return replace(stages[0] if stages else SavedModel([]), tensors=list(tensors.values()))
    count = len(list(root.parameters()))
    inner = (
        module
        for module in root.modules()
        if (_is_peft(module) or _is_transformers(module) or _is_timm(module))
        and len(list(module.parameters())) == count
    )
    model = next(inner, root)
    adapter = _adapter(model, exchanged, has_weights) if _is_peft(model) else None
    if adapter is not None:
        return adapter
    # A wrapper such as a LightningModule is saved as its inner model only if the run started from its
    # weights.
    if not _is_peft(model) and (model is root or has_weights):
        if _is_transformers(model):
            return _transformers(model, has_weights, host_config)
        if _is_timm(model):
            return SavedModel(_as_they_are(_state_dict(model)), _timm_files(model))
    return SavedModel(_as_they_are(_state_dict(root)))


def _is_instance(module: nn.Module, library: str, kind: str) -> bool:
    return library in sys.modules and isinstance(module, getattr(sys.modules[library], kind))


def _is_transformers(module: nn.Module) -> bool:
    return _is_instance(module, "transformers.modeling_utils", "PreTrainedModel")


def _is_peft(module: nn.Module) -> bool:
    """A PeftModel, or a `transformers` model after `add_adapter`."""
    return _is_instance(module, "peft", "PeftModel") or bool(vars(module).get("_hf_peft_config_loaded"))


def _is_timm(module: nn.Module) -> bool:
    return "timm" in sys.modules and "architecture" in vars(module).get("pretrained_cfg", {})


def _state_dict(module: nn.Module) -> dict[str, torch.Tensor]:
    entries = module.state_dict(keep_vars=True).items()
    return {without_wrappers(key): value for key, value in entries if isinstance(value, torch.Tensor)}


def _as_they_are(state: Tensors) -> list[Saved]:
    return [Saved(key, key, tensor) for key, tensor in state.items()]


def _transformers(model: Any, has_weights: bool, host_config: str | None) -> SavedModel:
    state = _state_dict(model)
    if not has_weights:
        # Like `save_pretrained`, list a tied tensor once. With initial weights, the host keeps their names.
        first = {id(tensor): key for key, tensor in reversed(state.items())}
        state = {key: tensor for key, tensor in state.items() if first[id(tensor)] == key}
    config = copy.deepcopy(model.config)
    config.architectures = [type(model).__name__.removeprefix("FSDP")]
    config.dtype = "float32"
    if host_config is not None and _means_the_same(host_config, config):
        files = {"config.json": host_config}
    else:
        files = {"config.json": config.to_json_string()}
    if model.can_generate() and model.generation_config is not None:
        files["generation_config.json"] = model.generation_config.to_json_string()
    return SavedModel(_as_checkpoint(model, state), files)


def _means_the_same(text: str, config: Any) -> bool:
    """Whether a config.json, perhaps of an earlier version of `transformers`, loads as this config."""
    try:
        loaded = type(config).from_dict(json.loads(text)).to_dict()
    except Exception:
        return False
    ignored = ("_name_or_path", "dtype", "torch_dtype", "use_cache", "transformers_version")
    own = config.to_dict()
    return all(loaded.get(key) == own.get(key) for key in {*own, *loaded} if key not in ignored)


def _as_checkpoint(model: Any, state: Tensors) -> list[Saved]:
    """List tensors under the names that `save_pretrained` uses. Before version 5, these are unchanged."""
    revert = getattr(sys.modules.get("transformers.core_model_loading"), "revert_weight_conversion", None)
    if revert is None or not _is_transformers(model):
        saved = _as_they_are(state)
    else:
        saved = _traced(lambda tensors: revert(model, dict(tensors)), state)
    prefix = f"{getattr(model, 'base_model_prefix', '')}."

    def aliases(each: Saved) -> tuple[str, ...]:
        names = [each.name] if each.view else [each.name, each.key]
        # A checkpoint of the base model (without its head) has no prefix, so accept both forms.
        others = [name.removeprefix(prefix) if name.startswith(prefix) else prefix + name for name in names]
        return tuple(name for name in dict.fromkeys([*names, *others]) if name != each.name)

    return [replace(each, aliases=aliases(each)) for each in saved]


def _renamed(convert: Callable[[Tensors], Tensors], state: Tensors) -> tuple[list[Saved], Tensors]:
    """Return the tensors that `convert` only renames, and meta placeholders for its other outputs."""
    empty = {
        key: torch.empty(stored(each).shape, dtype=each.dtype, device="meta") for key, each in state.items()
    }
    keys = {id(placeholder): key for key, placeholder in empty.items()}
    results = convert(empty)
    renamed = [
        Saved(name, keys[id(each)], state[keys[id(each)]])
        for name, each in results.items()
        if id(each) in keys
    ]
    return renamed, {name: each for name, each in results.items() if id(each) not in keys}


def _traced(convert: Callable[[Tensors], Tensors], state: Tensors) -> list[Saved]:
    """Trace a conversion as strided views.

    Other tensors keep their names, which `from_pretrained` also loads.
    """
    try:
        renamed, expected = _renamed(convert, state)
    except Exception:
        return _as_they_are(state)
    done = {each.key for each in renamed}
    rest = {key: tensor for key, tensor in state.items() if key not in done}
    views = []
    try:
        for key, tensor in rest.items():
            shape = torch.Size(stored(tensor).shape)
            kind = torch.int32 if shape.numel() < 2**31 else torch.int64
            indices = torch.arange(shape.numel(), dtype=kind, device="cpu")
            for name, part in convert({key: indices.view(shape)}).items():
                views.append(Saved(name, key, tensor, _view_of(part, indices)))
    except Exception:
        return renamed + _as_they_are(rest)
    is_complete = len(views) == len(expected) and all(
        each.name in expected and each.shape == expected[each.name].shape for each in views
    )
    return renamed + (views if is_complete else _as_they_are(rest))


def _view_of(part: torch.Tensor, indices: torch.Tensor) -> tuple[tuple[int, ...], tuple[int, ...], int]:
    """Shape, strides and offset. Raises ValueError or RuntimeError if `part` is not a view of `indices`."""
    offset = int(part[(0,) * part.ndim])
    strides = tuple(
        int(part[tuple(int(other == axis) for other in range(part.ndim))]) - offset if size > 1 else 0
        for axis, size in enumerate(part.shape)
    )
    if not torch.equal(indices.as_strided(part.shape, strides, offset), part):
        raise ValueError("not a view")
    return tuple(part.shape), strides, offset


def _adapter(model: Any, exchanged: Tensors, has_weights: bool) -> SavedModel | None:
    """Describe a PEFT adapter. Returns None for multiple adapters or prompt learning."""
    peft = import_module("peft")
    (adapter, config), *others = model.peft_config.items()
    if others or config.is_prompt_learning:
        return None
    is_wrapper = isinstance(model, peft.PeftModel)
    base = model.get_base_model() if is_wrapper else model
    state = _state_dict(model)
    try:
        saved, computed = _renamed(
            lambda tensors: peft.get_peft_model_state_dict(model, dict(tensors), adapter), state
        )
    except Exception:
        return None
    if computed:
        return None
    done = {each.key for each in saved}
    rest = {key: each for key, each in state.items() if key not in done and REPLACED_BY_PEFT not in key}
    keys = {key.removeprefix(PEFT_PREFIX).replace(".base_layer.", "."): key for key in rest}
    # A base model built in code has no checkpoint elsewhere, so it is saved with the adapter.
    is_elsewhere = has_weights or bool(config.base_model_name_or_path)
    trained = {id(each) for each in exchanged.values()}
    whole = {key for key, each in rest.items() if id(each) in trained or not is_elsewhere}
    of_base = _as_checkpoint(base, {name: rest[key] for name, key in keys.items()})
    saved = [replace(each, aliases=(plain_name(each.name),)) for each in saved]
    # PEFT loads any other tensor of the model from the adapter's file too, such as running statistics.
    for each in of_base:
        key = keys[each.key]
        if each.view is None:
            aliases = (each.name, *each.aliases)
            saved.append(Saved(key, key, each.tensor, aliases=aliases, is_of_base=key not in whole))
            done.add(key)
        elif key not in whole:
            saved.append(replace(each, is_of_base=True))
    saved += _as_they_are({key: rest[key] for key in rest if key in whole and key not in done})
    if not is_wrapper:
        saved = [replace(each, name=PEFT_PREFIX + each.name) if not each.view else each for each in saved]
    config = copy.deepcopy(config)
    config.inference_mode = True
    # Like `save_pretrained`: without a task type, AutoPeftModel needs this to find the base class.
    kind = next(each for each in type(base).__mro__ if not each.__name__.startswith("FSDP"))
    mapping = {"base_model_class": kind.__name__, "parent_library": kind.__module__}
    with tempfile.TemporaryDirectory() as folder:
        config.save_pretrained(folder, auto_mapping_dict=mapping if config.task_type is None else None)
        text = (Path(folder) / "adapter_config.json").read_text("utf-8")
    return SavedModel(saved, {"adapter_config.json": text}, "peft")


def _timm_files(model: nn.Module) -> dict[str, str]:
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder) / "config.json"
        try:
            import_module("timm.models._hub").save_config_for_hf(model, file)
        except ValueError:
            # The model's arguments are not JSON-serializable, so only the user's code can rebuild it.
            return {}
        return {"config.json": file.read_text("utf-8")}
