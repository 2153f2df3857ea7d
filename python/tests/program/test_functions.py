"""`train`, `serve` and `submit` with the real program."""

import contextlib
import csv
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import heliotrope
from heliotrope.program.progress import Progress
from tests.forks import FORKED_PYTHON
from tests.hosts import HANG_TIMEOUT_S, HELIOTROPE, NOVEL, ROOT, TEXT_RUN, needs_host
from tests.program.tables import random_table
from tests.soak import IS_SOAK, in_soak

pytestmark = needs_host
soak_only = pytest.mark.usefixtures("soak")

PARAGRAPHS = [{"text": text} for text in NOVEL.read_text("utf-8")[:60_000].split("\n\n") if text.strip()]
SMALL_RUN = {**TEXT_RUN, "data": PARAGRAPHS, "tokenizer": {"vocabularySize": 300}, "stop": {"steps": 20}}


@pytest.fixture(params=["soak"])
def soak() -> None:
    if not IS_SOAK:
        pytest.skip("runs in the soak")


@pytest.fixture(autouse=True)
def in_own_folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HELIOTROPE_COMMAND", " ".join(HELIOTROPE))
    monkeypatch.setenv("HELIOTROPE_PYTHON", "")
    monkeypatch.setenv("PYTHONPATH", str(ROOT / "python/src"))


def other_processes() -> list[str]:
    """The command lines of the processes that run in this test's folder."""
    found = []
    for folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if int(folder.name) != os.getpid() and (folder / "cwd").readlink() == Path.cwd():
                found.append((folder / "cmdline").read_text())
    return found


def until(condition: Callable[[], object]) -> None:
    end_s = time.monotonic() + HANG_TIMEOUT_S
    while not condition():
        assert time.monotonic() < end_s
        time.sleep(0.1)


@pytest.mark.parametrize("resumes", [False, *in_soak([True])])
def test_an_interrupt_stops_training_with_a_checkpoint(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], resumes: bool
) -> None:
    fractions = []

    def interrupt_once(_: Progress, fraction: float, text: str) -> None:
        if fraction > 0 and not any(fractions):
            os.kill(os.getpid(), signal.SIGINT)
        fractions.append(fraction)

    with monkeypatch.context() as patch:
        patch.setattr(Progress, "show", interrupt_once)
        with pytest.raises(KeyboardInterrupt) as raised:
            heliotrope.train(SMALL_RUN, stop={"steps": 1_000_000})
    folder = Path("runs/tested").absolute()
    assert raised.value.__notes__ == [f"To resume: heliotrope.train(resume={str(folder)!r})"]
    assert "To resume: heliotrope.train(resume='tested')" in capsys.readouterr().err
    assert other_processes() == []

    stopped = json.loads((folder / "summary.json").read_text())
    kept_steps = stopped.get("checkpointStep", stopped["steps"])
    assert (stopped["status"], kept_steps > 0) == ("interrupted", True)
    if not resumes:
        return
    steps = kept_steps + 20
    (folder / "run.yaml").write_text(
        (folder / "run.yaml").read_text().replace("steps: 1000000", f"steps: {steps}")
    )
    result = heliotrope.train(resume="tested")
    assert (result.summary["steps"], result.summary["startedAt"]) == (steps, stopped["startedAt"])
    assert (Path(result), str(result)) == (folder, str(folder))


def test_a_finished_run_resumes_with_more_steps_or_epochs() -> None:
    small = {**SMALL_RUN, "islands": 1, "sample": {"tokens": 1}}
    del small["stop"]
    data, text = Path("text.txt"), NOVEL.read_text("utf-8")[:60_000]
    data.write_text(text)
    small["data"] = str(data)
    first = heliotrope.train(small, max_steps=15, logging_steps=7)
    stored = (first.folder / "run.yaml").read_text()
    data.write_text(text.upper())
    with pytest.raises(heliotrope.HelioError, match="changed"):
        heliotrope.train(small, max_steps=25, resume_from_checkpoint=True)
    assert (first.folder / "run.yaml").read_text() == stored
    data.write_text(text)
    assert {7, 14} <= {each["step"] for each in first.state.log_history if "loss" in each}
    with pytest.raises(heliotrope.HelioError, match=r"for 15 steps.*Remove `resume_from_checkpoint=`"):
        heliotrope.train(small, max_steps=9, resume_from_checkpoint=True)
    with pytest.raises(heliotrope.HelioError, match=r"^max_steps is -5: .* in /.*run\.schema\.json"):
        heliotrope.train(small, max_steps=-5)
    longer = heliotrope.train(small, max_steps=25, resume_from_checkpoint=True).summary
    assert (longer["steps"], longer["startedAt"]) == (25, first.summary["startedAt"])
    epochs = 2 * longer["work"]["epochs"]
    last = heliotrope.train(small, num_train_epochs=epochs, resume_from_checkpoint=True).summary
    assert (last["steps"], last["startedAt"]) == (pytest.approx(50, abs=2), longer["startedAt"])


def test_a_table_in_memory_trains_the_tokens_of_its_file() -> None:
    """test_records.py shows that every form in memory is stored alike."""
    pandas = pytest.importorskip("pandas")
    rows = [row for seed in range(12) for row in random_table(seed, kinds=("whole", "fraction"))]
    with open("table.csv", "w", newline="", encoding="utf-8") as file:
        csv.writer(file).writerows([rows[0].keys(), *(row.values() for row in rows)])
    frame = pandas.read_csv("table.csv", dtype={"answer": "float32"})
    small = {**SMALL_RUN, "stop": {"steps": 1}, "sample": {"tokens": 1}}
    del small["data"]
    of_file, of_frame = (
        heliotrope.train(small, train_dataset=data, eval_dataset=data).summary
        for data in ("table.csv", frame)
    )
    assert (of_frame["validationLoss"], of_frame["tokens"]) == (of_file["validationLoss"], of_file["tokens"])


@pytest.fixture(scope="module")
def checkpoints(tmp_path_factory: pytest.TempPathFactory) -> Path:
    pytest.importorskip("datasets")
    folder = tmp_path_factory.mktemp("checkpoints")
    subprocess.check_call([FORKED_PYTHON, ROOT / "test/pytorch/classifier_checkpoints.py", folder])
    return folder


@pytest.fixture
def with_pytorch(monkeypatch: pytest.MonkeyPatch, in_own_folder: None) -> None:
    monkeypatch.setenv("HELIOTROPE_PYTHON", FORKED_PYTHON)


# Prints its address, and at the end of its input what it has received.
MOCK_HUB = """
const { endpoint, hub, server } = await import(process.argv[1]);
server.listen(0, '127.0.0.1', () => console.log(endpoint()));
process.stdin.resume().on('end', () => {
  console.log(JSON.stringify([hub.visibility, [...hub.files.keys()]]));
  server.close();
});"""


@pytest.mark.usefixtures("with_pytorch")
def test_a_script_for_trainer_gives_a_classifier(checkpoints: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from datasets import Dataset
    from peft import LoraConfig
    from transformers import TrainingArguments, pipeline

    reviews = Dataset.from_csv(str(checkpoints / "reviews.csv"), cache_dir="cache").class_encode_column(
        "label"
    )
    result = heliotrope.train(
        model=checkpoints / "bert",
        train_dataset=reviews.select(range(120))
        .add_item({"text": "the film", "label": -1})
        .cast(reviews.features),
        eval_dataset=reviews.select(range(120, 150)),
        args=TrainingArguments("out", learning_rate=0.01, max_steps=100, use_cpu=True),
        peft_config=LoraConfig(r=4, lora_alpha=12, task_type="SEQ_CLS"),
    )
    stored = (result.folder / "run.yaml").read_text()
    assert all(line in stored for line in (" rate: 0.01\n", "rank: 4\n", "alpha: 12\n", "steps: 100\n"))
    texts = ["the film was great", "awful", "the book is okay"]
    ours, theirs = result.predict(texts), pipeline("text-classification", model="out")(texts)
    assert [row["prediction"] for row in ours] == [row["label"] for row in theirs] == ["good", "bad", "mixed"]
    assert ours[0]["probabilities"]["good"] == pytest.approx(theirs[0]["score"], abs=1e-4)
    saved = {file.name for file in Path("out").iterdir()}
    assert saved == {"config.json", "model.safetensors", "tokenizer.json", "tokenizer_config.json"}

    command = [
        *HELIOTROPE[:2],
        "--input-type=module",
        "-e",
        MOCK_HUB,
        (ROOT / "test/data/hub/upload-hub.ts").as_uri(),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as hub:
        endpoint = hub.stdout.readline().strip()
        assert endpoint.startswith("http://127.0.0.1:")
        monkeypatch.setenv("HF_ENDPOINT", endpoint)
        monkeypatch.delenv("HF_HUB_OFFLINE", raising=False)
        assert result.push_to_hub("ada/tiny", token="hf_right") == f"{endpoint}/ada/tiny"
        visibility, files = json.loads(hub.communicate()[0])
    assert (visibility, set(files)) == ("private", {*saved, "README.md"})


@soak_only
@pytest.mark.usefixtures("with_pytorch")
def test_pairs_with_lists_of_labels_train_from_a_frame(checkpoints: Path) -> None:
    import pandas as pd

    words = ["great", "awful", "okay"]
    rows = [{"premise": a, "hypothesis": b, "labels": sorted({a, b})} for a in words for b in words]
    frame = pd.DataFrame(rows * 10)
    result = heliotrope.train(
        model=checkpoints / "bert", data=frame, eval_dataset=rows, lr=0.01, max_steps=80
    )
    assert [row["prediction"] for row in result.predict(frame[:9])] == [row["labels"] for row in rows]
    assert result.predict([("great", "okay")])[0]["prediction"] == ["great", "okay"]


@soak_only
@pytest.mark.usefixtures("with_pytorch")
def test_an_image_column_trains_and_resumes(checkpoints: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    from datasets import ClassLabel, Dataset, Features, Image

    files = sorted((checkpoints / "photos").glob("*/*.png"))
    names = [file.parent.name for file in files]
    features = Features(image=Image(), label=ClassLabel(names=["red", "blue", "green"]))
    photos = Dataset.from_dict({"image": [file.read_bytes() for file in files], "label": names}, features)
    keys = {"model": checkpoints / "vit", "data": photos, "eval_dataset": photos.select(range(0, 72, 6))}
    keys |= {"max_steps": 150, "outer": {"innerSteps": 5}, "lr": 0.005}
    with pytest.raises(heliotrope.HelioError, match="No interrupted run"):
        heliotrope.train(**keys, resume=True)
    fractions = []

    def interrupt_once(_: Progress, fraction: float, text: str) -> None:
        if fraction and not any(fractions):
            os.kill(os.getpid(), signal.SIGINT)
        fractions.append(fraction)

    with monkeypatch.context() as patch:
        patch.setattr(Progress, "show", interrupt_once)
        with pytest.raises(KeyboardInterrupt):
            heliotrope.train(**keys)
    stopped = json.loads(Path("runs/dataset/summary.json").read_text())
    result = heliotrope.train(**keys, resume_from_checkpoint=True)
    assert (stopped["status"], result.summary["startedAt"]) == ("interrupted", stopped["startedAt"])
    assert [row["prediction"] for row in result.predict(photos)] == names
    assert [row["prediction"] for row in result.predict([photos[70]["image"], files[0]])] == ["red", "blue"]

    of_folders = heliotrope.train(model=result, data=checkpoints / "photos", max_steps=20)
    assert [row["prediction"] for row in of_folders.predict(photos)] == names


def test_a_host_is_found_again_and_its_errors_are_exceptions() -> None:
    settings = {"name": "hosted", "model": {"architecture": "external"}, "stop": {"steps": 10}}
    with heliotrope.serve(settings, port=0, options={"no_lan": True}) as host:
        assert host.invitation.startswith("http://127.0.0.1:")
        assert heliotrope.serve(settings, port=0, options={"no_lan": True}) is host
        with pytest.raises(heliotrope.HelioError, match=r"^stop\.stepz: unknown key") as raised:
            heliotrope.serve(settings, stop={"stepz": 3})
        assert (raised.value.code, raised.value.exit_status) == ("HELIO-1001", 2)
        assert "steps" in raised.value.remedy
        with pytest.raises(heliotrope.HelioError, match=r"^option `port=` argument '70000' is invalid"):
            heliotrope.serve(settings, port=70_000)
    assert other_processes() == []


@soak_only
def test_a_result_keeps_its_model_when_the_call_is_repeated(capsys: pytest.CaptureFixture[str]) -> None:
    from transformers import AutoModelForCausalLM, AutoTokenizer

    first = heliotrope.train(SMALL_RUN)
    weights = (first.folder / "model.safetensors").read_bytes()
    assert "step 20 of 20" in capsys.readouterr().err
    adapted = heliotrope.train(name="adapted", model=first, data=PARAGRAPHS, stop={"steps": 3})
    assert (adapted.export("peft", "adapter") / "adapter_model.safetensors").exists()
    for result in (first, adapted):
        ids = AutoTokenizer.from_pretrained(result)("Anne", return_tensors="pt").input_ids
        assert AutoModelForCausalLM.from_pretrained(result)(ids).logits.isfinite().all()
    second = heliotrope.train(SMALL_RUN, seed=7)
    assert (second.folder.name, first.folder.name) == ("tested", "tested-1")
    assert (first.folder / "model.safetensors").read_bytes() == weights


@soak_only
def test_a_table_trains_from_rows_and_from_a_dataset() -> None:
    from datasets import Dataset

    rows = [{"x": round(i * 0.017 + 1, 3), "y": "low" if i < 100 else "high"} for i in range(200)]
    for table in (rows, Dataset.from_list(rows)):
        assert (
            heliotrope.train(data={"table": table, "target": "y"}, islands=1).summary["accuracy"]["after"]
            > 0.9
        )


@soak_only
def test_a_killed_python_leaves_a_checkpoint_and_no_process() -> None:
    settings = {**TEXT_RUN, "data": str(NOVEL), "stop": {"steps": 1_000_000}}
    script = f"import heliotrope; heliotrope.train({settings!r})"
    with subprocess.Popen([sys.executable, "-c", script], stderr=subprocess.PIPE, text=True) as python:
        next(line for line in python.stderr if re.search(r"step \d+ of", line))
        python.kill()
    until(lambda: not other_processes())
    assert json.loads(Path("runs/tested/summary.json").read_text())["status"] == "interrupted"


@contextlib.contextmanager
def started(*arguments: str, **environment: str) -> Iterator[Any]:
    env = {**os.environ, **environment}
    with subprocess.Popen([*HELIOTROPE, *arguments], env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.terminate()


def link_from(*arguments: str) -> str:
    return re.search(r"https?://[^\s']+", subprocess.check_output([*HELIOTROPE, *arguments], text=True))[0]


@soak_only
def test_a_stopped_host_resumes_and_returns_its_model() -> None:
    heliotrope.serve(SMALL_RUN, port=0, options={"no_lan": True}).stop()
    with (
        heliotrope.serve(resume="tested", options={"no_lan": True}) as host,
        started("join", host.invitation),
    ):
        result = host.wait()
    assert (result.summary["steps"], (result.folder / "model.safetensors").exists()) == (20, True)


@soak_only
def test_a_job_on_a_community_server_is_downloaded(tmp_path: Path) -> None:
    from transformers import AutoModelForCausalLM

    on_server = ("--runs", "server")
    with started("community", "serve", "--providers", "approved", "--port", "0", *on_server) as server:
        server.stdout.readline()
        machine = link_from("community", "machines", "invite", "attic", *on_server)
        tenant = link_from("community", "invite", "alice", "--credits", "10", *on_server)
        subprocess.check_call([*HELIOTROPE, "login", tenant])
        offer = ("--market", machine, "--price", "1", "--threads", "1", "--engine", "embedded")
        location = {"latitudeDeg": 48, "longitudeDeg": 7.85, "timeZone": "Europe/Berlin"}
        Path("home/site").mkdir(parents=True)
        Path("home/site/site.yaml").write_text(
            json.dumps({"location": location, "policy": {"mode": "always"}})
        )
        with started("provide", *offer, HELIOTROPE_HOME=str(tmp_path / "home")) as provider:
            with pytest.raises(heliotrope.HelioError, match="you have 10") as raised:
                heliotrope.submit(SMALL_RUN, budget=11)
            assert raised.value.code == "HELIO-7003"
            job = heliotrope.submit(SMALL_RUN, budget=5)
            assert provider.poll() is None
            result = job.wait()
        assert result.summary["state"] == "succeeded"
        assert AutoModelForCausalLM.from_pretrained(result).config.hidden_size == TEXT_RUN["model"]["width"]
        assert heliotrope.Job(job.id).wait().folder == result.folder
        cancelled = heliotrope.submit(SMALL_RUN, budget=1)
        cancelled.cancel()
        with pytest.raises(heliotrope.HelioError):
            cancelled.wait()
        assert cancelled.status()["state"] == "cancelled"


@soak_only
def test_a_run_on_a_host_of_many_runs_is_awaited() -> None:
    with started("serve", "--port", "0", "--data-root", str(NOVEL.parent)) as server:
        server.stdout.readline()
        job = heliotrope.submit(SMALL_RUN, data=NOVEL)
        with started("join", job.invitation):
            assert job.wait().folder == Path("runs/tested").absolute()
        shutil.copytree(job.wait(out="first"), "runs/tested/earlier-model")
        shutil.copy("runs/tested/run.yaml", "runs/tested/earlier-model")
        assert (job.wait(out="second").folder / "earlier-model/model.safetensors").exists()
