"""Puts a slow link between a bridge and one of its ports: slow-link.py BRIDGE PORT RATE ROUND_TRIP_MS

Not every kernel has netem, so this process delays the frames between two TAP devices, and tbf limits their rate. It
prints one line when the link works. The link ends with the process.
"""

import fcntl
import os
import select
import struct
import subprocess
import sys
import time
from collections import deque

TUNSETIFF = 0x400454CA
IFF_TAP_WITHOUT_HEADER = 0x1002
# How long a frame may queue before it is dropped, as in a router.
QUEUE = "100ms"


def run(command: str) -> None:
    subprocess.run(command.split(), check=True)


def tap(name: str, bridge: str, rate: str) -> int:
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP_WITHOUT_HEADER))
    run(f"tc qdisc add dev {name} root tbf rate {rate} burst 16k latency {QUEUE}")
    run(f"ip link set {name} master {bridge} up")
    return device


def main() -> None:
    bridge, port, rate, round_trip_ms = sys.argv[1:]
    run("ip link add name beyond up type bridge forward_delay 0 mcast_snooping 0")
    near, far = tap("near", bridge, rate), tap("far", "beyond", rate)
    run(f"ip link set {port} master beyond")
    print("ready", flush=True)
    on_the_way: deque[tuple[float, int, bytes]] = deque()
    while True:
        wait = max(on_the_way[0][0] - time.monotonic(), 0) if on_the_way else None
        for source in select.select([near, far], [], [], wait)[0]:
            due = time.monotonic() + int(round_trip_ms) / 2000
            on_the_way.append((due, far if source == near else near, os.read(source, 1 << 16)))
        while on_the_way and on_the_way[0][0] <= time.monotonic():
            _, target, frame = on_the_way.popleft()
            os.write(target, frame)


main()
