"""CI checks each behavior once, and `npm run test:soak` adds the other variants."""

import os
from collections.abc import Iterable

IS_SOAK = os.environ.get("HELIOTROPE_SOAK") == "1"


def in_soak[T](variants: Iterable[T]) -> list[T]:
    """The variants in a soak run, and none otherwise."""
    return list(variants) if IS_SOAK else []
