"""`heliotrope-island`, which also prints each batch that it trains on, as JSON."""

from __future__ import annotations

import json
import os
import sys
from typing import Any

from heliotrope.builtin.island_data import IslandData
from heliotrope.cli import main

training, has_arrived = IslandData.training, IslandData.has_arrived
# The first rows arrive late, so that the island polls without having taken a step.
late = [False, False]


def recorded_training(self: IslandData, number: int, following: int | None) -> Any:
    batch = training(self, number, following)
    os.write(1, f"{json.dumps({'step': number, 'rows': batch.inputs.tolist()})}\n".encode())
    return batch


if __name__ == "__main__":
    IslandData.training = recorded_training
    IslandData.has_arrived = lambda *given: late.pop() if late else has_arrived(*given)
    sys.exit(main())
