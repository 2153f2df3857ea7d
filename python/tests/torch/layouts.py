"""Run by torchrun on four ranks: each parallel layout trains rightly in a real run, or is refused.

Usage: layouts.py [NAME…]
"""

from __future__ import annotations

import copy
import json
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812
from safetensors.torch import load_file
from torch import nn
from torch.distributed.algorithms.ddp_comm_hooks import post_localSGD_hook as post_local
from torch.distributed.algorithms.join import Join
from torch.distributed.algorithms.model_averaging.averagers import PeriodicModelAverager
from torch.distributed.device_mesh import DeviceMesh, init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.optim import PostLocalSGDOptimizer, ZeroRedundancyOptimizer
from torch.distributed.pipelining import PipelineStage, ScheduleGPipe
from torch.distributed.tensor import DTensor, Shard, distribute_tensor
from torch.distributed.tensor.parallel import ColwiseParallel, RowwiseParallel, parallelize_module
from torch.distributed.tensor.placement_types import _StridedShard

import heliotrope
from heliotrope.errors import HelioError
from heliotrope.island.calls import Work
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch import model_file
from heliotrope.torch.conversion import Conversion
from heliotrope.torch.data_parallel import DataParallel
from heliotrope.torch.description import Saved
from heliotrope.torch.fragments import ModelFragments, Span
from heliotrope.torch.holdings import StoredHoldings
from heliotrope.torch.model_state import bytes_of
from heliotrope.torch.parameters import local_tensor
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.stored import stored
from tests.hosts import MODEL_RUN, Host
from tests.warm_hosts import warm_hosting

STEPS, TOKENS = 4, 4 * 6
NOWHERE = "http://127.0.0.1:9/join/run#invitation=eyJydW4iOiJydW4ifQ.AA"
LAYOUTS: dict[str, Callable[[], None]] = {}


def layout(check: Callable[[], None]) -> Callable[[], None]:
    LAYOUTS[check.__name__] = check
    return check


class Net(nn.Module):
    """Or one pipeline stage of it."""

    def __init__(self, *kept: str, seed: int = 0) -> None:
        super().__init__()
        torch.manual_seed(seed)
        every = {"embed": nn.Embedding(16, 8), "up": nn.Linear(8, 12), "act": nn.Tanh()}
        every |= {"down": nn.Linear(12, 8), "head": nn.Linear(8, 16)}
        self.layers = nn.ModuleDict({name: each for name, each in every.items() if name in (kept or every)})

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        for layer in self.layers.values():
            x = layer(x)
        return x


def ids_of(replica: int) -> torch.Tensor:
    return torch.randint(16, (4, 6), generator=torch.Generator().manual_seed(replica))


def loss_of(logits: torch.Tensor, ids: torch.Tensor) -> torch.Tensor:
    return F.cross_entropy(logits.flatten(0, 1), ids.flatten())


def mesh_of(*names: str) -> Any:
    return init_device_mesh("cpu", (2, 2) if len(names) == 2 else (4,), mesh_dim_names=names)


def joining(link: str, model: Any, **options: Any) -> tuple[heliotrope.Island, torch.optim.Optimizer]:
    parts = nn.ModuleList(model if isinstance(model, list) else [model])
    optimizer = torch.optim.Adam([{"params": list(parts.parameters())}], 1e-2, foreach=False)
    return heliotrope.join(
        link, model, optimizer, quiet=True, allow_unmasked=True, step_timeout_s=120, **options
    ), optimizer


def train(link: str, model: Any, backward: Callable[[], Any], steps: int = STEPS, **options: Any) -> None:
    island, optimizer = joining(link, model, **options)
    with island:
        for _ in range(steps):
            if (loss := backward()) is not None:
                island.loss(loss)
            optimizer.step()
            optimizer.zero_grad()
            if island.should_stop:
                break


def step_of(model: nn.Module, ids: torch.Tensor) -> Callable[[], torch.Tensor]:
    def backward() -> torch.Tensor:
        loss = loss_of(model(ids), ids)
        loss.backward()
        return loss

    return backward


@contextmanager
def hosted(steps: int = STEPS, **outer: Any) -> Iterator[tuple[str, Host | None]]:
    """The link of a new run and, on rank 0, its host."""
    run = {**MODEL_RUN, "outer": {"innerSteps": 2, "fragments": 1, **outer}, "stop": {"steps": steps}}
    with ExitStack() as stack:
        host = None
        if dist.get_rank() == 0:
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            host = stack.enter_context(warm_hosting(folder, run))
        link = [host and host.link]
        dist.broadcast_object_list(link)
        yield link[0], host
        dist.barrier()


def require_result(
    host: Host | None, model: nn.Module, tokens_per_step: int, whole: nn.Module | None = None
) -> None:
    """Every rank's weights are the saved ones, which load into the whole model."""
    result: list[Any] = [None]
    if host is not None:
        saved = {name: each.clone() for name, each in load_file(host.final_model()).items()}
        result = [(saved, json.loads((host.model.parent / "summary.json").read_text())["tokens"])]
    dist.broadcast_object_list(result)
    saved, tokens = result[0]
    assert tokens == STEPS * tokens_per_step, tokens
    if "layers.embed.weight" in saved:
        first = (whole or Net()).state_dict()
        assert saved.keys() == first.keys()
        assert not any(torch.equal(each, saved[name]) for name, each in first.items())
    for name, tensor in model.state_dict().items():
        own = tensor.full_tensor() if isinstance(tensor, DTensor) else tensor
        assert "batches" in name or torch.equal(own, saved[name]), name


def records_of(host: Host, kind: str) -> list[dict[str, Any]]:
    records = map(json.loads, (host.model.parent / "metrics.jsonl").read_text().splitlines())
    return [each for each in records if each["kind"] == kind]


def reported_losses(host: Host) -> list[float]:
    return [each["progress"]["loss"] for each in records_of(host, "progress")]


def refused(model: Any, said: str) -> None:
    """No host listens at this link, so the refusal precedes any upload."""
    with pytest.raises(HelioError, match=said), joining(NOWHERE, model, reconnect_timeout_s=1)[0]:
        pass


@layout
def refusals() -> None:
    rank = dist.get_rank()
    elsewhere = nn.Linear(4, 4, bias=False)
    elsewhere.weight = nn.Parameter(
        distribute_tensor(torch.ones(4, 4), DeviceMesh("cpu", [0, 1]), [Shard(0)])
    )
    refused(elsewhere, r"Rank 2 has a DTensor of shape \(4, 4\), but is not in its mesh")
    refused(nn.Linear(4, 4 + rank // 2), r"weight has the shape \(4, 4\) on rank 0, and \(5, 4\) on rank 2")
    refused([nn.Linear(4, 4), nn.Linear(4, 4)], "Two pipeline stages have a tensor named weight")
    refused(Net().to(torch.bfloat16 if rank == 3 else torch.float32), "stored in bfloat16")
    frozen = Net()
    frozen.layers.up.requires_grad_(False).weight.data[3, 3] += 1e-3 * (rank == 2)
    refused(frozen, r"ranks 0 and 2 hold different values as layers\.up\.weight,")
    tied = Net("embed" if rank < 2 else "head")
    next(tied.parameters()).data = Net().layers.embed.weight.data
    refused(tied, r"layers\.embed\.weight equals layers\.head\.weight on another pipeline stage")


def averaging(model: nn.Module, ids: torch.Tensor, group: Any = None) -> Callable[[], torch.Tensor]:
    def backward() -> torch.Tensor:
        loss = loss_of(model(ids), ids)
        dist.all_reduce(mean := loss.detach() / dist.get_world_size(group), group=group)
        dist.barrier(group)
        loss.backward()
        for gradient in (local_tensor(each.grad) for each in model.parameters()):
            dist.all_reduce(gradient.div_(dist.get_world_size(group)), group=group)
        return mean

    return backward


def summing(model: nn.Module, ids: torch.Tensor, group: Any = None) -> Callable[[], None]:
    """Plain tensor parallelism: the logits are the sum of the ranks' outputs."""

    def backward() -> None:
        own = model(ids)
        dist.all_reduce(total := own.detach().clone(), group=group)
        loss = loss_of(total + own - own.detach(), ids)
        # Logging must not hide the sum.
        dist.all_reduce(loss.detach().clone(), group=group)
        loss.backward()

    return backward


def require_like_one_process(model: nn.Module, batches: int, optimizer_of: Callable[..., Any]) -> None:
    alone, ids = Net(), torch.cat([ids_of(each) for each in range(batches)])
    optimizer = optimizer_of(alone.parameters())
    for _ in range(STEPS):
        optimizer.step(lambda: [optimizer.zero_grad(), step_of(alone, ids)()][1])
    torch.testing.assert_close(model.state_dict(), alone.state_dict(), rtol=0, atol=1e-4)


ADAM = partial(torch.optim.Adam, lr=1e-2)
AVERAGE = {"strategy": "fedavg", "weightByExamples": False, "tailAverage": 0}


@layout
def unequal_starts() -> None:
    """Shards are refused before the run has a model. Replicas train like one process with the first seed."""
    rank = dist.get_rank()
    with hosted(**AVERAGE) as (link, host):
        shards = Net("embed", "head", seed=rank)
        with pytest.raises(HelioError, match=r"ranks 0 and 1 hold different values as layers\.embed"):
            train(link, shards, summing(shards, ids_of(0)))
        model = Net(seed=rank)
        train(link, model, averaging(model, ids_of(rank)))
        require_result(host, model, 4 * TOKENS)
    require_like_one_process(model, 4, ADAM)


@layout
def unequal_starts_with_one_batch_and_a_closure() -> None:
    """Logging, and collectives before the forward pass or after the backward pass, are no sign of shards."""
    model, lbfgs = Net(seed=dist.get_rank()), partial(torch.optim.LBFGS, lr=0.1, max_iter=2)
    optimizer, methods = lbfgs(model.parameters()), dict(vars(dist.ProcessGroup))
    with hosted(**AVERAGE) as (link, host):
        with heliotrope.join(link, model, optimizer, quiet=True, allow_unmasked=True, tokens=lambda: TOKENS):
            dist.broadcast(ids := ids_of(dist.get_rank()), 0)
            # As for a moving average. The island's hooks must not prevent it.
            copy.deepcopy(model)(ids)
            for _ in range(STEPS):
                optimizer.step(lambda: [optimizer.zero_grad(), averaging(model, ids)()][1])
        require_result(host, model, TOKENS)
    require_like_one_process(model, 1, lbfgs)
    assert dict(vars(dist.ProcessGroup)) == methods


@layout
def unequal_starts_of_sub_meshes() -> None:
    """FSDP2 shards within pairs of ranks. Between the pairs, the loop has plain shards, or replicas."""
    mesh, rank = mesh_of("across", "within"), dist.get_rank()
    across, pair = mesh["across"].get_group(), mesh["across"].get_local_rank()
    with hosted(**AVERAGE) as (link, host):
        shards = fully_shard(Net("embed", "head", seed=pair), mesh=mesh["within"])
        with pytest.raises(HelioError, match=r"ranks 0 and 2 hold different values as layers\.embed"):
            train(link, shards, summing(shards, ids_of(rank % 2), across))
        model = fully_shard(Net(seed=pair), mesh=mesh["within"])
        train(link, model, averaging(model, ids_of(rank), across))
        require_result(host, model, 4 * TOKENS)
    whole = Net()
    whole.load_state_dict({name: each.full_tensor() for name, each in model.state_dict().items()})
    require_like_one_process(whole, 4, ADAM)


@layout
def unequal_starts_in_a_run_that_has_a_model() -> None:
    rank = dist.get_rank()
    with hosted(proximal=0.01) as (link, host):
        model = Net(seed=rank)
        train(link, model, averaging(model, ids_of(rank)), steps=2, name="first")
        model = Net(seed=rank)
        with pytest.raises(HelioError, match="ranks 0 and 1 hold different values"):
            train(link, model, summing(model, ids_of(0)), name="shards")
        model = Net(seed=rank)
        train(link, model, averaging(model, ids_of(rank)), name="replicas")
        require_result(host, model, 4 * TOKENS)


@layout
def tensor_parallel_with_ddp() -> None:
    """DDP replaces the DTensors with their shards, and unregisters these at its first forward pass."""
    mesh, model = mesh_of("dp", "tp"), Net()
    parallelize_module(model.layers, mesh["tp"], {"up": ColwiseParallel(), "down": RowwiseParallel()})
    wrapped = nn.parallel.DistributedDataParallel(model, device_mesh=mesh["dp"])
    optimizer = torch.optim.SGD(wrapped.parameters(), 0.1)
    with hosted() as (link, host):
        train(link, wrapped, step_of(wrapped, ids_of(mesh["dp"].get_local_rank())))
        require_result(host, model, 2 * TOKENS)
        if host is not None:
            whole = Net()
            whole.load_state_dict(load_file(host.final_model()))
        expected = [None if host is None else whole(ids_of(0)).detach()]
        dist.broadcast_object_list(expected)
        torch.testing.assert_close(model(ids_of(0)), expected[0])
    with pytest.raises(HelioError, match="before the first forward pass"):
        heliotrope.join(NOWHERE, wrapped, optimizer)


@layout
def uneven_and_empty_shards() -> None:
    """Of five rows, the last rank has none. Only the first has a value of the last bias."""
    torch.manual_seed(0)
    model = fully_shard(nn.Sequential(nn.Linear(3, 5), nn.Linear(5, 1)), mesh=mesh_of("dp"))
    with hosted() as (link, host):
        train(link, model, lambda: model(torch.rand(2, 3)).square().mean().backward())
        require_result(host, model, 4 * 2)


@layout
def tied_stages_and_an_empty_one() -> None:
    """The first and the last stage register one weight under one name, and sum its gradients."""
    rank, ends = dist.get_rank(), dist.new_group([0, 3])
    stage = Net(*[("embed",), ("up",), ("act",), ("down", "embed")][rank])
    ids, shapes = ids_of(0), [None, (4, 6, 8), (4, 6, 12), (4, 6, 12)]
    if rank == 3:
        stage.forward = lambda x: stage.layers.down(x) @ stage.layers.embed.weight.T

    def backward() -> None:
        x = ids if rank == 0 else torch.empty(shapes[rank])
        if rank > 0:
            dist.recv(x, rank - 1)
        y = stage(x.requires_grad_(rank > 0))
        if rank == 3:
            loss_of(y, ids).backward()
        else:
            dist.send(y.detach(), rank + 1)
            dist.recv(gradient := torch.empty_like(y), rank + 1)
            y.backward(gradient)
        if rank > 0:
            dist.send(x.grad, rank - 1)
        if rank in (0, 3):
            dist.all_reduce(stage.layers.embed.weight.grad, group=ends)

    with hosted() as (link, host):
        train(link, stage, backward)
        require_result(host, stage, TOKENS, whole=Net("embed", "up", "down"))


@layout
def experts_as_dtensors() -> None:
    rank, mesh = dist.get_rank(), mesh_of("ep")
    model = Net("embed")
    model.experts = nn.Parameter(distribute_tensor(torch.randn(4, 8, 16), mesh, [Shard(0)]))
    model.forward = lambda ids: model.layers.embed(ids) @ model.experts.to_local()[0]
    whole = Net("embed")
    whole.experts = nn.Parameter(model.experts.full_tensor().detach())
    backward = step_of(model, ids_of(rank))
    with hosted() as (link, host):
        train(link, model, lambda: [backward(), dist.all_reduce(model.layers.embed.weight.grad)][0])
        require_result(host, model, 4 * TOKENS, whole=whole)


def exchanged(tensor: torch.Tensor) -> torch.Tensor:
    """Each rank gets one row from every rank, as experts get their tokens."""
    dist.all_to_all_single(received := torch.empty_like(tensor), tensor.detach().contiguous())
    return received + tensor - tensor.detach()


def require_refused_before_any_merge(model: nn.Module, backward: Callable[[], Any], name: str) -> None:
    with hosted() as (link, host):
        with pytest.raises(HelioError, match=rf"Training has made {name}.* differ.* look like shards"):
            train(link, model, backward)
        assert host is None or not records_of(host, "merge")


@layout
def shards_that_start_equal() -> None:
    model = Net()
    model.layers.up.register_forward_pre_hook(lambda _, inputs: exchanged(inputs[0]))
    require_refused_before_any_merge(model, step_of(model, ids_of(dist.get_rank())), "layers.embed")


@layout
def experts_with_other_seeds() -> None:
    model = Net(seed=dist.get_rank())
    model.layers.up.register_forward_pre_hook(lambda _, inputs: exchanged(inputs[0]))
    require_refused_before_any_merge(model, step_of(model, ids_of(dist.get_rank())), "layers.embed")


@layout
def own_heads_on_a_common_trunk() -> None:
    model = Net("embed", "head")
    backward = step_of(model, ids_of(dist.get_rank()))
    require_refused_before_any_merge(
        model, lambda: [backward(), dist.all_reduce(model.layers.embed.weight.grad)][0], "layers.head"
    )


@layout
def stages_with_one_name() -> None:
    torch.manual_seed(0)
    stage, rank, x = nn.Linear(8, 8), dist.get_rank(), torch.rand(4, 8)
    schedule = ScheduleGPipe(PipelineStage(stage, rank, 4, torch.device("cpu")), 4, loss_fn=F.mse_loss)
    inputs, target = [x] if rank == 0 else [], x if rank == 3 else None
    require_refused_before_any_merge(
        stage, lambda: [schedule.step(*inputs, target=target), None][1], "weight"
    )


@torch.no_grad()
def average_weights(model: nn.Module) -> None:
    for each in map(local_tensor, model.parameters()):
        dist.all_reduce(each.div_(dist.get_world_size()))


def local_sgd(model: nn.Module, period: int, *, gathers: bool = False, warns: bool = False) -> None:
    """A run that only averages equals the same loop alone, with one more mean at the end of each round."""
    ids, alone, steps = ids_of(dist.get_rank()), Net(), 8

    def loop(net: nn.Module, link: str | None, periods: list[int]) -> None:
        optimizer = torch.optim.SGD(net.parameters(), 0.5, momentum=0.5)
        with heliotrope.join(link, net, optimizer, quiet=True, allow_unmasked=True, step_timeout_s=120):
            for step in range(1, steps + 1):
                logits = net(ids)
                if gathers:
                    dist.all_gather([torch.empty_like(ids) for _ in range(4)], logits.argmax(-1))
                loss_of(logits, ids).backward()
                optimizer.step()
                optimizer.zero_grad()
                if any(step % each == 0 for each in periods):
                    average_weights(net)

    with hosted(steps, **AVERAGE, innerSteps=4) as (link, host):
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            loop(model, link, [period])
        assert host is None or host.final_model().exists()
    assert sum("separately" in str(each.message) for each in caught) == (warns and dist.get_rank() > 0)
    loop(alone, None, [period, 4])
    torch.testing.assert_close(model.state_dict(), alone.state_dict(), rtol=0, atol=2e-3)


@layout
def local_sgd_that_gathers_predictions() -> None:
    """The ranks start with other seeds, communicate in each pass, and differ at each upload."""
    local_sgd(Net(seed=dist.get_rank()), 3, gathers=True)


@layout
def local_sgd_with_a_mean_after_each_step() -> None:
    local_sgd(Net(), 1)
    local_sgd(Net(seed=dist.get_rank()), 1, gathers=True)


@layout
def local_sgd_with_a_period_longer_than_a_round() -> None:
    local_sgd(Net(), 7, warns=True)


def train_to_the_end(model: nn.Module, optimizer: Any, epoch: Callable[[heliotrope.Island], None]) -> None:
    """With the default codecs and outer momentum, and two fragments. All ranks get the saved weights."""
    ids = ids_of(dist.get_rank())
    with hosted(12, innerSteps=4, fragments=2) as (link, host):
        with heliotrope.join(
            link, model, optimizer, quiet=True, allow_unmasked=True, step_timeout_s=120
        ) as island:
            while not island.should_stop:
                epoch(island)
        saved: list[Any] = [
            host and {name: each.clone() for name, each in load_file(host.final_model()).items()}
        ]
        dist.broadcast_object_list(saved)
    result = Net()
    result.load_state_dict(saved[0])
    assert loss_of(result(ids), ids) < loss_of(Net()(ids), ids)


def one_step(model: nn.Module, optimizer: Any) -> None:
    step_of(model, ids_of(dist.get_rank()))()
    optimizer.step()
    optimizer.zero_grad()


@layout
def local_sgd_of_accelerate() -> None:
    from accelerate import Accelerator
    from accelerate.local_sgd import LocalSGD

    accelerator, model = Accelerator(cpu=True), Net()
    model, optimizer = accelerator.prepare(model, ADAM(model.parameters()))
    with LocalSGD(accelerator, model, local_sgd_steps=3) as local:
        assert local.enabled
        train_to_the_end(model, optimizer, lambda _: [one_step(model, optimizer), local.step()][0])


@layout
def post_local_sgd() -> None:
    """After a warm-up with DDP, pairs of ranks average their gradients, and all average their weights."""
    model, (pair, _) = nn.parallel.DistributedDataParallel(Net()), dist.new_subgroups(2)
    state = post_local.PostLocalSGDState(None, pair, start_localSGD_iter=3)
    model.register_comm_hook(state, post_local.post_localSGD_hook)
    optimizer = PostLocalSGDOptimizer(ADAM(model.parameters()), PeriodicModelAverager(3, warmup_steps=3))
    train_to_the_end(model, optimizer, lambda _: one_step(model, optimizer))


@layout
def local_sgd_of_a_compiled_model() -> None:
    """DDP broadcasts the buffer in the first pass. The first upload precedes the first mean."""
    net, steps = Net(), count(1)
    net.register_buffer("table", torch.ones(8), persistent=False)
    wrapped = nn.parallel.DistributedDataParallel(net)
    model, optimizer = torch.compile(wrapped, backend="eager"), ADAM(net.parameters())

    def epoch(_: heliotrope.Island) -> None:
        one_step(model, optimizer)
        if next(steps) % 8 == 0:
            average_weights(net)

    with wrapped.no_sync():
        train_to_the_end(model, optimizer, epoch)


@layout
def gossip() -> None:
    """Each rank moves toward its neighbor after every step, so no two are ever equal."""
    model, rank = Net(), dist.get_rank()
    optimizer = ADAM(model.parameters())

    def epoch(_: heliotrope.Island) -> None:
        one_step(model, optimizer)
        for each in (parameter.detach() for parameter in model.parameters()):
            sending = dist.isend(each.clone(), (rank + 1) % 4)
            dist.recv(theirs := torch.empty_like(each), (rank - 1) % 4)
            sending.wait()
            each.lerp_(theirs, 0.5)

    train_to_the_end(model, optimizer, epoch)


def uneven_epochs(optimizer_of: Callable[..., Any], batches: list[int]) -> None:
    model, methods = nn.parallel.DistributedDataParallel(Net()), dict(vars(Join))
    optimizer = optimizer_of(model.parameters())

    def epoch(island: heliotrope.Island) -> None:
        with Join([model, optimizer]) if isinstance(optimizer, ZeroRedundancyOptimizer) else model.join():
            for _ in range(batches[dist.get_rank()]):
                assert island.may_train()
                one_step(model, optimizer)
            if batches[dist.get_rank()] > min(batches) and not island.should_stop:
                with pytest.raises(HelioError, match=r"uneven inputs.*Save checkpoints after"):
                    island.state_dict()
        island.state_dict()

    train_to_the_end(model, optimizer, epoch)
    assert dict(vars(Join)) == methods


@layout
def uneven_inputs() -> None:
    """Rank 0 runs out first. The ranks' Adam states then differ, and so do their later steps."""
    uneven_epochs(ADAM, [3, 5, 4, 5])


@layout
def uneven_inputs_with_a_sharded_optimizer() -> None:
    uneven_epochs(partial(ZeroRedundancyOptimizer, optimizer_class=torch.optim.Adam, lr=1e-2), [5, 1, 4, 3])


@layout
def unequal_starts_with_one_batch_that_gather_predictions() -> None:
    model = Net(seed=dist.get_rank())
    model.register_forward_hook(lambda _, __, logits: [exchanged(logits), None][1])
    with hosted(**AVERAGE) as (link, host):
        train(link, model, averaging(model, ids_of(0)))
        require_result(host, model, TOKENS)
    require_like_one_process(model, 1, ADAM)


@layout
def placeholder_losses() -> None:
    """Each row has the ranks' losses in one report, and then the island's."""
    nan = float("nan")
    for reports in (
        [([-1, -1, 2.5, 3.0], 2.5), ([-1, -1, 2.0, 3.5], 2.75)],
        [([-1, nan, 0, -0.25], -0.25), ([-1, nan, 0, -1], -1)],
        [([-1, -1, 200, 202], 201)],
        [([-1.5, -2.5, -0.5, 0.5], -1)],
        [([0, 0, 0, 0], 0)],
    ):
        parallel = DataParallel(Net(), [], Ranks(60))
        for losses, expected in reports:
            assert parallel.combined(Work(1, float(losses[dist.get_rank()]))).loss == expected


@layout
def strided_shards() -> None:
    """Against `distribute_tensor`, also through a conversion that splits a tensor and reorders its rows."""

    def convert(state: dict[str, torch.Tensor]) -> dict[str, torch.Tensor]:
        rows = state["w"]
        return {"a": rows[:8].view(2, 2, 2, -1).transpose(1, 2).flatten(0, 2), "b": rows[8:].flip(0)}

    mesh, ranks = mesh_of("dp", "tp"), Ranks(60)
    whole = torch.arange(12.0 * 5).view(12, 5)
    for placements in (
        (_StridedShard(0, split_factor=2), Shard(0)),
        (_StridedShard(0, split_factor=3), Shard(1)),
        (Shard(1), Shard(1)),
    ):
        for is_converted in (False, True):
            tensor = distribute_tensor(whole.clone(), mesh, placements)
            held = Conversion(convert).parts("w", tensor) if is_converted else {"w": stored(tensor)}
            expected = convert({"w": whole}) if is_converted else {"w": whole}
            tensors = [
                Tensor(name, tuple(expected[name].shape), "other", i, 0) for i, name in enumerate(held)
            ]
            fragments = [Fragment(each.elements, (each,)) for each in tensors]
            model = ModelFragments(StoredHoldings(held.copy, lambda: None), fragments, ranks)
            for number, (name, values) in enumerate(expected.items()):
                assert torch.equal(held[name].whole(), values)
                into = torch.zeros(values.numel()).numpy() if ranks.is_first else None
                model.read(number, into)
                assert into is None or into.tolist() == values.flatten().tolist()
                span = Span(number, 0, values.numel(), 0)
                model.write(model.scatter([span], {} if into is None else {span: -into}), 0.0, None)
            assert torch.equal(tensor.full_tensor(), -whole)


@layout
def stages_wait_outside_their_own_groups() -> None:
    """No rank gathers a tensor before rank 0 has written the previous one, however slow its disk is."""
    mesh, ranks = mesh_of("pp", "dp"), Ranks(60)
    store = dist.distributed_c10d._get_default_store()
    first = 3 * mesh["pp"].get_local_rank()
    written_before: list[int] = []

    class Watched(Saved):
        def values(self) -> torch.Tensor:
            written_before.append(store.add("written", 0))
            return super().values()

    def slowly(values: torch.Tensor) -> memoryview:
        time.sleep(0.05)
        store.add("written", 1)
        return bytes_of(values)

    wholes = {f"w{number}": torch.full((4, 2), float(number)) for number in range(6)}
    own = list(wholes)[first : first + 3]
    tensors = [Watched(name, name, distribute_tensor(wholes[name], mesh["dp"], [Shard(0)])) for name in own]
    with tempfile.TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        patch.setattr(model_file, "bytes_of", slowly)
        file = Path(folder, "model") if ranks.is_first else None
        model_file.write_described(None, tensors, file, ranks)
        if file is not None:
            torch.testing.assert_close(load_file(file), wholes)
    assert written_before == [first, first + 1, first + 2]


@layout
def offloaded_shards() -> None:
    """A shard in host memory is gathered on the mesh's device. The meta device stands in for a GPU."""
    mesh = mesh_of("dp")
    tensor = distribute_tensor(torch.ones(8, 2), mesh, [Shard(0)])
    gathered_on: list[str] = []

    def full_tensor(sharded: DTensor) -> torch.Tensor:
        gathered_on.append(sharded._local_tensor.device.type)
        return torch.ones(8, 2)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(DeviceMesh, "device_type", "meta")
        patch.setattr(DTensor, "full_tensor", full_tensor)
        stored(tensor).whole()
    assert gathered_on == ["meta"]


@layout
def gloo_on_the_wrong_interface() -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("GLOO_SOCKET_IFNAME", "missing0")
        with pytest.raises(HelioError) as raised:
            Ranks(60)
    assert "set GLOO_SOCKET_IFNAME" in raised.value.remedy


@layout
def pipeline_then_hybrid() -> None:
    """Two stages of two replicas start a run. FSDP2 with tensor parallelism finishes it."""
    mesh = mesh_of("pp", "dp")
    is_last, ids = mesh["pp"].get_local_rank() == 1, ids_of(mesh["dp"].get_local_rank())
    stage = fully_shard(Net("down", "head") if is_last else Net("embed", "up", "act"), mesh=mesh["dp"])
    piece = PipelineStage(stage, int(is_last), 2, torch.device("cpu"), group=mesh["pp"].get_group())
    schedule = ScheduleGPipe(piece, 2, loss_fn=loss_of)

    def backward() -> torch.Tensor:
        losses: list[torch.Tensor] = []
        schedule.step(target=ids, losses=losses) if is_last else schedule.step(ids)
        # The first stage reports torchtitan's placeholder.
        return sum(losses) / 2 if is_last else torch.tensor([-1.0])

    with hosted() as (link, host):
        train(link, stage, backward, steps=2, name="pipeline")
        mesh, model = mesh_of("dp", "tp"), Net()
        parallelize_module(model.layers, mesh["tp"], {"up": ColwiseParallel(), "down": RowwiseParallel()})
        fully_shard(model, mesh=mesh["dp"])
        # Equal batches of two data-parallel ranks count twice.
        train(link, model, step_of(model, ids_of(0)), name="hybrid", trainable_later=["layers.head"])
        require_result(host, model, 2 * TOKENS)
        if host is not None:
            first = sum(loss_of(Net()(ids_of(replica)), ids_of(replica)).item() for replica in (0, 1)) / 2
            assert first - 0.2 < next(each for each in reported_losses(host) if each > 0) <= first + 1e-6


@layout
def hybrid_sharding() -> None:
    """The replicas start with different weights."""
    model = fully_shard(Net(seed=dist.get_rank()), mesh=mesh_of("replicate", "shard"))
    with hosted() as (link, host):
        train(link, model, step_of(model, ids_of(dist.get_rank())), tokens=lambda: TOKENS)
        require_result(host, model, 4 * TOKENS)


@layout
def tensor_parallel_with_reported_tokens() -> None:
    model = Net()
    parallelize_module(model.layers, mesh_of("tp"), {"up": ColwiseParallel(), "down": RowwiseParallel()})
    with hosted() as (link, host):
        train(link, model, step_of(model, ids_of(0)), tokens=lambda: TOKENS)
        require_result(host, model, TOKENS)


@layout
def context_parallel() -> None:
    """Each rank gets the whole batch, and computes a part of its positions."""
    mesh = mesh_of("dp", "cp")
    model, ids = fully_shard(Net(), mesh=mesh), ids_of(mesh["dp"].get_local_rank())
    mine = slice(mesh["cp"].get_local_rank(), None, 2)
    with hosted() as (link, host):
        train(link, model, lambda: loss_of(model(ids)[:, mine], ids[:, mine]).backward())
        require_result(host, model, 2 * TOKENS)


@layout
def experts_with_own_names() -> None:
    rank = dist.get_rank()
    torch.manual_seed(0)
    model = nn.Sequential()
    model.add_module("embed", nn.Embedding(16, 8))
    model.add_module(f"expert_{rank}", nn.Linear(8, 16))
    backward = step_of(model, ids_of(rank))
    with hosted() as (link, host):
        train(link, model, lambda: [backward(), dist.all_reduce(model.embed.weight.grad)][0])
        require_result(host, model, 4 * TOKENS)


@layout
def unsynchronized_statistics() -> None:
    torch.manual_seed(0)
    model = nn.Sequential(nn.BatchNorm1d(3, momentum=1.0), nn.Linear(3, 1))
    wrapped = nn.parallel.DistributedDataParallel(model, forward_sync_buffers=False)
    x = torch.tensor([[-1.0] * 3, [1.0] * 3]) + dist.get_rank()
    with hosted() as (link, host):
        train(link, wrapped, lambda: wrapped(x).square().mean().backward())
        require_result(host, model, 4 * 2)
    assert model[0].running_mean.tolist() == [(0 + 1 + 2 + 3) / 4] * 3


def main() -> None:
    dist.init_process_group("gloo")
    for name in sys.argv[1:] or LAYOUTS:
        LAYOUTS[name]()
        if dist.get_rank() == 0:
            print(f"passed {name}", flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
