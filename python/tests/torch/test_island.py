"""A user's training loop against a real coordinator."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
from safetensors.torch import load_file

from tests.forks import FORKED_PYTHON, REAL_PYTHON, fork_of
from tests.hosts import HANG_TIMEOUT_S, HELIOTROPE, MODEL_RUN, ROOT, TEXT_RUN, Host, hosting, needs_host
from tests.slow_link import slow_link
from tests.soak import in_soak
from tests.warm_hosts import warm_hosting

LOOP = Path(__file__).with_name("loop.py")
TORCHRUN = (FORKED_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "2")


_started: list[subprocess.Popen[str]] = []


@pytest.fixture(autouse=True)
def nothing_left() -> Iterator[None]:
    yield
    while _started:
        process = _started.pop()
        if process.poll() is None:
            # torchrun also terminates its ranks.
            process.terminate()
        if not process.stdout.closed:
            print(process.communicate(timeout=40)[0])


def start(host: Host, *command: str | Path, name: str = "studio") -> subprocess.Popen[str]:
    process = subprocess.Popen(
        command,
        env={
            **os.environ,
            "HELIOTROPE_INVITATION": host.link,
            "HELIOTROPE_HOME": str(host.folder / "home"),
            "HELIOTROPE_NAME": name,
            "HELIOTROPE_COMMAND": " ".join(HELIOTROPE),
            "OMP_NUM_THREADS": "1",
            "PYTHONPATH": str(ROOT / "python/src"),
            # Restarted ranks must not read the addresses of the previous ones.
            "TORCH_DISABLE_SHARE_RDZV_TCP_STORE": "1",
        },
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )
    _started.append(process)
    return process


def ended(process: subprocess.Popen[str]) -> str:
    try:
        said, _ = process.communicate(timeout=HANG_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.terminate()
        said, _ = process.communicate(timeout=40)
        raise AssertionError(f"it did not end:\n{said}") from None
    return said


def require_models_equal(trained: Path, host: Host) -> None:
    """The user's final model must equal the run's."""
    own, run = torch.load(trained, weights_only=True), load_file(host.final_model())
    assert own.keys() == run.keys()
    for name, tensor in run.items():
        torch.testing.assert_close(own[name], tensor.float(), rtol=0, atol=0)


@needs_host
def test_resumes_from_the_users_checkpoint_and_finishes_the_run(tmp_path: Path) -> None:
    state, out = tmp_path / "state.pt", tmp_path / "out.pt"
    with warm_hosting(tmp_path) as host:
        first = ended(start(host, FORKED_PYTHON, LOOP, "--state", state, "--stop-at", "25"))
        kept = re.search(r"saved at 25 with (\S+)", first)
        assert kept is not None, first
        second = ended(start(host, FORKED_PYTHON, LOOP, "--state", state, "--out", out))
        # The run did not advance meanwhile, so the local parameters are restored exactly.
        assert f"begins at 25 with {kept[1]}" in second, second
        assert "finished after step 60" in second, second
        host.until("finished: validation loss")
        require_models_equal(out, host)


@needs_host
def test_a_sharded_island_survives_the_kill_of_each_process(tmp_path: Path) -> None:
    out = tmp_path / "out.pt"
    outer = {**TEXT_RUN["outer"], "upCodec": "f32"}
    run = {**TEXT_RUN, "outer": outer, "stop": {"steps": 150}}
    with warm_hosting(tmp_path, run) as host, slow_link(host.port, 400_000) as proxy:
        host.link = host.link.replace(f":{host.port}", f":{proxy.port}")
        island = start(host, *TORCHRUN, "--max-restarts", "3", LOOP, "--out", out)
        for killed in (
            lambda: processes(LOOP.name, island.pid)[-1],
            lambda: processes("join --loop", processes(LOOP.name, island.pid)[0])[0],
            *in_soak([lambda: processes(LOOP.name, island.pid)[0]]),
        ):
            gone = host.count("is gone")
            proxy.until_transfer()
            os.kill(killed(), signal.SIGKILL)
            host.until("is gone", before=gone)
        said = ended(island)
        assert said.count("finished after step") == 2, said
        host.until("finished: validation loss")
        require_models_equal(out, host)


@needs_host
def test_no_process_remains_after_a_kill_while_the_host_is_down(tmp_path: Path) -> None:
    with hosting(tmp_path, {**TEXT_RUN, "stop": {"steps": 100_000}}) as host:
        island = start(host, FORKED_PYTHON, LOOP)
        host.until("· validation loss")
        exchange = processes("join --loop", island.pid)[0]
        host.process.kill()
        # By now the island has used up its steps and waits for the host.
        time.sleep(8)
        island.kill()
        end_s = time.monotonic() + 20
        while Path(f"/proc/{exchange}").exists() and time.monotonic() < end_s:
            time.sleep(0.1)
        assert not Path(f"/proc/{exchange}").exists()


@needs_host
def test_uploads_its_model_to_a_run_that_has_none(tmp_path: Path) -> None:
    out = tmp_path / "out.pt"
    with warm_hosting(tmp_path, MODEL_RUN) as host:
        ours = ended(start(host, FORKED_PYTHON, "-m", "heliotrope", "join", name="ours"))
        assert "error HELIO-4006: This run trains a user-defined model" in ours
        said = ended(start(host, *TORCHRUN, LOOP, "--out", out))
        assert "the run has started with this island's model" in said
        assert said.count("finished after step 40") == 2, said
        host.until("finished: validation loss")
        require_models_equal(out, host)
    records = map(json.loads, (host.model.parent / "metrics.jsonl").read_text().splitlines())
    reports = [record["progress"] for record in records if record["kind"] == "progress"]
    # The loop passes no learning rate: it is that of its optimizer.
    assert {report["learningRate"] for report in reports if report["tokens"] > 0} == {3e-3}


@needs_host
def test_leaves_when_the_training_loop_stalls(tmp_path: Path) -> None:
    with warm_hosting(tmp_path) as host:
        island = start(host, FORKED_PYTHON, LOOP, "--stuck-at", "15", "--step-timeout", "3")
        host.until("one of its processes hung")
        said = ended(island)
        assert "error HELIO-5001: The training loop has taken no step" in said
        assert island.returncode == 1


@needs_host
def test_leaves_gracefully_when_interrupted(tmp_path: Path) -> None:
    with warm_hosting(tmp_path, {**TEXT_RUN, "stop": {"steps": 5_000}}) as host:
        island = start(host, REAL_PYTHON, LOOP)
        host.until("· validation loss")
        os.killpg(island.pid, signal.SIGINT)
        said = ended(island)
        assert island.returncode != 0, said
        host.until("stopped by its owner")


RESTS = """
import os, time, torch, heliotrope
model = torch.nn.Linear(4, 4)
optimizer = torch.optim.SGD(model.parameters(), 0.1)
with heliotrope.join(None, model, optimizer, state=os.environ["HELIOTROPE_HOME"], step_timeout_s=2):
    for _ in range(5):
        model(torch.ones(2, 4)).sum().backward()
        optimizer.step()
    time.sleep(8)
print("goes on")
"""


@needs_host
def test_an_unreported_error_is_raised_on_exit(tmp_path: Path) -> None:
    with warm_hosting(tmp_path, MODEL_RUN) as host:
        island = start(host, FORKED_PYTHON, "-c", RESTS)
        said = ended(island)
        assert "error HELIO-5001: The training loop has taken no step" in said
        assert (island.returncode, "goes on" in said) == (1, False)


@needs_host
def test_follows_the_energy_policy_and_reports_energy_use(tmp_path: Path) -> None:
    site = tmp_path / "site.yaml"
    site.write_text(
        "location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: Europe/Berlin }\n"
        "policy: { mode: always }\nmachine: { idleW: 20, trainW: 200 }\n"
    )
    with warm_hosting(tmp_path, {**TEXT_RUN, "stop": {"steps": 100_000}}) as host:
        join = ("-m", "heliotrope", "join", "--site", site, "--state", tmp_path / "home")
        island = start(host, FORKED_PYTHON, *join)
        host.until("validation loss", before=2)
        host.command("pause")
        assert "Paused by you" in host.until("studio is away")
        host.command("resume")
        host.until("studio is training: resumed by its owner's policy")
        host.until("validation loss", before=host.count("validation loss"))
        host.command("runs", "stop", "tested")
        assert "the run is over for this island: interrupted" in ended(island)
        host.process.wait(HANG_TIMEOUT_S)
    summary = json.loads((host.model.parent / "summary.json").read_text())
    assert summary["energy"]["withBooks"] == 1
    # The site's energy log has 200 W during steps. The host's own estimate would be 10 W per core.
    (studio,) = summary["islandDetails"]
    assert studio["computeS"] > 0
    assert studio["energy"]["totalWh"] > 100 * studio["computeS"] / 3600


def processes(name: str, parent: int) -> list[int]:
    """Child processes whose command contains `name`, oldest first."""
    found = subprocess.run(
        ["pgrep", "-P", str(fork_of(parent)), "-f", name], capture_output=True, text=True, check=True
    )
    return [int(each) for each in found.stdout.split()]
