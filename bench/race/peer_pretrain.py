"""Pretrains a Llama with eager PyTorch and Muon: on one machine, with DDP, or with torchft's Streaming DiLoCo.

The argument is JSON, from peers.ts. Every method reads the same global batches. Rank 0 saves the model.
"""

import contextlib
import json
import math
import os
import sys
from collections.abc import Iterator
from datetime import timedelta
from pathlib import Path

import tokenizers
import torch
import transformers
from torch import nn

settings = json.loads(sys.argv[1])
STEPS: int = settings["steps"]
RANK: int = settings["rank"]
ADDRESSES: list[str] = settings["addresses"]
STORE_PORT, LIGHTHOUSE_PORT = 29500, 29510
TIMEOUT = timedelta(minutes=5)
WARMUP_STEPS, FINAL_RATE_SHARE = 10, 0.05
# The quintic Newton-Schulz iteration of Jordan et al. (2024), as in torch.optim.Muon.
NEWTON_SCHULZ, ITERATIONS = (3.4445, -4.775, 2.0315), 3
MOMENTUM, WEIGHT_DECAY = 0.7, 0.05


def orthogonalized(matrix: torch.Tensor) -> torch.Tensor:
    if matrix.shape[0] > matrix.shape[1]:
        return orthogonalized(matrix.T).T
    linear, cubic, quintic = NEWTON_SCHULZ
    result = matrix / (matrix.norm() + 1e-7)
    for _ in range(ITERATIONS):
        square = result @ result.T
        polynomial = torch.addmm(square, square, square, beta=cubic, alpha=quintic)
        result = torch.addmm(result, polynomial, result, beta=linear)
    return result


class MuonWithAdamW(torch.optim.AdamW):
    """The update of torch.optim.Muon for the layers' matrices, and AdamW for the other weights.

    torch.optim.Muon always iterates in bfloat16, which most CPUs emulate slowly. This one keeps float32.
    """

    def __init__(self, model: nn.Module, learning_rate: float) -> None:
        self.velocities = {p: torch.zeros_like(p) for p in model.model.layers.parameters() if p.ndim == 2}
        others = [p for p in model.parameters() if p not in self.velocities]
        super().__init__(others, betas=(0.9, 0.98), weight_decay=0, fused=True)
        self.peak_rate = learning_rate

    @torch.no_grad()
    def update(self, step: int) -> None:
        cosine = (1 + math.cos(math.pi * step / STEPS)) / 2
        decayed = FINAL_RATE_SHARE + (1 - FINAL_RATE_SHARE) * cosine
        rate = self.peak_rate * min(decayed, (step + 1) / WARMUP_STEPS)
        for weight, velocity in self.velocities.items():
            velocity.lerp_(weight.grad, 1 - MOMENTUM)
            direction = orthogonalized(weight.grad.lerp(velocity, MOMENTUM))
            scale = math.sqrt(max(1, weight.shape[0] / weight.shape[1]))
            weight.mul_(1 - rate * WEIGHT_DECAY).add_(direction, alpha=-rate * scale)
        self.param_groups[0]["lr"] = 0.8 * rate
        # Last, because torchft synchronizes in a hook of this call.
        self.step()


def own_batches() -> Iterator[torch.Tensor]:
    """This rank's share of each global batch, as [sequences, tokens]."""
    tokenizer = tokenizers.Tokenizer.from_file(f"{settings['shape']}/tokenizer.json")
    texts = tokenizer.encode_batch_fast([Path(file).read_text("utf-8") for file in settings["train"]])
    length, size = settings["sequenceLength"], settings["globalBatchSize"]
    windows = torch.cat([torch.tensor(text.ids) for text in texts]).unfold(0, length, length)
    random, epochs = torch.Generator().manual_seed(1), -(-STEPS * size // len(windows))
    order = torch.cat([torch.randperm(len(windows), generator=random) for _ in range(epochs)])
    for indices in order[: STEPS * size].view(STEPS, len(ADDRESSES), -1):
        yield windows[indices[RANK]]


def data_parallel(model: nn.Module) -> nn.Module:
    from torch.distributed.algorithms.ddp_comm_hooks import default_hooks

    torch.distributed.init_process_group(
        "gloo", f"tcp://{ADDRESSES[0]}:{STORE_PORT}", TIMEOUT, len(ADDRESSES), RANK
    )
    # All ranks have the same seed. Small buckets overlap the upload with the backward pass.
    wrapped = nn.parallel.DistributedDataParallel(model, init_sync=False, bucket_cap_mb=0.5)
    wrapped.register_comm_hook(None, default_hooks.fp16_compress_hook)
    return wrapped


def streaming_diloco(model: nn.Module, optimizer: torch.optim.Optimizer) -> contextlib.AbstractContextManager:
    import torchft
    from torchft.coordination import LighthouseServer
    from torchft.local_sgd import DiLoCo

    # The lighthouse runs inside rank 0, which spares torchft a third process.
    if RANK == 0:
        servers.append(
            LighthouseServer(bind=f"{ADDRESSES[0]}:{LIGHTHOUSE_PORT}", min_replicas=len(ADDRESSES))
        )
    store = torch.distributed.TCPStore(ADDRESSES[RANK], STORE_PORT, is_master=True, wait_for_workers=False)
    servers.append(store)
    manager = torchft.Manager(
        torchft.ProcessGroupGloo(TIMEOUT),
        load_state_dict=None,
        state_dict=None,
        min_replica_size=len(ADDRESSES),
        use_async_quorum=False,
        init_sync=False,
        replica_id=f"home-{RANK}",
        rank=0,
        world_size=1,
        hostname=ADDRESSES[RANK],
        store_addr=ADDRESSES[RANK],
        store_port=STORE_PORT,
        lighthouse_addr=f"http://{ADDRESSES[0]}:{LIGHTHOUSE_PORT}",
        timeout=TIMEOUT,
        quorum_timeout=TIMEOUT,
        connect_timeout=TIMEOUT,
    )
    body, count = model.model, settings["fragments"]
    blocks = [nn.ModuleList([body.embed_tokens, body.norm]), *body.layers]
    fragments = [nn.ModuleList(blocks[first::count]) for first in range(count)]
    momentum = settings["outerMomentum"]
    outer = [
        torch.optim.SGD(fragment.parameters(), settings["outerLearningRate"], momentum, nesterov=momentum > 0)
        for fragment in fragments
    ]
    return DiLoCo(
        manager,
        fragments,
        optimizer,
        outer,
        sync_every=settings["roundSteps"],
        fragment_sync_delay=settings["delaySteps"],
        fragment_update_alpha=settings["localShare"],
    )


servers: list[object] = []
transformers.set_seed(1)
model = transformers.AutoModelForCausalLM.from_config(
    transformers.AutoConfig.from_pretrained(settings["shape"]), dtype=torch.float32
)
optimizer = MuonWithAdamW(model, settings["learningRate"])
network = data_parallel(model) if settings["method"] == "ddp" else model
with streaming_diloco(model, optimizer) if settings["method"] == "torchft" else contextlib.nullcontext():
    for step, batch in enumerate(own_batches()):
        network(batch, labels=batch, use_cache=False).loss.backward()
        nn.utils.clip_grad_norm_(model.parameters(), 1.0)
        optimizer.update(step)
        model.zero_grad()
if RANK == 0:
    model.save_pretrained(settings["out"])
# torchft's threads would block a normal exit.
os._exit(0)
