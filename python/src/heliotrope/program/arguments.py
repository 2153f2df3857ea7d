"""Turns the arguments of `train`, `serve` and `submit` into those of the program, which validates them."""

from __future__ import annotations

import datetime
import math
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program import data
from heliotrope.program.models import LoadedModel
from heliotrope.program.records import class_names

PathName = str | os.PathLike[str]
# A run file's keys, or its path.
Settings = Mapping[str, Any] | PathName
OptionValue = PathName | float | bool | None
# Options of the command, such as `{"tls_cert": "cert.pem", "no_lan": True}`. A list repeats its option.
Options = Mapping[str, OptionValue | Sequence[OptionValue]]

# With these, a command would not print the result that the functions return.
UNSUPPORTED_OPTIONS = ("dry-run", "follow", "help", "jsonl", "log")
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
    given = {key: value for layer in layers for key, value in leaves_of(layer).items()}
    target = given.get("data.target")
    has_model = bool(file) or "model" in given or "model.base" in given
    converter = _Converter(runs, is_table=target is not None, has_model=has_model)
    converted = [converter.section(each, "") for each in layers]
    if converter.classes and (has_model or target is not None) and "data.classes" not in given:
        converted.append({"data.classes": converter.classes})
    return Call([*command, *file, f"--runs={runs}", *words], converted)


def leaves_of(section: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """The values of nested run-file keys by their dotted names. Data in memory count as values."""
    leaves: dict[str, Any] = {}
    for name, value in section.items():
        key = f"{prefix}{name}"
        is_data = _is_data_key(key) and isinstance(value, Mapping) and _holds_data(value, key)
        is_section = isinstance(value, Mapping) and value and not is_data
        leaves |= leaves_of(value, f"{key}.") if is_section else {key: value}
    return leaves


def _holds_data(value: Any, key: str) -> bool:
    """Only `data` itself can be a section."""
    return (isinstance(value, Mapping) and key != "data") or data.is_splits(value) or data.is_records(value)


def option_words(options: Options) -> list[str]:
    words = []
    for name, given in options.items():
        flag = name.lstrip("-").replace("_", "-")
        if flag in UNSUPPORTED_OPTIONS or (flag == "runs" and given is not None):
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


@dataclass(frozen=True)
class _Converter:
    """Makes JSON of run-file keys. A `key` is dotted, and names the value in errors."""

    runs: Path
    is_table: bool
    has_model: bool
    # The names of each ClassLabel column of the training data.
    classes: dict[str, list[str]] = field(default_factory=dict)

    def section(self, section: Mapping[str, Any], prefix: str) -> dict[str, Any]:
        converted: dict[str, Any] = {}
        for name, value in section.items():
            key = f"{prefix}{name}"
            if (
                _is_data_key(key)
                and not key.lower().endswith(("validation", "file"))
                and data.is_splits(value)
            ):
                # The sibling of `paths` or `table`, unless the caller names other validation data.
                sibling = re.sub(r"\.?(paths|table)$", "", name) + ".validation"
                sibling = sibling.lstrip(".")
                has_own = section.keys() & {sibling, f"{sibling}Fraction"}
                value, validation = data.splits_of(value, key, needs_validation=not has_own)
                if validation is not None:
                    converted[sibling] = self.value(validation, f"{prefix}{sibling}")
            converted[str(name)] = self.value(value, key)
        return converted

    def value(self, value: Any, key: str) -> Any:
        if isinstance(value, LoadedModel):
            return str(value.store(self.runs))
        # A `Result` is a path too, so a run can continue from another's model.
        if isinstance(value, os.PathLike):
            return os.path.abspath(os.path.expanduser(value))
        if _is_data_key(key) and _holds_data(value, key):
            return self.stored(value, key)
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

    def stored(self, records: Any, key: str) -> str:
        if key in ("data", "data.paths", "data.table"):
            self.classes.update(class_names(records))
        file = data.store(records, key, self.runs, is_table=self.is_table or key == "data.table")
        if not self.has_model and (file.parent / data.IMAGE_FOLDER).exists():
            raise HelioError(
                "HELIO-1003",
                f"{key} holds images, which only a pretrained image model reads from records.",
                'Pass one, as in model="microsoft/resnet-50", or remove the column.',
            )
        return str(file)


def _is_data_key(key: str) -> bool:
    return re.sub(r"^data\.sources\.\d+", "data.sources", key) in data.DATA_KEYS
