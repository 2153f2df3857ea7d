"""Models, wrappers and loops for the invariant: the run saves the model that its islands trained.

Each result is loaded by the library that made the model, and has to give the island's logits. Run under
torchrun, this file checks the combinations that need several ranks, all in one start of the interpreters.
"""

from __future__ import annotations

import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
import torch.nn.functional as F  # noqa: N812
from safetensors.torch import load_file, save_file
from torch import nn

import heliotrope
from tests.hosts import MODEL_RUN, Host
from tests.warm_hosts import warm_hosting

STEPS = 6
IDS = torch.randint(0, 64, (4, 8), generator=torch.Generator().manual_seed(0))
IMAGES = 5 + 3 * torch.randn(4, 3, 8, 8, generator=torch.Generator().manual_seed(0))
SIZES = {"hidden_size": 16, "intermediate_size": 24, "num_hidden_layers": 1, "num_attention_heads": 2}


@dataclass
class Subject:
    model: nn.Module
    inputs: torch.Tensor
    # Loads a run's folder as a user of the model's library would.
    load: Callable[[Path], nn.Module]
    # A path for the run file's model.weights.
    weights: Path


class Net(nn.Module):
    """A frozen layer, a batch norm, tied weights, and random buffers of floats and of integers."""

    def __init__(self) -> None:
        super().__init__()
        self.stem = nn.Conv2d(3, 6, 3).requires_grad_(False)
        self.norm = nn.BatchNorm2d(6)
        self.mix = nn.Linear(6, 6)
        self.head = nn.Linear(6, 6)
        self.head.weight = self.mix.weight
        self.register_buffer("gain", torch.rand(6) + 0.5)
        self.register_buffer("order", torch.randperm(6))

    def forward(self, images: torch.Tensor) -> torch.Tensor:
        features = self.norm(self.stem(images)).mean((2, 3))
        return self.head(torch.tanh(self.mix(features * self.gain)))[:, self.order]


def load_net(folder: Path) -> nn.Module:
    net = Net()
    net.load_state_dict(load_file(folder / "model.safetensors"))
    return net


def module(folder: Path) -> Subject:
    net, file = Net(), folder / "net.safetensors"
    if not dist.is_initialized() or dist.get_rank() == 0:
        save_file({name: tensor.clone() for name, tensor in net.state_dict().items()}, file)
    return Subject(net, IMAGES, load_net, file)


def _pretrained(folder: Path, made: Any, inputs: torch.Tensor, **saving: Any) -> Subject:
    kind = type(made)
    made.save_pretrained(folder / "base", **saving)
    if dist.is_initialized():
        dist.barrier()

    def load(result: Path) -> nn.Module:
        model, info = kind.from_pretrained(result, output_loading_info=True)
        assert not any(info.values()), info
        return model

    return Subject(kind.from_pretrained(folder / "base", dtype=torch.float32), inputs, load, folder / "base")


def llama(folder: Path) -> Subject:
    """Saved in shards and in bfloat16, with a tied head; its embedding is frozen."""
    import transformers

    config = transformers.LlamaConfig(vocab_size=64, tie_word_embeddings=True, **SIZES)
    subject = _pretrained(folder, transformers.LlamaForCausalLM(config).bfloat16(), IDS, max_shard_size=2_000)
    subject.model.get_input_embeddings().requires_grad_(False)
    return subject


def experts(folder: Path) -> Subject:
    """`transformers` fuses the experts' tensors when it loads them."""
    import transformers

    config = transformers.Qwen3MoeConfig(
        vocab_size=64,
        num_key_value_heads=2,
        moe_intermediate_size=8,
        num_experts=3,
        num_experts_per_tok=2,
        **SIZES,
    )
    return _pretrained(folder, transformers.Qwen3MoeForCausalLM(config), IDS)


def vit(folder: Path) -> Subject:
    """`transformers` renames its tensors on loading. Its head has different classes than the checkpoint's."""
    import transformers

    kind = transformers.ViTForImageClassification
    subject = _pretrained(folder, kind(transformers.ViTConfig(image_size=8, patch_size=4, **SIZES)), IMAGES)
    subject.model = kind.from_pretrained(subject.weights, num_labels=5, ignore_mismatched_sizes=True)
    return subject


def _adapted(base: Subject, **options: Any) -> Subject:
    import peft

    kind = type(base.model)
    model = peft.get_peft_model(base.model, peft.LoraConfig(r=2, lora_alpha=12, **options))

    def load(result: Path) -> nn.Module:
        return peft.PeftModel.from_pretrained(kind.from_pretrained(base.weights, dtype=torch.float32), result)

    return Subject(model, base.inputs, load, base.weights)


def lora(folder: Path) -> Subject:
    return _adapted(llama(folder), target_modules=["q_proj", "v_proj"], use_rslora=True)


def lora_with_batch_norm(folder: Path) -> Subject:
    """The frozen base's statistics change in training, and the head is fully trained."""
    import transformers

    config = transformers.ResNetConfig(embedding_size=4, hidden_sizes=[4], depths=[1], layer_type="basic")
    base = _pretrained(folder, transformers.ResNetForImageClassification(config), IMAGES)
    return _adapted(base, target_modules=["convolution"], modules_to_save=["classifier"])


def injected_lora(folder: Path) -> Subject:
    """With `add_adapter` of `transformers`, on a base with fused experts."""
    import peft

    base = experts(folder)
    base.model.add_adapter(peft.LoraConfig(r=2, lora_alpha=12, target_modules=["q_proj", "v_proj"]))
    return Subject(base.model, IDS, type(base.model).from_pretrained, base.weights)


def saved_lora(folder: Path) -> Subject:
    """The host's weights are an adapter."""
    subject = lora(folder)
    subject.weights = folder / "adapter"
    subject.model.save_pretrained(subject.weights)
    return subject


def timm_resnet(folder: Path) -> Subject:
    import timm

    timm.models._hub.save_for_hf(timm.create_model("test_resnet"), folder / "base", safe_serialization=True)

    def load(result: Path, **options: Any) -> nn.Module:
        return timm.create_model(f"local-dir:{result}", pretrained=True, **options)

    return Subject(load(folder / "base", num_classes=3), IMAGES, load, folder / "base")


def logits_of(model: nn.Module, inputs: torch.Tensor) -> torch.Tensor:
    outputs = model(inputs)
    return outputs if isinstance(outputs, torch.Tensor) else outputs.logits


def loss_of(model: nn.Module, inputs: torch.Tensor) -> torch.Tensor:
    logits = logits_of(model, inputs).flatten(0, -2)
    return F.cross_entropy(logits, torch.arange(len(logits)) % 2)


def optimizer_of(model: nn.Module) -> torch.optim.Optimizer:
    return torch.optim.AdamW([each for each in model.parameters() if each.requires_grad], 3e-2)


def own_loop(model: nn.Module, inputs: torch.Tensor, link: str, **options: Any) -> None:
    optimizer = optimizer_of(model)
    with heliotrope.join(link, model, optimizer, **options) as island:
        while not island.should_stop:
            loss_of(model, inputs).backward()
            optimizer.step()
            optimizer.zero_grad()


def trainer_loop(model: nn.Module, inputs: torch.Tensor, link: str, **options: Any) -> None:
    import transformers

    from heliotrope.hf import HeliotropeCallback

    class Trainer(transformers.Trainer):
        def compute_loss(self, model: nn.Module, batch: Any, *_: Any, **__: Any) -> torch.Tensor:
            return loss_of(model, batch["rows"])

    arguments = transformers.TrainingArguments(
        output_dir=str(options["state"]),
        max_steps=100,
        learning_rate=3e-2,
        use_cpu=True,
        save_strategy="no",
        report_to=[],
        disable_tqdm=True,
        remove_unused_columns=False,
    )
    data = [{"rows": row} for row in inputs] * 8
    Trainer(model, arguments, train_dataset=data, callbacks=[HeliotropeCallback(link, **options)]).train()


def lightning_loop(
    model: nn.Module, inputs: torch.Tensor, link: str, *, callbacks: Any = (), **options: Any
) -> None:
    import lightning

    from heliotrope.lightning import HeliotropeCallback

    class Module(lightning.LightningModule):
        def __init__(self) -> None:
            super().__init__()
            self.net = model

        def training_step(self, batch: torch.Tensor, index: int) -> torch.Tensor:
            return loss_of(self.net, batch)

        def configure_optimizers(self) -> torch.optim.Optimizer:
            return optimizer_of(self)

    # The callback detects a library's model automatically.
    if isinstance(model, Net):
        options["model"] = lambda module: module.net
    lightning.Trainer(
        max_steps=100,
        accelerator="cpu",
        logger=False,
        enable_checkpointing=False,
        enable_progress_bar=False,
        enable_model_summary=False,
        callbacks=[*callbacks, HeliotropeCallback(link, **options)],
    ).fit(Module(), torch.utils.data.DataLoader([inputs] * 2, batch_size=None))


def compiled(model: nn.Module) -> nn.Module:
    return torch.compile(model, backend="eager")


def ddp(model: nn.Module) -> nn.Module:
    return nn.parallel.DistributedDataParallel(model)


def fsdp(model: nn.Module) -> nn.Module:
    from torch.distributed.device_mesh import init_device_mesh
    from torch.distributed.fsdp import fully_shard

    return fully_shard(model, mesh=init_device_mesh("cpu", (dist.get_world_size(),)))


@contextmanager
def run_of(folder: Path, weights: Path | None, islands: int = 1) -> Iterator[Host]:
    """Host a run with the default 4-bit codecs and outer momentum."""
    model = {"architecture": "external"} | ({} if weights is None else {"weights": str(weights)})
    outer = {"innerSteps": 2, "fragments": 2}
    run = {**MODEL_RUN, "model": model, "outer": outer, "stop": {"steps": STEPS}, "islands": islands}
    with warm_hosting(folder, run) as host:
        yield host


def result_of(host: Host) -> Path:
    assert host.process.wait(120) == 0, "".join(host.said)
    return host.model.parent


@torch.no_grad()
def predictions(model: nn.Module, inputs: torch.Tensor) -> torch.Tensor:
    logits = logits_of(model.eval(), inputs)
    model.train()
    return logits


def check(
    folder: Path,
    make: Callable[[Path], Subject],
    *wrappers: Callable[[nn.Module], nn.Module],
    loop: Callable[..., None] = own_loop,
    with_weights: bool = False,
) -> Subject:
    """Trains in a run, and compares the island's logits with those of the result. On all ranks."""
    is_first = not dist.is_initialized() or dist.get_rank() == 0
    torch.manual_seed(1)
    subject = make(folder)
    before = predictions(subject.model, subject.inputs)
    wrapped = subject.model
    for wrap in wrappers:
        wrapped = wrap(wrapped)
    with ExitStack() as stack:
        host = (
            stack.enter_context(run_of(folder, subject.weights if with_weights else None))
            if is_first
            else None
        )
        link = [host and host.link]
        if dist.is_initialized():
            dist.broadcast_object_list(link)
        loop(wrapped, subject.inputs, link[0], state=folder / "home", quiet=True)
        own = predictions(subject.model, subject.inputs)
        assert (own - before).abs().max() > 1e-2, "nothing was trained"
        if host is not None:
            saved = predictions(subject.load(result_of(host)), subject.inputs)
            torch.testing.assert_close(saved, own, rtol=1e-5, atol=1e-5)
    return subject


DISTRIBUTED: dict[str, tuple[Any, ...]] = {
    "ddp-compile": (module, (ddp, compiled), False),
    "ddp-peft": (lora_with_batch_norm, (ddp,), True),
    "fsdp-batch-norm": (module, (fsdp,), True),
    "fsdp-peft": (lora, (fsdp,), False),
    "fsdp-experts": (experts, (fsdp,), False),
}


def main() -> None:
    dist.init_process_group("gloo")
    for name in sys.argv[1:] or DISTRIBUTED:
        make, wrappers, with_weights = DISTRIBUTED[name]
        with tempfile.TemporaryDirectory() as folder:
            # `save_pretrained` writes on rank 0 alone.
            shared = [folder]
            dist.broadcast_object_list(shared)
            check(Path(shared[0]), make, *wrappers, with_weights=with_weights)
            dist.barrier()
        if dist.get_rank() == 0:
            print(f"passed {name}", flush=True)
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
