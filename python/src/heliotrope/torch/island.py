"""`heliotrope.join`: three lines around a training loop make it an island of a run."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Any, Protocol

import torch
from torch import nn

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options, Work
from heliotrope.island.naming import IslandName, state_folder
from heliotrope.island.process import ExchangeProcess
from heliotrope.torch.loop import Loop
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.parameters import trained_parameters
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.tokens import TokenCounter
from heliotrope.torch.user_loop import Measure, State, UserLoop

# Share of the time that ranks may spend on agreeing whether there is something to do.
_AGREEING_SHARE = 0.005
_MOST_STEPS_APART = 50


def join(
    link: str | None,
    model: nn.Module,
    optimizer: Any,
    *,
    name: str | None = None,
    tokens: Callable[[], int] | None = None,
    evaluate: Measure | None = None,
    site: str | Path | None = None,
    state: str | Path | None = None,
    patience_s: float = 3600.0,
    step_timeout_s: float = 1800.0,
    local_statistics: bool = False,
    trainable_later: Sequence[str] = (),
    merged_buffers: Sequence[str] = (),
    local_buffers: Sequence[str] = (),
    quiet: bool = False,
) -> Island:
    """Makes a training loop an island of a run, as a context around it::

        with heliotrope.join(link, model, optimizer) as island:
            for batch in loader:
                loss = model(**batch).loss
                loss.backward()
                optimizer.step()
                optimizer.zero_grad()
                if island.is_over:
                    break

    After a step of the optimizer the island hands in what it has learned, or takes what others have, when the
    run asks for it; in between nothing is done here. Under torchrun every rank calls it, with DDP or FSDP2.

    :param link: an invitation; None: the one in HELIOTROPE_INVITATION, and without one nothing happens at
        all, so that one script trains alone and in a run
    :param optimizer: a `torch.optim.Optimizer`, accelerate's around one, or several in the order in which
        they step
    :param name: this island's name in the run, the same whenever it comes back; default: the machine's
    :param tokens: how many tokens (or examples) the last step was trained on; default: counted from what the
        model is given
    :param evaluate: `evaluate(part, of) -> (loss_sum, tokens)` measures the model, which then has the run's
        parameters, on held-out batches whose number modulo `of` is `part`; None: others measure
    :param site: site.yaml of its owner, whose rules the island keeps
    :param state: folder of its key and receipts; default: HELIOTROPE_STATE, or a folder of the user's
    :param patience_s: how long to look for a coordinator that does not answer (any more)
    :param step_timeout_s: how long a step may take, on every rank; then the island gives up
    :param local_statistics: keeps running statistics of batch norms on this island; by default they are
        averaged over the islands
    :param trainable_later: parameters that are frozen now and will be trained, so that they are exchanged
        from the start. Each entry is a name, a module's name, or a pattern with `*`
    :param merged_buffers: other buffers that training changes, to be averaged over the islands
    :param local_buffers: buffers that may differ between islands; the result has their initial values
    :raises HelioError: with what was wrong, and what to do
    """
    invitation = link or os.environ.get("HELIOTROPE_INVITATION")
    if not invitation:
        return Island(None)
    explain_errors()
    optimizers = _plain_optimizers(optimizer)
    named = trained_parameters(model, optimizers, trainable_later)
    model_state = ModelState(
        model,
        named,
        local_statistics=local_statistics,
        merged_buffers=merged_buffers,
        local_buffers=local_buffers,
    )
    ranks = Ranks(step_timeout_s)
    device = next(iter(named.values())).device.type
    folder = state_folder(state)
    # The other ranks are part of the same island.
    island = IslandName(name if ranks.is_first else "rank", folder)
    options = Options(
        link=invitation,
        name=island.text,
        state=folder,
        evaluates=evaluate is not None,
        threads=torch.get_num_threads(),
        device=device,
        host="process" if ranks.size == 1 else "cluster",
        patience_s=patience_s,
        step_timeout_s=step_timeout_s,
        site=None if site is None else Path(site),
        quiet=quiet,
        describes=True,
    )
    loop = UserLoop(model, named, optimizers, ranks, evaluate, model_state)
    return Island(Parts(options, island, loop, ranks, TokenCounter(model, tokens), optimizers))


class Counter(Protocol):
    """Counts what steps are trained on."""

    def tell(self, tokens: int) -> None: ...
    def stepped(self) -> None: ...
    def take(self) -> int: ...
    def close(self) -> None: ...


@dataclass
class Parts:
    """What an island is made of."""

    options: Options
    name: IslandName
    loop: Loop
    ranks: Ranks
    counter: Counter
    # In the order in which they step. None: whoever steps says so (`Island.step`).
    optimizers: Sequence[torch.optim.Optimizer]
    process: ExchangeProcess | None = None


class Island:
    """A training loop's part in a run; without a run, nothing."""

    def __init__(self, parts: Parts | None) -> None:
        self._parts = parts
        self._is_in_run = parts is not None
        self._hook: Any = None
        self._loss: torch.Tensor | float = 0.0
        self._grad_norm = 0.0
        self._skipped_steps = 0
        # Steps since the ranks last agreed, and until they do again.
        self._steps = 0
        self._steps_to_agreeing = 1
        self._agreed_s = 0.0
        self._agreeing_s = 0.0
        self._ending: str | None = None

    def __enter__(self) -> Island:
        parts = self._parts
        if parts is None:
            if self._is_in_run:
                raise HelioError("HELIO-1006", "This island has left its run.", "Call heliotrope.join again.")
            return self
        ranks = parts.ranks
        if ranks.is_first:
            parts.process = ExchangeProcess(parts.options, parts.loop, self._wait)
            parts.loop.copies_beside_training(parts.process.copied)
        try:
            self._do_as_told(None)
        except BaseException as error:
            self._leave(error)
            raise
        if parts.optimizers:
            # The last of several: by then all of them have stepped.
            self._hook = parts.optimizers[-1].register_step_post_hook(lambda *_: self.step())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave(error)

    @property
    def is_in_run(self) -> bool:
        """Whether it learns with others; without an invitation it does not."""
        return self._is_in_run

    @property
    def is_over(self) -> bool:
        """Whether the run needs no more steps of this island. The model then has the run's parameters; with
        `strategy: async`, the newest that this island was sent."""
        return self._ending is not None

    @property
    def ending(self) -> str | None:
        """How the run ended for this island: `finished`, `interrupted` or `failed`; None while it goes on."""
        return self._ending

    @property
    def place(self) -> int:
        """The run's step, as this island knows it: on rank 0."""
        process = None if self._parts is None else self._parts.process
        return 0 if process is None else process.place

    def tokens(self, count: int) -> None:
        """Says what a step is trained on, where that is not what the model is given."""
        if self._parts is not None:
            self._parts.counter.tell(count)

    def loss(self, value: torch.Tensor | float, *, grad_norm: float = 0.0) -> None:
        """Shows the loss of the newest step to those who watch the run. It is read when it is sent, not
        now.

        :raises HelioError: HELIO-1006 when it is not one number"""
        if isinstance(value, torch.Tensor) and value.numel() != 1:
            raise HelioError(
                "HELIO-1006", f"A loss was shown that has {value.numel()} numbers.", "Show their mean."
            )
        self._loss = value.detach() if isinstance(value, torch.Tensor) else value
        self._grad_norm = grad_norm

    def skipped(self) -> None:
        """The last step changed nothing, as its gradient was not finite."""
        self._skipped_steps += 1

    def step(self) -> None:
        """A step was taken. Called by the optimizer; by its user where no optimizer steps (optimizer in
        backward)."""
        parts = self._parts
        if parts is None or self._ending is not None:
            return
        self._require_entered()
        parts.counter.stepped()
        self._steps += 1
        if self._steps < self._steps_to_agreeing:
            return
        if self._is_asked():
            self._do_as_told(self._work())

    def may_train(self, *, wait: bool = True) -> bool:
        """Whether the owner's rules and the run let it train now. With `wait` it returns when they do."""
        parts = self._parts
        if parts is None or self._ending is not None:
            return True
        return self._do_as_told(self._work(), timeout_s=None if wait else 0.0)

    def state_dict(self) -> State:
        """What belongs into its user's own checkpoint, beside model and optimizer: with it the island goes on
        as if it had never stopped, where the run has not moved on meanwhile. All ranks call it; rank 0 has
        the content."""
        parts = self._parts
        if parts is None or self._ending is not None:
            return {}
        self._do_as_told(self._work(), saves=True)
        assert isinstance(parts.loop, UserLoop)
        kept, parts.loop.kept = parts.loop.kept, None
        return kept or {}

    def load_state_dict(self, state: State) -> None:
        """Before the context is entered."""
        if self._parts is not None and state:
            assert isinstance(self._parts.loop, UserLoop)
            self._parts.loop.restored = state

    def _is_asked(self) -> bool:
        """Whether there is something to do; all ranks learn the same."""
        assert self._parts is not None
        ranks, process = self._parts.ranks, self._parts.process
        steps, self._steps = self._steps, 0
        if ranks.size == 1:
            assert process is not None
            return process.stepped(steps)
        before_s = time.perf_counter()
        steps_apart = 0
        if process is not None and not process.stepped(steps):
            steps_apart = max(1, min(process.steps_left, self._steps_apart(steps, before_s)))
        self._steps_to_agreeing = ranks.told_number(steps_apart)
        self._agreeing_s, self._agreed_s = time.perf_counter() - before_s, time.perf_counter()
        return self._steps_to_agreeing == 0

    def _steps_apart(self, steps: int, now_s: float) -> int:
        """How many steps to take before agreeing again, so that it takes a small share of the time."""
        step_s = max(1e-6, (now_s - self._agreed_s) / steps)
        return min(_MOST_STEPS_APART, 1 + int(self._agreeing_s / (_AGREEING_SHARE * step_s)))

    def _work(self) -> Work:
        assert self._parts is not None
        tokens = sum(self._parts.ranks.gathered(self._parts.counter.take()))
        skipped_steps, self._skipped_steps = self._skipped_steps, 0
        return Work(tokens, float(self._loss), self._grad_norm, skipped_steps)

    def _do_as_told(self, work: Work | None, *, saves: bool = False, timeout_s: float | None = None) -> bool:
        """:returns: whether training goes on"""
        assert self._parts is not None
        self._require_entered()
        loop, process = self._parts.loop, self._parts.process
        if process is None:
            word, argument = loop.follow()
            if word == "over":
                self._ending, error = argument
                if error is not None:
                    raise error
            self._steps_to_agreeing = 1
            return word == "over" or bool(argument)
        error = None
        try:
            goes_on = process.ask(
                work, saves=saves, timeout_s=float("inf") if timeout_s is None else timeout_s
            )
        except HelioError as raised:
            error, goes_on = raised, False
        self._ending = process.ending
        if self._parts.ranks.size > 1:
            loop.end(*(("go", goes_on) if self._ending is None else ("over", (self._ending, error))))
        self._steps_to_agreeing = 1
        if error is not None:
            raise error
        return goes_on

    def _require_entered(self) -> None:
        parts = self._parts
        if parts is not None and parts.process is None and parts.ranks.is_first:
            raise HelioError("HELIO-1006", "This island is not in its run yet.", "Enter it: `with island:`.")

    def _wait(self) -> None:
        assert self._parts is not None
        if self._parts.ranks.size > 1:
            self._parts.loop.wait()

    def _leave(self, error: BaseException | None) -> None:
        parts, self._parts = self._parts, None
        if parts is None:
            return
        if self._hook is not None:
            self._hook.remove()
        parts.counter.close()
        is_stopped = error is None or isinstance(error, KeyboardInterrupt)
        try:
            if parts.process is not None:
                parts.process.close(
                    "stopped by its owner" if is_stopped else "its training loop ended with an error"
                )
        except HelioError:
            # The loop's own error is on its way.
            if error is None:
                raise
        finally:
            parts.loop.close()
            parts.name.release()


def _plain_optimizers(optimizer: Any) -> list[torch.optim.Optimizer]:
    """accelerate's and Lightning's optimizers hold one of PyTorch, whose hooks they do not have."""
    given = list(optimizer) if isinstance(optimizer, list | tuple) else [optimizer]
    plain = [
        each if isinstance(each, torch.optim.Optimizer) and _has_hooks(each) else each.optimizer
        for each in given
    ]
    if not plain:
        raise HelioError("HELIO-2003", "No optimizer was given.", "Give those that train the model.")
    return plain


def _has_hooks(optimizer: torch.optim.Optimizer) -> bool:
    return "_optimizer_step_post_hooks" in vars(optimizer)


def explain_errors() -> None:
    """What a user is meant to read is a sentence, and of several ranks only one says it."""
    before = sys.excepthook

    def explain(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        is_first = os.environ.get("RANK", "0") == "0"
        if isinstance(error, HelioError):
            if is_first:
                print(f"error {error.code}: {error}", file=sys.stderr)
        elif isinstance(error, KeyboardInterrupt):
            if is_first:
                print("stopped; the same command joins again", file=sys.stderr)
        else:
            before(kind, error, trace)

    if getattr(before, "__name__", "") != "explain":
        sys.excepthook = explain
