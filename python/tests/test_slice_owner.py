"""`SliceOwner` replays the calls of the TypeScript `FragmentExchange`, and must send the same bytes."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope.codecs.numbers import encode_update
from heliotrope.floats import Floats
from heliotrope.island.slice_owner import SliceOwner
from tests.codecs.sending import NUMBER_CODECS, sent

VECTORS = json.loads(
    (Path(__file__).parents[2] / "src/exchange/protocol/vectors/exchange.json").read_text(encoding="utf-8")
)
RUNS = [run for run in VECTORS["runs"] if run["upCodec"] in NUMBER_CODECS]


def numbers_of(seed: int, elements: int) -> Floats:
    places = np.arange(elements)
    return ((seed * (places + 1) ** 2 % 1009 - 504) / 2.0 ** (10 + places % 7)).astype(np.float32)


def sha256(data: Any) -> str:
    return hashlib.sha256(data).hexdigest()


def receive(owner: SliceOwner, call: dict[str, Any], how: str) -> None:
    fragment, codec = call["fragment"], call.get("codec", "parameters")
    numbers = numbers_of(call["numbers"], owner.snapshots[fragment].size)
    is_delta, nothing = codec != "parameters", np.zeros_like(numbers)
    owner.begin_version(fragment, call["round"], codec if is_delta else "f32", is_delta)
    payload = (
        encode_update(codec, nothing, numbers, nothing, nothing.copy()) if is_delta else sent("f32", numbers)
    )
    owner.decode(fragment, 0, payload).result()
    owner.commit(fragment, call.get("version", 0), how)


def begun(*, sends_deltas: bool = True, has_feedback: bool = True) -> SliceOwner:
    owner = SliceOwner()
    for fragment, _ in enumerate(
        owner.begin(VECTORS["manifest"]["tensors"], 2**18, sends_deltas, has_feedback, 1)
    ):
        receive(owner, {"fragment": fragment, "numbers": 1, "round": 0}, "reset")
    return owner


@pytest.mark.parametrize("run", RUNS, ids=lambda run: f"{run['upCodec']}, {run['maxStaleness']}")
def test_matches_the_typescript_exchange(run: dict[str, Any]) -> None:
    codec = run["upCodec"]
    owner = begun(sends_deltas=codec != "f32" or run["maxStaleness"] > 0, has_feedback=run["errorFeedback"])
    for call in run["calls"]:
        fragment = call.get("fragment", 0)
        match call["call"]:
            case "contribute":
                owner.snapshots[fragment][:] = numbers_of(call["numbers"], owner.snapshots[fragment].size)
                owner.begin_update(fragment, call["round"], codec)
                assert sha256(owner.encode(fragment, 0, 0, False).result()) == call["sha256"]
            case "receive":
                receive(owner, call, "merged")
                assert sha256(owner.arrays.newest[fragment]) == call["sha256"]
            case "rebase":
                owner.rebase(fragment, call["version"])
            case "show" | "reset":
                receive(owner, call, "shown" if call["call"] == "show" else "reset")
            case "reload":
                assert list(map(sha256, owner.residuals)) == call["sha256"]
            case unknown:
                pytest.fail(f"The vectors have a call {unknown} that is not tested.")
    owner.close()


def test_rounds_reuse_three_arrays_and_the_memory_of_their_payloads() -> None:
    owner, arrays, payloads = begun(), [], []
    for round in range(1, 6):
        owner.begin_update(0, round, "int4")
        owner.encode(0, 0, 0, True).result()
        payloads.append(owner._updates[0].payloads[0])
        receive(
            owner, {"fragment": 0, "numbers": 2, "round": round, "version": round, "codec": "int8"}, "merged"
        )
        owner.applied(0)
        owner.rebase(0, round)
        arrays += [owner.arrays.newest[0], owner.residuals[0]]
    owner.close()
    assert (len(set(map(id, arrays))), len(set(map(id, payloads)))) == (3, 1)
