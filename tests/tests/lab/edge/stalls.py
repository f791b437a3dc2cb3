"""1,000 connections of HTTP/2 stall all of their streams, at a proxy with 256 MiB on the lab's only host."""

import contextlib
import http.client
import itertools
import resource
import shutil
import socket
import ssl
import struct
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import hpack
from cluster import DEADLINE_S, M1, OTHER, ROUTER, Lab, add_address, fetch, lenient_tls, wait_for

MIB = 1 << 20
LIMIT_BYTES = 256 * MIB
STREAMS = range(1, 200, 2)
# RFC 9113 §6.
DATA, HEADERS, SETTINGS, WINDOW_UPDATE = 0, 1, 4, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
INITIAL_WINDOW_SIZE, LARGEST_WINDOW = 4, (1 << 31) - 1
TLS = lenient_tls("h2")


def frame(kind, flags, stream, payload=b""):
    return struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload


def requests(url, window, length=None):
    """All that a client sends to open its streams. With a length, they are uploads."""
    _, _, name, path = url.split("/", 3)
    fields = {":method": "POST" if length else "GET", ":scheme": "https", ":authority": name, ":path": f"/{path}"}
    fields |= {"content-length": str(length)} if length else {}
    encoder, flags = hpack.Encoder(), END_HEADERS if length else END_HEADERS | END_STREAM
    frames = [
        frame(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW_SIZE, window)),
        frame(SETTINGS, ACK, 0),
        frame(WINDOW_UPDATE, 0, 0, struct.pack(">I", LARGEST_WINDOW - 65535)),
        *(frame(HEADERS, flags, stream, encoder.encode(fields)) for stream in STREAMS),
    ]
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"".join(frames)


def bodies(frame_bytes, count):
    return b"".join(frame(DATA, 0, stream, bytes(frame_bytes)) for _ in range(count) for stream in STREAMS)


class Memory:
    """The cgroup of the proxy. Version 1 counts sockets apart, and version 2 within the limit, so both are added."""

    def __init__(self, lab):
        lines = lab.sh(f"cat /proc/{lab.proxy('m1')}/cgroup").splitlines()
        paths = {controllers: path for _, controllers, path in (line.split(":", 2) for line in lines)}
        self.is_v1 = "memory" in paths
        self.dir = Path(f"/sys/fs/cgroup/memory{paths['memory']}" if self.is_v1 else f"/sys/fs/cgroup{paths['']}")
        self.peaks = ["max_usage_in_bytes", "kmem.tcp.max_usage_in_bytes"] if self.is_v1 else ["peak"]
        assert int(self.read("limit_in_bytes" if self.is_v1 else "max")) == LIMIT_BYTES

    def read(self, name):
        return (self.dir / f"memory.{name}").read_text()

    def take_peaks(self):
        assert "oom_kill 0" in self.read("oom_control" if self.is_v1 else "events").splitlines()
        peaks = [int(self.read(name)) for name in self.peaks]
        for name in self.peaks if self.is_v1 else []:
            (self.dir / f"memory.{name}").write_text("0")
        return peaks


# What a connection sends first, and what it then sends as far as the proxy takes it. The uploads come first, because
# the allocator may keep their memory while the downloads fill sockets.
KINDS = {
    "collected uploads that never end": (requests("https://files.test/", 65535, 8 * MIB), bodies(16384, 3)),
    "uploads that no task reads": (requests("https://deaf.test/", 65535, 1 << 40), bodies(16384, 3)),
    "files of 30 kB, no window": (requests("https://files.test/small", 0), b""),
    "endless files, no window": (requests("https://files.test/endless", 0), b""),
    "files of 30 kB, TCP unread": (requests("https://files.test/small", LARGEST_WINDOW), b""),
    "endless files, TCP unread": (requests("https://files.test/endless", LARGEST_WINDOW), b""),
    "endless files of h2c, a window of 1 byte": (requests("https://h2c.test/endless", 1), b""),
}


def stall(lab, name, connections):
    """No connection reads after its handshake. The proxy may refuse or close it at any time."""

    def open_one(kind):
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
        client.settimeout(DEADLINE_S)
        with contextlib.suppress(ConnectionError, ssl.SSLError, TimeoutError):
            client.connect((M1, 443))
            client = TLS.wrap_socket(client, server_hostname="files.test")
            client.sendall(kind[0])
            opened.append(client)
            client.settimeout(1)
            client.sendall(kind[1])

    def visit():
        for source, statuses in visits.items():
            try:
                statuses.append(fetch("https://files.test/small", source=source).status)
            except (OSError, http.client.HTTPException) as error:
                statuses.append(type(error).__name__)

    def are_served():
        visit()
        return visits[ROUTER][-20:] == [200] * 20

    pid, memory, opened, visits = lab.proxy("m1"), Memory(lab), [], {ROUTER: [], OTHER: []}
    with ThreadPoolExecutor(8) as pool:
        opening = [pool.submit(open_one, kind) for kind in connections]
        while wait(opening, timeout=0.1).not_done:
            visit()
    for one in opening:
        one.result()
    # At the address of these clients, a visitor is one of them as long as their new requests arrive.
    during = visits[ROUTER]
    visits[ROUTER] = []
    wait_for("a visitor at the same address is served 20 times in a row", are_served)
    peaks = memory.take_peaks()
    print(
        f"{name}: {len(opened)} connections, peaks of {' + '.join(str(peak // MIB) for peak in peaks)} MiB;",
        f"same address {dict(Counter(during + visits[ROUTER]))}, other address {dict(Counter(visits[OTHER]))}",
        flush=True,
    )
    for client in opened:
        client.close()
    assert len(opened) > len(opening) / 2
    assert lab.proxy("m1") == pid
    assert sum(peaks) < LIMIT_BYTES
    assert set(visits[OTHER]) == {200}


def deploy(lab):
    add_address()
    (lab.home / "daemon.toml").write_text('proxy-memory = "256m"\n')
    lab.lab("stop", "m1")
    lab.lab("start", "m1")
    lab.sh(f"NGINX={Path(shutil.which('nginx')).resolve()} shoal up")
    wait_for("the files are served", lambda: fetch("https://files.test/small").status == 200)


def each_kind_alone(lab):
    """These are 6,000 requests. The budget admits 2,000 at most."""
    for name, kind in KINDS.items():
        stall(lab, name, [kind] * 60)
    # The test proves nothing unless the clients have used the budget up.
    assert "lacked memory" in lab.sh("shoal route logs --raw --tail 2000 h2c.test")


def a_thousand_connections_of_all_kinds(lab):
    stall(lab, "all kinds", itertools.islice(itertools.cycle(KINDS.values()), 1000))


resource.setrlimit(resource.RLIMIT_NOFILE, (4096, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
Lab("stalls").take(deploy, each_kind_alone, a_thousand_connections_of_all_kinds)
