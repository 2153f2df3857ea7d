"""Starts this repository's `heliotrope serve` for integration tests."""

from __future__ import annotations

import json
import os
import re
import subprocess
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[2]
NOVEL = ROOT / "data/austen/persuasion.txt"
NODE = ROOT / "node_modules/.bin/node"
# scripts/test/test.mjs names a bundle of the CLI, which starts faster than the source.
MAIN = os.environ.get("TEST_CLI", str(ROOT / "src/cli/main.ts"))
HELIOTROPE = (str(NODE), "--disable-warning=ExperimentalWarning", MAIN)
# Only ends a test that hangs, so it leaves room for a slow, busy machine.
HANG_TIMEOUT_S = 400

needs_host = pytest.mark.skipif(
    not NODE.exists(), reason="this package stands alone: there is no host beside it"
)

TEXT_RUN: Mapping[str, Any] = {
    "name": "tested",
    "data": "excerpt.txt",
    "model": {"layers": 2, "width": 32, "heads": 2, "hiddenWidth": 64},
    "tokenizer": {"vocabularySize": 512},
    "context": 64,
    "batch": 4,
    "islands": 1,
    "outer": {"innerSteps": 10, "fragments": 2},
    "stop": {"steps": 60},
}

# The first island supplies the model.
MODEL_RUN: Mapping[str, Any] = {
    "name": "tested",
    "model": {"architecture": "external"},
    "islands": 1,
    "outer": {"innerSteps": 10, "fragments": 2},
    "stop": {"steps": 40},
}


@dataclass
class Host:
    """A running host process."""

    folder: Path
    link: str
    process: subprocess.Popen[str]
    said: list[str] = field(default_factory=list)

    def until(self, words: str, within_s: float = HANG_TIMEOUT_S, *, before: int = 0) -> str:
        """Wait until more than `before` log lines contain `words`, and return the next such line."""
        end_s = time.monotonic() + within_s
        while time.monotonic() < end_s:
            lines = [line for line in self.said if words in line]
            if len(lines) > before:
                return lines[before]
            if self.process.poll() is not None:
                break
            time.sleep(0.05)
        raise AssertionError(f"it never said {words!r}:\n{''.join(self.said)}")

    def command(self, *words: str) -> str:
        """Run a CLI command against this host."""
        environment = {**os.environ, "NO_COLOR": "1", "HELIOTROPE_HOME": str(self.folder / "home")}
        done = subprocess.run(
            [*HELIOTROPE, *words], cwd=self.folder, env=environment, capture_output=True, text=True
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def count(self, words: str) -> int:
        return sum(words in line for line in self.said)

    @property
    def port(self) -> int:
        found = re.search(r"://127\.0\.0\.1:(\d+)/", self.link)
        assert found is not None
        return int(found[1])

    @property
    def model(self) -> Path:
        """The run's saved model."""
        return self.folder / "runs" / "tested" / "model.safetensors"

    def final_model(self) -> Path:
        """Wait for the host to exit. It logs that the run has finished before it saves the model."""
        assert self.process.wait(HANG_TIMEOUT_S) == 0, "".join(self.said)
        return self.model


@contextmanager
def hosting(folder: Path, run: Mapping[str, Any] = TEXT_RUN, *options: str) -> Iterator[Host]:
    (folder / "run.yaml").write_text(json.dumps(run))
    # The host tokenizes all of its text, and each validation covers a tenth of it.
    (folder / "excerpt.txt").write_text(NOVEL.read_text("utf-8")[:30_000], "utf-8")
    process = subprocess.Popen(
        [
            *HELIOTROPE,
            *("serve", "run.yaml", "--port", "0", "--no-lan", *options),
        ],
        cwd=folder,
        env={**os.environ, "NO_COLOR": "1", "HELIOTROPE_HOME": str(folder / "home")},
        stderr=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        text=True,
    )
    assert process.stderr is not None
    lines = process.stderr
    host = Host(folder, "", process)

    def read() -> None:
        for line in lines:
            host.said.append(line)

    threading.Thread(target=read, daemon=True).start()
    try:
        joined = re.search("'(http[^']+#invitation[^']+)'", host.until("#invitation"))
        assert joined is not None
        host.link = joined[1]
        yield host
    finally:
        process.terminate()
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
