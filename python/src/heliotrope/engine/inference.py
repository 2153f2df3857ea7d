"""The requests of `src/ml/pytorch/pytorch-inference.ts`: log-likelihoods, decoding and predictions.

Node tokenizes and samples. It names the file of the weights, or else computes their bytes on request.
Streamed layers are then copied into an unnamed file.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from heliotrope.builtin import devices
from heliotrope.builtin.losses import chunked_cross_entropy
from heliotrope.builtin.models.families import build_model
from heliotrope.builtin.models.kv_cache import KvCache
from heliotrope.builtin.models.language_model import LanguageModel
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.builtin.models.transformers_model import TransformersModel
from heliotrope.builtin.models.weights import Holding, allocate, frozen_bytes, load_matrices
from heliotrope.engine.channel import Channel
from heliotrope.engine.operations import Reply
from heliotrope.engine.remote_file import RemoteFile
from heliotrope.engine.streaming import streaming_for
from heliotrope.engine.tensors import flat, require_same, slices
from heliotrope.errors import HelioError, explain_os_error
from heliotrope.frames import Header

# The weights' share of the free memory. The rest holds activations and the KV cache.
_WEIGHT_SHARE = 0.75
_BITS = {"int8": 8, "nf4": 4}
# For a `KvCache`: the tokens per forward pass, and the free positions after a prompt.
_PREFILL_TOKENS, _SPARE_POSITIONS = 512, 1024
# The bits of a token id. The sign bit marks a token that is not a target.
_ID_BITS = 0x7FFF_FFFF


def place_weights(
    sizes: Mapping[str, int],
    preferred: torch.device,
    free_bytes: Callable[[torch.device], int],
    streamed_bytes: float = math.inf,
) -> tuple[torch.device, str]:
    """The first storage of `sizes` (bytes) that fits on the preferred device, or else on the CPU.

    :param streamed_bytes: the memory of the last storage with all layers streamed; a device tries it last
    :raises HelioError: HELIO-2003 if none fits
    """
    for device in (preferred, torch.device("cpu")):
        free = free_bytes(device)
        for storage, size in sizes.items():
            if size <= _WEIGHT_SHARE * free:
                return device, storage
        if streamed_bytes <= _WEIGHT_SHARE * free:
            return device, list(sizes)[-1]
    needed = min(*sizes.values(), streamed_bytes) / _WEIGHT_SHARE
    raise HelioError(
        "HELIO-2003",
        f"The model needs {needed / 1e9:.1f} GB of memory at least, and {free / 1e9:.1f} GB are free.",
        "Close other programs, or use a machine with more memory.",
    )


class InferenceEngine:
    """`create` chooses where and how to hold the weights, `load` reads the base, and `write` the adapters.

    :param request: the `create` request
    :raises HelioError: HELIO-2003 if the model does not fit, HELIO-4006 if it cannot be built
    """

    def __init__(self, request: Header, channel: Channel) -> None:
        torch.set_num_threads(request["threads"])
        self._channel = channel
        with torch.device("meta"):
            model = build_model(request["job"], 0, [], 0)
        assert isinstance(model, LanguageModel | TaskModel)
        require_same(request["tensors"], dict(model.named_parameters()))
        if "lora" not in request["job"]["model"]:
            model.requires_grad_(False)
        self._model: Any = model
        sizes = {
            "stored": request["storedBytes"],
            "bfloat16": frozen_bytes(model, None, quantized=False),
            "int8": frozen_bytes(model, None, quantized=True),
            "nf4": frozen_bytes(model, None, quantized=True, four_bit=True),
        }
        allowed = {storage: sizes[storage] for storage in request["storages"]}
        preferred = devices.select_device(request["device"])
        free_bytes, last = cache(devices.free_bytes), request["storages"][-1]
        # Without a folder for the streamed layers, all stay in memory.
        self._folder = Path(request["streamFolder"]) if request.get("streamFolder") else None
        min_bytes = streaming_for(model, _BITS.get(last), sizes[last], 0)[1] if self._folder else math.inf
        self._device, self._storage = place_weights(allowed, preferred, free_bytes, min_bytes)
        bits, budget_bytes = _BITS.get(self._storage), _WEIGHT_SHARE * free_bytes(self._device)
        self._holding = Holding(bits, streaming_for(model, bits, sizes[self._storage], budget_bytes)[0])
        may_round = self._device.type != "cpu" and not request["isExact"]
        self._is_half = may_round and devices.has_fast_bfloat16(self._device)
        self._cache: Any = None
        self._capacity = 0
        # The tokens in a `KvCache`.
        self._tokens: list[int] = []

    def run(self, request: Header, payload: bytearray) -> Reply:
        with torch.no_grad(), devices.tf32(False):
            reply: Reply | None = getattr(self, f"_on_{request['op']}")(request, payload)
        return reply or ({}, b"")

    def free_cache(self) -> None:
        """Return the memory of activations to the device, for other programs."""
        devices.release_cache(self._device)

    def _on_create(self, _request: Header, _payload: bytearray) -> Reply:
        placement: dict[str, Any] = {
            "deviceName": devices.device_name(self._device),
            "isOnCpu": self._device.type == "cpu",
            "storage": self._storage,
        }
        if self._holding.streamed_layers:
            placement["streamedLayers"] = self._holding.streamed_layers
        return {"placement": placement}, b""

    def _on_load(self, request: Header, _payload: bytearray) -> None:
        def base() -> Path | RemoteFile:
            return Path(request["path"]) if "path" in request else RemoteFile(self._channel)

        allocate(self._model, self._device, base())
        if self._holding.streamed_layers and self._folder is not None:
            try:
                self._folder.mkdir(parents=True, exist_ok=True)
            except OSError as error:
                raise explain_os_error(error, f"create {self._folder}") from error
        load_matrices([self._model], self._device, base(), self._holding, lambda _: None, self._folder)

    def _on_write(self, request: Header, payload: bytearray) -> None:
        parameters = dict(self._model.named_parameters())
        values = torch.frombuffer(payload, dtype=torch.float32).to(self._device)
        for name, in_tensor, in_payload in slices(request):
            flat(parameters[name])[in_tensor] = values[in_payload]

    def _on_predict(self, request: Header, payload: bytearray) -> Reply:
        """A classifier's float32 outputs for rows of `shape`."""
        rows = torch.frombuffer(payload, dtype=torch.float32).view(request["shape"])
        with devices.tf32(False):
            return {}, self._model.predict(rows.to(self._device)).numpy().tobytes()

    def _on_score(self, request: Header, payload: bytearray) -> Reply:
        """The float64 log-likelihood of each row of the tokens [rows, length]."""
        self._cache = None
        tokens = torch.frombuffer(payload, dtype=torch.int32).view(request["rows"], -1)
        is_target = tokens[:, 1:] >= 0
        ids, selected = (tokens & _ID_BITS).long().to(self._device), is_target.to(self._device)
        with torch.autocast(self._device.type, torch.bfloat16, enabled=self._is_half):
            hidden = self._model.hidden(ids[:, :-1])[selected]
        dtype = torch.bfloat16 if self._is_half else torch.float32
        losses, _ = chunked_cross_entropy(hidden, self._model.head, ids[:, 1:][selected], dtype=dtype)
        log_probs = torch.zeros(is_target.shape, dtype=torch.float64)
        log_probs[is_target] = -losses.cpu().double()
        return {}, log_probs.sum(1).numpy().tobytes()

    def _on_next(self, request: Header, _payload: bytearray) -> Reply:
        """The float32 logits after `tokens`, which begin a sequence or extend the cached one."""
        if request["begins"]:
            self._cache, self._capacity, self._tokens = None, 0, []
        with torch.autocast(self._device.type, torch.bfloat16, enabled=self._is_half):
            logits = self._model.head.logits(self._extend(request["tokens"])[:, -1])
        return {}, logits.float().cpu().numpy().tobytes()

    def _extend(self, tokens: list[int]) -> Tensor:
        """Add tokens to the cache. Returns hidden states [1, n, width] that end with the last token's."""
        model, device = self._model, self._device
        if isinstance(model, TransformersModel):
            if self._cache is None:
                self._cache = model.new_cache()
            return model.hidden(torch.tensor([tokens], device=device), cache=self._cache)
        cached = len(self._tokens)
        self._tokens += tokens
        if len(self._tokens) > self._capacity:
            self._capacity = len(self._tokens) + _SPARE_POSITIONS
            self._cache, cached = KvCache(1, self._capacity), 0
        for begin in range(cached, len(self._tokens), _PREFILL_TOKENS):
            end = min(len(self._tokens), begin + _PREFILL_TOKENS)
            self._cache.select(0, torch.arange(begin, end, device=device)[None], end)
            ids = torch.tensor([self._tokens[begin:end]], device=device)
            hidden: Tensor = model.hidden(ids, cache=self._cache)
        return hidden
