"""What an island chooses for a device. GPUs are faked, with properties from their makers' documentation."""

from __future__ import annotations

import copy
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
from heliotrope import _platform  # noqa: E402
from heliotrope.builtin import devices  # noqa: E402
from heliotrope.builtin.memory_estimate import memory_remedy  # noqa: E402
from heliotrope.builtin.plan import (  # noqa: E402
    Activations,
    Plan,
    Workload,
    choose_plan,
    common_plan,
    formats_of,
    plan_after_oom,
    smallest_plan,
)
from heliotrope.errors import HelioError  # noqa: E402
from tests.builtin.reference_runs import RUNS  # noqa: E402

GB = 10**9
CPU, CUDA = torch.device("cpu"), torch.device("cuda")
# About SmolLM2-1.7B with LoRA and 512 tokens: 2.5 GB of activations per row.
LARGE = Workload(True, 1, 17 * GB // 10, GB // 5, 34 * GB // 10, 17 * GB // 10, Activations(24, GB // 10))
SMALL = Workload(True, 1, 10**6, 16 * 10**6, 0, 0, Activations(2, 10**5))


def job_of(**model: Any) -> dict[str, Any]:
    job = copy.deepcopy(RUNS["llama, adamw, wsd"]["job"])
    job["inner"]["microBatches"] = 4
    return {**job, "batch": 8, "model": model}


def fake_gpu(monkeypatch: pytest.MonkeyPatch, **properties: Any) -> None:
    monkeypatch.setattr(devices, "_properties", lambda _: SimpleNamespace(**properties))
    speedup = properties.get("float16_speedup", 1)
    monkeypatch.setattr(devices, "_product_s", lambda _, dtype: 1 / speedup if dtype == torch.float16 else 1)
    monkeypatch.setattr(torch.version, "hip", "7.0" if "gcnArchName" in properties else None)


@pytest.mark.parametrize(
    ("kind", "properties", "for_text", "for_tables"),
    [
        pytest.param("cuda", {"major": 6}, "float32", "float32", id="GTX 1080"),
        pytest.param("cuda", {"major": 7, "float16_speedup": 65 / 8.1}, "float16", "float32", id="T4"),
        pytest.param("cuda", {"major": 7}, "float32", "float32", id="Turing without a gain"),
        pytest.param("cuda", {"major": 8}, "bfloat16", "tf32", id="RTX 4090"),
        pytest.param("cuda", {"major": 10, "gcnArchName": "gfx1030"}, "float32", "float32", id="RX 6800"),
        pytest.param("cuda", {"major": 11, "gcnArchName": "gfx1100"}, "bfloat16", "float32", id="RX 7900"),
        pytest.param("cuda", {"gcnArchName": "gfx942:sramecc+:xnack-"}, "bfloat16", "tf32", id="MI300X"),
        pytest.param(
            "xpu", {"has_subgroup_matrix_multiply_accumulate": True}, "bfloat16", "float32", id="Arc"
        ),
        pytest.param(
            "xpu", {"has_subgroup_matrix_multiply_accumulate": False}, "float32", "float32", id="Iris"
        ),
    ],
)
def test_uses_the_precision_that_the_hardware_has(
    kind: str, properties: dict[str, Any], for_text: str, for_tables: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_gpu(monkeypatch, **properties)
    device = torch.device(kind)
    assert choose_plan(job_of(), SMALL, device, GB).precision == for_text
    assert choose_plan(job_of(), replace(SMALL, is_text=False), device, GB).precision == for_tables
    assert choose_plan(job_of(), SMALL, device, GB, exact=True).precision == "float32"


@pytest.mark.parametrize(("major", "expected"), [(6, "float32"), (7, "float16"), (8, "bfloat16")])
def test_uses_a_requested_bfloat16_only_where_it_is_not_emulated(
    major: int, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_gpu(monkeypatch, major=major, float16_speedup=8)
    job = job_of()
    job["inner"]["precision"] = "bfloat16"
    assert choose_plan(job, SMALL, CUDA, GB).precision == expected
    assert choose_plan(job, SMALL, CPU, GB).precision == "bfloat16"


def test_a_small_run_on_a_cpu_follows_the_run_file_on_any_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(devices, "has_fast_bfloat16", lambda _: True)
    assert {choose_plan(job_of(), SMALL, CPU, free) for free in (0, 100 * GB)} == {Plan("float32", 2, 0)}


@pytest.mark.parametrize(
    ("free_gb", "rows", "checkpointed", "quantized"),
    [
        (80, 8, 0, False),
        (24, 4, 0, False),
        (8, 1, 0, False),
        (6, 1, 9, False),
        # The smallest plan needs 0.1 GB beside 3.6 GB.
        (4, 1, 23, False),
        (3.7, 1, 13, True),
        (2, 1, 24, True),
    ],
)
def test_gives_up_speed_only_as_memory_requires(
    free_gb: float, rows: int, checkpointed: int, quantized: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    fake_gpu(monkeypatch, major=8)
    plan = choose_plan(job_of(), LARGE, CUDA, int(free_gb * GB))
    assert plan == Plan("bfloat16", rows, checkpointed, quantized=quantized)


# Like `LARGE`, with rows of 8,192 tokens and a base that can be streamed or held in NF4.
LONG = replace(
    LARGE,
    activations=Activations(24, GB // 2, GB // 10, row_tokens=8192),
    four_bit_base_bytes=GB,
    layer_weights=(GB // 16,) * 24,
)


def test_short_records_skip_the_checkpoints_of_the_longest(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_gpu(monkeypatch, major=8)
    plan, activations = choose_plan(job_of(), LONG, CUDA, 7 * GB), LONG.activations
    assert (plan.checkpointed_layers, plan.offloaded) == (24, True)
    # 70 % of 3.4 GB hold 25 blocks of 1,559 tokens.
    assert activations.pass_tokens(plan) == 1559
    plans = [activations.for_tokens(plan, tokens) for tokens in (1559, 4096, 8192)]
    assert [(each.checkpointed_layers, each.offloaded) for each in plans] == [
        (0, False),
        (20, False),
        (24, True),
    ]


def test_backing_off_ends_at_the_plan_that_preflight_checks(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_gpu(monkeypatch, major=8)
    plans = [choose_plan(job_of(), LONG, CUDA, 80 * GB)]
    while (smaller := plan_after_oom(plans[-1], LONG, CUDA, [None, 8, 4])) is not None:
        plans.append(smaller)
    assert plans[-1] == smallest_plan(job_of(), LONG, CUDA)
    bases = list(dict.fromkeys((plan.bits, plan.streamed_layers) for plan in plans))
    assert bases == [(None, 0), (8, 0), (4, 0), (4, 8), (4, 14), (4, 20), (4, 24)]


def test_sharded_gpus_checkpoint_before_they_add_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_gpu(monkeypatch, major=8)
    # A row keeps 2.5 GB, or 0.34 GB if all 24 layers are checkpointed. 2.8 GB may be filled.
    whole = Workload(True, 1, 10**9, 16 * GB, 0, 0, Activations(24, GB // 10, GB // 100))
    sharded = replace(whole, sharded=True)
    plans = [choose_plan(job_of(), each, CUDA, 20 * GB) for each in (whole, sharded)]
    assert [(plan.micro_rows, plan.checkpointed_layers) for plan in plans] == [(1, 0), (8, 24)]
    # With room for 14 GB, one pass needs 9 checkpoints. They are also the first to grow after a failure.
    plan = choose_plan(job_of(), sharded, CUDA, 36 * GB)
    smaller = plan_after_oom(plan, sharded, CUDA, [None])
    assert [(each.micro_rows, each.checkpointed_layers) for each in (plan, smaller)] == [(8, 9), (8, 24)]
    assert plan_after_oom(smaller, sharded, CUDA, [None]).micro_rows == 4
    assert choose_plan(job_of(), sharded, CPU, 36 * GB).micro_rows == 1


def test_a_quantized_file_is_streamed_instead_of_quantized_again(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_gpu(monkeypatch, major=8)
    in_int8, in_fp8 = (replace(LONG, stored_formats=each) for each in ((8,), (None, 4)))
    plans = [choose_plan(job_of(), in_int8, CUDA, free_gb * GB) for free_gb in (80, 2)]
    assert [(plan.bits, plan.streamed_layers > 0) for plan in plans] == [(8, False), (8, True)]
    assert [formats_of(job_of(), in_fp8, CUDA, exact=each) for each in (False, True)] == [[None, 4], [None]]
    assert formats_of(job_of(), replace(in_fp8, four_bit_base_bytes=0), CUDA, exact=False) == [None]


def test_offloads_only_what_the_host_can_hold() -> None:
    assert not replace(LONG, offload_bytes=2 * GB).can_offload(CUDA)
    assert replace(LONG, offload_bytes=3 * GB).can_offload(CUDA)


@pytest.mark.parametrize(
    ("model", "remedies"),
    [
        ({}, "use model.lora or "),
        ({"lora": {}}, ""),
        ({"lora": {}, "quantization": "nf4"}, ""),
        ({"lora": {}, "quantization": "int8"}, "set model.quantization to nf4 or "),
    ],
)
def test_recommends_nothing_that_is_in_use(model: dict[str, Any], remedies: str) -> None:
    remedy = memory_remedy(job_of(architecture="base", config={}, **model))
    assert remedy == f"The run's host can shorten sequenceLength or {remedies}choose a smaller model."


def test_a_cpu_keeps_the_memory_that_quantizing_a_large_base_saves() -> None:
    plan = choose_plan(job_of(), LARGE, CPU, 80 * GB)
    assert (plan.quantized, plan.micro_rows, plan.checkpointed_layers) == (True, 1, 20)


def test_the_run_file_overrides_the_choice_of_quantization(monkeypatch: pytest.MonkeyPatch) -> None:
    fake_gpu(monkeypatch, major=8)
    assert choose_plan(job_of(), LARGE, CPU, 80 * GB).quantized
    assert not choose_plan(job_of(quantization="none"), LARGE, CPU, 80 * GB).quantized
    assert choose_plan(job_of(quantization="int8"), LARGE, CUDA, 80 * GB).quantized


def test_different_gpus_share_one_plan() -> None:
    plans = [Plan("bfloat16", 2, 0, compiled=True), Plan("float32", 4, 3, quantized=True)]
    assert common_plan(plans) == Plan("float32", 2, 3, quantized=True)


def test_ranks_wait_thirty_minutes_for_each_other(monkeypatch: pytest.MonkeyPatch) -> None:
    given: dict[str, Any] = {}
    monkeypatch.setenv("WORLD_SIZE", "2")
    monkeypatch.setenv("RANK", "0")
    monkeypatch.setattr(torch.distributed, "init_process_group", lambda _, **options: given.update(options))
    devices.join_ranks(CUDA)
    assert given["timeout"] == timedelta(minutes=30)


def test_a_missing_device_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.xpu, "is_available", lambda: False)
    with pytest.raises(HelioError, match="PyTorch sees no xpu device"):
        devices.select_device("xpu")


@pytest.mark.parametrize(("available_gb", "free_gb"), [(14, 10), (3, 3)])
def test_a_mac_plans_for_the_memory_that_other_programs_leave(
    available_gb: int, free_gb: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(torch.mps, "empty_cache", lambda: None)
    monkeypatch.setattr(torch.mps, "recommended_max_memory", lambda: 11 * GB)
    monkeypatch.setattr(torch.mps, "driver_allocated_memory", lambda: GB)
    monkeypatch.setattr(_platform, "host_memory", lambda: _platform.HostMemory(64 * GB, available_gb * GB))
    assert devices.free_bytes(torch.device("mps")) == free_gb * GB


def test_a_mac_runs_out_of_memory_at_the_recommended_size(monkeypatch: pytest.MonkeyPatch) -> None:
    fractions: list[float] = []
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: True)
    monkeypatch.setattr(torch._C, "_mps_setMemoryFraction", fractions.append, raising=False)
    monkeypatch.setenv("PYTORCH_MPS_HIGH_WATERMARK_RATIO", "0.0")
    devices.select_device("mps")
    assert fractions == []
    monkeypatch.delenv("PYTORCH_MPS_HIGH_WATERMARK_RATIO")
    devices.select_device("mps")
    assert fractions == [1.0]
