"""The site's cryptography and accounting against the vectors that the TypeScript implementation wrote."""

import itertools
from hashlib import sha256
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope.privacy.accountant import NoisySteps, epsilon_of, epsilon_of_rounds
from heliotrope.privacy.committee import context_of
from heliotrope.privacy.data_sets import identify_data, is_same_data
from heliotrope.privacy.discrete_gaussian import DiscreteGaussian
from heliotrope.privacy.fixed_point import SiteNoise, add_noise, clipped, to_words
from heliotrope.privacy.keys import MaskingKeys, Random, keystream
from heliotrope.privacy.ledger import PrivacyLedger
from heliotrope.privacy.shamir import split
from heliotrope.privacy.site import add_masks, masking_of, shares_of
from heliotrope.protocol.secure_sum import masking_key_text, sum_text, unmask_text
from tests.protocol.vectors import vectors

SUM, PRIVACY = vectors("secure-sum"), vectors("privacy")


def counting(first: int) -> Random:
    numbers = itertools.count(first)
    return lambda size: bytes(next(numbers) % 256 for _ in range(size))


def test_a_sum_of_four_sites_has_the_same_keys_words_masks_and_shares() -> None:
    keys = [MaskingKeys(bytes.fromhex(secret)) for secret in SUM["secrets"]]
    assert [each.public for each in keys] == [site["masking"] for site in SUM["sum"]["sites"]]
    about = SUM["run"], SUM["fragment"], SUM["version"], SUM["sum"]
    assert SUM["texts"] == {
        "maskingKey": masking_key_text(SUM["run"], "attic", keys[0].public),
        "sum": sum_text(*about, None),
        "unmask": unmask_text(SUM["run"], SUM["fragment"], SUM["sum"]["session"], SUM["handedIn"]),
    }
    context = context_of(*about)
    assert (context.committee, context.threshold) == (SUM["committee"], SUM["threshold"])
    for sent in SUM["handedIn"]:
        site = sent["site"]
        masking = masking_of(keys[site], site, context, sent["round"], SUM["model"], counting(7 * site))
        assert [{"seed": mask.seed.hex(), "sign": mask.sign} for mask in masking.masks] == sent["seeds"]
        assert masking.commitments.hex() == sent["commitments"]
        assert [each.hex() for each in masking.sealed] == sent["sealed"]
        words = to_words(np.array(sent["numbers"], np.float32), sent["weight"], SUM["range"], len(keys))
        assert words.tobytes().hex() == sent["plain"]
        add_masks(words, masking.masks)
        assert words.tobytes().hex() == sent["payload"]
    for answer in SUM["answers"]:
        place, member = answer["member"], context.committee[answer["member"]]
        sealed = [
            (each["site"], each["round"], bytes.fromhex(each["sealed"][place])) for each in SUM["handedIn"]
        ]
        assert shares_of(keys[member], member, context, sealed) == bytes.fromhex(answer["shares"])
        other_round = [(site, round + 1, share) for site, round, share in sealed]
        assert shares_of(keys[member], member, context, other_round) is None


def test_shamir_shares() -> None:
    case = PRIVACY["shamir"]
    shares = split(bytes.fromhex(case["secret"]), case["threshold"], len(case["shares"]), counting(0))
    assert [share.hex() for share in shares] == case["shares"]


@pytest.mark.parametrize("case", PRIVACY["largeSums"], ids=lambda case: f"{case['sites']}-{case['holders']}")
def test_large_sums_have_the_same_committee_and_shares(case: Any) -> None:
    keys = [MaskingKeys(counting(i)(32)) for i in range(case["sites"])]
    sites = [{"island": f"s{i}", "key": "A", "masking": each.public} for i, each in enumerate(keys)]
    sum_ = {"session": "3-1", "sites": sites, "wholeWeight": 10, "clipScale": 0.5}
    context = context_of("run", 0, 3, sum_, case["holders"])
    masking = masking_of(keys[0], 0, context, 4, "model", counting(0))
    answers = [
        shares_of(keys[member], member, context, [(0, 4, sealed)])
        for member, sealed in zip(context.committee, masking.sealed, strict=True)
    ]
    assert " ".join(map(str, context.committee)) == case["committee"]
    assert (context.threshold, context.witnesses) == (case["threshold"], case["witnesses"])
    found = {"seeds": [mask.seed for mask in masking.masks], "sealed": masking.sealed, "answers": answers}
    for name, parts in found.items():
        assert sha256(b"".join(parts)).hexdigest() == case[name], name


@pytest.mark.parametrize("case", PRIVACY["noise"], ids=["fixed", "adaptive"])
def test_a_clipped_update_has_the_same_scale_and_noise(case: Any) -> None:
    rule = SiteNoise(1, 1e-5, case["clip"], case["noise"], case["isAdaptive"])
    update = np.full(case["length"], case["value"], np.float32)
    exact = clipped(update, rule, case["sites"], case["minSites"], case["clipScale"])
    assert exact.words.view(np.int32)[-1] == (-(case["steps"] // 2) if rule.is_adaptive else case["steps"])
    # The two samplers use their random bytes differently. The bounds are three standard errors of one sample.
    error = case["deviation"] / case["length"] ** 0.5
    assert exact.words[0] == pytest.approx(case["mean"], abs=3 * error)
    assert exact.deviation == pytest.approx(case["deviation"], abs=3 * error / 2**0.5)
    noisy = add_noise(exact, keystream(bytes(32))).view(np.int32)[:-1]
    assert noisy.std() == pytest.approx(exact.deviation, abs=3 * error / 2**0.5)


@pytest.mark.parametrize("deviation", [1, 3])
def test_noise_has_the_probabilities_of_the_discrete_gaussian(deviation: int) -> None:
    count, values = 200_000, np.arange(-10 * deviation, 10 * deviation + 1)
    drawn = DiscreteGaussian(keystream(bytes(32))).sample(deviation, count)
    density = np.exp(-(values**2) / (2 * deviation**2))
    expected = count * density / density.sum()
    found = np.bincount(drawn - values[0], minlength=values.size)
    assert np.all(np.abs(found - expected) <= 4 * np.sqrt(expected) + 1)


def test_the_accountant_is_never_below_and_close_to_that_of_the_full_island() -> None:
    cases = PRIVACY["accountant"]
    for case in cases["rounds"]:
        assert epsilon_of_rounds(case["noise"], cases["delta"], case["rounds"]) == pytest.approx(
            case["epsilon"]
        )
    # Python tries only whole Rényi orders.
    for case in cases["steps"]:
        found = epsilon_of([NoisySteps(case["noise"], case["rate"], case["steps"])], cases["delta"])
        assert 0.999 < found / case["epsilon"] < 1.01


def test_files_have_the_same_fingerprints(tmp_path: Path) -> None:
    found = {}
    for case in PRIVACY["dataSets"]:
        (tmp_path / case["file"]).write_bytes(case["content"].encode())
        found[case["file"]] = identify_data(tmp_path / case["file"])
    for case in PRIVACY["dataSets"]:
        data = found[case["file"]]
        assert (data["rows"], data["columns"]) == (case["rows"], case["columns"]), case["file"]
        assert [file for file, other in found.items() if is_same_data(data, other)] == case["sameAs"]


def test_a_ledger_of_the_full_island_gives_the_same_totals_and_cap(tmp_path: Path) -> None:
    case = PRIVACY["ledger"]
    (tmp_path / "ledger.jsonl").write_bytes("".join(f"{line}\n" for line in case["lines"]).encode())
    (tmp_path / "ledger.head").write_text(case["head"])
    copy = {"id": "copy", "paths": ["/elsewhere.csv"], "rows": "0000000a0000000b", "columns": ""}
    ledger = PrivacyLedger([tmp_path], "run", "another key", copy)
    assert 0.999 < ledger.epsilon_per_example(1e-5) / case["epsilon"] < 1.01
    assert ledger.site_epsilon(1e-5) == pytest.approx(case["siteEpsilon"])
    assert [cap["epsilon"] for cap in ledger.caps] == [3]
