"""Learning-rate schedules of a run (`src/ml/training/schedule.ts`)."""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import Any


def schedule_factor(job: Mapping[str, Any], step: float) -> float:
    """Multiplier on the peak learning rate at `step`, counted from 1.

    All schedules warm up linearly. After that:
    - `cosine` decays along half a cosine (Loshchilov and Hutter, arXiv 1608.03983, without restarts);
    - `constant` stays at the peak;
    - `wsd` decays linearly over the last `decayShare` of the steps (Hu et al., arXiv 2404.06395, section 4);
    - `inverse-time` decays as 1 / step after `holdSteps` (Robbins and Monro 1951).
    """
    inner, total_steps = job["inner"], job["stop"]["steps"]
    warm_up_steps, final_share = inner["warmUpSteps"], inner["finalShare"]
    if step <= warm_up_steps:
        return float(step / warm_up_steps)
    match inner["schedule"]:
        case "cosine":
            progress = min(1, (step - warm_up_steps) / max(1, total_steps - warm_up_steps))
            return float(final_share + (1 - final_share) * 0.5 * (1 + math.cos(math.pi * progress)))
        case "wsd":
            decay_steps = max(1, math.floor(inner["decayShare"] * total_steps + 0.5))
            progress = min(1, max(0, (step - (total_steps - decay_steps)) / decay_steps))
            return float(1 - (1 - final_share) * progress)
        case "inverse-time":
            return float(min(1, max(inner["holdSteps"], warm_up_steps) / step))
        case _:
            return 1.0
