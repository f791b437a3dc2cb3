"""Sends a case over HTTP/1.1 or HTTP/2. Each client returns the statuses, headers, body and trailers that it has got.

The body is `None` if the client can tell that the answer is not whole.
"""

import contextlib
import ssl

import h2.config
import h2.connection
import h2.events
import h2.exceptions
import wire
from cases import CHUNKED, HOST, chunks, lines
from cluster import connect


def length_of(case):
    return [("Content-Length", len(case.body))] if case.body is not None and case.trailers is None else []


def http1(address, case):
    is_chunked = case.trailers is not None
    headers = [HOST, *case.headers, *([CHUNKED] if is_chunked else length_of(case))]
    head = case.raw or f"{case.method} {case.target} HTTP/1.1\r\n{lines(headers)}\r\n"
    body = chunks(case.body[:9], case.body[9:], trailers=case.trailers) if is_chunked else case.body or ""
    waits = ("Expect", "100-continue") in headers
    statuses, headers = [], []
    with (
        connect(address, 80) as client,
        client.makefile("rb") as stream,
        contextlib.suppress(EOFError, ConnectionError),
    ):
        client.sendall((head if waits else head + body).encode("latin-1"))
        while not statuses or statuses[-1] in (100, 103):
            if not (first := wire.line(stream)).startswith("HTTP/1."):
                break
            statuses.append(int(first.split()[1]))
            headers = wire.fields(stream)
            if waits and statuses == [100]:
                client.sendall(body.encode("latin-1"))
        else:
            if statuses[-1] == 101:
                return statuses, headers, wire.exactly(stream, 5) if "Upgrade" in head else b"", []
            if case.method == "HEAD" or statuses[-1] in (204, 304):
                return statuses, headers, b"", []
            return statuses, headers, *wire.body(stream, headers, ends_with_connection=True)
    return statuses, headers, None, []


def http2(address, case):
    def encoded(fields):
        return [(name.lower().encode(), str(value).encode("latin-1")) for name, value in fields]

    unchecked = {"validate_outbound_headers": False, "normalize_outbound_headers": False}
    peer = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="latin-1", **unchecked))
    peer.initiate_connection()
    first = [(":method", case.method), (":scheme", "https"), (":authority", HOST[1]), (":path", case.target)]
    peer.send_headers(1, encoded([*first, *case.headers, *length_of(case)]), end_stream=case.body is None)
    unsent = None if case.body is None else memoryview(case.body.encode("latin-1"))
    statuses, headers, body, trailers = [], [], b"", []
    failures = ConnectionError, ssl.SSLError, h2.exceptions.ProtocolError
    with connect(address, 443, "h2", HOST[1]) as client, contextlib.suppress(*failures):
        while True:
            while unsent and (room := min(peer.local_flow_control_window(1), peer.max_outbound_frame_size)):
                peer.send_data(1, bytes(unsent[:room]))
                unsent = unsent[room:]
            if unsent is not None and not unsent:
                peer.send_headers(1, encoded(case.trailers), end_stream=True) if case.trailers else peer.end_stream(1)
                unsent = None
            client.sendall(peer.data_to_send())
            if not (data := client.recv(1 << 16)):
                break
            for event in peer.receive_data(data):
                match event:
                    case h2.events.ResponseReceived() | h2.events.InformationalResponseReceived():
                        statuses.append(int(event.headers[0][1]))
                        headers = [tuple(field) for field in event.headers[1:]]
                    case h2.events.DataReceived():
                        body += event.data
                        peer.acknowledge_received_data(event.flow_controlled_length, 1)
                    case h2.events.TrailersReceived():
                        trailers = [tuple(field) for field in event.headers]
                    case h2.events.StreamEnded():
                        return statuses, headers, body, trailers
                    case h2.events.StreamReset() | h2.events.ConnectionTerminated():
                        return statuses, headers, None, []
    return statuses, headers, None, []
