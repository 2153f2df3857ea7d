"""Size limits for incoming payloads, derived from the manifest in `welcome`."""

from collections.abc import Sequence
from typing import Final

from heliotrope.protocol.frames import Content
from heliotrope.protocol.manifest import Fragment

MAX_PREPARATION_BYTES: Final = 2**28
"""Limit for a tokenizer or a table layout."""
MAX_BASE_BYTES: Final = 2**38
"""Limit for frozen base weights, which are streamed to disk: 137 billion 16-bit values."""

# Upper bounds over all codecs: bytes per value, and fixed overhead.
_BYTES_PER_ELEMENT: Final = 8
_OVERHEAD_BYTES: Final = 2**20


def max_payload_bytes(content: Content, fragments: Sequence[Fragment]) -> int:
    """Maximum payload size. `fragments` is empty before `welcome`, so no fragment is accepted until then."""
    match content["kind"]:
        case "preparation":
            return MAX_PREPARATION_BYTES
        case "base":
            return MAX_BASE_BYTES
        case "contribution":
            return 0
        case "global" | "merged":
            number = content["fragment"]
            if number >= len(fragments):
                return 0
            return _BYTES_PER_ELEMENT * fragments[number].elements + _OVERHEAD_BYTES
