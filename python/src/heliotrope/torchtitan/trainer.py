"""torchtitan's trainer, with a run's exchange between its steps."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field, fields
from typing import Any

import torch
from torchtitan.trainer import Trainer
from torchtitan.training_engine import TrainingEngine

from heliotrope.errors import HelioError
from heliotrope.torch.island import Island, join
from heliotrope.torch.optimizers import HookedStep
from heliotrope.torch.stages import Stages
from heliotrope.torchtitan.data import IslandDataLoader
from heliotrope.torchtitan.layout import hugging_face_layout

# The buffer that balances a mixture of experts, which each step changes.
_EXPERT_BIAS = "expert_bias"


def as_island(config: Any, link: str | None = None, **options: Any) -> Any:
    """Makes a torchtitan `Trainer.Config` join a run, with the options of :func:`heliotrope.join`."""
    link = link or os.environ.get("HELIOTROPE_INVITATION")
    if not link:
        return config
    if type(config) is not Trainer.Config:
        raise HelioError(
            "HELIO-1006",
            f"as_island was given a {type(config).__qualname__}.",
            "Pass a torchtitan.trainer.Trainer.Config. Other trainers can call heliotrope.join themselves.",
        )
    given = {each.name: getattr(config, each.name) for each in fields(config) if each.init}
    return IslandTrainer.Config(**given, island=JoinArguments(link, options))


class JoinArguments:
    """Not a dataclass, because torchtitan logs those, and the link is a secret."""

    def __init__(self, link: str | None = None, options: dict[str, Any] | None = None) -> None:
        self.link, self.options = link, options or {}

    def to_dict(self) -> dict[str, str]:
        return {name: repr(value) for name, value in self.options.items()}


class IslandEngine(TrainingEngine):  # type: ignore[misc]
    island = Island(None)

    def optim_step(self) -> torch.Tensor:
        grad_norm: torch.Tensor = super().optim_step()
        # A rank's loss is its term of the mean over all tokens, and an island averages its ranks' losses.
        mesh = self.parallelism_context.get_optional_mesh("loss")
        terms = 1 if mesh is None else mesh.size()
        self.island.loss(self.loss * terms if self.pp_has_last_stage else 0.0, grad_norm=grad_norm)
        return grad_norm


class IslandTrainer(Trainer):  # type: ignore[misc]
    @dataclass(kw_only=True, slots=True)
    class Config(Trainer.Config):  # type: ignore[misc]
        island: JoinArguments = field(default_factory=JoinArguments)

    engine_cls = IslandEngine

    def __init__(self, config: Any) -> None:
        config.dataloader = IslandDataLoader.around(config.dataloader)
        super().__init__(config)
        self._joined: ExitStack | None = None
        self._tokens = 0

    def train(self) -> None:
        with ExitStack() as self._joined:
            super().train()

    def should_continue_training(self) -> bool:
        # The first call follows the loading of a checkpoint, which must not overwrite the run's weights.
        if not self.engine.island.is_in_run:
            assert self._joined is not None
            self.engine.island = self._joined.enter_context(self._join())
            self.dataloader.read_shard(*self.engine.island.data_shard)
        if not self.engine.island.should_stop and super().should_continue_training():
            return True
        # torchtitan's own ending takes seconds, in which the run would wait for this island.
        assert self._joined is not None
        self._joined.close()
        return False

    def microbatch_generator(self, data_iterable: Any) -> Iterator[Any]:
        for microbatch in super().microbatch_generator(data_iterable):
            # Further objectives, as in multi-token prediction, train on the same tokens.
            self._tokens += int(microbatch.loss_token_counts.flatten()[0])
            yield microbatch

    def _take_tokens(self) -> int:
        tokens, self._tokens = self._tokens, 0
        return tokens

    def _join(self) -> Island:
        engine, arguments = self.engine, self.config.island
        mesh = engine.parallelism_context.get_optional_mesh("dp")
        stages = Stages(engine.model_parts, replica=0 if mesh is None else mesh.get_local_rank())
        stages.conversion = hugging_face_layout(
            stages, engine.state_dict_adapter, engine.model_config, self.config.hf_assets_path
        )
        biases: list[Any] = [None] * torch.distributed.get_world_size()
        torch.distributed.all_gather_object(
            biases, any(_EXPERT_BIAS in name for name, _ in stages.named_buffers())
        )
        defaults: dict[str, Any] = {"merged_buffers": [f"*.{_EXPERT_BIAS}*"]} if any(biases) else {}
        step = HookedStep(engine, "optim_step", list(engine.optim.optimizers))
        return join(arguments.link, stages, step, tokens=self._take_tokens, **(defaults | arguments.options))
