"""Describes how a learner holds its frozen base, so that the host can rebuild the validated weights.

`src/ml/models/dequantized-base.ts` repeats the quantization of `weights.py` from this description.
"""

from __future__ import annotations

import re
from typing import Any

from heliotrope.builtin.learner import Learner
from heliotrope.builtin.models.frozen import FrozenMatrix

_LAYER_NUMBER = re.compile(r"(?<=\.)\d+(?=\.)")


def base_storage(learner: Learner) -> dict[str, Any] | None:
    """The `base` of an `evaluated` message; None if the model has no frozen base."""
    model, plan = learner.model, learner.plan
    if not any(isinstance(module, FrozenMatrix) for module in model.modules()):
        return None
    if not plan.quantized:
        return {"format": "none"}
    # A quantized matrix is no longer a parameter.
    left = {name for name, p in model.named_parameters() if not p.requires_grad and p.ndim > 1}
    return {
        "format": "nf4" if plan.four_bit else "int8",
        "unquantized": sorted({_LAYER_NUMBER.sub("*", name) for name in left}),
    }
