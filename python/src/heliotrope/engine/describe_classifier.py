"""Describes a pretrained classifier to `src/ml/pytorch/describe-classifier.ts`. No weights are read."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.flop_counter import FlopCounterMode

from heliotrope.builtin.models.layers import Dense, kinds_of
from heliotrope.builtin.models.libraries import load_library
from heliotrope.builtin.models.safe_config import size_of
from heliotrope.builtin.models.task import TASKS
from heliotrope.builtin.models.task_model import TaskModel, library_model
from heliotrope.engine.image_transform import image_transform

# Norms and activation functions keep about half as much as the inputs and outputs of the linear layers.
_SAVED_PER_PRODUCT = 1.5


def describe(request: Mapping[str, Any]) -> dict[str, Any]:
    """`flop` and `activations` are those of a forward pass, per image or per token.

    :raises HelioError: HELIO-4006 if the model or its image processor is not supported
    """
    kind, labels = request["input"], request["labels"]
    plain = library_model(TASKS[kind], request["config"], labels)
    classifier = {"input": kind, "labels": range(labels)}
    model = TaskModel({"config": request["config"], "task": "classification", "classifier": classifier})
    described = {
        "className": type(plain).__name__,
        "outputLayer": model.output_layer,
        "tensors": _tensors_of(model),
        "storedNames": _stored_names(plain),
    }
    if kind == "text":
        return {**described, **_text_sizes(model, plain)}
    transform = image_transform(request["processorFiles"])
    return {**described, **transform, **_image_sizes(plain, transform["transform"]["crop"])}


def _tensors_of(model: TaskModel) -> dict[str, dict[str, list[int]]]:
    """Shapes by name, in the groups of `model.classifier.tensors`."""
    groups: dict[str, dict[str, list[int]]] = defaultdict(dict)
    kinds = kinds_of(model)
    for name, tensor in model.state_dict().items():
        group: str
        if name not in kinds:
            group = "constant"
        elif name in model.statistics_names:
            group = "statistics"
        elif name in model.head_names:
            group = "head"
        elif tensor.ndim == 2 and isinstance(model.get_submodule(name.rpartition(".")[0]), Dense):
            group = "transposed" if kinds[name].inputs_first else "linear"
        else:
            group = kinds[name].role
        groups[group][name] = list(tensor.shape)
    return groups


def _stored_names(plain: Any) -> dict[str, str]:
    """The names that `save_pretrained` would change."""
    tensors = {name: torch.empty_like(each, device="meta") for name, each in plain.state_dict().items()}
    loading = load_library("transformers.core_model_loading", "this base model")
    stored = {id(tensor): name for name, tensor in loading.revert_weight_conversion(plain, tensors).items()}
    names = {
        name: stored.get(id(tensor), name).removeprefix("timm_model.") for name, tensor in tensors.items()
    }
    return {name: other for name, other in names.items() if other != name}


def _text_sizes(model: TaskModel, plain: Any) -> dict[str, int]:
    layers = [each for each in model.modules() if isinstance(each, Dense)]
    # The positions of RoBERTa begin after its padding index.
    unused = [
        each.padding_idx + 1
        for path, each in plain.named_modules()
        if path.endswith("position_embeddings") and getattr(each, "padding_idx", None) is not None
    ]
    return {
        "flop": sum(2 * each.inputs * each.outputs for each in layers),
        "activations": int(_SAVED_PER_PRODUCT * sum(each.inputs + each.outputs for each in layers)),
        "positions": size_of(plain.config, "max_position_embeddings") - sum(unused[:1]),
    }


def _image_sizes(plain: nn.Module, crop: list[int]) -> dict[str, int]:
    outputs: list[int] = []

    def count(_module: nn.Module, _inputs: object, output: object) -> None:
        outputs.append(output.numel() if isinstance(output, Tensor) else 0)

    for module in plain.modules():
        if not any(module.children()) and not isinstance(module, nn.Identity | nn.Dropout):
            module.register_forward_hook(count)
    with FlopCounterMode(display=False) as counter:
        plain.to("meta")(pixel_values=torch.empty((1, 3, *crop), device="meta"))
    return {"flop": counter.get_total_flops(), "activations": sum(outputs)}
