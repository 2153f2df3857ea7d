"""Proves that a training loop keeps the weights that merges give it.

A few values of a few tensors are sampled around each step and each merge. They stay on the device until
the next upload, so no step waits. Three things count as undoing a merge:

- Between two steps, the weights return to a state from before the merge: `load_state_dict`, master weights,
  or a moving average that is copied into the model.
- Right after joining, the loop loads weights that are further from the run's than a round's progress.
- After each of two merges in a row, the optimizer's step continues from the weights before the merge.

Clipping, pruning, normalization and weight decay also change weights between steps, and are allowed.
"""

from __future__ import annotations

import warnings
from collections import deque
from collections.abc import Mapping
from typing import Literal

import numpy as np
import torch

from heliotrope.errors import HelioError
from heliotrope.torch.parameters import listed
from heliotrope.torch.stored import stored

# When a sample is taken: before and after an optimizer step, and before and after the exchange's calls.
Moment = Literal["stepping", "stepped", "polling", "polled"]

_TENSORS = 8
_VALUES = 64
# Fewer values agree by chance.
_MIN_VALUES = 8
_MAX_UNREAD = 1024
# States per tensor: with their values, and as hashes.
_MAX_STATES = 512
_MAX_HASHES = 2**14
# A checkpoint of the current round is at most this many times as far from the run as the next round moves.
_MAX_ROUNDS = 2


class KeptMerges:
    def __init__(self, trained: Mapping[str, torch.Tensor], *, is_transparent: bool) -> None:
        """:param is_transparent: whether the optimizers' steps are known to start from the current weights"""
        sizes = {name: stored(tensor).local().numel() for name, tensor in trained.items()}
        held = [name for name, size in sizes.items() if size > 0]
        names = [name for name in held if trained[name].requires_grad and sizes[name] >= _MIN_VALUES] or held
        chosen = dict.fromkeys(names[at * len(names) // _TENSORS] for at in range(_TENSORS) if names)
        self._tracks = {name: _Track(trained[name], is_transparent) for name in chosen}
        self._moments: list[Moment] = []
        self._is_stepping = False

    def sample(self, moment: Moment) -> None:
        # With several optimizers, a step begins with the first.
        if moment == "stepping" and self._is_stepping:
            return
        if moment in ("stepping", "stepped"):
            self._is_stepping = moment == "stepping"
        self._moments.append(moment)
        for track in self._tracks.values():
            track.sample()
        if len(self._moments) >= _MAX_UNREAD:
            self._read()

    def require_kept(self, round_steps: int, *, accepts_any_start: bool = False) -> None:
        """:param accepts_any_start: whether the run has no merge yet, and only averages the islands' weights
        :raises HelioError: HELIO-2003, naming the tensors and the likely cause
        """
        self._read()
        tracks = self._tracks

        def most(names: list[str]) -> list[str]:
            return names if 2 * len(names) > len(tracks) else []

        names = [name for name, track in tracks.items() if track.was_restored]
        if names := names or most([name for name, track in tracks.items() if track.was_pulled_back]):
            raise HelioError(
                "HELIO-2003",
                f"The loop undid a merge: outside the optimizer's step, it reset {listed(names)} to values "
                "from before the merge. No update was sent.",
                "Do not copy master weights, a moving average or a saved state into the model while it "
                "trains in a run. Let the optimizer train the model's own float32 parameters.",
            )
        if names := most([name for name, track in tracks.items() if track.was_replaced]):
            what = f"The loop replaced the run's weights of {listed(names)} after joining."
            remedy = "Initialize the model and load checkpoints before the `with` block."
            far = most([name for name in names if not tracks[name].started_near(round_steps)])
            if far and not accepts_any_start:
                raise HelioError("HELIO-2003", f"{what} No update was sent.", remedy)
            warnings.warn(f"{what} The difference counts as this island's progress. {remedy}", stacklevel=1)
            for track in tracks.values():
                track.was_replaced = False
        if names := most([name for name, track in tracks.items() if track.undoing_steps >= 2]):
            raise HelioError(
                "HELIO-2003",
                f"The optimizer undoes merges: its steps continue from earlier values of {listed(names)}, "
                "as with master weights. No update was sent.",
                "Use an optimizer that updates the model's own float32 parameters, or DeepSpeed's ZeRO.",
            )

    def _read(self) -> None:
        moments, self._moments = self._moments, []
        for track in self._tracks.values():
            track.read(moments)


class _Track:
    """The sampled values of one tensor over time."""

    def __init__(self, tensor: torch.Tensor, is_transparent: bool) -> None:
        self._stored = stored(tensor)
        self._is_transparent = is_transparent
        local = self._stored.local()
        self._form = local.shape, local.dtype, local.device
        indices = np.random.default_rng(0).choice(local.numel(), min(_VALUES, local.numel()), replace=False)
        self._indices = torch.from_numpy(np.sort(indices)).to(local.device)
        self._latest = local.take(self._indices)
        self._unread: list[torch.Tensor] = []
        # The state after the last step or merge, and that at the start of the current poll.
        self._state = self._polling = self._latest.cpu().numpy()
        self._merges = 0
        # The changes made by the last merge and by the last step.
        self._jump = self._step = np.zeros_like(self._state)
        self._is_after_merge = False
        self._before_merge: deque[np.ndarray] = deque(maxlen=_MAX_STATES)
        self._since_merge: deque[np.ndarray] = deque(maxlen=_MAX_STATES)
        # For each state's hash, the number of merges when it was last seen.
        self._seen: dict[int, int] = {}
        self._steps_begun = 0
        # The loop's change before its first step, the result, and how far training has moved from that.
        self._first_change = 0.0
        self._start = self._state
        self._reach = 0.0
        self._pulled_back_at: int | None = None
        self.was_restored = False
        self.was_replaced = False
        self.undoing_steps = 0

    @property
    def was_pulled_back(self) -> bool:
        return self._pulled_back_at is not None and self._merges - self._pulled_back_at <= 1

    def started_near(self, round_steps: int) -> bool:
        # A fragment's first upload may come before the end of a round.
        return self._first_change <= _MAX_ROUNDS * self._reach * max(1, round_steps / self._steps_begun)

    def sample(self) -> None:
        local = self._stored.local()
        # A tensor that was moved is followed. One that was cast or partitioned is refused elsewhere.
        if local.device != self._form[2] and (local.shape, local.dtype) == self._form[:2]:
            self._form, self._indices = (*self._form[:2], local.device), self._indices.to(local.device)
            self._unread = [each.to(local.device) for each in self._unread]
        if (local.shape, local.dtype, local.device) == self._form:
            self._latest = local.take(self._indices)
        self._unread.append(self._latest)

    def read(self, moments: list[Moment]) -> None:
        if not moments:
            return
        rows, self._unread = torch.stack(self._unread).cpu().numpy(), []
        # The host reports a model that diverges.
        with np.errstate(all="ignore"):
            for moment, row in zip(moments, rows, strict=True):
                if moment == "polling":
                    self._polling = row
                elif moment == "polled":
                    self._polled(row)
                elif moment == "stepping":
                    self._stepping(row)
                else:
                    self._stepped(row)

    def _polled(self, row: np.ndarray) -> None:
        if not self._seen:
            self._note(self._polling)
        if row.tobytes() == self._polling.tobytes():
            return
        self._note(self._polling)
        self._merges += 1
        self._jump, self._is_after_merge = row - self._polling, True
        self._before_merge += self._since_merge
        self._since_merge.clear()
        self._note(row)

    def _stepping(self, row: np.ndarray) -> None:
        self._steps_begun += 1
        is_changed = row.tobytes() != self._state.tobytes()
        if self._steps_begun == 2:
            # A loop that updates weights by hand changes them as much before every step.
            self.was_replaced = self._first_change > 10 * _norm(row - self._state)
        if not is_changed:
            return
        if self._seen.get(hash(row.tobytes()), self._merges) < self._merges:
            # Clipping repeats states too, but with few distinct values.
            self.was_restored |= len(np.unique(np.abs(row[row != 0]))) >= 3
        if _is_rewritten(self._state, row):
            if self._steps_begun == 1:
                self._first_change, self._start = _norm(row - self._state), row
            if self._before_merge and self._step.any():
                earlier, later = (_distance(row, each) for each in (self._before_merge, self._since_merge))
                if earlier < min(later / 3, _norm(self._jump) / 2):
                    self._pulled_back_at = self._merges
        self._note(row)

    def _stepped(self, row: np.ndarray) -> None:
        step = row - self._state
        if self._first_change > 0:
            self._reach = max(self._reach, _norm(row - self._start))
        if self._is_after_merge and not self._is_transparent and len(row) >= _MIN_VALUES:
            # The step resembles the previous one either as it is, or after undoing the merge.
            is_undoing = _norm(step + self._jump - self._step) < _norm(step - self._step) / 2
            self.undoing_steps = self.undoing_steps + 1 if is_undoing else 0
            if is_undoing:
                step = step + self._jump
        self._step, self._is_after_merge = step, False
        self._note(row)

    def _note(self, row: np.ndarray) -> None:
        self._state = row
        self._since_merge.append(row)
        if len(self._seen) >= _MAX_HASHES:
            # Every second state remains, so that old ones thin out.
            self._seen = dict(list(self._seen.items())[::2])
        self._seen[hash(row.tobytes())] = self._merges


def _is_rewritten(before: np.ndarray, after: np.ndarray) -> bool:
    """Whether nearly all values changed, other than by clipping, masking or scaling."""
    change = after - before
    return bool(
        np.count_nonzero(change) >= 0.9 * len(after)
        and len(np.unique(np.abs(after))) >= max(_MIN_VALUES, 0.9 * len(after))
        and not _is_scaled(before, after)
    )


def _is_scaled(before: np.ndarray, after: np.ndarray) -> bool:
    """Scaling, also of each row by its own factor, keeps all signs and changes values in proportion."""
    change = after - before
    return bool((np.sign(before) == np.sign(after)).all()) and abs(float(change @ before)) >= 0.7 * _norm(
        change
    ) * _norm(before)


def _distance(row: np.ndarray, states: deque[np.ndarray]) -> float:
    return float(np.linalg.norm(np.stack(states) - row, axis=1).min())


def _norm(values: np.ndarray) -> float:
    return float(np.linalg.norm(values))
