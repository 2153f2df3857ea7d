"""Fine-tunes on conversations with TRL's SFTTrainer and LoRA. The argument is JSON, from peers.ts.

Like `heliotrope train`, it trains for three epochs on the answers, validates, and saves the merged model.
"""

import json
import sys
from pathlib import Path

import datasets
import peft
import transformers
import trl

settings = json.loads(sys.argv[1])


def read_split(name: str) -> datasets.Dataset:
    """As prompts and completions, because `assistant_only_loss` does not work with SmolLM2's chat template."""
    conversations = [
        json.loads(line)["messages"] for line in Path(settings[name]).read_text("utf-8").splitlines()
    ]
    return datasets.Dataset.from_list(
        [{"prompt": turns, "completion": [answer]} for *turns, answer in conversations]
    )


transformers.set_seed(1)
arguments = trl.SFTConfig(
    output_dir=settings["out"],
    model_init_kwargs={"dtype": settings["precision"]},
    use_cpu=True,
    bf16=settings["precision"] == "bfloat16",
    # TRL's default would compute each forward pass twice.
    activation_checkpointing=False,
    learning_rate=settings["learningRate"],
    per_device_train_batch_size=8,
    num_train_epochs=3,
    eval_strategy="epoch",
    save_strategy="no",
    report_to="none",
    disable_tqdm=True,
)
trainer = trl.SFTTrainer(
    model=settings["base"],
    args=arguments,
    train_dataset=read_split("train"),
    eval_dataset=read_split("validation"),
    peft_config=peft.LoraConfig(task_type="CAUSAL_LM", target_modules="all-linear", r=8, lora_alpha=16),
)
trainer.train()
for part in (trainer.model.merge_and_unload(), trainer.processing_class):
    part.save_pretrained(settings["out"])
