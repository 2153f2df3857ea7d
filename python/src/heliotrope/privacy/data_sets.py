"""Recognizes data that a site has used before, although it was copied, reordered, extended or shortened.

Mirrors `src/exchange/privacy/ledger/data-sets.ts` and `src/island/node/ledger/identify-data.ts`, except that
only CSV, TSV, JSON and JSON Lines are read as tables, and that a large folder is sampled.
"""

from __future__ import annotations

import csv
import io
import json
import math
import os
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import ROUND_HALF_UP, Context
from hashlib import sha256
from pathlib import Path
from typing import Final, TypedDict
from zlib import crc32

import numpy as np
import numpy.typing as npt

from heliotrope.errors import explain_os_error
from heliotrope.protocol.identity import canonical_json

Hashes = npt.NDArray[np.uint32]

_SKETCH_SIZE = 1_024
# Unrelated tables also have some equal rows, so a smaller overlap is ignored.
_MIN_OVERLAP = 1 / 4
_MAX_FILE_BYTES = 2**27
_MAX_TOTAL_BYTES = 2**30
_MIN_DISTINCT_VALUES = 3
# Rounds as JavaScript's `toPrecision(6)`, in which an exact tie goes away from zero.
_SIX_DIGITS = Context(6, ROUND_HALF_UP)
_NUMBER = re.compile(r"[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?", re.ASCII)


class DataSet(TypedDict):
    """The fields of a `data` entry in the ledger. Each hash has eight hexadecimal digits."""

    id: str
    # Real paths of the files and folders.
    paths: list[str]
    # The smallest distinct row hashes, ascending.
    rows: str
    # One hash per column of a table, of its values in any order.
    columns: str


UNNAMED: Final[DataSet] = {"id": "unnamed", "paths": [], "rows": "", "columns": ""}
"""Loops that name no data may all read the same, so they share one total."""


def is_same_data(a: DataSet, b: DataSet) -> bool:
    """Whether releases from one data set count against the budget of the other."""
    is_same_file = a["id"] == b["id"] or not set(a["paths"]).isdisjoint(b["paths"])
    return is_same_file or _share_rows(a, b) or _share_columns(a, b)


def _share_rows(a: DataSet, b: DataSet) -> bool:
    # Below the largest hash of a full sketch, it holds every row.
    sketches = [_decoded(each["rows"]) for each in (a, b)]
    limit = min(each[_SKETCH_SIZE - 1] if len(each) >= _SKETCH_SIZE else math.inf for each in sketches)
    first, second = ({hash_ for hash_ in each if hash_ <= limit} for each in sketches)
    return len(first & second) >= max(1, _MIN_OVERLAP * min(len(first), len(second)))


def _share_columns(a: DataSet, b: DataSet) -> bool:
    first, second = (set(_decoded(each["columns"])) for each in (a, b))
    return len(first & second) > max(1, min(len(first), len(second)) / 2)


def identify_data(named: Path) -> DataSet:
    """The fingerprint of a file or folder. Raises HELIO-3003 or 3004 if it cannot be read."""
    rows, columns = np.empty(0, np.uint32), list[int]()
    try:
        for file in _files_in(named):
            with file.open("rb") as opened:
                content = opened.read(_MAX_FILE_BYTES + 1)
            of_rows, of_columns = _hashes_of(file.suffix.lower(), content)
            rows = np.union1d(rows, of_rows)[:_SKETCH_SIZE]
            columns += of_columns
    except OSError as error:
        raise explain_os_error(error, f"read {named}") from None
    paths = [os.path.realpath(named)]
    of_all_rows, of_all_columns = _encoded(rows.tolist()), _encoded(sorted(columns)[:_SKETCH_SIZE])
    text = canonical_json({"paths": paths, "rows": of_all_rows, "columns": of_all_columns})
    id_ = sha256(text.encode()).hexdigest()[:32]
    return {"id": id_, "paths": paths, "rows": of_all_rows, "columns": of_all_columns}


def _files_in(named: Path) -> Iterator[Path]:
    """The files that are not hidden, up to a total size. The smallest come first, so names do not matter."""
    inside = (file for file in named.rglob("*") if "/." not in f"/{file.relative_to(named).as_posix()}")
    files = inside if named.is_dir() else [named]
    total = 0
    for size, file in sorted((file.stat().st_size, file) for file in files if file.is_file()):
        if total >= _MAX_TOTAL_BYTES:
            return
        total += min(size, _MAX_FILE_BYTES)
        yield file


def _hashes_of(suffix: str, content: bytes) -> tuple[Hashes, list[int]]:
    """The hashes of a file's rows and columns. The rows of a file that is no table or image are its lines."""
    if suffix in (".png", ".jpg", ".jpeg"):
        return _mixed([crc32(content)]), []
    table = _table_in(suffix, content) if len(content) <= _MAX_FILE_BYTES else None
    if table is None:
        lines = io.BytesIO(content.translate(None, b" \t\r"))
        return _mixed(filter(None, (crc32(line.removesuffix(b"\n")) for line in lines))), []
    # Hashes are summed, so the order of rows and columns does not matter.
    rows, columns = np.zeros(len(table[0][1]), np.uint32), []
    numbers = np.zeros_like(rows)
    for name, values in table:
        cells = [_canonical(value) for value in values]
        distinct = set(cells)
        salt = np.uint32(_crc(re.sub(r"[\s_-]+", "", name.lower())))
        hashes = np.fromiter(map(_crc, cells), np.uint32)
        is_filled = np.fromiter(map(bool, cells), np.bool_)
        # Exporting may add or renumber an index.
        if len(table) > 1 and len(distinct) == len(cells) and all(cell.isdigit() for cell in cells):
            numbers += _mix(hashes ^ salt)
            continue
        rows += _mix(hashes ^ salt) * is_filled
        # Unrelated tables of one size often have the same labels, such as half of each class.
        if len(distinct) >= _MIN_DISTINCT_VALUES:
            columns.append(int(_mix(hashes[is_filled]).sum(dtype=np.uint32)))
    # One more row with a repeated or missing number makes an index an ordinary column, so both forms count.
    # If most rows differ only in it, its hashes would outnumber the ones that a renumbered copy shares.
    if 2 * len(np.unique(rows)) > len(rows):
        rows = np.concatenate([rows, rows + numbers])
    return _mix(rows), columns


def _table_in(suffix: str, content: bytes) -> Sequence[tuple[str, Sequence[object]]] | None:
    """Each column's name and cells; None if the file is no table."""
    if suffix not in (".csv", ".tsv", ".json", ".jsonl", ".ndjson"):
        return None
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = content.decode("utf-16" if content[:2] in (b"\xff\xfe", b"\xfe\xff") else "cp1252", "replace")
    try:
        if suffix in (".csv", ".tsv"):
            separator = max(",;\t|", key=text.lstrip().partition("\n")[0].count)
            header, *rows = filter(any, csv.reader(io.StringIO(text, newline=""), delimiter=separator))
            return [(name, [row[i] if i < len(row) else "" for row in rows]) for i, name in enumerate(header)]
        is_array = text.lstrip().startswith("[")
        records = json.loads(text) if is_array else [json.loads(s) for s in text.split("\n") if s.strip()]
    except ValueError, RecursionError, csv.Error:
        return None
    if not all(isinstance(record, dict) for record in records):
        return None
    names = dict.fromkeys(name for record in records for name in record)
    return [(name, [record.get(name) for record in records]) for name in names] or None


def _canonical(cell: object) -> str:
    """A cell as text that does not depend on the program that saved it: 1.50, "1,5" and 1.5 are equal."""
    if isinstance(cell, dict | list | bool):
        cell = json.dumps(cell, ensure_ascii=False, separators=(",", ":"))
    text = "" if cell is None else str(cell).strip().lower()
    if text in ("na", "n/a", "nan", "null"):
        return ""
    number = text.replace(",", ".", 1)
    if not _NUMBER.fullmatch(number) or math.isinf(value := float(number)):
        return text
    return canonical_json(
        value if value.is_integer() else float(_SIX_DIGITS.create_decimal_from_float(value))
    )


def _crc(text: str) -> int:
    return crc32(text.encode(errors="replace"))


def _mixed(hashes: Iterable[int]) -> Hashes:
    return _mix(np.fromiter(hashes, np.uint32))


def _mix(hashes: Hashes) -> Hashes:
    """MurmurHash3's finalizer. CRC-32 is linear, so its values can be neither summed nor ranked."""
    hashes = (hashes ^ (hashes >> 16)) * np.uint32(0x85EBCA6B)
    hashes = (hashes ^ (hashes >> 13)) * np.uint32(0xC2B2AE35)
    return (hashes ^ (hashes >> 16)).astype(np.uint32, copy=False)


def _encoded(hashes: Iterable[int]) -> str:
    return "".join(f"{each:08x}" for each in hashes)


def _decoded(text: str) -> list[int]:
    return [int(text[at : at + 8], 16) for at in range(0, len(text) - 7, 8)]
