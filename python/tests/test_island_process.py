"""Starts the real island from Python, without PyTorch or a host."""

from __future__ import annotations

import os
import re
from dataclasses import replace
from pathlib import Path

import pytest

from heliotrope.errors import HelioError
from heliotrope.island import process
from heliotrope.island.calls import Options
from heliotrope.program import command
from tests.hosts import HANG_TIMEOUT_S, needs_host

# Port 1 of this machine refuses connections.
LINK = "http://127.0.0.1:1/join"
OPTIONS = Options(LINK, None, None, False, 1, "cpu", 1, 0.1, 60, has_own_model=True)


def started(**options: object) -> process.IslandProcess:
    return process.IslandProcess(replace(OPTIONS, **options), object(), lambda: None, lambda *_: None)


def failure_of(island: process.IslandProcess) -> HelioError:
    try:
        with pytest.raises(HelioError) as raised:
            island.ask(timeout_s=HANG_TIMEOUT_S)
    finally:
        island.close("done")
    return raised.value


@needs_host
@pytest.mark.parametrize(
    ("options", "code", "status"),
    [
        ({"link": "not a link"}, "HELIO-1006", 2),
        ({"name": "No Name"}, "HELIO-1006", 2),
        ({"state": __file__}, "HELIO-3004", 1),
        ({}, "HELIO-4002", 3),
    ],
)
def test_an_error_of_the_island_keeps_its_code_and_exit_status(
    options: dict[str, str], code: str, status: int
) -> None:
    error = failure_of(started(**options))
    assert (error.code, error.exit_status) == (code, status)


@needs_host
def test_a_command_of_another_version_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process, "VERSION", "9.9.9")
    assert "The Python package has version 9.9.9" in failure_of(started()).what


@needs_host
def test_islands_on_one_machine_get_different_names_that_stay(
    tmp_path: Path, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("HELIOTROPE_NAME", raising=False)

    def join() -> tuple[process.IslandProcess, str]:
        island, said = started(state=str(tmp_path / "Zoë 太陽"), reconnect_timeout_s=HANG_TIMEOUT_S), ""
        while not (name := re.search(r"(\S+): joining", said)):
            island.ask(timeout_s=0.05)
            said += capfd.readouterr().err
        return island, name[1]

    (first, name), (second, other) = join(), join()
    first.close("done")
    third, again = join()
    second.close("done")
    third.close("done")
    assert (other, again) == (f"{name}-2", name)


@pytest.mark.skipif(os.name == "nt", reason="it needs a shell")
@pytest.mark.parametrize(("version", "is_used"), [(None, False), ("v26.9.0", False), ("v27.0.0", True)])
def test_a_wheel_without_node_uses_the_installed_one(
    version: str | None, is_used: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "main.js").touch()
    monkeypatch.setattr(command, "_PLACES", [(tmp_path, "main.js")])
    monkeypatch.delenv("HELIOTROPE_COMMAND")
    monkeypatch.setenv("PATH", str(tmp_path))
    if version is not None:
        (tmp_path / "node").write_text(f"#!/bin/sh\necho {version}\n")
        (tmp_path / "node").chmod(0o755)
    if is_used:
        assert command.find_island()[0] == str(tmp_path / "node")
    else:
        with pytest.raises(HelioError, match=r"needs Node 26\.10.*nodejs\.org"):
            command.find_island()
