"""The client of secure aggregation: masks updates and, as a witness or committee member, helps to open sums.

It does not trust the coordinator. It verifies the participants, and never helps to open two sums that include
the same round of a site. Mirrors `src/island/features/secagg/client.ts`.
"""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from heliotrope.errors import HelioError
from heliotrope.island.state import Contribute, Message
from heliotrope.privacy.committee import SumContext, context_of
from heliotrope.privacy.fixed_point import SiteNoise, Update, Words, add_noise, clipped, to_words
from heliotrope.privacy.keys import MaskingKeys, keystream
from heliotrope.privacy.opened_sums import OpenedSums
from heliotrope.privacy.site import Mask, add_masks, masking_of, shares_of
from heliotrope.protocol.hashes import content_hash
from heliotrope.protocol.identity import (
    Identity,
    base64url,
    canonical_json,
    from_base64url,
    is_signed_by,
    update_text,
)
from heliotrope.protocol.secure_sum import (
    ANSWER_PART_BYTES,
    MAX_COMPLETE_SITES,
    MaskingKey,
    Sum,
    masking_key_text,
    unmask_text,
    witness_text,
)

# Minimum weight of a site relative to a full round. Prompt and padding tokens do not count, so it is low.
_MIN_WEIGHT = 1 / 1_024
# An update hides another only if its weight and its steps are within this factor.
_MAX_RATIO = 8


@dataclass(frozen=True, slots=True)
class Hiding:
    """How one update is masked. It holds secrets, except for `shares`, which precedes the upload."""

    masks: Sequence[Mask]
    weight: float
    range: float
    sites: int
    min_sites: int
    noise: SiteNoise | None
    clip_scale: float
    # The `shares` message, without the update's hash.
    shares: Message

    def masked(self, update: Update) -> Words:
        if self.noise is None:
            words = to_words(update, self.weight, self.range, self.sites)
        else:
            exact = clipped(update, self.noise, self.sites, self.min_sites, self.clip_scale)
            words = add_noise(exact, keystream(os.urandom(32)))
        add_masks(words, self.masks)
        return words


@dataclass(slots=True)
class _KnownSum:
    """A sum that this island contributed to. It helps to open no other."""

    session: str
    own: MaskingKeys
    me: int
    context: SumContext
    # The text of the contributor list, once the host has signed one.
    contributors: str | None = None


class SecureAggregation:
    """Methods raise HELIO-4011, which ends the island's part, for a request that could reveal an update."""

    def __init__(self, name: str, identity: Identity, key_folder: Path) -> None:
        self._name = name
        self._identity = identity
        self._key_folder = key_folder
        self._keys = MaskingKeys(os.urandom(32))
        # Retained until the coordinator uses the new keys.
        self._previous_keys: MaskingKeys | None = None
        self._sums: dict[int, _KnownSum] = {}
        self._welcome: Message | None = None
        self._opened: OpenedSums | None = None

    def welcomed(self, welcome: Message) -> None:
        """Take the run's settings. A reconnection must not weaken them."""
        outer = welcome["job"]["outer"]
        if self._welcome is not None:
            _require_as_secure(self._welcome["job"]["outer"], outer)
        self._welcome = welcome
        if "secureAggregation" in outer:
            self._opened = OpenedSums(self._key_folder, welcome["run"], self._identity.public_key)

    def masking_key(self, run: str) -> MaskingKey:
        public = self._keys.public
        return {
            "masking": public,
            "signature": self._identity.sign(masking_key_text(run, self._name, public)),
        }

    def renew_masking_key(self, run: str) -> MaskingKey:
        """Rotate the key after each sum, so that a later compromise cannot unmask old updates."""
        self._previous_keys, self._keys = self._keys, MaskingKeys(os.urandom(32))
        self._sums.clear()
        return self.masking_key(run)

    def hiding(
        self, asked: Contribute, pull: Message, model: str, inner_steps: int, examples: int | None
    ) -> Hiding:
        """Check the sum that `pull` announces, and derive this island's masks.

        :param model: the result of :func:`mask_context`
        :param examples: the number that this island reported to the host
        """
        assert self._welcome is not None
        assert self._opened is not None
        run, outer, sum_ = self._welcome["run"], self._welcome["job"]["outer"], pull["sum"]
        rule, sites, key = outer["secureAggregation"], sum_["sites"], self._identity.public_key
        _require_sites(run, sum_, rule)
        me = next((i for i, site in enumerate(sites) if site["key"] == key), None)
        held = {keys.public: keys for keys in (self._keys, self._previous_keys) if keys is not None}
        if me is None or (own := held.get(sites[me]["masking"])) is None:
            raise _untrusted("requested a masked update for a sum that does not include this island")
        if asked.round <= self._opened.last_round(asked.fragment, key):
            raise _untrusted("requested an update that it has already aggregated")
        weight = self._weight(outer, sum_, asked, inner_steps, examples)
        context = context_of(run, asked.fragment, pull["version"], sum_, rule.get("committee"))
        try:
            masking = masking_of(own, me, context, asked.round, model, os.urandom)
        except ValueError:
            raise _untrusted("listed a masking key that is not usable") from None
        if own is self._keys:
            self._previous_keys = None
        # A repeated request keeps the contributor list that has been received.
        known = self._sums.get(asked.fragment)
        if known is None or known.context.hash != context.hash:
            self._sums[asked.fragment] = _KnownSum(sum_["session"], own, me, context)
        shares = {
            "kind": "shares",
            "fragment": asked.fragment,
            "session": sum_["session"],
            "commitments": base64url(masking.commitments),
            "sealed": [base64url(each) for each in masking.sealed],
        }
        noise, scale = site_noise_of(outer), sum_.get("clipScale", 1.0)
        return Hiding(
            masking.masks, weight, rule["range"], len(sites), rule["minSites"], noise, scale, shares
        )

    def answer(self, request: Message, inner_steps: int) -> list[Message]:
        """The replies to `witness` or `unmask`; none for an unknown sum, as after a restart."""
        known = self._accept(request)
        if known is None:
            return []
        assert self._welcome is not None
        run, rule = self._welcome["run"], self._welcome["job"]["outer"]["secureAggregation"]
        about = {"fragment": request["fragment"], "session": request["session"]}
        contributors = request["contributors"]
        text = witness_text(run, request["fragment"], request["session"], contributors)
        if request["kind"] == "witness":
            return [{"kind": "witnessed", **about, "signature": self._identity.sign(text)}]
        _require_signatures(run, known.context, request, text)
        # If only one site trained, the sum would be its update.
        steps = [each["work"]["steps"] if each["work"]["tokens"] > 0 else 0 for each in contributors]
        if (
            sum(own > 0 and _MAX_RATIO * own >= min(inner_steps, max(steps)) for own in steps)
            < rule["minSites"]
        ):
            return []
        del self._sums[request["fragment"]]
        try:
            sealed = [(each["site"], each["round"], from_base64url(each["sealed"])) for each in contributors]
        except ValueError:
            return []
        shares = shares_of(known.own, known.me, known.context, sealed) or b""
        return [
            {"kind": "unmasked", **about, "shares": base64url(shares[start : start + ANSWER_PART_BYTES])}
            for start in range(0, len(shares), ANSWER_PART_BYTES)
        ]

    def _accept(self, request: Message) -> _KnownSum | None:
        """Validate a contributor list. Only the first list for a sum is accepted."""
        fragment, contributors = request["fragment"], request["contributors"]
        if self._welcome is None or self._opened is None:
            return None
        text = unmask_text(self._welcome["run"], fragment, request["session"], contributors)
        if not is_signed_by(self._welcome["hostKey"], text, request["signature"]):
            raise _untrusted("requested unmasking without the host's signature")
        known = self._sums.get(fragment)
        if known is None or known.session != request["session"]:
            return None
        if known.contributors == text:
            return known
        if known.contributors is not None:
            raise _untrusted("signed two different contributor lists for one sum")
        sites, ring = known.context.sites, known.context.ring
        min_sites = self._welcome["job"]["outer"]["secureAggregation"]["minSites"]
        listed = [each["site"] for each in contributors]
        if len(listed) < min_sites or listed != sorted(set(listed)) or listed[-1] >= len(sites):
            raise _untrusted(
                f"requested unmasking of {len(listed)} updates, but the run requires at least {min_sites}"
            )
        if ring is not None and not ring.connects(set(listed)):
            raise _untrusted("excluded most of one site's neighbors from a sum")
        rounds = {sites[each["site"]]["key"]: each["round"] for each in contributors}
        # A restarted coordinator may ask again in good faith, so this is ignored; it repeats the round.
        if any(round <= self._opened.last_round(fragment, key) for key, round in rounds.items()):
            return None
        self._opened.record(fragment, rounds)
        known.contributors = text
        return known

    def _weight(
        self, outer: Message, sum_: Sum, asked: Contribute, inner_steps: int, examples: int | None
    ) -> float:
        """This island's weight in the mean, 0 to 1 (`weightInMerge` in `src/exchange/outer/merge.ts`)."""
        rule, site_weights = outer["secureAggregation"], outer.get("siteWeights", {})
        own = site_weights.get(self._name, 1)
        is_sampled_by_weight = outer.get("sampling", {}).get("by") == "weight"
        # If the other weights are negligible, the mean reveals this update.
        hiding = sum(_MAX_RATIO * site_weights.get(site["island"], 1) >= own for site in sum_["sites"])
        if hiding < rule["minSites"] and "differentialPrivacy" not in outer and not is_sampled_by_weight:
            raise _untrusted(f"gave this island so much weight that only {hiding - 1} others hide its update")
        if asked.steps == 0:
            return 0.0
        tokens, share = max(1, asked.tokens), 1.0
        if "wholeExamples" in sum_ and examples is not None:
            weight: float = asked.steps
            ratio = rule.get("maxWeightRatio", _MAX_RATIO)
            share = min(1.0, max(1 / ratio, examples / sum_["wholeExamples"]))
        elif is_sampled_by_weight:
            weight = 1.0
        else:
            weight = own * (tokens if outer["weighting"] == "tokens" else tokens * (tokens / asked.steps))
        # An update that rounds to zero would expose the other sites.
        if weight / asked.steps * inner_steps < _MIN_WEIGHT * sum_["wholeWeight"]:
            raise _untrusted(
                f"set the weight of a full round to {sum_['wholeWeight']:g}, which makes this island's "
                "weight negligible (model.tokensPerStep may be far above its batch size)"
            )
        return min(1.0, weight / sum_["wholeWeight"]) * share


def site_noise_of(outer: Message) -> SiteNoise | None:
    """The run's site-level DP. Raises HELIO-4011 for settings that would protect nothing."""
    rule = outer.get("differentialPrivacy")
    if rule is None:
        return None
    numbers = [rule.get(key) for key in ("epsilon", "delta", "clip", "noise")]
    is_valid = all(isinstance(each, int | float) and 0 < each < math.inf for each in numbers)
    if not is_valid or rule["delta"] >= 1 or "secureAggregation" not in outer:
        raise _untrusted("sent outer.differentialPrivacy with invalid values, or without secure aggregation")
    if outer["fragments"] > 1:
        raise _untrusted(f"requested {outer['fragments']} uploads per round, but the run's ε counts one")
    return SiteNoise(rule["epsilon"], rule["delta"], rule["clip"], rule["noise"], "adaptiveClip" in rule)


def mask_context(job: Message, run_step: int, preparation: str, base: str, fragment: str) -> str:
    """A digest of everything that an update depends on, except the data. The last three are hashes."""
    settings = f"{preparation}\n{run_step}\n{canonical_json(job)}"
    return f"{content_hash(settings.encode())} {base} {fragment}"


def _require_sites(run: str, sum_: Sum, rule: Message) -> None:
    sites, min_sites = sum_["sites"], max(3, rule["minSites"])
    # A duplicate masking key would cancel the masks that other sites share with it.
    different = min(len({site["key"] for site in sites}), len({site["masking"] for site in sites}))
    if different < max(min_sites, len(sites)):
        raise _untrusted(
            f"requested an update for a sum with {different - 1} other islands, but the run requires at "
            f"least {min_sites - 1}"
        )
    if rule.get("committee") == "all" and len(sites) > MAX_COMPLETE_SITES:
        raise _untrusted(
            f"selected {len(sites)} islands, but at most {MAX_COMPLETE_SITES} can all hold shares"
        )
    for site in sites:
        name = site["island"]
        if not is_signed_by(site["key"], masking_key_text(run, name, site["masking"]), site["signature"]):
            raise _untrusted(f"listed a masking key for {name} that {name} has not signed")


def _require_signatures(run: str, context: SumContext, request: Message, witnessed: str) -> None:
    sites = context.sites
    by_site = {each["site"]: each["signature"] for each in request.get("witnesses", ())}
    count = sum(at < len(sites) and is_signed_by(sites[at]["key"], witnessed, by_site[at]) for at in by_site)
    if count < context.witnesses:
        raise _untrusted(
            f"requested unmasking with {count} witness signatures, but {context.witnesses} are required"
        )
    for each in request["contributors"]:
        work = each["work"]
        update = {**work, "fragment": request["fragment"], "round": each["round"]}
        text = update_text(run, {**update, "form": "masked", "codec": "f32"}, work["hash"])
        if not is_signed_by(sites[each["site"]]["key"], text, work["signature"]):
            raise _untrusted("requested unmasking of an update that its site has not signed")


def _require_as_secure(before: Message, now: Message) -> None:
    was, rule = before.get("secureAggregation"), now.get("secureAggregation", {"minSites": 1})
    if was is not None and rule["minSites"] < was["minSites"]:
        change = f"aggregated over at least {rule['minSites']} islands, not {was['minSites']} as"
    elif was is not None and was.get("committee") == "all" and rule.get("committee") != "all":
        change = "that a subset of the islands can unmask, instead of only all islands together as"
    elif was is not None and rule.get("maxWeightRatio", _MAX_RATIO) > was.get("maxWeightRatio", _MAX_RATIO):
        change = "with a higher outer.secureAggregation.maxWeightRatio than"
    elif "differentialPrivacy" in before and before["differentialPrivacy"] != now.get("differentialPrivacy"):
        change = "with different privacy noise than"
    else:
        return
    raise _untrusted(f"requested updates {change} when this island joined")


def _untrusted(did: str) -> HelioError:
    return HelioError(
        "HELIO-4011",
        f"The coordinator {did}.",
        "This island left the run without revealing anything. Ask the host for an explanation.",
    )
