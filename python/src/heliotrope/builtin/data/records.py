"""Turns a record into a document, as `src/data/text/records.ts` does. Conversations need a full island."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Any

from heliotrope.builtin.data.text_files import Number
from heliotrope.errors import HelioError

_MESSAGES = ("messages", "conversations", "conversation", "contents")
_INSTRUCTIONS = ("instruction", "question", "query", "problem")
_SYSTEM = ("system", "system_prompt")
_CHAT_ONLY = (
    "history",
    "tools",
    "functions",
    "chat_template_kwargs",
    "reasoning_content",
    "reasoning",
    "thinking",
)
_PREFERENCES = ("rejected", "rejected_response", "non_preferred_output", "chosen")
_WEIGHTS = ("weight", "sample_weight", "loss_weight")
_MASKS = ("loss_mask", "completion_mask", "assistant_masks", "train_on_turns")
_NOT_IN_PROMPT = ("image", "images", "audio", "audios", "video", "videos", "choices", "options")
_CHOICE_COLUMN = re.compile(
    r"\(?[a-j][).]?|(choice|option|answer|ending|sol)[ _-]?([a-j]|\d+)", re.IGNORECASE
)
_FULL_ISLAND_REMEDY = "Join with the full island: heliotrope join LINK --data."
_MAX_FINDINGS = 40


@dataclass(frozen=True)
class _Names:
    """Field names in order of preference, as in `src/data/text/field-names.ts`."""

    prompts: tuple[str, ...]
    contexts: tuple[str, ...]
    completions: tuple[str, ...]


_NAMES_V3 = _Names(
    ("prompt", "instruction", "question", "query", "input"),
    ("input", "context"),
    ("completion", "response", "output", "answer"),
)
_NAMES = _Names(
    ("prompt", *_INSTRUCTIONS, "input", "ctx", "goal"),
    ("input", "context", "passage"),
    (
        *("completion", "response", "output", "solution", "answer", "target"),
        *("ground_truth", "reward_model", "final_answer", "answers"),
    ),
)


@dataclass(frozen=True)
class Document:
    text: str
    # Precedes the text; it is masked in the loss.
    prompt: str = ""


class ReadingReport:
    """Counts what is dropped, converted or guessed, so that each finding is reported once."""

    def __init__(self) -> None:
        self._counts: Counter[tuple[str, str]] = Counter()
        self._first: dict[str, str] = {}

    def add(self, finding: str, source: str, unit: str = "record", count: int = 1) -> None:
        if finding in self._first or len(self._first) < _MAX_FINDINGS:
            self._first.setdefault(finding, source)
            self._counts[finding, unit] += count

    def notices(self) -> list[str]:
        return [
            f"{finding}: {count:,} {unit}{'' if count == 1 else 's'}, first in {self._first[finding]}."
            for (finding, unit), count in self._counts.items()
        ]


@dataclass(frozen=True)
class RecordOptions:
    # The field that the run names as the text.
    text_field: str | None = None
    has_chat_template: bool = False
    # Special tokens that the tokenizer puts around each document.
    begin_token: str | None = None
    end_token: str | None = None
    report: ReadingReport = field(default_factory=ReadingReport)
    # The fields that the run names as the prompt and its completion.
    pair: tuple[str, str] | None = None


def _folded(name: str) -> str:
    return re.sub(r"[\s_-]", "", name.lower())


class _Record:
    """Field names match in any case. null, "" and [] count as absent."""

    def __init__(self, values: Mapping[str, Any], source: str) -> None:
        self.values, self.source = values, source
        self.unread = [name for name, value in values.items() if value not in (None, "", [])]
        self._names = {_folded(name) for name in values}
        self._filled: dict[str, list[str]] = {}
        for name in self.unread:
            self._filled.setdefault(_folded(name), []).append(name)

    def has(self, names: Sequence[str]) -> bool:
        return any(_folded(name) in self._names for name in names)

    def peek(self, names: Sequence[str]) -> str | None:
        for name in names:
            filled = self._filled.get(_folded(name), [])
            if name not in filled and len(filled) > 1:
                raise self.refusal(f'has both "{filled[0]}" and "{filled[1]}"', "Remove one.")
            if filled:
                return name if name in filled else filled[0]
        return None

    def remove(self, name: str) -> str | None:
        """Like `peek`, and later calls do not find the field, so that its name has no other meaning."""
        found = self.peek([name])
        self._filled.pop(_folded(name), None)
        return found

    def take(self, name: str) -> str:
        value = self.values[name]
        if name in self.unread:
            self.unread.remove(name)
        if isinstance(value, list):
            raise self.conversation()
        if isinstance(value, dict):
            raise self.refusal(f'has a "{name}" that is an object, not a string', "Make it a string.")
        return str(value).lower() if isinstance(value, bool) else str(value)

    def refusal(self, what: str, remedy: str) -> HelioError:
        return HelioError("HELIO-1003", f"{self.source} {what}.", remedy)

    def conversation(self) -> HelioError:
        return self.refusal(
            "is a conversation, and Python islands have no templates for these",
            _FULL_ISLAND_REMEDY,
        )


def begins_with_records(text: str, text_field: str | None, reader: int = 4) -> bool:
    """Whether the first three lines are JSON objects with a known layout, or with the run's text field."""

    def is_record(line: str) -> bool:
        try:
            value = json.loads(line)
        except ValueError, RecursionError:
            return False
        if not isinstance(value, dict):
            return False
        record = _Record(value, "")
        if text_field is not None:
            return record.has([text_field])
        names = _NAMES if reader >= 4 else _NAMES_V3
        has_choices = record.has(names.prompts) and record.has(("choices", "options", "endings"))
        if reader >= 4 and (has_choices or record.has(_PREFERENCES)):
            return True
        prompts = [name for name in names.prompts if name in ("prompt", *_INSTRUCTIONS)]
        is_pair = record.has(prompts) and record.has(names.completions)
        return is_pair or record.has(("text", *_MESSAGES))

    lines = [match[0] for match in islice(re.finditer(r"\S.*", text), 3)]
    return bool(lines) and all(map(is_record, lines))


def document_of(value: Any, source: str, options: RecordOptions, reader: int = 4) -> Document | None:
    """Convert a record to a document. Returns None, and counts it in the report, if it has no trainable text.

    :raises HelioError: HELIO-1003 for an unknown layout, or a field that training cannot honor
    """
    named = None if isinstance(value, str) else options.text_field
    pair = options.pair if isinstance(value, dict) else None
    if not isinstance(value, dict):
        value = {"text" if isinstance(value, str) else "messages": value}
    record = _Record(value, source)
    names = _NAMES if reader >= 4 else _NAMES_V3
    if pair is not None:
        document = _named_pair(record, pair, options, names)
    else:
        document = _any_layout(record, options, names) if named is None else _named_field(record, named)
    if isinstance(document, Document) and named is None and not _has_weight(record):
        document = "the weight is 0"
    if isinstance(document, str):
        options.report.add(f"Left out because {document}", source)
        return None
    for name in record.unread:
        options.report.add(f"The field {name[:64]!r} is not trained on", source)
    return _without_added_tokens(document, source, options)


def _named_field(record: _Record, name: str) -> Document | str:
    if not record.has([name]):
        raise record.refusal(f'has no "{name}" that is a string', "Give each record such a field.")
    if found := record.peek([name]):
        return Document(record.take(found))
    return Document("") if record.values.get(name) == "" else f'"{name}" is empty'


def _named_pair(
    record: _Record, pair: tuple[str, str], options: RecordOptions, names: _Names
) -> Document | str:
    for name in pair:
        if not record.has([name]):
            remedy = _FULL_ISLAND_REMEDY if "." in name else "Give each record such a field."
            raise record.refusal(f'has no "{name}"', remedy)
    instruction, completion = map(record.remove, pair)
    if completion is None:
        return "there is no text" if instruction is None else "the completion is empty"
    _refuse_choices(record, names, (instruction, completion))
    return _pair(record, completion, options, replace(names, prompts=()), instruction)


def _refuse_choices(record: _Record, names: _Names, named: Sequence[str | None] = ()) -> None:
    columns = [name for name in record.unread if name not in named and _CHOICE_COLUMN.fullmatch(name)]
    if names is _NAMES and (record.peek(["endings"]) or len(columns) > 1):
        raise record.refusal("has choices, which this island cannot read", _FULL_ISLAND_REMEDY)


def _any_layout(record: _Record, options: RecordOptions, names: _Names) -> Document | str:
    """Detect the record's layout. A string result is the reason for skipping the record."""
    preference = record.peek(_PREFERENCES)
    if preference and not isinstance(record.values[preference], bool | Number):
        raise record.refusal(
            f'is a preference pair (it has "{preference}"), which this island cannot read',
            _FULL_ISLAND_REMEDY,
        )
    if record.values.get("role") in ("system", "user") and record.peek(["content"]):
        raise record.conversation()
    if text := record.peek(["text"]):
        return Document(record.take(text))
    if record.peek(_MESSAGES):
        raise record.conversation()
    _refuse_choices(record, names)
    has_pair = record.has(names.prompts) and record.has(names.completions)
    if has_pair and (completion := record.peek(names.completions)):
        if _folded(completion) == "rewardmodel":
            raise record.refusal("has a nested answer, which this island cannot read", _FULL_ISLAND_REMEDY)
        return _pair(record, completion, options, names)
    if has_pair and record.peek(names.prompts):
        return "the completion is empty"
    if record.values.get("text") == "":
        return Document("")
    if has_pair or record.has(["text", *_MESSAGES]):
        return "there is no text"
    raise record.refusal(
        'has no "text" that is a string, nor a "prompt" with its "completion"',
        "Give each record one of these.",
    )


def _pair(
    record: _Record, completion: str, options: RecordOptions, known: _Names, instruction: str | None = None
) -> Document:
    prompt, system = instruction or record.peek(known.prompts), record.peek(_SYSTEM)
    is_instruction = prompt is not None and (prompt == instruction or _folded(prompt) in _INSTRUCTIONS)
    if record.peek(_CHAT_ONLY) or (options.has_chat_template and (is_instruction or system)):
        raise record.conversation()
    if other := record.peek(_NOT_IN_PROMPT):
        raise record.refusal(
            f'has "{other}", which the prompt would lack', "Remove these records, or the field."
        )
    verdict = record.peek(["label", "kto_tag"])
    if verdict and record.values[verdict] is False:
        raise record.refusal(
            f'has "{verdict}", which is false and marks an answer to avoid',
            "Keep only the records where it is true.",
        )
    if verdict and isinstance(record.values[verdict], Number) and float(record.values[verdict]) == 0:
        options.report.add("Trained on as a good answer, although its label is 0", record.source)
    found = (system, prompt, *(record.peek([name]) for name in known.contexts))
    names = list(dict.fromkeys(name for name in found if name))
    if names not in ([], ["prompt"]) or completion != "completion":
        shown = " + ".join(f'"{name}"' for name in names) or "Nothing"
        options.report.add(
            f'{shown} is read as the prompt, and "{completion}" as its completion', record.source
        )
    if not names:
        options.report.add("Trained on with an empty prompt", record.source)
    return Document(record.take(completion), "\n\n".join(map(record.take, names)))


def _has_weight(record: _Record) -> bool:
    if mask := record.peek(_MASKS):
        raise record.refusal(f'has "{mask}", and masks are not read', "Remove the field.")
    name = record.peek(_WEIGHTS)
    if name is None:
        return True
    try:
        weight = float(record.values[name])
    except TypeError, ValueError:
        weight = None
    if weight not in (0, 1):
        raise record.refusal(
            f'has a "{name}" other than 0 or 1, and records cannot be weighted', "Remove the field."
        )
    record.take(name)
    return weight == 1


def _without_added_tokens(document: Document, source: str, options: RecordOptions) -> Document:
    text, prompt, begin, end = document.text, document.prompt, options.begin_token, options.end_token
    if begin and (prompt or text).startswith(begin):
        text, prompt = (text, prompt[len(begin) :]) if prompt else (text[len(begin) :], "")
        options.report.add(f"The text already begins with {begin}, which is not added again", source)
    if end and text.rstrip().endswith(end):
        text = text.rstrip()[: -len(end)]
        options.report.add(f"The text already ends with {end}, which is not added again", source)
    return Document(_well_formed(text), _well_formed(prompt))


def _well_formed(text: str) -> str:
    """JSON can hold half of a surrogate pair, which `tokenizers` rejects."""
    return re.sub("[\ud800-\udfff]", "\ufffd", text)
