"""A `transformers` model with a task head, whose layers can be frozen, quantized and adapted.

The model stays in evaluation mode, so batch normalization uses the checkpoint's statistics. A row's gradient
then does not depend on the other rows, which micro-batches, step checks and DP-SGD rely on. Sites with
different classes also cannot pull the statistics apart (Zhong et al., arXiv 2303.06530).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.models.layers import Dense, Dropout, ParameterKind, drop
from heliotrope.builtin.models.libraries import load_library
from heliotrope.builtin.models.replaced_layers import replace_layers
from heliotrope.builtin.models.safe_config import cannot_build, safe_config
from heliotrope.builtin.models.task import TASKS, Task
from heliotrope.errors import HelioError

_PREDICTED_ROWS = 16


class TaskModel(nn.Module):
    """Built on the meta device. Its parameters have the names of the library's `state_dict`.

    :param model: the job's `model`
    :raises HelioError: HELIO-4006 if the model cannot be built
    """

    def __init__(self, model: Mapping[str, Any]) -> None:
        super().__init__()
        self.task = TASKS[model["classifier"]["input"]]
        self.objective: str = model["task"]
        built = library_model(self.task, model["config"], len(model["classifier"]["labels"]))
        self.settings = built.config
        # A bound method is not registered as a submodule.
        self._run: Callable[..., Any] = built.forward
        self.head_names = _head_of(built)
        self.statistics_names = _freeze_statistics(built)
        with torch.device("meta"):
            replace_layers(built)
            self._modules, self._parameters = built._modules, built._parameters
            layers = {path: each for path, each in self.named_modules() if isinstance(each, Dense)}
            head = {path: each for path, each in layers.items() if f"{path}.weight" in self.head_names}
            if not head:
                raise cannot_build(built.config.model_type, ValueError("its head has no linear layer"))
            if (lora := model.get("lora")) is not None or model.get("headOnly"):
                for name, parameter in self.named_parameters():
                    parameter.requires_grad_(parameter.requires_grad and name in self.head_names)
            for path, layer in layers.items():
                if path in head:
                    layer.kind = ParameterKind("embedding")
                elif lora is not None and path.rpartition(".")[2] in lora["targets"]:
                    layer.adapt(lora["rank"], lora["alpha"])
        *_, (self.output_layer, output) = head.items()
        output.forward = partial(self._run_output, output.forward)  # type: ignore[method-assign]
        self.dropout_widths = [output.inputs]
        self._dropout: Dropout | None = None
        self._checkpointed = 0
        blocks = _blocks_of(self)
        self.layer_count = len(blocks)
        for number, block in enumerate(blocks):
            block.forward = partial(self._run_block, number, block.forward)

    def configure(self, checkpointed: int) -> None:
        self._checkpointed = checkpointed

    def forward(self, rows: Tensor, dropout: Dropout | None = None) -> Tensor:
        """[rows, labels]: logits, or a regression's predictions."""
        self._dropout = dropout
        logits: Tensor = self._run(**self.task.arguments(rows, self.settings)).logits
        return logits

    @torch.no_grad()
    def predict(self, rows: Tensor) -> Tensor:
        """The float32 outputs on the CPU. Texts of similar length share a pass."""
        lengths = self.task.lengths(rows) if self.task.lengths else torch.zeros(len(rows))
        order = lengths.argsort(stable=True)
        outputs = torch.cat([self(rows[part]) for part in order.split(_PREDICTED_ROWS)])
        return outputs[order.argsort()].float().cpu()

    def _run_output(self, forward: Callable[[Tensor], Tensor], x: Tensor) -> Tensor:
        """In float32, because bfloat16 would round a regression's predictions to two digits."""
        if self._dropout is not None:
            mask = drop(x.new_ones((len(x), x.shape[-1]), dtype=torch.float32), self._dropout, 0)
            # A decoder scores every token.
            x = x * (mask if x.ndim == 2 else mask[:, None])
        with torch.autocast(x.device.type, enabled=False):
            return forward(x.float())

    def _run_block(self, number: int, forward: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        if torch.is_grad_enabled() and number < self._checkpointed:
            return checkpoint(forward, *args, use_reentrant=False, preserve_rng_state=False, **kwargs)
        return forward(*args, **kwargs)


def library_model(task: Task, values: Mapping[str, Any], labels: int) -> Any:
    """The unchanged model in evaluation mode. Parameters are on the meta device, and buffers on the CPU."""
    types = getattr(load_library("transformers.models.auto.modeling_auto", "this base model"), task.types)
    if values.get("model_type") == "timm_wrapper":
        load_library("timm", "the checkpoints of timm")
    config = safe_config({**values, "num_labels": labels, "use_cache": False}, types, task.title)
    auto = getattr(load_library("transformers", "this base model"), task.auto_class)
    try:
        with torch.device("cpu"), load_library("accelerate", "this base model").init_empty_weights():
            return auto.from_config(config, dtype=torch.float32, trust_remote_code=False).eval()
    except HelioError:
        raise
    except Exception as error:
        raise cannot_build(config.model_type, error) from error


def _head_of(built: Any) -> set[str]:
    """The parameters outside the backbone. A checkpoint may lack the pooler, so it counts too."""
    timm = getattr(built, "timm_model", None)
    own = set() if timm is None else set(timm.get_classifier().parameters())
    return {
        name
        for name, parameter in built.named_parameters()
        if parameter in own or ".pooler." in name or not name.startswith(f"{built.base_model_prefix}.")
    }


def _freeze_statistics(built: nn.Module) -> set[str]:
    """Turn the stored floating-point buffers into frozen parameters, which are read from the base."""
    names = set()
    for path, module in built.named_modules():
        for name, buffer in list(module.named_buffers(recurse=False)):
            if buffer.is_floating_point() and name not in module._non_persistent_buffers_set:
                delattr(module, name)
                setattr(module, name, nn.Parameter(buffer.to("meta"), requires_grad=False))
                names.add(f"{path}.{name}")
    return names


def _blocks_of(model: nn.Module) -> list[nn.Module]:
    """The layers that the library itself would checkpoint."""
    kind = load_library("transformers.modeling_layers", "this base model").GradientCheckpointingLayer
    return [module for module in model.modules() if isinstance(module, kind)]
