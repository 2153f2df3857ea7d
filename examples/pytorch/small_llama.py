"""The model and the text that titan.py, fsdp.py and zero.py share. Each byte is a token."""

from collections.abc import Iterator
from pathlib import Path

import torch

BYTES, WIDTH, HIDDEN, LAYERS, HEADS, KEY_HEADS = 256, 128, 384, 2, 4, 2
CONTEXT, ROWS, LEARNING_RATE = 64, 4, 1e-3

text = (Path(__file__).parents[2] / "data/austen/emma.txt").read_bytes()
passages = [text[at : at + CONTEXT + 1] for at in range(0, len(text) - CONTEXT, CONTEXT)]


def build_model() -> torch.nn.Module:
    from transformers import LlamaConfig, LlamaForCausalLM

    torch.manual_seed(0)
    return LlamaForCausalLM(
        LlamaConfig(
            vocab_size=BYTES,
            hidden_size=WIDTH,
            intermediate_size=HIDDEN,
            num_hidden_layers=LAYERS,
            num_attention_heads=HEADS,
            num_key_value_heads=KEY_HEADS,
            rms_norm_eps=1e-5,
        )
    )


def batches(index: int, count: int) -> Iterator[torch.Tensor]:
    """This rank's batches from part `index` of `count` parts of the text."""
    part = passages[index * len(passages) // count : (index + 1) * len(passages) // count]
    draw = torch.Generator().manual_seed(torch.distributed.get_rank())
    while True:
        yield torch.tensor([list(part[row]) for row in torch.randint(len(part), (ROWS,), generator=draw)])
