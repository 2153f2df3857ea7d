"""The base of all transformer families: a stack of blocks, followed by an output head."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Any

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.models.compiled import compiled_block
from heliotrope.builtin.models.kv_cache import KvCache
from heliotrope.builtin.models.layers import Dropout, Embedding, residual_stream
from heliotrope.builtin.models.packed import Packed

# Gives the positions of a pass's tokens, and computes their attention.
Context = KvCache | Packed


class Blocks(nn.ModuleList):
    """Transformer blocks with two dropout layers each. Dropout layer 0 follows the embedding."""

    def __init__(self, blocks: Iterable[nn.Module], *, recompute: bool = False) -> None:
        super().__init__(blocks)
        self._checkpointed = len(self) if recompute else 0
        self._is_compiled = False

    def configure(self, checkpointed: int, *, compiled: bool) -> None:
        """Checkpoint the first `checkpointed` blocks. Both options apply only to passes with gradients."""
        self._checkpointed, self._is_compiled = checkpointed, compiled

    def forward(self, x: Tensor, dropout: Dropout | None, *shared: Tensor | Context | None) -> Tensor:
        is_training, x = torch.is_grad_enabled(), residual_stream(x)
        for number, block in enumerate(self):
            call = partial(compiled_block, block) if self._is_compiled and is_training else block
            given: tuple[Any, ...] = (x, dropout and dropout.layers(1 + 2 * number, 2), *shared)
            if is_training and number < self._checkpointed:
                # The dropout masks are arguments, so there is no random state to restore.
                x = checkpoint(call, *given, use_reentrant=False, preserve_rng_state=False)
            else:
                x = call(*given)
        return x


class LanguageModel(nn.Module):
    # Floats per token that a block keeps for the backward pass, without LoRA and dropout.
    saved_per_token: int
    # Heads of a block whose scores are kept too on a device without fused attention.
    fused_heads: int
    # Whether `configure` can compile the blocks.
    compiles = True
    # Whether `hidden` accepts `Packed`; and whether its residual stream has 16 bits if the products have.
    packs = has_half_stream = True
    # The heads of the queries and of the keys, and their width.
    attention_shape: tuple[int, int, int]

    @property
    def blocks(self) -> Blocks:
        raise NotImplementedError

    @property
    def layer_count(self) -> int:
        return len(self.blocks)

    def configure(self, checkpointed: int, *, compiled: bool) -> None:
        """See `Blocks.configure`."""
        self.blocks.configure(checkpointed, compiled=compiled)

    @property
    def head(self) -> Embedding:
        """The output layer, which may be the token embedding."""
        raise NotImplementedError

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Context | None = None) -> Tensor:
        """The head's input [batch, sequence, width] for token ids [batch, sequence] that follow `cache`.

        :param cache: may also be the packed rows that the tokens are
        """
        raise NotImplementedError

    def forward(self, tokens: Tensor, dropout: Dropout | None = None) -> Tensor:
        """Logits [batch, sequence, vocabulary] of token ids [batch, sequence]."""
        return self.head.logits(self.hidden(tokens, dropout))
