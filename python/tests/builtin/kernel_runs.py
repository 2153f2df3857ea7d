"""Learners on the CPU that choose kernels as they would on a GPU."""

from unittest.mock import patch

import torch

from heliotrope.builtin import kernel_choice
from heliotrope.builtin.learner import DataShape, Learner
from tests.builtin.tiny_bases import CPU, VOCABULARY, all_linear, batch_of, job_of, learner_of, tiny_model


class Pair:
    """A learner with the plain operators, and one with the same weights that may use kernels.

    :param timed: keep a kernel only if it is faster; otherwise every kernel counts as twice as fast
    """

    def __init__(self, folder, model_type, precision="bfloat16", lora=None, quantization="int8", **options):
        speed_test = kernel_choice.speed_test if options.pop("timed", False) else lambda *_: 2
        model = tiny_model(model_type)
        job = job_of(model, lora=all_linear(model) | (lora or {}), quantization=quantization)
        job["inner"]["precision"] = precision
        if model_type == "llama":
            # Heliotrope's own implementation.
            del job["model"]["tensors"]
        self.plain, self.said = learner_of(job, model, folder), []
        # The notices before and after a self-test.
        self.progress = []
        options |= {
            "base": folder / "base.safetensors",
            "report": lambda each: (self.progress if each.startswith("test") else self.said).append(each),
        }
        with (
            patch.dict("os.environ", HELIOTROPE_HOME=str(folder)),
            patch.multiple(kernel_choice, is_worthwhile=lambda *_: True, missing_triton=lambda _: None),
            patch.object(kernel_choice, "speed_test", speed_test),
            patch.object(kernel_choice.devices, "has_varlen_attention", lambda _: model_type == "llama"),
        ):
            self.fused = Learner(job, DataShape(VOCABULARY), seed=0, device=CPU, **options)
        for name, parameter in self.fused.parameters.items():
            parameter.data.copy_(self.plain.parameters[name])
        # The first steps in float16 would overflow until the loss scale has fallen.
        self.plain._scale.value = self.fused._scale.value = min(64, self.plain._scale.value)

    def gradient_error(self, batch=None):
        """Of one step, relative to the plain learner's."""
        learners = self.fused, self.plain
        for each in learners:
            assert not each.step(batch or batch_of()).skipped
        got, expected = (torch.cat([p.grad.flatten() for p in each.parameters.values()]) for each in learners)
        return float((got - expected).norm() / expected.norm())

    def count_calls(self):
        """A list that grows with each later call of the chosen kernel."""
        calls, functions = [], self.fused._kernels._functions
        [(kernel, function)] = functions.items()
        functions[kernel] = lambda *args, **kwargs: calls.append(1) or function(*args, **kwargs)
        return calls
