"""Decodes text files and splits JSON into records, as `src/util/formats/` does for full islands."""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from heliotrope.errors import HelioError

MAX_RECORD_LENGTH = 2**26
MAX_DEPTH = 100
MAX_VALUES = 1_000_000

_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_BINARY = (b"\x1f\x8b", b"\x28\xb5\x2f\xfd", b"PAR1\x15", b"%PDF-", b"PK\x03\x04", b"\xd0\xcf\x11\xe0")
# The WHATWG Encoding Standard maps the five bytes that Python's cp1252 rejects to control characters.
_WINDOWS_1252 = "".join(bytes([byte]).decode("cp1252", "ignore") or chr(byte) for byte in range(256))


def decode_text(data: bytes, name: str) -> tuple[str, str]:
    """Return the text without its byte order mark, and its encoding.

    :raises HelioError: HELIO-1003 for binary data, mixed encodings, or a non-Western legacy encoding
    """
    encoding = next((each for mark, each in _MARKS if data.startswith(mark)), None)
    if data.startswith(_BINARY):
        raise _undecodable(name, "it holds binary data, not text")
    sample = data[: 2**20]
    even, odd = sample[::2].count(0), sample[1::2].count(0)
    if encoding is None and max(even, odd) > max(1, len(sample) / 16, 8 * min(even, odd)):
        encoding = "utf-16-be" if even > odd else "utf-16-le"
    try:
        return data.decode(encoding or "utf-8"), encoding or "utf-8"
    except UnicodeDecodeError as error:
        if encoding is not None or even + odd > 0:
            raise _undecodable(name, "it has bytes that are not text") from error
    _require_western(data, name)
    return codecs.charmap_decode(data, "strict", _WINDOWS_1252)[0], "windows-1252"


def _require_western(data: bytes, name: str) -> None:
    """Western text has single accents among ASCII letters. Other scripts have whole words of high bytes."""
    runs = [match[0] for match in islice(re.finditer(rb"[\x80-\xff]+", data), 10_000)]
    others = [run for run in runs if "\ufffd" in run.decode(errors="replace")]
    if sum(len(run) for run in others if len(run) > 3) > sum(map(len, runs)) / 3:
        raise _undecodable(name, "it is not UTF-8, and looks like an encoding of another alphabet")
    if len(runs) - len(others) >= len(runs) / 4:
        raise _undecodable(name, "it mixes UTF-8 with another encoding")


def _undecodable(name: str, why: str) -> HelioError:
    return HelioError("HELIO-1003", f"{name} cannot be read: {why}.", "Save it as UTF-8 text.")


_BETWEEN = re.compile("[\x00-\x20,\ufeff]*")
_COMMENT = re.compile("(#|//|```).*")
_TRAILING_COMMA = re.compile(r'("[^"\\]*(?:\\.[^"\\]*)*")|,(?=\s*[\]}])')
# The next bracket, comma or quote, and the rest of a string up to its next quote or escape.
_STRUCTURE = re.compile(r'[\[\]{},"]')
_IN_STRING = re.compile(r'"|\\.', re.DOTALL)


def json_records(text: str, name: str, on_comment: Callable[[], None]) -> Iterator[tuple[str, Any]]:
    """
    The records of JSON Lines, of an array, or of indented objects, each with its file and line.
    Numbers keep their spelling, as `Number`. `NaN` is None. Comments between records are skipped.

    :raises HelioError: HELIO-1003 for what is not JSON, or is past the limits
    """
    at, line, in_array = 0, 1, False
    while True:
        begin = _BETWEEN.match(text, at).end()  # type: ignore[union-attr]
        line += text.count("\n", at, begin)
        source = f"{name}:{line}"
        if begin == len(text):
            if in_array:
                raise _invalid(source, 'is not JSON: the array has no closing "]"')
            return
        if comment := _COMMENT.match(text, begin):
            on_comment()
            at = comment.end()
            continue
        if text[begin] == ("]" if in_array else "["):
            at, in_array = begin + 1, not in_array
            continue
        at = _end_of_record(text, begin, source)
        try:
            record = _parse(text[begin:at])
        except ValueError as error:
            raise _invalid(source, "is not JSON") from error
        yield source, record
        line += text.count("\n", begin, at)


class Number(str):
    """A JSON number as it is written."""

    __slots__ = ()


def _parse(text: str) -> Any:
    decoder = json.JSONDecoder(parse_int=Number, parse_float=Number, parse_constant=lambda _: None)
    try:
        return decoder.decode(text)
    except ValueError:
        return decoder.decode(_TRAILING_COMMA.sub(r"\1", text))


def _end_of_record(text: str, begin: int, source: str) -> int:
    if text[begin] not in '{["':
        raise _invalid(source, "is not a JSON object")
    at, depth, values, limit = begin, 0, 0, begin + MAX_RECORD_LENGTH
    while found := _STRUCTURE.search(text, at, limit):
        at = found.end()
        if found[0] == '"':
            ends = (match.end() for match in _IN_STRING.finditer(text, at, limit) if match[0] == '"')
            at = next(ends, limit + 1)
        else:
            depth += (found[0] in "[{") - (found[0] in "]}")
            values += found[0] in "[{,"
        if depth > MAX_DEPTH:
            raise _invalid(source, f"is nested more than {MAX_DEPTH} levels deep")
        if values > MAX_VALUES:
            raise _invalid(source, f"has more than {MAX_VALUES:,} values")
        if depth == 0 and at <= limit:
            return at
    if len(text) > limit:
        raise _invalid(source, f"begins a record of more than {MAX_RECORD_LENGTH // 2**20} MiB")
    raise _invalid(source, "is not JSON: the record that begins here never ends")


def _invalid(source: str, what: str) -> HelioError:
    return HelioError("HELIO-1003", f"{source} {what}.", "Correct or remove the record.")
