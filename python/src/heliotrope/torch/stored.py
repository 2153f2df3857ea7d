"""How a tensor is stored on this rank: whole, as a DTensor, or in DeepSpeed's ZeRO partitions."""

from __future__ import annotations

import sys
from itertools import pairwise, product
from typing import Any

import torch
import torch.distributed as dist

from heliotrope.errors import HelioError
from heliotrope.torch.parameters import Shard
from heliotrope.torch.regions import FlatRange, Region, Shape


class Stored:
    """A tensor that this rank holds whole. Subclasses hold a part."""

    def __init__(self, tensor: torch.Tensor) -> None:
        self.tensor: Any = tensor

    @property
    def shape(self) -> Shape:
        """The shape of the whole tensor."""
        return tuple(self.tensor.shape)

    @property
    def dtype(self) -> torch.dtype:
        return self.tensor.dtype  # type: ignore[no-any-return]

    def local(self) -> torch.Tensor:
        """A writable view of all values on this rank."""
        return self.tensor.detach()  # type: ignore[no-any-return]

    def regions(self) -> list[Region]:
        return [Shard((0,) * len(self.shape), self.shape)]

    def views(self, local: torch.Tensor) -> list[torch.Tensor]:
        """One view for each region, of `local()` or of a tensor like it."""
        return [local]

    def whole(self) -> torch.Tensor:
        """All values. A collective of the ranks that hold this tensor."""
        return self.local()

    def mesh_ranks(self) -> list[int]:
        """The ranks over which a DTensor is sharded or replicated."""
        return []


def is_localized(tensor: torch.Tensor) -> bool:
    """Whether DDP has replaced a tensor-parallel DTensor with this shard of it."""
    return hasattr(tensor, "_st_info")


def stored(tensor: torch.Tensor) -> Stored:
    distributed = sys.modules.get("torch.distributed.tensor")
    if distributed is not None and isinstance(tensor, distributed.DTensor):
        return _Distributed(tensor, tensor._spec)
    if is_localized(tensor):
        return _Localized(tensor, vars(tensor)["_st_info"])
    if hasattr(tensor, "ds_id"):
        return _PartitionedParameter(tensor)
    return _PartitionedMaster(tensor) if hasattr(tensor, "_hp_mapping") else Stored(tensor)


class _Distributed(Stored):
    """A DTensor. A strided shard has several regions."""

    def __init__(self, tensor: torch.Tensor, spec: Any) -> None:
        super().__init__(tensor)
        self._spec = spec
        self._found: list[tuple[Shard, Shard]] | None = None

    @property
    def shape(self) -> Shape:
        return tuple(self._spec.shape)

    def local(self) -> torch.Tensor:
        return self.tensor._local_tensor.detach()  # type: ignore[no-any-return]

    def regions(self) -> list[Region]:
        return [whole for whole, _ in self._boxes()]

    def views(self, local: torch.Tensor) -> list[torch.Tensor]:
        boxes = self._boxes()
        return [local] if len(boxes) == 1 else [local[box.slices] for _, box in boxes]

    def whole(self) -> torch.Tensor:
        from torch.distributed.tensor import DTensor

        local = self.local()
        # FSDP2 may offload shards to host memory, for which NCCL has no collectives.
        moved = local.to(self._spec.mesh.device_type)
        sharded = DTensor(moved, self._spec, requires_grad=False)
        return sharded.full_tensor().to(local.device)

    def mesh_ranks(self) -> list[int]:
        return self._spec.mesh.mesh.flatten().tolist()  # type: ignore[no-any-return]

    def _boxes(self) -> list[tuple[Shard, Shard]]:
        """Each region, in the whole tensor and in the local one."""
        if self._found is None:
            self._found = [
                (
                    Shard(tuple(run[0] for run in runs), tuple(run[2] for run in runs)),
                    Shard(tuple(run[1] for run in runs), tuple(run[2] for run in runs)),
                )
                for runs in product(*map(_runs, self._indices()))
            ]
        return self._found

    def _indices(self) -> list[torch.Tensor]:
        """For each dimension, the indices that this rank holds. PyTorch's own splits select them."""
        mesh, placements = self._spec.mesh, self._spec.placements
        coordinate = mesh.get_coordinate()
        if coordinate is None:
            raise HelioError(
                "HELIO-2003",
                f"Rank {dist.get_rank()} has a DTensor of shape {self.shape}, but is not in its mesh.",
                "On each rank, delete the layers that other ranks hold.",
            )
        indices = [torch.arange(size, device="cpu") for size in self.shape]
        for axis, placement in enumerate(placements):
            if hasattr(placement, "_split_tensor"):
                along = indices[placement.dim].view((1,) * placement.dim + (-1,))
                parts, _ = placement._split_tensor(along, mesh.size(axis), with_padding=False)
                indices[placement.dim] = parts[coordinate[axis]].reshape(-1)
        is_known = all(each.is_replicate() or hasattr(each, "_split_tensor") for each in placements)
        local = self.local()
        sizes = torch.Size(map(len, indices))
        if not is_known or (sizes != local.shape and (sizes.numel(), local.numel()) != (0, 0)):
            raise HelioError(
                "HELIO-2003",
                f"A DTensor of shape {self.shape} has the placements {placements} and a shard of shape "
                f"{tuple(local.shape)}, whose position in the tensor is unknown.",
                "Use Shard and Replicate placements, with the sizes of torch.chunk.",
            )
        return indices


class _Localized(_Distributed):
    def local(self) -> torch.Tensor:
        return self.tensor.detach()  # type: ignore[no-any-return]


def _runs(indices: torch.Tensor) -> list[tuple[int, int, int]]:
    """Each run of consecutive indices: its first index, its position and its length."""
    if len(indices) == 0:
        return []
    starts = [0, *((indices.diff() != 1).nonzero().flatten() + 1).tolist(), len(indices)]
    return [(int(indices[at]), at, end - at) for at, end in pairwise(starts)]


class _Partitioned(Stored):
    """A range of the flattened tensor."""

    def _start(self) -> int:
        raise NotImplementedError

    def _group(self) -> dist.ProcessGroup:
        raise NotImplementedError

    def regions(self) -> list[Region]:
        count = self.local().numel()
        return [FlatRange(self._start(), self._start() + count)] if count > 0 else []

    def whole(self) -> torch.Tensor:
        local = self.local()
        flat = torch.zeros(self.shape, dtype=self.dtype, device=self.tensor.device).view(-1)
        flat[self._start() :][: local.numel()] = local
        # A sum of bytes is exact, also for negative zeros.
        dist.all_reduce(flat.view(torch.uint8), group=self._group())
        return flat.view(self.shape)


class _PartitionedMaster(_Partitioned):
    """ZeRO-1 and 2: a partition of the master weights. Every rank also has a whole copy to compute with."""

    @property
    def dtype(self) -> torch.dtype:
        return self.local().dtype

    def local(self) -> torch.Tensor:
        mapping = self.tensor._hp_mapping
        if mapping is None:
            return torch.empty(0, dtype=torch.float32, device=self.tensor.device)
        return mapping.hp_fragment.detach()  # type: ignore[no-any-return]

    def _start(self) -> int:
        mapping = self.tensor._hp_mapping
        return 0 if mapping is None else int(mapping.lp_fragment_address.start)

    def _group(self) -> dist.ProcessGroup:
        return self.tensor._dp_group  # type: ignore[no-any-return]


class _PartitionedParameter(_Partitioned):
    """ZeRO-3: a partition of the master weights or, for a frozen parameter, of the parameter."""

    @property
    def shape(self) -> Shape:
        return tuple(self.tensor.ds_shape)

    @property
    def dtype(self) -> torch.dtype:
        return self.local().dtype

    def local(self) -> torch.Tensor:
        parameter, optimizer = self.tensor, getattr(self.tensor, "_z3_optimizer", None)
        position = optimizer and optimizer.grad_position.get(optimizer.get_param_id(parameter))
        if optimizer is None or position is None:
            padded = parameter.ds_tensor
        else:
            group, offset, count = position
            padded = optimizer.fp32_partitioned_groups_flat[group].narrow(0, offset, count)
        return padded.detach()[: max(0, parameter.ds_numel - self._start())]  # type: ignore[no-any-return]

    def _start(self) -> int:
        return int(dist.get_rank(self._group()) * self.tensor.ds_tensor.ds_numel)

    def _group(self) -> dist.ProcessGroup:
        return self.tensor.ds_process_group  # type: ignore[no-any-return]
