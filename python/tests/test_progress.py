"""The island's progress reports and local log."""

from types import SimpleNamespace
from typing import cast

from heliotrope.island.progress import Progress
from heliotrope.island.shared_memory import SharedCounters


def test_the_log_pairs_a_loss_with_its_own_step() -> None:
    board = SimpleNamespace(steps=1, tokens=256, compute_s=0.1, loss=4.9)
    progress = Progress(cast(SharedCounters, board))
    progress.trained()
    # The training loop continues while the island is still at step 1.
    board.steps, board.loss = 30, 2.8
    progress._reported_s = 100.0
    assert progress.news_for_owner(1) == "step 30 · loss 2.8000 · 2,560 tokens/s"
