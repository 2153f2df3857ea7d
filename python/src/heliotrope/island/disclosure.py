"""Decides what leaves a site besides its updates, tells the owner, and charges uploads to the ledger."""

from __future__ import annotations

import math
import os
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path

from heliotrope.errors import HelioError
from heliotrope.island.calls import Options
from heliotrope.island.naming import home_folder
from heliotrope.island.secure_aggregation import site_noise_of
from heliotrope.island.state import Message
from heliotrope.privacy.accountant import NoisySteps, epsilon_text
from heliotrope.privacy.data_sets import UNNAMED
from heliotrope.privacy.fixed_point import SiteNoise
from heliotrope.privacy.ledger import PrivacyLedger
from heliotrope.privacy.ledger_file import earlier_epsilon_in

# The δ at which the total is shown if the run has none.
_DELTA = 1e-5
_FEDERATED = ("fedavg", "fedavgm", "fedadam", "fedyogi", "fedprox", "scaffold")


class Disclosure:
    def __init__(self, options: Options, key: str, say: Callable[[str], None]) -> None:
        self._options = options
        self._key = key
        self._say = say
        self._ledger: PrivacyLedger | None = None
        self._noise: SiteNoise | None = None
        self._is_welcomed = False
        self._has_named_weights = False
        # DP-SGD steps that the ledger has, by noise multiplier and sampling rate.
        self._recorded: Counter[tuple[float, float]] = Counter()

    @property
    def is_noisy(self) -> bool:
        """Whether updates are differentially private. Training losses and data sizes are then withheld."""
        return self._noise is not None or self._options.adds_noise

    @property
    def is_capped(self) -> bool:
        """Whether the owner caps ε. Validation scores, which have no noise, are then withheld too."""
        return self._ledger is not None and bool(self._ledger.caps)

    @property
    def other_key_rounds(self) -> int:
        """The rounds of site-level DP in this run that the site's data were in under other keys."""
        return 0 if self._ledger is None else sum(each["key"] != self._key for each in self._ledger.rounds)

    def is_protected(self, is_secure: bool) -> bool:
        """Whether the run or the site protects updates. Call it before initial weights, which have no
        protection, are uploaded. Raises HELIO-4011 if the run must mask and does not.
        """
        self._require_masks(is_secure)
        # A run that waits for its model has not sent a challenge, so its ledger is not open yet.
        ledger = self._ledger or self._own_ledger("")
        return is_secure or self._options.adds_noise or (ledger is not None and bool(ledger.caps))

    def challenged(self, run: str, is_secure: bool) -> None:
        """Check the run before anything is sent to it. Raises HELIO-4011 if it must mask and does not."""
        self._require_masks(is_secure)
        self._ledger = self._ledger or self._own_ledger(run)
        if self._ledger is None and is_secure:
            # The data are the host's. Only this run's budget applies.
            self._ledger = PrivacyLedger((), run, self._key, UNNAMED)

    def _require_masks(self, is_secure: bool) -> None:
        if self._options.requires_masking and not is_secure:
            raise HelioError(
                "HELIO-4011",
                "This island requires secure aggregation, but the run does not use it.",
                "Nothing was sent. Ask the host to set outer.secureAggregation.",
            )

    def _own_ledger(self, run: str) -> PrivacyLedger | None:
        data, state = self._options.data, self._options.state
        if data is None:
            return None
        return PrivacyLedger(_ledger_folders(state), run, self._key, data, earlier_epsilon_in(state))

    def welcomed(self, welcome: Message) -> None:
        """Refuse a run that this site's privacy rules out, and name what is not protected."""
        outer = welcome["job"]["outer"]
        is_masked = "secureAggregation" in outer
        self.challenged(welcome["run"], is_masked)
        self._noise = site_noise_of(outer)
        if not (is_masked or self.is_noisy or self._options.allows_unmasked) and self._is_site(
            welcome["job"]
        ):
            consent = "pass allow_unmasked=True" if self._options.describes else "add --allow-unmasked"
            raise HelioError(
                "HELIO-4011",
                "The run does not mask updates, so its host could partly reconstruct this site's records. "
                "No update was sent.",
                f"To agree, {consent}. Or ask the host for secure aggregation, which needs three sites.",
            )
        if self._ledger is not None and not self._is_welcomed:
            merges = math.ceil(welcome["job"]["stop"]["steps"] / outer["innerSteps"])
            self._ledger.admit(self._noise, merges, self._options.adds_noise)
        tensors = welcome["manifest"]["tensors"]
        variance = next((each["name"] for each in tensors if each.get("statistic") == "variance"), None)
        if self._noise is not None and variance is not None:
            raise HelioError(
                "HELIO-4006",
                f"outer.differentialPrivacy would add noise to {variance}, and could make it negative.",
                "In a new run, use GroupNorm, or join with local_statistics=True.",
            )
        if (is_masked or self.is_noisy) and not self._is_welcomed:
            self._say(self._notice(is_masked))
        self._is_welcomed = True

    def _is_site(self, job: Message) -> bool:
        """Every run of own loops counts as private, so only its strategy or named data show a federation."""
        data = self._options.data
        if data is None or not job["data"].get("private"):
            return False
        return data != UNNAMED or job["outer"].get("strategy") in _FEDERATED

    def reported_examples(self, outer: Message, examples: int | None) -> int | None:
        """The number of training examples for the host, if the run weights sites by it."""
        if not outer.get("weightByExamples"):
            return None
        # The number is outside a privacy budget, so it stays here whatever the coordinator asks for.
        reported = None if self.is_noisy else examples
        if reported is None and not self._has_named_weights:
            used = (
                "all sites count by the batches that they train on"
                if "secureAggregation" in outer
                else "it counts as the median site, or by its batches if no site reports a size"
            )
            why = "the size is outside the privacy budget" if self.is_noisy else "the size is unknown"
            can_name = self._options.describes and not self.is_noisy
            fix = ": pass examples=len(dataset) to join()" if can_name else ""
            self._say(f"the run weights sites by their examples; here {why}, so {used}{fix}")
        self._has_named_weights = True
        return reported

    def release(self, round: int, history: Sequence[NoisySteps] | None) -> None:
        """Record an upload in the ledger. `history` is every DP-SGD step of this process, if it has any."""
        if self._ledger is None:
            return
        total: Counter[tuple[float, float]] = Counter()
        for each in history or ():
            total[each.noise, each.rate] += each.steps
        new = [NoisySteps(*kind, steps) for kind, steps in (total - self._recorded).items()]
        self._ledger.release(round, self._noise, None if history is None else new)
        self._recorded = total

    @property
    def summary(self) -> list[str]:
        """Final log lines: the ε that the ledger holds."""
        ledger, rule = self._ledger, self._noise
        if ledger is None or not self.is_noisy:
            return []
        delta = _DELTA if rule is None else rule.delta
        lines = []
        if rule is not None:
            spent = epsilon_text(ledger.site_epsilon(delta))
            lines.append(f"site-level ε {spent} of {rule.epsilon:g}, after {len(ledger.rounds)} uploads")
        if self._options.data is not None:
            total = f"at most ε {epsilon_text(ledger.epsilon_per_example(delta))} per example at δ {delta:g}"
            data = "unnamed data" if self._options.data == UNNAMED else "this data"
            lines.append(f"privacy ledger: {total}, over all runs with noise on {data}")
        return lines

    def _notice(self, is_masked: bool) -> str:
        seen = ["step and example counts", "timing"]
        if not self.is_noisy:
            seen.append("training losses")
        if self._options.evaluates and not self.is_capped:
            seen.append("validation losses")
        how = " and ".join(["masked"] * is_masked + ["differentially private"] * self.is_noisy)
        return f"updates are {how}; the host sees without that protection: {', '.join(seen)}"


def _ledger_folders(state: Path) -> list[Path]:
    """The user's ledger, and a copy in the state folder, which may be a container's only lasting volume."""
    home = home_folder() / "privacy"
    nearest = next(folder for folder in (home, *home.absolute().parents) if os.path.exists(folder))
    # An existing ledger may hold a cap, so it is never skipped.
    is_usable = nearest == home or os.access(nearest, os.W_OK)
    return [home, state / "privacy"] if is_usable else [state / "privacy"]
