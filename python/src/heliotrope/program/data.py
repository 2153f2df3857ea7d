"""Tells data in memory from paths, and writes them to files, which the program reads like any other data."""

from __future__ import annotations

import csv
import glob
import hashlib
import json
import os
import re
import tempfile
import warnings
from collections.abc import Mapping, Sized
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError, explain_os_error
from heliotrope.program.images import Picture
from heliotrope.program.records import Records, is_column, is_from, records_of

# The keys that name data files (src/coordinator/config/path-keys.ts), without the indices of lists.
DATA_KEYS = frozenset(
    {
        *("data", "data.paths", "data.table", "data.validation"),
        *("data.sources.paths", "data.sources.validation", "rl.validationFile"),
    }
)
# In order of preference.
_VALIDATION_SPLITS = ("validation", "valid", "val", "dev", "eval")
# The keys of a `data` section that take lists. `text` and `target` are also usual names of columns.
_LIST_KEYS = frozenset({"paths", "table", "sources", "phases", "validation", "columns"})
_PATH = re.compile(
    r"^(\w+://|[A-Za-z]:[\\/]|[.~]{0,2}[\\/])|\.(txt|md|jsonl?|ndjson|parquet|[ct]sv|xlsx|gz|zst)$"
)
# Three words, or a phrase in a script without spaces.
_PROSE = re.compile(r"\S\s+\S+\s+\S|[^\0-\x7f]{8}")
# The program reads a table of JSON up to this size (src/util/formats/table-file.ts), and a much larger
# one of CSV.
_MAX_JSON_TABLE_BYTES = 2**25
_LABEL_COLUMNS = ("label", "labels", "class", "sentiment", "intent")
# With this empty field, the program undoes what Arrow does to tool calls (src/data/parquet-json.ts).
_ARROW_FIELD = ',"(parquet)":null}'
_TOOL_STRUCTURE = re.compile(r'"(?:arguments|args|parameters|input|input_schema)":\{')
IMAGE_FOLDER = "images"


def is_splits(value: object) -> bool:
    """Whether this is a DatasetDict, or another mapping from the names of splits to records."""
    return isinstance(value, Mapping) and (is_from(value, "datasets") or "train" in value)


def is_records(value: object) -> bool:
    """Whether the value of a key in `DATA_KEYS` holds records, rather than paths or further keys."""
    if isinstance(value, Mapping):
        return _is_columns(value)
    if (
        isinstance(value, list | tuple)
        and value
        and all(isinstance(each, str | os.PathLike) for each in value)
    ):
        return 2 * sum(map(_is_prose, value[:100])) > len(value[:100])
    return is_column(value)


def _is_columns(value: Mapping[str, Any]) -> bool:
    """Whether this is a dictionary of columns, rather than a `data` section."""
    if not value or value.keys() & _LIST_KEYS or not all(map(is_column, value.values())):
        return False
    texts = value.get("text", ())
    return not (value.keys() <= {"text", "target"} and isinstance(texts, Sized) and len(texts) <= 2)


def _is_prose(text: str | os.PathLike[str]) -> bool:
    if not isinstance(text, str) or not _PROSE.search(text):
        return False
    return "\n" in text or "\0" in text or not (_PATH.search(text) or os.path.exists(text) or _matches(text))


def _matches(pattern: str) -> bool:
    return "*" in pattern and next(glob.iglob(pattern), None) is not None


def splits_of(splits: Mapping[str, Any], key: str, *, needs_validation: bool) -> tuple[Any, Any]:
    """The training split, and the validation split or None. A test split never selects a model."""
    if "train" not in splits:
        raise HelioError(
            "HELIO-1003",
            f"{key} has no split named train, but: {', '.join(map(str, splits)) or 'none'}.",
            'Pass one split, as in dataset["NAME"].',
        )
    name = next((each for each in _VALIDATION_SPLITS if each in splits and needs_validation), None)
    if unused := [str(each) for each in splits if each not in ("train", name)]:
        warnings.warn(f"These splits of {key} are not used: {', '.join(unused)}.", stacklevel=1)
    return splits["train"], None if name is None else splits[name]


def store(records: Any, key: str, runs: Path, *, is_table: bool, column: str = "text") -> Path:
    """Write the records below the runs folder, where a resumed run finds them. Equal data are kept once.

    Images become files in `IMAGE_FOLDER` beside the returned file, whose records have their paths.

    :param column: the name that bare texts or images get
    :raises HelioError: HELIO-1003 if they are empty, are not records, or hold sound or video
    """
    folder = runs / ".datasets"
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=folder) as scratch:
            file = Path(scratch, "data", "dataset.jsonl")
            file.parent.mkdir(mode=0o700)
            digest, columns, nested = _write_lines(records_of(records, key, column), file, key)
            labels = {name for name in columns if name.lower() in _LABEL_COLUMNS}
            if is_table or (labels and nested <= labels and file.stat().st_size > _MAX_JSON_TABLE_BYTES):
                file = _as_csv(file, columns)
            target = folder / hashlib.sha256(digest + file.name.encode()).hexdigest()[:16] / file.name
            try:
                file.parent.rename(target.parent)
            except OSError:
                if not target.exists():
                    raise
    except OSError as error:
        # An iterator's own errors, as of a download, have no errno.
        if error.errno is None:
            raise
        raise explain_os_error(error, f"write {key} to {folder}") from error
    return target


def _write_lines(records: Records, file: Path, key: str) -> tuple[bytes, list[str], set[str]]:
    """Holds one record at a time. Returns a hash of all content, the columns, and those that are nested."""
    digest = hashlib.sha256()
    columns: dict[str, None] = {}
    nested = set()
    with file.open("wb") as out:
        for index, row in enumerate(records.rows):
            columns.update(dict.fromkeys(row))
            for position, (name, value) in enumerate(row.items()):
                if isinstance(value, list | dict):
                    nested.add(name)
                elif isinstance(value, Picture):
                    row[name] = f"{IMAGE_FOLDER}/{index}-{position}.{value.extension}"
                    (file.parent / IMAGE_FOLDER).mkdir(exist_ok=True)
                    (file.parent / row[name]).write_bytes(value.content)
                    digest.update(hashlib.sha256(value.content).digest())
            try:
                text = json.dumps(row, ensure_ascii=False, separators=(",", ":"))
                is_padded = records.is_arrow and nested and _TOOL_STRUCTURE.search(text)
                line = f"{text[:-1] + _ARROW_FIELD if is_padded else text}\n".encode()
            except (TypeError, ValueError) as error:
                raise HelioError(
                    "HELIO-1003",
                    f"{key}[{index}] cannot be written as JSON: {error}.",
                    "Keep only text, numbers, lists and dictionaries.",
                ) from error
            out.write(line)
            digest.update(line)
    return digest.digest(), list(columns), nested


def _as_csv(lines: Path, columns: list[str]) -> Path:
    """Replaces a file of JSON Lines. The header is known only after the last record."""
    file = lines.with_suffix(".csv")
    with lines.open("rb") as source, file.open("w", encoding="utf-8", newline="") as out:
        writer = csv.writer(out)
        writer.writerow(columns)
        writer.writerows([_cell(row.get(name)) for name in columns] for row in map(json.loads, source))
    lines.unlink()
    return file


def _cell(value: Any) -> Any:
    """Writes 1.234 as 1.2340, because the reader of tables allows a point to separate thousands."""
    if isinstance(value, list | dict | bool):
        return json.dumps(value, ensure_ascii=False)
    return re.sub(r"(\.\d{3})$", r"\g<1>0", repr(value)) if isinstance(value, float) else value
