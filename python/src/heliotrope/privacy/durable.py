"""File writes that survive a crash or a power cut."""

from __future__ import annotations

import os
from pathlib import Path

from heliotrope import _platform


def replace_durably(file: Path, content: bytes) -> None:
    """Replace a file atomically, readable by its owner only."""
    file.parent.mkdir(parents=True, exist_ok=True)
    temporary = file.with_name(f"{file.name}.{os.getpid()}.tmp")
    write_from(temporary, 0, content)
    _platform.replace_file(temporary, file)
    # Windows cannot open a folder.
    if not _platform.IS_WINDOWS:
        folder = os.open(file.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)


def write_from(file: Path, offset: int, content: bytes) -> None:
    """Replace everything from `offset` on, creating the file if necessary."""
    with open(file, "ab", opener=lambda path, flags: os.open(path, flags, 0o600)) as written:
        written.truncate(offset)
        written.write(content)
        written.flush()
        os.fsync(written.fileno())
