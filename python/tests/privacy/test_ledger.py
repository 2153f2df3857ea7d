"""The privacy ledger of a Python site, and its agreement with `heliotrope site budget`."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

import pytest

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options
from heliotrope.island.disclosure import Disclosure
from heliotrope.privacy.accountant import NoisySteps, epsilon_of_rounds
from heliotrope.privacy.data_sets import UNNAMED, identify_data
from heliotrope.privacy.fixed_point import SiteNoise
from heliotrope.privacy.ledger import PrivacyLedger
from heliotrope.privacy.ledger_file import LedgerFile, earlier_epsilon_in
from tests.hosts import HELIOTROPE, needs_host

# Allows three rounds.
RULE = SiteNoise(epsilon_of_rounds(10, 1e-5, 3), 1e-5, clip=1, noise=10)


def refusal(call: Any, *arguments: Any) -> str:
    with pytest.raises(HelioError) as raised:
        call(*arguments)
    return f"{raised.value.code} {raised.value}"


def set_cap(folder: Path, epsilon: float | None, at_s: float, data: str | None = None) -> None:
    file = LedgerFile(folder)
    with file.locked():
        file.append(
            [{"kind": "cap", "id": str(at_s), "atS": at_s, "data": data, "epsilon": epsilon, "delta": 1e-5}]
        )


@needs_host
def test_site_budget_shows_the_total_of_a_python_site_and_caps_a_copy_of_its_data(tmp_path: Path) -> None:
    rows = [f"{i % 70},{i / 7:.3f}" for i in range(3_000)]
    (tmp_path / "records.csv").write_text("\n".join(["age,dose", *rows]))
    (tmp_path / "copy.csv").write_text("\n".join(["age,dose", *sorted(rows[:2_000])]))
    data = identify_data(tmp_path / "records.csv")
    ledger = PrivacyLedger([tmp_path / "privacy"], "run", "key", data)
    ledger.release(1, RULE, None)
    ledger.release(2, RULE, [NoisySteps(2, 0.01, 30)])
    command = [*HELIOTROPE, "site", "budget", "--data", "copy.csv", "--cap", "1", "--json"]
    environment = {**os.environ, "HELIOTROPE_HOME": str(tmp_path)}
    (shown,) = json.loads(subprocess.check_output(command, cwd=tmp_path, env=environment))["dataSets"]
    assert [(run["rounds"], run["steps"]) for run in shown["runs"]] == [(2, 30)]
    assert shown["epsilon"] == pytest.approx(ledger.epsilon_per_example(1e-5), rel=0.01)
    # The cap also holds for a process that is already running. The error, seen by the host, has no total.
    before = (tmp_path / "privacy/ledger.jsonl").read_bytes()
    assert "HELIO-4012 Further updates cost ε 0.80 " in refusal(ledger.release, 3, RULE, None)
    assert "adds no noise" in refusal(ledger.release, 3, None, None)
    assert (tmp_path / "privacy/ledger.jsonl").read_bytes() == before
    assert "Pass data=" in refusal(PrivacyLedger, [tmp_path / "privacy"], "run", "key", UNNAMED)


def test_the_budget_of_a_run_holds_through_other_keys_and_state_folders(tmp_path: Path) -> None:
    def restarted(key: str) -> PrivacyLedger:
        return PrivacyLedger([tmp_path / "home", tmp_path / key], "run", key, UNNAMED)

    # The same round of the same key counts once.
    for key, round in [("a", 1), ("a", 1), ("a", 2), ("b", 1)]:
        restarted(key).release(round, RULE, None)
    assert "HELIO-4012 Update 4 would exceed" in refusal(restarted("c").release, 1, RULE, None)
    assert len(PrivacyLedger([tmp_path / "a"], "run", "a", UNNAMED).rounds) == 2


def test_a_run_that_cannot_finish_within_a_cap_is_refused_before_it_spends_anything(tmp_path: Path) -> None:
    set_cap(tmp_path, 1.3, 1)
    ledger = PrivacyLedger([tmp_path], "run", "key", UNNAMED)
    ledger.admit(RULE, 2, False)
    assert "above its cap of ε 1.3" in refusal(ledger.admit, RULE, 3, False)
    assert "adds no noise" in refusal(ledger.admit, None, 2, False)
    (tmp_path / "answered.jsonl").write_text('{"epsilon":0.5}\n{"epsilon":null}\n')
    ledger = PrivacyLedger([tmp_path], "run", "key", UNNAMED, earlier_epsilon_in(tmp_path))
    assert "above its cap" in refusal(ledger.admit, RULE, 2, False)


def test_the_latest_cap_of_all_folders_holds(tmp_path: Path) -> None:
    set_cap(tmp_path / "a", 2, at_s=9)
    set_cap(tmp_path / "b", None, at_s=5)
    ledger = PrivacyLedger([tmp_path / "a", tmp_path / "b"], "run", "key", UNNAMED)
    assert [cap["epsilon"] for cap in ledger.caps] == [2]


def test_an_append_may_be_interrupted_anywhere_but_damage_is_refused(tmp_path: Path) -> None:
    def opened() -> PrivacyLedger:
        return PrivacyLedger([tmp_path], "run", "key", UNNAMED)

    file, head = tmp_path / "ledger.jsonl", tmp_path / "ledger.head"
    opened().release(1, RULE, None)
    first, first_head = file.read_bytes(), head.read_bytes()
    opened().release(2, RULE, None)
    both = file.read_bytes()
    for end, rounds in [(len(first) + 1, 1), (len(both) - 1, 1), (len(both), 2)]:
        file.write_bytes(both[:end])
        head.write_bytes(first_head)
        opened().release(3, RULE, None)
        assert len(opened().rounds) == rounds + 1
    for damaged in (first, file.read_bytes().replace(b'"noise":10', b'"noise":99'), b""):
        file.write_bytes(damaged)
        assert "HELIO-3001" in refusal(opened)


def test_a_site_sends_unmasked_updates_only_with_consent(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HELIOTROPE_HOME", str(tmp_path / "home"))

    def join(outer: dict[str, Any], allows_unmasked: bool = False) -> None:
        common = ("link", "north", tmp_path, False, 1, "cpu", "process", 1, 1)
        options = Options(*common, data=UNNAMED, allows_unmasked=allows_unmasked)
        job = {"data": {"private": True}, "stop": {"steps": 4}, "outer": {"innerSteps": 2, **outer}}
        welcome = {"run": "run", "job": job, "manifest": {"tensors": []}}
        Disclosure(options, "key", lambda _: None).welcomed(welcome)

    with pytest.raises(HelioError, match="does not mask updates"):
        join({"strategy": "fedavg"})
    join({"strategy": "fedavg"}, allows_unmasked=True)
    join({"strategy": "fedavg", "secureAggregation": {}})
