"""A table gives the same records in every form that pandas, NumPy and `datasets` can hold it in."""

import csv
import io
import json
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.program import data
from heliotrope.program.arguments import call_of
from tests.program.tables import random_table

datasets = pytest.importorskip("datasets")
pd = pytest.importorskip("pandas")
Image = pytest.importorskip("PIL.Image")

pytestmark = pytest.mark.filterwarnings("ignore:data is a stream")


def stored(runs: Path, records: Any, **keys: Any) -> Any:
    return call_of(["train"], None, {"data": records, **keys}, runs).settings[0]["data"]


def rows_in(file: str) -> list[Any]:
    """Floats stay text, so that 42.0 is not 42."""
    return [json.loads(line, parse_float=str) for line in Path(file).read_bytes().splitlines()]


def as_written(rows: Any) -> Any:
    return json.loads(json.dumps(rows), parse_float=str)


def arrow_forms(dataset: Any) -> dict[str, Any]:
    return {
        "Dataset": dataset,
        "NumPy format": dataset.with_format("numpy"),
        "stream": dataset.to_iterable_dataset(),
        "to_pandas": dataset.to_pandas(),
        "Arrow types": dataset.data.table.to_pandas(types_mapper=pd.ArrowDtype),
    }


@pytest.mark.parametrize("seed", range(30))
def test_every_form_of_a_table_gives_the_same_records(tmp_path: Path, seed: int) -> None:
    rows = random_table(seed)
    frame, dataset = pd.DataFrame(rows), datasets.Dataset.from_list(rows)
    forms = {
        "list": rows,
        "iterator": iter(rows),
        "columns": {name: [row[name] for row in rows] for name in rows[0]},
        "DataFrame": frame,
        "nullable types": frame.convert_dtypes(),
        "to_dict": frame.to_dict("records"),
        "slice": dataset[:],
        "transform": dataset.with_transform(lambda batch: batch),
        **arrow_forms(dataset),
    }
    if not isinstance(rows[0]["answer"], str):
        single = frame.astype({"answer": "float32"})
        of_single = arrow_forms(datasets.Dataset.from_pandas(single))
        forms |= {"float32 frame": single, "float32 series": dict(single.items())}
        forms |= {f"float32 {name}": form for name, form in of_single.items()}
    for name, form in forms.items():
        assert rows_in(stored(tmp_path, form)) == as_written(rows), name


def test_tool_calls_are_marked_in_every_form_that_arrow_has_padded(tmp_path: Path) -> None:
    calls = [{"barn": 1, "minutes": 20, "bar": 2.0}, {"barn": 2, "bar": 3.0}]
    rows = [{"messages": [{"role": "assistant", "tool_calls": [{"arguments": each}]}]} for each in calls]
    dataset = datasets.Dataset.from_list(rows)
    padded = as_written([{**row, "(parquet)": None} for row in dataset])
    for name, form in {**arrow_forms(dataset), "column": dataset["messages"]}.items():
        assert rows_in(stored(tmp_path, form)) == padded, name
    for form in (rows, pd.DataFrame(rows)):
        assert rows_in(stored(tmp_path, form)) == as_written(rows)


def test_one_column_is_text_and_paths_stay_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    texts = ["The sun rose.", "Read a/b or *.txt files", "太阳从屋顶上升起来了", "."]
    dataset = datasets.Dataset.from_dict({"body": texts})
    for form in (texts, {"text": texts}, dataset["body"], pd.Series(texts), np.array(texts)):
        assert rows_in(stored(tmp_path, form)) == [{"text": text} for text in texts]
    Path("notes of last year").mkdir()
    for paths in (
        ["notes of last year"],
        ["notes of last *"],
        ["a missing file here.txt"],
        ["./no such a folder"],
    ):
        assert stored(tmp_path, paths) == paths
    for section in (
        {"text": ["claim", "evidence"], "target": ["a", "b"]},
        {"paths": ["a"]},
        {"field": "body"},
    ):
        assert stored(tmp_path, section) == section


def test_lists_of_class_labels_keep_their_names(tmp_path: Path) -> None:
    features = datasets.Features(labels=datasets.List(datasets.ClassLabel(names=["joy", "fear"])))
    dataset = datasets.Dataset.from_dict({"labels": [[1, 0], [], None]}, features)
    assert [row["labels"] for row in rows_in(stored(tmp_path, dataset))] == [["fear", "joy"], [], None]


def test_the_order_of_class_labels_is_passed_on(tmp_path: Path) -> None:
    label = datasets.ClassLabel(names=["World", "Sports"])
    features = datasets.Features(label=label, tags=datasets.List(label))
    dataset = datasets.Dataset.from_dict({"label": [0, 1], "tags": [[1], []]}, features)
    settings = call_of(["train"], None, {"model": "a/b", "data": dataset}, tmp_path).settings
    assert settings[1:] == [{"data.classes": {"label": ["World", "Sports"], "tags": ["World", "Sports"]}}]


def test_labeled_data_beyond_the_limit_of_json_become_csv(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(data, "_MAX_JSON_TABLE_BYTES", 10)
    with open(
        stored(tmp_path, [{"text": "a\nb", "labels": ["x", "ü"]}]), newline="", encoding="utf-8"
    ) as file:
        assert list(csv.reader(file)) == [["text", "labels"], ["a\nb", '["x", "ü"]']]
    assert stored(tmp_path, [{"prompt": [{"role": "user"}], "label": True}]).endswith(".jsonl")


def encoded(image: Any, kind: str) -> bytes:
    file = io.BytesIO()
    image.save(file, kind)
    return file.getvalue()


def images_in(table: str) -> list[Path]:
    return [Path(table).parent / row["image"] for row in rows_in(table) if row["image"] is not None]


def test_images_become_files_that_the_program_decodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    red = Image.new("RGB", (4, 3), (200, 0, 0))
    red.save("red.png")
    cells = [encoded(red, "JPEG"), encoded(red, "BMP"), "red.png", None]
    dataset = datasets.Dataset.from_dict({"image": cells}, datasets.Features(image=datasets.Image()))
    for form in (dataset, dataset.to_iterable_dataset(), dataset.to_pandas()):
        jpeg, bitmap, named = images_in(stored(tmp_path, form, model="a/b"))
        assert (jpeg.suffix, jpeg.read_bytes(), named.read_bytes()) == (".jpg", cells[0], encoded(red, "PNG"))
        assert (Image.open(bitmap).format, Image.open(bitmap).tobytes()) == ("PNG", red.tobytes())
    of_red, of_black = (
        stored(tmp_path, [{"image": each}], model="a/b") for each in (red, red.point(lambda _: 0))
    )
    assert [Image.open(images_in(each)[0]).getpixel((0, 0)) for each in (of_red, of_black)] == [
        (200, 0, 0),
        (0, 0, 0),
    ]
    paths = pd.DataFrame({"image": ["red.png"], "answer": ["red.png"]})
    assert rows_in(stored(tmp_path, paths)) == [{"image": str(tmp_path / "red.png"), "answer": "red.png"}]
    with pytest.raises(HelioError, match="only a pretrained image model"):
        stored(tmp_path, dataset)


def test_one_image_is_in_memory_at_a_time(tmp_path: Path) -> None:
    def rows() -> Iterator[Any]:
        return ({"image": b"\x89PNG" + bytes([i]) * 100_000, "label": i % 2} for i in range(200))

    tracemalloc.start()
    try:
        table = stored(tmp_path, rows(), model="a/b")
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert (len(images_in(table)), peak < 2_000_000) == (200, True)
