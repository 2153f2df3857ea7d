"""Base models are kept between runs, by verified hash and within a limit."""

import os
from pathlib import Path

import pytest

from heliotrope.connection.base_cache import BaseCache, cache_tag
from heliotrope.connection.base_files import BaseFiles
from heliotrope.errors import HelioError
from heliotrope.protocol.frames import FrameAssembler, encode_frames
from heliotrope.protocol.hashes import PIECE_BYTES, content_hash

LARGE = b"weights." * (PIECE_BYTES // 4 + 1)


def join(folder: Path, base: bytes, declared: str | None = None, max_frames: int = 99) -> bool:
    """One life of an island. Returns whether the coordinator skipped the base."""
    files, name = BaseFiles(BaseCache(folder)), declared or content_hash(base)
    assembler = FrameAssembler(lambda _: 2**30, lambda *_: files.make(), (), files.cached)
    is_skipped = {"hash": cache_tag(name), "bytes": len(base)} in files.tags()
    try:
        frames = list(encode_frames({"kind": "base"}, base, name, len(base) if is_skipped else 0))
        assert assembler.skips_base(frames[0]) == is_skipped
        transfer = [assembler.accept(frame) for frame in frames[:max_frames]][-1]
        if max_frames >= len(frames):
            assert transfer is not None
            assert isinstance(transfer.payload, Path)
            assert transfer.payload.read_bytes() == base
        return is_skipped
    finally:
        files.close()


def test_a_restarted_island_skips_the_download(tmp_path: Path) -> None:
    assert [join(tmp_path, LARGE), join(tmp_path, LARGE)] == [False, True]


def test_the_tag_is_that_of_node_hosts() -> None:
    # printf 'heliotrope cached base\nab' | sha256sum
    assert cache_tag("ab") == "f4a71a89203c45e0a10fb265ee87d8334db5bc5d5f2c3479503675b45bfd459a"


def test_interrupted_and_mislabelled_downloads_leave_nothing(tmp_path: Path) -> None:
    join(tmp_path, LARGE, max_frames=1)
    with pytest.raises(HelioError, match="does not match its hash"):
        join(tmp_path, b"other", declared=content_hash(LARGE))
    assert list(tmp_path.iterdir()) == []


def test_a_damaged_file_is_downloaded_again(tmp_path: Path) -> None:
    join(tmp_path, b"weights")
    next(tmp_path.iterdir()).write_bytes(b"damaged")
    with pytest.raises(HelioError, match="A frame is damaged"):
        join(tmp_path, b"weights")
    assert [join(tmp_path, b"weights"), join(tmp_path, b"weights")] == [False, True]


def test_only_bases_that_are_not_in_use_are_evicted(tmp_path: Path) -> None:
    (tmp_path / "limit.json").write_text('{"maxBytes": 8}')
    cache = BaseCache(tmp_path)
    join(tmp_path, b"first")
    join(tmp_path, b"other")
    assert [each.file.read_bytes() for each in cache.entries()] == [b"first"]
    os.utime(cache.entries()[0].file, (0, 0))
    join(tmp_path, b"other")
    assert [each.file.read_bytes() for each in cache.entries()] == [b"other"]


@pytest.mark.parametrize("content", ["", '{"maxBytes": 8', '{"maxBytes": "8"}', '{"maxBytes": -1}', "[]"])
def test_a_damaged_limit_is_not_replaced_by_the_default(tmp_path: Path, content: str) -> None:
    (tmp_path / "limit.json").write_text(content)
    with pytest.raises(HelioError, match=r"limit\.json is damaged"):
        join(tmp_path, b"weights")
    assert [file.name for file in tmp_path.iterdir()] == ["limit.json"]
