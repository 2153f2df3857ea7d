"""Finds the resize, crop and normalization with which Node reproduces a checkpoint's image processor.

Each processor class gives `size` its own meaning. So the candidates are compared with the processor's output
on noise, and a processor that none reproduces is refused.
"""

from __future__ import annotations

import itertools
import json
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from heliotrope.builtin.models.libraries import load_library, summary_of
from heliotrope.errors import HelioError

# Heights and widths. Their margins around a crop have every remainder that the roundings treat differently.
_SIZES = ((301, 433), (397, 251), (280, 283), (90, 67), (259, 366))
# Mean difference in 8-bit levels. Pillow and torchvision round differently; another filter differs by over 2.
_TOLERANCE = 0.6
_FILTERS = ("bilinear", "bicubic", "lanczos")


def image_transform(files: Mapping[str, Any]) -> dict[str, Any]:
    """The `transform` of `src/data/images/transform.ts`, and the `scaling` of pixels from 0 to 1.

    :param files: the checkpoint's JSON files that define its processor, by name
    :raises HelioError: HELIO-4006
    """
    pillow = load_library("PIL.Image", "image classifiers")
    try:
        processor = _load(files)

        def process(pixels: NDArray[np.uint8]) -> Any:
            return (
                processor(pillow.fromarray(pixels), return_tensors="pt")["pixel_values"][0].double().numpy()
            )

        black, white = (process(np.full((64, 64, 3), level, np.uint8)).mean((1, 2)) for level in (0, 255))
        random = np.random.default_rng(0)
        images = [random.integers(0, 256, (*size, 3), np.uint8) for size in _SIZES]
        wanted = [255 * (process(image).transpose(1, 2, 0) - black) / (white - black) for image in images]
    except HelioError:
        raise
    except Exception as error:
        raise _unsupported(f"fails with {summary_of(error)}") from error
    crop = list(wanted[0].shape[:2])
    if any(each.shape != (*crop, 3) for each in wanted):
        raise _unsupported("does not give all images one size and three channels")
    for resize, name, rounding in itertools.product(_resizes(processor, crop), _FILTERS, ("down", "even")):
        transform = {"resize": resize, "crop": crop, "filter": name, "rounding": rounding}
        results = (_apply(pillow, transform, image) for image in images)
        if all(
            own.shape == each.shape and np.abs(own - each).mean() < _TOLERANCE
            for own, each in zip(results, wanted, strict=True)
        ):
            scaling = {"mean": -black / (white - black), "deviation": 1 / (white - black)}
            return {"transform": transform, "scaling": {k: v.round(6).tolist() for k, v in scaling.items()}}
    raise _unsupported("does more than resize, crop and normalize")


def _load(files: Mapping[str, Any]) -> Any:
    auto = load_library("transformers", "image classifiers").AutoImageProcessor
    with tempfile.TemporaryDirectory() as folder:
        for name in files.keys() & {"config.json", "preprocessor_config.json"}:
            Path(folder, name).write_text(json.dumps(files[name]), encoding="utf-8")
        return auto.from_pretrained(folder, local_files_only=True, trust_remote_code=False)


def _resizes(processor: Any, crop: list[int]) -> Iterator[int | list[int]]:
    """Candidates: the length of the shorter side, or the height and width."""
    size = dict(getattr(processor, "size", None) or {})
    share = getattr(processor, "data_config", {}).get("crop_pct") or getattr(processor, "crop_pct", None)
    yield crop
    if size.get("height") and size.get("width"):
        yield [size["height"], size["width"]]
    for side in dict.fromkeys([size.get("shortest_edge") or crop[0], int(crop[0] / (share or 0.875))]):
        yield side
        yield [side, side]


def _apply(pillow: Any, transform: Mapping[str, Any], pixels: NDArray[np.uint8]) -> NDArray[np.float64]:
    resize, (height, width) = transform["resize"], transform["crop"]
    if isinstance(resize, int):
        resize = [resize * side // min(pixels.shape[:2]) for side in pixels.shape[:2]]
    resized = pillow.fromarray(pixels).resize(resize[::-1], pillow.Resampling[transform["filter"].upper()])
    whole: Callable[[float], int] = int if transform["rounding"] == "down" else round
    top, left = (whole((side - kept) / 2) for side, kept in zip(resize, (height, width), strict=True))
    return np.asarray(resized, np.float64)[top : top + height, left : left + width]


def _unsupported(problem: str) -> HelioError:
    return HelioError(
        "HELIO-4006",
        f"The base model's image processor {problem}.",
        "Check its preprocessor_config.json, or choose another model.",
    )
