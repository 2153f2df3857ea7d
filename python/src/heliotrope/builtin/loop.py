"""Connects the built-in trainer to the exchange process."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass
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
from heliotrope.errors import HelioError
from heliotrope.island.calls import Evaluation
from heliotrope.island.clocks import Clock, RoundRanges, Work
from heliotrope.island.shared_memory import Floats
from heliotrope.protocol.ranges import join_ranges
from heliotrope.torch.loop import Loop
from heliotrope.torch.ranks import Ranks


@dataclass(frozen=True, slots=True)
class Machine:
    """The local resources that the island may use."""

    device: torch.device
    threads: int | None = None
    # Local text to train on instead of the run's data.
    data: Path | None = None
    # See `Learner` for these three.
    compile: bool | None = None
    exact: bool = False
    report: Callable[[str], None] = lambda _: None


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

    def count_examples(self) -> int | None:
        return self.trainer.count_examples()

    def review(self, job: Mapping[str, Any]) -> None:
        check_job(job, self._machine.device, ranks=self._ranks.size)

    def renew(self, base_url: str, data_offer: Mapping[str, Any]) -> None:
        self.trainer.renew_data(base_url, data_offer)

    def save(self, checkpoint: str | None, clocks: tuple[Clock, ...], exchange: tuple[Floats, ...]) -> None:
        numbers = {name: each for name, each in self.trainer.state().items() if not torch.is_tensor(each)}
        about = {
            "run": self._run,
            "clocks": json.dumps([asdict(clock) for clock in clocks]),
            "trainer": json.dumps(numbers),
        }
        self._call("save", checkpoint, about, len(exchange), exchange=exchange)

    def restore(
        self, checkpoint: str | None, versions: tuple[int, ...], exchange: tuple[Floats, ...]
    ) -> tuple[Clock, ...] | None:
        """Restore everything if the global fragments are unchanged; otherwise only the optimizer state."""
        path = find_checkpoint(self._folder, checkpoint)
        if path is None:
            return None
        about, stored = describe_checkpoint(path)
        try:
            if about["run"] != self._run:
                return None
            clocks = tuple(_clock(each) for each in json.loads(about["clocks"]))
            numbers = json.loads(about["trainer"])
        except (KeyError, TypeError, ValueError) as error:
            raise damaged(path) from error
        has_moved = tuple(clock.version for clock in clocks) != versions
        kinds = ("moment/",) if has_moved else ("moment/", "parameter/")
        names = [name for name in self._checkpointed() if name.startswith(kinds) and name in stored]
        self._call("load", path.name, numbers, names, exchange=exchange)
        return None if has_moved else clocks

    def close(self) -> None:
        super().close()
        if self._trainer is not None:
            self._trainer.close()

    def _opened(self, assignment: Assignment) -> tuple[nn.Module, dict[str, nn.Parameter]]:
        machine = self._machine
        if assignment.job["model"]["architecture"] == "external":
            raise _needs_user_loop()
        self._folder, self._run = assignment.state, assignment.run
        self._trainer = BuiltinTrainer(
            assignment,
            device=machine.device,
            threads=machine.threads,
            own_data=machine.data,
            compile=machine.compile,
            ranks=self._group,
            fingerprint=assignment.fingerprint,
            exact=machine.exact,
            report=machine.report,
        )
        machine.report(f"using {device_name(machine.device)}: {self._trainer.learner.plan.describe()}")
        return self._trainer.model, self._trainer.parameters

    def _anchors_of(self, name: str) -> Sequence[torch.Tensor]:
        anchors = self.trainer.learner.anchors
        return [anchors[name]] if name in anchors else ()

    def _own_parameters(self) -> dict[str, nn.Parameter]:
        raise _needs_user_loop()

    def _measured(self, part: int, of: int) -> Evaluation:
        return self.trainer.evaluate(part, of)

    def _go_to(self, place: int, data_lead: int) -> int:
        self.trainer.go_to(place, data_lead)
        return place

    def _follow_ranges(self, assigned: RoundRanges, steps: int, place: int) -> None:
        self.trainer.follow_ranges(assigned, steps, place)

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


def _needs_user_loop() -> HelioError:
    return HelioError(
        "HELIO-4006",
        "This run trains a user-defined model (architecture: external), which the built-in trainer cannot "
        "build.",
        "Join it from your own training loop: `with heliotrope.join(link, model, optimizer):`.",
    )


def _clock(fields: Mapping[str, Any]) -> Clock:
    before, lease = fields["handed_in"], fields.get("lease")
    return Clock(
        **{
            **fields,
            "handed_in": None if before is None else Work(**before),
            "held_since_s": None,
            "lease": lease and RoundRanges(**{**lease, "ranges": join_ranges(lease["ranges"])}),
        }
    )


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
