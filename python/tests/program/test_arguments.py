"""Data in memory reach the program unchanged. The libraries that wrote them read them back."""

import csv
import json
import os
import sys
from importlib import metadata
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope import HelioError, Job
from heliotrope.program.arguments import call_of, option_words
from heliotrope.program.command import program_environment
from heliotrope.program.messages import in_python_terms, with_python_resume

RECORDS = [{"text": "Grüße\nan Emma"}, {"text": "two"}, {"text": "three"}]


def keys_of(runs: Path, **keys: Any) -> Any:
    return call_of(["train"], None, keys, runs).settings[0]


def lines_in(file: str) -> list[Any]:
    return [json.loads(line) for line in Path(file).read_bytes().splitlines()]


def test_records_are_stored_once_and_paths_are_passed_on(tmp_path: Path) -> None:
    sources = [{"paths": iter(RECORDS), "weight": np.float32(0.5)}, {"paths": ["a.txt", tmp_path / "b.txt"]}]
    first, second = keys_of(tmp_path, data={"sources": sources})["data"]["sources"]
    assert (lines_in(first["paths"]), first["weight"]) == (RECORDS, 0.5)
    assert second == {"paths": ["a.txt", str(tmp_path / "b.txt")]}
    assert keys_of(tmp_path, data=RECORDS)["data"] == first["paths"]
    assert keys_of(tmp_path, data=RECORDS[1:])["data"] != first["paths"]


def test_rows_become_a_table(tmp_path: Path) -> None:
    rows = [{"x": 1.234, "y": "a,b"}, {"x": float("nan"), "y": "c", "z": np.int64(3)}]
    with open(keys_of(tmp_path, data={"table": rows, "target": "y"})["data"]["table"], newline="") as file:
        assert list(csv.reader(file)) == [["x", "y", "z"], ["1.2340", "a,b", ""], ["", "c", "3"]]


def test_a_dataset_keeps_its_selection_splits_and_transform(tmp_path: Path) -> None:
    datasets = pytest.importorskip("datasets")
    whole = datasets.Dataset.from_list(RECORDS)
    splits = datasets.DatasetDict(train=whole.select([2, 0]), validation=whole.select([1]), test=whole)
    with pytest.warns(UserWarning, match="not used: test"):
        keys = keys_of(tmp_path, data=splits)
    del splits["test"]
    assert lines_in(keys["data"]) == [RECORDS[2], RECORDS[0]]
    assert lines_in(keys["data.validation"]) == [RECORDS[1]]
    section = keys_of(tmp_path, data={"paths": splits})["data"]
    assert section == {"paths": keys["data"], "validation": keys["data.validation"]}
    with pytest.warns(UserWarning, match="not used: validation"):
        section = keys_of(tmp_path, data={"validation": "own.txt", "paths": splits})["data"]
    assert section["validation"] == "own.txt"
    splits = whole.train_test_split(1)
    # A test split must not select the model.
    with pytest.warns(UserWarning, match="not used: test"):
        assert "data.validation" not in keys_of(tmp_path, data=splits)
    upper = whole.with_transform(lambda batch: {"text": [text.upper() for text in batch["text"]]})
    assert lines_in(keys_of(tmp_path, data=upper)["data"])[1:] == [{"text": "TWO"}, {"text": "THREE"}]


def test_class_labels_keep_their_names(tmp_path: Path) -> None:
    datasets = pytest.importorskip("datasets")
    features = datasets.Features(y=datasets.ClassLabel(names=["klein", "groß"]), x=datasets.Value("int64"))
    whole = datasets.Dataset.from_dict({"y": [0, 1, -1], "x": [5, 6, 7]}, features)
    named = [{"y": "klein", "x": 5}, {"y": "groß", "x": 6}, {"y": None, "x": 7}]
    for dataset in (whole.select([2, 1, 0]), whole.select([2, 1, 0]).with_format("numpy")):
        assert lines_in(keys_of(tmp_path, data=dataset)["data"]) == named[::-1]
    only_labels = whole.with_format(columns=["y"])
    assert lines_in(keys_of(tmp_path, data=only_labels)["data"]) == [{"y": row["y"]} for row in named]
    with pytest.warns(UserWarning, match="data is a stream"):
        assert lines_in(keys_of(tmp_path, data=whole.to_iterable_dataset())["data"]) == named


def test_no_column_is_dropped_silently(tmp_path: Path) -> None:
    datasets = pytest.importorskip("datasets")
    import pandas as pd

    features = datasets.Features(text=datasets.Value("string"), photos=[datasets.Image()])
    with pytest.raises(HelioError, match="column photos of data holds images"):
        keys_of(tmp_path, data=datasets.Dataset.from_dict({"text": ["a"], "photos": [[]]}, features))
    with pytest.raises(HelioError, match="data has several columns named x"):
        keys_of(tmp_path, data=pd.DataFrame([[1, 2]], columns=["x", "x"]))


def test_an_option_may_name_the_home_folder() -> None:
    assert option_words({"out": "~/model", "name": "~root"}) == [f"--out={Path.home()}/model", "--name=~root"]


@pytest.mark.parametrize(
    ("keys", "code", "words"),
    [
        ({"data": []}, "HELIO-1003", "data has no records"),
        ({"data": [*RECORDS, "four"]}, "HELIO-1003", r"data\[3\] has the type str"),
        ({"data": {"validation": [{"text": b"bytes"}]}}, "HELIO-1003", r"data.validation\[0\] .* type bytes"),
        ({"data": {"text": ["a", "b", "c"], "label": [1]}}, "HELIO-1003", "text has 3, label has 1"),
        ({"data": iter([Path(__file__)])}, "HELIO-1003", r"pass list\(paths\)"),
        ({"inner": {"learningRate": float("nan")}}, "HELIO-1001", "inner.learningRate is nan"),
        ({"model": object()}, "HELIO-1001", "model is of the type object"),
    ],
)
def test_a_bad_value_is_named(tmp_path: Path, keys: Any, code: str, words: str) -> None:
    with pytest.raises(HelioError, match=words) as raised:
        keys_of(tmp_path, **keys)
    assert raised.value.code == code


@pytest.mark.parametrize(
    ("arguments", "text", "expected"),
    [
        (
            ["serve"],
            "Choose another with --port, or use --port 0.",
            "Choose another with `port=`, or use `port=0`.",
        ),
        (["serve", "--port=x"], "option '--port <n>' argument 'x'", "option `port=` argument 'x'"),
        (["serve"], "Remove --data-root, or add --tls none.", None),
        (
            ["train"],
            "Omit --device to use it, or --device cpu.",
            "Omit `device=` to use it, or `device='cpu'`.",
        ),
        (["train"], "--model my/base: it has no weights.", "`model='my/base'`: it has no weights."),
        (
            ["train"],
            "Use `heliotrope train --resume 'my run'` alone, or remove --resume to start anew.",
            "Use `heliotrope.train(resume='my run')` alone, or remove `resume=` to start anew.",
        ),
        (["train"], "Host it with `heliotrope serve a.yaml`, and let each site join with --data.", None),
        (["train"], "Join with your own files: heliotrope join LINK --data ./texts", None),
        (["train"], "Run `heliotrope doctor`. Omit --engine.", "Run `heliotrope doctor`. Omit `engine=`."),
        (["runs", "submit", "--deadline=9999d"], "--deadline 9999d is late.", "`deadline='9999d'` is late."),
    ],
)
def test_an_error_names_python_arguments(arguments: list[str], text: str, expected: str | None) -> None:
    assert in_python_terms(text, arguments, [{"model": "my/base"}]) == (expected or text)


def test_the_log_says_in_python_how_to_resume() -> None:
    for word, run in (
        ("chats", "chats"),
        ("'/my runs/a'\\''s'", "/my runs/a's"),
        (r'"C:\my runs"', r"C:\my runs"),
    ):
        line = with_python_resume(f"Stopped. To resume: heliotrope train --resume {word}")
        assert line == f"Stopped. To resume: heliotrope.train(resume={run!r})"


def test_a_job_shows_the_arguments_that_find_it_again(tmp_path: Path) -> None:
    assert repr(Job("a")) == "Job('a')"
    assert repr(Job("a", runs=tmp_path, local=True)) == f"Job('a', runs={str(tmp_path)!r}, local=True)"


@pytest.mark.parametrize(
    ("torch", "named", "python", "advice"),
    [
        ("2.16.0+cpu", None, sys.executable, ""),
        ("2.16.0", "", "", ""),
        ("2.8.1", None, None, 'pip install "torch>=2.9"'),
        (None, None, None, ""),
    ],
)
def test_the_program_gets_a_usable_pytorch_of_this_environment(
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    torch: str | None,
    named: str | None,
    python: str | None,
    advice: str,
) -> None:
    def version(name: str) -> str:
        if torch is None:
            raise metadata.PackageNotFoundError(name)
        return torch

    monkeypatch.setattr(metadata, "version", version)
    monkeypatch.setattr(os, "environ", {} if named is None else {"HELIOTROPE_PYTHON": named})
    assert program_environment("train").get("HELIOTROPE_PYTHON") == python
    assert capsys.readouterr().err.rpartition(": ")[2].strip() == advice
