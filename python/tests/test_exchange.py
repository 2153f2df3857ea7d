"""`FragmentExchange`: a replay of the TypeScript calls, and cases that vectors cannot cover."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope import HelioError
from heliotrope.codecs import FloatArray, Update, codec_for, encode_numbers
from heliotrope.exchange import EncodedFragment, FragmentExchange
from heliotrope.protocol.manifest import Fragment, fragments_in

VECTORS = json.loads(
    (Path(__file__).parents[2] / "src/exchange/protocol/vectors/exchange.json").read_text(encoding="utf-8")
)
FRAGMENTS = fragments_in(VECTORS["manifest"])


def numbers_of(seed: int, fragment: Fragment) -> FloatArray:
    places = np.arange(fragment.elements)
    return ((seed * (places + 1) ** 2 % 1009 - 504) / 2.0 ** (10 + places % 7)).astype(np.float32)


def merged(name: str, fragment: Fragment, numbers: FloatArray) -> EncodedFragment:
    """Encode `numbers` as the coordinator would: as full parameters, or as a delta in a codec."""
    if name == "parameters":
        return EncodedFragment("parameters", "f32", encode_numbers("f32", numbers).data)
    nothing = np.zeros_like(numbers)
    sent = codec_for(name, fragment).send(Update(nothing, numbers, nothing, nothing[:0]))
    return EncodedFragment("update", name, sent.payload)


def sha256(data: Any) -> str:
    return hashlib.sha256(data).hexdigest()


@pytest.mark.parametrize("run", VECTORS["runs"], ids=lambda run: f"{run['upCodec']}, {run['maxStaleness']}")
def test_matches_the_typescript_exchange(run: dict[str, Any]) -> None:
    first = [numbers_of(1, fragment) for fragment in FRAGMENTS]
    exchange = FragmentExchange(FRAGMENTS, run["upCodec"], run["maxStaleness"], first, run["errorFeedback"])
    for call in run["calls"]:
        fragment, round = call.get("fragment", 0), call.get("round", 0)
        numbers = numbers_of(call.get("numbers", 0), FRAGMENTS[fragment])
        match call["call"]:
            case "contribute":
                sent = exchange.contribute(fragment, numbers, round)
                assert (sent.form, sha256(sent.payload)) == (call["form"], call["sha256"])
            case "receive":
                encoded = merged(call["codec"], FRAGMENTS[fragment], numbers)
                into = np.empty_like(numbers)
                received = exchange.receive(fragment, call["version"], encoded, round, into=into)
                assert sha256(received) == sha256(into) == call["sha256"]
            case "rebase":
                exchange.rebase(fragment, call["version"])
            case "show":
                exchange.show(fragment, call["version"], numbers, round)
            case "reset":
                exchange.reset(fragment, numbers, round)
            case "reload":
                exchange.load(exchange.save())
                assert [sha256(each) for each in exchange.save().residuals] == call["sha256"]
            case unknown:
                pytest.fail(f"The vectors have a call {unknown} that is not tested.")


CODECS = ("f32", "int4", "top-1/8+int4", "low-rank-3+int4")


def begin(codec: str, parameters: FloatArray) -> FragmentExchange:
    return FragmentExchange(FRAGMENTS[:1], codec, 1, [parameters])


@pytest.mark.parametrize("codec", CODECS)
def test_resumes_from_a_checkpoint_with_identical_payloads(codec: str) -> None:
    fragment = FRAGMENTS[0]
    straight = begin(codec, numbers_of(1, fragment))
    for round in range(1, 4):
        straight.contribute(0, numbers_of(10 + round, fragment), round)
        newest = straight.receive(0, round, merged("int8", fragment, numbers_of(20 + round, fragment)), round)
        straight.rebase(0, round)
    resumed = begin(codec, newest)
    resumed.load(straight.save())
    own = numbers_of(9, fragment)
    assert resumed.contribute(0, own, 4).payload == straight.contribute(0, own, 4).payload
    with pytest.raises(HelioError, match="does not match the sizes"):
        FragmentExchange(FRAGMENTS[1:], codec, 1, [numbers_of(1, FRAGMENTS[1])]).load(straight.save())


@pytest.mark.parametrize("codec", CODECS)
def test_lists_the_arrays_still_in_use(codec: str) -> None:
    """The caller reuses all other arrays, as it does with shared memory."""
    fragment = FRAGMENTS[0]
    exchange, other = begin(codec, numbers_of(1, fragment)), begin(codec, numbers_of(1, fragment))
    arrays = [np.empty(fragment.elements, np.float32) for _ in range(3)]
    for round in range(1, 6):
        own = numbers_of(10 + round, fragment)
        sent = exchange.contribute(0, own, round)
        assert sent.payload == other.contribute(0, own, round).payload
        own[:] = np.nan
        needed = {id(array) for array in exchange.needed(0)}
        free = [array for array in arrays if id(array) not in needed]
        for array in free:
            array[:] = np.nan
        update = merged("int8", fragment, numbers_of(20 + round, fragment))
        opened = exchange.receive(0, round, update, round, into=free[0])
        np.testing.assert_array_equal(opened, other.receive(0, round, update, round))
        exchange.rebase(0, round)
        other.rebase(0, round)


@pytest.mark.parametrize("name", ["int8", "int4", "int2"])
def test_rejects_a_finite_scale_whose_values_overflow(name: str) -> None:
    fragment = FRAGMENTS[0]
    exchange = begin("int4", numbers_of(1, fragment))
    payload = encode_numbers(name, numbers_of(3, fragment))
    payload[4:8].view(np.float32)[0] = -3e38
    with pytest.raises(HelioError, match="not finite") as refused:
        exchange.receive(0, 1, EncodedFragment("update", name, payload.data), 1)
    assert refused.value.code == "HELIO-4008"


def test_a_rejected_fragment_leaves_the_state_unchanged() -> None:
    fragment = FRAGMENTS[0]
    exchange = begin("int4", numbers_of(1, fragment))
    own = numbers_of(2, fragment)
    before = exchange.contribute(0, own, 1).payload
    poison = numbers_of(3, fragment)
    poison[5] = np.nan
    payload = poison.tobytes()
    for form in ("parameters", "update"):
        with pytest.raises(HelioError, match="not finite") as refused:
            exchange.receive(0, 1, EncodedFragment(form, "f32", payload), 1)  # type: ignore[arg-type]
        assert refused.value.code == "HELIO-4008"
        with pytest.raises(HelioError, match="cannot be decoded") as refused:
            exchange.receive(0, 1, EncodedFragment(form, "f32", payload[:-1]), 1)  # type: ignore[arg-type]
        assert refused.value.code == "HELIO-4004"
    for take in (lambda: exchange.show(0, 1, own[:3], 1), lambda: exchange.reset(0, own[:3], 1)):
        with pytest.raises(HelioError, match="3 numbers instead of 617"):
            take()
    assert exchange.contribute(0, own, 1).payload == before
