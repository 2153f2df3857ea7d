"""A base in the shards that `transformers` writes."""

import pytest
import torch

from heliotrope.builtin.models.base_file import StoredForm, stored_form
from heliotrope.builtin.models.layers import Dense
from heliotrope.builtin.models.weights import Holding, allocate, frozen_bytes, load_matrices
from tests.builtin.tiny_bases import CPU, tiny_model


@pytest.mark.parametrize("streamed", [False, True])
def test_an_index_stands_for_its_shards(streamed, tmp_path):
    reference = tiny_model("llama")
    reference.save_pretrained(tmp_path, max_shard_size="4KB")
    index, shards = tmp_path / "model.safetensors.index.json", list(tmp_path.glob("*.safetensors"))
    assert len(shards) > 2
    linears = {n: m for n, m in reference.model.named_modules() if isinstance(m, torch.nn.Linear)}
    model = torch.nn.Module()
    for name, linear in linears.items():
        *parents, leaf = f"model.{name}".split(".")
        parent = model
        for key in parents:
            if not hasattr(parent, key):
                parent.add_module(key, torch.nn.Module())
            parent = getattr(parent, key)
        with torch.device("meta"):
            parent.add_module(leaf, Dense(linear.in_features, linear.out_features, bias=False))
    model.requires_grad_(False)
    assert frozen_bytes(model, index, quantized=False) == sum(each.stat().st_size for each in shards)
    assert stored_form({"model": {}}, index) == StoredForm()

    allocate(model, CPU, index)
    load_matrices([model], CPU, index, Holding(streamed_rows=streamed), print)
    for name, linear in linears.items():
        found = model.get_submodule(f"model.{name}")(torch.eye(linear.in_features))
        torch.testing.assert_close(found, linear.weight.T)
