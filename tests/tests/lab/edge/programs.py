"""Real servers behind routes, with their real clients."""

import hashlib
import itertools
import json
import queue
import socket
from contextlib import ExitStack
from unittest import mock

import grpc
import requests
import socketio
import wire
from cluster import DEADLINE_S, M1, W1, connect, fetch, wait_for
from selenium import webdriver
from selenium.webdriver.chrome.service import Service

CHROMIUM_FLAGS = [
    "--headless",
    "--no-sandbox",
    "--disable-dev-shm-usage",
    "--ignore-certificate-errors",
    # Nothing may leave the lab.
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    f"--host-resolver-rules=MAP *shop.test {W1}, MAP * ~NOTFOUND",
]


def one_worker_of_gunicorn_serves_beside_a_slow_download(_lab):
    with connect(M1, 443, name="shop.test") as client, client.makefile("rb") as stream:
        client.sendall(b"GET /export HTTP/1.1\r\nHost: shop.test\r\n\r\n")
        assert wire.line(stream) == "HTTP/1.1 200 OK"
        assert [fetch("https://shop.test/").status for _ in range(8)] == [200] * 8
        assert wire.body(stream, wire.fields(stream))[0] == b"".join(b"%08d" % part * 1024 for part in range(1536))


def one_worker_of_gunicorn_serves_beside_a_slow_upload(_lab):
    data = bytes(range(250)) * 800
    digest = hashlib.sha256(data).hexdigest()

    def begin(name, port):
        client = connect(M1, port, name=name)
        client.sendall(f"POST / HTTP/1.1\r\nHost: {name}\r\nContent-Length: {len(data)}\r\n\r\n".encode() + data[:9999])
        return client

    def finish(client):
        client.sendall(data[9999:])
        with client, client.makefile("rb") as stream:
            assert wire.line(stream) == "HTTP/1.1 200 OK"
            assert json.loads(wire.body(stream, wire.fields(stream))[0])["sha256"] == digest

    def is_blocked():
        with connect(M1, 80) as visitor:
            visitor.sendall(b"GET / HTTP/1.1\r\nHost: unbuffered.test\r\n\r\n")
            visitor.settimeout(1)
            try:
                visitor.recv(1)
            except TimeoutError:
                return True

    upload = begin("shop.test", 443)
    assert [fetch("https://shop.test/").status for _ in range(8)] == [200] * 8
    finish(upload)
    # The control: the same upload takes the worker if nothing collects it.
    upload = begin("unbuffered.test", 80)
    wait_for("the upload blocks the worker", is_blocked)
    finish(upload)
    # A body without a length is sent in chunks.
    chunked = fetch("https://shop.test/", method="POST", body=iter([data[:100], data[100:]]))
    assert json.loads(chunked.data)["sha256"] == digest, chunked.data


def grpc_answers_beside_stalled_and_quiet_streams(lab):
    def channel(stack):
        # Without its own pool, a channel would share the connection of the others.
        options = {"ssl_target_name_override": "rpc.shop.test", "use_local_subchannel_pool": 1, "enable_http_proxy": 0}
        # A window that grows would take long to fill.
        options |= {"http2.bdp_probe": 0, "http2.lookahead_bytes": 65535}
        trust = grpc.ssl_channel_credentials((lab.dir / "ca.pem").read_bytes())
        options = [(f"grpc.{name}", value) for name, value in options.items()]
        return stack.enter_context(grpc.secure_channel(f"{M1}:443", trust, options))

    def answers(*channels):
        for one, size in itertools.product(channels, [1, 10, 1000, 1 << 20]):
            assert one.unary_unary("/Shop/Echo")(bytes(size), timeout=DEADLINE_S) == bytes(size)

    def chat(one):
        """A stream in both directions, which has answered before its request has ended."""
        said = queue.SimpleQueue()
        heard = one.stream_stream("/Shop/Chat")(iter(said.get, None), timeout=2 * DEADLINE_S)
        said.put(b"first")
        assert next(heard) == b"first"
        return said, heard

    def is_stalled():
        """The task sends nothing more once all windows and buffers on the way are full."""
        sent = [int(lab.sh("shoal exec site_rpc.1 cat /sys/class/net/eth0/statistics/tx_bytes")) for _ in range(2)]
        return sent[1] - sent[0] < 1000

    with ExitStack() as stack:
        slow, others = channel(stack), [channel(stack), channel(stack)]
        floods = {size: [slow.unary_stream("/Shop/Flood")(b"%d" % size) for _ in range(3)] for size in (1000, 65536)}
        assert all(len(next(flood)) == size for size, some in floods.items() for flood in some)
        wait_for("the streams have stalled", is_stalled)
        answers(slow, *others)
        assert all(len(next(flood)) == size for size, some in floods.items() for flood in some for _ in range(200))

    with ExitStack() as stack:
        channels = [channel(stack) for _ in range(4)]
        quiet = [chat(one) for one in channels for _ in range(55)]
        answers(channel(stack), *channels)
        for said, heard in quiet:
            said.put(b"last")
            said.put(None)
            assert list(heard) == [b"last"]
        refused = channels[0].unary_unary("/Shop/Refuse").future(b"", timeout=DEADLINE_S)
        assert (refused.code(), refused.details()) == (grpc.StatusCode.NOT_FOUND, "no such thing"), refused
        assert dict(refused.trailing_metadata())["reason"] == "sold"


def socket_io_needs_sticky_sessions(_lab):
    hosts, resolve = itertools.cycle([M1, W1]), socket.getaddrinfo

    def works(name):
        with requests.Session() as http:
            # Each request takes a new connection, to the next host.
            http.trust_env, http.headers["Connection"] = False, "close"
            refusals = []
            http.hooks["response"].append(lambda answer, **_: refusals.append(answer.status_code == 400))
            client = socketio.Client(reconnection=False, http_session=http, request_timeout=DEADLINE_S)
            tasks = []
            try:
                client.connect(f"http://{name}", transports=["polling"], wait=False)
                wait_for("the session begins or fails", lambda: client.namespaces or any(refusals))
                for _ in range(5):
                    client.emit("who", callback=tasks.append)
                wait_for("the session answers or fails", lambda: len(tasks) == 5 or any(refusals))
            except socketio.exceptions.SocketIOError:
                assert any(refusals)
            has_worked = len(tasks) == 5 and len(set(tasks)) == 1 and not any(refusals)
            client.eio.disconnect(abort=True)
            return has_worked

    with mock.patch("socket.getaddrinfo", lambda _name, *rest: resolve(next(hosts), *rest)):
        assert all(works("chat.test") for _ in range(8))
        assert not all(works("loose.test") for _ in range(8))


def chromium_follows_a_redirect_gives_a_password_and_decompresses(lab):
    options = webdriver.ChromeOptions()
    for flag in [*CHROMIUM_FLAGS, f"--user-data-dir={lab.home}/chromium"]:
        options.add_argument(flag)
    with webdriver.Chrome(service=Service("/usr/bin/chromedriver"), options=options) as browser:

        def load(url):
            browser.get(url)
            return browser.execute_script("return performance.getEntriesByType('navigation')[0].toJSON()")

        page = load("http://www.shop.test/page?from=www")
        assert (browser.current_url, browser.title) == ("https://shop.test/page?from=www", "The shop")
        assert page["nextHopProtocol"] == "h2" and 0 < page["encodedBodySize"] < page["decodedBodySize"] / 10, page
        status = "return fetch('/admin/page', {credentials: 'omit'}).then(answer => answer.status)"
        assert browser.execute_script(status) == 401
        # The browser sends these only after a challenge that it understands, and then remembers them.
        load("https://ann:first@shop.test/admin/")
        page = load("https://www.shop.test/admin/page")
        assert (page["responseStatus"], browser.title) == (200, "The shop"), page
        assert browser.execute_script("return document.querySelectorAll('p').length") == 1000
