"""Keeps the tensors that a backward pass needs in the host's memory. It has not run on a real GPU."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any

import torch
from torch import Tensor
from torch.autograd import graph


class Offloading:
    """Uses pinned memory, so that the host need not wait for a copy, until the system refuses to pin more.

    Under WSL 2, a process can often pin only 1 to 2 GB. CUDA then reports "out of memory" although the GPU
    has room (microsoft/WSL#8447), and no smaller plan would help.
    """

    def __init__(self, device: torch.device) -> None:
        self._pins = device.type == "cuda"
        self._holds_unused_pins = False
        self.report: Callable[[str], None] = lambda _: None

    def saving(self) -> AbstractContextManager[None]:
        """The context of one forward pass."""
        if self._holds_unused_pins:
            # PyTorch keeps freed pinned blocks, and other copies need some of the limit.
            self._holds_unused_pins = False
            getattr(torch._C, "_host_emptyCache", lambda: None)()
        pinned, pageable = graph.save_on_cpu(pin_memory=True), graph.save_on_cpu()

        def pack(tensor: Tensor) -> Any:
            if not self._pins:
                return pageable.pack_hook(tensor)
            try:
                return pinned.pack_hook(tensor)
            except RuntimeError:
                # If the GPU itself is the cause, this copy fails too.
                packed = pageable.pack_hook(tensor)
            self._pins, self._holds_unused_pins = False, True
            self.report("the system limits pinned memory; offloading to pageable memory, which is slower")
            return packed

        # A pinned tensor may still be arriving, so only a copy on the same stream may read it.
        return graph.saved_tensors_hooks(pack, (pinned if self._pins else pageable).unpack_hook)
