"""Reads the benchmark's data with `transformers` alone. `python examples.py DATA MODEL…` prints accuracies."""

import csv
import json
import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import torch
import transformers
from PIL import Image

Example = tuple[str, str]


def read(place: str) -> list[Example]:
    """Each text, or path of an image, with its label."""
    if Path(place).is_dir():
        return [(str(file), file.parent.name) for file in sorted(Path(place).glob("*/*.png"))]
    with open(place, encoding="utf-8", newline="") as file:
        return [(row["text"], row["label"]) for row in csv.DictReader(file)]


def load(folder: str, labels: Sequence[str] = ()) -> tuple[Any, Any, Callable[[Sequence[Example]], Any]]:
    """The model, its processor, and a function that makes a batch. With `labels`, the model gets a new head."""
    has_images = Path(folder, "preprocessor_config.json").exists()
    kind = "AutoModelForImageClassification" if has_images else "AutoModelForSequenceClassification"
    head = {"id2label": dict(enumerate(labels)), "ignore_mismatched_sizes": True} if labels else {}
    model = getattr(transformers, kind).from_pretrained(folder, **head)
    processor = getattr(
        transformers, "AutoImageProcessor" if has_images else "AutoTokenizer"
    ).from_pretrained(folder)
    numbers = {name: number for number, name in model.config.id2label.items()}

    def batch_of(examples: Sequence[Example]) -> Any:
        inputs = [each for each, _ in examples]
        if has_images:
            batch = processor([Image.open(file).convert("RGB") for file in inputs], return_tensors="pt")
        else:
            batch = processor(inputs, padding=True, truncation=True, return_tensors="pt")
        # A site's own model may lack a class.
        return {**batch, "labels": torch.tensor([numbers.get(label, -100) for _, label in examples])}

    return model, processor, batch_of


@torch.no_grad()
def accuracy(model: Any, batch_of: Callable[[Sequence[Example]], Any], examples: Sequence[Example]) -> float:
    """In percent."""
    model.eval()
    ordered = sorted(examples, key=lambda example: len(example[0]))
    batches = (batch_of(ordered[at : at + 16]) for at in range(0, len(ordered), 16))
    return (
        100
        * sum(int((model(**each).logits.argmax(1) == each["labels"]).sum()) for each in batches)
        / len(ordered)
    )


if __name__ == "__main__":
    test, *folders = sys.argv[1:]
    print(json.dumps([accuracy(model, batch_of, read(test)) for model, _, batch_of in map(load, folders)]))
