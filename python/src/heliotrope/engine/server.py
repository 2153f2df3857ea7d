"""Answers Node's requests one at a time, and turns failures into errors that a user can act on."""

from __future__ import annotations

import gc
import sys
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import TYPE_CHECKING, NoReturn, Protocol

from heliotrope.engine.channel import Channel
from heliotrope.errors import HelioError
from heliotrope.frames import Header

if TYPE_CHECKING:
    from heliotrope.engine.host_buffers import HostBuffers


class _Engine(Protocol):
    def run(self, request: Header, payload: bytearray) -> tuple[Header, bytes | memoryview]: ...

    def free_cache(self) -> None: ...


def serve(channel: Channel, *, is_distributed: bool) -> NoReturn:
    engine: _Engine | None = None
    while True:
        request, payload = channel.receive(on_pause=engine.free_cache if engine else lambda: None)
        try:
            if request["op"] == "check":
                channel.send({"isReply": True, "quantization": _check(request)}, b"")
                continue
            if request["op"] == "describe":
                channel.send({"isReply": True, "description": _describe(request)}, b"")
                continue
            if request["op"] == "trial":
                from heliotrope.engine.trial import run_trial

                channel.send({**run_trial(request, channel.say), "isReply": True}, b"")
                continue
            if engine is not None and request["op"] == "create":
                # Free the model before the next is sized. Reusing the process saves the imports.
                engine = None
                gc.collect()
            if engine is None:
                engine = _create(request, channel, is_distributed=is_distributed)
            reply, data = engine.run(request, payload)
        except Exception as error:
            reply, data = _failure(error), b""
        channel.send({**reply, "isReply": True}, data)


def _answer_in_background(
    channel: Channel, buffers: HostBuffers, request: Header, payload: bytearray
) -> None:
    try:
        reply, data = buffers.header_of(request), buffers.answer(request, payload)
    except Exception as error:
        reply, data = _failure(error), b""
    channel.send({**reply, "isReply": True, "isBackground": True}, data)


def _failure(error: Exception) -> Header:
    traceback.print_exc()
    known = explain(error)
    subcode = {} if known.subcode is None else {"subcode": known.subcode}
    return {"error": {"code": known.code, "what": known.what, "remedy": known.remedy, **subcode}}


@contextmanager
def _importing() -> Iterator[None]:
    """Collect garbage less often. Importing PyTorch and transformers creates 500,000 lasting objects."""
    thresholds = gc.get_threshold()
    gc.set_threshold(200_000, *thresholds[1:])
    try:
        yield
    finally:
        gc.set_threshold(*thresholds)


@_importing()
def _check(request: Header) -> Header | None:
    """Returns the format of the base. With `ranks`, also checks that they can train the job."""
    from heliotrope.builtin.devices import select_device
    from heliotrope.builtin.download_format import download_format
    from heliotrope.builtin.preflight import check_job

    device = select_device(request["device"])
    if "ranks" in request:
        check_job(request["job"], device, ranks=request["ranks"])
    return download_format(request["job"], device)


@_importing()
def _describe(request: Header) -> Header:
    from heliotrope.engine.describe_classifier import describe

    return describe(request)


@_importing()
def _create(request: Header, channel: Channel, *, is_distributed: bool) -> _Engine:
    # Imported here, so that a missing or broken PyTorch is reported like any other error.
    from heliotrope.engine.generation import GenerationEngine
    from heliotrope.engine.operations import Engine

    if request.get("infers"):
        from heliotrope.engine.inference import InferenceEngine

        return InferenceEngine(request, channel)
    if request.get("generates"):
        return GenerationEngine(request)
    engine = Engine(request, is_distributed=is_distributed, say=channel.say)
    channel.on_background = partial(_answer_in_background, channel, engine.buffers)
    return engine


def explain(error: Exception) -> HelioError:
    if isinstance(error, HelioError):
        return error
    detail = str(error).strip().partition("\n")[0][:300].rstrip(".")
    if isinstance(error, ImportError):
        return HelioError(
            "HELIO-2003",
            f"Python cannot load the PyTorch engine: {detail}.",
            "Install torch, numpy and safetensors for that Python, or use --engine embedded.",
            subcode="engine-unavailable",
        )
    if _is_out_of_memory(error):
        return HelioError(
            "HELIO-2003",
            f"PyTorch ran out of memory{f': {detail}' if detail else ''}.",
            "Close other programs that use the device, or train on another one with --device.",
            subcode="out-of-memory",
        )
    return HelioError(
        "HELIO-2005",
        f"The PyTorch engine failed with {type(error).__name__}: {detail}.",
        "Run `heliotrope doctor` and join again, or use --engine embedded. Checkpoints open in both engines.",
    )


def _is_out_of_memory(error: Exception) -> bool:
    # The error may be that PyTorch failed to load.
    devices = sys.modules.get("heliotrope.builtin.devices")
    return isinstance(error, MemoryError) or (devices is not None and devices.is_out_of_memory(error))
