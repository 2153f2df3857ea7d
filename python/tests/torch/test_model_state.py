"""An island stops with a clear error if its model differs from the run's, or changes. Needs no host."""

from __future__ import annotations

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import numpy as np
import torch
from safetensors.torch import save_file
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.description import describe
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import trained_parameters
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.replicas import Replicas
from heliotrope.torch.user_loop import UserLoop
from tests.torch.matrix import Net, optimizer_of


def state_of(model: nn.Module, trainable_later: Any = (), **options: Any) -> ModelState:
    return ModelState(model, trained_parameters(model, [optimizer_of(model)], trainable_later), **options)


def joined(
    state: ModelState, run: ModelState | None = None, base: Path | None = None, **model: Any
) -> tuple[UserLoop, np.ndarray]:
    """Join a mock run whose first island has the state `run`. Also returns an array for its one fragment."""
    run = run or state
    end, tensors = 0, []
    for name in (*run.trained, *run.statistics):
        tensors.append(
            Tensor(name, tuple(run.tensors()[name].shape), "other", 0, end, run.statistics.get(name))
        )
        end += tensors[-1].elements
    loop = UserLoop(state.model, dict(state.trained), [], Ranks(5), None, state)
    job = {"model": model or {"architecture": "external"}, "outer": {}}
    preparation = json.dumps({"fingerprint": run.fingerprint.to_json()})
    fragments = (Fragment(end, tuple(tensors)),)
    loop.prepare(Assignment("run", job, fragments, preparation, base))
    return loop, np.zeros(end, np.float32)


def net() -> Net:
    torch.manual_seed(0)
    return Net()


def test_a_parameter_that_is_unfrozen_has_to_be_named_when_joining() -> None:
    model = net()
    (loop, into), (foreseen, larger) = joined(state_of(model)), joined(state_of(model, ["stem"]))
    assert loop.read(0, into)
    # A change of one ulp that autograd does not see.
    model.stem.bias.data[0] = model.stem.bias.data[0].nextafter(torch.tensor(9.0))
    with pytest.raises(HelioError, match=r'stem\.bias changed .* trainable_later=\["stem\.bias"'):
        loop.read(0, into)
    assert foreseen.read(0, larger)
    assert model.stem.bias[0].item() in larger


def test_a_buffer_that_the_model_replaces_is_refused_or_merged() -> None:
    model = net()
    (loop, into), (merging, larger) = joined(state_of(model)), joined(state_of(model, merged_buffers=["ga*"]))
    model.gain = torch.full((6,), 7.0)
    with pytest.raises(HelioError, match=r'changes the buffer gain.*merged_buffers=\["gain"'):
        loop.read(0, into)
    merging.read(0, larger)
    assert (larger == 7).sum() == 6
    # Carry-over applies only to parameters.
    merging.take(0, np.full_like(larger, 2), 0.0, np.full_like(larger, 100))
    assert model.gain.tolist() == model.norm.running_var.tolist() == [2] * 6


def test_statistics_that_the_run_does_not_merge() -> None:
    local = state_of(net(), local_statistics=True)
    with pytest.raises(
        HelioError, match=r"norm\.running_var are running statistics, which this run does not"
    ):
        joined(state_of(net()), local)
    with pytest.raises(HelioError, match=r"The run exchanges norm\.running_mean.*keeps frozen or local"):
        joined(local, state_of(net()))


def test_a_layer_with_another_setting() -> None:
    other = net()
    other.norm.eps = 1e-3
    with pytest.raises(HelioError, match=r"eps of norm is 1e-05 in the run, and 0\.001 in the model here"):
        joined(state_of(other), state_of(net()))


def test_a_sparse_buffer_cannot_be_saved_and_may_be_left_out() -> None:
    model = net()
    model.register_buffer("graph", torch.eye(3).to_sparse())
    with pytest.raises(HelioError, match="graph is offloaded, sparse or quantized"):
        describe(state_of(model), False, None)
    model.register_buffer("graph", model.graph, persistent=False)
    assert "graph" not in describe(state_of(model), False, None)[0]


def test_a_pattern_that_matches_nothing() -> None:
    with pytest.raises(HelioError, match="No parameter of the model matches 'backbone'"):
        state_of(net(), ["backbone"])


def test_adapters_have_the_scaling_and_the_base_of_the_run_file(tmp_path: Path) -> None:
    peft = pytest.importorskip("peft", reason="PEFT is not installed")
    base = nn.Sequential(nn.Linear(4, 4))
    file = tmp_path / "base.safetensors"
    save_file(base.state_dict(), file)
    state = state_of(peft.get_peft_model(base, peft.LoraConfig(r=2, lora_alpha=8, target_modules=["0"])))
    with pytest.raises(HelioError, match=r"lora_alpha / r\) of 0 is 8 in the run, and 4 in the model here"):
        joined(state, base=file, architecture="base", lora={"rank": 2, "alpha": 16})
    loop, into = joined(state, base=file, architecture="base", lora={"rank": 2, "alpha": 8})
    base[0].scale_layer(0.5)
    with pytest.raises(HelioError, match="changed to 2 after this island joined"):
        loop.read(0, into)
    save_file(nn.Sequential(nn.Linear(4, 4)).state_dict(), file)
    with pytest.raises(HelioError, match=r"differs from the run's model\.base in 0\.weight, 0\.bias"):
        joined(state, base=file, architecture="base", lora={"rank": 2, "alpha": 4})


def test_lightning_reports_the_batch_loss_with_gradient_accumulation() -> None:
    lightning = pytest.importorskip("lightning", reason="Lightning is not installed")
    from heliotrope.lightning import HeliotropeCallback

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.weight = nn.Parameter(torch.ones(()))

        def training_step(self, batch: Any, index: int) -> torch.Tensor:
            return 2.0 + 0 * self.weight

        def configure_optimizers(self) -> torch.optim.Optimizer:
            return optimizer_of(self)

    shown: list[float] = []

    class Recording(HeliotropeCallback):
        def on_train_start(self, *_: Any) -> None:
            self._island = SimpleNamespace(loss=lambda loss: shown.append(float(loss)), should_stop=False)

        def on_train_end(self, *_: Any) -> None:
            pass

    lightning.Trainer(
        max_steps=1, accumulate_grad_batches=4, accelerator="cpu", barebones=True, callbacks=[Recording()]
    ).fit(Module(), torch.utils.data.DataLoader(range(8)))
    assert shown == [2.0] * 4


@pytest.mark.parametrize(
    ("dtype", "copies", "mean"),
    [(torch.bfloat16, [256, 1, 1, 2], 65), (torch.float16, [40_000] * 4, 40_000)],
)
def test_replicas_are_not_summed_in_16_bits(dtype: torch.dtype, copies: list[int], mean: int) -> None:
    weight = torch.tensor(copies[:1], dtype=dtype)
    ranks = SimpleNamespace(
        rank=0,
        gathered=lambda own: [own],
        receive=lambda into, rank: into.fill_(copies[rank]),
        exchange=lambda *_: None,
    )
    state = SimpleNamespace(trained={"w": weight})
    replicas: Any = SimpleNamespace(_ranks=ranks, _state=state, _first={"w": 0}, _claims=[{"w": 1}] * 4)
    Replicas._equalize(replicas, ["w"], averages=True)
    assert weight.item() == mean
