"""Dynamic loss scaling for float16 (Micikevicius et al., arXiv 1710.03740)."""

from __future__ import annotations

from dataclasses import dataclass

_FIRST, _MAX = 2.0**15, 2.0**24
# The scale doubles after this many steps without overflow.
_GROWTH_STEPS = 200


@dataclass
class LossScale:
    value: float = 1.0
    # Steps since the last overflow.
    good_steps: int = 0

    @classmethod
    def for_precision(cls, precision: str) -> LossScale:
        return cls(_FIRST if precision == "float16" else 1.0)

    def count_good_step(self) -> None:
        self.good_steps += 1
        if self.good_steps % _GROWTH_STEPS == 0:
            self.value = min(_MAX, self.value * 2)

    def lower(self) -> bool:
        """Halve the scale after an overflow. False if it is already 1."""
        if self.value <= 1:
            return False
        self.value, self.good_steps = self.value / 2, 0
        return True
