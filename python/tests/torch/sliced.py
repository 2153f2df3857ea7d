"""A loop whose result does not depend on how its model is sharded, and the part of three ranks in
`test_slices.py`.

Usage under torchrun: sliced.py FOLDER RESUMED_LINK OVERLAPPED_LINK FAILING_LINK
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
import torch.distributed as dist
import torch.distributed.checkpoint as dcp
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.tensor import DTensor, Replicate, Shard, distribute_tensor

import heliotrope
from heliotrope import HelioError

# No shard begins at the boundary of a slice of 2^18 values.
TENSORS = {
    "columns": ((1_201, 610), Shard(1)),
    "rows": ((1_003, 500), Shard(0)),
    "copied": ((999,), Replicate()),
}
SAVED_STEP = 5


class Training:
    def __init__(self, link: str, folder: Path, evaluate: Callable[[Training], Any] | None = None) -> None:
        self._mesh = init_device_mesh("cpu", (dist.get_world_size(),)) if dist.is_initialized() else None
        self.model = nn.ParameterDict({name: nn.Parameter(self._noise(name, 0)) for name in TENSORS})
        # A power of two, so that no result depends on fused multiplication and addition.
        self._optimizer = torch.optim.SGD(self.model.parameters(), 2**-6)
        self.steps = 0
        self.island = heliotrope.join(
            link,
            self.model,
            self._optimizer,
            name="rack",
            tokens=lambda: 1,
            evaluate=evaluate and (lambda part, of: evaluate(self)),
            state=folder / "state",
        )

    def train(self, until_step: int = 1_000) -> None:
        while self.steps < until_step and not self.island.should_stop:
            self.steps += 1
            for name, parameter in self.model.items():
                parameter.grad = parameter.detach() + self._noise(name, self.steps)
            self._optimizer.step()

    def whole(self) -> dict[str, torch.Tensor]:
        named = self.model.state_dict().items()
        return {
            name: each.full_tensor() if isinstance(each, DTensor) else each.clone() for name, each in named
        }

    def _noise(self, name: str, step: int) -> torch.Tensor:
        shape, placement = TENSORS[name]
        whole = torch.randn(shape, generator=torch.Generator().manual_seed(step))
        return (
            whole
            if self._mesh is None
            else distribute_tensor(whole, self._mesh, [placement], src_data_rank=None)
        )


def square_sum(training: Training) -> tuple[float, int]:
    return sum(float(each.double().square().sum()) for each in training.whole().values()) / 1e6, 1


def save_and_leave(folder: Path, link: str) -> None:
    training = Training(link, folder)
    with training.island as island:
        training.train(SAVED_STEP)
        dcp.save({"model": training.model, "island": island.sharded_state}, checkpoint_id=folder / "dcp")
        states = {"own": island.sharded_state.state_dict(), "full": island.state_dict()}
    assert list(states["full"]) == (["run", "clocks", "exchange"] if dist.get_rank() == 0 else [])
    if dist.get_rank() == 0:
        torch.save(states, folder / "first-rank.pt")


def finish(folder: Path, link: str) -> None:
    training = Training(link, folder, square_sum)
    with training.island:
        training.train()
    whole = training.whole()
    if dist.get_rank() == 0:
        torch.save(whole, folder / "overlapped.pt")


def fail_on_one_rank(folder: Path, link: str) -> None:
    """The failed rank stays alive, so its connections do not close by themselves."""
    rank = dist.get_rank()

    def run(fault: Callable[[Training], object]) -> None:
        training = Training(link, folder)
        with training.island:
            training.train(1)
            if rank == 2:
                fault(training)
            training.train()

    with pytest.raises(ZeroDivisionError if rank == 2 else HelioError, match="division by zero"):
        run(lambda _: 1 / 0)
    dist.barrier()
    # Only the owner of this slice sees the values.
    with pytest.raises(HelioError, match="rows holds a number that is not finite"):
        run(lambda training: training.model["rows"].detach().to_local()[0].fill_(torch.inf))
    dist.barrier()


def main() -> None:
    dist.init_process_group("gloo")
    folder = Path(sys.argv[1])
    for part, link in zip((save_and_leave, finish, fail_on_one_rank), sys.argv[2:], strict=True):
        part(folder, link)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
