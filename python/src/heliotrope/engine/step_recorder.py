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
from heliotrope.builtin.ranks import Ranks
from heliotrope.engine.tensors import HeldRanges, flat
from heliotrope.floats import Floats
from heliotrope.frames import Header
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
        names = self.names = recording["names"]
        tensors = [flat(parameters[name]) for name in names]
        self._device = tensors[0].device
        self._groups = _grouped(tensors)
        self.elements = sum(len(tensor) for tensor in tensors)
        self._weight_indices = np.array(recording["weightIndices"])
        moved = _reordered(np.array(recording["gradientIndices"], np.int64), names, parameters)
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
        sums, weights, digests = self._samples()
        with np.errstate(invalid="ignore"):
            gradients = np.diff(sums, axis=0, prepend=np.float32(0)) / np.float32(self._loss_scale)
        base = ("nf4" if plan.four_bit else "int8") if plan.quantized else "none"
        header = {
            "numerics": {"engine": "pytorch", "precision": plan.precision, "base": base},
            "hash": hashlib.sha256(digests).hexdigest(),
            "rows": self._rows,
        }
        return header, weights.tobytes() + gradients.tobytes()

    def _samples(self) -> tuple[Floats, Floats, bytes]:
        """The gradient sample after each micro-batch, the weight sample, and the digests of the weights."""
        digests = b"".join(digest.result() for digest in self._copy.result())
        return torch.stack(self._sums).cpu().numpy(), self._weights.numpy()[self._weight_indices], digests

    def _copy_weights(self) -> list[Future[bytes]]:
        begin = 0
        for group in self._groups:
            target = self._weights[begin : begin + sum(len(tensor) for tensor in group)]
            if self._device.type == "cpu":
                # NumPy copies in this thread, and leaves PyTorch's threads to the step.
                np.concatenate([tensor.numpy() for tensor in group], out=target.numpy())
            else:
                target.copy_(group[0] if len(group) == 1 else torch.cat(group))
            begin += len(target)
        return self._hash_weights()

    def _hash_weights(self) -> list[Future[bytes]]:
        """Returns the digests of the pieces of the content hash (`protocol/hashes.py`)."""
        data = self._weights.numpy().data.cast("B")
        span = PIECE_BYTES * -(-len(data) // (PIECE_BYTES * _HASH_THREADS))
        return [self._threads.submit(_digests_of, data[at : at + span]) for at in range(0, len(data), span)]


class ShardedStepRecorder(StepRecorder):
    """Each rank records its shard. After the step, the ranks join the samples and hash the weights.

    :param shards: this rank's, in the order of its flat gradient
    :param held: this rank's ranges of the recorded tensors
    """

    def __init__(
        self, recording: Mapping[str, Any], shards: Mapping[str, Tensor], held: HeldRanges, ranks: Ranks
    ) -> None:
        self._held, self._ranks, self._sample_size = held, ranks, len(recording["gradientIndices"])
        self._places, stored = held.locate(np.array(recording["gradientIndices"]))
        super().__init__({**recording, "gradientIndices": stored}, shards)

    def _hash_weights(self) -> list[Future[bytes]]:
        return []

    def _samples(self) -> tuple[Floats, Floats, bytes]:
        held, own = self._held, self._weights.numpy()
        sums = np.zeros((len(self._sums), self._sample_size), np.float32)
        sums[:, self._places] = torch.stack(self._sums).cpu().numpy()
        weights = np.zeros(len(self._weight_indices), np.float32)
        places, stored = held.locate(self._weight_indices)
        weights[places] = own[stored]
        digests, step = b"", PIECE_BYTES // 4 * max(1, 4 * _GROUP_ELEMENTS // PIECE_BYTES)
        for begin in range(0, held.length, step):
            part = np.zeros(min(step, held.length - begin), np.float32)
            for at, count in held.spans(begin, begin + len(part)):
                part[at : at + count] = own[held.stored(begin + at, begin + at + count)]
            digests += _digests_of(self._joined(part).data.cast("B"))
        return self._joined(sums), self._joined(weights), digests

    def _joined(self, values: Floats) -> Floats:
        """Each value is zero on all ranks but one. A sum of integers keeps every bit of it."""
        bits = torch.from_numpy(values).view(torch.int32).to(self._device)
        self._ranks.add_up(bits)
        return bits.view(torch.float32).cpu().numpy()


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
