"""Runs an island with the built-in trainer, from joining until the run ends."""

from __future__ import annotations

from dataclasses import dataclass

import torch

from heliotrope.builtin.devices import RANK_TIMEOUT_S, join_ranks, select_device
from heliotrope.builtin.loop import BuiltinLoop, Machine, ReportedTokens
from heliotrope.island.calls import Options
from heliotrope.torch.island import Island, Parts
from heliotrope.torch.ranks import Ranks

_DATA_WAIT_S = 1.0


@dataclass(frozen=True, slots=True)
class Request:
    """The command-line options. None selects the default."""

    link: str
    name: str | None = None
    device: str | None = None
    threads: int | None = None
    data: str | None = None
    site: str | None = None
    state: str | None = None
    reconnect_timeout_s: float = 3600.0
    evaluates: bool = True
    allows_unmasked: bool = False
    compile: bool | None = None
    quiet: bool = False
    # Use the run's precision and the original base, even if the device has a faster way.
    exact: bool = False


def run_island(request: Request) -> str:
    """Train until the run ends.

    Returns `finished`, `interrupted` or `failed`; raises HelioError on errors.
    """
    device = select_device(request.device)
    group = join_ranks(device)
    ranks = Ranks(RANK_TIMEOUT_S)
    loop = BuiltinLoop(ranks, group, Machine(device, request.threads, request.compile, request.exact))
    options = Options(
        link=request.link,
        name=request.name,
        state=request.state,
        evaluates=request.evaluates,
        threads=request.threads or torch.get_num_threads(),
        device=device.type,
        ranks=ranks.size,
        reconnect_timeout_s=request.reconnect_timeout_s,
        step_timeout_s=RANK_TIMEOUT_S,
        site=request.site,
        quiet=request.quiet,
        data=request.data,
        allows_unmasked=request.allows_unmasked,
        has_own_model=False,
    )
    counter = ReportedTokens()
    with Island(Parts(options, loop, ranks, counter, ())) as island:
        while not island.should_stop:
            # Keep polling: after a failover, the data arrive only once the trainer has the new host's token.
            if ranks.size == 1 and not loop.trainer.has_data(_DATA_WAIT_S):
                island.may_train()
                continue
            result = loop.trainer.step()
            # Every rank has the token count of the whole batch, so only rank 0 reports it.
            if ranks.is_first:
                counter.tell(result.tokens)
            if result.skipped:
                island.skipped()
            else:
                rate = loop.trainer.learner.learning_rate
                island.loss(result.loss, grad_norm=result.grad_norm, learning_rate=rate)
            island.step()
        return island.ending or "interrupted"
