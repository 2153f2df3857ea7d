"""Reads and tokenizes local text (`--data`), with the same token ids as a full island."""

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

from heliotrope.builtin.data.batches import MASKED
from heliotrope.builtin.data.records import Document as _Document
from heliotrope.builtin.data.records import RecordOptions, begins_with_records, document_of
from heliotrope.builtin.data.text_files import decode_text, json_records
from heliotrope.builtin.data.tokenizer import tokenizer_json
from heliotrope.errors import HelioError

if TYPE_CHECKING:
    from tokenizers import Tokenizer

# Files that are read from a folder. Hidden files and folders are skipped.
_TEXTS = re.compile(r"^(?!(.*/)?\.).*\.((txt|md|jsonl|ndjson|parquet)|(txt|md|jsonl|ndjson|json)\.(gz|zst))$")
# Read only if the folder has no other text, because otherwise these are usually metadata.
_PLAIN_JSON = re.compile(r"^(?!(.*/)?\.).*\.json$")
_LINES = re.compile(r"\.(jsonl|ndjson|json)(\.gz)?$", re.IGNORECASE)
_UNSUPPORTED = re.compile(r"\.(zst|parquet|xlsx|[ct]sv(\.gz)?)$", re.IGNORECASE)

# Latest version of the text reader; 5 differs from 4 only in conversations.
# A run keeps the version that it started with.
_READER_VERSION = 5

# Long texts are tokenized in pieces of about this many characters.
_PIECE = 16_384
# Characters of context used to test a split point, and the number of split points tried.
_BESIDE, _TRIES = 256, 64
_SPLIT_POINTS = re.compile(r"(?<=\S\n)(?=\S)|(?<=\S)(?= \S)")
_WORD = re.compile(r"\S+")
# Documents or pieces per tokenizer call.
_BATCH_SIZE = 1_024


@dataclass(frozen=True)
class LocalText:
    # Concatenated token ids. The highest bit masks a token in the loss.
    tokens: NDArray[np.uint32]
    # Start offset of each document.
    starts: NDArray[np.int64]
    # Notices about data that was dropped, converted or guessed.
    notices: tuple[str, ...] = ()


def read_local_text(
    data: Path, field: str | None, preparation: Mapping[str, Any], pair: tuple[str, str] | None = None
) -> LocalText:
    """Read and tokenize local text.

    :param data: a text or JSON Lines file, or a folder of them
    :param field: the JSON field that holds the text; None selects `text`, or a prompt and its completion
    :param pair: the JSON fields that hold a prompt and its completion, instead of `field`
    :raises HelioError: HELIO-1003 if there is no text, HELIO-1006 without a supported `tokenizers` package
    """
    encoder = _Encoder(preparation)
    blocks: list[NDArray[np.uint32]] = []
    starts: list[int] = []
    length = 0
    reader = preparation.get("reader", 1)
    if reader > _READER_VERSION:
        raise HelioError(
            "HELIO-4006",
            f"The run uses version {reader} of the text reader, but this island supports up to "
            f"{_READER_VERSION}.",
            "Install the version of Heliotrope that the host has.",
        )
    options = RecordOptions(
        field, _has_chat_template(preparation), encoder.begin, preparation["endOfText"], pair=pair
    )
    documents = (
        document
        for file in _files(data)
        for document in (_documents_v1(file, field) if reader == 1 else read_documents(file, options, reader))
    )
    while some := list(islice(documents, _BATCH_SIZE)):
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
    return LocalText(np.concatenate(blocks), np.array(starts, np.int64), tuple(options.report.notices()))


def read_documents(file: Path, options: RecordOptions, reader: int = 4) -> Iterator[_Document]:
    """Yield one document for a text file, or one per JSON record."""
    text, encoding = decode_text(_unpacked(file), str(file))
    if encoding == "windows-1252":
        options.report.add("Text that is not UTF-8 is read as Windows-1252", str(file), "file")
    text, changed = re.subn(r"\r\n?", "\n", text)
    if not text:
        options.report.add("Skipped because it is empty", str(file), "file")
        return
    named = _LINES.search(file.name)
    known = options.pair[0] if options.pair else options.text_field
    if named or (reader >= 3 and begins_with_records(text, known, reader)):
        if not named:
            options.report.add("Read as JSON Lines, by content rather than by name", str(file), "file")
        skipped = partial(options.report.add, "Comments and code fences are skipped", str(file), "line")
        records = json_records(text, str(file), skipped)
        documents = (document_of(record, source, options, reader) for source, record in records)
        yield from (document for document in documents if document is not None)
    else:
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
    # Whether this part continues earlier text, in which case no prefix space is added.
    is_continuation: bool
    masked: bool


def _tokenizer_class() -> type[Tokenizer]:
    remedy = "Install a supported version: pip install 'tokenizers>=0.20.1,<1'. Or join without --data."
    try:
        import tokenizers
    except ImportError as error:
        what = "Reading local text (--data) needs the Python package tokenizers, which is not installed."
        raise HelioError("HELIO-1006", what, remedy) from error
    # tokenizers 1.0 replaced the encoding API.
    if not hasattr(tokenizers.Tokenizer, "encode_batch_fast"):
        what = f"Reading local text (--data) does not work with tokenizers {tokenizers.__version__}."
        raise HelioError("HELIO-1006", what, remedy)
    return tokenizers.Tokenizer


class _Encoder:
    def __init__(self, preparation: Mapping[str, Any]) -> None:
        tokenizer_class = _tokenizer_class()
        parsed = tokenizer_json(preparation)
        plain = {**parsed, "truncation": None, "padding": None}
        self._first = tokenizer_class.from_str(json.dumps(plain))
        parts = {key: _without_prefix(plain.get(key)) for key in ("normalizer", "pre_tokenizer")}
        self._later = tokenizer_class.from_str(json.dumps({**plain, **parts}))
        self.before, self.after = _special_tokens(self._first, preparation["endOfText"])
        self.begin = self._first.id_to_token(int(self.before[0]) - MASKED) if len(self.before) == 1 else None
        # Whether the pre-tokenizer splits words first and then adds a prefix space to each.
        words = (plain.get("pre_tokenizer") or {}).get("pretokenizers", [])
        self._spaces_words = any(part["type"] == "Metaspace" for part in words[1:])

    def parts(self, document: _Document) -> list[_Part]:
        """Split a document into parts that can be tokenized separately."""
        texts = [
            *((text, True) for text in self._cut(document.prompt)),
            *((text, False) for text in self._cut(document.text)),
        ]
        return [
            _Part(part, is_continuation, masked)
            for number, (text, masked) in enumerate(texts)
            for part, is_continuation in self._apart(text, number > 0)
        ]

    def encode(self, parts: Sequence[_Part]) -> list[NDArray[np.uint32]]:
        ids = [np.empty(0, np.uint32)] * len(parts)
        for tokenizer, is_continuation in ((self._first, False), (self._later, True)):
            chosen = iter([i for i, part in enumerate(parts) if part.is_continuation == is_continuation])
            while some := list(islice(chosen, _BATCH_SIZE)):
                encodings = tokenizer.encode_batch_fast(
                    [parts[i].text for i in some], add_special_tokens=False
                )
                for i, encoding in zip(some, encodings, strict=True):
                    ids[i] = np.array(encoding.ids, np.uint32) + np.uint32(MASKED if parts[i].masked else 0)
        return ids

    def _cut(self, text: str) -> Iterator[str]:
        """Split a text at token boundaries, so that the pieces tokenize to the same ids as the whole."""
        begin = 0
        while len(text) - begin > 2 * _PIECE:
            candidates = (
                match.start() for match in islice(_SPLIT_POINTS.finditer(text, begin + _PIECE), _TRIES)
            )
            cut = next((place for place in candidates if self._is_cut(text, place)), None)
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

    def _apart(self, text: str, is_continuation: bool) -> list[tuple[str, bool]]:
        """If every word gets a prefix space, only the first word is treated as a continuation."""
        if not (is_continuation and self._spaces_words):
            return [(text, is_continuation)]
        word = _WORD.match(text)
        end = word.end() if word else 0
        return [part for part in ((text[:end], True), (text[end:], False)) if part[0]]


def _without_prefix(part: Any) -> Any:
    """Copy a normalizer or pre-tokenizer config with its prefix space disabled."""
    if part is None or part["type"] == "Prepend":
        return None
    if part["type"] == "Sequence":
        key = "normalizers" if "normalizers" in part else "pretokenizers"
        inside = [_without_prefix(each) for each in part[key]]
        return {**part, key: [each for each in inside if each is not None]}
    if part["type"] == "ByteLevel":
        return {**part, "add_prefix_space": False}
    if part["type"] == "Metaspace":
        return {**{key: part[key] for key in part if key != "add_prefix_space"}, "prepend_scheme": "never"}
    return part


def _special_tokens(tokenizer: Tokenizer, end_of_text: str) -> tuple[NDArray[np.uint32], NDArray[np.uint32]]:
    """Special tokens before and after a document.

    They come from the tokenizer's template, plus an end-of-text token if that has none. Leading tokens are
    masked in the loss.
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
        raise HelioError("HELIO-1003", f"{data} (--data) does not exist.", "Correct the path.")
    files = [data]
    if data.is_dir():
        inside = sorted(path.relative_to(data).as_posix() for path in data.rglob("*") if path.is_file())
        names = list(filter(_TEXTS.search, inside)) or list(filter(_PLAIN_JSON.search, inside))
        files = [data / name for name in names]
    for file in files:
        if _UNSUPPORTED.search(file.name):
            raise HelioError(
                "HELIO-1003",
                f"Python islands cannot read the format of {file}.",
                "Convert it to .txt or .jsonl; or join with the full island: heliotrope join LINK --data.",
            )
    return files


def _documents_v1(file: Path, field: str | None) -> Iterator[_Document]:
    """Version 1 of the reader, for runs that started with it. Its behavior must not change."""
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
    """Returns None if the field is null."""
    try:
        record = json.loads(line)
    except ValueError as error:
        raise HelioError(
            "HELIO-1003", f"{source} is not JSON.", "Each line has to be one JSON object."
        ) from error
    if not isinstance(record, dict):
        raise HelioError(
            "HELIO-1003", f"{source} is not a JSON object.", "Each line has to be one JSON object."
        )
    name = field or "text"
    if name in record and (record[name] is None or isinstance(record[name], str)):
        return None if record[name] is None else _Document(record[name])
    prompt, completion = record.get("prompt"), record.get("completion")
    if field is None and isinstance(prompt, str) and isinstance(completion, str):
        return _Document(completion, prompt)
    if isinstance(record.get(field or "messages"), list):
        raise HelioError(
            "HELIO-1003",
            f"{source} is a conversation, and Python islands have no templates for these.",
            "Join with the full island: heliotrope join LINK --data.",
        )
    raise HelioError(
        "HELIO-1003", f'{source} has no "{name}" that is a string.', "Give each line such a field."
    )
