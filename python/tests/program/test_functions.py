"""`train`, `serve` and `submit` with the real program."""

import contextlib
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
from tests.hosts import HANG_TIMEOUT_S, HELIOTROPE, NOVEL, ROOT, TEXT_RUN, needs_host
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
    monkeypatch: pytest.MonkeyPatch, resumes: bool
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
