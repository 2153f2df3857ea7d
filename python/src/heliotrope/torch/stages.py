"""The pipeline stages that one rank runs, as one module."""

from __future__ import annotations

from collections.abc import Sequence

from torch import nn

from heliotrope.errors import HelioError
from heliotrope.torch.conversion import Conversion
from heliotrope.torch.parameters import STAGE, plain_name, unwrapped

SAME_NAMES = (
    "Give each tensor the name that it has in the whole model: keep the layers' numbers, for example in an "
    "nn.ModuleDict."
)


class Stages(nn.Module):
    """Tensors keep the names that they have in their stage."""

    def __init__(
        self, given: Sequence[nn.Module], conversion: Conversion | None = None, replica: int | None = None
    ) -> None:
        """:param replica: the data-parallel rank, if the caller knows it"""
        super().__init__()
        # With their wrappers, through which the loop calls them.
        self.given = list(given)
        self.conversion = conversion
        self.replica = replica
        for number, stage in enumerate(given):
            self.add_module(f"{STAGE}{number}", unwrapped(stage))

    def require_distinct_names(self) -> None:
        seen = set()
        for name in (plain_name(name) for name, _ in (*self.named_parameters(), *self.named_buffers())):
            if name in seen:
                raise HelioError("HELIO-2003", f"Two pipeline stages have a tensor named {name}.", SAME_NAMES)
            seen.add(name)


def stages_of(model: nn.Module) -> list[nn.Module]:
    return model.given if isinstance(model, Stages) else [model]
