"""A site's privacy ledger: records each release before it happens, and refuses those beyond a budget.

Mirrors `src/island/node/ledger/privacy-ledger.ts`.
`src/exchange/privacy/ledger/entries.ts` defines the entries, and `src/island/node/ledger/ledger-file.ts`
the files.
"""

from __future__ import annotations

import time
import uuid
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import cast

from heliotrope.errors import HelioError
from heliotrope.privacy.accountant import NoisySteps, epsilon_of, epsilon_of_rounds, epsilon_text
from heliotrope.privacy.data_sets import UNNAMED, DataSet, is_same_data
from heliotrope.privacy.fixed_point import SiteNoise
from heliotrope.privacy.ledger_file import Entry, LedgerFile

# Absorbs rounding differences between two computations of the same ε.
_ROUNDING = 1 + 1e-9
_SEE_CAP = "The site sees its total and changes its cap with: heliotrope site budget"


class PrivacyLedger:
    """The ledger of one data set in one run. Methods raise HELIO-4012 for what a budget forbids.

    The host receives those errors, so they omit the site's total, which would reveal its other runs.

    :param folders: each gets every new entry, and their union is read; with none, entries stay in memory
    :param earlier_epsilon: spent on queries before version 0.4.0
    :raises HelioError: HELIO-3001 if the ledger is damaged, HELIO-3002 to 3004 on a file system error
    """

    def __init__(
        self, folders: Sequence[Path], run: str, key: str, data: DataSet, earlier_epsilon: float = 0.0
    ) -> None:
        # All processes lock in the same order, and each folder once.
        self._files = [LedgerFile(Path(each)) for each in sorted({str(each.resolve()) for each in folders})]
        self._data = data
        self._own = {"run": run, "key": key, "data": data["id"]}
        self._earlier_epsilon = earlier_epsilon
        self._entries: dict[str, Entry] = {}
        # The ids of the data sets that count as this one.
        self._same = {data["id"]}
        with self._locked():
            if data == UNNAMED and any(cap["data"] is not None for cap in self._all_caps()):
                raise HelioError(
                    "HELIO-1006",
                    "This site has a privacy cap on a data set, but the loop does not name its data.",
                    "Pass data= to join(), with the file or folder that the loop trains on.",
                )

    @property
    def caps(self) -> list[Entry]:
        """The owner's caps on this data, as of the last read or release."""
        return [cap for cap in self._all_caps() if cap["data"] is None or cap["data"] in self._same]

    @property
    def rounds(self) -> list[Entry]:
        """The uploads with site-level noise in this run, under this key or from this data."""
        own = self._own
        return [
            entry
            for entry in self._entries.values()
            if entry["kind"] == "round"
            and entry["run"] == own["run"]
            and (entry["key"] == own["key"] or entry["data"] in self._same)
        ]

    def site_epsilon(self, delta: float, further: Sequence[Entry] = ()) -> float:
        """ε of the whole data set in this run."""
        precision = sum(entry["noise"] ** -2 for entry in (*self.rounds, *further))
        return epsilon_of_rounds(precision**-0.5, delta, 1) if precision else 0.0

    def epsilon_per_example(self, delta: float, further: Sequence[Entry] = ()) -> float:
        """An upper bound on ε of one example over all runs with noise on this data."""
        own = (entry for entry in self._entries.values() if entry.get("data") in self._same)
        return epsilon_of(_mechanisms([*own, *further]), delta) + self._earlier_epsilon

    def admit(self, site_noise: SiteNoise | None, rounds: int, has_step_noise: bool) -> None:
        """Refuse a run of `rounds` merges that a cap rules out. DP-SGD is checked at each release instead."""
        with self._locked():
            if has_step_noise:
                return
            if site_noise is None:
                return self._require_caps([{"kind": "plain"}])
            if self.caps:
                remaining = max(0, _fitting_rounds(site_noise, rounds) - len(self.rounds))
                self._require_caps([{"kind": "round", "noise": site_noise.noise}] * remaining)

    def release(self, round: int, site_noise: SiteNoise | None, steps: Sequence[NoisySteps] | None) -> None:
        """Record an upload. If this raises, nothing may be sent.

        :param steps: the DP-SGD steps since the last release; None if the loop adds no noise
        """
        new: list[Entry] = [{"kind": "steps", **each._asdict(), **self._own} for each in steps or ()]
        with self._locked():
            if site_noise is not None:
                entry = {"kind": "round", "round": round, "noise": site_noise.noise, **self._own}
                # The committee opens each round of a key at most once, so uploading it again costs nothing.
                if not self._has(entry):
                    self._require_run_budget(site_noise, entry)
                    new.append({**entry, "hasStepNoise": steps is not None})
            elif steps is None:
                self._require_caps([plain := {"kind": "plain", **self._own}])
                new += [] if self._has(plain) else [plain]
            if new:
                self._require_caps(new)
                self._append(new)

    @contextmanager
    def _locked(self) -> Iterator[None]:
        """Read the latest entries, and exclude other processes until the block ends."""
        with ExitStack() as locks:
            for file in self._files:
                for entry in locks.enter_context(file.locked()):
                    self._entries.setdefault(entry["id"], entry)
                    if entry["kind"] == "data" and is_same_data(self._data, cast(DataSet, entry)):
                        self._same.add(entry["id"])
            yield

    def _append(self, entries: Sequence[Entry]) -> None:
        at_s = time.time()
        stamped = [{**entry, "id": str(uuid.uuid4()), "atS": at_s} for entry in entries]
        for file in self._files:
            declared = (
                [] if self._data["id"] in file.data_ids else [{"kind": "data", **self._data, "atS": at_s}]
            )
            file.append([*declared, *stamped])
        self._entries |= {entry["id"]: entry for entry in stamped}

    def _has(self, fields: Entry) -> bool:
        return any(fields.items() <= entry.items() for entry in self._entries.values())

    def _all_caps(self) -> list[Entry]:
        caps = sorted((e for e in self._entries.values() if e["kind"] == "cap"), key=lambda cap: cap["atS"])
        return [cap for cap in {cap["data"]: cap for cap in caps}.values() if cap["epsilon"] is not None]

    def _require_run_budget(self, rule: SiteNoise, entry: Entry) -> None:
        if self.site_epsilon(rule.delta, [entry]) > rule.epsilon * _ROUNDING:
            raise HelioError(
                "HELIO-4012",
                f"Update {len(self.rounds) + 1} would exceed the run's privacy budget of ε {rule.epsilon:g}, "
                "which counts every process that joined it with this site's data.",
                "Join a run once with each data set, and name it with data=. To see what was spent: "
                "heliotrope site budget",
            )

    def _require_caps(self, further: Sequence[Entry]) -> None:
        for cap in self.caps:
            if any(entry["kind"] == "plain" for entry in further):
                raise HelioError(
                    "HELIO-4012",
                    "The run adds no noise, but this site has a privacy cap and trains only with "
                    "differential privacy.",
                    "Train with Opacus and pass privacy_engine=, or ask the host for "
                    f"outer.differentialPrivacy. {_SEE_CAP}",
                )
            if self.epsilon_per_example(cap["delta"], further) > cap["epsilon"] * _ROUNDING:
                cost = epsilon_text(epsilon_of(_mechanisms(further), cap["delta"]))
                raise HelioError(
                    "HELIO-4012",
                    f"Further updates cost ε {cost} per row at δ {cap['delta']:g}, which would take "
                    f"this site's total above its cap of ε {cap['epsilon']:g}.",
                    f"They were not sent. Use more noise, or fewer steps. {_SEE_CAP}",
                )


def _mechanisms(entries: Sequence[Entry]) -> Iterator[NoisySteps]:
    for entry in entries:
        if entry["kind"] in ("steps", "answer"):
            yield NoisySteps(entry["noise"], entry.get("rate", 1.0), entry["steps"])
        elif entry["kind"] == "round" and not entry.get("hasStepNoise"):
            # One example can move a clipped update by twice the clipping norm.
            yield NoisySteps(entry["noise"] / 2, 1.0, 1)


def _fitting_rounds(rule: SiteNoise, rounds: int) -> int:
    """The most of a run's rounds that its budget allows one site."""

    def spent(count: int) -> float:
        return epsilon_of_rounds(rule.noise, rule.delta, count)

    return bisect_right(range(1, rounds + 1), rule.epsilon, key=spent)
