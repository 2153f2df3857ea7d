"""A typical user training loop: one process, or several under torchrun with FSDP2.

Usage: loop.py [--state FILE [--stop-at STEP]] [--out FILE] [--stuck-at STEP --step-timeout SECONDS]
"""

from __future__ import annotations

import argparse
import os
import time
from pathlib import Path

import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812

import heliotrope
from heliotrope.builtin.models.families import build_model

VOCABULARY, CONTEXT, ROWS = 512, 64, 4
JOB = {
    "model": {"architecture": "llama", "layers": 2, "width": 32, "heads": 2, "hiddenWidth": 64},
    "context": CONTEXT,
    "inner": {"recompute": False},
}


def batch(step: int, rank: int) -> torch.Tensor:
    """Learnable synthetic text: each token has two possible successors."""
    draw = torch.Generator().manual_seed(1_000 * step + rank)
    rows = [torch.randint(0, VOCABULARY, (ROWS, 1), generator=draw)]
    for _ in range(CONTEXT):
        rows.append((rows[-1] * 7 + torch.randint(1, 3, (ROWS, 1), generator=draw)) % VOCABULARY)
    return torch.cat(rows, 1)


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--state", type=Path)
    parser.add_argument("--stop-at", type=int)
    parser.add_argument("--out", type=Path)
    parser.add_argument("--stuck-at", type=int)
    parser.add_argument("--step-timeout", type=float, default=600)
    options = parser.parse_args()
    torch.set_num_threads(1)
    torch.manual_seed(1)
    rank = int(os.environ.get("RANK", "0"))
    model = build_model(JOB, VOCABULARY, [], 0)
    for parameter in model.parameters():
        torch.nn.init.normal_(parameter, std=0.02)
    if "RANK" in os.environ:
        from torch.distributed.device_mesh import init_device_mesh
        from torch.distributed.fsdp import fully_shard

        dist.init_process_group("gloo")
        fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))
    optimizer = torch.optim.AdamW(model.parameters(), 3e-3)
    first = 0
    island = heliotrope.join(
        None,
        model,
        optimizer,
        tokens=lambda: ROWS * CONTEXT,
        evaluate=lambda part, of: measured(model, part),
        state=os.environ["HELIOTROPE_HOME"],
        step_timeout_s=options.step_timeout,
    )
    if options.state is not None and options.state.exists():
        saved = torch.load(options.state, weights_only=True)
        model.load_state_dict(saved["model"])
        optimizer.load_state_dict(saved["optimizer"])
        island.load_state_dict(saved["island"])
        first = saved["step"]
    with island:
        print(f"begins at {first} with {checksum(model):.6f}", flush=True)
        for step in range(first, 10_000):
            ids = batch(step, rank)
            loss = F.cross_entropy(model(ids[:, :-1]).flatten(0, 1), ids[:, 1:].flatten())
            loss.backward()
            island.loss(loss)
            optimizer.step()
            optimizer.zero_grad()
            if island.should_stop:
                break
            if step == options.stuck_at:
                time.sleep(3 * options.step_timeout)
            if step + 1 == options.stop_at:
                saved = {"model": model.state_dict(), "optimizer": optimizer.state_dict(), "step": step + 1}
                torch.save({**saved, "island": island.state_dict()}, options.state)
                print(f"saved at {step + 1} with {checksum(model):.6f}", flush=True)
                return
    print(f"{island.ending} after step {step + 1}", flush=True)
    if options.out is not None:
        whole = {
            name: p.full_tensor() if hasattr(p, "full_tensor") else p for name, p in model.named_parameters()
        }
        if rank == 0:
            torch.save({name: p.detach().clone() for name, p in whole.items()}, options.out)
    if dist.is_initialized():
        dist.destroy_process_group()


def measured(model: torch.nn.Module, part: int) -> tuple[float, int]:
    ids = batch(1_000_000 + part, 0)
    losses = F.cross_entropy(model(ids[:, :-1]).flatten(0, 1), ids[:, 1:].flatten(), reduction="sum")
    return float(losses), ROWS * CONTEXT


def checksum(model: torch.nn.Module) -> float:
    return sum(float(p.detach().double().sum()) for p in model.parameters() if type(p) is torch.nn.Parameter)


if __name__ == "__main__":
    main()
