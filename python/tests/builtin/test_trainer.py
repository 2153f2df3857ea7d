"""Behavior of the built-in trainer. `test_training.py` checks its numerical results."""

from __future__ import annotations

import copy
import socket
from functools import partial
from pathlib import Path
from typing import Any

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
import torch.distributed as dist  # noqa: E402
import torch.multiprocessing as processes  # noqa: E402

from heliotrope.errors import HelioError  # noqa: E402
from tests.builtin.reference_runs import RUNS, data_of, go_to, trainer_of  # noqa: E402

MUON, ADAMW = RUNS["llama, 200 steps"], RUNS["llama, adamw, wsd"]
SLOW = RUNS["llama, slow momentum"]
DROPPED = RUNS["gpt2, muon, dropout, micro-batches, smoothed labels, pulled"]


def changed(run: dict[str, Any], **inner: Any) -> dict[str, Any]:
    """A copy of the run's job with different `inner` settings."""
    job = copy.deepcopy(run["job"])
    job["inner"].update(inner)
    return job


@pytest.mark.parametrize(
    ("run", "optimizer"), [(MUON, "muon"), (SLOW, "muon"), (ADAMW, "adamw"), (ADAMW, "sgd")]
)
def test_resumes_from_a_saved_state(run: dict[str, Any], optimizer: str, tmp_path: Path) -> None:
    job = changed(run, optimizer=optimizer)
    with trainer_of(run, tmp_path, job) as straight:
        losses = [straight.step().loss for _ in range(4)]
    with trainer_of(run, tmp_path, job) as first, trainer_of(run, tmp_path, job) as second:
        for _ in range(2):
            first.step()
        with torch.no_grad():
            for name, parameter in second.parameters.items():
                parameter.copy_(first.parameters[name])
        second.load(first.state())
        assert second.learner.steps == 2
        go_to(second, 2)
        assert [second.step().loss for _ in range(2)] == pytest.approx(losses[2:], abs=1e-6)


def test_moves_to_another_step_of_the_schedule_and_data(tmp_path: Path) -> None:
    with trainer_of(ADAMW, tmp_path) as trainer, trainer_of(ADAMW, tmp_path) as other:
        go_to(trainer, 3)
        go_to(other, 3)
        assert trainer.step().loss == pytest.approx(other.step().loss, abs=1e-6)
        assert trainer.learner.steps == 4
        assert trainer.learner.optimizers[0].param_groups[0]["lr"] == pytest.approx(
            ADAMW["job"]["inner"]["rate"]
        )


def test_a_lease_sets_the_batch_and_the_pace_of_the_schedule(tmp_path: Path) -> None:
    job = changed(ADAMW, warmUpSteps=10)
    with trainer_of(ADAMW, tmp_path, job) as leased, trainer_of(ADAMW, tmp_path, job) as plain:
        # The round began at step 3, and this is its second step, with a schedule stride of 0.5.
        leased.assign_steps(4, [(7, 2 * (0.5 - 1))], 1.5)
        go_to(plain, 7)
        assert leased.step().loss == pytest.approx(plain.step().loss, abs=1e-6)
        rate = 1.5 * job["inner"]["rate"] * (3 + 2 * 0.5) / 10
        assert leased.learner.optimizers[0].param_groups[0]["lr"] == pytest.approx(rate)


def test_skips_non_finite_gradients_and_fails_after_ten(tmp_path: Path) -> None:
    with trainer_of(MUON, tmp_path) as trainer:
        trainer.step()
        good = {name: p.detach().clone() for name, p in trainer.parameters.items()}
        with torch.no_grad():
            trainer.parameters["model.norm.weight"].fill_(float("inf"))
        results = [trainer.step() for _ in range(9)]
        assert all(result.skipped and result.tokens == 0 for result in results)
        assert trainer.learner.steps == 10
        same = [torch.equal(p, good[name]) for name, p in trainer.parameters.items()]
        assert same.count(False) == 1
        with pytest.raises(HelioError, match="Training diverged") as raised:
            trainer.step()
        assert raised.value.code == "HELIO-2002"


@pytest.mark.parametrize("precision", ["bfloat16", "float16"])
def test_half_precision_gives_nearly_the_same_loss(precision: str, tmp_path: Path) -> None:
    with trainer_of(ADAMW, tmp_path, changed(ADAMW, precision=precision)) as trainer:
        results = [trainer.step() for _ in ADAMW["losses"]]
        assert all(p.dtype == torch.float32 for p in trainer.parameters.values())
    assert not any(result.skipped for result in results)
    assert [result.loss for result in results] == pytest.approx(ADAMW["losses"], abs=0.02)


def test_activation_checkpointing_gives_the_same_loss(tmp_path: Path) -> None:
    with trainer_of(DROPPED, tmp_path, changed(DROPPED, recompute=True)) as trainer:
        losses = [trainer.step().loss for _ in DROPPED["losses"]]
    assert losses == pytest.approx(DROPPED["losses"], abs=1e-4)


def test_can_be_compiled_as_one_graph(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Uses the eager backend, because real compilation takes minutes."""
    monkeypatch.setattr(torch, "compile", partial(torch.compile, backend="eager", fullgraph=True))
    with trainer_of(DROPPED, tmp_path, compile=True) as trainer:
        losses = [trainer.step().loss for _ in DROPPED["losses"]]
    assert losses == pytest.approx(DROPPED["losses"], abs=1e-4)


def test_evaluation_parts_sum_to_the_whole(tmp_path: Path) -> None:
    with trainer_of(MUON, tmp_path) as trainer:
        whole, parts = trainer.evaluate(0, 1), [trainer.evaluate(part, 3) for part in range(3)]
        assert sum(part.tokens for part in parts) == whole.tokens == 256
        assert sum(part.loss_sum for part in parts) == pytest.approx(whole.loss_sum, rel=1e-5)


@pytest.mark.usefixtures("forked_children")
def test_two_ranks_train_like_one(tmp_path: Path) -> None:
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    processes.spawn(_train_on_a_rank, (port, str(tmp_path), data_of(DROPPED)), nprocs=2)


def _train_on_a_rank(rank: int, port: int, folder: str, data: dict[str, Any]) -> None:
    """The reference has dropout, and more micro-batches than a rank has rows."""
    torch.set_num_threads(1)
    dist.init_process_group("gloo", f"tcp://127.0.0.1:{port}", rank=rank, world_size=2)
    with trainer_of(DROPPED, Path(folder), ranks=dist.group.WORLD, data=data) as trainer:
        losses = [trainer.step().loss for _ in DROPPED["losses"]]
        measured = trainer.evaluate(0, 1)
    dist.destroy_process_group()
    assert losses == pytest.approx(DROPPED["losses"], abs=1e-4)
    assert measured.tokens == 256
    assert measured.loss_sum / 256 == pytest.approx(DROPPED["heldOut"]["loss"], abs=1e-4)
