"""An island that trains a run's built-in model on its data, with parameters sharded by FSDP2.

Started by `npm run bench torch -- --only mixed`. Usage: `torchrun --nproc-per-node 2 fsdp_island.py JOB
TOKENS`. JOB is the run file's model and context as JSON; TOKENS is the vocabulary size.
"""

from __future__ import annotations

import json
import os
import sys

import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812
from small_llama import join_ranks, sharded
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.builtin.data.island_data import IslandData
from heliotrope.builtin.loop import ReportedTokens
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.layers import kinds_of
from heliotrope.builtin.optimizers import build_optimizers
from heliotrope.builtin.schedule import schedule_factor
from heliotrope.island.calls import Options
from heliotrope.island.naming import IslandName, state_folder
from heliotrope.torch.island import Island, Parts
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.user_loop import UserLoop

TIMEOUT_S = 120.0


class AssignedLoop(UserLoop):
    """Exposes the run's assignment."""

    assignment: Assignment

    def _opened(self, assignment: Assignment) -> tuple[nn.Module, dict[str, nn.Parameter]]:
        self.assignment = assignment
        return super()._opened(assignment)


def main(link: str, about: dict[str, object], vocabulary: int) -> None:
    join_ranks()
    model = build_model({**about, "inner": {"recompute": False}}, vocabulary, [], 0)
    kinds = kinds_of(model)
    sharded(model)
    named = dict(model.named_parameters())
    ranks, counter = Ranks(TIMEOUT_S), ReportedTokens()
    loop = AssignedLoop(model, named, (), ranks, None)
    folder = state_folder(None)
    name = IslandName(None if ranks.is_first else "rank", folder)
    options = Options(
        link=link,
        name=name.text,
        state=folder,
        evaluates=False,
        threads=torch.get_num_threads(),
        device="cpu",
        host="cluster",
        reconnect_timeout_s=TIMEOUT_S,
        step_timeout_s=TIMEOUT_S,
        quiet=True,
    )
    with Island(Parts(options, name, loop, ranks, counter, ())) as island:
        assignment = loop.assignment
        job = assignment.job
        (optimizer,) = build_optimizers(job, named, kinds)
        data = IslandData(assignment, json.loads(assignment.preparation), None, None, assignment.fingerprint)
        step = 0
        while not island.should_stop:
            batch = data.training(step)
            mine = slice(ranks.rank, None, ranks.size)
            inputs, targets = (torch.from_numpy(each[mine]) for each in (batch.inputs, batch.targets))
            loss = F.cross_entropy(model(inputs).flatten(0, 1), targets.flatten())
            loss.backward()
            torch.nn.utils.clip_grad_norm_(named.values(), job["inner"]["clipNorm"])
            step += 1
            for group in optimizer.param_groups:
                group["lr"] = schedule_factor(job, step) * group["initial_lr"]
            optimizer.step()
            optimizer.zero_grad()
            # Each rank counts its own tokens.
            counter.tell(targets.numel())
            island.loss(loss)
            island.step()
    data.close()
    dist.destroy_process_group()


if __name__ == "__main__":
    main(os.environ["HELIOTROPE_INVITATION"], json.loads(sys.argv[1]), int(sys.argv[2]))
