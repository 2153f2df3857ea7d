"""Tries a base model's type on a tiny copy, against the unchanged model of `transformers`.

Training pads records on the right without an attention mask, replaces layers, and computes the logits itself.
That is right for most model types, and this check refuses the others. It needs only config.json.
"""

from __future__ import annotations

import io
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from typing import Any

import numpy as np
import torch
import torch.nn.functional as F  # noqa: N812
from torch import Tensor
from torch.nn.utils.rnn import pad_sequence

from heliotrope.builtin.models.attention import bound_attention
from heliotrope.builtin.models.experts import holds_experts
from heliotrope.builtin.models.layers import Dense
from heliotrope.builtin.models.libraries import load_library, summary_of
from heliotrope.builtin.models.packed import Packed
from heliotrope.builtin.models.safe_config import safe_config
from heliotrope.builtin.models.tiny_copy import ORDINARY_TOKENS, tiny_copy
from heliotrope.builtin.models.transformers_model import TransformersModel, library_model
from heliotrope.builtin.models.weights import materialize
from heliotrope.errors import HelioError

# The first record is longer than the tiny copy's attention windows and chunks.
_LENGTHS = (19, 6)
# Relative errors. Rounding gives about 1e-6, and a wrong computation more than 1e-2.
_TOLERANCE, _GRADIENT_TOLERANCE = 5e-4, 2e-3
# Those of `src/ml/models/known-model-types.ts`. They are known to train, so a config of theirs that cannot
# be shrunk is accepted.
_KNOWN_TYPES = (
    *("gemma", "gemma2", "gemma3_text", "gemma4_text", "gemma4_unified_text", "gpt_neox", "gpt_oss"),
    *("granite", "lfm2", "llama", "ministral3", "mistral", "olmo2", "olmo3", "phi3", "qwen2", "qwen3"),
    *("qwen3_5_moe_text", "qwen3_5_text", "qwen3_moe", "smollm3"),
)
# These mix tokens only in the library's attention functions, and read positions only from `position_ids`. A
# tiny copy cannot show that: Llama 4, for example, scales a query by its index only from 8,192 tokens on.
_PACKED_TYPES = (
    *("gemma", "gemma2", "gemma3_text", "gemma4_text", "gemma4_unified_text", "gpt_neox", "gpt_oss"),
    *("granite", "llama", "ministral3", "mistral", "mixtral", "olmo2", "olmo3", "phi", "phi3", "qwen2"),
    *("qwen3", "qwen3_moe", "smollm3"),
)


class _MismatchError(Exception):
    """The message completes "On a tiny copy, …"."""


def checked_model(model: Mapping[str, Any], context: int) -> TransformersModel:
    """:raises HelioError: HELIO-4006 if the model cannot be built, or fails the check"""
    built = TransformersModel(model, context)
    built.caches, packs, accepts_half_stream = _check(json.dumps(model["config"], sort_keys=True))
    built.packs = packs and not _rope_depends_on_length(built.settings, context)
    built.has_half_stream = accepts_half_stream and not getattr(built.settings, "residual_in_fp32", False)
    # Routing and eager attention loop over sizes that differ in each pass.
    has_experts = any(holds_experts(name, each) for name, each in built.named_parameters())
    built.compiles = built.packs and built.fused_heads > 0 and not has_experts
    return built


def _rope_depends_on_length(config: Any, context: int) -> bool:
    """Past a limit, dynamic RoPE and LongRoPE take their frequencies from the longest row of a pass."""
    rope = getattr(config, "rope_parameters", None) or {}
    for own in (rope, *(each for each in rope.values() if isinstance(each, dict))):
        kind = own.get("rope_type", "")
        if kind == "longrope" and context > own["original_max_position_embeddings"]:
            return True
        if "dynamic" in kind and context > config.max_position_embeddings:
            return True
    return False


@cache
def _check(config_json: str) -> tuple[bool, bool, bool]:
    """Returns whether the library's cache can be used, whether packed rows can, and a 16-bit stream."""
    values = json.loads(config_json)
    try:
        with _isolated():
            try:
                reference = tiny_copy(safe_config(values), library_model)
            except Exception:
                if values["model_type"] in _KNOWN_TYPES:
                    return True, False, False
                raise
            records = [torch.randint(3, ORDINARY_TOKENS, (length,)) for length in _LENGTHS]
            ours = _adapted_copy(reference, values["model_type"])
            _check_independence(ours, records)
            _check_training(ours, reference, records[0])
            caches = _decodes_with_cache(ours, records[0])
            packs = values["model_type"] in _PACKED_TYPES and _computes_packed(ours, *records)
            return caches, packs, _accepts_half_stream(ours, records[1])
    except Exception as error:
        reason = error if isinstance(error, _MismatchError) else f"it fails with: {summary_of(error)}"
        raise HelioError(
            "HELIO-4006",
            f"Heliotrope cannot train or run this {values['model_type']} model. On a tiny copy, {reason}.",
            "Choose another base model, or train it in your own PyTorch loop: see docs/guides/pytorch.md.",
            subcode="model-refused",
        ) from error


@contextmanager
def _isolated() -> Iterator[None]:
    """Leaves the random state alone, and hides the library's remarks about the tiny config."""
    logging = load_library("transformers", "this base model").logging
    verbosity = logging.get_verbosity()
    logging.set_verbosity(logging.CRITICAL)
    try:
        with torch.random.fork_rng(devices=[]), torch.device("cpu"), torch.enable_grad():
            torch.default_generator.manual_seed(0)
            yield
    finally:
        logging.set_verbosity(verbosity)


class _InMemory:
    def __init__(self, data: bytes) -> None:
        self._data = data

    def open(self, _mode: str, /) -> io.BufferedReader:
        return io.BufferedReader(io.BytesIO(self._data))


def _adapted_copy(reference: Any, model_type: str) -> TransformersModel:
    """Our model with a frozen base and random adapters, which are also merged into `reference`."""
    config = {**json.loads(reference.config.to_json_string(use_diff=False)), "model_type": model_type}
    targets = [name.rpartition(".")[2] for name, _ in reference.named_modules()]
    with torch.device("meta"):
        ours = TransformersModel({"config": config, "lora": {"targets": targets, "rank": 2, "alpha": 2}}, 0)
    head = reference.get_output_embeddings().named_parameters("lm_head")
    tensors = {
        name: each.reshape(each.shape or 1).clone() for name, each in [*reference.state_dict().items(), *head]
    }
    base = _InMemory(load_library("safetensors.torch", "this base model").save(tensors))
    materialize(ours, torch.device("cpu"), base, quantized=False)
    with torch.no_grad():
        for layer, a, b, weight in _adapters(ours, reference):
            update = b.normal_(std=0.1) @ a.normal_(std=layer.inputs**-0.5)
            weight += update.T if layer.kind.inputs_first else update
    return ours


def _adapters(ours: TransformersModel, reference: Any) -> Iterator[tuple[Dense, Tensor, Tensor, Tensor]]:
    """Each adapted layer, its A and B, and the library's weight."""
    for name, layer in ours.named_modules():
        if isinstance(layer, Dense) and layer.lora_A is not None and layer.lora_B is not None:
            yield layer, layer.lora_A.weight, layer.lora_B.weight, reference.get_parameter(f"{name}.weight")


def _differs(got: Tensor, expected: Tensor, tolerance: float = _TOLERANCE) -> bool:
    return got.shape != expected.shape or not (got - expected).norm() <= tolerance * expected.norm()


@torch.no_grad()
def _check_independence(ours: TransformersModel, records: list[Tensor]) -> None:
    long, short = records
    alone = ours(short[None])[0]
    for later in (long, torch.zeros_like(long)):
        if _differs(ours(torch.cat([short, later])[None])[0, : len(short)], alone):
            raise _MismatchError("a token's output depends on later tokens or on padding")
    if _differs(ours(pad_sequence(records, batch_first=True))[1, : len(short)], alone):
        raise _MismatchError("a record's output depends on another record of its batch")


def _check_training(ours: TransformersModel, reference: Any, ids: Tensor) -> None:
    expected = reference(input_ids=ids[None], labels=ids[None], use_cache=False)
    ours.configure(ours.layer_count, compiled=False)
    logits = ours(ids[None])
    loss = F.cross_entropy(logits[0, :-1], ids[1:])
    if ours.router_loss is not None:
        loss = loss + ours.router_loss.take([np.arange(len(ids))], [1])
    if _differs(logits, expected.logits):
        raise _MismatchError("its logits differ from those of transformers")
    if _differs(loss, expected.loss, 1e-5):
        raise _MismatchError(f"its loss is {loss:.5f}, and that of transformers {expected.loss:.5f}")
    torch.autograd.backward([loss, expected.loss])
    got, right = [], []
    for layer, a, b, weight in _adapters(ours, reference):
        of_weight = torch.zeros_like(weight) if weight.grad is None else weight.grad
        got.append((torch.zeros_like(b) if b.grad is None else b.grad).flatten())
        right.append(((of_weight.T if layer.kind.inputs_first else of_weight) @ a.T).flatten())
    if _differs(torch.cat(got), torch.cat(right), _GRADIENT_TOLERANCE):
        raise _MismatchError("its gradient differs from that of transformers")


def _computes_packed(ours: TransformersModel, long: Tensor, short: Tensor) -> bool:
    """With gradients, for the router loss. The attention window covers both shared and own tokens."""
    rows = [long, torch.cat([long[: -len(short)], short]), short]
    ours.configure(0, compiled=False)
    expected = torch.cat([ours.hidden(row[None])[0] for row in rows])
    packed = Packed([row.numpy() for row in rows], long.device, shares=True)
    bound_attention(ours)
    try:
        return not _differs(
            ours.hidden(packed.tokens, None, packed)[0, np.concatenate(packed.places)], expected
        )
    except Exception:
        return False


@torch.no_grad()
def _accepts_half_stream(ours: TransformersModel, ids: Tensor) -> bool:
    """Whether each layer takes a bfloat16 input beside its float32 parameters."""
    ours.has_half_stream = True
    try:
        with torch.autocast("cpu", torch.bfloat16):
            return bool(ours.hidden(ids[None]).isfinite().all())
    except Exception:
        return False


@torch.no_grad()
def _decodes_with_cache(ours: TransformersModel, ids: Tensor) -> bool:
    """Continues one prompt in two ways, as `GroupedBatch` does."""
    rows = torch.stack([ids, torch.cat([ids[:-2], ids[:2]])])
    expected, cache = ours.hidden(rows)[:, -1], ours.new_cache()
    try:
        ours.hidden(rows[:1, :-2], cache=cache)
        cache.reorder_cache(torch.tensor([0, 0]))
        ours.hidden(rows[:, -2:-1], cache=cache)
        return not _differs(ours.hidden(rows[:, -1:], cache=cache)[:, -1], expected)
    except Exception:
        return False
