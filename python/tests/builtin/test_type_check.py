"""The check on a tiny copy refuses a model type that would train wrongly. The faults are put into Helium."""

# ruff: noqa: E402
import json

import pytest

transformers = pytest.importorskip("transformers", reason="transformers is not installed")
import torch
from transformers.models.helium import modeling_helium as helium

from heliotrope.builtin.models import type_check
from heliotrope.builtin.models.safe_config import safe_config
from heliotrope.errors import HelioError


def check(model_type="helium", **settings):
    """With the library's default sizes, which are those of a published model."""
    type_check._check.cache_clear()
    with torch.device("meta"):
        return type_check.checked_model({"config": {"model_type": model_type, **settings}}, 64)


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        (lambda y: y + y.mean(1, keepdim=True), "depends on later tokens"),
        (lambda y: y + y.mean(0, keepdim=True), "depends on another record"),
    ],
)
def test_refuses_a_leak(fault, message, monkeypatch):
    forward = helium.HeliumMLP.forward
    monkeypatch.setattr(helium.HeliumMLP, "forward", lambda self, x: fault(forward(self, x)))
    with pytest.raises(HelioError, match=f"this helium model.*{message}"):
        check(num_hidden_layers=3)


def test_refuses_another_loss():
    """Bamba's z-loss, which the trainer lacks."""
    with pytest.raises(HelioError, match=r"bamba.*its loss is") as refusal:
        check("bamba", num_hidden_layers=2, attn_layer_indices=[1], z_loss_coefficient=0.01)
    assert refusal.value.subcode == "model-refused"


def test_refuses_an_encoder():
    with pytest.raises(HelioError, match="bert"):
        check("bert", num_hidden_layers=1)


def test_leaves_the_random_state_alone():
    state = torch.get_rng_state()
    assert check(num_hidden_layers=3).caches
    assert torch.equal(torch.get_rng_state(), state)


def test_reads_the_floats_that_json_lacks():
    values = json.loads('{"model_type": "mamba2", "time_step_limit": [0, {"__float__": "Infinity"}]}')
    assert list(safe_config(values).time_step_limit) == [0.0, float("inf")]
