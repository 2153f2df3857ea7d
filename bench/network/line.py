"""Emulates a link between two network namespaces (bandwidth, latency, loss) on kernels without netem.

Usage: python3 line.py NAMESPACE ADDRESS NAMESPACE ADDRESS MTU UP_MBIT DOWN_MBIT ROUND_TRIP_MS LOSS

Each end is a TUN device, so the kernel's TCP stack is used. Prints `ready`, and exits when stdin closes.
"""

import fcntl
import os
import random
import selectors
import struct
import subprocess
import sys
import time
from collections import deque

TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000
# Maximum queueing delay before packets are dropped, as in a home router.
QUEUE_S = 0.2


def open_tun(namespace: str, address: str, mtu: str, number: int) -> int:
    end = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    name = f"line{number}-{os.getpid()}"[:15]
    fcntl.ioctl(end, TUNSETIFF, struct.pack("16sH14x", name.encode(), IFF_TUN | IFF_NO_PI))
    run = lambda *args: subprocess.run(["ip", *args], check=True)  # noqa: E731
    run("link", "set", name, "netns", namespace)
    run("-n", namespace, "address", "add", f"{address}/24", "dev", name)
    run("-n", namespace, "link", "set", name, "mtu", mtu, "txqueuelen", "2000", "up")
    return end


class Direction:
    def __init__(self, to: int, mbit_per_s: float, delay_s: float, loss: float) -> None:
        self.to, self.s_per_byte, self.delay_s, self.loss = to, 8 / (mbit_per_s * 1e6), delay_s, loss
        self.free_s = 0.0
        self.in_flight: deque[tuple[float, bytes]] = deque()

    def enter(self, packet: bytes, now_s: float) -> None:
        begins_s = max(self.free_s, now_s)
        if begins_s - now_s > QUEUE_S or random.random() < self.loss:
            return
        self.free_s = begins_s + len(packet) * self.s_per_byte
        self.in_flight.append((self.free_s + self.delay_s, packet))

    def leave(self, now_s: float) -> None:
        while self.in_flight and self.in_flight[0][0] <= now_s:
            try:
                os.write(self.to, self.in_flight.popleft()[1])
            except (BlockingIOError, OSError):
                pass


def main() -> None:
    namespace_a, address_a, namespace_b, address_b, mtu, up, down, delay_ms, loss = sys.argv[1:]
    random.seed(5)
    ends = open_tun(namespace_a, address_a, mtu, 1), open_tun(namespace_b, address_b, mtu, 2)
    delay_s = float(delay_ms) / 2000
    directions = {
        ends[0]: Direction(ends[1], float(up), delay_s, float(loss)),
        ends[1]: Direction(ends[0], float(down), delay_s, float(loss)),
    }
    selector = selectors.DefaultSelector()
    for each in (*ends, sys.stdin.fileno()):
        selector.register(each, selectors.EVENT_READ)
    print("ready", flush=True)
    while True:
        now_s = time.monotonic()
        due_s = min((direction.in_flight[0][0] for direction in directions.values() if direction.in_flight), default=now_s + 1)
        for key, _ in selector.select(max(0.0, due_s - now_s)):
            if key.fd not in directions:
                return
            now_s = time.monotonic()
            for _ in range(64):
                try:
                    directions[key.fd].enter(os.read(key.fd, 65_536), now_s)
                except BlockingIOError:
                    break
        now_s = time.monotonic()
        for direction in directions.values():
            direction.leave(now_s)


main()
