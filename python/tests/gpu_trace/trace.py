"""Traces one training step and one validation of the real `Learner` on the fake GPU.

Layers of one type that the plan treats alike need the same memory. By default, only one of each kind is
traced, and the others add what it holds: its weights, and what its forward pass leaves allocated. The sum is
an upper bound of the whole model's peak, and equals it if the peak comes before any layer is released.
"""

from __future__ import annotations

import gc
import json
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache, lru_cache, partial
from itertools import pairwise
from pathlib import Path
from typing import Any
from unittest.mock import patch

import torch

from heliotrope import _platform
from heliotrope.builtin import learner as learner_module
from heliotrope.builtin import preflight
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.memory_estimate import workload_of
from heliotrope.builtin.models import layers as model_layers
from heliotrope.builtin.plan import Plan, Workload, choose_plan
from heliotrope.builtin.preflight import GPU_RESERVE_BYTES
from heliotrope.errors import HelioError
from tests.gpu_trace.counter import OperatorCounter
from tests.gpu_trace.models import MODELS, job_of
from tests.gpu_trace.trainers import baseline_model, baseline_step, meta_model, records, write_base

CUDA = torch.device("cuda", 0)

Counts = dict[str, Any]


@dataclass(frozen=True)
class Case:
    model: str
    cardGiB: float  # noqa: N815
    context: int
    # Tokens of each record; by default the context.
    length: int | None = None
    # With `whole`: the tokens of each record of a whole step, instead of one micro-batch of `length`.
    lengths: Sequence[int] | None = None
    # Instead of the model's own number.
    layers: int | None = None
    # With `planOnly`: the GPUs that preflight counts on.
    gpus: int = 1
    # The RAM of the traced PC.
    hostGB: float = 64  # noqa: N815
    # Keys that replace those of the job. Those of `model` and `inner` are added, and None removes one.
    changes: dict[str, Any] | None = None
    # Trace all layers, with the learner's own plan and its recovery from running out of memory. Only this
    # and `baseline` count operators, synchronizations and traffic.
    whole: bool = False
    # With `whole`: use FlashAttention, as on Linux. Otherwise attention is that of Windows, which the memory
    # plan assumes.
    flash: bool = False
    # With `whole`: memory that another program takes after the plan is made.
    takenGiB: float = 0  # noqa: N815
    # Trace `transformers` with PEFT instead, without checkpointing or a memory limit.
    baseline: bool = False
    # Only plan, and count nothing.
    planOnly: bool = False  # noqa: N815


class Tracer:
    """:param fake_mode: from `fake_gpu.install`, or None if all cases have `planOnly`"""

    def __init__(self, fake_mode: Any) -> None:
        self._fake_mode = fake_mode
        self._short = cache(self._trace_short)

    def run(self, case: Case) -> dict[str, Any]:
        """The plan, preflight's answer and the counts, which are for one micro-batch and its update."""
        host = _platform.HostMemory(int(case.hostGB * 1e9), int(case.hostGB * 1e9))
        _platform.host_memory = lambda: host
        model_layers._HAS_FLASH_ATTENTION = case.flash
        torch.backends.cuda.is_flash_attention_available = lambda: case.flash
        changes, length = json.dumps(case.changes or {}), case.length or case.context
        job, model, workloads = _built(case.model, case.layers, case.context, changes, case.hostGB)
        if case.baseline:
            two, four = (self._trace_baseline(case.model, layers, length) for layers in (2, 4))
            return {key: two[key] + (model.layer_count - 2) / 2 * (four[key] - two[key]) for key in two}
        card_bytes = int(case.cardGiB * 2**30)
        free_bytes = card_bytes - GPU_RESERVE_BYTES
        workload = workloads(1, False)
        facts = {
            "job": job,
            "parameters": sum(p.numel() for p in model.parameters() if not p.requires_grad),
        }
        try:
            with (
                patch.object(preflight, "build_model", lambda *_: model),
                patch.object(
                    preflight, "workload_of", lambda *_, ranks, sharded, **__: workloads(ranks, sharded)
                ),
            ):
                facts["minBytes"] = preflight.min_bytes(model, job, CUDA, case.gpus)
                preflight.check_job(job, CUDA, card_bytes, case.gpus)
        except HelioError as error:
            return facts | {"refusal": str(error)}
        plan = choose_plan(job, workload, CUDA, free_bytes, exact="rl" in job)
        rows = max(1, min(job["batch"], workload.activations.pass_tokens(plan) // length))
        counts: Counts = {}
        if case.whole:
            limit_bytes = free_bytes - int(case.takenGiB * 2**30)
            plan, counts = self._trace(job, case.lengths or [length] * rows, None, free_bytes, limit_bytes)
        own = workload.activations.for_tokens(plan, rows * length)
        if not (case.whole or case.planOnly):
            counts = self._from_kinds(case, changes, model, replace(own, spare_bytes=0), rows, length)
        planned_bytes = workload.resident_bytes(own) + workload.activations.bytes_of(
            own, rows * length / case.context
        )
        return {
            **facts,
            **counts,
            "freeBytes": free_bytes,
            "plannedBytes": planned_bytes,
            "plannedResidentBytes": workload.resident_bytes(own),
            "plan": plan.describe(),
            "bits": plan.bits or 16,
            "layers": model.layer_count,
            "streamedLayers": plan.streamed_layers,
            "checkpointedLayers": own.checkpointed_layers,
            "offloaded": plan.offloaded,
            "tokens": rows * length,
        }

    def _from_kinds(self, case: Case, changes: str, model: Any, plan: Plan, rows: int, length: int) -> Counts:
        types = getattr(getattr(model, "settings", None), "layer_types", None) or [None] * model.layer_count
        kinds = [
            (each, n < plan.streamed_layers, n < plan.checkpointed_layers) for n, each in enumerate(types)
        ]
        # The first and the last layer free other tensors than those between them. Of those, the last of each
        # kind is traced.
        between = Counter(reversed(kinds[1:-1]))
        traced = [kinds[0], *reversed(between), *kinds[1:][-1:]]
        streamed, checkpointed = (sum(kind[i] for kind in traced) for i in (1, 2))
        short = replace(plan, streamed_layers=streamed, checkpointed_layers=checkpointed, micro_rows=rows)
        types = tuple(kind[0] for kind in traced)
        counts = self._short(case.model, types, case.context, changes, length, short)
        resident_bytes, kept_bytes = (
            sum((between[kind] - 1) * counts[key][n] for n, kind in enumerate(traced[1:-1], 1))
            for key in ("layerResidentBytes", "layerKeptBytes")
        )
        return {
            "peakBytes": counts["peakBytes"] + resident_bytes + kept_bytes,
            "validationPeakBytes": counts["validationPeakBytes"] + resident_bytes,
            "residentBytes": counts["residentBytes"] + resident_bytes,
            "layerKeptBytes": counts["layerKeptBytes"],
        }

    def _trace_short(
        self, model: str, types: Sequence[str | None], context: int, changes: str, length: int, plan: Plan
    ) -> Counts:
        config = MODELS[model].config(len(types)) | ({} if types[0] is None else {"layer_types": list(types)})
        job = job_of(config, context, json.loads(changes))
        return self._trace(job, [length] * plan.micro_rows, plan, 2**50, 2**50)[1]

    def _trace(
        self,
        job: dict[str, Any],
        lengths: Sequence[int],
        plan: Plan | None,
        free_bytes: int,
        limit_bytes: int,
    ) -> tuple[Plan, Counts]:
        # Building checks a tiny copy of the model, which needs real values.
        model, batch = meta_model(job), records(lengths, job["context"])
        if hasattr(model, "_logit_scale"):
            model._logit_scale = 1
        with (
            tempfile.TemporaryDirectory() as folder,
            patch.object(learner_module, "build_model", lambda *_: model),
            patch.object(
                learner_module, "choose_plan", choose_plan if plan is None else lambda *_, **__: plan
            ),
            self._counting() as counter,
        ):
            base = write_base(model, Path(folder), job["model"].get("published", {}).get("format"))
            learner = Learner(
                job, DataShape(), seed=0, device=CUDA, base=base, memory_bytes=free_bytes, compile=False
            )
            if limit_bytes < free_bytes:
                counter.limit_bytes = limit_bytes
                learner.step(batch)
            counter.limit_bytes = limit_bytes
            counter.restart()
            layers, resident_bytes = _LayerMemory(learner, counter), counter.used_bytes
            learner.step(batch)
            counts = _counts_of(counter) | layers.counts() | {"residentBytes": resident_bytes}
            counter.restart()
            learner.evaluate([batch])
            return learner.plan, counts | {"validationPeakBytes": counter.peak_bytes}

    def _trace_baseline(self, name: str, layers: int, length: int) -> Counts:
        model = baseline_model(job_of(MODELS[name].config(layers), length))
        with self._counting() as counter:
            step, batch = baseline_step(model, CUDA), records([length], length)
            # The first step allocates the optimizer state.
            for _ in range(2):
                counter.restart()
                step(batch)
            return _counts_of(counter)

    @contextmanager
    def _counting(self) -> Iterator[OperatorCounter]:
        assert self._fake_mode is not None, "Tracing a step needs a new Python process, not a fork."
        counter = OperatorCounter()
        with self._fake_mode, counter.counting():
            yield counter
        gc.collect()


def _counts_of(counter: OperatorCounter) -> Counts:
    return {
        "peakBytes": counter.peak_bytes,
        "operators": counter.operators,
        "syncs": counter.syncs,
        "trafficBytes": counter.traffic_bytes.total(),
        "copiedBytes": counter.copied_bytes,
    }


@lru_cache(4)
def _built(
    name: str, layers: int | None, context: int, changes: str, _host_gb: float
) -> tuple[dict[str, Any], Any, Callable[[int, bool], Workload]]:
    """The job, its model on the meta device, and its workload by ranks and sharding."""
    job = job_of(MODELS[name].config(layers), context, json.loads(changes))
    model = meta_model(job)
    return (
        job,
        model,
        cache(lambda ranks, sharded: workload_of(model, job, (), None, CUDA, ranks=ranks, sharded=sharded)),
    )


class _LayerMemory:
    """Observes the first forward pass, for the memory that each layer holds."""

    def __init__(self, learner: Learner, counter: OperatorCounter) -> None:
        model: Any = learner.model
        self._layers = list(getattr(model, "_layers", None) or model.blocks)
        self._states = {p: own for each in learner.optimizers for p, own in each.state.items()}
        # At the start of each layer.
        self._used_bytes: list[int] = []

        def note(number: int, *_: Any) -> None:
            if number == len(self._used_bytes):
                self._used_bytes.append(counter.used_bytes)

        for number, layer in enumerate(self._layers):
            layer.register_forward_pre_hook(partial(note, number))

    def counts(self) -> Counts:
        return {
            "layerResidentBytes": [self._resident_bytes(layer) for layer in self._layers],
            "layerKeptBytes": [after - before for before, after in pairwise(self._used_bytes)],
        }

    def _resident_bytes(self, layer: torch.nn.Module) -> int:
        tensors = [*layer.parameters(), *layer.buffers()]
        for parameter in (each for each in layer.parameters() if each.requires_grad):
            tensors += [parameter.grad, *self._states[parameter].values()]
        return sum(each.nbytes for each in tensors if each.is_cuda)
