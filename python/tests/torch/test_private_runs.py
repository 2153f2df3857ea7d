"""Secure aggregation, site-level DP and Opacus in users' loops, against a real coordinator."""

from __future__ import annotations

import json
import math
import os
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
from safetensors.torch import load_file

import heliotrope
from heliotrope.errors import HelioError
from tests.forks import FORKED_PYTHON
from tests.hosts import HELIOTROPE, MODEL_RUN, NOVEL, ROOT, TEXT_RUN, Host, needs_host
from tests.soak import IS_SOAK, in_soak
from tests.torch.private_site import train_ones
from tests.warm_hosts import warm_hosting

pytestmark = [needs_host, pytest.mark.usefixtures("forked_children")]

SITE = (FORKED_PYTHON, Path(__file__).with_name("private_site.py"))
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


# Each site's change per step and its batch size.
VALUES, BATCHES = (0.01, 0.02, 0.07), (8, 4, 4)


def train_site(host: Host, name: str, value: float, batch: int, **options: Any) -> None:
    """Each step adds `value` to every weight, and ten times as much to the batch norm means."""
    model = torch.nn.Sequential(torch.nn.Linear(4, 4, bias=False), torch.nn.BatchNorm1d(4))
    torch.nn.init.zeros_(model[0].weight)
    optimizer = torch.optim.SGD(model.parameters(), 1.0)
    # A failed test stops the host, and then waits for its sites.
    about = {"name": name, "state": host.folder / name, "tokens": lambda: batch, "reconnect_timeout_s": 60}
    with heliotrope.join(host.link, model, optimizer, **about, **options) as island:
        while not island.should_stop:
            model[0].weight.grad = torch.full((4, 4), -value)
            model[1].running_mean += 10 * value
            optimizer.step()
    assert island.global_step > 0


@pytest.mark.parametrize(
    ("is_masked", "examples", "weights", "notice"),
    [
        (True, (100, 200, 700), (1, 2, 7), "updates are masked; the host sees"),
        *in_soak(
            [
                (False, (100, None, 7_000), (1, 1, 70), "counts as the median site"),
                (True, (100, None, 700), BATCHES, "by the batches that they train on: pass examples="),
                (True, (10, 10, 7_000), (1, 1, 8), "updates are masked"),
                (False, (None, None, None), BATCHES, "by its batches if no site reports a size"),
            ]
        ),
    ],
)
def test_parameters_and_statistics_merge_to_the_mean_weighted_by_examples(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
    is_masked: bool,
    examples: tuple[int | None, ...],
    weights: tuple[int, ...],
    notice: str,
) -> None:
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path / "sites"))
    run = masked_run()
    if not is_masked:
        del run["outer"]["secureAggregation"]
    with ThreadPoolExecutor(3) as pool, warm_hosting(tmp_path, run) as host:
        sites = zip(NAMES, VALUES, BATCHES, examples, strict=True)
        for site in [pool.submit(train_site, host, *each, examples=count) for *each, count in sites]:
            site.result(240)
        assert host.process.wait(120) == 0
    saved = load_file(host.model)
    per_step = sum(weight * value for weight, value in zip(weights, VALUES, strict=True)) / sum(weights)
    assert torch.allclose(saved["0.weight"], torch.tensor(8 * per_step), atol=1e-5)
    assert torch.allclose(saved["1.running_mean"], torch.tensor(80 * per_step), atol=1e-5)
    assert notice in capfd.readouterr().err
    # The three loops share a home folder and name no data, so they count as one data set.
    assert len(ledger(tmp_path / "sites", "plain")) == 1


def test_a_site_that_requires_masks_or_has_a_cap_refuses_a_plain_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path / "home"))
    with warm_hosting(tmp_path, {**MODEL_RUN, "outer": {"innerSteps": 2}}) as host:
        with pytest.raises(HelioError, match="requires secure aggregation, but the run does not use it"):
            train_site(host, "north", 1, 8, require_secure_aggregation=True)
        assert host.count("model received") == 0
        host.command("site", "budget", "--cap", "4")
        with pytest.raises(HelioError, match="The run adds no noise, but this site has a privacy cap"):
            train_site(host, "north", 1, 8)
    assert ledger(tmp_path / "home", "plain") == []


def test_weights_that_were_trained_before_joining_do_not_start_a_masked_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path / "north"))
    model = torch.nn.Linear(2, 2)
    optimizer = torch.optim.Adam(model.parameters())
    model(torch.ones(2)).sum().backward()
    optimizer.step()
    with warm_hosting(tmp_path, masked_run()) as host:
        with pytest.raises(HelioError, match="has already trained them"):
            heliotrope.join(host.link, model, optimizer).__enter__()
        assert host.count("model received") == 0


def test_site_level_noise_and_its_ledger_hold_through_a_crash(
    tmp_path: Path, start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path / "healthy"))
    for name in NAMES[1:]:
        (tmp_path / f"{name}.txt").write_text(name)
    privacy = {"epsilon": 100, "clip": 0.5, "noiseMultiplier": 0.5}
    with (
        ThreadPoolExecutor(2) as pool,
        warm_hosting(tmp_path, masked_run(differentialPrivacy=privacy)) as host,
    ):
        # Each update has the norm 200, and is clipped to 0.005 per weight.
        healthy = [
            pool.submit(
                train_ones, host.link, name=name, state=tmp_path / name, data=tmp_path / f"{name}.txt"
            )
            for name in NAMES[1:]
        ]
        assert start(host, "north", *SITE, "--crash").wait(240) == -9
        before = len(ledger(tmp_path / "north", "round"))
        said = finish(host, start(host, "north", *SITE))
        for site in healthy:
            site.result(240)
    rounds = len(ledger(tmp_path / "north", "round"))
    assert before == 2
    assert rounds >= 4
    assert f"after {rounds} uploads" in said[0]
    assert "learningRate" not in (host.model.parent / "metrics.jsonl").read_text()
    # Four means of three sites, whose sums have noise of z · clip. The bounds are five standard errors.
    weights = load_file(host.model)["0.weight"]
    assert float(weights.std()) == pytest.approx(2 * 0.5 * 0.5 / 3, rel=0.036)
    assert float(weights.mean()) == pytest.approx(4 * 0.005, abs=0.0084)


def test_python_and_full_islands_share_a_masked_run(tmp_path: Path, start: Start) -> None:
    outer = {"strategy": "fedavg", "innerSteps": 10, "secureAggregation": {}}
    outer["weightByExamples"] = True
    run = {**TEXT_RUN, "data": str(NOVEL), "islands": 3, "outer": outer, "stop": {"steps": 30}}
    with warm_hosting(tmp_path, run) as host:
        full = ("join", host.link, "--engine", "embedded", "--threads", "1", "--no-listen", "--name")
        sites = [start(host, name, *HELIOTROPE, *full, name) for name in NAMES[1:]]
        finish(host, start(host, "north", FORKED_PYTHON, "-m", "heliotrope", "join"), *sites)
    # The shards of a whole novel are about equally large, so both kinds of island must count alike.
    records = list(map(json.loads, (host.model.parent / "metrics.jsonl").read_text().splitlines()))
    counts = [record["examples"] for record in records if record["kind"] == "examples"]
    assert counts == pytest.approx([counts[0]] * 3, rel=0.02)
    # Both kinds also report the same learning rate.
    reports = [(record["island"], record["progress"]) for record in records if record["kind"] == "progress"]
    rates = {island: report["learningRate"] for island, report in reports if report["step"] == 20}
    assert rates == pytest.approx(dict.fromkeys(NAMES, rates["north"]))
    # Masks that do not cancel leave the model unchanged.
    losses = json.loads((host.model.parent / "summary.json").read_text())["validationLoss"]
    assert losses["after"] < losses["before"] - 0.05


def start_table_sites(host: Host, start: Start) -> list[subprocess.Popen[str]]:
    """One Python island and two full ones. Site i has 200 people aged 20 i to 20 i + 49, four of each age."""
    sites = []
    for number, name in enumerate(NAMES):
        rows = [f"{20 * number + i % 50},{i % 7},{'high' if i % 7 > 3 else 'low'}" for i in range(200)]
        (table := host.folder / f"{name}.csv").write_text("\n".join(["age,dose,label", *rows]))
        island = (*HELIOTROPE, "join", "--yes") if number else (FORKED_PYTHON, "-m", "heliotrope", "join")
        sites.append(start(host, name, *island, "--data", table, "--threads", "1"))
    return sites


def test_a_python_island_answers_a_federated_query(tmp_path: Path, start: Start) -> None:
    run = {"name": "tested", "analytics": {"columns": {"age": {"range": [0, 120]}}}, "islands": 3}
    with warm_hosting(tmp_path, run) as host:
        finish(host, *start_table_sites(host, start))
    (age,) = json.loads((host.model.parent / "answer.json").read_text())["columns"]
    assert (age["count"]["value"], age["mean"]["value"]) == (600, pytest.approx(44.5, abs=0.01))


def test_a_python_island_trains_on_its_private_table_and_gets_the_model(tmp_path: Path, start: Start) -> None:
    rows = [f"{i},{i % 7},{'high' if i % 7 > 3 else 'low'}" for i in range(0, 90, 3)]
    (tmp_path / "sample.csv").write_text("\n".join(["age,dose,label", *rows]))
    data = {"table": "sample.csv", "target": "label", "private": True}
    run = {"name": "tested", "data": data, "islands": 3}
    with warm_hosting(tmp_path, {**run, "stop": {"steps": 200}}) as host:
        said = finish(host, *start_table_sites(host, start))
    losses = json.loads((host.model.parent / "summary.json").read_text())["validationLoss"]
    assert losses["after"] < losses["before"] / 2
    (saved,) = (tmp_path / "north").rglob("model.safetensors")
    assert saved.read_bytes() == host.model.read_bytes(), said[0]


def test_the_ledger_records_the_steps_of_the_opacus_example(tmp_path: Path, start: Start) -> None:
    accountants = pytest.importorskip("opacus.accountants")
    run = {**masked_run(), "islands": 1, "outer": {"strategy": "fedavg", "innerSteps": 4}}
    with warm_hosting(tmp_path, {**run, "model": {**run["model"], "tokensPerStep": 128}}) as host:
        (said,) = finish(host, start(host, "north", FORKED_PYTHON, EXAMPLES / "dp_sgd.py"))
    assert "0.weight" in load_file(host.model)
    steps = ledger(tmp_path / "north", "steps")
    assert [(each["noise"], each["rate"], each["steps"]) for each in steps] == [(1.5, 0.025, 4)] * 2
    assert ledger(tmp_path / "north", "plain") == []
    accountant = accountants.PRVAccountant()
    accountant.history = [(1.5, 0.025, 8)]
    epsilon = accountant.get_epsilon(1e-5, eps_error=0.001)
    assert f"privacy ledger: at most ε {math.ceil(100 * epsilon) / 100:.2f} per example" in said
    assert "8 steps on 800 " in said
    assert "the size is outside the privacy budget" in said
    assert host.count("north did not report its number of examples") == 1


if IS_SOAK:

    def test_three_sites_fine_tune_resnet18_under_secure_aggregation(tmp_path: Path, start: Start) -> None:
        import timm
        import yaml

        run = {**yaml.safe_load((EXAMPLES / "resnet.yaml").read_text()), "name": "tested"}
        with warm_hosting(tmp_path, run) as host:
            said = finish(host, *(start(host, name, FORKED_PYTHON, EXAMPLES / "resnet.py") for name in NAMES))
        assert not any("clipped" in each for each in said)
        losses = json.loads((host.model.parent / "summary.json").read_text())["validationLoss"]
        assert losses["after"] < losses["before"] / 2
        saved = timm.create_model(f"local-dir:{host.model.parent}", pretrained=True)
        base = timm.create_model("resnet18.a1_in1k", pretrained=True)
        assert not torch.equal(saved.bn1.running_var, base.bn1.running_var)
        assert not torch.equal(saved.conv1.weight, base.conv1.weight)
