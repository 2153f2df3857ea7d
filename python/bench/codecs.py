"""Codec throughput in GB/s of float32.

Usage: `PYTHONPATH=src python bench/codecs.py [--json] [CODEC …]`. The data match `npm run bench codecs`, so
its `send` and `read` figures are comparable. Timing uses thread CPU time, which reduces noise from other
processes.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from statistics import median
from typing import Final

import numpy as np

from heliotrope.codecs import FloatArray, Update, codec_for
from heliotrope.protocol.manifest import Fragment, Tensor

MATRICES: Final = 32
SIDE: Final = 2**10
ROUNDS: Final = 5
NUMBER_CODECS: Final = ("f32", "f16", "bf16", "int8", "int4", "e3m0", "int2", "sign")
COMPOUND_CODECS: Final = ("top-1/64+int4", "low-rank-8+int4")


@dataclass(frozen=True, slots=True)
class Rates:
    """Encode and decode throughput in GB/s of float32, and bits per value."""

    send: float
    read: float
    bits: float


def main(names: list[str]) -> None:
    is_data = names[:1] == ["--json"]
    names = names[is_data:] or [*NUMBER_CODECS, *COMPOUND_CODECS]
    tensors = tuple(Tensor(f"w{i}", (SIDE, SIDE), "other", 0, i * SIDE**2) for i in range(MATRICES))
    fragment = Fragment(MATRICES * SIDE**2, tensors)
    own = (np.sin(np.arange(fragment.elements) * 12.9898) * 0.01).astype(np.float32)
    if is_data:
        print(json.dumps({name: asdict(measured(name, fragment, own)) for name in names}))
        return
    into = np.empty_like(own)
    print(f"GB/s of float32; a plain copy: {gigabytes_per_s(own, lambda: np.copyto(into, own)):.1f}")
    print(f"{'codec':16}  send  read  bits/value")
    for name in names:
        rates = measured(name, fragment, own)
        print(f"{name:16}{rates.send:6.2f}{rates.read:6.2f}{rates.bits:8.2f}")


def measured(name: str, fragment: Fragment, own: FloatArray) -> Rates:
    codec = codec_for(name, fragment)
    base, residual, into = own * np.float32(0.9), np.zeros_like(own), np.empty_like(own)
    update = Update(own, base, residual, np.zeros(codec.memory_elements, np.float32))
    payload = codec.send(update).payload

    def read() -> None:
        for start, chunk in codec.read(payload):
            place = slice(start, start + chunk.size)
            np.add(base[place], chunk, out=into[place])

    send_rate = gigabytes_per_s(own, lambda: codec.send(update))
    return Rates(send_rate, gigabytes_per_s(own, read), 8 * payload.nbytes / own.size)


def gigabytes_per_s(numbers: FloatArray, work: Callable[[], object]) -> float:
    seconds = []
    for _ in range(ROUNDS + 1):
        start = time.thread_time()
        work()
        seconds.append(time.thread_time() - start)
    # Discard the first round, which includes page faults.
    return numbers.nbytes / median(seconds[1:]) / 1e9


if __name__ == "__main__":
    main(sys.argv[1:])
