"""The requests of `src/ml/pytorch/pytorch-trainer.ts`, run on a `Learner`."""

from __future__ import annotations

import os
import struct
from collections.abc import Callable
from pathlib import Path

import torch
from torch import Tensor

from heliotrope._interruption import StepInterruptedError, check_in_backward
from heliotrope.builtin import devices
from heliotrope.builtin.base_storage import base_storage
from heliotrope.builtin.batch import batch_of
from heliotrope.builtin.learner import DataShape, Learner
from heliotrope.builtin.models.task_model import TaskModel
from heliotrope.engine import policy
from heliotrope.engine.host_buffers import HostBuffers, bytes_of
from heliotrope.engine.step_recorder import ShardedStepRecorder, StepRecorder
from heliotrope.engine.tensors import HeldRanges, extent_of, flat, require_same, slices
from heliotrope.engine.torchrun import STORE_VARIABLE
from heliotrope.frames import Header

Reply = tuple[Header, bytes | memoryview]

_COUNTERS = ("age", "lossScale", "goodSteps")
# Elements per copy to the device, which has no memory to spare for a whole tensor.
_COPY_ELEMENTS = 2**20


class Engine:
    """One rank's model and optimizers.

    :param request: the `create` request
    :param say: receives each notice for the user
    :raises HelioError: HELIO-2003 if the device is missing, HELIO-4006 if the model differs from Node's
    """

    def __init__(
        self, request: Header, *, is_distributed: bool, say: Callable[[str], None] = lambda _: None
    ) -> None:
        ranks = int(os.environ["WORLD_SIZE"]) if is_distributed else 1
        torch.set_num_threads(max(1, request["threads"] // ranks))
        self._device = devices.select_device(request["device"])
        data = request["data"]
        self._learner = Learner(
            request["job"],
            DataShape(data.get("vocabulary", 0), tuple(data.get("example", ())), data.get("outputs", 0)),
            seed=request["seed"],
            device=self._device,
            base=None if request["baseFile"] is None else Path(request["baseFile"]),
            ranks=devices.join_ranks(self._device, Path(os.environ[STORE_VARIABLE]))
            if is_distributed
            else None,
            exact=request["exact"],
            verifies=request.get("verifies", False),
            report=say,
        )
        say(f"PyTorch uses {self._learner.plan.describe()}")
        learner = self._learner
        # The parameters and the optimizer state, by their names in a checkpoint.
        moments = {name: value for name, value in learner.state().items() if isinstance(value, Tensor)}
        tensors: dict[str, Tensor] = {**learner.parameters, **moments}
        require_same(request["tensors"], tensors)
        self._tensors = {name: flat(tensor) for name, tensor in tensors.items()}
        self._extents = {name: extent_of(tensor) for name, tensor in tensors.items()}
        check_in_backward(list(learner.parameters.values()))
        # Local parameters, while global ones take their place for an evaluation.
        self._stashed: dict[str, Tensor] = {}
        self.buffers = HostBuffers(self._extents if learner.plan.sharded else None)
        self._recorder: StepRecorder | None = None
        if "recording" in request and learner.plan.sharded:
            held = HeldRanges([self._extents[name] for name in request["recording"]["names"]])
            self._recorder = ShardedStepRecorder(request["recording"], learner.shards, held, learner.ranks)
        elif "recording" in request and learner.ranks.index == 0:
            self._recorder = StepRecorder(request["recording"], learner.parameters)
        if self._recorder is not None:
            learner.observe(self._recorder)

    def run(self, request: Header, payload: bytearray) -> Reply:
        reply: Reply | None = getattr(self, f"_on_{request['op']}")(request, payload)
        return reply or ({}, b"")

    def free_cache(self) -> None:
        """Return the memory of activations to the device, for its owner's programs. The model stays there."""
        devices.release_cache(self._device)

    def _on_create(self, _request: Header, _payload: bytearray) -> Reply:
        name, memory_bytes = _describe(self._device)
        facts = {
            "torchVersion": str(torch.__version__),
            "deviceName": name,
            "deviceMemoryBytes": memory_bytes,
            "precision": self._learner.plan.precision,
        }
        return {"facts": facts, "extents": self._extents if self._learner.plan.sharded else None}, b""

    def _on_step(self, request: Header, payload: bytearray) -> Reply:
        self._learner.steps = request["step"]
        self._learner.schedule_lead = request.get("scheduleLead", 0.0)
        self._learner.rate_factor = request.get("rateFactor", 1.0)
        self._learner.reseed(request["seed"])
        recorder = self._recorder
        if recorder is not None:
            recorder.begin(self.buffers.recycled(request["buffer"], recorder.elements, recorder.names))
        try:
            result = self._learner.step(batch_of(request["batch"], payload))
        except StepInterruptedError:
            if recorder is not None:
                recorder.await_copy()
                self.buffers.free(request["buffer"])
            return {"interrupted": True}, b""
        self._finish_update()
        numbers = struct.pack("dd", result.loss, result.grad_norm)
        if recorder is None:
            return {"skipped": result.skipped, "products": self._learner.plan.products}, numbers
        record, samples = recorder.finish(self._learner.plan)
        return {"skipped": result.skipped, "record": record}, numbers + samples

    def _on_clipped_gradient(self, request: Header, payload: bytearray) -> Reply:
        self._learner.steps = request["step"]
        self._learner.reseed(request["seed"])
        try:
            total = self._learner.clipped_gradient(batch_of(request["batch"], payload), request["clip"])
        except StepInterruptedError:
            return {"interrupted": True}, b""
        return {}, bytes_of(total.cpu())

    def _on_apply_gradient(self, request: Header, payload: bytearray) -> None:
        self._learner.steps = request["step"]
        self._learner.schedule_lead = request["scheduleLead"]
        self._learner.rate_factor = request.get("rateFactor", 1.0)
        self._learner.apply_gradient(self._floats(payload))
        self._finish_update()

    def _on_predict(self, request: Header, payload: bytearray) -> Reply:
        model = self._learner.model
        assert isinstance(model, TaskModel)
        with devices.tf32(False):
            return {}, bytes_of(model.predict(self._floats(payload).view(request["shape"])))

    def _on_score(self, request: Header, payload: bytearray) -> Reply:
        return {}, policy.score(self._learner, request, self._floats(payload)).cpu().numpy().tobytes()

    def _on_policy_gradient(self, request: Header, payload: bytearray) -> Reply:
        values = policy.policy_gradient(self._learner, request, self._floats(payload))
        return {}, values.cpu().numpy().tobytes()

    def _on_update(self, request: Header, payload: bytearray) -> Reply:
        self._learner.steps = request["step"]
        loss, grad_norm = struct.unpack("dd", payload)
        result = self._learner.update(loss, grad_norm, tokens=0)
        self._finish_update()
        return {"skipped": result.skipped}, b""

    def _on_evaluate(self, request: Header, payload: bytearray) -> Reply:
        result = self._learner.evaluate([batch_of(request["batch"], payload)])
        header = {"correct": result.correct, "base": base_storage(self._learner)}
        return header, struct.pack("d", result.loss_sum)

    def _on_counters(self, request: Header, _payload: bytearray) -> Reply:
        if "set" in request:
            self._learner.load_counters(request["set"])
        state = self._learner.state()
        return {"counters": {key: state[key] for key in _COUNTERS}}, b""

    def _on_read(self, request: Header, _payload: bytearray) -> Reply:
        own = list(slices(request, self._extents))
        spans = [(place.start, place.stop - place.start) for *_, place in own]
        header = {"spans": spans, "length": sum(end - begin for _, begin, end in request["pieces"])}
        return header, bytes_of(torch.cat([self._tensors[name][part] for name, part, _ in own]).cpu())

    def _on_capture(self, request: Header, _payload: bytearray) -> None:
        names = request["names"]
        self.buffers.capture(request["buffer"], [self._tensors[name] for name in names], names)

    def _on_write(self, request: Header, payload: bytearray) -> None:
        """Overwrite pieces. Keep a `share` of the old values or, if `moved`, their recent change."""
        values = self._floats(payload)
        values, snapshot = values.chunk(2) if request.get("moved") else (values, None)
        for name, in_tensor, in_payload in slices(request, self._extents):
            before = None if snapshot is None else snapshot[in_payload]
            self._mix(request, name, self._tensors[name], in_tensor, values[in_payload], before)

    def _on_write_buffered(self, request: Header, _payload: bytearray) -> None:
        """Like `write`, for whole tensors whose new values, and snapshots if `moved`, are in host buffers."""
        for name, *starts in request["tensors"]:
            own = self._tensors[name]
            places = [(buffer, at + self._extents[name].begin) for buffer, at in starts]
            for begin in range(0, len(own), _COPY_ELEMENTS):
                end = min(len(own), begin + _COPY_ELEMENTS)
                parts = [self.buffers.view(buffer, at + begin, at + end) for buffer, at in places]
                self._mix(request, name, own, slice(begin, end), *(part.to(self._device) for part in parts))

    def _mix(
        self, request: Header, name: str, own: Tensor, part: slice, new: Tensor, before: Tensor | None = None
    ) -> None:
        share = request.get("share", 0)
        if before is not None:
            # This order gives exactly the new value wherever the old one still equals the snapshot.
            own[part].sub_(before).add_(new)
        elif share == 0:
            own[part].copy_(new)
        else:
            own[part].mul_(share).add_(new, alpha=1 - share)
        if request.get("isGlobal") and name in self._learner.anchors:
            flat(self._learner.anchors[name])[part] = new

    def _on_correct(self, request: Header, payload: bytearray) -> None:
        values = self._floats(payload)
        for name, in_tensor, in_payload in slices(request, self._extents):
            if name in self._learner.corrections:
                flat(self._learner.corrections[name])[in_tensor] = values[in_payload]

    def _on_stash(self, request: Header, _payload: bytearray) -> None:
        for name in request["names"]:
            parameter = self._learner.shards[name]
            # The gradient buffer is unused between steps.
            spare = torch.empty_like(parameter) if parameter.grad is None else parameter.grad
            self._stashed[name] = spare.copy_(parameter.detach())

    def _on_unstash(self, _request: Header, _payload: bytearray) -> None:
        while self._stashed:
            name, own = self._stashed.popitem()
            self._learner.shards[name].detach().copy_(own)

    def _finish_update(self) -> None:
        """The update is still queued. Duty cycling and pauses rely on an idle device after the reply."""
        if self._device.type != "cpu":
            getattr(torch, self._device.type).synchronize()

    def _floats(self, payload: bytearray) -> Tensor:
        if not payload:
            return torch.zeros(0, device=self._device)
        return torch.frombuffer(payload, dtype=torch.float32).to(self._device)


def _describe(device: torch.device) -> tuple[str, int | None]:
    """The device's name and memory in bytes."""
    if device.type == "cpu":
        return "CPU", None
    is_apple = device.type == "mps"
    name = "Apple GPU" if is_apple else getattr(torch, device.type).get_device_properties(device).name
    return name, devices.total_bytes(device)
