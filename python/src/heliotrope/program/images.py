"""The images of records, as the PNG and JPEG files that the program reads."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Any

_SIGNATURES = {b"\x89PNG": "png", b"\xff\xd8\xff": "jpg"}
# Formats that the program does not decode: GIF, BMP, TIFF, WebP and AVIF.
_CONVERTED = re.compile(rb"GIF8|BM|II\*\0|MM\0\*|RIFF....WEBP|....ftypavi[fs]", re.DOTALL)
_EXTENSIONS = (".png", ".jpg", ".jpeg", ".jpe", ".jfif", ".gif", ".bmp", ".tif", ".tiff", ".webp", ".avif")
_PNG_MODES = ("1", "L", "LA", "I;16", "P", "RGB", "RGBA")


@dataclass(frozen=True)
class Picture:
    content: bytes
    extension: str


def is_image_path(path: Any) -> bool:
    return str(path)[-5:].lower().endswith(_EXTENSIONS)


def picture_of(value: Any) -> Picture | None:
    """The file of a PIL image, of encoded bytes, or of an image as `datasets` stores it. Otherwise None."""
    if hasattr(value, "getbands"):
        return _as_png(value)
    if isinstance(value, bytes):
        return _encoded(value)
    if not (isinstance(value, Mapping) and value.keys() == {"bytes", "path"}):
        return None
    content, path = value["bytes"], value["path"]
    if content is None and path is not None:
        if not os.path.isfile(path):
            # `datasets` also names files in archives and on the Hub.
            return _as_png(import_module("datasets").Image().decode_example(value))
        content = Path(path).read_bytes()
    # The program names a damaged image in a notice, and leaves it out.
    return _encoded(content or b"") or Picture(content or b"", "png")


def _encoded(content: bytes) -> Picture | None:
    for signature, extension in _SIGNATURES.items():
        if content.startswith(signature):
            return Picture(content, extension)
    if _CONVERTED.match(content) is None:
        return None
    try:
        return _as_png(import_module("PIL.Image").open(io.BytesIO(content)))
    except OSError:
        return None


def _as_png(image: Any) -> Picture:
    file = io.BytesIO()
    (image if image.mode in _PNG_MODES else image.convert("RGB")).save(file, "PNG", compress_level=1)
    return Picture(file.getvalue(), "png")
