"""Fingerprint of the model state that affects outputs but is never exchanged.

It covers frozen tensors, buffers, adapter scaling and config settings. The first island's fingerprint becomes
the run's, and every other island checks its own against it.
"""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from typing import Any

from heliotrope.errors import HelioError

ADAPTER_SCALING = "adapter scaling (lora_alpha / r)"

# Computed buffers, such as rotary tables, differ in their last bits between devices.
_BUFFER_TOLERANCE = 1e-4


@dataclass(frozen=True, slots=True)
class Fingerprint:
    # SHA-256 of each frozen parameter and persistent buffer, by name.
    hashes: dict[str, str] = field(default_factory=dict)
    # For each float buffer: element count, norm, and projection onto a fixed direction.
    sketches: dict[str, list[float]] = field(default_factory=dict)
    settings: dict[str, Any] = field(default_factory=dict)

    def to_json(self) -> str:
        return json.dumps(asdict(self), default=str)

    @staticmethod
    def of_run(preparation: str) -> Fingerprint | None:
        """Read the run's fingerprint; None if no island has described the model.

        :raises HelioError: HELIO-4004 if it is malformed
        """
        try:
            text = json.loads(preparation or "{}").get("fingerprint")
            if text is None:
                return None
            read = json.loads(text)
            sketches = {
                name: [float(count), float(norm), float(projection)]
                for name, (count, norm, projection) in read["sketches"].items()
            }
            return Fingerprint(dict(read["hashes"]), sketches, dict(read["settings"]))
        except ValueError, TypeError, KeyError, AttributeError:
            raise HelioError(
                "HELIO-4004",
                "The fingerprint of the run's model cannot be read.",
                "Install the version of Heliotrope that the run's first island has.",
            ) from None

    def require_same(self, run: Fingerprint) -> None:
        """:raises HelioError: HELIO-4006, naming the first difference"""
        require_settings(json.loads(self.to_json())["settings"], run.settings)
        for name in (*self.hashes, *run.hashes):
            if name not in self.hashes or name not in run.hashes:
                has, lacks = ("here", "in the run") if name in self.hashes else ("in the run", "here")
                raise HelioError(
                    "HELIO-4006",
                    f"{name} is a frozen tensor {has}, and not {lacks}.",
                    "Build the model as the run's first island does, with the same local_buffers.",
                )
            if self.hashes[name] != run.hashes[name] and not self._is_close(name, run):
                raise _differs(name)
        # Non-persistent buffers may be caches that grow, so only those of equal size are compared.
        for name, (count, *_) in self.sketches.items():
            if name in run.sketches and run.sketches[name][0] == count and not self._is_close(name, run):
                raise _differs(name)

    def _is_close(self, name: str, run: Fingerprint) -> bool:
        own, other = self.sketches.get(name), run.sketches.get(name)
        if own is None or other is None or own[0] != other[0]:
            return False
        return all(abs(a - b) <= _BUFFER_TOLERANCE * other[1] for a, b in zip(own, other, strict=True))


def _differs(name: str) -> HelioError:
    return HelioError(
        "HELIO-4006",
        f"{name} is not exchanged, and has other values here than in the run.",
        "Load the same weights in the same precision on every island; build random tensors with the same "
        "seed. If it is a buffer that may differ, name it in local_buffers.",
    )


def require_settings(own: Mapping[str, Any], run: Mapping[str, Any]) -> None:
    """Compare the settings that both sides have. Others are ignored, because library versions add settings.

    :raises HelioError: HELIO-4006, naming the first that differs
    """
    for name, value in own.items():
        other = run.get(name, value)
        are_numbers = isinstance(value, int | float) and isinstance(other, int | float)
        if value != other and not (are_numbers and math.isclose(value, other, rel_tol=1e-6)):
            raise HelioError(
                "HELIO-4006",
                f"The {name} is {_shown(other)} in the run, and {_shown(value)} in the model here.",
                "Build the model with the run's value: otherwise the saved model computes something else.",
            )


def _shown(value: object) -> str:
    return f"{value:g}" if isinstance(value, float) else json.dumps(value, default=str)[:100]


def settings_of_run_file(model: Mapping[str, Any]) -> dict[str, Any]:
    """Settings of a built-in architecture that no tensor shape reveals, by their `transformers` names."""
    if "config" in model:
        return function_settings(model["config"])
    heads = model.get("heads", 4)
    if model["architecture"] == "gpt2":
        return function_settings({"n_head": heads, "layer_norm_epsilon": 1e-5})
    if model["architecture"] != "llama":
        return {}
    return function_settings(
        {
            "num_attention_heads": heads,
            "hidden_act": "silu",
            "rms_norm_eps": model.get("normEpsilon", 1e-5),
            "rope_theta": model.get("ropeTheta", 10_000),
        }
    )


_FUNCTION_KEYS = (
    *("num_attention_heads", "n_head", "hidden_act", "rms_norm_eps", "layer_norm_epsilon"),
    *("rope_theta", "rope_type", "factor"),
)


def function_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """The output-affecting keys of a config.json, for any `transformers` layout of the RoPE settings."""
    rope = config.get("rope_parameters") or config.get("rope_scaling") or {}
    flat = {"rope_type": rope.get("type", "default"), **config, **rope}
    return {f"setting {key}": flat[key] for key in _FUNCTION_KEYS if flat.get(key) is not None}
