"""Turns a host's `model.config` into a `transformers` config that cannot import or download anything."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from heliotrope.builtin.models.libraries import load_library, summary_of
from heliotrope.errors import HelioError

# Keys that select code, files or repositories, at any depth. `transformers` sets every unknown key as an
# attribute, so private names are dropped too.
_SELECTS_CODE = re.compile(
    r"^_|^auto_map$|^custom_|implementation|kernels|kernel_config|quantization|remote_code|_class$|_path$"
    r"|^transformers|^base_model_|^architectures$|^fusion_config$"
)
# The island decides these.
_RUNTIME_OPTION = re.compile(r"^output_|^return_dict|^(torch_)?dtype$|^gradient_checkpointing$")
# Settings of an architecture are numbers and plain words. A repository, path or module needs more.
_PLAIN_WORD = re.compile(r"[\w-]*")
# The first version with the tensor names and cache interface that hosts and islands rely on.
_MIN_VERSION = (5, 27)


def model_types() -> list[str]:
    """The text model types of the table that hosts use too."""
    return list(json.loads(Path(__file__).with_name("model_types.json").read_text(encoding="utf-8")))


def safe_config(values: Mapping[str, Any]) -> Any:
    """The `PretrainedConfig` of a text model.

    :raises HelioError: HELIO-4006 for an unlisted model type, an invalid config or an old `transformers`
    """
    model_type = values.get("model_type")
    if model_type not in model_types():
        raise HelioError(
            "HELIO-4006",
            f"The base model has the type {str(model_type)[:80]}, which this island does not support.",
            "Install the version of Heliotrope that the host has.",
        )
    transformers = load_library("transformers", f"{model_type} models")
    if tuple(int(part) for part in transformers.__version__.split(".")[:2]) < _MIN_VERSION:
        raise HelioError(
            "HELIO-4006",
            f"{model_type} models need transformers {'.'.join(map(str, _MIN_VERSION))} or later, and this "
            f"Python has {transformers.__version__}.",
            "Run `heliotrope pytorch install`. For your own Python: `pip install --upgrade transformers`.",
        )
    try:
        settings = _with_floats(_settings_of(values), transformers.CONFIG_MAPPING[model_type])
        return transformers.AutoConfig.for_model(**settings)
    except Exception as error:
        raise cannot_build(model_type, error) from error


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
    return {
        key: float(each) if key in floats and type(each) is int else each for key, each in settings.items()
    }


def _settings_of(value: Any) -> Any:
    if isinstance(value, list):
        return [_settings_of(each) for each in value]
    if not isinstance(value, Mapping):
        return value
    return {
        key: _settings_of(each)
        for key, each in value.items()
        if not (_SELECTS_CODE.search(key) or _RUNTIME_OPTION.search(key)) and _is_plain(each)
    }


def _is_plain(value: Any) -> bool:
    if isinstance(value, list):
        return all(map(_is_plain, value))
    return not isinstance(value, str) or _PLAIN_WORD.fullmatch(value) is not None
