"""The requests that pass both proxies, and the answers that the task gives to some. Text is Latin-1."""

import base64
import zlib
from dataclasses import dataclass, replace

HOST = ("Host", "mirror.test")
CHUNKED = ("Transfer-Encoding", "chunked")
LARGE = "x" * 200_000


@dataclass
class Case:
    method: str = "GET"
    target: str = "/"
    headers: tuple = ()
    body: str | None = None
    # The body has no length, and these follow it.
    trailers: tuple | None = None
    # The whole request, for what only HTTP/1.1 can express.
    raw: str | None = None
    # HTTP/2 cannot express some of the others either.
    has_h2: bool = True


def lines(fields):
    return "".join(f"{name}: {value}\r\n" for name, value in fields)


def chunks(*parts, trailers=()):
    return "".join(f"{len(part):x}\r\n{part}\r\n" for part in parts if part) + f"0\r\n{lines(trailers)}\r\n"


def scripted(text):
    """The header that makes the task answer with this text."""
    return "X-Answer", base64.b64encode(zlib.compress(text.encode("latin-1"))).decode()


def raw(first, *headers, body=""):
    return Case(raw=f"{first}\r\n{lines(headers)}\r\n{body}", has_h2=False)


def asking(*headers, **rest):
    return Case(headers=headers, **rest)


def answer(status, *headers, body="", before="", version="1.1", asked=(), **rest):
    text = f"{before}HTTP/{version} {status}\r\nX-Task: script\r\nConnection: close\r\n{lines(headers)}\r\n{body}"
    return asking(*asked, scripted(text), **rest)


def sized(status, *headers, body="hello", **rest):
    return answer(status, ("Content-Length", len(body)), *headers, body=body, **rest)


def many(count):
    return [(f"X-{number}", "1") for number in range(count)]


def upgrade(protocol):
    both = ("Connection", "upgrade"), ("Upgrade", protocol)
    return asking(*both, scripted(f"HTTP/1.1 101 OK\r\nX-Task: script\r\n{lines(both)}\r\nhello"), has_h2=False)


TARGETS = [
    *["/a/b?c=d&e", "/?", "/a??b", "//a//b/", "/a;b=c", "/a%2Fb%20c", "/%7e%41", "/a+b?c+d", "/.a/b../..."],
    *["/?a[]=1&b={c}|^`", "/[a]{b}|^", '/?a="b"', "/?a=<b>", '/"a"', "/<a>", "/a`b", "/a\\b?c\\d", "/?a=%", "/?a=%zz"],
    *["/caf\xc3\xa9?\xc3\xa9", "/caf\xe9", "/?a=\xe9", "/a%", "/a%zz", "/a%00", "/a#b", "/?a=/../b"],
    *["/a/../b", "/a/./b", "/a/%2e%2e/b", "/../a", "/a b", "/a\x7f"],
]
POST = "POST / HTTP/1.1"
CASES = {
    **{target: Case(target=target) for target in TARGETS},
    **{method: Case(method) for method in ["GET", "HEAD", "DELETE", "OPTIONS", "PROPFIND", "TRACE", "get"]},
    **{f"{method} with a body": Case(method, body="a=1") for method in ["POST", "PUT", "PATCH", "GET", "DELETE"]},
    "a target of 7 kB": Case(target="/" + "a" * 7000),
    "a target of 20 kB": Case(target="/" + "a" * 20_000),
    "POST with an empty body": Case("POST", body=""),
    "POST without a body": Case("POST"),
    "a large body": Case("POST", body=LARGE),
    "a body in chunks": Case("POST", body=LARGE, trailers=()),
    "no chunks": Case("POST", body="", trailers=()),
    "a request's trailers": Case("POST", body="a", trailers=[("X-Sum", "1")]),
    "a request's announced trailers": Case("POST", "/", [("Trailer", "X-Sum")], "a", [("X-Sum", "1")]),
    "Expect": asking(("Expect", "100-continue"), method="POST", body="a"),
    "an unknown Expect": asking(("Expect", "more"), method="POST", body="a"),
    "a doubled header": asking(("X-A", "1"), ("X-A", "2")),
    "doubled cookies": asking(("Cookie", "a=1"), ("Cookie", "b=2")),
    "a doubled Authorization": asking(("Authorization", "a"), ("Authorization", "b")),
    "an empty header": asking(("X-A", "")),
    "a header with Latin-1 and a tab": asking(("X-A", "caf\xe9\tb")),
    "a header with a control character": asking(("X-A", "a\x01b")),
    "a name with an underscore": asking(("X_A", "1")),
    "a name with capitals": asking(("X-Case", "1"), has_h2=False),
    "a name with a dot": asking(("X.A", "1")),
    "a request with 110 headers": asking(*many(110)),
    "a request with 300 headers": asking(*many(300)),
    "a header of 7 kB": asking(("Cookie", "a" * 7000)),
    "a header of 20 kB": asking(("Cookie", "a" * 20_000)),
    "conditions and ranges": asking(("Range", "bytes=1-"), ("If-None-Match", '"a"'), ("Accept-Encoding", "br")),
    "TE": asking(("TE", "trailers")),
    "a forged X-Forwarded-For": asking(("X-Forwarded-For", "192.0.2.1"), ("X-Forwarded-Proto", "ftp")),
    "a forged X-Real-IP": asking(("X-Real-IP", "192.0.2.1"), ("Forwarded", "for=192.0.2.1")),
    "Proxy": asking(("Proxy", "a"), ("Proxy-Authorization", "b")),
    "a header that Connection names": asking(("Connection", "X-A"), ("X-A", "1"), has_h2=False),
    "Keep-Alive": asking(("Connection", "keep-alive"), ("Keep-Alive", "timeout=5"), has_h2=False),
    "HTTP/1.0": raw("GET / HTTP/1.0", HOST),
    "HTTP/1.0 with a body": raw("POST / HTTP/1.0", HOST, ("Content-Length", 1), body="a"),
    "HTTP/1.0 with chunks": raw("POST / HTTP/1.0", HOST, CHUNKED, body=chunks("a")),
    "HTTP/1.0 gets chunks": raw("GET / HTTP/1.0", HOST, *answer("200 OK", CHUNKED, body=chunks("a", "b")).headers),
    "no Host": raw("GET / HTTP/1.1"),
    "two Hosts": raw("GET / HTTP/1.1", HOST, HOST),
    "a Host with a port": raw("GET / HTTP/1.1", ("Host", "Mirror.Test.:80")),
    "a whole URL": raw("GET http://mirror.test/a?b HTTP/1.1", HOST),
    "a whole URL without a path": raw("GET http://mirror.test?b HTTP/1.1", HOST),
    "a URL of another Host": raw("GET http://mirror.test/ HTTP/1.1", ("Host", "other.test")),
    "OPTIONS *": raw("OPTIONS * HTTP/1.1", HOST),
    "CONNECT": raw("CONNECT mirror.test:80 HTTP/1.1", HOST),
    "an empty line first": raw("\r\nGET / HTTP/1.1", HOST),
    "two spaces in the first line": raw("GET  /  HTTP/1.1", HOST),
    "lines without CR": Case(raw="GET / HTTP/1.1\nHost: mirror.test\n\n", has_h2=False),
    "a request's folded header": raw("GET / HTTP/1.1", HOST, ("X-A", "1\r\n 2")),
    "a request's space before a colon": raw("GET / HTTP/1.1", HOST, ("X-A ", "1")),
    "a request's equal lengths": raw(POST, HOST, ("Content-Length", 1), ("Content-Length", 1), body="a"),
    "a request's unequal lengths": raw(POST, HOST, ("Content-Length", 1), ("Content-Length", 2), body="ab"),
    "a request's length with a sign": raw(POST, HOST, ("Content-Length", "+1"), body="a"),
    "a request's length and chunks": raw(POST, HOST, ("Content-Length", 3), CHUNKED, body=chunks("a")),
    "a request's unknown coding": raw(POST, HOST, ("Transfer-Encoding", "gzip, chunked"), body=chunks("a")),
    "a request's chunk with an extension": raw(POST, HOST, CHUNKED, body="1;a=b\r\nc\r\n0\r\n\r\n"),
    "a request's broken chunk": raw(POST, HOST, CHUNKED, body="z\r\na\r\n0\r\n\r\n"),
    "a WebSocket": upgrade("websocket"),
    "another upgrade": upgrade("tcp"),
    "an offer of h2c": asking(("Connection", "upgrade"), ("Upgrade", "h2c"), has_h2=False),
    **{status: sized(status) for status in ["200 OK", "200", "404 Gone away", "500 Oops", "503 Busy", "799 Odd"]},
    "a redirect": sized("302 Found", ("Location", "/a?b=\xe9 c")),
    "a large answer": sized("200 OK", body=LARGE),
    "an empty answer": sized("200 OK", body=""),
    "HEAD with a length": answer("200 OK", ("Content-Length", 5), method="HEAD"),
    "HEAD with chunks": answer("200 OK", CHUNKED, method="HEAD"),
    "HEAD with a body": sized("200 OK", method="HEAD"),
    "HEAD without an answer": asking(scripted(""), method="HEAD"),
    "204": answer("204 No Content"),
    "204 with a length of 0": sized("204 No Content", body=""),
    "204 with a body": sized("204 No Content"),
    "304": answer("304 Not Modified", ("ETag", '"a"')),
    "304 with a length": answer("304 Not Modified", ("Content-Length", 5)),
    "a range": sized("206 Partial", ("Content-Range", "bytes 1-5/9"), asked=[("Range", "bytes=1-5")]),
    "an ignored range": sized("200 OK", ("Accept-Ranges", "bytes"), asked=[("Range", "bytes=1-2")]),
    "a range beyond the end": sized("416 No", ("Content-Range", "bytes */9"), asked=[("Range", "bytes=20-")]),
    "an encoded answer": sized("200 OK", ("Content-Encoding", "br"), ("Vary", "Accept-Encoding")),
    "an answer in chunks": answer("200 OK", CHUNKED, body=chunks("a", LARGE, "b")),
    "an answer's trailers": answer(
        "200 OK", CHUNKED, ("Trailer", "X-Sum"), body=chunks("a", trailers=[("X-Sum", "1")]), asked=[("TE", "trailers")]
    ),
    "an answer that a close ends": answer("200 OK", body="hello"),
    "an answer of HTTP/1.0": answer("200 OK", body="hello", version="1.0"),
    "100 before the answer": sized("200 OK", before="HTTP/1.1 100 Continue\r\n\r\n"),
    "103 before the answer": sized("200 OK", before="HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"),
    "two cookies": sized("200 OK", ("Set-Cookie", "a=1"), ("Set-Cookie", "b=2")),
    "an answer's odd headers": sized("200 OK", ("X_A", ""), ("X.B", "caf\xe9\tb")),
    "an answer's name with capitals": sized("200 OK", ("X-Case", "1"), has_h2=False),
    "an answer's Server": sized("200 OK", ("Server", "task")),
    "X-Accel-Expires": sized("200 OK", ("X-Accel-Expires", "0")),
    "an answer with 110 headers": sized("200 OK", *many(110)),
    "an answer with 300 headers": sized("200 OK", *many(300)),
    "an answer's header of 20 kB": sized("200 OK", ("Set-Cookie", "a" * 20_000)),
    "an answer's folded header": sized("200 OK", ("X-A", "1\r\n 2")),
    "an answer's space before a colon": sized("200 OK", ("X-A ", "1")),
    "an answer's line without a colon": sized("200 OK", ("X-A", "1\r\nnonsense")),
    "an answer's equal lengths": sized("200 OK", ("Content-Length", 5)),
    "an answer's unequal lengths": sized("200 OK", ("Content-Length", 4)),
    "an answer's length and chunks": answer("200 OK", ("Content-Length", 3), CHUNKED, body=chunks("hello")),
    "an answer's unknown coding": answer("200 OK", ("Transfer-Encoding", "gzip, chunked"), body=chunks("a")),
    "an answer's length that is no number": answer("200 OK", ("Content-Length", "five"), body="hello"),
    "an answer beyond its length": answer("200 OK", ("Content-Length", 2), body="hello"),
    "an answer short of its length": answer("200 OK", ("Content-Length", 9), body="hello"),
    "an answer without its last chunk": answer("200 OK", CHUNKED, body="1\r\na\r\n"),
    "an answer's broken chunk": answer("200 OK", CHUNKED, body="1\r\na\r\nz\r\n"),
    # The body is too large to be collected, so the task answers while it arrives.
    "an early answer": replace(sized("413 Too large"), method="POST", body="x" * (9 << 20)),
    "an unasked 101": answer("101 OK", ("Upgrade", "websocket")),
    "no answer": asking(scripted("")),
    "half a head": asking(scripted("HTTP/1.1 200 OK\r\nX-Task: scr")),
    "an answer that is not HTTP": asking(scripted("nonsense\r\n\r\n")),
}
