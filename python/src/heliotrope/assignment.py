"""The work that the coordinator assigns to an island, as far as the training process needs it."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from heliotrope.protocol.manifest import Fragment, fragments_in


@dataclass(frozen=True, slots=True)
class Assignment:
    run: str
    # The resolved run file.
    job: Mapping[str, Any]
    # The exchanged tensors, grouped into fragments as in the manifest.
    fragments: tuple[Fragment, ...] = ()
    # Preprocessing settings as JSON. For an external model, they hold its fingerprint.
    preparation: str = ""
    # LoRA only: safetensors file with the frozen base weights.
    base: Path | None = None
    # This island's part of a common data set, and the number of parts.
    shard: tuple[int, int] = (0, 1)
    # Folder for this island's state in this run.
    state: Path = Path()
    # For the built-in loop: `seed`, `heldOutBatches`, and `vocabulary` or `example` and `outputs`.
    data: Mapping[str, Any] | None = None

    @staticmethod
    def of(fields: Mapping[str, Any]) -> Assignment:
        """Read the argument of the call `prepare`."""
        return Assignment(
            fields["run"],
            fields["job"],
            fragments_in(fields["tensors"]),
            fields["preparation"],
            None if fields["base"] is None else Path(fields["base"]),
            (fields["shard"]["index"], fields["shard"]["count"]),
            Path(fields["state"]),
            fields.get("data"),
        )
