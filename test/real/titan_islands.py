"""Run by torchrun on four ranks, for cluster-loops.test.ts: torchtitan's trainer as an island of real runs.

Usage: titan_islands.py [NAME…]
"""

from __future__ import annotations

import json
import shutil
import sys
import tempfile
from itertools import tee
from typing import Any

import titan  # isort: skip
import torch
import torch.distributed as dist
from small_llama import CONTEXT, ROWS
from tests.torch.layouts import STEPS, hosted, reported_losses
from torchtitan.components.checkpointer import CheckpointManager
from transformers import LlamaForCausalLM

from heliotrope.torchtitan import as_island
from heliotrope.torchtitan.data import IslandDataLoader

# The degrees of pipeline and tensor parallelism. The other ranks use FSDP2.
LAYOUTS = {"pipeline": (2, 1), "tensor": (1, 2), "pipeline-tensor": (2, 2), "fsdp": (1, 1)}


def check(pp: int, tp: int, folder: str) -> None:
    replicas = 4 // (pp * tp)
    with hosted() as (link, host):
        config = titan.small_llama(pp, tp)
        config.dump_folder = folder
        config.checkpointer = CheckpointManager.Config(interval=2)
        trainer = as_island(config, link, quiet=True).build()
        trainer.train()
        assert link.partition("=")[2] not in json.dumps(trainer.config.to_dict())
        if host is not None:
            shutil.copytree(host.final_model().parent, f"{folder}/result")
            summary = json.loads((host.model.parent / "summary.json").read_text())
            assert summary["tokens"] == STEPS * replicas * ROWS * CONTEXT, summary["tokens"]
            # Uniform guesses have a loss of ln 256 = 5.5.
            losses = [each for each in reported_losses(host) if each != 0]
            assert losses
            assert all(4 < each < 6.5 for each in losses), losses
    exported, info = LlamaForCausalLM.from_pretrained(f"{folder}/result", output_loading_info=True)
    assert not any(info.values()), info

    # torchtitan's loss in one more step is that of the exported model on the same batch.
    given, seen = tee(iter(trainer.dataloader))
    trainer.train_step(given)
    batches = [next(seen) for _ in range(pp)]
    ids, labels = (torch.cat([getattr(each, part) for each in batches]) for part in ("input", "labels"))
    loss = torch.nn.functional.cross_entropy(exported(ids.view(-1, CONTEXT)).logits.flatten(0, 1), labels)
    if trainer.engine.pp_has_last_stage:
        torch.testing.assert_close(float(trainer.engine.loss) * replicas, loss.item(), rtol=0, atol=2e-6)

    # Its checkpoint resumes the data after the last step of the run.
    trainer.dataloader.close()
    assert trainer.engine.load_checkpoint()
    trainer.dataloader.read_shard(0, 1)
    assert torch.equal(next(iter(trainer.dataloader)).input, batches[0].input)
    trainer.close()


def check_data() -> None:
    """An island of one rank and one of two read different passages."""

    def passages(island: int, rank: int, ranks: int) -> set[bytes]:
        loader: Any = IslandDataLoader.around(titan.small_llama().dataloader).build(
            dp_world_size=ranks,
            dp_rank=rank,
            tokenizer=titan.ByteTokenizer.Config().build(tokenizer_path=""),
            max_context_length=CONTEXT,
            num_tokens_per_microbatch=ROWS * CONTEXT,
        )
        loader.read_shard(island, 2)
        rows = next(iter(loader)).input.view(-1, CONTEXT)
        loader.close()
        return {bytes(row.tolist()) for row in rows}

    assert len(passages(0, 0, 1) | passages(1, 0, 2) | passages(1, 1, 2)) == 3 * ROWS


def main() -> None:
    dist.init_process_group("gloo")
    for name in sys.argv[1:] or [*LAYOUTS, "data"]:
        with tempfile.TemporaryDirectory() as own:
            folder = [own]
            dist.broadcast_object_list(folder)
            if name == "data":
                check_data()
            else:
                check(*LAYOUTS[name], folder[0])
            dist.barrier()
        if dist.get_rank() == 0:
            print(f"passed {name}", flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
