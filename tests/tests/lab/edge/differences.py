"""Sends each case through Shoal and through nginx to the same task, and compares what the task and the client get."""

import hashlib
import json
import re
import subprocess

from cases import CASES
from clients import http1, http2
from cluster import M1, ROUTER, TOP, wait_for

# These concern one connection, or differ each time.
OF_THE_HOP = {"connection", "keep-alive", "transfer-encoding", "date"}
# Over HTTP/2, a request that cannot be parsed has its stream reset.
REFUSED = "400|broken off"
# The rows of the manual, with their cases. A pattern matches a fact of only Shoal, or with `-`, of only nginx.
KNOWN = {
    "Malformed requests": {
        **dict.fromkeys(['/?a="b"', "/?a=<b>", "/<a>", "/a`b", "/caf\xe9", "/?a=\xe9", "/a b", "/a\x7f"], REFUSED),
        "/a#b": "sent GET /a",
        "a header with a control character": REFUSED,
        "two spaces in the first line": "400",
    },
    "Ambiguous requests": {
        **dict.fromkeys(["/a/../b", "/a/./b", "/a/%2e%2e/b", "a URL of another Host"], "400"),
        "CONNECT": "405",
    },
    "Requests that nginx refuses": {
        **dict.fromkeys(["TRACE", "get", "/a%", "/a%zz", "/a%00", "a doubled Authorization"], "200"),
        **dict.fromkeys(["a request's equal lengths", "a request's length and chunks"], "sent content-length: 1"),
    },
    "Sizes": {
        **dict.fromkeys(["a target of 20 kB", "a header of 20 kB", "an answer's header of 20 kB"], "200"),
        "a request with 300 headers": "431",
        "an answer with 300 headers": "502",
    },
    "Dropped headers": {
        "a forged X-Real-IP": "-sent x-real-ip: .*",
        "Proxy": "-sent proxy: a",
        "a header that Connection names": "-sent x-a: 1",
        **dict.fromkeys(
            ["204 with a length of 0", "204 with a body", "304 with a length"], "-header content-length: ."
        ),
    },
    "Kept headers": {
        "a name with an underscore": "sent x_a: 1",
        "a name with a dot": "sent x.a: 1",
        "an answer's Server": "header server: task",
        "X-Accel-Expires": "header x-accel-expires: 0",
    },
    "Spelling of headers": {
        "a name with capitals": "sent x-case: 1",
        "an answer's name with capitals": "header x-case: 1",
        "doubled cookies": "sent cookie: a=1; b=2",
    },
    "Trailers": {
        "TE": "sent te: trailers",
        "a request's trailers": "200",
        "a request's announced trailers": "sent trailer x-sum: 1",
        "an answer's trailers": "trailer x-sum: 1",
    },
    "Interim answers": dict.fromkeys(["100 before the answer", "103 before the answer"], "200"),
    "Upgrades": {"another upgrade": "502", "an offer of h2c": "-sent upgrade: h2c", "an unasked 101": "502"},
    "Malformed answers": {
        "an answer's line without a colon": "502",
        "an answer's unequal lengths": "502",
        "an answer's length that is no number": "502",
        "an answer's unknown coding": "502",
        "an answer that is not HTTP": "502",
    },
}


def facts(statuses, headers, body, trailers):
    """What matters of an outcome, as a set of short texts."""

    def listed(kind, fields):
        names = {name for name, _ in fields} - OF_THE_HOP
        values = {name: " & ".join(value for other, value in fields if other == name) for name in names}
        return {f"{kind} {name}: {value}" for name, value in values.items()}

    # How much of a broken answer arrives is a matter of timing.
    if body is None:
        return {"broken off"}
    found = {" ".join(map(str, statuses))}
    # A proxy has its own words for a refusal.
    if not (kind := dict(headers).get("x-task")):
        return found
    if kind == "script":
        headers = [(name, value) for name, value in headers if not value.startswith("nginx/")]
        return found | listed("header", headers) | listed("trailer", trailers) | {hashlib.sha256(body).hexdigest()}
    if not body:
        return found
    seen = json.loads(body.replace(ROUTER.encode(), b"127.0.0.1"))
    found |= {f"sent {seen['method']} {seen['target']}", seen["body"]}
    return found | listed("sent", seen["headers"]) | listed("sent trailer", seen["trailers"])


def compare():
    """Yields each case and client that differ, with the facts of only one proxy."""
    for name, case in CASES.items():
        for client in [http1, http2] if case.has_h2 else [http1]:
            ours, theirs = (facts(*client(address, case)) for address in (M1, "127.0.0.1"))
            if ours != theirs:
                yield name, client.__name__, [*sorted(ours - theirs), *(f"-{fact}" for fact in sorted(theirs - ours))]


def the_manual_lists_each_difference_from_nginx(lab):
    with subprocess.Popen(["nginx", "-e", "nginx.log", "-p", lab.dir, "-c", "nginx.conf"]) as nginx:
        try:
            for address in M1, "127.0.0.1":
                wait_for(f"{address} passes a request", lambda to=address: http1(to, CASES["GET"])[0] == [200])
            found = list(compare())
        finally:
            nginx.terminate()
    patterns = {name: pattern for cases in KNOWN.values() for name, pattern in cases.items()}
    unknown = [
        f"{name!a} by {client}: {[fact[:60] for fact in only[:9]]}"
        for name, client, only in found
        if name not in patterns or not any(re.fullmatch(patterns[name], fact) for fact in only)
    ]
    assert not unknown, "\n".join(["new differences:", *unknown])
    gone = patterns.keys() - {name for name, _, _ in found}
    assert not gone, f"these do not differ any more: {gone}"
    section = (TOP / "docs/routes.md").read_text().split("## Differences from nginx")[1].split("\n## ")[0]
    assert re.findall(r"^\| \*\*(.+?)\*\*", section, re.MULTILINE) == list(KNOWN)
