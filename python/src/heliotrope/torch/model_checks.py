"""Checks, when an island joins, that its model computes the same function as the run's."""

from __future__ import annotations

from pathlib import Path

import torch

from heliotrope.assignment import Assignment
from heliotrope.errors import HelioError
from heliotrope.fingerprint import Fingerprint, function_settings, require_settings, settings_of_run_file
from heliotrope.torch.model_state import FLOATS, ModelState
from heliotrope.torch.parameters import listed, require_manifest, statistics_not_merged

# Earlier versions left it in the names of a DDP model inside torch.compile.
_DDP_PREFIX = "module."


def require_model_of_run(state: ModelState, assignment: Assignment) -> str:
    """Check the local model against the run's. A collective: all ranks must call it.

    :returns: the prefix that the run's tensor names have, usually empty
    :raises HelioError: HELIO-4006 or HELIO-2003, naming the first difference
    """
    model = assignment.job["model"]
    lora = model.get("lora")
    if lora is not None and not any("lora_" in name for name in state.exchanged):
        raise HelioError(
            "HELIO-4006",
            "The run trains adapters (LoRA), and the model here has none.",
            "Add them with peft.get_peft_model, with the rank, alpha and targets of the run file.",
        )
    run = Fingerprint.of_run(assignment.preparation) if model["architecture"] == "external" else None
    # The fingerprint is a collective, so compute it before any check that could fail on only one rank.
    own = None if run is None else state.fingerprint
    prefix = _require_exchanged(state, assignment)
    if run is not None and own is not None:
        own.require_same(run)
    if lora is not None:
        scaling = state.adapter_scaling()
        require_settings(scaling, dict.fromkeys(scaling, lora["alpha"] / lora["rank"]))
    config = next(state.configs(), None)
    if config is not None:
        require_settings(function_settings(config), settings_of_run_file(model))
    if assignment.base is not None:
        _require_base(state, assignment.base)
    return prefix


def _require_exchanged(state: ModelState, assignment: Assignment) -> str:
    given = {tensor.name: tensor for fragment in assignment.fragments for tensor in fragment.tensors}
    trained = [name for name, each in state.exchanged.items() if each.statistic is None]
    is_prefixed = given.keys() == {_DDP_PREFIX + name for name in trained}
    prefix = _DDP_PREFIX if is_prefixed else ""
    tensors = state.tensors()
    if lacking := [
        name for name, each in state.exchanged.items() if each.statistic and prefix + name not in given
    ]:
        if all(prefix + name in given for name in trained):
            raise statistics_not_merged(f"{listed(lacking)} are running statistics, which")
    elif kept := [name for name in given if name in tensors and name not in state.exchanged]:
        raise HelioError(
            "HELIO-4006",
            f"The run exchanges {listed(kept)}, which this island keeps frozen or local.",
            "Join as the run's first island did: the same parameters frozen, and the same trainable_later, "
            "merged_buffers, local_buffers and local_statistics.",
        )
    exchanged = {prefix + name: each for name, each in state.exchanged.items()}
    require_manifest(exchanged, assignment.fragments)
    return prefix


def _require_base(state: ModelState, file: Path) -> None:
    """Compare the frozen base with the run's.

    A rounded half-precision copy passes; quantized tensors are skipped.
    """
    from safetensors import safe_open

    frozen = {name.replace(".base_layer.", "."): part for name, part in state.in_run(state.frozen()).items()}
    # Only rank 0 is certain to have the file, but all ranks must take part in each gather.
    wholes = ((name, part.whole()) for name, part in frozen.items() if part.dtype in FLOATS)
    if not file.exists():
        for _ in wholes:
            pass
        return
    with safe_open(file, "pt") as base:
        names = set(base.keys())
        differing = [
            name
            for name, own in wholes
            if name in names and not torch.equal(base.get_tensor(name).to(own.dtype), own.cpu())
        ]
    if differing:
        raise HelioError(
            "HELIO-4006",
            f"The frozen base here differs from the run's model.base in {listed(differing)}.",
            "Load the base that the run file names, and add adapters that leave it as it is.",
        )
