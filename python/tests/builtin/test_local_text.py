"""Local text gets the same token ids as on a full island (`test/island/own-text-reference.ts`)."""

from __future__ import annotations

import hashlib
import json
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from heliotrope.assignment import Assignment
from heliotrope.builtin.data.island_data import IslandData
from heliotrope.builtin.data.local_text import read_local_text
from heliotrope.builtin.data.tokenizer import tokenizer_json, vocabulary_size
from heliotrope.errors import HelioError

FIXTURES = Path(__file__).parents[3] / "test/fixtures"
REFERENCE = json.loads((FIXTURES / "training-reference.json").read_text())["ownText"]


def preparation(tokenizer: dict[str, Any]) -> dict[str, Any]:
    folder = FIXTURES / "tokenizers" / tokenizer["name"]
    beside = {"tokenizer_config.json": (folder / "tokenizer_config.json").read_text()}
    text = (folder / "tokenizer.json").read_text()
    return {"kind": "text", "tokenizerJson": text, "beside": beside, "endOfText": tokenizer["endOfText"]}


@pytest.fixture(scope="module")
def texts(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("texts")
    for name, (text, times) in REFERENCE["files"].items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes((text * times).encode())
    return folder


@pytest.mark.parametrize("tokenizer", REFERENCE["tokenizers"], ids=lambda tokenizer: tokenizer["name"])
def test_token_ids_match_node(tokenizer: dict[str, Any], texts: Path) -> None:
    pytest.importorskip("tokenizers", reason="tokenizers is not installed")
    given = preparation(tokenizer)
    assert vocabulary_size(tokenizer_json(given)) == tokenizer["vocabularySize"]
    own = read_local_text(texts, None, given)
    assert own.tokens[:24].tolist() == tokenizer["first"]
    assert own.starts.tolist() == tokenizer["documents"]
    assert hashlib.sha256(own.tokens.astype("<u4").tobytes()).hexdigest() == tokenizer["sha256"]


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("empty.txt", "", "holds no text"),
        ("list.jsonl", "[1]", "not a JSON object"),
        ("chat.jsonl", '{"messages": []}', "is a conversation"),
        ("other.jsonl", '{"body": "x"}', 'has no "text"'),
        ("packed.parquet", "PAR1", "Python islands cannot read the format of"),
    ],
)
def test_unreadable_files_are_reported(tmp_path: Path, name: str, text: str, said: str) -> None:
    pytest.importorskip("tokenizers", reason="tokenizers is not installed")
    (tmp_path / name).write_text(text)
    with pytest.raises(HelioError, match=said):
        read_local_text(tmp_path / name, None, preparation(REFERENCE["tokenizers"][1]))


def private_run(tokenizer: dict[str, Any]) -> Assignment:
    inner = {"microBatches": 1}
    job = {
        "seed": 1,
        "batch": 2,
        "context": 8,
        "data": {"paths": ["withheld"], "packing": True},
        "inner": inner,
    }
    offer = {"kind": "private"}
    text = json.dumps(preparation(tokenizer))
    return Assignment("run", job, "attic", 0, 1, offer, "http://127.0.0.1:1", text, None, evaluates=True)


def test_a_private_run_trains_on_local_text(texts: Path) -> None:
    pytest.importorskip("tokenizers", reason="tokenizers is not installed")
    run = private_run(REFERENCE["tokenizers"][1])
    data = IslandData(run, json.loads(run.preparation), texts, None, None)
    batches = [data.training(step) for step in (0, 1, 7)]
    assert all(batch.inputs.shape == (2, 8) and batch.weights.all() for batch in batches)
    assert data.held_out_count == 0
    data.close()


def test_a_private_run_needs_local_text() -> None:
    run = private_run(REFERENCE["tokenizers"][1])
    with pytest.raises(HelioError, match="stay with their owners") as raised:
        IslandData(run, json.loads(run.preparation), None, None, None)
    assert raised.value.code == "HELIO-1007"


@pytest.mark.parametrize(
    ("module", "problem"),
    [
        (None, "is not installed"),
        (SimpleNamespace(__version__="1.0.1", Tokenizer=object), r"does not work with tokenizers 1\.0\.1"),
    ],
)
def test_a_missing_or_unsupported_tokenizers_names_the_versions_to_install(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, module: object, problem: str
) -> None:
    monkeypatch.setitem(sys.modules, "tokenizers", module)
    (tmp_path / "a.txt").write_text("some text")
    with pytest.raises(HelioError, match=problem) as refused:
        read_local_text(tmp_path, None, preparation(REFERENCE["tokenizers"][1]))
    assert refused.value.code == "HELIO-1006"
    assert "pip install 'tokenizers>=0.20.1,<1'" in refused.value.remedy
