"""The baseline of `npm run bench sft`: TRL's SFTTrainer with LoRA on one CPU thread.

Arguments: the settings of index.ts as JSON, and the folder for the best adapter. The last line printed is JSON.
"""

import json
import statistics
import sys
import tempfile
import time

import datasets
import peft
import torch
import transformers
import trl
from labels import count_targets, read_labelled

settings, folder = json.loads(sys.argv[1]), sys.argv[2]
torch.set_num_threads(1)
transformers.set_seed(1)
datasets.disable_progress_bars()
tokenizer = transformers.AutoTokenizer.from_pretrained(settings["base"])
records, validation = (read_labelled(settings[split], tokenizer) for split in ("train", "validation"))
curve, losses = [], []


class WeightByTokens(transformers.TrainerCallback):
    """Makes the validation loss a mean over target tokens, as ours is; Trainer's is a mean over batches."""

    def on_evaluate(self, args, state, control, metrics, **_):
        targets = [count_targets(record) for record in validation]
        metrics["eval_loss"] = loss = statistics.fmean(losses, targets)
        losses.clear()
        curve.append(
            {"step": state.global_step, "loss": loss, "tokens": sum(targets), "cpuS": time.process_time()}
        )


class Trainer(trl.SFTTrainer):
    def prediction_step(self, *args, **kwargs):
        output = super().prediction_step(*args, **kwargs)
        losses.append(output[0].item())
        return output


with tempfile.TemporaryDirectory() as checkpoints:
    trainer = Trainer(
        model=transformers.AutoModelForCausalLM.from_pretrained(
            settings["base"], dtype=settings["precision"]
        ),
        processing_class=tokenizer,
        train_dataset=datasets.Dataset.from_list(records),
        eval_dataset=datasets.Dataset.from_list(validation),
        peft_config=peft.LoraConfig(
            r=settings["rank"],
            lora_alpha=settings["alpha"],
            target_modules="all-linear",
            task_type="CAUSAL_LM",
        ),
        callbacks=[WeightByTokens()],
        args=trl.SFTConfig(
            output_dir=checkpoints,
            use_cpu=True,
            bf16=settings["precision"] == "bfloat16",
            learning_rate=settings["rate"],
            num_train_epochs=settings["epochs"],
            # One record per pass computes no padding. TRL's padding-free mode needs FlashAttention.
            per_device_train_batch_size=1,
            per_device_eval_batch_size=1,
            gradient_accumulation_steps=settings["batch"],
            # TRL's default would compute each forward pass twice.
            activation_checkpointing=False,
            eval_strategy="epoch",
            save_strategy="epoch",
            load_best_model_at_end=True,
            disable_tqdm=True,
            report_to="none",
        ),
    )
    trainer.train()
    trainer.save_model(folder)

result = {
    "curve": curve,
    "cpuS": time.process_time(),
    "trained": trainer.get_num_trainable_parameters(),
    "note": f"adamw at {settings['rate']}, {settings['precision']}, TRL {trl.__version__}, PyTorch {torch.__version__}",
}
print(json.dumps(result))
