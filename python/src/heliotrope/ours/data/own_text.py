"""Text of the island's owner (`--data`), as the token ids that a Node island makes of it."""

from __future__ import annotations

import gzip
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from heliotrope.errors import HelioError
from heliotrope.ours.data.batches import MASKED
from heliotrope.ours.data.records import Document as _Document
from heliotrope.ours.data.records import RecordOptions, begins_with_records, document_of
from heliotrope.ours.data.text_files import decode_text, json_records
from heliotrope.ours.data.tokenizer import tokenizer_json

if TYPE_CHECKING:
    from tokenizers import Tokenizer

# Files that are taken from a folder, unless they or a folder in it are hidden.
_TEXTS = re.compile(r"^(?!(.*/)?\.).*\.((txt|md|jsonl|ndjson|parquet)|(txt|md|jsonl|ndjson|json)\.(gz|zst))$")
# Taken only from a folder without other text: beside it, these are more often metadata.
_PLAIN_JSON = re.compile(r"^(?!(.*/)?\.).*\.json$")
_LINES = re.compile(r"\.(jsonl|ndjson|json)(\.gz)?$", re.IGNORECASE)
_ELSEWHERE = re.compile(r"\.(zst|parquet)$", re.IGNORECASE)

# The newest version of the text reader. A run keeps the one that it began with.
_READER_VERSION = 3

# Characters of a piece: a long text is encoded piece by piece, so that no single call sees megabytes.
_PIECE = 16_384
# Characters on each side that tell whether a text can be cut in a place, and places that are tried.
_BESIDE, _TRIES = 256, 64
_PLACES = re.compile(r"(?<=\S\n)(?=\S)|(?<=\S)(?= \S)")
_WORD = re.compile(r"\S+")
# Documents, or pieces, that are encoded at once.
_AT_ONCE = 1_024


@dataclass(frozen=True)
class OwnText:
    # Ids end to end; the highest bit marks one that is not trained on.
    tokens: NDArray[np.uint32]
    # Where each document begins.
    starts: NDArray[np.int64]
    # What was dropped, converted or guessed.
    notices: tuple[str, ...] = ()


def read_own_text(data: Path, field: str | None, preparation: Mapping[str, Any]) -> OwnText:
    """
    :param data: a file of text or JSON Lines, or a folder of such
    :param field: of JSON Lines, the one that is the text; None: `text`, or a prompt and its completion
    :raises HelioError: HELIO-1003 when there is no text, HELIO-1006 without the package `tokenizers`
    """
    encoder = _Encoder(preparation)
    blocks: list[NDArray[np.uint32]] = []
    starts: list[int] = []
    length = 0
    reader = preparation.get("reader", 1)
    if reader > _READER_VERSION:
        raise HelioError(
            "HELIO-4006",
            f"The run reads its text with reader {reader}, and this island has {_READER_VERSION}.",
            "Install the version that the host has.",
        )
    options = RecordOptions(field, _has_chat_template(preparation), encoder.begin, preparation["endOfText"])
    documents = (
        document
        for file in _files(data)
        for document in (_documents_v1(file, field) if reader == 1 else read_documents(file, options, reader))
    )
    while some := list(islice(documents, _AT_ONCE)):
        parts = [encoder.parts(document) for document in some]
        ids = iter(encoder.encode([part for document in parts for part in document]))
        for document in parts:
            starts.append(length)
            whole = np.concatenate([encoder.before, *islice(ids, len(document)), encoder.after])
            blocks.append(whole)
            length += len(whole)
    if not blocks:
        what = " ".join([f"{data} holds no text.", *options.report.notices()])
        raise HelioError("HELIO-1003", what, "Point --data at files with text in them.")
    return OwnText(np.concatenate(blocks), np.array(starts, np.int64), tuple(options.report.notices()))


def read_documents(file: Path, options: RecordOptions, reader: int = _READER_VERSION) -> Iterator[_Document]:
    """One document of a text file, or one for each record of JSON."""
    text, encoding = decode_text(_unpacked(file), str(file))
    if encoding == "windows-1252":
        options.report.add("Text that is not UTF-8 is read as Windows-1252", str(file), "file")
    text, changed = re.subn(r"\r\n?", "\n", text)
    named = _LINES.search(file.name)
    if named or (reader >= 3 and begins_with_records(text, options.text_field)):
        if not named:
            options.report.add("Read as JSON Lines, by content rather than by name", str(file), "file")
        skipped = partial(options.report.add, "Comments and code fences are skipped", str(file), "line")
        records = json_records(text, str(file), skipped)
        documents = (document_of(record, source, options) for source, record in records)
        yield from (document for document in documents if document is not None)
    elif text:
        if changed:
            options.report.add("CRLF and CR line ends are read as LF", str(file), "line", changed)
        yield _Document(text)


def _unpacked(file: Path) -> bytes:
    packed = file.read_bytes()
    return gzip.decompress(packed) if file.suffix.lower() == ".gz" else packed


def _has_chat_template(preparation: Mapping[str, Any]) -> bool:
    beside = preparation.get("beside") or {}
    config = json.loads(beside.get("tokenizer_config.json", "{}"))
    return "chat_template.jinja" in beside or config.get("chat_template") is not None


@dataclass(frozen=True)
class _Part:
    text: str
    # Whether other text ends where it begins: then no space is put in front.
    goes_on: bool
    masked: bool


class _Encoder:
    def __init__(self, preparation: Mapping[str, Any]) -> None:
        try:
            from tokenizers import Tokenizer
        except ImportError as error:
            raise HelioError(
                "HELIO-1006",
                "Text of your own (--data) needs the Python package tokenizers, which is not installed.",
                "Install it: pip install tokenizers. Or join without --data.",
            ) from error
        parsed = tokenizer_json(preparation)
        plain = {**parsed, "truncation": None, "padding": None}
        self._first = Tokenizer.from_str(json.dumps(plain))
        parts = {key: _going_on(plain.get(key)) for key in ("normalizer", "pre_tokenizer")}
        self._later = Tokenizer.from_str(json.dumps({**plain, **parts}))
        self.before, self.after = _around(self._first, preparation["endOfText"])
        self.begin = self._first.id_to_token(int(self.before[0]) - MASKED) if len(self.before) == 1 else None
        # Whether words are cut apart first, so that each of them gets a space in front.
        words = (plain.get("pre_tokenizer") or {}).get("pretokenizers", [])
        self._spaces_words = any(part["type"] == "Metaspace" for part in words[1:])

    def parts(self, document: _Document) -> list[_Part]:
        """Of a document, to be encoded one by one."""
        texts = [
            *((text, True) for text in self._cut(document.prompt)),
            *((text, False) for text in self._cut(document.text)),
        ]
        return [
            _Part(part, goes_on, masked)
            for number, (text, masked) in enumerate(texts)
            for part, goes_on in self._apart(text, number > 0)
        ]

    def encode(self, parts: Sequence[_Part]) -> list[NDArray[np.uint32]]:
        ids = [np.empty(0, np.uint32)] * len(parts)
        for tokenizer, goes_on in ((self._first, False), (self._later, True)):
            chosen = iter([i for i, part in enumerate(parts) if part.goes_on == goes_on])
            while some := list(islice(chosen, _AT_ONCE)):
                encodings = tokenizer.encode_batch_fast(
                    [parts[i].text for i in some], add_special_tokens=False
                )
                for i, encoding in zip(some, encodings, strict=True):
                    ids[i] = np.array(encoding.ids, np.uint32) + np.uint32(MASKED if parts[i].masked else 0)
        return ids

    def _cut(self, text: str) -> Iterator[str]:
        """Pieces of a text between which no token lies, so that their ids are those of the whole."""
        begin = 0
        while len(text) - begin > 2 * _PIECE:
            places = (match.start() for match in islice(_PLACES.finditer(text, begin + _PIECE), _TRIES))
            cut = next((place for place in places if self._is_cut(text, place)), None)
            if cut is None:
                break
            yield text[begin:cut]
            begin = cut
        if begin < len(text):
            yield text[begin:]

    def _is_cut(self, text: str, place: int) -> bool:
        left, right = text[max(0, place - _BESIDE) : place], text[place : place + _BESIDE]
        return self._ids_on(left + right) == self._ids_on(left) + self._ids_on(right)

    def _ids_on(self, text: str) -> list[int]:
        return [
            i
            for ids in self.encode([_Part(*part, False) for part in self._apart(text, True)])
            for i in ids.tolist()
        ]

    def _apart(self, text: str, goes_on: bool) -> list[tuple[str, bool]]:
        """Where each word gets a space in front, the first one alone goes on."""
        if not (goes_on and self._spaces_words):
            return [(text, goes_on)]
        word = _WORD.match(text)
        end = word.end() if word else 0
        return [part for part in ((text[:end], True), (text[end:], False)) if part[0]]


def _going_on(part: Any) -> Any:
    """A normalizer or pre-tokenizer that puts nothing in front of a text."""
    if part is None or part["type"] == "Prepend":
        return None
    if part["type"] == "Sequence":
        key = "normalizers" if "normalizers" in part else "pretokenizers"
        inside = [_going_on(each) for each in part[key]]
        return {**part, key: [each for each in inside if each is not None]}
    if part["type"] == "ByteLevel":
        return {**part, "add_prefix_space": False}
    if part["type"] == "Metaspace":
        return {**{key: part[key] for key in part if key != "add_prefix_space"}, "prepend_scheme": "never"}
    return part


def _around(tokenizer: Tokenizer, end_of_text: str) -> tuple[NDArray[np.uint32], NDArray[np.uint32]]:
    """What stands before and after a document: the tokenizer's own template, and an end of text where that
    has none. What begins a text is never a target.
    """
    example = tokenizer.encode("a")
    mask, ids = example.special_tokens_mask, example.ids
    before = mask.index(0)
    after = ids[before + mask.count(0) :]
    end = tokenizer.token_to_id(end_of_text)
    if end is not None and after[-1:] != [end]:
        after = [*after, end]
    return np.array(ids[:before], np.uint32) + np.uint32(MASKED), np.array(after, np.uint32)


def _files(data: Path) -> list[Path]:
    if not data.exists():
        raise HelioError("HELIO-1003", f"{data} (--data) is not there.", "Correct the path.")
    files = [data]
    if data.is_dir():
        inside = sorted(path.relative_to(data).as_posix() for path in data.rglob("*") if path.is_file())
        names = list(filter(_TEXTS.search, inside)) or list(filter(_PLAIN_JSON.search, inside))
        files = [data / name for name in names]
    for file in files:
        if _ELSEWHERE.search(file.name):
            raise HelioError(
                "HELIO-1003",
                f"{file} is of a kind that PyTorch islands do not read.",
                "Convert it to .txt or .jsonl; or join with the Node island: heliotrope join LINK --data.",
            )
    return files


def _documents_v1(file: Path, field: str | None) -> Iterator[_Document]:
    """Version 1 of the reader, for runs that began with it. Do not correct it."""
    try:
        text = _unpacked(file).decode().removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        raise HelioError(
            "HELIO-1003", f"{file} is not UTF-8.", "Convert it with iconv, or leave it out."
        ) from error
    if not _LINES.search(file.name):
        if text:
            yield _Document(text)
        return
    for number, line in enumerate(text.split("\n")):
        if line.strip():
            document = _document_of_v1(line, f"{file}:{number + 1}", field)
            if document is not None:
                yield document


def _document_of_v1(line: str, source: str, field: str | None) -> _Document | None:
    """None where the field is null."""
    try:
        record = json.loads(line)
    except ValueError as error:
        raise HelioError(
            "HELIO-1003", f"{source} is not JSON.", "Each line has to be one JSON object."
        ) from error
    if not isinstance(record, dict):
        raise HelioError("HELIO-1003", f"{source} is no JSON object.", "Each line has to be one JSON object.")
    name = field or "text"
    if name in record and (record[name] is None or isinstance(record[name], str)):
        return None if record[name] is None else _Document(record[name])
    prompt, completion = record.get("prompt"), record.get("completion")
    if field is None and isinstance(prompt, str) and isinstance(completion, str):
        return _Document(completion, prompt)
    if isinstance(record.get(field or "messages"), list):
        raise HelioError(
            "HELIO-1003",
            f"{source} is a conversation, and PyTorch islands have no templates for these.",
            "Join with the Node island: heliotrope join LINK --data.",
        )
    raise HelioError(
        "HELIO-1003", f'{source} has no "{name}" that is a string.', "Give each line such a field."
    )
