"""LoRA gradients of a trained MoE model, in float32 and bfloat16. Usage: trained_moe.py MODEL TEXT FILE ROWS

The model runs in plain `transformers`, not in an island's engine.
Appends one JSON line per missing row to FILE. Needs about 9 GB of memory.
"""

import json
import sys
from contextlib import nullcontext
from pathlib import Path

import peft
import torch
import transformers
from engine.fast_bfloat16 import FastBfloat16

_SAMPLES = 4_096
_ROW_TOKENS = (256, 256, 256, 512)
_TRAINING_STEPS, _TRAINING_TOKENS = 8, 32


def measure(name: str, text_file: Path, file: Path, rows: int) -> None:
    torch.manual_seed(0)
    torch.set_num_threads(1)
    text = " ".join(text_file.read_text().split())[-400_000:-100_000]
    tokens = torch.tensor(transformers.AutoTokenizer.from_pretrained(name).encode(text))
    model = transformers.AutoModelForCausalLM.from_pretrained(
        name, dtype=torch.float32, experts_implementation="eager"
    )
    peft.inject_adapter_in_model(peft.LoraConfig(r=8, target_modules=r".*\.[qkvo]_proj"), model)
    trained = [each for each in model.parameters() if each.requires_grad]
    indices = torch.randperm(sum(each.numel() for each in trained))[:_SAMPLES].sort().values

    def backward(row: torch.Tensor, *, is_bfloat16: bool = False) -> dict[str, object]:
        model.zero_grad()
        with FastBfloat16() if is_bfloat16 else nullcontext():
            with torch.autocast("cpu", torch.bfloat16, enabled=is_bfloat16):
                loss = model(input_ids=row[None], labels=row[None], use_cache=False).loss
            loss.backward()
        gradient = torch.cat([each.grad.flatten() for each in trained])[indices]
        return {"gradient": gradient.tolist(), "lossSum": loss.item() * (len(row) - 1)}

    optimizer = torch.optim.AdamW(trained, lr=5e-4)
    for row in tokens[-_TRAINING_STEPS * _TRAINING_TOKENS :].view(_TRAINING_STEPS, -1):
        backward(row)
        optimizer.step()
    for index in range(len(file.read_text().splitlines()) if file.exists() else 0, rows):
        row = tokens[1_000 * index :][: _ROW_TOKENS[index % len(_ROW_TOKENS)]]
        line = json.dumps({"recomputed": backward(row), "claimed": backward(row, is_bfloat16=True)})
        with file.open("a") as output:
            print(line, file=output)


if __name__ == "__main__":
    measure(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]), int(sys.argv[4]))
