"""Messages of the sliced exchange (capability `slices`). Mirrors `src/exchange/protocol/slices.ts`.

The WebSocket carries URLs and hashes. The slices travel by HTTP, and each is encoded on its own.
"""

import hashlib
from collections.abc import Sequence
from typing import Annotated, Final, Literal, NotRequired, TypedDict

from heliotrope.protocol.frames import Content, Counter, Form, Hash, Signature
from heliotrope.protocol.hashes import Bytes
from heliotrope.protocol.manifest import FragmentNumber, NumberCodec
from heliotrope.protocol.schema import Limits

MAX_SLICES: Final = 4_096
"""Maximum number of slices in a fragment."""
MAX_SLICE_REQUESTS: Final = 256
"""Concurrent requests per island that the host's own port accepts."""

_Slice = Annotated[int, Limits(0, MAX_SLICES - 1)]
_Upload = Annotated[str, Limits(pattern="[A-Za-z0-9_-]{8,32}")]
# A path on the host, or the presigned URL of an object in a bucket.
_Url = Annotated[str, Limits(most=4_000, pattern=r"(/[^/\\]|https?://).*")]


class UploadBegin(TypedDict):
    """Answers a `pull`. `upload` is a random name for these bytes; repeating it renews their URLs."""

    kind: Literal["upload-begin"]
    upload: _Upload
    fragment: FragmentNumber
    version: Counter
    round: Counter
    steps: Counter
    tokens: Counter
    form: Form
    codec: NumberCodec


class UploadUrls(TypedDict):
    """One URL per slice; None for a slice that the host has. An empty list cancels the upload."""

    kind: Literal["upload-urls"]
    upload: _Upload
    urls: Annotated[list[_Url | None], Limits(most=MAX_SLICES)]


class UploadSlice(TypedDict):
    kind: Literal["upload-slice"]
    upload: _Upload
    slice: _Slice
    hash: Hash


class UploadEnd(TypedDict):
    """`signature` signs `update_text` with `slices_hash`. `busyMs` is the time with an open request."""

    kind: Literal["upload-end"]
    upload: _Upload
    signature: Signature
    busyMs: NotRequired[Annotated[float, Limits(0)]]


class DownloadBegin(TypedDict):
    """Replaces a `merged` or `global` transfer, in the same position among the messages."""

    kind: Literal["download-begin"]
    download: Counter
    content: Content


class DownloadSlice(TypedDict):
    kind: Literal["download-slice"]
    download: Counter
    slice: _Slice
    url: _Url
    hash: Hash


class DownloadEnd(TypedDict):
    """The island needs no more slices of this download, and has fetched `bytes`."""

    kind: Literal["download-end"]
    download: Counter
    bytes: Counter
    busyMs: NotRequired[Annotated[float, Limits(0)]]


def slice_hash(payload: Bytes) -> str:
    return hashlib.sha256(payload).hexdigest()


def slices_hash(hashes: Sequence[str]) -> str:
    """The hash that an island signs for a sliced update, from its slices' hashes in order."""
    return hashlib.sha256("\n".join(["heliotrope slices", *hashes]).encode()).hexdigest()
