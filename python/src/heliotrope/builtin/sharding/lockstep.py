"""Lets one rank's failure end a sequence of collectives on all ranks.

A rank that runs out of memory in a sharded pass never joins the next all-gather, and NCCL cannot cancel the
calls of the others. So the ranks meet before each collective, and a rank that has failed says so there. They
meet on the CPU, and do not wait for their devices.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import IntEnum

import torch

from heliotrope._interruption import StepInterruptedError
from heliotrope.errors import HelioError
from heliotrope.torch.ranks import Ranks


class Intent(IntEnum):
    """A rank's next operation."""

    FINISH = 0
    FORWARD = 1
    FORWARD_WITH_GRADIENTS = 2
    BACKWARD = 3
    ALL_GATHER = 4
    REDUCE_SCATTER = 5
    ALL_TO_ALL = 6
    FAIL = 7


# An intent and a number of elements travel as one integer.
_ELEMENT_BITS = 48


class _PeerFailedError(Exception):
    pass


class Lockstep:
    def __init__(self, ranks: Ranks, is_out_of_memory: Callable[[BaseException], bool]) -> None:
        self._ranks, self._is_out_of_memory = ranks, is_out_of_memory

    def meet(self, intent: Intent, elements: int = 0) -> Intent:
        """Wait for all ranks, within `together`. Returns their intent, which a finished rank must follow.

        :param elements: the size of the collective that follows
        """
        codes = set(self._ranks.gathered_numbers(intent << _ELEMENT_BITS | elements))
        common = Intent(max(codes) >> _ELEMENT_BITS)
        if common == Intent.FAIL:
            raise _PeerFailedError
        if len(codes if common >= Intent.ALL_GATHER else codes - {Intent.FINISH}) > 1:
            raise HelioError(
                "HELIO-4006",
                "This model cannot be sharded: its ranks ran different layers.",
                "Use a device that holds the whole model, and report this.",
            )
        return common

    @contextmanager
    def together(self) -> Iterator[None]:
        """If any rank fails within this context, all raise the same error. The body must end with `meet`."""
        try:
            yield
        except Exception as error:
            if not isinstance(error, _PeerFailedError):
                self._ranks.gathered_numbers(Intent.FAIL << _ELEMENT_BITS)
            failures = [each for each in self._ranks.gathered(self._portable(error)) if each is not None]
            raise max(failures, key=_severity) from error

    def _portable(self, error: Exception) -> Exception | None:
        """An equivalent that can be sent to other ranks."""
        if isinstance(error, _PeerFailedError):
            return None
        if isinstance(error, HelioError | StepInterruptedError):
            return error
        if self._is_out_of_memory(error):
            return torch.OutOfMemoryError(str(error))
        return RuntimeError(f"{type(error).__name__}: {error}")


def _severity(error: Exception) -> int:
    """A smaller plan helps only if memory was the sole problem, and an interruption must not hide a fault."""
    if isinstance(error, torch.OutOfMemoryError):
        return 0
    return 1 if isinstance(error, StepInterruptedError) else 2
