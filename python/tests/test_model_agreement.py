"""Model fingerprints. Needs no PyTorch."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from heliotrope.errors import HelioError
from heliotrope.fingerprint import Fingerprint, function_settings, require_settings, settings_of_run_file

OWN = Fingerprint(
    {"stem.weight": "a", "table": "b"},
    {"table": [6, 10.0, 2.0], "cache": [4, 1.0, 1.0]},
    {"stride of stem": (1, 1), "setting rope_theta": 10_000},
)


def as_run(fingerprint: Fingerprint) -> Fingerprint:
    run = Fingerprint.of_run(json.dumps({"kind": "external", "fingerprint": fingerprint.to_json()}))
    assert run is not None
    return run


@pytest.mark.parametrize(
    "run",
    [
        OWN,
        replace(OWN, settings={"setting rope_theta": 10_000.0, "setting of a newer version": 1}),
        replace(OWN, hashes={"stem.weight": "a", "table": "c"}, sketches={"table": [6, 10.00001, 2.00001]}),
        replace(OWN, sketches={"cache": [8, 5.0, 5.0]}),
    ],
    ids=["same", "other-library-version", "buffer-rounded-otherwise", "longer-cache"],
)
def test_an_island_with_the_same_function_agrees(run: Fingerprint) -> None:
    OWN.require_same(as_run(run))


@pytest.mark.parametrize(
    ("run", "reason"),
    [
        (
            replace(OWN, hashes={"stem.weight": "c", "table": "b"}),
            "stem.weight is not exchanged, and has other",
        ),
        (replace(OWN, hashes={"table": "b"}), "stem.weight is a frozen tensor here, and not in the run"),
        (replace(OWN, sketches={"cache": [4, 1.0, 0.9]}), "cache is not exchanged"),
        (
            replace(OWN, settings={"stride of stem": (2, 2)}),
            r"stride of stem is \[2, 2\] in the run, and \[1, 1\]",
        ),
    ],
)
def test_an_island_with_another_function_is_refused(run: Fingerprint, reason: str) -> None:
    with pytest.raises(HelioError, match=reason):
        OWN.require_same(as_run(run))


def test_a_run_of_an_earlier_version_has_no_fingerprint() -> None:
    assert Fingerprint.of_run('{"kind": "external"}') is None
    with pytest.raises(HelioError, match="cannot be read"):
        Fingerprint.of_run('{"fingerprint": "[]"}')


def test_a_config_is_compared_with_the_run_file_in_any_rope_layout() -> None:
    config = {"num_attention_heads": 4, "rope_parameters": {"rope_type": "default", "rope_theta": 1e4}}
    require_settings(function_settings(config), settings_of_run_file({"architecture": "llama"}))
    base = {"architecture": "base", "config": {"rope_theta": 500_000, "rope_scaling": None}}
    with pytest.raises(HelioError, match="rope_theta is 500000 in the run, and 10000 in the model here"):
        require_settings(function_settings(config), settings_of_run_file(base))
