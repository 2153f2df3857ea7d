"""Frozen base models on disk, named by content hash, with a size limit and LRU eviction.

Full islands share the folder and its rules (`base-cache.ts`), and `heliotrope cache` manages it. Files are
not synced, because every use verifies the hash again.
"""

import hashlib
import json
import os
import re
import time
import uuid
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from heliotrope.errors import HelioError
from heliotrope.protocol.hashes import HASH_PATTERN

_DEFAULT_MAX_BYTES: Final = 40e9
# A base used this recently is not evicted, because another island may be about to load it.
_IN_USE_S: Final = 600
# A download that has not grown for this long was left behind by a killed process.
_ABANDONED_S: Final = 86_400


def cache_tag(hash: str) -> str:
    """The name under which an island announces a base. Only a host that has the base can recognize it."""
    return hashlib.sha256(f"heliotrope cached base\n{hash}".encode()).hexdigest()


@dataclass(frozen=True, slots=True)
class CachedFile:
    """A file in the cache folder. A base's hash is the stem of its name."""

    file: Path
    size_bytes: int
    used_at_s: float


class BaseCache:
    """The folder of cached bases, which several processes may use at once."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    @property
    def max_bytes(self) -> float:
        """The owner's limit. Raises HELIO-3001 if its file is damaged, since the default may be larger."""
        file = self._folder / "limit.json"
        # Unlike Path.exists, this does not raise in a folder that this user may not enter.
        if not os.path.exists(file):
            return _DEFAULT_MAX_BYTES
        with suppress(OSError, ValueError, AttributeError):
            limit = json.loads(file.read_bytes()).get("maxBytes")
            if limit is None:
                return _DEFAULT_MAX_BYTES
            if type(limit) in (int, float) and limit >= 0:
                return float(limit)
        raise HelioError(
            "HELIO-3001",
            f"{file} is damaged or unreadable.",
            "Delete it, then set the limit again with `heliotrope cache`.",
        )

    def entries(self) -> list[CachedFile]:
        """Most recently used first."""
        return sorted(self._files(rf"{HASH_PATTERN}\.safetensors"), key=lambda each: -each.used_at_s)

    def new_download(self) -> Path:
        """Return a path for a new download. It is no cache entry until `admit` renames it."""
        # A damaged limit is reported before the download, not after it.
        _ = self.max_bytes
        self._folder.mkdir(parents=True, exist_ok=True)
        for each in self._files(r"[0-9a-f-]+\.part"):
            if time.time() - each.used_at_s > _ABANDONED_S:
                each.file.unlink(missing_ok=True)
        return self._folder / f"{uuid.uuid4()}.part"

    def admit(self, download: Path, hash: str) -> Path | None:
        """Move a download, whose bytes have this hash, into the cache. Returns None if it does not fit."""
        space_bytes = self.max_bytes - download.stat().st_size
        if space_bytes < 0:
            return None
        evicted = []
        for each in self.entries():
            if each.file.stem != hash:
                space_bytes -= each.size_bytes
                if space_bytes < 0:
                    evicted.append(each)
        if any(time.time() - each.used_at_s < _IN_USE_S for each in evicted):
            return None
        for each in evicted:
            each.file.unlink(missing_ok=True)
        return download.replace(self._folder / f"{hash}.safetensors")

    def _files(self, pattern: str) -> list[CachedFile]:
        found = []
        with suppress(OSError):
            for file in self._folder.iterdir():
                if re.fullmatch(pattern, file.name) and file.is_file():
                    with suppress(FileNotFoundError):
                        status = file.stat()
                        found.append(CachedFile(file, status.st_size, status.st_mtime))
        return found
