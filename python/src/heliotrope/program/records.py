"""The one conversion from Python data to records: dictionaries of JSON values.

A table gives the same records as a list, a dictionary of columns, a DataFrame, a Dataset or a stream. What a
container did to the values is undone: whole numbers lose the point that a gap in their column gave them,
single-precision numbers keep only the digits that they show, and a ClassLabel gives its name.
No data library is imported here, because the caller may have none.
"""

from __future__ import annotations

import datetime
import decimal
import itertools
import math
import os
import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np

from heliotrope.errors import HelioError
from heliotrope.program.images import Picture, is_image_path, picture_of

Record = dict[str, Any]
Decoder = Callable[[Any], Any]

# From here on, Python writes a float with an exponent.
_MAX_WHOLE = 1e16
# A file's name in these columns is text to learn.
_TEXT_COLUMNS = ("text", "prompt", "instruction", "question", "completion", "response", "output", "answer")


@dataclass(frozen=True)
class Records:
    # A top-level value may also be a `Picture`.
    rows: Iterator[Record]
    # Whether Apache Arrow has stored them, which pads nested objects with nulls.
    is_arrow: bool


def is_from(value: object, package: str) -> bool:
    return any(kind.__module__.partition(".")[0] == package for kind in type(value).__mro__)


def is_column(value: object) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, str | bytes | Mapping)


def records_of(data: Any, key: str, column: str = "text") -> Records:
    """:param key: names the data in errors
    :param column: the name that bare texts or images get
    :raises HelioError: HELIO-1003, also while the rows are read
    """
    is_arrow = is_from(data, "datasets")
    if is_arrow and hasattr(data, "column_names"):
        data = _dataset_rows(data, key)
    elif is_from(data, "pandas") and hasattr(data, "columns"):
        data, is_arrow = _frame_rows(data, key)
    elif isinstance(data, Mapping):
        data = _column_rows(data, key)
    return Records(_plain_rows(data, key, column), is_arrow)


def class_names(data: Any) -> dict[str, list[str]]:
    """The names of each column with a ClassLabel or a list of them, in the order of their indices."""
    features = data.features if is_from(data, "datasets") and hasattr(data, "column_names") else None
    items = {name: getattr(each, "feature", each) for name, each in (features or {}).items()}
    return {name: each.names for name, each in items.items() if _kind(each) == "ClassLabel"}


def _kind(value: object) -> str:
    return type(value).__name__


def _dataset_rows(dataset: Any, key: str) -> Iterable[Any]:
    if not hasattr(dataset, "__len__"):
        warnings.warn(
            f"{key} is a stream, and all of it is copied to the disk before training. "
            "To use only a part, pass dataset.take(COUNT).",
            stacklevel=1,
        )
    elif dataset.format["type"] == "custom":
        # The features describe a transform's input.
        return (row for row in dataset)
    elif not dataset.format["output_all_columns"]:
        dataset = dataset.select_columns(dataset.format["columns"])
    # The formats for NumPy and PyTorch round to single precision.
    dataset = dataset.with_format(None)
    decoders: dict[str, Decoder] = {}
    for name, feature in (dataset.features or {}).items():
        if _kind(feature) == "Image":
            dataset = dataset.cast_column(name, type(feature)(decode=False))
        elif decoder := _decoder(feature, f"The column {name} of {key}", name):
            decoders[name] = decoder
    return ({**row, **{name: decode(row[name]) for name, decode in decoders.items()}} for row in dataset)


def _decoder(feature: Any, subject: str, column: str) -> Decoder | None:
    """Restores the values of a feature of `datasets`. None if they need no change."""
    if _kind(feature) in ("Image", "Audio", "Video"):
        raise HelioError(
            "HELIO-1003",
            f"{subject} holds images, sound or video, and only one image per row can be used.",
            f"Pass dataset.remove_columns({column!r}).",
        )
    if _kind(feature) == "ClassLabel":
        # The program would read an index as a quantity. Unlabeled records have the index -1.
        return lambda index: None if index is None or index < 0 else feature.names[index]
    if isinstance(feature, dict):
        fields = {name: own for name, each in feature.items() if (own := _decoder(each, subject, column))}
        if not fields:
            return None
        return lambda value: value and {**value, **{name: own(value[name]) for name, own in fields.items()}}
    if isinstance(feature, list) or hasattr(feature, "feature"):
        item = _decoder(feature[0] if isinstance(feature, list) else feature.feature, subject, column)
        return None if item is None else lambda values: values and [item(each) for each in values]
    dtype = feature.dtype if _kind(feature) == "Value" else None
    if dtype in ("float16", "float32"):
        number = np.dtype(dtype).type
        return lambda value: None if value is None else number(value)
    if dtype in ("binary", "large_binary"):
        return lambda value: None if value is None else value.decode(errors="replace")
    return None


def _frame_rows(frame: Any, key: str) -> tuple[Iterable[Record], bool]:
    """The rows, and whether they have come from Arrow, whose lists pandas holds as arrays."""
    if not frame.columns.is_unique:
        repeated = frame.columns[frame.columns.duplicated()][0]
        raise HelioError("HELIO-1003", f"{key} has several columns named {repeated}.", "Rename or drop them.")
    columns, is_arrow = {}, False
    for name, series in frame.items():
        cells: Any = series.array
        if str(series.dtype) == "float[pyarrow]":
            cells = series.astype("Float32").array
        elif series.dtype == object and any(isinstance(cell, np.ndarray) for cell in cells):
            cells, is_arrow = _with_integers(list(cells)), True
        elif str(series.dtype).startswith(("list<", "large_list<", "struct<")):
            is_arrow = True
        columns[name] = cells
    return _column_rows(columns, key), is_arrow


def _with_integers(cells: list[Any]) -> list[Any]:
    """Restores the nested integers that pandas made floats of, because other rows have a null there."""
    filled = [cell for cell in cells if cell is not None]
    if filled and all(isinstance(cell, float) and cell.is_integer() for cell in filled):
        return cells if len(filled) == len(cells) else [cell if cell is None else int(cell) for cell in cells]
    if filled and all(isinstance(cell, np.ndarray) and cell.dtype == object for cell in filled):
        items = iter(_with_integers([item for cell in filled for item in cell]))
        return [cell if cell is None else list(itertools.islice(items, len(cell))) for cell in cells]
    if filled and all(isinstance(cell, dict) and cell.keys() == filled[0].keys() for cell in filled):
        fields = {name: iter(_with_integers([cell[name] for cell in filled])) for name in filled[0]}
        return [cell and {name: next(each) for name, each in fields.items()} for cell in cells]
    return cells


def _column_rows(columns: Mapping[Any, Any], key: str) -> Iterable[Record]:
    for name, column in columns.items():
        if not is_column(column):
            raise HelioError(
                "HELIO-1003",
                f"{key}[{name!r}] has the type {_kind(column)}, and is not a column.",
                "Pass a dictionary of lists, or a list of records.",
            )
    cells = [_cells(each) for each in columns.values()]
    if len({len(each) for each in cells}) > 1:
        lengths = ", ".join(f"{name} has {len(each)}" for name, each in zip(columns, cells, strict=True))
        raise HelioError(
            "HELIO-1003",
            f"The columns of {key} differ in length: {lengths}.",
            "Give each one value per record.",
        )
    return (dict(zip(columns, row, strict=True)) for row in zip(*cells, strict=True))


def _cells(column: Any) -> Any:
    # A Series would give its single-precision numbers as doubles.
    return getattr(column, "array", column) if hasattr(column, "__len__") else list(column)


def _plain_rows(items: Iterable[Any], key: str, column: str) -> Iterator[Record]:
    index, bare = -1, None
    for index, item in enumerate(items):
        if index == 0:
            bare = _bare_column(item, key, column)
        if isinstance(item, Mapping) == (bare is not None):
            raise HelioError(
                "HELIO-1003",
                f"{key}[{index}] has the type {_kind(item)}, and is not "
                f"{'a record' if bare is None else 'like the first item'}.",
                'Pass records: dictionaries such as {"text": …} or {"messages": […]}.',
            )
        row = {}
        for name, value in item.items() if bare is None else [(bare, item)]:
            try:
                row[str(name)] = _cell(value, str(name))
            except TypeError as error:
                raise HelioError(
                    "HELIO-1003",
                    f"{key}[{index}] cannot be used: in {name}, {error}.",
                    "Keep only text, numbers, lists, dictionaries, and one image per column.",
                ) from error
        yield row
    if index < 0:
        raise HelioError(
            "HELIO-1003", f"{key} has no records.", "Pass at least one. An iterator can be read once."
        )


def _bare_column(first: Any, key: str, column: str) -> str | None:
    """The name for data that are one column: of texts, of images or of conversations."""
    is_file = isinstance(first, os.PathLike) or (isinstance(first, str) and os.path.isfile(first))
    if is_file and not is_image_path(first):
        raise HelioError(
            "HELIO-1003",
            f"{key} begins with the path {first}, and is not a list of paths.",
            'For files, pass list(paths). For texts, pass records such as {"text": …}.',
        )
    if is_file or isinstance(first, str) or is_from(first, "PIL"):
        return column
    is_chat = isinstance(first, list | np.ndarray) and any(isinstance(each, Mapping) for each in first)
    return "messages" if is_chat else None


def _cell(value: Any, column: str) -> Any:
    if isinstance(value, str | os.PathLike):
        # The program would look for a relative path beside the stored table.
        is_image = is_image_path(value) and column.lower() not in _TEXT_COLUMNS and os.path.isfile(value)
        return os.path.abspath(value) if is_image else os.fspath(value)
    picture: Picture | None = None if isinstance(value, int | float) else picture_of(value)
    if picture is not None:
        return picture
    value = _plain(value)
    # As in the reader of Parquet: pandas and Arrow store 42 as 42.0 beside a gap or a fraction.
    return (
        int(value) if isinstance(value, float) and value.is_integer() and abs(value) < _MAX_WHOLE else value
    )


def _plain(value: Any) -> Any:
    if value is None or isinstance(value, str | int):
        return value
    if isinstance(value, float):
        return None if math.isnan(value) else float(value)
    if isinstance(value, np.floating | decimal.Decimal):
        return _plain(float(str(value)))
    if isinstance(value, Mapping):
        return {name: _plain(each) for name, each in value.items()}
    if isinstance(value, list | tuple):
        return [_plain(each) for each in value]
    if isinstance(value, np.ndarray):
        return [_plain(each) for each in value] if value.ndim else _plain(value[()])
    if _kind(value) in ("NAType", "NaTType"):
        return None
    if isinstance(value, datetime.date | datetime.time):
        return value.isoformat()
    if isinstance(value, datetime.timedelta):
        return value.total_seconds()
    if isinstance(value, np.datetime64 | np.timedelta64):
        return _plain(value.astype(f"{value.dtype.char}8[us]").item())
    if is_from(value, "torch") and str(getattr(value, "dtype", None)) in ("torch.float16", "torch.float32"):
        return _plain(value.numpy(force=True))
    if hasattr(value, "tolist"):
        return _plain(value.tolist())
    raise TypeError(f"a value has the type {_kind(value)}")
