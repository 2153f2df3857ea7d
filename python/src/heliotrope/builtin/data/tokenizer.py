"""Builds the run's tokenizer config, including added tokens that only tokenizer_config.json declares."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any


def tokenizer_json(preparation: Mapping[str, Any]) -> dict[str, Any]:
    """The parsed `tokenizer.json` of a text run."""
    parsed: dict[str, Any] = json.loads(preparation["tokenizerJson"])
    beside = preparation.get("beside") or {}
    declared = json.loads(beside.get("tokenizer_config.json", "{}")).get("added_tokens_decoder") or {}
    added = {token["content"]: token for token in parsed.get("added_tokens") or []}
    for number, token in declared.items():
        known = added.get(token["content"], {"id": int(number)})
        added[token["content"]] = {**_PLAIN, **token, "id": known["id"]}
    return {**parsed, "added_tokens": list(added.values())}


def vocabulary_size(tokenizer: Mapping[str, Any]) -> int:
    """One more than the largest id."""
    vocabulary = tokenizer["model"]["vocab"]
    # A Unigram vocabulary is a list of (token, score) pairs.
    known = len(vocabulary) if isinstance(vocabulary, list) else 1 + max(vocabulary.values())
    return max([known, *(1 + int(token["id"]) for token in tokenizer["added_tokens"])])


_PLAIN = {"single_word": False, "lstrip": False, "rstrip": False, "normalized": True, "special": False}
