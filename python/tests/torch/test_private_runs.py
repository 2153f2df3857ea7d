"""Secure aggregation, site-level DP and Opacus in users' loops, against a real coordinator."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
from safetensors.torch import load_file

from tests.hosts import HELIOTROPE, ROOT, TEXT_RUN, Host, hosting, needs_host
from tests.soak import IS_SOAK

pytestmark = needs_host

SITE = (sys.executable, Path(__file__).with_name("private_site.py"))
EXAMPLES = ROOT / "examples/pytorch"
NAMES = ("north", "west", "east")
Start = Callable[..., subprocess.Popen[str]]


def masked_run(**outer: Any) -> dict[str, Any]:
    return {
        "name": "tested",
        "model": {"architecture": "external", "unit": "examples", "tokensPerStep": 8},
        "islands": 3,
        "outer": {"strategy": "fedavg", "innerSteps": 2, "secureAggregation": {}, **outer},
        "stop": {"steps": 8},
    }


@pytest.fixture
def start() -> Iterator[Start]:
    """Starts a site with its own key and ledger."""
    started: list[subprocess.Popen[str]] = []

    def start(host: Host, name: str, *command: str | Path) -> subprocess.Popen[str]:
        environment = {
            **os.environ,
            "HELIOTROPE_INVITATION": host.link,
            "HELIOTROPE_HOME": str(host.folder / name),
            "HELIOTROPE_NAME": name,
            "OMP_NUM_THREADS": "1",
            "PYTHONPATH": str(ROOT / "python/src"),
        }
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        started.append(
            subprocess.Popen(command, env=environment, text=True, start_new_session=True, **output)
        )
        return started[-1]

    yield start
    for process in started:
        process.kill()
        if not process.stdout.closed:
            print(process.communicate()[0])


def finish(host: Host, *sites: subprocess.Popen[str]) -> list[str]:
    try:
        said = [site.communicate(timeout=900 if IS_SOAK else 240)[0] for site in sites]
    finally:
        print("".join(host.said))
    print(*said)
    assert [site.returncode for site in sites] == [0] * len(sites)
    assert host.process.wait(120) == 0
    return said


def ledger(folder: Path, kind: str) -> list[dict[str, Any]]:
    entries = map(json.loads, (folder / "privacy/ledger.jsonl").read_text().splitlines())
    return [entry for entry in entries if entry["kind"] == kind]


def test_masked_parameters_and_statistics_merge_to_the_weighted_mean(tmp_path: Path, start: Start) -> None:
    with hosting(tmp_path, masked_run()) as host:
        work = zip(NAMES, ("0.01", "0.02", "0.07"), ("8", "4", "4"), strict=True)
        said = finish(host, *(start(host, name, *SITE, value, rows) for name, value, rows in work))
    saved, per_step = load_file(host.model), (8 * 0.01 + 4 * 0.02 + 4 * 0.07) / 16
    assert torch.allclose(saved["0.weight"], torch.tensor(8 * per_step), atol=1e-5)
    assert torch.allclose(saved["1.running_mean"], torch.tensor(80 * per_step), atol=1e-5)
    assert all("updates are masked; the host sees" in each for each in said)
    assert len(ledger(tmp_path / "north", "plain")) == 1


def test_site_level_noise_and_its_ledger_hold_through_a_crash(tmp_path: Path, start: Start) -> None:
    privacy = {"epsilon": 100, "clip": 0.5, "noiseMultiplier": 0.5}
    with hosting(tmp_path, masked_run(differentialPrivacy=privacy)) as host:
        # Each update has the norm 200, and is clipped to 0.005 per weight.
        site = (*SITE, "1", "8", "--noisy")
        healthy = [start(host, name, *site) for name in NAMES[1:]]
        assert start(host, "north", *site, "--crash").wait(240) == -9
        before = len(ledger(tmp_path / "north", "round"))
        said = finish(host, start(host, "north", *site), *healthy)
    rounds = len(ledger(tmp_path / "north", "round"))
    assert before == 2
    assert rounds >= 4
    assert f"after {rounds} uploads" in said[0]
    # Four means of three sites, whose sums have noise of z · clip. The bounds are five standard errors.
    weights = load_file(host.model)["0.weight"]
    assert float(weights.std()) == pytest.approx(2 * 0.5 * 0.5 / 3, rel=0.036)
    assert float(weights.mean()) == pytest.approx(4 * 0.005, abs=0.0084)


def test_python_and_full_islands_share_a_masked_run(tmp_path: Path, start: Start) -> None:
    outer = {"strategy": "fedavg", "innerSteps": 10, "secureAggregation": {}}
    with hosting(tmp_path, {**TEXT_RUN, "islands": 3, "outer": outer, "stop": {"steps": 30}}) as host:
        full = ("join", host.link, "--engine", "embedded", "--threads", "1", "--no-listen", "--name")
        sites = [start(host, name, *HELIOTROPE, *full, name) for name in NAMES[1:]]
        finish(host, start(host, "north", sys.executable, "-m", "heliotrope", "join"), *sites)
    # Masks that do not cancel leave the model unchanged.
    losses = json.loads((host.model.parent / "summary.json").read_text())["validationLoss"]
    assert losses["after"] < losses["before"] - 0.05


def test_the_ledger_records_the_steps_of_the_opacus_example(tmp_path: Path, start: Start) -> None:
    accountants = pytest.importorskip("opacus.accountants")
    run = {**masked_run(), "islands": 1, "outer": {"strategy": "fedavg", "innerSteps": 4}}
    with hosting(tmp_path, {**run, "model": {**run["model"], "tokensPerStep": 128}}) as host:
        (said,) = finish(host, start(host, "north", sys.executable, EXAMPLES / "dp_sgd.py"))
    assert "0.weight" in load_file(host.model)
    steps = ledger(tmp_path / "north", "steps")
    assert [(each["noise"], each["rate"], each["steps"]) for each in steps] == [(1.5, 0.025, 4)] * 2
    assert ledger(tmp_path / "north", "plain") == []
    accountant = accountants.RDPAccountant()
    accountant.history = [(1.5, 0.025, 8)]
    epsilon = accountant.get_epsilon(1e-5, alphas=list(range(2, 64)))
    assert f"privacy ledger: ε {epsilon:.2f} per example" in said
    assert "8 steps on 800 " in said


if IS_SOAK:

    def test_three_sites_fine_tune_resnet18_under_secure_aggregation(tmp_path: Path, start: Start) -> None:
        import timm
        import yaml

        run = {**yaml.safe_load((EXAMPLES / "resnet.yaml").read_text()), "name": "tested"}
        with hosting(tmp_path, run) as host:
            said = finish(
                host, *(start(host, name, sys.executable, EXAMPLES / "resnet.py") for name in NAMES)
            )
        assert not any("clipped" in each for each in said)
        losses = json.loads((host.model.parent / "summary.json").read_text())["validationLoss"]
        assert losses["after"] < losses["before"] / 2
        saved = timm.create_model(f"local-dir:{host.model.parent}", pretrained=True)
        base = timm.create_model("resnet18.a1_in1k", pretrained=True)
        assert not torch.equal(saved.bn1.running_var, base.bn1.running_var)
        assert not torch.equal(saved.conv1.weight, base.conv1.weight)
