"""Trains LoRA with a peer, and prints one line of JSON: `peer.py FOLDER PEER STEPS [nf4]`.

FOLDER has `base/` and `chats.jsonl`. Every peer adapts all linear layers at rank 8, with 8 records a step.

- `trl` keeps the defaults of `SFTConfig`.
- `trl-tuned` packs without padding, uses Liger's kernels, and checkpoints no activations.
- `unsloth` checkpoints none either.
"""

from __future__ import annotations

import inspect
import json
import sys
import time
from pathlib import Path
from typing import Any

STARTED_S = time.time()
ROWS, MAX_LENGTH = 8, 2048
LORA: dict[str, Any] = {
    "r": 8,
    "lora_alpha": 16,
    "target_modules": ["q_proj", "k_proj", "v_proj", "o_proj", "gate_proj", "up_proj", "down_proj"],
}


def accept_grouped_queries() -> None:
    """Unsloth packs only if `varlen_attn` has `enable_gqa`. PyTorch 2.11 has the kernel without the option."""
    from torch.nn.attention import varlen

    plain = varlen.varlen_attn

    def attend(*tensors: Any, window_size: Any = (-1, -1), enable_gqa: bool = False, **options: Any) -> Any:
        return plain(*tensors, window_size=window_size, **options)

    if "enable_gqa" not in inspect.signature(plain).parameters:
        varlen.varlen_attn = attend


def register_packed_attention() -> str:
    """FlashAttention 2 from PyTorch, in place of the `flash-attn` package, which has no wheels on PyPI."""
    import torch
    from transformers import AttentionInterface

    last: list[Any] = [None, None, 0]

    def attend(_module: Any, query: Any, key: Any, value: Any, _mask: Any, **options: Any) -> Any:
        if (positions := options["position_ids"]) is not last[0]:
            starts = (positions[0] == 0).nonzero()[:, 0]
            offsets = torch.cat([starts, starts.new_tensor([positions.shape[1]])]).int()
            last[:] = positions, offsets, int(offsets.diff().max())
        _, offsets, longest = last
        heads = (each[0].transpose(0, 1).to(value.dtype) for each in (query, key, value))
        flash = torch.ops.aten._flash_attention_forward
        return flash(*heads, offsets, offsets, longest, longest, 0.0, True, False)[0][None], None

    AttentionInterface.register("packed", attend)
    return "packed"


def load(base: str, peer: str, four_bit: bool) -> tuple[dict[str, Any], dict[str, Any]]:
    """The arguments of `SFTTrainer`, and the settings of `SFTConfig` that differ between the peers."""
    if peer == "unsloth":
        accept_grouped_queries()
        from unsloth import FastLanguageModel

        unchecked = {"use_gradient_checkpointing": False}
        model, tokenizer = FastLanguageModel.from_pretrained(
            base, max_seq_length=MAX_LENGTH, load_in_4bit=four_bit, **unchecked
        )
        model = FastLanguageModel.get_peft_model(model, **LORA, **unchecked)
        return {"model": model, "processing_class": tokenizer}, {"gradient_checkpointing": False}
    import torch
    from peft import LoraConfig
    from transformers import AutoModelForCausalLM, AutoTokenizer, BitsAndBytesConfig

    on_gpu = torch.cuda.is_available()
    options: dict[str, Any] = {"dtype": torch.bfloat16, "device_map": "cuda" if on_gpu else "cpu"}
    settings: dict[str, Any] = {}
    if four_bit:
        options["quantization_config"] = BitsAndBytesConfig(
            load_in_4bit=True, bnb_4bit_quant_type="nf4", bnb_4bit_compute_dtype=torch.bfloat16
        )
    if peer == "trl-tuned":
        options["attn_implementation"] = register_packed_attention() if on_gpu else "sdpa"
        settings = {"gradient_checkpointing": False, "use_liger_kernel": on_gpu}
        settings |= {"padding_free": True, "max_length": None}
    return {
        "model": AutoModelForCausalLM.from_pretrained(base, **options),
        "processing_class": AutoTokenizer.from_pretrained(base),
        "peft_config": LoraConfig(**LORA),
    }, settings


def main(folder: Path, peer: str, steps: int, four_bit: bool) -> None:
    arguments, settings = load(str(folder / "base"), peer, four_bit)
    import torch
    from datasets import Dataset
    from trl import SFTConfig, SFTTrainer

    on_gpu = torch.cuda.is_available()
    chats = [json.loads(line)["messages"] for line in (folder / "chats.jsonl").read_text().splitlines()]
    data = Dataset.from_list([{"prompt": turns[:-1], "completion": turns[-1:]} for turns in chats])
    starts_s: list[float] = []
    tokens: list[int] = []
    losses: list[Any] = []

    class Timed(SFTTrainer):  # type: ignore[misc]
        def training_step(self, model: Any, batch: Any, *others: Any, **named: Any) -> Any:
            mask = batch.get("attention_mask")
            tokens.append(batch["input_ids"].numel() if mask is None else int(mask.sum()))
            if on_gpu:
                torch.cuda.synchronize()
            starts_s.append(time.time() - STARTED_S)
            losses.append(super().training_step(model, batch, *others, **named))
            return losses[-1]

    common = {
        "output_dir": str(folder / peer),
        "per_device_train_batch_size": ROWS,
        "gradient_accumulation_steps": 1,
        "max_steps": steps,
        "learning_rate": 2e-4,
        "max_length": MAX_LENGTH,
        "bf16": on_gpu,
        "use_cpu": not on_gpu,
        "report_to": "none",
        "disable_tqdm": True,
    }
    Timed(args=SFTConfig(**common | settings), train_dataset=data, **arguments).train()
    result = {
        "startsS": starts_s,
        "tokens": tokens,
        "losses": [float(each) for each in losses],
        "peakBytes": torch.cuda.max_memory_allocated() if on_gpu else 0,
        "totalS": time.time() - STARTED_S,
    }
    print(json.dumps(result), flush=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), "nf4" in sys.argv[4:])
