"""Runs the cases of `test/data/text-files.test.ts`: Python and full islands must read local files
identically.
"""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from heliotrope.builtin.data.local_text import read_documents, read_local_text
from heliotrope.builtin.data.records import Document, RecordOptions
from heliotrope.errors import HelioError

FIXTURES = Path(__file__).parents[3] / "test/fixtures"
CASES = json.loads((FIXTURES / "text-cases.json").read_text())
ENCODINGS = {None: "utf-8", "utf16le": "utf-16-le", "latin1": "latin-1"}


@pytest.mark.parametrize("case", CASES, ids=lambda case: case["title"])
def test_reads_files_as_the_node_island_does(case: dict[str, Any], tmp_path: Path) -> None:
    file = tmp_path / case["name"]
    file.write_bytes(case["content"].encode(ENCODINGS[case.get("encoding")]))
    options = RecordOptions(case.get("field"), begin_token="<s>", end_token="</s>")
    if "error" in case:
        with pytest.raises(HelioError, match=case["error"]):
            list(read_documents(file, options))
        return
    assert list(read_documents(file, options)) == [Document(**each) for each in case["documents"]]
    for notice, pattern in zip(options.report.notices(), case.get("notices", []), strict=True):
        assert re.search(pattern, notice)


def preparation(**more: Any) -> dict[str, Any]:
    pytest.importorskip("tokenizers", reason="tokenizers is not installed")
    text = (FIXTURES / "tokenizers/llama2/tokenizer.json").read_text()
    return {"kind": "text", "tokenizerJson": text, "endOfText": "</s>", **more}


def test_a_run_keeps_its_reader_version(tmp_path: Path) -> None:
    def tokens(name: str, content: bytes, **more: Any) -> list[int]:
        (tmp_path / name).write_bytes(content)
        return [int(token) for token in read_local_text(tmp_path / name, None, preparation(**more)).tokens]

    clean = tokens("a.txt", b"one\ntwo")
    assert tokens("a.txt", b"one\r\ntwo", reader=2) == clean
    assert tokens("a.jsonl", b'{"text": "<s>one\\ntwo</s>"}', reader=2) == clean
    assert tokens("a.txt", b"one\r\ntwo") != clean
    assert tokens("a.txt", b'{"text": "one\\ntwo"}', reader=3) == clean
    assert tokens("a.txt", b'{"text": "one\\ntwo"}', reader=2) != clean
    with pytest.raises(HelioError, match="version 6 of the text reader"):
        tokens("a.txt", b"one", reader=6)
    solved = b'{"question": "a", "solution": "b", "answer": "c"}'
    assert tokens("a.jsonl", solved, reader=4) == tokens("a.jsonl", b'{"prompt": "a", "completion": "b"}')
    assert tokens("a.jsonl", solved, reader=3) == tokens("a.jsonl", b'{"prompt": "a", "completion": "c"}')
    with pytest.raises(HelioError, match="cannot read the format"):
        tokens("a.csv", b"prompt,completion\na,b", reader=4)


@pytest.mark.parametrize(
    "record",
    [
        {"instruction": "Hi", "output": "Ho"},
        {"conversations": [{"from": "human", "value": "Hi"}]},
        {"prompt": [{"role": "user", "content": "Hi"}], "completion": "Ho"},
        [{"role": "user", "content": "Hi"}],
    ],
)
def test_refuses_what_a_node_island_renders_with_the_chat_template(record: object, tmp_path: Path) -> None:
    (tmp_path / "a.jsonl").write_text(json.dumps(record))
    given = preparation(reader=2, beside={"chat_template.jinja": "{{ messages }}"})
    with pytest.raises(HelioError, match=r"a\.jsonl:1 is a conversation"):
        read_local_text(tmp_path / "a.jsonl", None, given)


@pytest.mark.parametrize(
    ("line", "pair", "expected"),
    [
        ('{"Text": "Good", "label": false}', ("text", "label"), Document("false", "Good")),
        ('{"a": "Q", "b": 1.50, "prompt": "P"}', ("a", "b"), Document("1.50", "Q")),
        ('{"input": "Q", "weight": 3, "context": "C"}', ("input", "weight"), Document("3", "Q\n\nC")),
    ],
)
def test_reads_named_fields_as_an_instruction(
    line: str, pair: tuple[str, str], expected: Document, tmp_path: Path
) -> None:
    file = tmp_path / "a.jsonl"
    file.write_text(line)
    assert list(read_documents(file, RecordOptions(pair=pair))) == [expected]
    with pytest.raises(HelioError, match="is a conversation"):
        list(read_documents(file, RecordOptions(has_chat_template=True, pair=pair)))
