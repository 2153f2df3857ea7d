"""Counts the tokens of each step, which determine an island's weight in a merge."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.parameters import local_tensor
from heliotrope.torch.stages import stages_of

# The `ignore_index` of PyTorch's losses and of transformers.
_IGNORED = -100


class TokenCounter:
    """Uses the count that the user reports, or else counts the model's inputs.

    For a language model it counts unmasked targets (`labels`, else `input_ids`); for other models, examples.
    The count stays on the device until it is read, so no step waits for a synchronization.
    """

    def __init__(
        self, model: nn.Module, count: Callable[[], int] | None, *, is_pipeline: bool = False
    ) -> None:
        self._is_pipeline = is_pipeline
        self._count = count
        self._reported = 0
        # A tensor, because a changing Python number would make torch.compile recompile.
        self._seen = torch.zeros(
            (), dtype=torch.int64, device=next(model.parameters(), torch.empty(0)).device
        )
        watched = stages_of(model) if count is None else []
        self._hooks = [each.register_forward_pre_hook(self._see, with_kwargs=True) for each in watched]

    def tell(self, tokens: int) -> None:
        # A manual count turns off automatic counting, to avoid counting twice.
        self.close()
        self._reported += _checked(tokens)

    def stepped(self) -> None:
        if self._count is not None:
            self._reported += _checked(self._count())

    def take(self) -> int:
        """Return and reset the count. Synchronizes with the device."""
        tokens = self._reported + int(self._seen)
        self._reported = 0
        self._seen.zero_()
        return tokens

    def close(self) -> None:
        while self._hooks:
            self._hooks.pop().remove()
            self._seen.zero_()

    def _see(self, module: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        if self._is_pipeline and (has_activations(args, kwargs) or _infers_shapes()):
            return
        if is_training_pass(module):
            # Offloaded parameters are on another device than the inputs.
            tokens = tokens_in(args, kwargs)
            self._seen.add_(tokens.to(self._seen.device) if isinstance(tokens, torch.Tensor) else tokens)


class FixedCounter:
    """Counts the same number for every step, whatever the loop reports, so that it reveals no batch."""

    def __init__(self, per_step: int) -> None:
        self._per_step = per_step
        self._steps = 0

    def tell(self, tokens: int) -> None: ...

    def stepped(self) -> None:
        self._steps += 1

    def take(self) -> int:
        steps, self._steps = self._steps, 0
        return steps * self._per_step

    def close(self) -> None: ...


def _checked(tokens: int) -> int:
    if not 0 <= tokens < 2**53 or tokens != int(tokens):
        raise HelioError(
            "HELIO-1006", f"A step reported {tokens} tokens.", "Report a whole number, 0 or more."
        )
    return int(tokens)


def is_training_pass(module: nn.Module) -> bool:
    return module.training and torch.is_grad_enabled()


def has_activations(args: tuple[Any, ...], kwargs: dict[str, Any]) -> bool:
    """Whether a pipeline stage gets the output of another stage."""
    inputs = [
        each
        for given in (*args, *kwargs.values())
        for each in (given if isinstance(given, list | tuple) else [given])
    ]
    return any(isinstance(each, torch.Tensor) and each.requires_grad for each in inputs)


def _infers_shapes() -> bool:
    """Whether this is the trial pass that `torch.distributed.pipelining` runs before its first step."""
    frame = None if torch.compiler.is_compiling() else inspect.currentframe()
    while frame is not None:
        if frame.f_code.co_name.endswith("_inference") and "pipelining" in frame.f_code.co_filename:
            return True
        frame = frame.f_back
    return False


def tokens_in(args: tuple[Any, ...], kwargs: dict[str, Any]) -> torch.Tensor | int:
    """The number of unmasked targets, or of examples, in one forward call."""
    labels = kwargs.get("labels")
    if isinstance(labels, torch.Tensor):
        labels = _on_this_rank(labels)
        # Labels are shifted by one, so the first token of a sequence is not a target.
        return (labels[..., 1:] != _IGNORED).sum() if labels.ndim > 1 else labels.numel()
    inputs = kwargs.get("input_ids")
    if not isinstance(inputs, torch.Tensor):
        inputs = next((each for each in (*args, *kwargs.values()) if isinstance(each, torch.Tensor)), None)
    if inputs is None:
        return 0
    inputs = _on_this_rank(inputs)
    is_text = inputs.ndim == 2 and not inputs.is_floating_point()
    return inputs.numel() if is_text else (inputs.shape[0] if inputs.ndim > 0 else 1)


def _on_this_rank(inputs: torch.Tensor) -> torch.Tensor:
    return inputs if type(inputs) is torch.Tensor else local_tensor(inputs)
