"""Times an island's hooks in a training loop, using hooks registered just before and after them."""

from __future__ import annotations

import time
from dataclasses import dataclass, field

from torch import nn
from torch.optim import Optimizer

from heliotrope.torch.parameters import local_tensor


@dataclass(slots=True)
class Step:
    """Timing of one optimizer step."""

    # From the end of the previous step to the end of this one.
    whole_s: float = 0.0
    # The part spent in the hooks of `heliotrope.join`.
    hooks_s: float = 0.0
    # Whether the hooks applied a merge to the model.
    is_merge: bool = False


@dataclass
class HookTimer:
    """Create it before `join` and call `joined` inside the context.

    PyTorch runs hooks in registration order.
    """

    model: nn.Module
    optimizer: Optimizer
    steps: list[Step] = field(default_factory=list)

    def __post_init__(self) -> None:
        self._began_s = self._ended_s = time.perf_counter()
        self._now = Step()
        self._before = 0.0
        # The final norm's weight, which every step and every merge changes.
        *_, self._parameter = self.model.parameters()
        self.model.register_forward_pre_hook(lambda *_: self._begin())
        self.optimizer.register_step_post_hook(lambda *_: self._begin())

    def joined(self) -> None:
        self.model.register_forward_pre_hook(lambda *_: self._end())
        self.optimizer.register_step_post_hook(lambda *_: self._stepped())
        self.resume()

    def resume(self) -> None:
        """Exclude the time since the last step."""
        self._ended_s = time.perf_counter()

    def _begin(self) -> None:
        self._before = self._number()
        self._began_s = time.perf_counter()

    def _end(self) -> None:
        self._now.hooks_s += time.perf_counter() - self._began_s

    def _stepped(self) -> None:
        self._end()
        ended_s = time.perf_counter()
        self._now.whole_s, self._ended_s = ended_s - self._ended_s, ended_s
        self._now.is_merge = self._number() != self._before
        self.steps.append(self._now)
        self._now = Step()

    def _number(self) -> float:
        return float(local_tensor(self._parameter).flatten()[0])
