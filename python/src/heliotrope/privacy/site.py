"""The site's side of secure aggregation. Pure; mirrors `src/exchange/privacy/secure-sum/site.ts`.

An update is hidden by a self mask and by pairwise masks that cancel in the sum (Bonawitz et al., CCS 2017). A
committee holds shares of all seeds, so a site may disconnect after its upload. For each site the committee
releases the self-mask seed if it contributed, or its pairwise seeds if it dropped out, but never both.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

import numpy as np

from heliotrope.privacy.committee import SumContext
from heliotrope.privacy.fixed_point import CHUNK, Words
from heliotrope.privacy.keys import NONCE_BYTES, MaskingKeys, Random, keystream, seal, unseal
from heliotrope.privacy.shamir import split, value_at
from heliotrope.protocol.secure_sum import SEED_BYTES


@dataclass(frozen=True, slots=True)
class Mask:
    """The keystream of a secret seed, added (1) or subtracted (−1)."""

    seed: bytes
    sign: int


@dataclass(frozen=True, slots=True)
class Masking:
    masks: Sequence[Mask]
    # Concatenated SHA-256 of each seed, in site order.
    commitments: bytes
    # For each committee member, its encrypted shares of the seeds.
    sealed: Sequence[bytes]


def add_masks(words: Words, masks: Sequence[Mask]) -> None:
    """words ← words + Σ sign · ChaCha20(seed) modulo 2³². The nonce is zero, as each seed is used once."""
    for mask in masks:
        stream, apply = keystream(mask.seed), np.add if mask.sign == 1 else np.subtract
        for start in range(0, words.size, CHUNK):
            chunk = words[start : start + CHUNK]
            apply(chunk, np.frombuffer(stream(chunk.nbytes), "<u4"), out=chunk)


def masking_of(
    own: MaskingKeys, me: int, context: SumContext, round: int, model: str, random: Random
) -> Masking:
    """The masks of site `me`, and their shares for the committee.

    :param model: identifies the model that the site trained from. Masks cancel only between sites with the
        same model, so a coordinator cannot single one out (Pasquini et al., CCS 2022).
    """

    def key(site: int, purpose: str) -> bytes:
        return own.key_for(context.sites[site]["masking"], context.hash, purpose)

    partners, committee, derived = context.partners_of(me), context.committee, context.derived_shares
    seeds = [random(SEED_BYTES) if site == me else key(site, f"mask {model}") for site in partners]
    if derived == 0:
        sealed = []
        by_seed = [split(seed, context.threshold, len(committee), random) for seed in seeds]
        shares = [b"".join(of_member) for of_member in zip(*by_seed, strict=True)]
    else:
        nonce, secret = random(NONCE_BYTES), b"".join(seeds)
        sealed = [nonce] * derived
        drawn = [
            keystream(key(to, f"drawn {me} {to} {round}"), nonce)(len(secret)) for to in committee[:derived]
        ]
        shares = [value_at([secret, *drawn], place + 1) for place in range(derived, len(committee))]
    for to, share in zip(committee[derived:], shares, strict=True):
        sealed.append(seal(key(to, f"shares {me} {to} {round}"), share, random))
    # In each pair, the site with the lower index adds the mask. A self mask is added.
    masks = [Mask(seed, 1 if site >= me else -1) for seed, site in zip(seeds, partners, strict=True)]
    return Masking(masks, b"".join(sha256(seed).digest() for seed in seeds), sealed)


def shares_of(
    own: MaskingKeys, me: int, context: SumContext, contributors: Sequence[tuple[int, int, bytes]]
) -> bytes | None:
    """A committee member's response.

    For each contributor: the share of its self-mask seed, then those of its seeds with dropped sites.

    :param contributors: each one's site, round, and the shares that it encrypted for this member
    :returns: None if a share fails to decrypt, for example because it belongs to another sum or round
    """
    is_derived = me in context.committee[: context.derived_shares]
    present = {site for site, _, _ in contributors}
    given = []
    for site, round, sealed in contributors:
        partners = context.partners_of(site)
        size = SEED_BYTES * len(partners)
        purpose = f"{'drawn' if is_derived else 'shares'} {site} {me} {round}"
        key = own.key_for(context.sites[site]["masking"], context.hash, purpose)
        if is_derived and len(sealed) != NONCE_BYTES:
            return None
        shares = keystream(key, sealed)(size) if is_derived else unseal(key, sealed)
        if shares is None or len(shares) != size:
            return None
        dropped = (place for place, other in enumerate(partners) if other not in present)
        given += [shares[SEED_BYTES * at : SEED_BYTES * (at + 1)] for at in (partners.index(site), *dropped)]
    return b"".join(given)
