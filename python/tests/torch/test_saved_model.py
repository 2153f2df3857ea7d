"""A run saves the model that its islands trained, or refuses the island with a clear error."""

from __future__ import annotations

import copy
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
pytest.importorskip("peft", reason="PEFT is not installed", exc_type=ImportError)
pytest.importorskip("lightning", reason="Lightning is not installed", exc_type=ImportError)
pytest.importorskip("timm", reason="timm is not installed", exc_type=ImportError)

import peft
import torch
import transformers
from lightning.pytorch.callbacks import BaseFinetuning
from safetensors.torch import load_file

import heliotrope
from heliotrope.errors import HelioError
from heliotrope.hf import HeliotropeCallback
from tests.forks import FORKED_PYTHON
from tests.hosts import ROOT, needs_host
from tests.soak import IS_SOAK, in_soak
from tests.torch import matrix
from tests.torch.matrix import check, compiled, lightning_loop, own_loop, result_of, run_of, trainer_loop

pytestmark = [needs_host, pytest.mark.usefixtures("forked_children")]


@pytest.mark.parametrize(
    ("make", "wrappers", "loop", "with_weights"),
    [
        pytest.param(matrix.module, (), own_loop, False, id="plain"),
        pytest.param(matrix.timm_resnet, (), own_loop, True, id="timm-new-head"),
        pytest.param(matrix.vit, (), trainer_loop, True, id="trainer-renamed-new-head"),
        pytest.param(matrix.llama, (), lightning_loop, True, id="lightning-shards-bfloat16"),
        pytest.param(matrix.lora, (compiled,), own_loop, False, id="peft-compile"),
        pytest.param(matrix.injected_lora, (), own_loop, True, id="add-adapter-weights"),
        pytest.param(matrix.saved_lora, (), own_loop, True, id="adapter-as-weights"),
        pytest.param(matrix.lora_with_batch_norm, (), lightning_loop, False, id="peft-lightning-batch-norm"),
        *in_soak(
            [
                pytest.param(matrix.module, (compiled,), own_loop, True, id="compile-weights"),
                pytest.param(matrix.llama, (), trainer_loop, False, id="trainer"),
                pytest.param(matrix.lora, (), trainer_loop, True, id="peft-trainer-weights"),
            ]
        ),
    ],
)
def test_the_result_gives_the_islands_logits(
    tmp_path: Path, make: Any, wrappers: Any, loop: Any, with_weights: bool
) -> None:
    check(tmp_path, make, *wrappers, loop=loop, with_weights=with_weights)


def test_the_result_has_the_names_and_values_that_save_pretrained_writes(tmp_path: Path) -> None:
    subject = check(tmp_path, matrix.experts, with_weights=True)
    subject.model.save_pretrained(tmp_path / "own")
    result = tmp_path / "runs/tested"
    own, saved = (load_file(folder / "model.safetensors") for folder in (tmp_path / "own", result))
    torch.testing.assert_close(saved, own, rtol=0, atol=0)
    assert (result / "config.json").read_bytes() == (subject.weights / "config.json").read_bytes()
    # Nothing was uploaded: the host fused the experts of its own file.
    assert load_file(result / "initial.safetensors") == {}


def test_the_result_gives_the_logits_of_an_island_of_two_ranks() -> None:
    torchrun = (FORKED_PYTHON, "-m", "torch.distributed.run", "--standalone", "--nproc-per-node", "2")
    environment = {
        **os.environ,
        "PYTHONPATH": os.pathsep.join(map(str, (ROOT / "python/src", ROOT / "python"))),
    }
    names = [name for name in matrix.DISTRIBUTED if IS_SOAK or name in ("ddp-peft", "fsdp-batch-norm")]
    command = [*torchrun, "-m", "tests.torch.matrix", *names]
    done = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=1800)
    passed = [line.split()[1] for line in done.stdout.splitlines() if line.startswith("passed ")]
    assert passed == names, done.stderr


def test_two_islands_end_with_the_mean_of_their_running_statistics(tmp_path: Path) -> None:
    first = matrix.module(tmp_path).model
    # Each batch replaces the statistics, so an island's are those of its own data.
    first.norm.momentum = 1.0
    models, inputs = [first, copy.deepcopy(first)], [matrix.IMAGES, 0.01 * matrix.IMAGES - 7]
    with run_of(tmp_path, None, islands=2) as host, ThreadPoolExecutor() as pool:
        options = {"state": tmp_path / "home", "quiet": True}
        islands = [
            pool.submit(own_loop, models[i], inputs[i], host.link, name=f"site-{i}", **options)
            for i in (0, 1)
        ]
        for island in islands:
            island.result()
        result = matrix.load_net(result_of(host))
    features = [first.stem(each) for each in inputs]
    torch.testing.assert_close(result.norm.running_mean, sum(each.mean((0, 2, 3)) for each in features) / 2)
    torch.testing.assert_close(result.norm.running_var, sum(each.var((0, 2, 3)) for each in features) / 2)
    for model in models:
        assert torch.equal(
            matrix.predictions(model, matrix.IMAGES), matrix.predictions(result, matrix.IMAGES)
        )


def test_a_later_island_with_another_alpha_or_base_is_refused(tmp_path: Path) -> None:
    subject = matrix.lora(tmp_path)
    options = {"state": tmp_path / "home", "quiet": True}

    def other(alpha: int) -> Any:
        config = copy.deepcopy(subject.model.peft_config["default"])
        config.lora_alpha = alpha
        base = transformers.LlamaForCausalLM.from_pretrained(subject.weights, dtype=torch.float32)
        return peft.get_peft_model(base, config)

    with run_of(tmp_path, None) as host:
        with heliotrope.join(host.link, subject.model, matrix.optimizer_of(subject.model), **options):
            pass
        with pytest.raises(
            HelioError, match=r"lora_alpha / r\) of .*q_proj is 8.48528 in the run, and 4.24264"
        ):
            own_loop(other(6), subject.inputs, host.link, **options)
        changed = other(12)
        changed.get_base_model().model.norm.weight.data[0] += 1e-3
        with pytest.raises(HelioError, match=r"model\.norm\.weight is not exchanged, and has other values"):
            own_loop(changed, subject.inputs, host.link, **options)
        same = other(12)
        own_loop(same, subject.inputs, host.link, **options)
        result_of(host)
        host.command("export", "tested", "--format", "peft", "--out", "adapter")
    exported = subject.load(tmp_path / "adapter")
    torch.testing.assert_close(*(matrix.predictions(each, subject.inputs) for each in (exported, same)))


def test_layers_that_lightning_unfreezes_reach_the_result(tmp_path: Path) -> None:
    class Unfreeze(BaseFinetuning):
        def freeze_before_training(self, module: Any) -> None:
            self.freeze(module.net.stem)

        def finetune_function(self, module: Any, epoch: int, optimizer: Any) -> None:
            if epoch == 1:
                self.unfreeze_and_add_param_group(module.net.stem, optimizer)

    def loop(*arguments: Any, **options: Any) -> None:
        lightning_loop(*arguments, callbacks=[Unfreeze()], **options)

    subject = check(tmp_path, matrix.module, loop=loop)
    assert not torch.equal(subject.model.stem.weight, load_file(subject.weights)["stem.weight"])


def test_a_trainer_that_restarts_with_a_smaller_batch_stays_one_island(tmp_path: Path) -> None:
    model = matrix.llama(tmp_path).model

    def run_out_of_memory(module: Any, arguments: Any, inputs: Any) -> None:
        if len(inputs["input_ids"]) > 7:
            raise RuntimeError("CUDA out of memory.")

    model.register_forward_pre_hook(run_out_of_memory, with_kwargs=True)
    arguments = transformers.TrainingArguments(
        output_dir=str(tmp_path / "out"),
        max_steps=100,
        auto_find_batch_size=True,
        use_cpu=True,
        save_strategy="no",
        report_to=[],
    )
    with run_of(tmp_path, None) as host:
        callback = HeliotropeCallback(host.link, state=tmp_path / "home", quiet=True)
        data = [{"input_ids": row, "labels": row} for row in matrix.IDS] * 8
        trainer = transformers.Trainer(model, arguments, train_dataset=data, callbacks=[callback])
        trainer.train()
        result_of(host)
    assert trainer.state.global_step == matrix.STEPS
    assert len({line.split(" is joining")[0].split()[-1] for line in host.said if " is joining" in line}) == 1
