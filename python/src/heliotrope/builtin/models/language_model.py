"""The base of all transformer families: a stack of blocks, followed by an output head."""

from __future__ import annotations

from collections.abc import Callable, Iterable

import torch
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from heliotrope.builtin.models.kv_cache import KvCache
from heliotrope.builtin.models.layers import Dropout, Embedding
from heliotrope.builtin.models.prefix_tree import PrefixTree

# Gives the positions of a pass's tokens, and computes their attention.
Context = KvCache | PrefixTree

# From this vocabulary size upward, logits would dominate the memory of a micro-batch.
_CHUNKED_VOCABULARY = 2**14


class Blocks(nn.ModuleList):
    """Transformer blocks with two dropout layers each. Dropout layer 0 follows the embedding."""

    def __init__(self, blocks: Iterable[nn.Module], *, recompute: bool = False) -> None:
        super().__init__(blocks)
        self._checkpointed = len(self) if recompute else 0
        self._compiled: Callable[..., Tensor] | None = None

    def configure(self, checkpointed: int, *, compiled: bool) -> None:
        """Checkpoint the first `checkpointed` blocks. All blocks share one compilation, so it is short."""
        self._checkpointed = checkpointed
        self._compiled = (self._compiled or torch.compile(_call)) if compiled else None

    def forward(self, x: Tensor, dropout: Dropout | None, *shared: Tensor | Context | None) -> Tensor:
        is_training = torch.is_grad_enabled()
        call: Callable[..., Tensor] = self._compiled if self._compiled and is_training else _call
        for number, block in enumerate(self):
            given = (block, x, dropout and dropout.layers(1 + 2 * number, 2), *shared)
            if is_training and number < self._checkpointed:
                # The dropout masks are arguments, so there is no random state to restore.
                x = checkpoint(call, *given, use_reentrant=False, preserve_rng_state=False)
            else:
                x = call(*given)
        return x


def _call(block: nn.Module, *arguments: Tensor | Dropout | Context | None) -> Tensor:
    return block(*arguments)  # type: ignore[no-any-return]


class LanguageModel(nn.Module):
    # Floats per token that a block keeps for the backward pass, without LoRA and dropout.
    saved_per_token: int
    # Heads of a block whose scores are kept too on a device without fused attention.
    fused_heads: int
    # Whether `configure` can compile the blocks.
    compiles = True
    # Whether `hidden` accepts a `PrefixTree`.
    shares_prefixes = False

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

    @property
    def chunks_logits(self) -> bool:
        """Whether training computes logits only for targets, in chunks, instead of calling `forward`."""
        return self.head.rows >= _CHUNKED_VOCABULARY

    def hidden(self, tokens: Tensor, dropout: Dropout | None = None, cache: Context | None = None) -> Tensor:
        """The head's input [batch, sequence, width] for token ids [batch, sequence] that follow `cache`.

        :param cache: may also be the prefix tree whose nodes the tokens are
        """
        raise NotImplementedError

    def forward(self, tokens: Tensor, dropout: Dropout | None = None) -> Tensor:
        """Logits [batch, sequence, vocabulary] of token ids [batch, sequence]."""
        return self.head.logits(self.hidden(tokens, dropout))
