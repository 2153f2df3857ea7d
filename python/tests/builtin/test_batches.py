"""Batch order, compared with the Node implementation (`src/exchange/protocol/vectors/batches.json`)."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from heliotrope.builtin.data.batches import (
    MASKED,
    Batch,
    Batches,
    InMemory,
    document_spans,
    example_spans,
    held_out_documents,
    held_out_windows,
    pack_pairs,
    pack_text,
    seed_of,
    window_spans,
)
from heliotrope.builtin.data.permutation import block_shuffle, permutation
from heliotrope.builtin.data.seeded_random import random_words

ROOT = Path(__file__).parents[3]
VECTORS = json.loads((ROOT / "src/exchange/protocol/vectors/batches.json").read_text())
TEXT = VECTORS["text"]
TOKENS = np.array([t["id"] + (0 if t["counts"] else MASKED) for t in TEXT["tokens"]], np.uint32)
STARTS = np.array(TEXT["documents"])
ROWS, CONTEXT, SEED = TEXT["rows"], TEXT["context"], TEXT["seed"]


def shown(batch: Batch) -> dict[str, Any]:
    return {key: getattr(batch, key).flatten().tolist() for key in ("inputs", "targets", "weights")}


def packed(rows: list[Any]) -> Batch:
    return pack_text(rows, ROWS, CONTEXT)


def test_each_island_has_its_own_seed() -> None:
    assert [seed_of(each["seed"], each["island"]) for each in VECTORS["seeds"]] == [
        each["value"] for each in VECTORS["seeds"]
    ]


def test_random_words_match_node() -> None:
    random = VECTORS["random"]
    assert random_words(5, *random["seeds"]).tolist() == random["words"]


def test_vectorized_generators_match_single_ones() -> None:
    together = random_words(4, 5, np.arange(3)[:, None], np.arange(2))
    assert together[:, 2, 1].tolist() == random_words(4, 5, 2, 1).tolist()


@pytest.mark.parametrize("vector", VECTORS["permutations"], ids=lambda vector: str(vector["count"]))
def test_permutations(vector: dict[str, Any]) -> None:
    order = permutation(vector["count"], *vector["seeds"])
    assert order(np.arange(len(vector["order"]))).tolist() == vector["order"]
    assert sorted(order(np.arange(vector["count"])).tolist()) == list(range(vector["count"]))


def test_block_shuffle_of_a_long_sequence() -> None:
    vector = VECTORS["chapters"]
    order = block_shuffle(vector["count"], vector["stretch"], *vector["seeds"])
    asked, found = np.array(vector["places"]).T
    assert order(asked).tolist() == found.tolist()
    assert sorted(order(np.arange(vector["count"])).tolist()) == list(range(vector["count"]))


def test_windows_of_a_long_text() -> None:
    vector = VECTORS["windows"]
    spans = window_spans(vector["length"], vector["context"], 1, vector["seed"])
    assert [[place, spans(place)[0][0]] for place, _ in vector["places"]] == vector["places"]


def test_batches_of_packed_documents() -> None:
    batches = Batches(InMemory(TOKENS), window_spans(len(TOKENS), CONTEXT, ROWS, SEED), packed)
    assert [shown(batches[step]) for step in range(3)] == TEXT["packed"]


def test_batches_of_whole_documents() -> None:
    batches = Batches(InMemory(TOKENS), document_spans(STARTS, len(TOKENS), CONTEXT, ROWS, SEED), packed)
    assert [shown(batches[step]) for step in range(3)] == TEXT["apart"]


def test_pairs_stay_together_and_one_without_answers_is_left_out() -> None:
    prompts = {10: 1, 20: 5, 30: 1}
    records = [[2**31 + p] * length + [p + side] for p, length in prompts.items() for side in (1, 2)]
    tokens = np.concatenate(records).astype(np.uint32)
    starts = np.cumsum([0, *map(len, records[:-1])])
    for spans in (
        document_spans(starts, len(tokens), 4, 3, SEED, pairs=True)(1),
        held_out_documents(starts, len(tokens), 4, 12, pairs=True),
    ):
        batch = pack_pairs(InMemory(tokens).read(spans), 6, 4)
        assert batch.pairs == 2
        assert sorted(batch.targets[:4, 0].reshape(2, 2).tolist()) == [[11, 12], [31, 32]]


def test_held_out_batches() -> None:
    most = TEXT["heldOutTokens"]
    for spans, expected in (
        (held_out_windows(len(TOKENS), CONTEXT, most), TEXT["heldOutPacked"]),
        (held_out_documents(STARTS, len(TOKENS), CONTEXT, most), TEXT["heldOutApart"]),
    ):
        rows = [spans[i : i + ROWS] for i in range(0, len(spans), ROWS)]
        assert [shown(packed(InMemory(TOKENS).read(each))) for each in rows] == expected


def test_examples_in_epochs() -> None:
    vector = VECTORS["examples"]
    spans = example_spans(vector["count"], 1, vector["rows"], vector["seed"])
    assert [[begin for begin, _ in spans(step)] for step in range(5)] == vector["order"]
