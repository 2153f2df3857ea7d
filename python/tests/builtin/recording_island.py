"""`heliotrope-island`, which also prints each batch that it trains on, and each data request, as JSON."""

import json
import os
import sys
import time
from typing import Any

from heliotrope.builtin.data.island_data import IslandData
from heliotrope.builtin.data.port import DataPort
from heliotrope.cli import main

training, ask = IslandData.training, DataPort.ask


def record(**fields: Any) -> None:
    os.write(1, f"{json.dumps(fields)}\n".encode())


def recorded_training(self: IslandData, step: int) -> Any:
    batch = training(self, step)
    record(step=step, rows=batch.inputs.tolist())
    return batch


def recorded_ask(self: DataPort, what: str, most_bytes: int) -> bytes:
    record(path=what)
    # The first rows arrive late, so that the island polls without having taken a step.
    if what.startswith("rows/") and what.split("/")[2] == "0":
        time.sleep(1.5)
    return ask(self, what, most_bytes)


if __name__ == "__main__":
    IslandData.training, DataPort.ask = recorded_training, recorded_ask
    sys.exit(main())
