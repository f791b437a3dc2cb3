"""A task that describes each request as JSON, or sends the bytes of the request's `X-Answer` and closes."""

import base64
import contextlib
import hashlib
import json
import socket
import socketserver
import zlib

import wire


class Mirror(socketserver.StreamRequestHandler):
    def handle(self):
        with contextlib.suppress(EOFError, OSError):
            while self.answer():
                pass

    def answer(self):
        method, _, rest = wire.line(self.rfile).partition(" ")
        headers = wire.fields(self.rfile)
        if script := dict(headers).get("x-answer"):
            self.wfile.write(zlib.decompress(base64.b64decode(script)))
            # A close with unread data would reset the connection, and the proxy might or might not see the answer.
            self.connection.shutdown(socket.SHUT_WR)
            self.rfile.read()
            return False
        body, trailers = wire.body(self.rfile, headers)
        seen = {"method": method, "target": rest.rpartition(" ")[0], "headers": headers, "trailers": trailers}
        text = json.dumps({**seen, "body": hashlib.sha256(body).hexdigest()}).encode()
        head = b"HTTP/1.1 200 OK\r\nX-Task: mirror\r\nContent-Length: %d\r\n\r\n" % len(text)
        self.wfile.write(head if method == "HEAD" else head + text)
        return True


socketserver.ThreadingTCPServer(("", 80), Mirror).serve_forever()
