"""Complete runs of the built-in trainer, from data delivery to losses, compared with a full island."""

from __future__ import annotations

from pathlib import Path

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
from tests.builtin.reference_runs import RUNS, trainer_of  # noqa: E402


@pytest.mark.parametrize("name", RUNS)
def test_losses_match_a_node_island(name: str, tmp_path: Path) -> None:
    run = RUNS[name]
    with trainer_of(run, tmp_path) as trainer:
        exchanged = {name: list(p.shape) for name, p in trainer.parameters.items()}
        assert exchanged == {spec["name"]: spec["shape"] for spec in run["parameters"] if not spec["frozen"]}
        results = [trainer.step() for _ in run["losses"]]
        measured = trainer.evaluate(0, 1)
    assert [result.loss for result in results] == pytest.approx(run["losses"], abs=1e-4)
    assert [result.grad_norm for result in results[:3]] == pytest.approx(run["gradNorms"][:3], rel=1e-3)
    held_out = run["heldOut"]
    assert measured.tokens == held_out["tokens"]
    assert measured.loss_sum / measured.tokens == pytest.approx(held_out["loss"], abs=1e-4)
    assert measured.correct == held_out.get("correct")


def test_tied_logits_predict_the_first_class(tmp_path: Path) -> None:
    run = next(run for run in RUNS.values() if run["job"]["model"]["architecture"] == "mlp")
    with trainer_of(run, tmp_path) as trainer, torch.no_grad():
        for parameter in trainer.parameters.values():
            parameter.zero_()
        tied = trainer.evaluate(0, 1)
        *_, output_bias = trainer.parameters.values()
        output_bias[0] = 1
        always_first = trainer.evaluate(0, 1)
    assert 0 < tied.correct == always_first.correct < tied.tokens
