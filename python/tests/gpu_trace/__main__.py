"""Traces training steps on a fake GPU. In the folder `python`:

    echo '{"model": "qwen3-8b", "cardGiB": 12, "context": 2048}' | python -m tests.gpu_trace

Each line of input has the fields of `trace.Case`, and is answered by one line of JSON. A fork of
`tests/forks` has imported PyTorch already, and answers only cases with `planOnly`.
"""

from __future__ import annotations

import gc
import json
import os
import sys

from tests.gpu_trace import fake_gpu


def main() -> None:
    gc.disable()
    fake_mode = None
    if "torch" in sys.modules:
        fake_gpu.install_properties()
    else:
        fake_mode = fake_gpu.install()
    from tests.gpu_trace.trace import Case, Tracer

    gc.freeze()
    gc.enable()
    tracer = Tracer(fake_mode)
    for line in sys.stdin:
        print(json.dumps(tracer.run(Case(**json.loads(line)))), flush=True)
    # PyTorch's exit handlers would look for the GPU.
    os._exit(0)


main()
