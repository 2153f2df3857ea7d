"""Runs an island with the built-in trainer, from joining until the run ends."""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path

import torch
import torch.distributed as dist

from heliotrope.builtin.loop import BuiltinLoop, Machine, ReportedTokens
from heliotrope.errors import HelioError
from heliotrope.island.calls import Options
from heliotrope.island.naming import IslandName, state_folder
from heliotrope.torch.island import Island, Parts
from heliotrope.torch.ranks import Ranks

# How long the ranks wait for a stalled rank.
_STEP_TIMEOUT_S = 1800.0


@dataclass(frozen=True, slots=True)
class Request:
    """The command-line options. None selects the default."""

    link: str
    name: str | None = None
    device: str | None = None
    threads: int | None = None
    data: Path | None = None
    site: Path | None = None
    state: Path | None = None
    patience_s: float = 3600.0
    evaluates: bool = True
    compile: bool = False
    quiet: bool = False


def run_island(request: Request) -> str:
    """Train until the run ends.

    Returns `finished`, `interrupted` or `failed`; raises HelioError on errors.
    """
    device = _device(request.device)
    if int(os.environ.get("WORLD_SIZE", "1")) > 1 and not dist.is_initialized():
        dist.init_process_group("nccl" if device.type == "cuda" else "gloo")
    group = dist.group.WORLD if dist.is_initialized() and dist.get_world_size() > 1 else None
    ranks = Ranks(_STEP_TIMEOUT_S)
    loop = BuiltinLoop(ranks, group, Machine(device, request.threads, request.data, request.compile))
    folder = state_folder(request.state)
    name = IslandName(request.name if ranks.is_first else "rank", folder)
    options = Options(
        link=request.link,
        name=name.text,
        state=folder,
        evaluates=request.evaluates,
        threads=request.threads or torch.get_num_threads(),
        device=device.type,
        host="process" if ranks.size == 1 else "cluster",
        patience_s=request.patience_s,
        step_timeout_s=_STEP_TIMEOUT_S,
        site=request.site,
        quiet=request.quiet,
    )
    counter = ReportedTokens()
    with Island(Parts(options, name, loop, ranks, counter, ())) as island:
        while not island.is_over:
            result = loop.trainer.step()
            # Every rank has the token count of the whole batch, so only rank 0 reports it.
            if ranks.is_first:
                counter.tell(result.tokens)
            if result.skipped:
                island.skipped()
            else:
                island.loss(result.loss, grad_norm=result.grad_norm)
            island.step()
        return island.ending or "interrupted"


def _device(asked: str | None) -> torch.device:
    available = {"cuda": torch.cuda.is_available(), "mps": torch.backends.mps.is_available(), "cpu": True}
    chosen = asked or next(name for name, usable in available.items() if usable)
    if not available[chosen]:
        raise HelioError(
            "HELIO-2003",
            f"PyTorch sees no {chosen} device on this machine.",
            f"Install a matching driver and PyTorch build (this is {torch.__version__}), or pass --device "
            "cpu.",
        )
    if chosen != "cuda":
        return torch.device(chosen)
    device = torch.device("cuda", int(os.environ.get("LOCAL_RANK", "0")))
    torch.cuda.set_device(device)
    return device
