"""Hugging Face Trainer, Lightning and accelerate as islands of a real run."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)

import torch
import torch.nn.functional as F  # noqa: N812
from safetensors.torch import load_file
from torch import nn

import heliotrope
from tests.hosts import MODEL_RUN, Host, needs_host
from tests.warm_hosts import warm_hosting

pytestmark = pytest.mark.usefixtures("forked_children")

RUN = {**MODEL_RUN, "outer": {"innerSteps": 5, "fragments": 2}, "stop": {"steps": 20}}
# More steps than the run has, so that the run ends the loop.
MAX_STEPS = 400


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Host]:
    torch.manual_seed(1)
    with warm_hosting(tmp_path, RUN) as host:
        yield host


def require_models_equal(model: nn.Module, host: Host, prefix: str = "") -> None:
    run = load_file(host.final_model())
    own = {name.removeprefix(prefix): parameter for name, parameter in model.named_parameters()}
    assert run.keys() == own.keys()
    for name, tensor in run.items():
        torch.testing.assert_close(own[name].detach(), tensor, rtol=0, atol=0)


@needs_host
def test_trainer_of_hugging_face(tmp_path: Path, host: Host) -> None:
    transformers = pytest.importorskip("transformers", reason="transformers is not installed")
    from heliotrope.hf import HeliotropeCallback

    config = transformers.LlamaConfig(
        vocab_size=64,
        hidden_size=16,
        intermediate_size=32,
        num_hidden_layers=2,
        num_attention_heads=2,
        tie_word_embeddings=True,
    )
    ids = torch.randint(0, 64, (256, 17))
    data = [{"input_ids": row, "labels": row} for row in ids]

    def trainer(steps: int) -> Any:
        return transformers.Trainer(
            transformers.LlamaForCausalLM(config),
            transformers.TrainingArguments(
                output_dir=str(tmp_path / "out"),
                max_steps=steps,
                per_device_train_batch_size=4,
                gradient_accumulation_steps=2,
                logging_steps=2,
                save_steps=8,
                use_cpu=True,
                report_to=[],
            ),
            train_dataset=data,
            callbacks=[HeliotropeCallback(host.link, name="studio", state=tmp_path / "home", quiet=True)],
        )

    first = trainer(8)
    first.train()
    second = trainer(MAX_STEPS)
    second.train(resume_from_checkpoint=True)
    assert second.state.global_step == 20
    require_models_equal(second.model, host)


@needs_host
def test_trainer_of_lightning(tmp_path: Path, host: Host) -> None:
    lightning = pytest.importorskip("lightning", reason="Lightning is not installed")
    from heliotrope.lightning import HeliotropeCallback

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.net = nn.Sequential(nn.Linear(8, 16), nn.ReLU(), nn.Linear(16, 1))

        def training_step(self, batch: list[torch.Tensor], index: int) -> torch.Tensor:
            return F.mse_loss(self.net(batch[0]).squeeze(1), batch[0].sum(1))

        def configure_optimizers(self) -> torch.optim.Optimizer:
            return torch.optim.AdamW(self.parameters(), 1e-2)

    def train(module: Module, steps: int, resume: str | None = None) -> Any:
        callback = HeliotropeCallback(
            host.link,
            model=lambda module: module.net,
            name="studio",
            state=tmp_path / "home",
            quiet=True,
        )
        trainer = lightning.Trainer(
            max_steps=steps,
            accelerator="cpu",
            logger=False,
            enable_checkpointing=False,
            enable_progress_bar=False,
            enable_model_summary=False,
            callbacks=[callback],
        )
        data = torch.utils.data.DataLoader(torch.utils.data.TensorDataset(torch.randn(4_000, 8)), 8)
        trainer.fit(module, data, ckpt_path=resume)
        return trainer

    module = Module()
    trainer = train(module, 8)
    trainer.save_checkpoint(tmp_path / "kept.ckpt")
    module = Module()
    assert train(module, MAX_STEPS, str(tmp_path / "kept.ckpt")).global_step == 20
    require_models_equal(module.net, host)


@needs_host
def test_loop_of_accelerate_with_two_optimizers(tmp_path: Path, host: Host) -> None:
    accelerate = pytest.importorskip("accelerate", reason="accelerate is not installed")
    model = nn.Sequential(nn.Embedding(32, 16), nn.Linear(16, 16, bias=False), nn.Linear(16, 32))
    matrices = [model[1].weight]
    rest = [parameter for parameter in model.parameters() if parameter is not matrices[0]]
    accelerator = accelerate.Accelerator(cpu=True)
    prepared, muon, adamw = accelerator.prepare(
        model, torch.optim.Muon(matrices, 1e-2), torch.optim.AdamW(rest, 1e-2)
    )
    with heliotrope.join(
        host.link, prepared, [muon, adamw], name="studio", state=tmp_path / "home", quiet=True
    ) as island:
        steps = 0
        while not island.should_stop:
            ids = torch.randint(0, 32, (64,))
            loss = F.cross_entropy(prepared(ids), (ids * 3) % 32)
            accelerator.backward(loss)
            muon.step()
            adamw.step()
            muon.zero_grad()
            adamw.zero_grad()
            steps += 1
    assert steps == 20
    require_models_equal(model, host)
