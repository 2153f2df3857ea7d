"""The built-in loop's checkpoints, which any number of ranks can load.

Ranks that share a folder write in parallel with `torch.distributed.checkpoint` (DCP), as `checkpoint-N.dcp/`.
Otherwise rank 0 writes `checkpoint-N.safetensors`, one tensor at a time.
"""

from __future__ import annotations

import json
import secrets
import shutil
import warnings
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import torch
from safetensors import safe_open

from heliotrope import _platform
from heliotrope.errors import HelioError, explain_os_error
from heliotrope.torch.codec_state import Part, fill, gather_whole
from heliotrope.torch.model_file import load_model, write_model
from heliotrope.torch.ranks import Ranks

# Checkpoints to keep: as many as the run keeps, plus one in progress.
_KEPT_CHECKPOINTS = 3
_SUFFIXES = (".dcp", ".safetensors")
_ABOUT = "about.json"


def find_checkpoint(folder: Path, name: str | None) -> Path | None:
    """The checkpoint with this name, or the latest."""
    found = [each for each in _checkpoints(folder) if name is None or each.stem == f"checkpoint-{name}"]
    return found[-1] if found else None


def describe_checkpoint(path: Path) -> tuple[Any, set[str]]:
    """A checkpoint's metadata and the names of its tensors. Raises HELIO-3001 if it is damaged."""
    try:
        if path.is_dir():
            return json.loads((path / _ABOUT).read_text("utf-8")), set(_stored(path))
        with safe_open(path, "pt") as saved:
            return saved.metadata(), set(saved.keys())
    except Exception as error:
        raise damaged(path) from error


def write_checkpoint(
    path: Path,
    tensors: Mapping[str, torch.Tensor],
    parts: Sequence[Part],
    about: Mapping[str, str],
    arrays: int,
    ranks: Ranks,
) -> None:
    """Write a checkpoint atomically and delete the oldest ones. A collective.

    :param path: without a suffix
    :param parts: this rank's share of the codec state, which has this many `arrays`
    :raises HelioError: HELIO-3002 to 3004 on a file system error
    """
    unfinished = path.with_suffix(".tmp")
    try:
        if ranks.is_first:
            path.parent.mkdir(parents=True, exist_ok=True)
            for left in path.parent.glob("checkpoint-*.tmp"):
                _delete(left)
        is_shared = ranks.size > 1 and _share_folder(unfinished, about, ranks)
        if is_shared:
            with _dcp() as dcp:
                state = {**tensors, **{_key(part): part[2] for part in parts}}
                dcp.save(state, checkpoint_id=unfinished, process_group=ranks.group)
        else:
            whole = {
                f"exchange/{i}": each.numpy() for i, each in enumerate(gather_whole(parts, arrays, ranks))
            }
            write_model(tensors, ranks, unfinished if ranks.is_first else None, whole, about)
        if ranks.is_first:
            _publish(unfinished, path.with_suffix(".dcp" if is_shared else ".safetensors"))
    except OSError as error:
        raise explain_os_error(error, f"write a checkpoint into {path.parent}") from error


def load_checkpoint(
    path: Path, tensors: Mapping[str, torch.Tensor], parts: Sequence[Part], ranks: Ranks
) -> None:
    """Overwrite tensors and this rank's share of the codec state. A collective.

    :raises HelioError: HELIO-3001 if the checkpoint is damaged
    """
    try:
        sources = (_load_dcp if path.suffix == ".dcp" else _load_file)(path, tensors, parts, ranks)
    except HelioError:
        raise
    except Exception as error:
        raise damaged(path, f", or rank {ranks.rank} cannot read it ({error})") from error
    if not fill(parts, sources, ranks):
        raise damaged(path)


def damaged(path: Path, alternative: str = "") -> HelioError:
    return HelioError(
        "HELIO-3001",
        f"{path} is damaged{alternative}.",
        "Delete it. The island then continues with the run's model and a fresh optimizer state.",
    )


def _load_file(
    path: Path, tensors: Mapping[str, torch.Tensor], _: Sequence[Part], ranks: Ranks
) -> list[Part]:
    if not ranks.is_first:
        load_model(tensors, ranks, None)
        return []
    with safe_open(path, "pt") as saved:
        load_model(tensors, ranks, saved.get_tensor)
        keys = [key for key in list(saved.keys()) if key.startswith("exchange/")]
        return [(int(key.removeprefix("exchange/")), 0, saved.get_tensor(key)) for key in keys]


def _load_dcp(
    path: Path, tensors: Mapping[str, torch.Tensor], parts: Sequence[Part], ranks: Ranks
) -> list[Part]:
    """Owners read their slices in place. The ranks share the reading of slices that have another size."""
    sizes = {key: each.size[0] for key, each in _stored(path).items() if key.startswith("exchange/")}
    sources = [part for part in parts if sizes.get(_key(part)) == len(part[2])]
    others = sizes.keys() - {key for each in ranks.gathered(list(map(_key, sources))) for key in each}
    for key in sorted(others)[ranks.rank :: ranks.size]:
        _, number, start = key.split("/")
        sources.append((int(number), int(start), torch.empty(sizes[key], dtype=torch.float32, device="cpu")))
    with _dcp() as dcp:
        state = {**tensors, **{_key(part): part[2] for part in sources}}
        dcp.load(state, checkpoint_id=path, process_group=ranks.group, no_dist=ranks.size == 1)
    return sources


def _key(part: Part) -> str:
    return f"exchange/{part[0]}/{part[1]}"


def _stored(path: Path) -> Mapping[str, Any]:
    with _dcp() as dcp:
        stored: Mapping[str, Any] = dcp.FileSystemReader(path).read_metadata().state_dict_metadata
        return stored


@contextmanager
def _dcp() -> Iterator[Any]:
    """DCP, which is slow to import. It raises the first error of any rank, in place of its own wrapper."""
    import torch.distributed.checkpoint as dcp
    from torch.distributed.checkpoint.api import CheckpointException

    try:
        with warnings.catch_warnings():
            warnings.filterwarnings("ignore", "torch.distributed is (disabled|unavailable)")
            yield dcp
    except CheckpointException as failed:
        error = next(iter(failed.failures.values()))[0]
        raise error from None


def _share_folder(folder: Path, about: Mapping[str, str], ranks: Ranks) -> bool:
    """Create a folder with the metadata on rank 0, and keep it if all ranks see it."""
    text = ranks.told(json.dumps({**about, "id": secrets.token_hex(8)}))
    if ranks.is_first:
        folder.mkdir()
        (folder / _ABOUT).write_text(text, "utf-8")
    ranks.gathered_numbers(0)
    is_seen = False
    with suppress(OSError):
        is_seen = (folder / _ABOUT).read_text("utf-8") == text
    is_shared = all(ranks.gathered_numbers(is_seen))
    if ranks.is_first and not is_shared:
        _delete(folder)
    return is_shared


def _publish(unfinished: Path, path: Path) -> None:
    # A rename cannot replace a folder.
    _delete(path.with_suffix(".dcp"))
    _platform.replace_file(unfinished, path)
    if path.is_dir():
        _delete(path.with_suffix(".safetensors"))
    for old in _checkpoints(path.parent)[:-_KEPT_CHECKPOINTS]:
        _delete(old)


def _checkpoints(folder: Path) -> list[Path]:
    """Existing checkpoints, oldest first."""
    return sorted(each for each in folder.glob("checkpoint-*") if each.suffix in _SUFFIXES)


def _delete(path: Path) -> None:
    if path.is_dir():
        shutil.rmtree(path)
    else:
        _platform.delete_file(path)
