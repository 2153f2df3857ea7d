"""The public parameters of a secure sum: its committee, thresholds and masking graph. Pure.

Mirrors `committee.ts` and `ring.ts` in `src/exchange/privacy/secure-sum`, which explain the constants.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from hashlib import sha256

from heliotrope.protocol.secure_sum import MAX_COMMITTEE, MAX_COMPLETE_SITES, Site, Sum, sum_text


class Ring:
    """The masking graph of a large sum: each site shares a mask with `reach` sites on either side.

    Bell et al., Secure single-server aggregation with (poly)logarithmic overhead, CCS 2020.
    """

    def __init__(self, hash_: bytes, sites: int) -> None:
        self.reach = 8 * math.ceil(math.log2(sites))
        self.order = sorted(
            range(sites), key=lambda site: sha256(hash_ + site.to_bytes(4, "little")).digest()[:8]
        )
        self._positions = {site: position for position, site in enumerate(self.order)}

    def partners_of(self, site: int) -> list[int]:
        return sorted(self._around(site, range(-self.reach, self.reach + 1)))

    def connects(self, contributors: Collection[int]) -> bool:
        """Whether each contributor keeps enough successors that one of them is honest."""
        needed, successors = math.ceil(2 * self.reach / 5), range(1, self.reach + 1)
        return all(
            sum(other in contributors for other in self._around(site, successors)) >= needed
            for site in contributors
        )

    def _around(self, site: int, offsets: range) -> list[int]:
        return [self.order[(self._positions[site] + offset) % len(self.order)] for offset in offsets]


@dataclass(frozen=True, slots=True)
class SumContext:
    sites: Sequence[Site]
    # SHA-256 of run, fragment, version, session and sites.
    hash: bytes
    # Indices of the sites that hold secret shares, and how many of them can reconstruct a seed.
    committee: Sequence[int]
    threshold: int
    # None if every pair of sites shares a mask.
    ring: Ring | None
    # Signatures on the contributor list that a member needs before it releases shares.
    witnesses: int

    def partners_of(self, site: int) -> Sequence[int]:
        """The sites with which `site` shares a seed, including itself, in ascending order."""
        return range(len(self.sites)) if self.ring is None else self.ring.partners_of(site)

    @property
    def derived_shares(self) -> int:
        """Members of a large committee that derive their shares from a pairwise key, to save bandwidth."""
        return self.threshold - 1 if len(self.committee) > MAX_COMMITTEE else 0


def context_of(run: str, fragment: int, version: int, sum_: Sum, holders: str | None = None) -> SumContext:
    """`holders` is the run's `outer.secureAggregation.committee`."""
    hash_ = sha256(sum_text(run, fragment, version, sum_, holders).encode()).digest()
    sites, count = sum_["sites"], len(sum_["sites"])
    witnesses = 3 * count // 5 + 1
    if count > MAX_COMPLETE_SITES:
        ring = Ring(hash_, count)
        return SumContext(sites, hash_, ring.order[: ring.reach], ring.reach // 2 + 1, ring, witnesses)
    members = count if holders == "all" else min(count, MAX_COMMITTEE)
    first = int.from_bytes(hash_[:4], "little")
    committee = [(first + i) % count for i in range(members)]
    return SumContext(
        sites, hash_, committee, 2 * members // 3 + 1, None, witnesses if members < count else 0
    )
