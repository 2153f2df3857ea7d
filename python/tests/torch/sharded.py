"""Run by torchrun on two ranks: fragments of a model with a tied head, sharded unevenly by FSDP2."""

import numpy as np
import torch
import torch.distributed as dist
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard

from heliotrope.protocol.manifest import Fragment, Tensor
from heliotrope.torch.fragments import ModelFragments
from heliotrope.torch.parameters import plain_name, reshard
from heliotrope.torch.ranks import Ranks

ROWS = 97


class Tied(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.embed = nn.Embedding(ROWS, 8)
        self.block = nn.Linear(8, 8, bias=True)
        self.scale = nn.Parameter(torch.ones(1))
        self.head = nn.Linear(8, ROWS, bias=False)
        self.head.weight = self.embed.weight

    def forward(self, ids: torch.Tensor) -> torch.Tensor:
        return self.head(self.scale * self.block(self.embed(ids)))


def fragments_of(model: nn.Module) -> list[Fragment]:
    """Two fragments, in a different order than the model's parameters."""
    named = [(plain_name(name), tuple(p.shape)) for name, p in model.named_parameters()]
    cut = [named[::-2], [each for each in named if each not in named[::-2]]]
    made = []
    for number, tensors in enumerate(cut):
        at, laid = 0, []
        for name, shape in tensors:
            laid.append(Tensor(name, shape, "other", number, at))
            at += laid[-1].elements
        made.append(Fragment(at, tuple(laid)))
    return made


def main() -> None:
    dist.init_process_group("gloo")
    torch.manual_seed(3)
    whole, model = Tied(), Tied()
    model.load_state_dict(whole.state_dict())
    ids = torch.arange(ROWS)[None]
    mesh = init_device_mesh("cpu", (dist.get_world_size(),))
    fully_shard(model.block, mesh=mesh)
    fully_shard(model, mesh=mesh)
    ranks = Ranks(60)
    fragments = fragments_of(whole)
    named = {plain_name(name): p for name, p in model.named_parameters()}
    exchanged = ModelFragments(named, fragments, ranks)
    own = dict(whole.named_parameters())

    for number, fragment in enumerate(fragments):
        into = np.full(fragment.elements, np.nan, np.float32) if ranks.is_first else None
        assert exchanged.read(number, into)
        if into is not None:
            expected = torch.cat([own[tensor.name].detach().reshape(-1) for tensor in fragment.tensors])
            np.testing.assert_array_equal(into, expected.numpy())

    # A forward pass without a backward pass leaves the root's parameters gathered, so writes need a reshard.
    with torch.no_grad():
        before = model(ids)
    for number, fragment in enumerate(fragments):
        new = np.arange(fragment.elements, dtype=np.float32) / 1000 if ranks.is_first else None
        reshard(model)
        exchanged.write(exchanged.received(number, new), 0.25, None)
        for tensor in fragment.tensors:
            part = torch.arange(fragment.elements)[tensor.offset : tensor.offset + tensor.elements]
            own[tensor.name].data.mul_(0.25).add_(part.view(tensor.shape) / 1000, alpha=0.75)
    with torch.no_grad():
        after = model(ids)
    torch.testing.assert_close(after, whole(ids).detach(), rtol=1e-5, atol=1e-5)
    assert not torch.allclose(before, after)
    # The head and the embedding must still be tied.
    assert model.head.weight is model.embed.weight
    dist.destroy_process_group()


if __name__ == "__main__":
    main()
