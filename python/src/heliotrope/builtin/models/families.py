"""Builds the model that a job names."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from heliotrope.builtin.models.base_config import BaseConfig
from heliotrope.builtin.models.cnn import Cnn
from heliotrope.builtin.models.decoder import Decoder
from heliotrope.builtin.models.gpt2 import GPT2_HARMLESS, Gpt2, fresh_gpt2, read_gpt2
from heliotrope.builtin.models.layers import add_lora, unfreeze
from heliotrope.builtin.models.llama import fresh_llama, read_llama
from heliotrope.builtin.models.lora_extras import extend_lora
from heliotrope.builtin.models.mistral import read_mistral
from heliotrope.builtin.models.mlp import Mlp
from heliotrope.builtin.models.qwen2 import read_qwen2
from heliotrope.builtin.models.qwen3 import read_qwen3
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.models.transformers_model import TransformersModel
from heliotrope.builtin.models.type_check import checked_model
from heliotrope.errors import HelioError

# Llama-style families, by `model_type` in config.json.
_DECODERS = {"llama": read_llama, "mistral": read_mistral, "qwen2": read_qwen2, "qwen3": read_qwen3}


Model = Decoder | Gpt2 | TransformersModel | TaskModel | Mlp | Cnn


def build_model(job: Mapping[str, Any], vocabulary: int, shape: list[int], outputs: int) -> Model:
    """Build the job's model, whose parameters are loaded later. LoRA freezes the base.

    :param vocabulary: the tokenizer's vocabulary size (text only)
    :param shape: shape of one example (tables and images only)
    :param outputs: number of classes or regression targets
    :raises HelioError: HELIO-4006 if this version does not support the model
    """
    model = job["model"]
    if "classifier" in model:
        return TaskModel(model)
    match model["architecture"]:
        case "mlp":
            return Mlp(shape[0], model.get("hidden", [128]), outputs)
        case "cnn":
            return Cnn(shape[0], model.get("stages", [32, 64]), outputs)
        case _:
            # The host lists the tensors of a base that only `transformers` implements.
            built = (
                checked_model(model, job["context"])
                if "tensors" in model
                else _language_model(model, job["context"], vocabulary, job["inner"]["recompute"])
            )
            unfreeze(built, (model.get("lora") or {}).get("modulesToSave", ()))
            extend_lora(built, model.get("lora"))
            return built


def _language_model(
    model: Mapping[str, Any], context: int, vocabulary: int, recompute: bool
) -> Decoder | Gpt2:
    built: Decoder | Gpt2
    if "config" in model:
        built = _of_base(model["config"], context, recompute)
    elif model["architecture"] == "gpt2":
        built = Gpt2(fresh_gpt2(model, vocabulary, context), recompute=recompute)
    elif model["architecture"] == "llama":
        built = Decoder(fresh_llama(model, vocabulary), context, recompute=recompute)
    else:
        raise _unknown(model["architecture"])
    if (lora := model.get("lora")) is not None:
        add_lora(built, lora.get("targets", built.lora_targets), lora["rank"], lora["alpha"])
    return built


def _of_base(values: Mapping[str, Any], context: int, recompute: bool) -> Decoder | Gpt2:
    """Build from a base model's config.json. Its vocabulary may be larger than its tokenizer's."""
    config = BaseConfig(values)
    kind = config.take("model_type")
    if kind == "gpt2":
        gpt2 = read_gpt2(config)
        config.done(GPT2_HARMLESS)
        return Gpt2(gpt2, recompute=recompute)
    if kind not in _DECODERS:
        raise _unknown(kind)
    decoder = _DECODERS[kind](config, context)
    config.done()
    return Decoder(decoder, context, recompute=recompute)


def _unknown(architecture: object) -> HelioError:
    return HelioError(
        "HELIO-4006",
        f"The run uses the architecture {architecture}, which this island does not support.",
        "Install the version that the host has. A custom architecture also needs the host's code.",
    )
