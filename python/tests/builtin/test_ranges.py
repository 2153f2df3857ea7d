"""Python islands on assigned ranges, with this repository's host."""

from __future__ import annotations

import json
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.forks import FORKED_PYTHON
from tests.hosts import HANG_TIMEOUT_S, TEXT_RUN, needs_host
from tests.warm_hosts import warm_hosting

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

ISLAND = Path(__file__).with_name("recording_island.py")
RECORDS = {
    **TEXT_RUN,
    "data": {"paths": "records.jsonl", "packing": False, "validationFraction": 0.1},
    "tokenizer": {"vocabularySize": 257},
    "context": 16,
}
TABLE = {
    "name": "tested",
    "data": {"table": "table.csv", "target": "kind", "validationFraction": 0.1},
    "model": {"architecture": "mlp"},
    "batch": 4,
}


@needs_host
@pytest.mark.parametrize(("run", "names"), [(RECORDS, "ab"), (TABLE, "a")], ids=["records", "table"])
def test_islands_train_each_record_once_in_each_epoch(
    run: dict[str, Any], names: str, tmp_path: Path
) -> None:
    records = (json.dumps({"prompt": f"{n}?", "completion": " Yes."}) for n in range(200))
    (tmp_path / "records.jsonl").write_text("\n".join(records))
    (tmp_path / "table.csv").write_text("x,kind\n" + "".join(f"{n**0.5},{'ab'[n % 2]}\n" for n in range(200)))
    outer = {"innerSteps": 5, "fragments": 1, "elastic": False, "handOver": False}
    run = {**run, "islands": len(names), "outer": outer, "stop": {"epochs": 3}}
    with warm_hosting(tmp_path, run) as host, ExitStack() as stack:
        islands = []
        for name in names:
            command = [FORKED_PYTHON, ISLAND, "join", host.link, "--name", name, "--threads", "1"]
            log = stack.enter_context((tmp_path / f"{name}.log").open("w"))
            islands.append(subprocess.Popen(command, stdout=log))
            stack.callback(islands[-1].kill)
        assert [island.wait(HANG_TIMEOUT_S) for island in islands] == [0] * len(names)
        host.until("finished: validation")
    lines = [json.loads(line) for log in tmp_path.glob("*.log") for line in log.read_text().splitlines()]
    # A batch that missed its merge is trained again, so each is counted once.
    batches = {line["step"]: line["rows"] for line in lines}
    assert sorted(batches) == list(range(3 * 45))
    for epoch in range(3):
        rows = Counter(tuple(row) for step in range(45) for row in batches[45 * epoch + step])
        assert list(rows.values()) == [1] * 180
