"""DiLoCo with torchft and with Heliotrope, on the same small Llama, outer settings and batches.

Started by `npm run bench torch -- --only torchft`. Usage: `diloco.py torchft RULE` trains all replicas;
`diloco.py REPLICA RULE` joins a run. RULE is JSON. Prints the held-out loss.
"""

from __future__ import annotations

import json
import os
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import timedelta

import torch
from small_llama import batch, llama, loss_of
from torch import nn

import heliotrope

REPLICAS = 2
LAYERS, WIDTH, ROWS, CONTEXT, VOCABULARY = 2, 64, 8, 32, 512
HELD_OUT = 1_000_000
TIMEOUT = timedelta(seconds=60)


@dataclass(frozen=True, slots=True)
class Rule:
    """Outer-loop settings, named as in a run file's `outer` section."""

    steps: int
    innerSteps: int  # noqa: N815
    fragments: int
    rate: float
    momentum: float
    overlapSteps: int  # noqa: N815
    localShare: float  # noqa: N815


def main(role: str, rule: Rule) -> None:
    torch.set_num_threads(1)
    if role == "torchft":
        from torchft.coordination import LighthouseServer

        lighthouse = LighthouseServer(bind="127.0.0.1:0", min_replicas=REPLICAS)
        models = [fresh_model() for _ in range(REPLICAS)]
        with ThreadPoolExecutor(REPLICAS) as replicas:
            ends = [
                replicas.submit(train_with_torchft, replica, models[replica], rule, lighthouse.address())
                for replica in range(REPLICAS)
            ]
            for end in ends:
                end.result()
        lighthouse.shutdown()
        model = models[0]
    else:
        model = fresh_model()
        optimizer = torch.optim.AdamW(model.parameters(), 3e-3)
        with heliotrope.join(None, model, optimizer, reconnect_timeout_s=60, quiet=True) as island:
            step = 0
            while not island.should_stop:
                train(model, optimizer, int(role), step)
                step += 1
    with torch.no_grad():
        loss = (
            sum(float(loss_of(model, batch(HELD_OUT + i, ROWS, CONTEXT, VOCABULARY))) for i in range(16)) / 16
        )
    print(json.dumps({"loss": loss, "parameters": sum(p.numel() for p in model.parameters())}), flush=True)
    # torchft's threads would block a normal exit.
    os._exit(0)


def fresh_model() -> nn.Module:
    torch.manual_seed(1)
    return llama(LAYERS, WIDTH, CONTEXT, VOCABULARY)


def train(model: nn.Module, optimizer: torch.optim.Optimizer, replica: int, step: int) -> None:
    loss_of(model, batch(REPLICAS * step + replica, ROWS, CONTEXT, VOCABULARY)).backward()
    optimizer.step()
    optimizer.zero_grad()


def train_with_torchft(replica: int, model: nn.Module, rule: Rule, lighthouse: str) -> None:
    from torchft import Manager, ProcessGroupGloo
    from torchft.local_sgd import DiLoCo

    store = torch.distributed.TCPStore("127.0.0.1", 0, is_master=True, wait_for_workers=False)
    optimizer = torch.optim.AdamW(model.parameters(), 3e-3)
    manager = Manager(
        pg=ProcessGroupGloo(timeout=TIMEOUT),
        load_state_dict=lambda _: None,
        state_dict=dict,
        min_replica_size=REPLICAS,
        use_async_quorum=False,
        timeout=TIMEOUT,
        rank=0,
        world_size=1,
        store_addr="127.0.0.1",
        store_port=store.port,
        lighthouse_addr=lighthouse,
        replica_id=f"replica_{replica}",
        hostname="127.0.0.1",
        init_sync=False,
    )
    parts = fragments_of(model, rule.fragments)
    outer = [
        torch.optim.SGD(part.parameters(), rule.rate, momentum=rule.momentum, nesterov=True) for part in parts
    ]
    with DiLoCo(
        manager,
        parts,
        optimizer,
        outer,
        sync_every=rule.innerSteps,
        fragment_sync_delay=rule.overlapSteps,
        fragment_update_alpha=rule.localShare,
    ):
        for step in range(rule.steps):
            train(model, optimizer, replica, step)
    manager.shutdown(wait=False)


def fragments_of(model: nn.Module, count: int) -> list[nn.Module]:
    """The whole model, or the run's split by layer, with non-layer parameters first."""
    if count == 1:
        return [model]
    layers = list(model.model.layers)
    return [nn.ModuleList([model.model.embed_tokens, model.model.norm]), *layers]


if __name__ == "__main__":
    main(sys.argv[1], Rule(**json.loads(sys.argv[2])))
