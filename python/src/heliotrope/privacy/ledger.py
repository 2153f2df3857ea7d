"""A site's privacy ledger: records each release before it happens, and refuses those beyond a budget."""

from __future__ import annotations

import os
import time
import uuid
from collections.abc import Sequence
from contextlib import ExitStack
from hashlib import sha256
from pathlib import Path

from heliotrope.errors import HelioError
from heliotrope.privacy.accountant import NoisySteps, epsilon_of, epsilon_of_rounds
from heliotrope.privacy.fixed_point import SiteNoise
from heliotrope.privacy.ledger_file import Entry, locked_ledger


class PrivacyLedger:
    """The ledger of one data set in one run.

    :param folders: each gets every new entry, and their union is read
    :param paths: the data's files or folders; without any, the island's key identifies the data
    """

    def __init__(self, folders: Sequence[Path], run: str, key: str, paths: Sequence[Path]) -> None:
        self._folders = list(dict.fromkeys(folder.resolve() for folder in folders))
        self._paths = sorted(os.path.realpath(path) for path in paths)
        digest = sha256(os.fsencode("\n".join(self._paths))).hexdigest()
        self._own = {"run": run, "key": key, "data": f"paths:{digest}" if paths else f"key:{key}"}
        self._entries: list[Entry] = []

    def read(self) -> None:
        self._commit([], None)

    @property
    def caps(self) -> list[Entry]:
        """The owner's caps on this data, as of the last read or release."""
        same = self._same_data()
        last = {entry["data"]: entry for entry in self._entries if entry["kind"] == "cap"}
        return [cap for data, cap in last.items() if cap["epsilon"] is not None and data in {None, *same}]

    @property
    def rounds(self) -> int:
        """The uploads with site-level noise in this run, under this key or from this data."""
        same, own = self._same_data(), self._own
        return sum(
            entry["kind"] == "round"
            and entry["run"] == own["run"]
            and (entry["key"] == own["key"] or entry["data"] in same)
            for entry in self._entries
        )

    def epsilon_per_example(self, delta: float) -> float:
        """ε of one example over all runs on this data, not counting releases without noise."""
        same, done = self._same_data(), []
        for entry in self._entries:
            if entry["kind"] in ("steps", "answer") and entry["data"] in same:
                done.append(NoisySteps(entry["noise"], entry.get("rate", 1.0), entry["steps"]))
            elif entry["kind"] == "round" and entry["data"] in same and not entry.get("hasStepNoise"):
                # One example can move a clipped update by twice the clipping norm.
                done.append(NoisySteps(entry["noise"] / 2, 1.0, 1))
        return epsilon_of(done, delta)

    def release(self, round: int, site_noise: SiteNoise | None, steps: Sequence[NoisySteps] | None) -> None:
        """Record an upload. Nothing is recorded, and nothing may be sent, if this raises.

        :param steps: the DP-SGD steps since the last release; None if the loop adds no noise
        :raises HelioError: HELIO-4011 if the upload would exceed the run's budget or the owner's cap
        """
        new: list[Entry] = [{"kind": "steps", **each._asdict()} for each in steps or ()]
        if site_noise is not None:
            with_steps = {} if steps is None else {"hasStepNoise": True}
            new.append({"kind": "round", "round": round, "noise": site_noise.noise, **with_steps})
        elif steps is None:
            new.append({"kind": "plain"})
        self._commit([{**entry, **self._own} for entry in new], site_noise)

    def require_no_cap(self) -> None:
        """Raise HELIO-4011 if a cap forbids releases without noise."""
        if caps := self.caps:
            raise HelioError(
                "HELIO-4011",
                f"This site caps ε at {caps[0]['epsilon']:g}, but the run has no differential privacy.",
                "Ask the host for outer.differentialPrivacy, or train with Opacus and pass privacy_engine=.",
            )

    def _commit(self, wanted: Sequence[Entry], site_noise: SiteNoise | None) -> None:
        with ExitStack() as locks:
            files = [locks.enter_context(locked_ledger(folder)) for folder in self._folders]
            known = list({entry["id"]: entry for file in files for entry in file.entries}.values())
            at_s = int(time.time())
            new = [{"id": uuid.uuid4().hex, "atS": at_s, **e} for e in wanted if not _is_in(known, e)]
            self._entries = [*known, *new]
            try:
                if wanted:
                    self._require_budget(any(entry["kind"] == "plain" for entry in wanted), site_noise)
            except HelioError:
                self._entries = known
                raise
            data = {"id": self._own["data"], "atS": at_s, "kind": "data", "paths": self._paths}
            for file in files if new else ():
                is_declared = any(entry["id"] == data["id"] for entry in file.entries)
                file.append(new if is_declared else [{**data, "rows": "", "columns": ""}, *new])

    def _require_budget(self, is_plain: bool, rule: SiteNoise | None) -> None:
        if is_plain:
            self.require_no_cap()
        if rule is not None and epsilon_of_rounds(rule.noise, rule.delta, self.rounds) > rule.epsilon:
            raise HelioError(
                "HELIO-4011",
                f"The coordinator requested update {self.rounds}, which would exceed the privacy budget of "
                f"ε {rule.epsilon:g}.",
                "This island left the run without revealing anything. Ask the host for an explanation.",
            )
        for cap in self.caps:
            if (epsilon := self.epsilon_per_example(cap["delta"])) > cap["epsilon"]:
                raise HelioError(
                    "HELIO-4011",
                    f"The next update would take this data to ε {epsilon:.2f}, above the site's cap of "
                    f"{cap['epsilon']:g}.",
                    "The update was not sent. See or change the cap with `heliotrope site budget`.",
                )

    def _same_data(self) -> set[str]:
        """The ids of the data sets that share a path with this one, or contain or lie inside one."""
        own = [Path(path) for path in self._paths]
        return {self._own["data"]} | {
            entry["id"]
            for entry in self._entries
            if entry["kind"] == "data"
            and any(
                a.is_relative_to(b) or b.is_relative_to(a) for a in map(Path, entry["paths"]) for b in own
            )
        }


def _is_in(known: Sequence[Entry], entry: Entry) -> bool:
    """A round counts once however often it is masked, because at most one of its sums is opened."""
    return entry["kind"] != "steps" and any(entry.items() <= each.items() for each in known)
