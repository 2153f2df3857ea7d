"""Connects the built-in trainer to the island."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
import torch.distributed as dist
from torch import nn

from heliotrope.assignment import Assignment
from heliotrope.builtin.checkpoints import (
    damaged,
    describe_checkpoint,
    find_checkpoint,
    load_checkpoint,
    write_checkpoint,
)
from heliotrope.builtin.devices import device_name
from heliotrope.builtin.preflight import check_job
from heliotrope.builtin.trainer import BuiltinTrainer
from heliotrope.floats import Floats
from heliotrope.frames import Frame
from heliotrope.island.calls import Clock, Evaluation, Restored
from heliotrope.torch.loop import Loop
from heliotrope.torch.ranks import Ranks


@dataclass(frozen=True, slots=True)
class Machine:
    """The local resources that the island may use."""

    device: torch.device
    threads: int | None = None
    # See `Learner` for these two.
    compile: bool | None = None
    exact: bool = False


class BuiltinLoop(Loop):
    """The built-in loop. Its trainer is created when the run's assignment arrives."""

    def __init__(self, ranks: Ranks, group: dist.ProcessGroup | None, machine: Machine) -> None:
        super().__init__(ranks)
        self._group = group
        self._machine = machine
        self._trainer: BuiltinTrainer | None = None
        self._folder = Path()
        self._run = ""

    @property
    def trainer(self) -> BuiltinTrainer:
        assert self._trainer is not None
        return self._trainer

    def review(self, job: Mapping[str, Any]) -> None:
        """Raise HelioError if the run's model cannot be built or fit. Called before it is downloaded."""
        check_job(job, self._machine.device, ranks=self._ranks.size)

    def assign_steps(self, place: int, steps: Sequence[tuple[int, float]], rate_factor: float) -> None:
        """See `BuiltinTrainer.assign_steps`."""
        self._call("assign_steps", place, steps, rate_factor)

    def save(
        self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...] | None
    ) -> None:
        numbers = {name: each for name, each in self.trainer.state().items() if not torch.is_tensor(each)}
        about = {
            "run": self._run,
            "clocks": json.dumps(clocks),
            "trainer": json.dumps(numbers),
        }
        self._call(
            "save",
            checkpoint,
            about,
            2 * len(clocks) if exchange is None else len(exchange),
            exchange=exchange,
        )

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...] | None
    ) -> Restored | None:
        """Restore everything if the global fragments are unchanged; otherwise only the optimizer state."""
        path = find_checkpoint(self._folder, checkpoint)
        if path is None:
            return None
        about, stored = describe_checkpoint(path)
        try:
            if about["run"] != self._run:
                return None
            clocks = tuple(json.loads(about["clocks"]))
            has_moved = tuple(clock["version"] for clock in clocks) != versions
            numbers = json.loads(about["trainer"])
        except (KeyError, TypeError, ValueError) as error:
            raise damaged(path) from error
        kinds = ("moment/",) if has_moved else ("moment/", "parameter/")
        names = [name for name in self._checkpointed() if name.startswith(kinds) and name in stored]
        self._call("load", path.name, numbers, names, exchange=exchange)
        return Restored(None if has_moved else clocks)

    def _opened(self, assignment: Assignment) -> tuple[nn.Module, dict[str, nn.Parameter]]:
        machine = self._machine
        self._folder, self._run = assignment.state, assignment.run
        self._trainer = BuiltinTrainer(
            assignment,
            self._request_batch,
            device=machine.device,
            threads=machine.threads,
            compile=machine.compile,
            ranks=self._group,
            exact=machine.exact,
            report=self._say,
        )
        self._say(f"using {device_name(machine.device)}: {self._trainer.learner.plan.describe()}")
        return self._trainer.model, self._trainer.parameters

    def _anchors_of(self, name: str) -> Sequence[torch.Tensor]:
        anchors = self.trainer.learner.anchors
        return [anchors[name]] if name in anchors else ()

    def _measured(self, part: int, of: int) -> Evaluation:
        return self.trainer.evaluate(part, of)

    def _assign_steps(self, place: int, steps: Sequence[tuple[int, float]], rate_factor: float) -> None:
        self.trainer.assign_steps(place, steps, rate_factor)

    def _request_batch(self, part: str, number: int) -> Future[Frame]:
        assert self._process is not None
        return self._process.request_batch(part, number)

    def _say(self, sentence: str) -> None:
        if self._process is not None:
            self._process.say(sentence)

    def _checkpointed(self) -> dict[str, torch.Tensor]:
        """The tensors of a checkpoint."""
        trainer = self.trainer
        moments = {name: each for name, each in trainer.state().items() if isinstance(each, torch.Tensor)}
        return {
            **{f"parameter/{name}": parameter for name, parameter in trainer.parameters.items()},
            **{f"moment/{name}": moment for name, moment in moments.items()},
        }

    def _save(
        self,
        checkpoint: str | None,
        about: Mapping[str, str],
        arrays: int,
        exchange: tuple[Floats, ...] | None = None,
    ) -> None:
        path = self._folder / f"checkpoint-{checkpoint}"
        write_checkpoint(path, self._checkpointed(), self._codec_state(exchange), about, arrays, self._ranks)

    def _load(
        self, name: str, numbers: dict[str, Any], names: list[str], exchange: tuple[Floats, ...] | None = None
    ) -> None:
        self.trainer.load(numbers)
        tensors = self._checkpointed()
        wanted = {each: tensors[each] for each in names}
        load_checkpoint(self._folder / name, wanted, self._codec_state(exchange), self._ranks)


class ReportedTokens:
    """A token counter that is fed by the built-in trainer."""

    def __init__(self) -> None:
        self._tokens = 0

    def tell(self, tokens: int) -> None:
        self._tokens += tokens

    def stepped(self) -> None:
        pass

    def take(self) -> int:
        tokens, self._tokens = self._tokens, 0
        return tokens

    def close(self) -> None:
        pass
