"""A small CNN for images, as in `src/ml/models/cnn.ts`.

Each stage is convolution, group norm, ReLU and max pooling. Global average pooling and a linear head follow.
"""

from __future__ import annotations

from collections.abc import Sequence

import torch.nn.functional as F  # noqa: N812
from torch import Tensor, nn

from heliotrope.builtin.models.layers import Dense, Dropout, ParameterKind, drop

_CHANNELS_PER_GROUP = 8


class Cnn(nn.Module):
    lora_targets = ()

    def __init__(self, channels: int, stages: Sequence[int], outputs: int) -> None:
        super().__init__()
        sizes = [channels, *stages]
        self.conv = nn.ModuleList(
            nn.Conv2d(a, b, 3, padding=1, bias=False) for a, b in zip(sizes, stages, strict=False)
        )
        self.norm = nn.ModuleList(nn.GroupNorm(max(1, b // _CHANNELS_PER_GROUP), b) for b in stages)
        self.head = Dense(stages[-1], outputs, bias=True, kind=ParameterKind("embedding"))
        self.dropout_widths = [stages[-1]]

    def forward(self, x: Tensor, dropout: Dropout | None = None) -> Tensor:
        """Logits [batch, outputs] of images [batch, channels, height, width]."""
        for conv, norm in zip(self.conv, self.norm, strict=True):
            x = F.max_pool2d(F.relu(norm(conv(x))), 2)
        return self.head(drop(x.mean((2, 3)), dropout, 0))  # type: ignore[no-any-return]
