"""`heliotrope.join` and `Island`: the public API for running a training loop as an island."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import Any, Protocol

import torch
from torch import nn
from torch.utils.hooks import RemovableHandle

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options, Work
from heliotrope.island.process import IslandProcess
from heliotrope.torch.join_arguments import find_trained, require_data
from heliotrope.torch.kept_merges import Moment
from heliotrope.torch.loop import Loop
from heliotrope.torch.model_state import ModelState
from heliotrope.torch.opacus import PrivateLoop
from heliotrope.torch.optimizers import StepCall, ZeroStep, after_closure
from heliotrope.torch.polling import Poller
from heliotrope.torch.ranks import Ranks
from heliotrope.torch.stages import Stages, stages_of
from heliotrope.torch.tokens import FixedCounter, TokenCounter
from heliotrope.torch.uneven_inputs import UnevenInputs
from heliotrope.torch.user_checkpoint import ShardedState
from heliotrope.torch.user_loop import Measure, State, UserLoop


def join(
    link: str | None,
    model: nn.Module | Sequence[nn.Module],
    optimizer: Any,
    *,
    name: str | None = None,
    tokens: Callable[[], int] | None = None,
    evaluate: Measure | None = None,
    site: str | Path | None = None,
    state: str | Path | None = None,
    reconnect_timeout_s: float = 3600.0,
    step_timeout_s: float = 1800.0,
    local_statistics: bool = False,
    trainable_later: Sequence[str] = (),
    merged_buffers: Sequence[str] = (),
    local_buffers: Sequence[str] = (),
    examples: int | None = None,
    data: str | Path | None = None,
    privacy_engine: Any = None,
    require_secure_aggregation: bool = False,
    allow_unmasked: bool = False,
    quiet: bool = False,
) -> Island:
    """Join a run from a PyTorch training loop. Use the result as a context manager.

    An optimizer hook uploads updates and applies merged parameters when the run requests it. Under torchrun,
    every rank calls this.

    :param link: invitation link; None reads HELIOTROPE_INVITATION. Without a link, the script trains alone.
    :param model: a float32 model, this rank's pipeline stages, or a DeepSpeed engine
    :param optimizer: a `torch.optim.Optimizer`, an accelerate or Opacus wrapper, or a list in stepping order
    :param name: the island's name in the run; by default derived from the hostname
    :param tokens: returns this rank's tokens (or examples) in the last step; by default they are counted
        from the model's inputs
    :param evaluate: `evaluate(part, of) -> (loss_sum, tokens)` evaluates the model, which then holds the
        global parameters, on the held-out batches whose index modulo `of` is `part`. None leaves this to
        other islands.
    :param site: the owner's site file
    :param state: folder for the island's key and receipts; default: HELIOTROPE_STATE, or the user's
    :param reconnect_timeout_s: how long to retry an unreachable coordinator; default: one hour
    :param step_timeout_s: timeout for one training step, on every rank
    :param local_statistics: do not average batch norm statistics across islands
    :param trainable_later: frozen parameters that will be unfrozen, and so are exchanged from the start. Each
        entry is a parameter name, a module name, or a pattern with `*`.
    :param merged_buffers: other buffers that training changes, to average across islands
    :param local_buffers: buffers that may differ between islands; the saved model has their initial values
    :param examples: the local training examples, for `outer.weightByExamples`
    :param data: the training data's file or folder, which identifies it in the privacy ledger. All loops
        without it share one total.
    :param privacy_engine: the loop's Opacus `PrivacyEngine`, whose steps the ledger records
    :param require_secure_aggregation: refuse a run without masks
    :param allow_unmasked: agree to a federation without masks or noise
    :param quiet: print only errors
    :raises HelioError: if the model or optimizer is unsupported, or the run cannot be joined
    """
    invitation = link or os.environ.get("HELIOTROPE_INVITATION")
    if not invitation:
        return Island(None)
    explain_errors()
    ranks = Ranks(step_timeout_s)
    model = model if isinstance(model, nn.Module) else Stages(model)
    optimizers, named = find_trained(model, optimizer, trainable_later, ranks)
    model_state = ModelState(
        model,
        named,
        local_statistics=local_statistics,
        merged_buffers=merged_buffers,
        local_buffers=local_buffers,
        ranks=ranks,
    )
    given = list(optimizer) if isinstance(optimizer, list | tuple) else [optimizer]
    private = None if privacy_engine is None else PrivateLoop(privacy_engine, given, model_state)
    require_data(data, examples)
    device = next(model.parameters(), torch.empty(0)).device.type
    options = Options(
        link=str(invitation),
        name=None if name is None else str(name),
        state=None if state is None else os.fspath(state),
        evaluates=evaluate is not None,
        threads=torch.get_num_threads(),
        device=device,
        ranks=ranks.size,
        reconnect_timeout_s=reconnect_timeout_s,
        step_timeout_s=step_timeout_s,
        site=None if site is None else os.fspath(site),
        quiet=quiet,
        has_own_model=True,
        data=None if data is None else os.fspath(data),
        adds_noise=private is not None,
        requires_masking=require_secure_aggregation,
        allows_unmasked=allow_unmasked,
    )
    loop = UserLoop(model, named, optimizers, ranks, evaluate, model_state, private, examples)
    counter: Counter = (
        TokenCounter(model, tokens, is_pipeline=loop.data_parallel.is_pipeline)
        if private is None
        else FixedCounter(private.examples_per_step())
    )
    return Island(Parts(options, loop, ranks, counter, optimizers))


class Counter(Protocol):
    """Counts the tokens or examples of each step."""

    def tell(self, tokens: int) -> None: ...
    def stepped(self) -> None: ...
    def take(self) -> int: ...
    def close(self) -> None: ...


@dataclass
class Parts:
    """The components of an `Island`."""

    options: Options
    loop: Loop
    ranks: Ranks
    counter: Counter
    # In stepping order. If empty, the loop must call `Island.step` itself.
    optimizers: Sequence[torch.optim.Optimizer]
    process: IslandProcess | None = None


class Island:
    """A training loop's handle on its run, returned by `join`.

    Without an invitation, its methods do nothing.
    """

    def __init__(self, parts: Parts | None) -> None:
        self._parts = parts
        self._last_step = 0
        self._is_in_run = parts is not None
        self._user_loop = parts.loop if parts is not None and isinstance(parts.loop, UserLoop) else None
        self._hooks: list[RemovableHandle] = []
        self._loss: torch.Tensor | float = 0.0
        self._grad_norm: torch.Tensor | float = 0.0
        self._learning_rate: torch.Tensor | float = math.nan
        self._skipped_steps = 0
        self._has_read_rate = False
        self._poller: Poller | None = None
        # Whether the run's first model waits for the first step, which must prove the ranks to be replicas.
        self._is_held = False
        self._uneven: UnevenInputs | None = None

    def __enter__(self) -> Island:
        parts = self._parts
        if parts is None:
            if self._is_in_run:
                raise HelioError("HELIO-1006", "This island has left its run.", "Call heliotrope.join again.")
            return self
        try:
            if self._user_loop is not None:
                self._user_loop.entering()
            self._poller = Poller(parts.options, parts.loop, parts.ranks)
            parts.process = self._poller.process
            self._connect()
        except BaseException as error:
            self._leave(error)
            raise
        if self._user_loop is not None and parts.ranks.size > 1:
            self._uneven = UnevenInputs(stages_of(self._user_loop.model), parts.ranks)
        if parts.optimizers:
            self._hooks = [each.register_step_pre_hook(self._before_step) for each in parts.optimizers]
            # Hook the last optimizer, so that all of them have stepped.
            self._hooks.append(parts.optimizers[-1].register_step_post_hook(self._after_step))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._leave(error)

    @property
    def is_in_run(self) -> bool:
        """False without an invitation."""
        return self._is_in_run

    @property
    def should_stop(self) -> bool:
        """Whether the run needs no more steps from this island.

        The model then holds the run's final parameters or, with `strategy: async`, the latest that it
        received.
        """
        return self.ending is not None

    @property
    def ending(self) -> str | None:
        """`finished`, `interrupted` or `failed`; None while the run continues."""
        return None if self._poller is None else self._poller.ending

    @property
    def global_step(self) -> int:
        """The run's last known step, on rank 0 only."""
        process = None if self._parts is None else self._parts.process
        return self._last_step if process is None else process.place

    @property
    def data_shard(self) -> tuple[int, int]:
        """`(index, count)`: this island's part of a common data set."""
        self._require_entered()
        if self._is_held:
            raise HelioError(
                "HELIO-2003",
                "data_shard is unknown before the first step, because the ranks start with unequal weights.",
                "Initialize the model with one seed on all ranks.",
            )
        return (0, 1) if self._user_loop is None else self._user_loop.shard

    def tokens(self, count: int) -> None:
        """Report this step's tokens (or examples), instead of automatic counting."""
        if self._parts is not None:
            self._parts.counter.tell(count)

    def loss(
        self,
        value: torch.Tensor | float,
        *,
        grad_norm: torch.Tensor | float = 0.0,
        learning_rate: float | None = None,
    ) -> None:
        """Report the latest loss, without waiting for the GPU.

        Pass `learning_rate` only if `join` got no optimizer. Otherwise the first parameter group's is used.

        :raises HelioError: if the value is not a scalar (HELIO-1006)
        """
        if isinstance(value, torch.Tensor) and value.numel() != 1:
            raise HelioError(
                "HELIO-1006", f"island.loss() was given {value.numel()} values.", "Pass their mean."
            )
        self._loss = value.detach() if isinstance(value, torch.Tensor) else value
        self._grad_norm = grad_norm.detach() if isinstance(grad_norm, torch.Tensor) else grad_norm
        if learning_rate is not None:
            self._learning_rate = learning_rate

    def skipped(self) -> None:
        """Report that the last step was skipped because its gradient was not finite."""
        self._skipped_steps += 1

    def step(self) -> None:
        """Report a step, if `optimizer.step()` is never called, as with optimizer-in-backward."""
        parts = self._parts
        if parts is None or self.should_stop:
            return
        self._require_entered()
        assert self._poller is not None
        parts.counter.stepped()
        # A step without all ranks adds its tokens to the next one.
        if self._has_idle_ranks():
            return
        self._prove()
        self._sample("stepped")
        if not self._has_read_rate:
            self._read_rate()
        self._has_read_rate = False
        if self._poller.stepped():
            self._poll(self._work())

    def may_train(self, *, wait: bool = True) -> bool:
        """Whether the energy policy and the run allow training. With `wait`, blocks until they do."""
        if self._parts is None or self.should_stop or self._is_held or self._has_idle_ranks():
            return True
        return self._poll(self._work(), timeout_s=math.inf if wait else 0.0)

    def state_dict(self) -> State:
        """The state to save with the model and optimizer. All ranks call this; only rank 0 gets the content.

        Restoring it resumes exactly, unless the run has advanced.
        """
        self._require_entered("To load a checkpoint with DCP, pass island.sharded_state.")
        return self._take_state(full=True)

    def load_state_dict(self, state: State) -> None:
        """Restore the result of `state_dict`, before entering the context."""
        if self._user_loop is not None and not self._user_loop.is_prepared and state:
            self._user_loop.load_state(state)

    @property
    def sharded_state(self) -> ShardedState:
        """A `Stateful` for `torch.distributed.checkpoint`, in which each rank saves its own part."""
        return ShardedState(lambda: self._take_state(full=False), self.load_state_dict)

    def _has_idle_ranks(self) -> bool:
        return self._uneven is not None and self._uneven.has_idle_ranks()

    def _take_state(self, *, full: bool) -> State:
        if self._has_idle_ranks():
            raise HelioError(
                "HELIO-1006",
                "The island's state was requested inside a join context with uneven inputs, after a rank "
                "had run out of batches.",
                "Save checkpoints after the `with model.join():` block.",
            )
        loop = self._user_loop
        if loop is None:
            return {}
        if self._parts is not None and loop.is_prepared and not self.should_stop:
            self._poll(self._work(), saves=True)
        return loop.take_state(full=full)

    def _connect(self) -> None:
        loop = self._user_loop
        self._is_held = not self._poll(None, holds=loop is not None and not loop.is_proven)
        if loop is not None and not self._is_held:
            loop.entered()

    def _prove(self, *, may_wait: bool = False) -> None:
        loop = self._user_loop
        if loop is not None and not loop.is_proven and not self._has_idle_ranks():
            loop.prove(may_wait=may_wait)
            if self._is_held and loop.is_proven:
                self._connect()

    def _before_step(self, _: object, args: tuple[Any, ...], kwargs: dict[str, Any]) -> StepCall | None:
        if self.should_stop:
            return None
        call = None
        if self._user_loop is not None and not self._user_loop.is_proven:
            # A closure computes the gradients inside the step, before the weights change.
            call = after_closure(args, kwargs, partial(self._prove, may_wait=True))
            self._prove(may_wait=call is not None)
        self._sample("stepping")
        # A library's step may include that of its scheduler.
        self._read_rate()
        self._has_read_rate = True
        return call

    def _after_step(self, optimizer: object, *_: Any) -> None:
        if isinstance(optimizer, ZeroStep) and optimizer.was_skipped:
            self.skipped()
        self.step()

    def _read_rate(self) -> None:
        if self._parts is not None and self._parts.optimizers:
            # Adafactor's is None when it chooses its own.
            rate = self._parts.optimizers[0].param_groups[0].get("lr")
            self._learning_rate = math.nan if rate is None else rate

    def _sample(self, moment: Moment) -> None:
        if self._user_loop is not None:
            self._user_loop.sample(moment)

    def _work(self) -> Work:
        assert self._parts is not None
        tokens = self._parts.counter.take()
        if self._user_loop is None:
            tokens = sum(self._parts.ranks.gathered(tokens))
        skipped_steps, self._skipped_steps = self._skipped_steps, 0
        work = Work(
            tokens, float(self._loss), float(self._grad_norm), skipped_steps, float(self._learning_rate)
        )
        return work if self._user_loop is None else self._user_loop.data_parallel.combined(work)

    def _poll(self, work: Work | None, **options: Any) -> bool:
        self._require_entered()
        assert self._poller is not None
        self._sample("polling")
        can_continue = self._poller.poll(work, **options)
        self._sample("polled")
        return can_continue

    def _require_entered(self, advice: str = "") -> None:
        if self._parts is not None and self._poller is None:
            remedy = f"Enter it: `with island:`. {advice}".strip()
            raise HelioError("HELIO-1006", "This island has not joined its run yet.", remedy)

    def _leave(self, error: BaseException | None) -> None:
        self._last_step = self.global_step
        parts, self._parts = self._parts, None
        if parts is None:
            return
        for hook in self._hooks:
            hook.remove()
        parts.counter.close()
        is_stopped = error is None or isinstance(error, KeyboardInterrupt)
        uneven, self._uneven = self._uneven, None
        try:
            if uneven is not None:
                uneven.close(has_failed=error is not None)
            parts.loop.leave(error)
            if parts.process is not None:
                parts.process.close(
                    "stopped by its owner" if is_stopped else "its training loop ended with an error"
                )
        except HelioError:
            # Do not mask the training loop's own exception.
            if error is None:
                raise
        finally:
            parts.loop.close()


def explain_errors() -> None:
    """Install an excepthook that prints a HelioError as one line, on rank 0 only."""
    before = sys.excepthook

    def explain(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
        is_first = os.environ.get("RANK", "0") == "0"
        if isinstance(error, HelioError):
            if is_first:
                print(f"error {error.code}: {error}", file=sys.stderr)
        elif isinstance(error, KeyboardInterrupt):
            if is_first:
                print("stopped; run the same command to rejoin", file=sys.stderr)
        else:
            before(kind, error, trace)

    if getattr(before, "__name__", "") != "explain":
        sys.excepthook = explain
