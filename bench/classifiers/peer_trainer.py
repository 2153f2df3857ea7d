"""`python peer_trainer.py BASE DATA RATE OUT`: fine-tunes all weights with `Trainer`, as its tutorials do.

It has our batch size, epochs and share of validation data, and prints its validation accuracy and loss.
"""

import json
import random
import sys

import transformers
from examples import load, read

base, data, rate, out = sys.argv[1:]
examples = read(data)
random.Random(1).shuffle(examples)
validation, training = examples[: len(examples) // 10], examples[len(examples) // 10 :]
transformers.set_seed(1)
model, processor, batch_of = load(base, sorted({label for _, label in examples}))
arguments = transformers.TrainingArguments(
    out,
    learning_rate=float(rate),
    num_train_epochs=3,
    per_device_train_batch_size=16,
    per_device_eval_batch_size=16,
    warmup_steps=0.1,
    save_strategy="no",
    remove_unused_columns=False,
    disable_tqdm=True,
)
trainer = transformers.Trainer(
    model,
    arguments,
    batch_of,
    training,
    validation,
    processor,
    compute_metrics=lambda each: {"accuracy": (each.predictions.argmax(1) == each.label_ids).mean()},
)
trainer.train()
scores = trainer.evaluate()
trainer.save_model(out)
print(json.dumps({"accuracy": 100 * scores["eval_accuracy"], "loss": scores["eval_loss"]}))
