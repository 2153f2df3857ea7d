"""The work that the coordinator assigns to an island: the `welcome` message and its transfers."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from heliotrope.protocol.manifest import Fragment


@dataclass(frozen=True, slots=True)
class Assignment:
    run: str
    # The resolved run file (`welcome.job`).
    job: Mapping[str, Any]
    # The island's name in the run. It seeds the data order and the dropout masks.
    island: str
    # This island's shard of the corpus. The coordinator streams only that shard.
    shard_index: int
    shard_count: int
    # Location of the run's data (`welcome.data`).
    data_offer: Mapping[str, Any]
    # The coordinator's HTTP address: `https://HOST:PORT`.
    base_url: str
    # Preprocessing settings, such as the tokenizer: the JSON of the `preparation` transfer.
    preparation: str
    # LoRA only: safetensors file with the frozen base weights (the `base` transfer).
    base: Path | None
    # Whether this island evaluates the model on held-out data.
    evaluates: bool
    # The exchanged tensors, grouped into fragments as in the manifest.
    fragments: tuple[Fragment, ...] = ()
    # SHA-256 (hex) of the coordinator's certificate, if it is self-signed.
    fingerprint: str | None = None
    # Folder for this island's state in this run.
    state: Path = Path()
