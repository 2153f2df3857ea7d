"""What differs between tasks: the model class of `transformers`, and its inputs. `losses.py` has the losses.

Node encodes each example as a row of float32 numbers (`src/data/labeled/`), and computes the metrics.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import torch
from torch import Tensor


@dataclass(frozen=True)
class Task:
    # Completes "which transformers does not build as".
    title: str
    auto_class: str
    # The table of `modeling_auto` that lists the class's model types.
    types: str
    # The arguments of the model's `forward`, for a micro-batch and the model's config.
    arguments: Callable[[Tensor, Any], Mapping[str, Any]]
    # The tokens in each row, so that rows of similar length share a pass. None if rows have one size.
    lengths: Callable[[Any], Any] | None = None


def _text_lengths(rows: Any) -> Any:
    return (rows[:, :-1] >= 0).sum(1)


def _text_arguments(rows: Tensor, config: Any) -> Mapping[str, Any]:
    """:param rows: token ids padded with -1, then the position at which the second text of a pair begins"""
    ids = rows[:, : max(1, int(_text_lengths(rows).max()))].long()
    arguments = {"input_ids": ids.where(ids >= 0, config.pad_token_id), "attention_mask": (ids >= 0).long()}
    if getattr(config, "type_vocab_size", 0) > 1:
        arguments["token_type_ids"] = (torch.arange(ids.shape[1], device=ids.device) >= rows[:, -1:]).long()
    return arguments


def _image_arguments(rows: Tensor, _config: Any) -> Mapping[str, Any]:
    return {"pixel_values": rows.contiguous(memory_format=torch.channels_last)}


# By `model.classifier.input`.
TASKS: Mapping[str, Task] = {
    "text": Task(
        "a text classifier",
        "AutoModelForSequenceClassification",
        "MODEL_FOR_SEQUENCE_CLASSIFICATION_MAPPING_NAMES",
        _text_arguments,
        _text_lengths,
    ),
    "images": Task(
        "an image classifier",
        "AutoModelForImageClassification",
        "MODEL_FOR_IMAGE_CLASSIFICATION_MAPPING_NAMES",
        _image_arguments,
    ),
}
