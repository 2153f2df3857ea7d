"""Trains a small Llama with torchtitan's trainer, as an island of the run llama.yaml.

HELIOTROPE_INVITATION='https://…' torchrun --standalone --nproc-per-node 2 examples/pytorch/titan.py --pp 2

Ranks that pipeline (--pp) and tensor parallelism (--tp) leave over use FSDP2. Only `as_island` is Heliotrope's.
"""

import argparse
from dataclasses import dataclass
from functools import partial

import titan_on_cpu  # isort: skip
import torch
from small_llama import BYTES, CONTEXT, HEADS, HIDDEN, KEY_HEADS, LAYERS, LEARNING_RATE, ROWS, WIDTH, passages
from torchtitan.components.data import ConcatThenSplitPackingConfig, GrainDataLoader, SingleDatasetConfig
from torchtitan.components.data.text_datasets import TextProcessor
from torchtitan.components.loss import CrossEntropyLoss
from torchtitan.components.optim import AdamW, LRSchedulersContainer, Optim, OptimizersContainer
from torchtitan.components.tokenizer import BaseTokenizer
from torchtitan.config import Configurable, TrainingConfig
from torchtitan.config.parallelism import ParallelismConfig
from torchtitan.models.common import ComplexRoPE
from torchtitan.models.common.config_utils import get_attention_config, make_ffn_config, make_gqa_config
from torchtitan.models.llama3 import build_model_config
from torchtitan.observability.logging import init_logger
from torchtitan.trainer import Trainer

from heliotrope.torchtitan import as_island


class Passages(Configurable):
    @dataclass(kw_only=True, slots=True)
    class Config(Configurable.Config):
        pass

    def __init__(self, config: Config) -> None: ...

    def __len__(self) -> int:
        return len(passages)

    def __getitem__(self, index: int) -> dict[str, str]:
        return {"text": passages[index].decode("latin-1")}


class ByteTokenizer(BaseTokenizer):
    @dataclass(kw_only=True, slots=True)
    class Config(BaseTokenizer.Config):
        pass

    def __init__(self, config: Config, *, tokenizer_path: str) -> None:
        super().__init__()

    def encode(self, text: str, **_: bool) -> list[int]:
        return list(text.encode("latin-1"))

    def decode(self, ids: list[int]) -> str:
        return bytes(ids).decode("latin-1")

    def get_vocab_size(self) -> int:
        return BYTES


def small_model(parallelism: ParallelismConfig):
    """torchtitan's debug model, with the sizes of small_llama.py."""
    model = build_model_config("debugmodel", seq_len=CONTEXT, parallelism=parallelism)
    model.dim = model.norm.normalized_shape = model.tok_embeddings.embedding_dim = WIDTH
    model.vocab_size = model.tok_embeddings.num_embeddings = BYTES
    model.lm_head.in_features, model.lm_head.out_features = WIDTH, BYTES
    model.layers = model.layers[:LAYERS]
    model.local_compile_regions = []
    init = {"weight": partial(torch.nn.init.trunc_normal_, std=0.02)}
    shared = {"dim": WIDTH, "enable_sp": parallelism.enable_sequence_parallel}
    kernel = titan_on_cpu.CpuAttention.Config() if titan_on_cpu.IS_NEEDED else get_attention_config("flex")
    for layer in model.layers:
        layer.attention_norm.normalized_shape = layer.ffn_norm.normalized_shape = WIDTH
        layer.feed_forward = make_ffn_config(
            hidden_dim=HIDDEN, w13_param_init=init, w2_param_init=init, **shared
        )
        layer.attention = make_gqa_config(
            n_heads=HEADS,
            n_kv_heads=KEY_HEADS,
            wqkv_param_init=init,
            wo_param_init=init,
            inner_attention=kernel,
            rope=ComplexRoPE.Config(dim=WIDTH // HEADS, max_context_length=CONTEXT),
            **shared,
        )
    return model


def small_llama(pp: int = 1, tp: int = 1) -> Trainer.Config:
    parallelism = ParallelismConfig(
        pipeline_parallel_degree=pp, num_pp_microbatches=pp, tensor_parallel_degree=tp
    )
    config = Trainer.Config(
        model=small_model(parallelism),
        parallelism=parallelism,
        loss=CrossEntropyLoss.Config(global_vocab_size=BYTES),
        tokenizer=ByteTokenizer.Config(),
        dataloader=GrainDataLoader.Config(
            dataset=ConcatThenSplitPackingConfig(
                dataset=SingleDatasetConfig(source=Passages.Config(), processor=TextProcessor.Config())
            )
        ),
        # The run decides when training ends, so the learning rate is constant.
        optim=Optim.Config(
            optimizer=OptimizersContainer.Config(optimizers=[AdamW.Config(pattern=".*", lr=LEARNING_RATE)]),
            lr_scheduler=LRSchedulersContainer.Config(warmup_steps=2, min_lr_factor=1.0),
        ),
        training=TrainingConfig(
            num_tokens_per_microbatch_per_dp_rank=ROWS * CONTEXT // pp,
            max_context_length=CONTEXT,
            steps=1_000,
        ),
        activation_remat=None,
    )
    config.debug.seed = 0
    if titan_on_cpu.IS_NEEDED:
        config.training.mixed_precision_param = "float32"
    return config


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--pp", type=int, default=1)
    parser.add_argument("--tp", type=int, default=1)
    init_logger()
    trainer = as_island(small_llama(**vars(parser.parse_args()))).build()
    trainer.train()
    trainer.close()
    torch.distributed.destroy_process_group()
