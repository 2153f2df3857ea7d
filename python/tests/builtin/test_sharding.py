"""Sharded ranks on the CPU (gloo). The reference is one unsharded learner, which other tests compare with
plain autograd, `transformers` and TRL. Three ranks divide few tensors evenly, and get unequal shares of rows.
"""

from __future__ import annotations

import copy
import gc
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch
import torch.distributed as dist
import torch.multiprocessing as processes
from safetensors.torch import load_file, save_file
from torch.distributed.fsdp import FSDPModule
from torch.distributed.tensor import DTensor, Shard
from torch.multiprocessing.reductions import StorageWeakRef
from torch.utils._python_dispatch import TorchDispatchMode

from heliotrope import _interruption
from heliotrope.builtin.batch import Batch
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.loop import BuiltinLoop, Machine
from heliotrope.builtin.models.families import build_model
from heliotrope.engine.policy import policy_gradient, score
from heliotrope.errors import HelioError
from heliotrope.torch.parameters import local_tensor, shard_of
from heliotrope.torch.ranks import Ranks
from tests.builtin.shallow_bases import shallow_model
from tests.builtin.tiny_bases import (
    BRANCHES,
    CPU,
    RECORDS,
    VOCABULARY,
    batch_of,
    computed_tokens,
    job_of,
    job_with,
    tensors_of,
    tiny_model,
)
from tests.soak import in_soak

pytestmark = pytest.mark.usefixtures("forked_children")

RANKS = 3
MUON = {"optimizer": "muon", "rate": 0.02, "slowMomentum": {"halfLifeSteps": 4, "share": 0.3}}


def on_ranks(check: Callable[..., None], folder: Path, *arguments: Any) -> None:
    processes.spawn(_as_rank, (check, folder, arguments), nprocs=RANKS)


def _as_rank(rank: int, check: Callable[..., None], folder: Path, arguments: tuple[Any, ...]) -> None:
    torch.set_num_threads(1)
    dist.init_process_group("gloo", (folder / "store").as_uri(), rank=rank, world_size=RANKS)
    (folder / str(rank)).mkdir()
    check(folder / str(rank), *arguments)
    dist.destroy_process_group()


def own_job(architecture: str = "llama", layers: int = 4, **inner: Any) -> dict[str, Any]:
    job = job_with({"architecture": architecture, "width": 32, "layers": layers, "heads": 2})
    job["inner"] |= {"clipNorm": 0.1, **inner}
    return job


def learner_of(
    job: dict[str, Any], folder: Path, model: Any = None, *, sharded: bool = True, **options: Any
) -> Learner:
    """Starts from `model`, or from seeded values. Only the last rank lacks memory."""
    torch.manual_seed(0)
    if model is None:
        shapes = build_model(job, VOCABULARY, [], 0).named_parameters()
        tensors = {name: 0.2 * torch.randn_like(p) + (p.ndim == 1) for name, p in shapes}
    else:
        tensors = tensors_of(model)
    base = folder / "base.safetensors"
    if not base.exists() or model is None:
        save_file(tensors, base)
    if sharded:
        memory_bytes = 0 if dist.get_rank() == RANKS - 1 else 2**40
        options = {"ranks": dist.group.WORLD, "memory_bytes": memory_bytes, **options}
    learner = Learner(copy.deepcopy(job), DataShape(VOCABULARY), seed=0, device=CPU, base=base, **options)
    for name, parameter in learner.parameters.items():
        local_tensor(parameter).copy_(tensors[name][shard_of(parameter).slices])
    learner.anchor({name: 0.9 * shard.detach() for name, shard in learner.shards.items()})
    return learner


def pair(job: dict[str, Any], folder: Path, model: Any = None, **options: Any) -> tuple[Learner, Learner]:
    sharded = learner_of(job, folder, model, **options)
    assert sharded.plan.sharded
    return sharded, learner_of(job, folder, model, sharded=False)


def joined(tensors: Any) -> torch.Tensor:
    """The whole tensors as one vector. One collective gathers all shards, because each is slow on a CPU."""
    tensors = [each.detach() for each in tensors if torch.is_tensor(each)]
    own = {n: each.to_local().numpy() for n, each in enumerate(tensors) if isinstance(each, DTensor)}
    if own:
        gathered: list[Any] = [None] * RANKS
        dist.all_gather_object(gathered, own)
        for n in own:
            whole = torch.from_numpy(np.concatenate([shards[n] for shards in gathered]))
            assert (tensors[n].placements, tensors[n].shape) == ((Shard(0),), whole.shape)
            tensors[n] = whole
    return torch.cat([each.flatten() for each in tensors])


def from_first_rank(compute: Callable[[], Any]) -> Any:
    """Every rank compares with the unsharded learner, but only the first one runs it."""
    if not dist.is_initialized():
        return compute()
    result = [compute() if dist.get_rank() == 0 else None]
    dist.broadcast_object_list(result)
    return result[0]


def gradient_of(learner: Learner) -> torch.Tensor:
    return joined(parameter.grad for parameter in learner.parameters.values())


def assert_close(got: torch.Tensor, expected: torch.Tensor, tolerance: float = 1e-4) -> None:
    assert (got - expected).norm() < tolerance * expected.norm()


def assert_same_step(sharded: Learner, whole: Learner, batch: Any) -> None:
    got = sharded.step(batch)
    expected, gradient = from_first_rank(lambda: (whole.step(batch), gradient_of(whole)))
    assert (got.loss, got.grad_norm) == pytest.approx((expected.loss, expected.grad_norm), rel=1e-4)
    assert_close(gradient_of(sharded), gradient, 1e-3)


def assert_trains_alike(sharded: Learner, whole: Learner, batch: Any, steps: int = 3) -> None:
    first = from_first_rank(lambda: joined(whole.parameters.values()))
    for _ in range(steps):
        assert_same_step(sharded, whole, batch)
    last, state, held_out = from_first_rank(
        lambda: (joined(whole.parameters.values()), joined(whole.state().values()), whole.evaluate([batch]))
    )
    assert_close(joined(sharded.parameters.values()) - first, last - first, 5e-3)
    assert_close(joined(sharded.state().values()), state, 1e-3)
    assert sharded.evaluate([batch]).loss_sum == pytest.approx(held_out.loss_sum, rel=1e-4)


def test_own_decoders_train_like_one_device(tmp_path: Path) -> None:
    on_ranks(_own_decoders, tmp_path)


def _own_decoders(folder: Path) -> None:
    # Adam would scale up the rounding error of GPT-2's key bias, whose gradient is zero.
    jobs = [own_job(), own_job(**MUON, dropout=0.1, recompute=True), own_job("gpt2", 6, **MUON, epsilon=1e-4)]
    jobs.append(own_job(optimizer="sgd", labelSmoothing=0.1) | {"data": {}})
    jobs[-1]["outer"]["proximal"] = 0.1
    for job in jobs:
        sharded, whole = pair(job, folder)
        # The first rank accumulates two micro-batches, and the others one.
        sharded.plan = replace(sharded.plan, micro_rows=1)
        assert sum(shard.numel() for shard in sharded.shards.values()) < 0.35 * len(gradient_of(whole))
        assert_trains_alike(sharded, whole, batch_of())
        # Two ranks have nothing to compute.
        assert_same_step(sharded, whole, batch_of(RECORDS[:1]))
        # Without dropout, the first rank has a prefix tree, and the others a row.
        assert_same_step(sharded, whole, batch_of(BRANCHES))


# Shared key-value layers and tied embeddings; experts and a router loss.
@pytest.mark.parametrize(
    "model_type",
    ["gemma4_text", "mixtral", *in_soak(["phi", "gpt_oss", "qwen3_5_moe_text", "lfm2", "gpt_neox", "phi3"])],
)
def test_transformers_models_train_like_one_device(model_type: str, tmp_path: Path) -> None:
    on_ranks(_transformers_model, tmp_path, model_type)


def _transformers_model(folder: Path, model_type: str) -> None:
    model = tiny_model(model_type)
    if model_type == "mixtral":
        model.config.output_router_logits, model.config.router_aux_loss_coef = True, 0.5
    job = job_of(model)
    job["inner"] |= {"optimizer": "muon", "rate": 0.02, "epsilon": 1e-4, "clipNorm": 0.1}
    sharded, whole = pair(job, folder, model)
    # Ranks may checkpoint different layers, because their records differ in length.
    sharded.plan = replace(sharded.plan, checkpointed_layers=2 * dist.get_rank(), spare_bytes=0)
    assert_trains_alike(sharded, whole, batch_of(), steps=2)


def test_dpo_and_grpo_have_the_gradients_of_one_device(tmp_path: Path) -> None:
    on_ranks(_dpo_and_grpo, tmp_path)


def _dpo_and_grpo(folder: Path) -> None:
    model = shallow_model("qwen3")
    job = job_of(model)
    job["inner"]["epsilon"] = 1e-4
    sharded, whole = pair(job | {"dpo": {"beta": 0.3}}, folder, model)
    reference = sharded._models[1]
    held = sum(each.numel() for each in (*reference.parameters(), *reference.buffers()))
    assert held < 0.1 * sum(p.numel() for p in model.parameters())
    assert_trains_alike(sharded, whole, batch_of(pairs=2), steps=2)
    # Both ranks share a prefix. Then only one does.
    passes = computed_tokens(sharded.model)
    assert_same_step(sharded, whole, batch_of(BRANCHES, pairs=2))
    assert_same_step(sharded, whole, batch_of([*BRANCHES[2:], *RECORDS[2:]], pairs=2))
    assert len(passes) == 2

    sharded, whole = pair(job, folder, model)
    lengths = [[prompt, len(ids) - prompt] for ids, prompt in RECORDS[::2]]
    count = sum(completion for _, completion in lengths)
    request = {"lengths": lengths, "temperature": 1, "clip": 0.2, "klWeight": 0.1}
    terms = torch.tensor([1.0, -4.0, -3.0]).repeat(count)
    payload = torch.cat([*(torch.tensor(ids) for ids, _ in RECORDS[::2]), terms])
    for operation in (score, policy_gradient):
        expected = from_first_rank(partial(operation, whole, request, payload))
        assert_close(operation(sharded, request, payload), expected)
    assert_close(gradient_of(sharded), from_first_rank(partial(gradient_of, whole)))


def test_a_python_islands_checkpoint_resumes_on_another_number_of_ranks(tmp_path: Path) -> None:
    job, residual = own_job(**MUON), np.arange(5, dtype=np.float32)
    first = learner_of(job, tmp_path, sharded=False)
    first.step(batch_of())
    loop_of(first, tmp_path).save("1", (), (residual,))
    on_ranks(_resume_and_save, tmp_path)
    files = sorted(tmp_path.glob("checkpoint-*"))
    assert [each.suffix for each in files] == [".safetensors", ".safetensors", ".dcp"]
    shapes = [{n: t.shape for n, t in load_file(file).items()} for file in files[:2]]
    assert shapes[0] == shapes[1]
    first.step(batch_of())
    for name in ("2", "3"):
        last, restored = learner_of(job, tmp_path, sharded=False), np.zeros(5, np.float32)
        assert loop_of(last, tmp_path).restore(name, (), (restored,)).clocks == ()
        assert restored.tolist() == residual.tolist()
        assert_trains_alike(last, first, batch_of(), steps=1)
        first = learner_of(job, tmp_path, sharded=False)
        loop_of(first, tmp_path).restore("2", (), (restored,))
    (files[2] / "__1_0.distcp").unlink()
    with pytest.raises(HelioError, match=r"checkpoint-3\.dcp is damaged"):
        loop_of(last, tmp_path).restore(None, (), (restored,))


def loop_of(learner: Any, folder: Path) -> BuiltinLoop:
    loop = BuiltinLoop(Ranks(60), None, Machine(CPU))
    loop._trainer, loop._folder = learner, folder
    return loop


def _resume_and_save(folder: Path) -> None:
    learner, residual = learner_of(own_job(**MUON), folder), np.zeros(5, np.float32)
    assert learner.plan.sharded
    # Without a shared folder, only the first rank reads and writes files.
    loop = loop_of(learner, folder.parent if dist.get_rank() == 0 else folder / "missing")

    def call(method: Callable[..., object], checkpoint: str) -> None:
        if dist.get_rank() > 0:
            loop.follow()
        else:
            method(checkpoint, (), (residual,))
            loop.end("go", True)

    call(loop.restore, "1")
    learner.step(batch_of())
    call(loop.save, "2")
    loop._folder = folder.parent
    call(loop.save, "3")
    learner.step(batch_of())
    call(loop.restore, "3")
    call(loop.save, "3")


def test_a_failure_on_one_rank_never_leaves_the_others_waiting(tmp_path: Path) -> None:
    on_ranks(_failures, tmp_path)


def _failures(folder: Path) -> None:
    said: list[str] = []
    job = own_job() | {"data": {}, "batch": 12}
    sharded, whole = pair(job, folder, report=said.append)
    batch = batch_of(RECORDS * 3)
    # What each of the next passes of the second rank does in the middle of the model.
    faults: dict[str, list[Callable[[], object]]] = {"forward": [], "backward": []}

    def fail(direction: str) -> None:
        if dist.get_rank() == 1 and faults[direction]:
            faults[direction].pop()()

    def watch(_module: object, _inputs: object, output: torch.Tensor) -> None:
        fail("forward")
        if output.requires_grad:
            output.register_hook(lambda _: fail("backward"))

    def exhaust() -> None:
        torch.empty(2**60, dtype=torch.uint8)

    sharded.model.blocks[2].mlp.register_forward_hook(watch)
    faults.update(forward=[exhaust], backward=[exhaust])
    assert_same_step(sharded, whole, batch)
    assert said == ["ran out of memory; continuing with float32, sharded, micro-batches of 1 row"]

    faults["backward"] = [lambda: 1 / 0]
    with pytest.raises(RuntimeError, match="ZeroDivisionError"):
        sharded.step(batch)
    faults["forward"] = [exhaust] * 100
    with pytest.raises(HelioError, match="ran out of memory"):
        sharded.step(batch)
    faults["forward"] = [_interruption.requested.set]
    _interruption.check_in_backward(list(sharded.parameters.values()))
    with pytest.raises(_interruption.StepInterruptedError):
        sharded.step(batch)
    _interruption.requested.clear()
    # None of these steps changed anything.
    assert_trains_alike(sharded, whole, batch, steps=1)

    if dist.get_rank() == 2:
        sharded.optimizers[0].step = exhaust
    with pytest.raises(HelioError, match="ran out of memory"):
        sharded.step(batch)


def test_bfloat16_keeps_no_copy_of_the_whole_model(tmp_path: Path) -> None:
    on_ranks(_bfloat16, tmp_path)


class _HalfPeak(TorchDispatchMode):
    """The most bfloat16 elements that were alive at once."""

    def __init__(self) -> None:
        super().__init__()
        self.elements, self._live = 0, {}

    def __torch_dispatch__(self, operator: Any, _types: Any, args: Any = (), kwargs: Any = None) -> Any:
        result = operator(*args, **(kwargs or {}))
        if torch.is_tensor(result) and result.dtype == torch.bfloat16:
            self._live[StorageWeakRef(result.untyped_storage())] = result.untyped_storage().nbytes() // 2
            self._live = {storage: size for storage, size in self._live.items() if not storage.expired()}
            self.elements = max(self.elements, sum(self._live.values()))
        return result


def half_peak_of(learner: Learner, batch: Batch) -> int:
    gc.collect()
    with _HalfPeak() as peak:
        learner.step(batch)
    return peak.elements


def _bfloat16(folder: Path) -> None:
    experts = tiny_model("mixtral")
    cases = [(own_job(layers=8), None), (own_job("gpt2", 8), None), (job_of(experts), experts)]
    for job, model in cases:
        job["inner"]["precision"] = "bfloat16"
        # With one token, nearly all 16-bit values are weights.
        job["data"] = {"packing": True}
        job["context"], batch = 2, batch_of([(RECORDS[0][0][:2], 1)])
        batch = Batch(batch.inputs[:, :2], batch.targets[:, :2], batch.weights[:, :2])
        (folder / "base.safetensors").unlink(missing_ok=True)
        sharded, whole = pair(job, folder, model)
        assert half_peak_of(sharded, batch) < 0.4 * from_first_rank(partial(half_peak_of, whole, batch))
        assert_close(gradient_of(sharded), from_first_rank(partial(gradient_of, whole)), 0.02)


def test_shards_only_if_needed_and_says_what_it_cannot_do(tmp_path: Path) -> None:
    on_ranks(_choices, tmp_path)


def _choices(folder: Path) -> None:
    assert not learner_of(own_job(), folder, memory_bytes=2**40).plan.sharded
    adapted = own_job()
    adapted["model"]["lora"] = {"rank": 2, "alpha": 4}
    assert not learner_of(adapted, folder).plan.sharded

    said: list[str] = []
    learner = learner_of(own_job(), folder, compile=True, report=said.append)
    learner.step(batch_of())
    assert not learner.plan.compiled
    del FSDPModule.reset_iter_state
    assert not learner_of(own_job(), folder, report=said.append).plan.sharded
    assert said[0] == "training without torch.compile, which a sharded model does not use"
    assert "too old to shard the model" in said[1]
