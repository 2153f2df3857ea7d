"""Traces one training step and one validation of the real `Learner` on the fake GPU.

A plan divides the layers into runs of one kind: streamed or not, checkpointed or not. Every count is linear
in the length of each run, so a few traces of two and four layers per run give that of the whole model.
"""

from __future__ import annotations

import gc
import itertools
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any
from unittest.mock import patch

import torch

from heliotrope import _platform
from heliotrope.builtin import learner as learner_module
from heliotrope.builtin.footprint import workload_of
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.plan import Plan, choose_plan
from heliotrope.builtin.preflight import GPU_RESERVE_BYTES, check_job
from heliotrope.errors import HelioError
from tests.gpu_trace.counter import OperatorCounter
from tests.gpu_trace.models import MODELS, job_of
from tests.gpu_trace.trainers import baseline_model, baseline_step, meta_model, records, write_base

CUDA = torch.device("cuda", 0)
# The traced PC has 64 GB of RAM.
_HOST = _platform.HostMemory(64 * 10**9, 64 * 10**9)
_SHORT_RUN = 2

Counts = dict[str, float]


@dataclass(frozen=True)
class Case:
    model: str
    cardGiB: float  # noqa: N815
    context: int
    # Tokens of each record; by default the context.
    length: int | None = None
    # Instead of the model's own number.
    layers: int | None = None
    # Trace all layers, with the learner's own plan and its recovery from running out of memory.
    whole: bool = False
    # With `whole`: memory that another program takes after the plan is made.
    takenGiB: float = 0  # noqa: N815
    # Trace `transformers` with PEFT instead, without checkpointing or a memory limit.
    baseline: bool = False
    # Only plan, and count nothing.
    planOnly: bool = False  # noqa: N815


class Tracer:
    """:param fake_mode: from `fake_gpu.install`"""

    def __init__(self, fake_mode: Any) -> None:
        self._fake_mode = fake_mode
        self._short = cache(self._trace_short)
        _platform.host_memory = lambda: _HOST

    def run(self, case: Case) -> dict[str, Any]:
        """The plan, preflight's answer and the counts, which are for one micro-batch and its update."""
        job = job_of(MODELS[case.model].config(case.layers), case.context)
        model, length = meta_model(job), case.length or case.context
        if case.baseline:
            short = [self._trace_baseline(case.model, layers, length) for layers in (2, 4)]
            return _extrapolated(short[0], [(short[1], (model.layer_count - 2) / 2)])
        card_bytes = int(case.cardGiB * 2**30)
        free_bytes = card_bytes - GPU_RESERVE_BYTES
        facts = {"job": job, "parameters": sum(p.numel() for p in model.parameters() if not p.requires_grad)}
        try:
            check_job(job, CUDA, card_bytes)
        except HelioError as error:
            return facts | {"refusal": str(error)}
        workload = workload_of(model, job, (), None, CUDA, ranks=1)
        plan = choose_plan(job, workload, CUDA, free_bytes)
        rows = max(1, min(job["batch"], workload.activations.pass_tokens(plan) // length))
        counts: Counts = {}
        if case.whole:
            limit_bytes = free_bytes - int(case.takenGiB * 2**30)
            plan, counts = self._trace(job, rows, length, None, free_bytes, limit_bytes)
        own = workload.activations.for_tokens(plan, rows * length)
        if not (case.whole or case.planOnly):
            counts = self._from_short_runs(case, model.layer_count, replace(own, spare_bytes=0), rows, length)
        planned_bytes = workload.resident_bytes(own) + workload.activations.bytes_of(
            own, rows * length / case.context
        )
        return {
            **facts,
            **counts,
            "freeBytes": free_bytes,
            "plannedBytes": planned_bytes,
            "plan": plan.describe(),
            "bits": plan.bits or 16,
            "layers": model.layer_count,
            "streamedLayers": plan.streamed_layers,
            "checkpointedLayers": own.checkpointed_layers,
            "tokens": rows * length,
        }

    def _from_short_runs(self, case: Case, layers: int, plan: Plan, rows: int, length: int) -> Counts:
        kinds = [(n < plan.streamed_layers, n < plan.checkpointed_layers) for n in range(layers)]
        runs = {kind: len(list(run)) for kind, run in itertools.groupby(kinds)}

        def trace(longer: tuple[bool, bool] | None) -> Counts:
            sizes = {kind: min(n, _SHORT_RUN) + _SHORT_RUN * (kind == longer) for kind, n in runs.items()}
            streamed, checkpointed = (sum(n for kind, n in sizes.items() if kind[i]) for i in (0, 1))
            short = replace(plan, streamed_layers=streamed, checkpointed_layers=checkpointed)
            return self._short(case.model, sum(sizes.values()), case.context, rows, length, short)

        longer = [(trace(kind), n / _SHORT_RUN - 1) for kind, n in runs.items() if n > _SHORT_RUN]
        return _extrapolated(trace(None), longer)

    def _trace_short(
        self, model: str, layers: int, context: int, rows: int, length: int, plan: Plan
    ) -> Counts:
        return self._trace(job_of(MODELS[model].config(layers), context), rows, length, plan, 2**50, 2**50)[1]

    def _trace(
        self,
        job: dict[str, Any],
        rows: int,
        length: int,
        plan: Plan | None,
        free_bytes: int,
        limit_bytes: int,
    ) -> tuple[Plan, Counts]:
        # Building checks a tiny copy of the model, which needs real values.
        model, batch = meta_model(job), records(rows, length, job["context"])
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
            base = write_base(model, Path(folder))
            learner = Learner(job, DataShape(), seed=0, device=CUDA, base=base, memory_bytes=free_bytes)
            if limit_bytes < free_bytes:
                counter.limit_bytes = limit_bytes
                learner.step(batch)
            counter.limit_bytes = limit_bytes
            counter.restart()
            learner.step(batch)
            counts = _counts_of(counter)
            counter.restart()
            learner.evaluate([batch])
            return learner.plan, counts | {"validationPeakBytes": counter.peak_bytes}

    def _trace_baseline(self, name: str, layers: int, length: int) -> Counts:
        model = baseline_model(job_of(MODELS[name].config(layers), length))
        with self._counting() as counter:
            step, batch = baseline_step(model, CUDA), records(1, length, length)
            # The first step allocates the optimizer state.
            for _ in range(2):
                counter.restart()
                step(batch)
            return _counts_of(counter)

    @contextmanager
    def _counting(self) -> Iterator[OperatorCounter]:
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


def _extrapolated(first: Counts, longer: list[tuple[Counts, float]]) -> Counts:
    """:param longer: traces with one longer run, and how many times that extension is needed"""
    return {
        key: value + sum(times * (each[key] - value) for each, times in longer)
        for key, value in first.items()
    }
