"""GPU throughput of a Llama: alone, as an island that exchanges continuously, and as two islands on one GPU.

Takes under eight minutes on a machine with an NVIDIA GPU and this repository:

    python python/bench/gpu.py
    python python/bench/gpu.py --device cpu --tiny   # smoke test

Needs PyTorch, `safetensors` and Node 26.
"""

from __future__ import annotations

import argparse
import json
import os
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import torch

ROOT = Path(__file__).parents[2]
# Four int4 fragments, each uploaded while training continues.
OUTER = {
    "strategy": "decoupled",
    "innerSteps": 40,
    "fragments": 4,
    "overlapSteps": 25,
    "upCodec": "int4",
    "downCodec": "int4",
    "graceS": 5,
}
LARGE = {"layers": 20, "width": 1024, "context": 1024, "rows": 16, "vocabulary": 32_000, "seconds": 75}
TINY = {"layers": 2, "width": 128, "context": 32, "rows": 2, "vocabulary": 512, "seconds": 6}
# Timeout for the whole benchmark.
TIMEOUT_S = 480


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--device", choices=("cuda", "cpu"), default="cuda")
    parser.add_argument(
        "--tiny", action="store_true", help="use a tiny model and short durations, as a smoke test"
    )
    parser.add_argument("--compile", action="store_true", help="use torch.compile, which needs a warm-up")
    parser.add_argument(
        "--node", default=str(ROOT / "node_modules/.bin/node"), help="default: this repository's"
    )
    parser.add_argument("--json", type=Path, metavar="FILE")
    options = parser.parse_args()
    end_s = time.monotonic() + TIMEOUT_S
    sizes = {"device": options.device, "compile": options.compile, **(TINY if options.tiny else LARGE)}
    card = torch.cuda.get_device_name() if options.device == "cuda" else "CPU"
    peak = peak_tflop_per_s(options.device, 512 if options.tiny else 8192)
    print(f"{card}: large matrix products in bfloat16 reach {peak:.4g} TFLOP/s", flush=True)
    found = {
        "alone": wait_for([loop(sizes)], end_s),
        "island": in_run(options.node, sizes, 1, end_s),
        "two islands": in_run(options.node, sizes, 2, end_s),
    }
    alone = sum(each["tokensPerS"] for each in found["alone"])
    rows = []
    for name, loops in found.items():
        tokens_per_s = sum(each["tokensPerS"] for each in loops)
        rows.append(
            {
                "what": name,
                "tokensPerS": tokens_per_s,
                "ofAlone": tokens_per_s / alone,
                "ofPeak": sum(each["tflopPerS"] for each in loops) / peak,
            }
        )
    print(f"{found['alone'][0]['parameters'] / 1e6:.0f} M parameters")
    print(f"{'':12}  tokens/s  of alone  of the peak")
    for row in rows:
        print(f"{row['what']:12}{row['tokensPerS']:10,.0f}{row['ofAlone']:10.1%}{row['ofPeak']:13.1%}")
    if options.json is not None:
        about = {"card": card, "torch": torch.__version__, "tflopPerS": peak, "sizes": sizes}
        options.json.write_text(json.dumps({**about, "rows": rows}, indent=2) + "\n")


def peak_tflop_per_s(device: str, side: int) -> float:
    """Measured peak throughput of large matrix products, rather than the datasheet figure."""
    a, b = (torch.randn(side, side, device=device, dtype=torch.bfloat16) for _ in range(2))
    seconds = []
    for _ in range(10):
        started_s = time.perf_counter()
        # Reading a value waits for the GPU.
        (a @ b)[0, 0].item()
        seconds.append(time.perf_counter() - started_s)
    return 2 * side**3 / min(seconds) / 1e12


def loop(sizes: Mapping[str, Any], **environment: str) -> subprocess.Popen[str]:
    inherited = {name: value for name, value in os.environ.items() if name != "HELIOTROPE_INVITATION"}
    return subprocess.Popen(
        [sys.executable, Path(__file__).with_name("gpu_loop.py"), json.dumps(sizes)],
        env={**inherited, "PYTHONPATH": str(ROOT / "python/src"), **environment},
        stdout=subprocess.PIPE,
        text=True,
    )


def wait_for(loops: list[subprocess.Popen[str]], end_s: float) -> list[dict[str, Any]]:
    """Wait for the loops and parse their JSON output."""
    try:
        outputs = [each.communicate(timeout=max(1.0, end_s - time.monotonic()))[0] for each in loops]
    finally:
        for each in loops:
            each.kill()
    if any(each.returncode != 0 for each in loops):
        sys.exit("A training loop failed: see above.")
    return [json.loads(each) for each in outputs]


def in_run(node: str, sizes: Mapping[str, Any], islands: int, end_s: float) -> list[dict[str, Any]]:
    """Run the loop on this many local islands, which leave the run when their time is up."""
    with tempfile.TemporaryDirectory() as folder:
        run = {
            "model": {"architecture": "external"},
            "islands": islands,
            "outer": {**OUTER, "quorum": islands},
            # More steps than the islands will take.
            "stop": {"steps": 1_000_000},
        }
        file = Path(folder, "run.yaml")
        file.write_text(json.dumps(run))
        main = ROOT / "src/cli/main.ts"
        where = ("--port", "0", "--no-lan", "--runs", f"{folder}/runs")
        host = subprocess.Popen(
            [
                node,
                "--disable-warning=ExperimentalWarning",
                main,
                "serve",
                file,
                "--jsonl",
                "--exit-on-stdin-close",
                *where,
            ],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        assert host.stdout is not None
        try:
            invitation = json.loads(host.stdout.readline())["invitation"]
            # Drain stdout, or the host would block on a full pipe.
            threading.Thread(target=host.stdout.read, daemon=True).start()
            loops = [
                loop(
                    sizes,
                    HELIOTROPE_INVITATION=invitation,
                    HELIOTROPE_NAME=f"island-{number}",
                    HELIOTROPE_STATE=f"{folder}/island-{number}",
                )
                for number in range(islands)
            ]
            return wait_for(loops, end_s)
        finally:
            host.kill()
            host.wait()


if __name__ == "__main__":
    main()
