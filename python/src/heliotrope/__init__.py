"""Heliotrope from Python. `train`, `serve` and `submit` run a run file; `join` adds your own PyTorch loop."""

from __future__ import annotations

import sys as _sys
from importlib import import_module as _import_module
from typing import TYPE_CHECKING, Any

# The program adds this package to any Python that HELIOTROPE_PYTHON names, without pip's version check.
if _sys.version_info < (3, 14):  # noqa: UP036
    raise ImportError(f"Heliotrope needs Python 3.14 or later, but {_sys.executable} is older.")

from heliotrope.errors import HelioError
from heliotrope.errors import explain_import_error as _explain_import_error
from heliotrope.version import VERSION as __version__  # noqa: N811

if TYPE_CHECKING:
    from heliotrope.program.hosting import Host, serve
    from heliotrope.program.jobs import Job, submit
    from heliotrope.program.result import Result, load
    from heliotrope.program.training import train
    from heliotrope.torch.island import Island, join

__all__ = [
    "HelioError",
    "Host",
    "Island",
    "Job",
    "Result",
    "__version__",
    "join",
    "load",
    "serve",
    "submit",
    "train",
]

_MODULE_OF = {
    **dict.fromkeys(("Island", "join"), "torch.island"),
    **dict.fromkeys(("Host", "serve"), "program.hosting"),
    **dict.fromkeys(("Job", "submit"), "program.jobs"),
    **dict.fromkeys(("Result", "load"), "program.result"),
    "train": "program.training",
}


def __getattr__(name: str) -> Any:
    """Import on first use, so that only `join` needs PyTorch."""
    if name in ("Trainer", "SFTTrainer", "DPOTrainer", "SFTConfig", "DPOConfig"):
        # `from … import` would hide the message of an AttributeError.
        raise ImportError(
            f"heliotrope has no {name}. Pass the trainer's arguments, with TRL's own config, to a function: "
            "heliotrope.train(model=MODEL, train_dataset=dataset, args=trl.SFTConfig())"
        )
    if name not in _MODULE_OF:
        raise AttributeError(f"module 'heliotrope' has no attribute {name!r}")
    try:
        module = _import_module(f"heliotrope.{_MODULE_OF[name]}")
    except (ImportError, OSError) as error:
        raise _explain_import_error(error) from error
    return getattr(module, name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
