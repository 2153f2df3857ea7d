"""Turns a host's `model.config` into a `transformers` config that cannot import or download anything."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Container, Mapping
from typing import Any

from heliotrope.builtin.models.libraries import install_command, load_library, summary_of
from heliotrope.errors import HelioError

# Keys that select code, files or repositories, at any depth. `transformers` sets every unknown key as an
# attribute, so private names are dropped too.
_SELECTS_CODE = re.compile(
    r"^_|^auto_map$|^custom_|implementation|kernels|kernel_config|quantization|remote_code|_class$|_path$"
    r"|^transformers|^base_model_|^architectures$|^fusion_config$"
)
# The island decides these.
_RUNTIME_OPTION = re.compile(
    r"^output_(attentions|hidden_states|scores|past)$|^return_dict|^(torch_)?dtype$|^gradient_checkpointing$"
)
# Settings of an architecture are numbers, plain words and layer patterns such as M-M*. A repository, path or
# module needs more.
_PLAIN_WORD = re.compile(r"[\w*-]*")
# How `transformers` writes the floats that JSON lacks.
_SPECIAL_FLOATS = [{"__float__": name} for name in ("Infinity", "-Infinity", "NaN")]
# The first version with the tensor names and cache interface that hosts and islands rely on.
_MIN_VERSION = (5, 27)


def safe_config(
    values: Mapping[str, Any], types: Container[str] | None = None, title: str = "a causal language model"
) -> Any:
    """The `PretrainedConfig` of a model.

    :param types: the accepted model types, which `title` describes; by default `causal_types`
    :raises HelioError: HELIO-4006 for an unknown model type, an invalid config or an old `transformers`
    """
    model_type = str(values.get("model_type"))[:80]
    transformers = load_library("transformers", f"{model_type} models")
    upgrade = f"Run {install_command('--upgrade transformers peft')}."
    if tuple(int(part) for part in transformers.__version__.split(".")[:2]) < _MIN_VERSION:
        raise HelioError(
            "HELIO-4006",
            f"{model_type} models need transformers {'.'.join(map(str, _MIN_VERSION))} or later, and this "
            f"Python has {transformers.__version__}.",
            upgrade,
        )
    if model_type not in (causal_types() if types is None else types):
        raise HelioError(
            "HELIO-4006",
            f"The base model has the type {model_type}, which transformers {transformers.__version__} does "
            f"not build as {title}.",
            f"Choose another model, or install the version of Heliotrope that the host has. {upgrade}",
        )
    kind = transformers.CONFIG_MAPPING[model_type]
    # The `model_type` of such a part selects any class of the library, and some of those download a model.
    if transformers.AutoConfig in kind.sub_configs.values():
        raise cannot_build(model_type, ValueError("its config can select other models as parts"))
    try:
        return kind(**_with_floats(_settings_of(values), kind))
    except Exception as error:
        raise cannot_build(model_type, error) from error


def causal_types() -> Mapping[str, str]:
    """The class of each model type that `AutoModelForCausalLM` builds."""
    auto = load_library("transformers.models.auto.modeling_auto", "this base model")
    names: Mapping[str, str] = auto.MODEL_FOR_CAUSAL_LM_MAPPING_NAMES
    return names


def size_of(config: Any, key: str) -> int:
    """An integer setting, or 0 if the model type lacks it. A per-layer setting gives its default."""
    name = config.attribute_map.get(key, key)
    value = vars(config)[name] if name in vars(config) else getattr(config, name, None)
    return value if type(value) is int else 0


def cannot_build(model_type: str, error: Exception) -> HelioError:
    return HelioError(
        "HELIO-4006",
        f"transformers cannot build the {model_type} base model: {summary_of(error)}.",
        "Check the base model's config.json, and that the host and the island have the same version.",
    )


def _with_floats(settings: dict[str, Any], kind: Any) -> dict[str, Any]:
    """JavaScript writes 30.0 as 30, which `transformers` refuses where it expects a float."""
    types = {field.name: re.findall(r"\w+", str(field.type)) for field in dataclasses.fields(kind)}
    floats = {name for name, words in types.items() if "float" in words and "int" not in words}

    def restored(key: str, value: Any) -> Any:
        if key in kind.sub_configs and isinstance(value, dict):
            return _with_floats(value, kind.sub_configs[key])
        if isinstance(value, list):
            return [restored(key, each) for each in value]
        return float(value) if key in floats and type(value) is int else value

    return {key: restored(key, value) for key, value in settings.items()}


def _settings_of(value: Any) -> Any:
    if isinstance(value, list):
        return [_settings_of(each) for each in value]
    if not isinstance(value, Mapping):
        return value
    if value in _SPECIAL_FLOATS:
        return float(value["__float__"])
    return {
        key: _settings_of(each)
        for key, each in value.items()
        if not (_SELECTS_CODE.search(key) or _RUNTIME_OPTION.search(key)) and _is_plain(each)
    }


def _is_plain(value: Any) -> bool:
    if isinstance(value, list):
        return all(map(_is_plain, value))
    return not isinstance(value, str) or _PLAIN_WORD.fullmatch(value) is not None
