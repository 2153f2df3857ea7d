"""Writes a random Qwen3 MoE base that routes each token to 2 of 16 experts. Usage: tiny_moe.py TEXT FOLDER"""

import sys

import tokenizers
import torch
import transformers

_VOCABULARY_SIZE = 500
_END = "<|endoftext|>"


def write_base(text_file: str, folder: str) -> None:
    torch.manual_seed(0)
    config = transformers.Qwen3MoeConfig(
        vocab_size=_VOCABULARY_SIZE,
        hidden_size=64,
        num_hidden_layers=8,
        num_attention_heads=4,
        num_key_value_heads=2,
        head_dim=16,
        num_experts=16,
        num_experts_per_tok=2,
        moe_intermediate_size=64,
        norm_topk_prob=True,
        initializer_range=0.1,
        eos_token_id=0,
    )
    model = transformers.AutoModelForCausalLM.from_config(config).bfloat16()
    model.model.embed_tokens.weight.data.mul_(8)
    model.save_pretrained(folder)
    bpe = tokenizers.ByteLevelBPETokenizer()
    bpe.train(text_file, vocab_size=_VOCABULARY_SIZE, special_tokens=[_END], show_progress=False)
    tokenizer = tokenizers.Tokenizer.from_str(bpe.to_str())
    transformers.PreTrainedTokenizerFast(tokenizer_object=tokenizer, eos_token=_END).save_pretrained(folder)


if __name__ == "__main__":
    write_base(*sys.argv[1:])
