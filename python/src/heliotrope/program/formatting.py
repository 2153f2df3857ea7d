"""TRL's `formatting_func`, which is applied while the records are stored."""

from __future__ import annotations

import glob
import os
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program.data import is_records, is_splits
from heliotrope.program.models import library
from heliotrope.program.records import Record, is_from, records_of

Formatter = Callable[[Any], Any]

_BUILDERS = {
    "jsonl": "json",
    "ndjson": "json",
    "json": "json",
    "csv": "csv",
    "parquet": "parquet",
    "txt": "text",
}
_HUB = "hf://datasets/"


def formatted(data: Any, function: Formatter, key: str) -> Any:
    """Records or splits whose texts the function gives. Nothing is read before they are iterated."""
    if is_splits(data):
        return {name: formatted(each, function, key) for name, each in data.items()}
    return _records(data, function, key)


def _records(data: Any, function: Formatter, key: str) -> Iterator[Record]:
    if not is_records(data):
        data = _loaded(data, key)
    # The function expects a Dataset's own values, such as the index of a ClassLabel.
    for index, row in enumerate(data if is_from(data, "datasets") else records_of(data, key).rows):
        for text in _texts_of(row, function):
            if not isinstance(text, str | Mapping):
                raise HelioError(
                    "HELIO-1003",
                    f"formatting_func has returned a {type(text).__name__} for {key}[{index}].",
                    "Return the record's text.",
                )
            yield {"text": text} if isinstance(text, str) else dict(text)


def _texts_of(row: Record, function: Formatter) -> list[Any]:
    """A function of earlier TRL versions takes columns and returns a list. It gets batches of one record."""
    batch = {name: [value] for name, value in row.items()}
    try:
        single = function(dict(row))
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        try:
            texts = function(batch)
        except Exception:
            texts = None
        if isinstance(texts, list):
            return texts
        raise error
    if not isinstance(single, list):
        return [single]
    try:
        texts = list(function(batch))
    except LookupError, TypeError, AttributeError:
        return single
    # A function that wraps one record's text in a list has printed the batch's columns.
    is_printed = any(repr(each) in str(text) for each in batch.values() for text in texts)
    return single if is_printed and len(single) == 1 else texts


def _loaded(data: Any, key: str) -> Any:
    places = data if isinstance(data, list | tuple) else [data]
    names = [os.path.expanduser(each) for each in places if isinstance(each, str | os.PathLike)]
    if len(names) == 1 and names[0].startswith(_HUB) and names[0].count("/") == 4:
        return library("datasets").load_dataset(names[0].removeprefix(_HUB), split="train")
    found = [[name] if os.path.isfile(name) else sorted(glob.glob(name, recursive=True)) for name in names]
    files = [file for each in found for file in each]
    builders = {_BUILDERS.get(file.removesuffix(".gz").rpartition(".")[2].lower()) for file in files}
    if len(builders) != 1 or None in builders or not all(found):
        raise HelioError(
            "HELIO-1003",
            f"formatting_func cannot read {key}, which names no JSON, CSV, Parquet or text files.",
            "Check the path, or pass the result of datasets.load_dataset.",
        )
    return library("datasets").load_dataset(builders.pop(), data_files=files, split="train")
