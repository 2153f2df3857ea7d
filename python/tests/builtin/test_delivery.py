"""Data delivery over HTTP: requests, prefetching and errors."""

from __future__ import annotations

import gzip
import hashlib
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope.builtin.data.batches import Batches
from heliotrope.builtin.data.delivered import held_out_batches, training_batches
from heliotrope.builtin.data.pieces import Pieces
from heliotrope.builtin.data.port import DataPort
from heliotrope.errors import HelioError
from tests.builtin.delivering_host import OFFER, Host, certificate, hosting

JOB: dict[str, Any] = {"batch": 2, "context": 8, "inner": {"microBatches": 1}, "evaluation": {"tokens": 64}}
TOKENS = np.arange(5_000, dtype="<u2")


def text(host: Host, piece_length: int = 100) -> None:
    index = host.cut(TOKENS, "u16", piece_length)
    for part in ("training", "held-out"):
        host.tell(part, {"kind": "text", "vocabularySize": 5_000, "tokens": index, "documents": None})


def opened(host: Host, offer: dict[str, Any] = OFFER, memory_bytes: int = 2**20) -> Batches:
    port = DataPort(host.url, offer, None, None)
    return training_batches(port, Pieces(port, memory_bytes), JOB, seed=1)


def test_a_batch_waits_only_for_its_pieces_and_prefetches_the_next() -> None:
    host = Host()
    text(host)
    with hosting(host):
        batches = opened(host)
        assert host.asked == ["training"]
        batch = batches[0]
        assert (batch.targets == batch.inputs + 1).all()
        for step in range(1, 30):
            batches[step]
        assert len(host.asked) == len(set(host.asked)) > 10


def test_streamed_rows_are_read_in_order_across_blocks() -> None:
    host = Host()
    host.tell("training", {"kind": "stream", "vocabularySize": 5_000, "type": "u16", "rowsPerBlock": 3})
    for number in range(20):
        host.answers[f"blocks/{number}"] = gzip.compress(TOKENS[27 * number : 27 * (number + 1)].tobytes())
    good = host.answers["blocks/4"]
    wrong_crc = good[:-8] + bytes(byte ^ 1 for byte in good[-8:-4]) + good[-4:]
    host.first["blocks/4"] = [(503, {"retry-after": "0"}, b"{}"), (200, {}, wrong_crc)]
    with hosting(host):
        batch = opened(host)[7]
    assert batch.inputs.tolist() == [list(range(126, 134)), list(range(135, 143))]
    assert (batch.targets == batch.inputs + 1).all()
    assert host.asked.count("blocks/4") == 3
    assert "blocks/0" not in host.asked


def test_only_the_blocks_of_a_lease_are_downloaded() -> None:
    host = Host()
    host.tell("training", {"kind": "stream", "vocabularySize": 5_000, "type": "u16", "rowsPerBlock": 3})
    for number in range(20):
        host.answers[f"blocks/{number}"] = gzip.compress(TOKENS[27 * number : 27 * (number + 1)].tobytes())
    with hosting(host):
        batches = opened(host)
        assert batches.first_of(((7, 1), (2, 1))).inputs[:, 0].tolist() == [126, 135]
        assert batches.first_of(((2, 1),)).inputs[:, 0].tolist() == [36, 45]
    assert sorted(host.asked) == ["blocks/1", "blocks/4", "blocks/5", "training"]


def test_assigned_rows_are_downloaded_once_and_checked() -> None:
    host = Host()
    index = {"kind": "text", "tokens": host.cut(TOKENS, "u16"), "documents": None, "servesRows": True}
    host.tell("training", index)
    content = np.full(4, 9, "<u4").tobytes() + TOKENS[:36].tobytes()
    host.answers = {
        **host.answers,
        "rows/1/10/4": gzip.compress(content),
        "rows/1/0/4": gzip.compress(content[:-2]),
    }
    with hosting(host):
        port = DataPort(host.url, OFFER, None, None)
        batches = training_batches(port, Pieces(port, 2**20), {**JOB, "islands": 1, "stop": {"steps": 9}}, 1)
        assert batches.first_of(((5, 2),)).inputs[:, 0].tolist() == [0, 9]
        assert batches.first_of(((6, 1),)).inputs[:, 0].tolist() == [18, 27]
        assert host.asked == ["training", "rows/1/10/4"]
        with pytest.raises(HelioError, match="rows/1/0/4 arrived corrupt 3 times"):
            batches.first_of(((0, 2),))


def test_the_cache_stays_within_its_memory_limit() -> None:
    host = Host()
    text(host)
    with hosting(host):
        port = DataPort(host.url, OFFER, None, None)
        pieces = Pieces(port, 1_000)
        batches = training_batches(port, pieces, JOB, seed=1)
        for step in range(40):
            assert (batches[step].targets > 0).all()
        assert len(host.asked) > len(set(host.asked))


def test_retries_a_host_that_is_not_ready() -> None:
    host = Host()
    text(host)
    host.first["training"] = [
        (503, {"retry-after": "0"}, b'{"error": "the data are being cut"}'),
        (429, {}, b""),
    ]
    with hosting(host):
        opened(host)
    assert host.asked == ["training"] * 3


def test_a_corrupt_piece_is_retried_and_then_reported() -> None:
    host = Host()
    text(host, piece_length=5_000)
    piece = next(name for name in host.answers if name.startswith("pieces/"))
    host.first[piece] = [(200, {}, gzip.compress(b"\0" * 10_000)), (200, {}, b"no gzip")]
    with hosting(host):
        assert (opened(host)[0].targets > 0).all()
        assert host.asked.count(piece) == 3
        host.answers[piece] = gzip.compress(b"\0" * 10**6)
        with pytest.raises(HelioError, match="failed its hash check"):
            opened(host)[0]


@pytest.mark.parametrize(
    ("change", "said"),
    [({"pieceLength": 10**6}, "does not match its pieces"), ({"length": None}, "is malformed")],
)
def test_an_invalid_index_is_refused(change: dict[str, Any], said: str) -> None:
    host = Host()
    index = {**host.cut(TOKENS, "u16"), **change}
    host.tell("training", {"kind": "text", "vocabularySize": 9, "tokens": index, "documents": None})
    with hosting(host), pytest.raises(HelioError, match=said):
        opened(host)


def test_a_refusal_quotes_the_hosts_message() -> None:
    with hosting(Host()) as host, pytest.raises(HelioError, match="there is no such thing"):
        opened(host)


def test_held_out_documents_and_examples() -> None:
    host = Host()
    starts = host.cut(np.array([0, 3, 2_000], "<f8"), "f64")
    index = {"kind": "text", "vocabularySize": 9, "tokens": host.cut(TOKENS, "u16"), "documents": starts}
    host.tell("held-out", index)
    with hosting(host):
        port = DataPort(host.url, OFFER, None, None)
        batches, count = held_out_batches(port, Pieces(port, 10**6), JOB)
        assert count == 2
        assert batches[0].inputs[:, 0].tolist() == [0, 3]
        assert batches[0].weights.sum(1).tolist() == [2, 8]
        pixels = np.array([[0, 255, 1], [51, 102, 0]], "u1")
        scaling = {"mean": [0.5], "deviation": [0.25]}
        shape = {"kind": "examples", "shape": [2], "outputs": 2, "numeric": False, "scaling": scaling}
        host.tell("held-out", {**shape, "rows": host.cut(pixels.flatten(), "u8")})
        batches, count = held_out_batches(port, Pieces(port, 10**6), JOB)
        assert count == 1
        assert batches[0].inputs == pytest.approx(np.array([[-2, 2], [-1.2, -0.4]]))
        assert batches[0].targets.tolist() == [1, 0]


def test_the_token_is_sent_only_to_the_pinned_certificate(tmp_path: Path) -> None:
    file, shown = certificate(tmp_path)
    host = Host()
    text(host)
    with hosting(host, file):
        for fingerprint, is_right in ((hashlib.sha256(b"another").hexdigest(), False), (shown, True)):
            port = DataPort(host.url, OFFER, None, fingerprint)
            answer = port._once("training", 10**6)
            assert isinstance(answer, bytes) == is_right
            assert len(host.asked) == is_right
