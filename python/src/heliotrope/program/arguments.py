"""Turns the arguments of `train`, `serve` and `submit` into those of the program, which validates them."""

from __future__ import annotations

import datetime
import math
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program import data

PathName = str | os.PathLike[str]
# A run file's keys, or its path.
Settings = Mapping[str, Any] | PathName
OptionValue = PathName | float | bool | None
# Options of the command, such as `{"tls_cert": "cert.pem", "no_lan": True}`. A list repeats its option.
Options = Mapping[str, OptionValue | Sequence[OptionValue]]

# With these, a command would not print the result that the functions return.
_UNSUPPORTED_OPTIONS = ("dry-run", "follow", "help", "jsonl", "log")
_HOME_PREFIXES = ("~/", f"~{os.sep}")


@dataclass(frozen=True)
class Call:
    arguments: Sequence[str]
    settings: Sequence[Mapping[str, Any]]


def runs_folder(runs: PathName | None) -> Path:
    return (
        Path(runs if runs is not None else os.environ.get("HELIOTROPE_RUNS", "runs")).expanduser().absolute()
    )


def call_of(
    command: Sequence[str],
    settings: Settings | None,
    keys: Mapping[str, Any],
    runs: Path,
    *options: Options | None,
) -> Call:
    """Data in memory are written to files below `runs`.

    :raises HelioError: HELIO-1001, HELIO-1003 or HELIO-1006 for a value that cannot be passed on
    """
    is_path = isinstance(settings, str | os.PathLike)
    if not (settings is None or is_path or (isinstance(settings, Mapping) and not data.is_splits(settings))):
        raise HelioError(
            "HELIO-1006",
            f"settings has the type {type(settings).__name__}.",
            "Pass a dictionary of run-file keys, or a run file's path. Data go into `data=`.",
        )
    words = [word for each in options for word in option_words(each or {})]
    file = [os.path.expanduser(settings)] if isinstance(settings, str | os.PathLike) else []
    layers = [layer for layer in (settings, keys) if isinstance(layer, Mapping) and layer]
    converter = _Converter(runs, is_table=any(map(_has_target, layers)))
    return Call([*command, *file, f"--runs={runs}", *words], [converter.section(each, "") for each in layers])


def option_words(options: Options) -> list[str]:
    words = []
    for name, given in options.items():
        flag = name.lstrip("-").replace("_", "-")
        if flag in _UNSUPPORTED_OPTIONS or (flag == "runs" and given is not None):
            remedy = "Pass it as `runs=`." if flag == "runs" else "Run the `heliotrope` command itself."
            raise HelioError("HELIO-1006", f"`options` does not support --{flag}.", remedy)
        for value in given if isinstance(given, list | tuple) else [given]:
            if value is True:
                words.append(f"--{flag}")
            elif value is not None and value is not False:
                text = os.fspath(value) if isinstance(value, os.PathLike) else str(value)
                # No shell expands the home folder.
                words.append(f"--{flag}={os.path.expanduser(text) if text[:2] in _HOME_PREFIXES else text}")
    return words


def _has_target(layer: Mapping[str, Any]) -> bool:
    return "data.target" in layer or (isinstance(layer.get("data"), Mapping) and "target" in layer["data"])


@dataclass(frozen=True)
class _Converter:
    """Makes JSON of run-file keys. A `key` is dotted, and names the value in errors."""

    runs: Path
    is_table: bool

    def section(self, section: Mapping[str, Any], prefix: str) -> dict[str, Any]:
        converted: dict[str, Any] = {}
        for name, value in section.items():
            key = f"{prefix}{name}"
            if (
                _is_data_key(key)
                and not key.lower().endswith(("validation", "file"))
                and data.is_splits(value)
            ):
                value, validation = data.splits_of(value, key)
                # The sibling of `paths` or `table`, unless the caller names other validation data.
                sibling = re.sub(r"\.?(paths|table)$", "", name) + ".validation"
                sibling = sibling.lstrip(".")
                if validation is not None and sibling not in section:
                    converted[sibling] = self.value(validation, f"{prefix}{sibling}")
            converted[str(name)] = self.value(value, key)
        return converted

    def value(self, value: Any, key: str) -> Any:
        # A `Result` is a path too, so a run can continue from another's model.
        if isinstance(value, os.PathLike):
            return os.path.abspath(os.path.expanduser(value))
        if _is_data_key(key) and data.is_records(value):
            return str(data.store(value, key, self.runs, is_table=self.is_table or key == "data.table"))
        if isinstance(value, Mapping):
            return self.section(value, f"{key}.")
        if isinstance(value, list | tuple):
            return [self.value(each, f"{key}.{index}") for index, each in enumerate(value)]
        if (
            value is None
            or isinstance(value, str | int)
            or (isinstance(value, float) and math.isfinite(value))
        ):
            return value
        if isinstance(value, datetime.date):
            return value.isoformat()
        if hasattr(value, "tolist") and not isinstance(value, float):
            return self.value(value.tolist(), key)
        raise HelioError(
            "HELIO-1001",
            f"{key} is {value if isinstance(value, float) else f'of the type {type(value).__name__}'}.",
            "Pass text, finite numbers, lists and dictionaries. Give a model by name or path.",
        )


def _is_data_key(key: str) -> bool:
    return re.sub(r"^data\.sources\.\d+", "data.sources", key) in data.DATA_KEYS
