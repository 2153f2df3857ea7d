"""The codec of a fragment that ends with running statistics, such as those of batch normalization."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import numpy as np

from heliotrope.codecs.codec import Buffer, Bytes, Codec, FloatArray, Update, malformed, not_finite


@dataclass(frozen=True)
class WithStatistics(Codec):
    """The parameters' payload, followed by the running statistics as absolute float32 values."""

    inner: Codec

    @property
    def statistics_offset(self) -> int:
        return self.inner.elements

    @property
    def memory_elements(self) -> int:
        return self.inner.memory_elements

    def encode(self, update: Update, left: FloatArray, memory: FloatArray) -> Bytes:
        end = self.statistics_offset
        statistics = update.own[end:]
        if not np.isfinite(statistics).all():
            raise not_finite()
        parameters = Update(update.own[:end], update.base[:end], update.residual[:end], update.memory)
        left[end:] = 0
        return np.concatenate([self.inner.encode(parameters, left[:end], memory), statistics.view(np.uint8)])

    def read(self, payload: Buffer) -> Iterator[tuple[int, FloatArray]]:
        view = memoryview(payload).cast("B")
        size = 4 * (self.elements - self.statistics_offset)
        if len(view) < size:
            raise malformed(f"it has {len(view)} bytes, but its statistics alone need {size}")
        yield from self.inner.read(view[:-size])
        yield self.statistics_offset, np.frombuffer(bytes(view[-size:]), np.float32)
