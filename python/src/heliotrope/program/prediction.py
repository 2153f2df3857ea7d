"""`Result.predict` and `Result.evaluate`."""

from __future__ import annotations

import json
import os
import re
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from heliotrope.errors import HelioError
from heliotrope.program.data import IMAGE_FOLDER, store
from heliotrope.program.images import is_image_path
from heliotrope.program.process import run
from heliotrope.program.records import is_column

_TABLE_FILE = re.compile(r"\.([ct]sv|xlsx|parquet|jsonl?)(\.gz|\.zst)?$", re.IGNORECASE)


def predictions_of(folder: Path, data: Any) -> list[dict[str, Any]]:
    """The rows of `heliotrope predict`, in the order of `data`. Only rows from files have an `input`."""
    if not (is_column(data) or (isinstance(data, Mapping) and all(map(is_column, data.values())))):
        data = [data]
    kind, columns = _input_of(folder)
    if isinstance(data, list | tuple) and data and all(_is_place(each, kind) for each in data):
        return _predict(folder, [os.path.expanduser(each) for each in data])
    if len(columns) == 2 and isinstance(data, list) and all(isinstance(each, list | tuple) for each in data):
        data = [dict(zip(columns, pair, strict=True)) for pair in data]
    with tempfile.TemporaryDirectory(prefix="heliotrope-") as scratch:
        column = columns[0] if columns else "image" if kind == "images" else "text"
        file = store(data, "data", Path(scratch), is_table=kind == "table", column=column)
        rows = _predict_images(folder, file) if kind == "images" and not columns else _predict(folder, [file])
    return [{name: value for name, value in row.items() if name != "input"} for row in rows]


def scores_of(folder: Path, data: Any) -> dict[str, float]:
    """The scores of `heliotrope eval`, named as a Trainer names them."""
    given = data if isinstance(data, list | tuple) else [data]
    with tempfile.TemporaryDirectory(prefix="heliotrope-") as scratch:
        is_path = [
            isinstance(each, os.PathLike) or (each is data and isinstance(each, str)) for each in given
        ]
        if given and all(is_path):
            places = [os.path.expanduser(each) for each in given]
        else:
            places = [store(data, "eval_dataset", Path(scratch), is_table=_input_of(folder)[0] == "table")]
        scores = run(["eval", str(folder), *(f"--data={each}" for each in places)])
    return {f"eval_{name}": scores[name] for name in ("loss", "accuracy") if scores.get(name) is not None}


def _input_of(folder: Path) -> tuple[str, Sequence[str]]:
    """Whether the model reads `text`, `images` or a `table`, and a classifier's input columns."""
    try:
        preparation = json.loads((folder / "preparation.json").read_text("utf-8"))
        if preparation["kind"] == "classifier":
            return preparation["input"]["kind"], preparation["input"]["columns"]
        return preparation["kind"], ()
    except OSError, ValueError, KeyError:
        # The program says why it cannot predict.
        return "text", ()


def _is_place(value: Any, kind: str) -> bool:
    """A text to classify may equal the name of a folder, so only a table's name counts as a path."""
    if not isinstance(value, str):
        return isinstance(value, os.PathLike)
    is_name = " " not in value or os.path.isfile(os.path.expanduser(value))
    return kind != "text" or (is_name and _TABLE_FILE.search(value) is not None)


def _predict(folder: Path, places: Sequence[str | Path]) -> list[dict[str, Any]]:
    return list(run(["predict", str(folder), *(f"--data={each}" for each in places)])["predictions"])


def _predict_images(folder: Path, table: Path) -> list[dict[str, Any]]:
    """A model that was trained on class folders takes image files, and no table."""
    files = []
    for index, line in enumerate(table.read_bytes().splitlines()):
        cell = next(filter(is_image_path, json.loads(line).values()), None)
        if cell is None:
            raise HelioError("HELIO-1003", f"data[{index}] has no image.", "Pass images, or their paths.")
        files.append(table.parent / cell)
    stored = table.parent / IMAGE_FOLDER
    places = dict.fromkeys(stored if file.parent == stored else file for file in files)
    rows = {Path(row["input"]["file"]).resolve(): row for row in _predict(folder, list(places))}
    return [rows[file.resolve()] for file in files]
