"""The requests of `src/ml/rl/pytorch-decoder.ts`: batched decoding for a rollout island.

Node schedules the batch and supplies the random numbers.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin import devices
from heliotrope.builtin.models.base_file import stored_form
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.transformers_model import TransformersModel
from heliotrope.builtin.models.weights import Holding, allocate, frozen_bytes, load_matrices
from heliotrope.engine.decoding import ContinuousBatch, GroupedBatch
from heliotrope.engine.operations import Reply
from heliotrope.engine.streaming import streaming_for
from heliotrope.engine.tensors import flat, require_same, slices
from heliotrope.frames import Header

# Shares of the device's free memory: for an unquantized base, and then for the KV cache and the logits.
_BASE_SHARE, _BATCH_SHARE = 0.7, 0.5
# A base that takes more of the free memory leaves too little for a batch, and is streamed.
_RESIDENT_SHARE = 0.85
# Larger batches are no faster per token.
_CPU_ROWS, _GPU_ROWS = 64, 512
# Logits, log-probabilities, probabilities and their sums, per token of the vocabulary.
_SAMPLING_BYTES = 20


def _holding(model: LanguageModel, job: Header, base: Path | None, free_bytes: int) -> Holding:
    sizes = {
        bits: frozen_bytes(model, base, quantized=bool(bits), four_bit=bits == 4) for bits in (None, 8, 4)
    }
    quantization = job["model"].get("quantization")
    # Int8 saves memory here but no time, so only the run file or a lack of memory selects it.
    is_large = sizes[None] > _BASE_SHARE * free_bytes
    bits = 4 if quantization == "nf4" else 8 if is_large or quantization == "int8" else None
    if formats := stored_form(job, base).formats:
        bits = formats[0]
    if sizes[bits] <= _RESIDENT_SHARE * free_bytes:
        return Holding(bits)
    # Each decoded token reads the streamed layers, so the batch needs its usual room.
    return Holding(bits, streaming_for(model, bits, sizes[bits], _BASE_SHARE * free_bytes)[0])


class GenerationEngine:
    """A policy without gradients or optimizer state.

    :param request: the `create` request
    :raises HelioError: HELIO-2003 if the device is missing, HELIO-4006 if the model differs from Node's
    """

    def __init__(self, request: Header) -> None:
        torch.set_num_threads(request["threads"])
        self._device = device = devices.select_device(request["device"])
        job, base = request["job"], None if request["baseFile"] is None else Path(request["baseFile"])
        with torch.device("meta"):
            model = build_model(job, request["vocabulary"], [], 0)
        assert isinstance(model, LanguageModel)
        self._is_half = device.type != "cpu" and devices.has_fast_bfloat16(device)
        self._holding = _holding(model, job, base, devices.free_bytes(device))
        self._notices: list[str] = []
        allocate(model, device, base)
        if base is not None:
            load_matrices([model], device, base, self._holding, self._notices.append)
        self._model = model
        self._parameters = {name: p for name, p in model.named_parameters() if p.requires_grad}
        require_same(request["tensors"], self._parameters)
        self._cache_bytes_per_token: int = request["cacheElementsPerToken"] * (2 if self._is_half else 4)
        self._batch = self._new_batch(0, 0)
        self._temperature = 1.0

    def run(self, request: Header, payload: bytearray) -> Reply:
        with torch.no_grad(), torch.autocast(self._device.type, torch.bfloat16, enabled=self._is_half):
            reply: Reply | None = getattr(self, f"_on_{request['op']}")(request, payload)
        return reply or ({}, b"")

    def free_cache(self) -> None:
        """Return the memory of activations to the device, for its owner's programs."""
        devices.release_cache(self._device)

    def _on_create(self, _request: Header, _payload: bytearray) -> Reply:
        name = "CPU" if self._device.type == "cpu" else devices.device_name(self._device)
        precision = "bfloat16" if self._is_half else "float32"
        facts: dict[str, Any] = {
            "deviceName": name,
            "precision": precision,
            "isInt8": self._holding.bits == 8,
        }
        if layers := self._holding.streamed_layers:
            facts["streaming"] = {"layers": layers, "notices": self._notices}
        return {"facts": facts}, b""

    def _on_write(self, request: Header, payload: bytearray) -> None:
        values = torch.frombuffer(payload, dtype=torch.float32).to(self._device)
        for name, in_tensor, in_payload in slices(request):
            flat(self._parameters[name])[in_tensor] = values[in_payload]

    def _on_reset(self, request: Header, _payload: bytearray) -> Reply:
        # Free the old cache before measuring the memory.
        self._batch = self._new_batch(0, 0)
        row_bytes = request["maxLength"] * self._cache_bytes_per_token
        row_bytes += _SAMPLING_BYTES * self._model.head.rows
        fitting = int(_BATCH_SHARE * devices.free_bytes(self._device)) // row_bytes - 1
        limit = _CPU_ROWS if self._device.type == "cpu" else _GPU_ROWS
        rows = max(1, min(request["sequences"], limit, fitting))
        self._batch = self._new_batch(rows, request["maxLength"])
        self._temperature = request["temperature"]
        return {"rows": rows}, b""

    def _on_prefill(self, request: Header, _payload: bytearray) -> Reply:
        self._drop(request["dropped"])
        return self._sample(self._batch.add(request["tokens"], len(request["draws"])), request["draws"])

    def _on_decode(self, request: Header, _payload: bytearray) -> Reply:
        self._drop(request["dropped"])
        return self._sample(self._batch.extend(request["tokens"]), request["draws"])

    def _new_batch(self, rows: int, max_length: int) -> ContinuousBatch | GroupedBatch:
        if isinstance(self._model, TransformersModel):
            return GroupedBatch(self._model, self._device)
        return ContinuousBatch(self._model, self._device, rows, max_length)

    def _drop(self, rows: list[int]) -> None:
        for row in rows:
            self._batch.remove(row)

    def _sample(self, hidden: Tensor, draws: list[float]) -> Reply:
        """The tokens, and as payload their float32 log-probabilities, which may be NaN."""
        logits = self._model.head.logits(hidden).float().expand(len(draws), -1)
        log_probs = torch.log_softmax(logits / (self._temperature or 1), dim=1)
        tokens = log_probs.argmax(1, keepdim=True)
        if self._temperature > 0:
            sums = log_probs.exp().cumsum(1)
            targets = torch.tensor(draws, device=self._device)[:, None] * sums[:, -1:]
            drawn = torch.searchsorted(sums, targets, right=True)
            # A draw can round up to the total.
            tokens = torch.where(drawn < sums.shape[1], drawn, tokens)
        return {"tokens": tokens[:, 0].tolist()}, log_probs.gather(1, tokens).cpu().numpy().tobytes()
