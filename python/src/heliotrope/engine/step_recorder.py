"""Records each step for verification, as `src/ml/training/step-record.ts` describes.

The weights do not change during the forward and backward passes, so threads copy and hash them meanwhile.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import numpy as np
import torch
from torch import Tensor

from heliotrope.builtin.plan import Plan
from heliotrope.engine.channel import Header
from heliotrope.engine.tensors import flat
from heliotrope.protocol.hashes import PIECE_BYTES

# Small tensors are joined up to this size, so that a copy needs few calls and little device memory.
_GROUP_ELEMENTS = 2**22
_HASH_THREADS = min(4, os.cpu_count() or 1)


class StepRecorder:
    """A `StepObserver` of a learner.

    :param recording: the tensors' order, and the sampled indices
    :param parameters: the learner's, in the order of its flat gradient
    """

    def __init__(self, recording: Mapping[str, Any], parameters: Mapping[str, Tensor]) -> None:
        names = recording["names"]
        tensors = [flat(parameters[name]) for name in names]
        self._device = tensors[0].device
        self._groups = _grouped(tensors)
        self.elements = sum(len(tensor) for tensor in tensors)
        self._weight_indices = np.array(recording["weightIndices"])
        moved = _reordered(np.array(recording["gradientIndices"]), names, parameters)
        self._gradient_indices = torch.from_numpy(moved).to(self._device)
        self._threads = ThreadPoolExecutor(_HASH_THREADS)
        self._weights = torch.empty(0)
        self._copy: Future[list[Future[bytes]]] = Future()
        self._rows: list[list[int]] = []
        self._sums: list[Tensor] = []
        self._loss_scale = 1.0

    def begin(self, weights: Tensor) -> None:
        """Start to copy the weights into `weights`, an array of `elements` in RAM."""
        self._weights = weights
        self.start_passes()
        self._copy = self._threads.submit(self._copy_weights)
        if self._device.type == "mps":
            # Apple's backend is not thread-safe.
            self.await_copy()

    def await_copy(self) -> None:
        self._copy.result()

    def start_passes(self) -> None:
        self._rows, self._sums = [], []

    def after_micro_batch(self, rows: Sequence[int], gradients: Tensor) -> None:
        self._rows.append([int(row) for row in rows])
        self._sums.append(gradients.index_select(0, self._gradient_indices))

    def before_update(self, gradients: Tensor, loss_scale: float) -> None:
        if not self._rows:
            self.after_micro_batch([], gradients)
        self._loss_scale = loss_scale
        self.await_copy()

    def finish(self, plan: Plan) -> tuple[Header, bytes]:
        """The step's record: a header, and the weight sample followed by each micro-batch's gradient."""
        sums = torch.stack(self._sums).cpu().numpy()
        with np.errstate(invalid="ignore"):
            gradients = np.diff(sums, axis=0, prepend=np.float32(0)) / np.float32(self._loss_scale)
        digests = b"".join(digest.result() for digest in self._copy.result())
        base = ("nf4" if plan.four_bit else "int8") if plan.quantized else "none"
        header = {
            "numerics": {"engine": "pytorch", "precision": plan.precision, "base": base},
            "hash": hashlib.sha256(digests).hexdigest(),
            "rows": self._rows,
        }
        return header, self._weights.numpy()[self._weight_indices].tobytes() + gradients.tobytes()

    def _copy_weights(self) -> list[Future[bytes]]:
        """Returns the digests of the pieces of the content hash (`protocol/hashes.py`)."""
        begin = 0
        for group in self._groups:
            target = self._weights[begin : begin + sum(len(tensor) for tensor in group)]
            if self._device.type == "cpu":
                # NumPy copies in this thread, and leaves PyTorch's threads to the step.
                np.concatenate([tensor.numpy() for tensor in group], out=target.numpy())
            else:
                target.copy_(group[0] if len(group) == 1 else torch.cat(group))
            begin += len(target)
        data = self._weights.numpy().data.cast("B")
        span = PIECE_BYTES * -(-len(data) // (PIECE_BYTES * _HASH_THREADS))
        return [self._threads.submit(_digests_of, data[at : at + span]) for at in range(0, len(data), span)]


def _digests_of(data: memoryview) -> bytes:
    pieces = (data[at : at + PIECE_BYTES] for at in range(0, len(data), PIECE_BYTES))
    return b"".join(hashlib.sha256(piece).digest() for piece in pieces)


def _grouped(tensors: Sequence[Tensor]) -> list[list[Tensor]]:
    groups: list[list[Tensor]] = []
    free = 0
    for tensor in tensors:
        if not groups or len(tensor) > free:
            groups.append([])
            free = _GROUP_ELEMENTS
        groups[-1].append(tensor)
        free -= len(tensor)
    return groups


def _reordered(
    indices: np.ndarray[Any, Any], names: Sequence[str], tensors: Mapping[str, Tensor]
) -> np.ndarray[Any, Any]:
    """Convert indices into the tensors in the order of `names` to indices in the order of `tensors`."""
    own_starts = dict(zip(tensors, np.cumsum([0, *(t.numel() for t in tensors.values())]), strict=False))
    starts = np.cumsum([0, *(tensors[name].numel() for name in names)])
    shifts = np.array([own_starts[name] for name in names]) - starts[:-1]
    moved: np.ndarray[Any, Any] = indices + shifts[np.searchsorted(starts, indices, side="right") - 1]
    return moved
