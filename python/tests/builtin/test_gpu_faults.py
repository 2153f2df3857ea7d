"""Limits of real GPUs and their drivers, injected on the CPU."""

import contextlib
import threading
from dataclasses import replace
from types import SimpleNamespace

import numpy as np
import pytest

pytest.importorskip("transformers", reason="transformers is not installed")
import torch

from heliotrope.builtin.micro_batches import Divider
from heliotrope.builtin.models import nf4, streamed
from heliotrope.builtin.offloading import Offloading
from heliotrope.builtin.plan import Activations, Plan
from heliotrope.builtin.ranks import Ranks
from heliotrope.torch.copies import BackgroundCopies

CPU, CUDA = torch.device("cpu"), torch.device("cuda")


def test_offloading_continues_in_pageable_memory_at_the_limit_of_wsl(monkeypatch):
    pinned, said, empty = [], [], torch.empty

    def limited(*args, pin_memory=False, **options):
        if pin_memory:
            pinned.append(args)
            if len(pinned) > 2:
                raise RuntimeError("CUDA error: out of memory")
        return empty(*args, **options)

    monkeypatch.setattr(torch, "empty", limited)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: True)
    monkeypatch.setattr(torch._C, "_host_emptyCache", lambda: said.append("freed"), raising=False)
    offloading, x = Offloading(CUDA), torch.randn(5, requires_grad=True)
    offloading.report = said.append

    def gradient(saving):
        with saving:
            y = x.sin().exp().cos().tanh().sum()
        return torch.autograd.grad(y, x)[0]

    for _ in range(3):
        assert torch.equal(gradient(offloading.saving()), gradient(contextlib.nullcontext()))
    assert len(pinned) == 3
    assert ["pageable memory" in said[0], *said[1:]] == [True, "freed"]


def test_a_refused_pin_leaves_no_error_for_the_next_kernel(monkeypatch):
    errors = []

    def launch(*_, **__):
        raise RuntimeError(errors.pop())

    runtime = SimpleNamespace(cudaHostRegister=lambda *_: errors.append("CUDA error: out of memory") or 2)
    monkeypatch.setattr(torch.cuda, "cudart", lambda: runtime)
    monkeypatch.setattr(torch, "ones", launch)
    tensor = SimpleNamespace(is_cuda=True, device=CUDA)
    assert not BackgroundCopies(print).begin(0, [tensor], np.zeros(4, np.float32))
    assert errors == []


def test_the_thread_that_waits_for_a_copy_selects_its_gpu_first(monkeypatch):
    current, calls = threading.local(), []
    event = SimpleNamespace(synchronize=lambda: calls.append(("waits on", vars(current).get("device"))))
    stream = SimpleNamespace(wait_stream=id, record_event=lambda: event)
    runtime = SimpleNamespace(cudaHostRegister=lambda *_: 0, cudaHostUnregister=id)

    class OnSecondGpu(torch.Tensor):
        is_cuda, device = True, "cuda:1"

        def record_stream(self, _):
            pass

    monkeypatch.setattr(torch.cuda, "cudart", lambda: runtime)
    monkeypatch.setattr(torch.cuda, "Stream", lambda _: stream)
    monkeypatch.setattr(torch.cuda, "current_stream", lambda _: stream)
    monkeypatch.setattr(torch.cuda, "stream", lambda _: contextlib.nullcontext())
    monkeypatch.setattr(torch.cuda, "set_device", lambda device: setattr(current, "device", device))
    copies, into = (
        BackgroundCopies(lambda fragment: calls.append(("done", fragment))),
        np.zeros(4, np.float32),
    )
    assert copies.begin(3, [torch.eye(2).as_subclass(OnSecondGpu)], into)
    copies.close()
    assert calls == [("waits on", "cuda:1"), ("done", 3)]
    assert into.tolist() == [1, 0, 0, 1]


def test_sharded_gpus_pad_records_instead_of_adding_passes():
    activations = Activations(24, 10**8, 10**6, row_tokens=2048)
    plan = Plan("bfloat16", 4, 24, spare_bytes=10**9, sharded=True)

    def count(device, plan):
        return len(
            Divider(activations, device, Ranks(None)).by_length(np.array([2048, 1500, 900, 300]), plan)
        )

    assert [count(CUDA, plan), count(CUDA, replace(plan, sharded=False)), count(CPU, plan)] == [1, 4, 4]


def test_the_prefetch_thread_selects_its_own_gpu_before_it_copies(tmp_path, monkeypatch):
    current, devices = threading.local(), []
    stream = SimpleNamespace(device="cuda:1", wait_event=id, synchronize=lambda: None, record_event=list)
    monkeypatch.setattr(streamed, "_copy_stream", lambda _: stream)
    monkeypatch.setattr(torch.cuda, "current_stream", lambda _: stream)
    monkeypatch.setattr(torch.cuda, "set_device", lambda device: setattr(current, "device", device))
    monkeypatch.setattr(
        torch.cuda, "stream", lambda _: contextlib.nullcontext(devices.append(vars(current).get("device")))
    )
    with (tmp_path / "base").open("w+b") as file:
        extent = streamed.Extent(streamed.TensorFile(file), 0, (2, 2), torch.float32)
        extent.file.write(torch.eye(2), 0)
        window = streamed.LayerWindow([[streamed.StoredMatrix([extent], 2)]], CPU)
        assert torch.equal(window.rows(0, 0, 0, 2).values, torch.eye(2))
    assert devices == ["cuda:1"]


@pytest.mark.parametrize(
    ("device", "capability", "expected"),
    [("cuda", (5, 2), False), ("cuda", (6, 1), True), ("mps", None, False)],
)
def test_bitsandbytes_is_called_only_where_it_has_native_code(device, capability, expected, monkeypatch):
    monkeypatch.setattr(torch.cuda, "get_device_capability", lambda _: capability)
    assert nf4._has_kernels.__wrapped__(torch.device(device)) == expected


@pytest.mark.parametrize("dtype", [torch.float32, torch.bfloat16, torch.float16])
def test_plain_operators_decode_nf4_as_bitsandbytes_does(dtype, monkeypatch):
    pytest.importorskip("bitsandbytes", reason="bitsandbytes is not installed")
    torch.manual_seed(0)
    matrix = nf4.Nf4Matrix(*nf4.quantize_nf4(torch.randn(7, 100)), 100)
    selections = (slice(None), slice(2, 5), torch.tensor([6, 0, 6]))
    # In 16 bits, its CPU kernel may round otherwise than a conversion does.
    expected = [matrix.lookup(rows).to(dtype) for rows in selections]
    monkeypatch.setattr(nf4, "_has_kernels", lambda _: False)
    monkeypatch.setattr(nf4, "_DECODED_PIECE", 256)
    monkeypatch.setattr(nf4.nf4_library(), "dequantize_4bit", None)
    for rows, values in zip(selections, expected, strict=True):
        assert torch.equal(matrix.lookup(rows, dtype), values)
