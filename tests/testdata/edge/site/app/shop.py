"""A site for gunicorn. Like Django, it reads as much of a body as `Content-Length` announces."""

import hashlib
import json

PAGE = b"<!doctype html><title>The shop</title>" + b"<p>Something to buy</p>" * 1000


def site(request, start):
    body = request["wsgi.input"].read(int(request.get("CONTENT_LENGTH") or 0))
    if request["PATH_INFO"].endswith("/page"):
        start("200 OK", [("Content-Type", "text/html"), ("Content-Length", str(len(PAGE)))])
        return [PAGE]
    if request["PATH_INFO"] == "/export":
        start("200 OK", [("Content-Type", "application/zip")])
        return (b"%08d" % part * 1024 for part in range(1536))
    seen = {name: value for name, value in request.items() if name.startswith(("HTTP_", "PATH_"))}
    start("200 OK", [("Content-Type", "application/json")])
    return [json.dumps({**seen, "sha256": hashlib.sha256(body).hexdigest()}).encode()]
