"""A step's result does not depend on how the island fits it into memory. The reference is plain autograd."""

from __future__ import annotations

import copy
import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
import torch.distributed as dist  # noqa: E402
import torch.multiprocessing as processes  # noqa: E402
import torch.nn.functional as F  # noqa: E402, N812
from safetensors.torch import save_file  # noqa: E402

from heliotrope.builtin import devices, loss_scale, losses  # noqa: E402
from heliotrope.builtin.batch import Batch  # noqa: E402
from heliotrope.builtin.dropout import DropoutMasks  # noqa: E402
from heliotrope.builtin.learner import DataShape, Learner  # noqa: E402
from heliotrope.builtin.memory_estimate import activations_of, state_bytes  # noqa: E402
from heliotrope.builtin.models import frozen, layers  # noqa: E402
from heliotrope.builtin.models.families import build_model  # noqa: E402
from heliotrope.errors import HelioError  # noqa: E402
from tests.builtin.reference_runs import RUNS  # noqa: E402

CPU = torch.device("cpu")
VOCABULARY = 2**9
ROWS, CONTEXT, SEED = 4, 48, 7
LORA = {"lora": {"rank": 2, "alpha": 4}}


@pytest.fixture(autouse=True)
def small_chunks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the tiny models take the paths of large ones."""
    monkeypatch.setattr(losses, "_CPU_CHUNK_LOGITS", 10 * VOCABULARY)
    monkeypatch.setattr(frozen, "_CPU_BLOCK_WEIGHTS", 2_500)
    monkeypatch.setattr(layers, "_SPARSE_GRADIENT_ELEMENTS", VOCABULARY)


def job_of(architecture: str = "llama", model: dict[str, Any] | None = None, **inner: Any) -> dict[str, Any]:
    job = copy.deepcopy(RUNS["llama, adamw, wsd"]["job"])
    job["model"] = {"architecture": architecture, "width": 32, "layers": 2, "heads": 2, **(model or {})}
    job["inner"].update({"dropout": 0.1, "labelSmoothing": 0.1, "clipNorm": 1e9, "microBatches": 1, **inner})
    return {**job, "batch": ROWS, "context": CONTEXT}


def batch_of(seed: int = 0) -> Batch:
    """Rows with a prompt and padding, and one without targets."""
    inputs, targets = np.random.default_rng(seed).integers(0, VOCABULARY, (2, ROWS, CONTEXT))
    weights = np.zeros((ROWS, CONTEXT), np.float32)
    weights[0, 5:30], weights[1], weights[3, 20:33] = 1, 1, 1
    return Batch(inputs, targets, weights)


def pair(
    job: dict[str, Any],
    folder: Path,
    stored: torch.dtype = torch.float32,
    **options: Any,
) -> tuple[Learner, Any]:
    """A learner, and an ordinary float32 module with the same random weights."""
    torch.manual_seed(0)
    plain = build_model(job, VOCABULARY, [], 0)
    for parameter in plain.parameters():
        parameter.data = (0.2 * torch.randn_like(parameter) + (parameter.ndim == 1)).to(stored).float()
    base = {name: p.data.to(stored) for name, p in plain.named_parameters() if not p.requires_grad}
    file = folder / "base.safetensors"
    save_file(base, file)
    learner = Learner(job, DataShape(VOCABULARY), seed=SEED, device=CPU, base=file, **options)
    for name, parameter in learner.parameters.items():
        parameter.data.copy_(plain.get_parameter(name))
    return learner, plain


def plain_loss(plain: Any, batch: Batch, dropout: Any = None, smoothing: float = 0) -> torch.Tensor:
    targets = torch.from_numpy(np.where(batch.weights > 0, batch.targets, -100))
    logits = plain(torch.from_numpy(batch.inputs), dropout)
    return F.cross_entropy(logits.flatten(0, 1), targets.flatten(), label_smoothing=smoothing)


def first_masks(model: Any) -> Any:
    masks = DropoutMasks(SEED, 0.1, 1, (ROWS, CONTEXT), model.dropout_widths)
    return masks.of(0, CPU, *np.indices((ROWS, CONTEXT), sparse=True))


def plain_step(plain: Any, *, bfloat16: bool = False) -> tuple[float, torch.Tensor]:
    """The first step's loss and flat gradient."""
    dropout = first_masks(plain)
    with torch.autocast("cpu", torch.bfloat16, enabled=bfloat16):
        loss = plain_loss(plain, batch_of(), dropout, 0.1)
    gradients = torch.autograd.grad(loss, [p for p in plain.parameters() if p.requires_grad])
    return loss.item(), torch.cat([each.flatten() for each in gradients])


def gradient_of(learner: Learner) -> torch.Tensor:
    return torch.cat([p.grad.flatten() for p in learner.parameters.values()])


def assert_same_step(learner: Learner, plain: Any) -> None:
    held_out = learner.evaluate([batch_of()])
    assert held_out.loss_sum / held_out.tokens == pytest.approx(
        plain_loss(plain, batch_of()).item(), rel=1e-5
    )
    loss, gradient = plain_step(plain)
    result = learner.step(batch_of())
    assert (result.loss, result.grad_norm) == pytest.approx((loss, gradient.norm().item()), rel=1e-4)
    assert (gradient_of(learner) - gradient).norm() < 1e-4 * gradient.norm()


def round_to_int8(plain: Any) -> None:
    for name, weight in plain.named_parameters():
        if weight.ndim == 2 and not weight.requires_grad:
            outputs_first = weight.data.T if ".c_" in name else weight.data
            step = outputs_first.abs().amax(1, keepdim=True) / 127
            outputs_first.copy_((outputs_first / step).round() * step)


def limit_memory(learner: Learner, fits: Callable[[int], bool]) -> None:
    """Fail an allocation for real in the backward pass, when some gradients are already accumulated."""

    def check(gradient: torch.Tensor) -> None:
        if not fits(len(gradient)):
            torch.empty(2**60, dtype=torch.uint8)

    def watch(_module: object, _inputs: object, output: torch.Tensor) -> None:
        if output.requires_grad:
            output.register_hook(check)

    learner.model.blocks[0].register_forward_hook(watch)


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
@pytest.mark.parametrize("recompute", [False, True])
def test_logits_in_chunks_give_the_plain_gradient(architecture: str, recompute: bool, tmp_path: Path) -> None:
    assert_same_step(*pair(job_of(architecture, recompute=recompute), tmp_path))


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
def test_packed_records_get_the_dropout_masks_of_their_rows(architecture: str, tmp_path: Path) -> None:
    assert_same_step(*pair(job_of(architecture) | {"data": {"packing": False}}, tmp_path))


@pytest.mark.parametrize("targets", [["q_proj", "v_proj", "up_proj"], ["o_proj"]])
@pytest.mark.parametrize("quantization", ["none", "int8"])
def test_joined_matrices_may_have_adapters_for_only_some_rows(
    targets: list[str], quantization: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Room for the three matrices of attention, and not for the two of the MLP.
    monkeypatch.setattr(frozen, "_CPU_BLOCK_WEIGHTS", 3 * 32 * 32)
    model = {"lora": {**LORA["lora"], "targets": targets}, "quantization": quantization}
    learner, plain = pair(job_of(model=model), tmp_path)
    block = learner.model.blocks[0]
    assert (len(block.self_attn.q_proj.frozen.joined.values), block.mlp.gate_proj.frozen.joined) == (96, None)
    if quantization == "int8":
        round_to_int8(plain)
    assert_same_step(learner, plain)


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
@pytest.mark.parametrize("stored", [torch.float32, torch.bfloat16, torch.float16])
def test_a_base_stays_in_its_stored_type(architecture: str, stored: torch.dtype, tmp_path: Path) -> None:
    learner, plain = pair(job_of(architecture, LORA), tmp_path, stored)
    assert {b.dtype for name, b in learner.model.named_buffers() if name.endswith("values")} == {stored}
    assert_same_step(learner, plain)


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
def test_an_int8_base_trains_like_its_rounded_weights(architecture: str, tmp_path: Path) -> None:
    learner, plain = pair(job_of(architecture, {**LORA, "quantization": "int8"}), tmp_path)
    assert {b.dtype for name, b in learner.model.named_buffers() if name.endswith("values")} == {torch.int8}
    round_to_int8(plain)
    assert_same_step(learner, plain)


def test_an_exact_island_does_not_quantize(tmp_path: Path) -> None:
    assert_same_step(*pair(job_of(model={**LORA, "quantization": "int8"}), tmp_path, exact=True))


@pytest.mark.parametrize("model", [{}, LORA, {**LORA, "quantization": "int8"}], ids=["whole", "lora", "int8"])
def test_bfloat16_is_as_accurate_as_plain_autocast(model: dict[str, Any], tmp_path: Path) -> None:
    learner, plain = pair(job_of(model=model, precision="bfloat16"), tmp_path, torch.bfloat16)
    if "quantization" in model:
        round_to_int8(plain)
    loss, gradient = plain_step(plain)
    autocast_error = (plain_step(plain, bfloat16=True)[1] - gradient).norm()
    assert learner.step(batch_of()).loss == pytest.approx(loss, rel=2e-3)
    assert 0.1 * autocast_error < (gradient_of(learner) - gradient).norm() < 1.5 * autocast_error


def test_automatic_float16_repeats_a_step_whose_gradient_overflows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(devices, "has_fast_float16", lambda _: True)
    monkeypatch.setattr(loss_scale, "_FIRST", 2.0**22)
    monkeypatch.setattr(loss_scale, "_GROWTH_STEPS", 1)
    learner, plain = pair(job_of(), tmp_path)
    learner.load_counters(learner.state())
    loss, gradient = plain_step(plain)
    result = learner.step(batch_of())
    assert (result.skipped, learner.steps, learner.plan.precision) == (False, 1, "float16")
    assert (result.loss, result.grad_norm) == pytest.approx((loss, gradient.norm().item()), rel=5e-3)
    assert 2**10 < learner._scale.value <= 2**22
    assert (learner.state()["lossScale"], learner.state()["goodSteps"]) == (1, 1)


def test_requested_float16_repeats_a_step_whose_gradient_overflows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loss_scale, "_FIRST", 2.0**24)
    learner, plain = pair(job_of(precision="float16"), tmp_path)
    loss, gradient = plain_step(plain)
    result = learner.step(batch_of())
    assert (result.skipped, learner.steps, learner.plan.precision) == (False, 1, "float16")
    assert (result.loss, result.grad_norm) == pytest.approx((loss, gradient.norm().item()), rel=5e-3)
    assert 2**10 < learner.state()["lossScale"] < 2**24


def test_requested_float16_halves_its_scale_once_if_no_scale_helps(tmp_path: Path) -> None:
    learner, _ = pair(job_of(precision="float16"), tmp_path)
    learner.parameters["model.norm.weight"].register_hook(lambda gradient: gradient * torch.nan)
    assert (learner.step(batch_of()).skipped, learner.state()["lossScale"]) == (True, 2**14)


def test_automatic_float16_is_given_up_if_activations_overflow(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(devices, "has_fast_float16", lambda _: True)
    said: list[str] = []
    learner, plain = pair(job_of(), tmp_path, report=said.append)
    name = "model.layers.0.mlp.down_proj.weight"
    for weight in (learner.parameters[name], plain.get_parameter(name)):
        weight.data *= 1e5
    assert_same_step(learner, plain)
    assert said == ["float16 overflowed; continuing with float32, micro-batches of 4 rows"]


def test_repeats_a_step_that_runs_out_of_memory(tmp_path: Path) -> None:
    said: list[str] = []
    learner, plain = pair(job_of(), tmp_path, report=said.append)
    tried: list[int] = []
    limit_memory(learner, lambda rows: tried.append(rows) or len(tried) > 3)
    assert_same_step(learner, plain)
    assert tried[:4] == [3, 2, 1, 1]
    assert learner.steps == 1
    assert said == [
        "ran out of memory; continuing with float32, micro-batches of 1 row, "
        "activation checkpointing in 1 layer"
    ]


def test_fails_without_an_update_if_nothing_fits(tmp_path: Path) -> None:
    learner, plain = pair(job_of(), tmp_path)
    limit_memory(learner, lambda _: False)
    with pytest.raises(HelioError, match="ran out of memory on the CPU") as raised:
        learner.step(batch_of())
    assert (raised.value.code, learner.steps) == ("HELIO-2003", 0)
    assert all(torch.equal(p, plain.get_parameter(name)) for name, p in learner.parameters.items())


def test_refuses_a_model_that_can_never_fit() -> None:
    with pytest.raises(HelioError, match=r"need [\d.]+ GB, and this process can use"):
        Learner(job_of(model={"width": 2**20}), DataShape(VOCABULARY), seed=0, device=CPU)


@pytest.mark.usefixtures("forked_children")
def test_ranks_adopt_the_plan_of_the_rank_with_least_memory(tmp_path: Path) -> None:
    processes.spawn(_run_out_on_rank_0, (tmp_path,), nprocs=2)


def _run_out_on_rank_0(rank: int, folder: Path) -> None:
    torch.set_num_threads(1)
    dist.init_process_group("gloo", (folder / "store").as_uri(), rank=rank, world_size=2)
    (folder / str(rank)).mkdir()
    learner, plain = pair(job_of(), folder / str(rank), ranks=dist.group.WORLD)
    assert learner.plan.micro_rows == 2
    limit_memory(learner, lambda rows: rank == 1 or (rows == 1 and learner.steps == 0))
    assert_same_step(learner, plain)
    assert learner.plan.micro_rows == 1
    with pytest.raises(HelioError, match="ran out of memory"):
        learner.step(batch_of())
    dist.destroy_process_group()


@pytest.mark.parametrize("architecture", ["llama", "gpt2"])
def test_memory_estimates_match_what_pytorch_keeps(architecture: str, tmp_path: Path) -> None:
    job = job_of(architecture, {"width": 64, "layers": 4})
    learner, _ = pair(job, tmp_path)
    moments = [value for value in learner.state().values() if isinstance(value, torch.Tensor)]
    weights = list(learner.parameters.values())
    assert state_bytes(learner.model, job) == sum(each.nbytes for each in [*weights, *weights, *moments])

    saved: dict[int, int] = {}

    def pack(tensor: torch.Tensor) -> torch.Tensor:
        saved[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage().nbytes()
        return tensor

    with torch.autograd.graph.saved_tensors_hooks(pack, lambda tensor: tensor):
        learner.model.hidden(torch.from_numpy(batch_of().inputs), first_masks(learner.model))
    saved_bytes = sum(saved.values()) - sum(p.nbytes for p in weights if p.data_ptr() in saved)
    assert saved_bytes < activations_of(learner.model, job, ()).bytes_of(learner.plan) < 1.5 * saved_bytes


def _with_header(change: Callable[[dict[str, Any]], object]) -> Callable[[bytes], bytes]:
    def damage(content: bytes) -> bytes:
        end = 8 + int.from_bytes(content[:8], "little")
        header = json.loads(content[8:end])
        change(header)
        text = json.dumps(header).encode()
        return len(text).to_bytes(8, "little") + text + content[end:]

    return damage


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda content: content[:-1], "end within model.norm.weight"),
        (lambda content: content[9:], "not a safetensors file"),
        (_with_header(lambda header: header.pop("model.norm.weight")), "did not send model.norm.weight"),
        (_with_header(lambda header: header["model.norm.weight"].update(dtype="I32")), "not as floats"),
        (_with_header(lambda header: header["model.norm.weight"].update(shape=[2, 16])), r"shape \[32\]"),
    ],
)
def test_refuses_a_damaged_base(damage: Callable[[bytes], bytes], message: str, tmp_path: Path) -> None:
    job, file = job_of(model=LORA), tmp_path / "base.safetensors"
    pair(job, tmp_path)
    file.write_bytes(damage(file.read_bytes()))
    with pytest.raises(HelioError, match=message):
        Learner(job, DataShape(VOCABULARY), seed=0, device=CPU, base=file)
