"""Every model family and config option, compared with `transformers` and PEFT
(`test/fixtures/make_bases.py`).
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

torch = pytest.importorskip("torch", reason="PyTorch is not installed", exc_type=ImportError)
import torch.nn.functional as F  # noqa: E402, N812
from safetensors.torch import load_file  # noqa: E402

from heliotrope.builtin.models.families import build_model  # noqa: E402
from heliotrope.errors import HelioError  # noqa: E402

BASES = Path(__file__).parents[3] / "test/fixtures/bases"


def wave(elements: int, k: int) -> torch.Tensor:
    """The values that `make_bases.py` uses for adapters and gradient weights."""
    return torch.sin(0.7 * torch.arange(elements, dtype=torch.float64) + k)


def job(name: str, context: int, **more: Any) -> dict[str, Any]:
    config = json.loads((BASES / name / "config.json").read_text())
    model = {"architecture": "base", "base": name, "config": {**config, **more.pop("config", {})}, **more}
    return {"model": model, "context": context, "inner": {"recompute": False}}


def weights(name: str) -> dict[str, torch.Tensor]:
    files = (load_file(file) for file in (BASES / name).glob("*.safetensors"))
    return {key: tensor.float() for file in files for key, tensor in file.items()}


@pytest.mark.parametrize("adapted", [False, True], ids=["whole", "lora"])
@pytest.mark.parametrize("name", sorted(folder.name for folder in BASES.iterdir()))
def test_a_base_model_matches_transformers(name: str, adapted: bool) -> None:
    expected = json.loads((BASES / name / "expected.json").read_text())
    tokens, targets = (torch.tensor(expected[key]) for key in ("tokens", "targets"))
    more = {"lora": {"rank": 2, "alpha": 3}} if adapted else {}
    model = build_model(job(name, len(tokens), **more), expected["vocabulary"], [], 0)
    adapters = sorted(name for name, _ in model.named_parameters() if "lora_" in name)
    with torch.no_grad():
        for key, parameter in model.named_parameters():
            given = (
                0.2 * wave(parameter.numel(), adapters.index(key)) if key in adapters else weights(name)[key]
            )
            parameter.copy_(given.view_as(parameter))
    logits = model(tokens[None])[0]
    loss = F.cross_entropy(logits, targets)
    loss.backward()

    reference = expected["lora" if adapted else "whole"]
    rows = reference["logits"]
    assert loss.item() == pytest.approx(reference["loss"], abs=1e-5)
    assert logits.flatten()[-len(rows) :].tolist() == pytest.approx(rows, abs=1e-4)
    trained = {key: p.grad.double().flatten() for key, p in model.named_parameters() if p.requires_grad}
    assert trained.keys() == reference["gradients"].keys()
    for key, (norm, product) in reference["gradients"].items():
        gradient = trained[key]
        assert gradient.norm().item() == pytest.approx(norm, rel=1e-4, abs=1e-6), key
        along = (gradient * wave(len(gradient), 0)).sum().item()
        assert along == pytest.approx(product, abs=1e-4 * (norm + 1e-3) * len(gradient) ** 0.5), key


def test_an_unknown_config_key_is_refused() -> None:
    with pytest.raises(HelioError, match="softcap: 30"):
        build_model(job("llama", 8, config={"softcap": 30}), 32, [], 0)


def test_a_context_longer_than_the_sliding_window_is_refused() -> None:
    with pytest.raises(HelioError, match="sliding_window"):
        build_model(job("mistral-window", 16, config={"sliding_window": 12}), 32, [], 0)


def test_an_unknown_architecture_is_refused() -> None:
    with pytest.raises(HelioError, match="architecture rwkv"):
        build_model(job("llama", 8, config={"model_type": "rwkv"}), 32, [], 0)
