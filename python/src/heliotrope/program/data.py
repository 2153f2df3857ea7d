"""Writes data sets and records to files, which the program reads like any other data."""

from __future__ import annotations

import csv
import datetime
import hashlib
import json
import math
import os
import re
import tempfile
import warnings
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from heliotrope import _platform
from heliotrope.errors import HelioError, explain_os_error

# The keys that name data files (src/config/path-keys.ts), without the indices of lists.
DATA_KEYS = frozenset(
    {
        *("data", "data.paths", "data.table", "data.validation"),
        *("data.sources.paths", "data.sources.validation", "rl.validationFile"),
    }
)
# In order of preference.
_VALIDATION_SPLITS = ("validation", "valid", "val", "dev", "eval")


def is_splits(value: object) -> bool:
    """Whether this is a DatasetDict, or another mapping from the names of splits to records."""
    return isinstance(value, Mapping) and (_is_from(value, "datasets") or "train" in value)


def is_records(value: object) -> bool:
    """Whether the value of a key in `DATA_KEYS` holds records, rather than paths or further keys."""
    if isinstance(value, list | tuple):
        return not (value and all(isinstance(each, str | os.PathLike) for each in value))
    return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping)


def splits_of(splits: Mapping[str, Any], key: str) -> tuple[Any, Any]:
    """The training split, and the validation split or None. A test split is never used."""
    if "train" not in splits:
        raise HelioError(
            "HELIO-1003",
            f"{key} has no split named train, but: {', '.join(map(str, splits)) or 'none'}.",
            'Pass one split, as in dataset["NAME"].',
        )
    validation = next((splits[name] for name in _VALIDATION_SPLITS if name in splits), None)
    if validation is None and len(splits) > 1:
        message = f"Only the train split of {key} is used. To validate on another, name it `validation`."
        warnings.warn(message, stacklevel=1)
    return splits["train"], validation


def store(records: Any, key: str, runs: Path, *, is_table: bool) -> Path:
    """Write the records below the runs folder, where a resumed run finds them. Equal data are kept once.

    :raises HelioError: HELIO-1003 if they are empty, are not records, or hold images or sound
    """
    folder = runs / ".datasets"
    if _is_from(records, "datasets"):
        records = _prepared(records, key)
    # Arrow pads nested objects with nulls, which the Parquet reader drops. `to_parquet` skips a transform.
    is_arrow = (
        _is_from(records, "datasets") and getattr(records, "format", {"type": "custom"})["type"] != "custom"
    )
    # The program reads a much larger table as CSV than as JSON.
    name = "dataset.parquet" if is_arrow else "dataset.csv" if is_table else "dataset.jsonl"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            file = Path(scratch, name)
            if is_arrow:
                _write_parquet(records, file, key)
            else:
                (_write_csv if is_table else _write_lines)(_checked(records, key), file, key)
            with file.open("rb") as written:
                target = folder / hashlib.file_digest(written, "sha256").hexdigest()[:16] / name
            target.parent.mkdir(mode=0o700, exist_ok=True)
            if not target.exists():
                _platform.replace_file(file, target)
    except OSError as error:
        # An iterator's own errors, as of a download, have no errno.
        if error.errno is None:
            raise
        raise explain_os_error(error, f"write {key} to {folder}") from error
    return target


def _is_from(value: object, package: str) -> bool:
    return any(kind.__module__.partition(".")[0] == package for kind in type(value).__mro__)


def _prepared(dataset: Any, key: str) -> Any:
    """Gives each ClassLabel its name, because the program would read its index as a quantity."""
    if not hasattr(dataset, "features"):
        return dataset
    is_stream = not hasattr(dataset, "__len__")
    if is_stream:
        warnings.warn(
            f"{key} is a stream, and all of it is copied to the disk before training. "
            "To use only a part, pass dataset.take(COUNT).",
            stacklevel=1,
        )
    elif dataset.format["type"] == "custom":
        # The features describe a transform's input.
        return dataset
    elif not dataset.format["output_all_columns"]:
        dataset = dataset.select_columns(dataset.format["columns"])
    features = dataset.features or {}
    for column, feature in features.items():
        if _is_media(feature):
            raise HelioError(
                "HELIO-1003",
                f"The column {column} of {key} holds images, sound or video, which would not be used.",
                f"Pass dataset.remove_columns({column!r}). For images, name a folder in data.images.",
            )
    names = {column: each.names for column, each in features.items() if type(each).__name__ == "ClassLabel"}

    def name_of(column: str, index: int | None) -> str | None:
        # Unlabeled records have the index -1.
        return None if index is None or index < 0 else names[column][index]

    if is_stream:
        return ({**row, **{column: name_of(column, row[column]) for column in names}} for row in dataset)
    for column in names:
        indices = dataset.with_format("arrow", [column])[:][column].to_pylist()
        # Adding comes first, because a data set without columns has no rows.
        added = f"{column} (name)"
        named = dataset.add_column(added, [name_of(column, each) for each in indices])
        named = named.remove_columns(column).rename_column(added, column)
        dataset = named.select_columns(dataset.column_names)
    return dataset


def _is_media(feature: Any) -> bool:
    if isinstance(feature, dict | list):
        return any(map(_is_media, feature.values() if isinstance(feature, dict) else feature))
    if hasattr(feature, "feature"):
        return _is_media(feature.feature)
    return type(feature).__name__ in ("Image", "Audio", "Video")


def _no_records(key: str) -> HelioError:
    return HelioError(
        "HELIO-1003", f"{key} has no records.", "Pass at least one. An iterator can be read once."
    )


def _write_parquet(dataset: Any, file: Path, key: str) -> None:
    if len(dataset) == 0:
        raise _no_records(key)
    dataset.to_parquet(str(file))


def _checked(records: Any, key: str) -> Iterator[Mapping[str, Any]]:
    if _is_from(records, "pandas") and hasattr(records, "columns"):
        if not records.columns.is_unique:
            repeated = records.columns[records.columns.duplicated()][0]
            raise HelioError(
                "HELIO-1003", f"{key} has several columns named {repeated}.", "Rename or drop them."
            )
        records = records.astype(object).where(records.notna(), None).to_dict("records")
    index = -1
    for index, record in enumerate(records):
        if not isinstance(record, Mapping):
            raise HelioError(
                "HELIO-1003",
                f"{key}[{index}] has the type {type(record).__name__}, and is not a record.",
                'Pass dictionaries, such as {"text": …} or {"messages": […]}.',
            )
        yield record
    if index < 0:
        raise _no_records(key)


def _plain(value: Any) -> Any:
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, datetime.date):
        return value.isoformat()
    if hasattr(value, "tolist"):
        return value.tolist()
    raise TypeError(f"a value has the type {type(value).__name__}")


def _json(record: Mapping[str, Any], place: str) -> str:
    try:
        text = json.dumps(record, ensure_ascii=False, default=_plain)
        text.encode()
    except (TypeError, ValueError) as error:
        raise HelioError(
            "HELIO-1003",
            f"{place} cannot be written as JSON: {error}.",
            "Keep only text, numbers, lists and dictionaries. For images, name a folder in data.images.",
        ) from error
    return text


def _write_lines(records: Iterable[Mapping[str, Any]], file: Path, key: str) -> None:
    with file.open("w", encoding="utf-8", newline="\n") as out:
        for index, record in enumerate(records):
            out.write(_json(record, f"{key}[{index}]") + "\n")


def _write_csv(records: Iterable[Mapping[str, Any]], file: Path, key: str) -> None:
    rows = [json.loads(_json(record, f"{key}[{index}]")) for index, record in enumerate(records)]
    with file.open("w", encoding="utf-8", newline="") as out:
        writer = csv.DictWriter(out, list(dict.fromkeys(name for row in rows for name in row)))
        writer.writeheader()
        writer.writerows({name: _cell(value) for name, value in row.items()} for row in rows)


def _cell(value: Any) -> Any:
    """Writes 1.234 as 1.2340, because the reader of tables allows a point to separate thousands."""
    if not isinstance(value, float):
        return value
    return None if math.isnan(value) else re.sub(r"(\.\d{3})$", r"\g<1>0", repr(value))
