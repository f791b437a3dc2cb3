"""The lab of a script that runs on its router: `SCRIPT SHOAL LAB [STEP...]`."""

import http.client
import json
import shutil
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[4]
PROJECTS = TOP / "tests/testdata/edge"
M1, W1 = "172.31.0.11", "172.31.0.101"
# The router's address, and one that `add_address` gives it.
ROUTER, OTHER = "172.31.0.1", "172.31.0.2"
# For each condition, command and answer. Only a failure takes this long.
DEADLINE_S = 90


def wait_for(what, condition):
    """Returns the first true value of `condition`. A connection that fails counts as false."""
    begin, last = time.monotonic(), None
    while time.monotonic() - begin < DEADLINE_S:
        try:
            if last := condition():
                return last
        except (OSError, http.client.HTTPException) as error:
            last = error
        time.sleep(0.2)
    raise AssertionError(f"timed out after {DEADLINE_S} s waiting until {what}: {last!r}")


def run(command, status=0, **options):
    """Returns all that the command has printed."""
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "stdin": subprocess.DEVNULL, **options}
    ended = subprocess.run(command, text=True, timeout=2 * DEADLINE_S, **options)
    assert status in (None, ended.returncode), f"{command} ended with {ended.returncode}:\n{ended.stdout}"
    return ended.stdout


def add_address():
    run(["ip", "address", "replace", f"{OTHER}/32", "dev", "br0"])


def connect(address, port, protocol="http/1.1", name=None, source=ROUTER):
    """At port 443 it speaks TLS, and takes any certificate."""
    source = (source, 0) if address != "127.0.0.1" else None
    plain = socket.create_connection((address, port), DEADLINE_S, source)
    return lenient_tls(protocol).wrap_socket(plain, server_hostname=name) if port == 443 else plain


def lenient_tls(protocol):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context


def fetch(url, host=M1, source=ROUTER, method="GET", **request):
    """Returns the answer, with its body as `data`."""
    scheme, _, name, path = url.split("/", 3)
    client = http.client.HTTPConnection(name)
    client.sock = connect(host, 443 if scheme == "https:" else 80, name=name, source=source)
    try:
        client.request(method, f"/{path}", **request)
        answer = client.getresponse()
        answer.data = answer.read()
        return answer
    finally:
        client.close()


class Lab:
    """Commands run in a copy of a project of `tests/testdata/edge`."""

    def __init__(self, project):
        self.program, self.name, *self.only = sys.argv[1:]
        hosts = map(json.loads, self.lab("ls", "--format", "json").splitlines())
        self.home = next(Path(host["data"]).parent for host in hosts if host["host"] == "m1")
        self.dir = shutil.copytree(PROJECTS / project, self.home / project, dirs_exist_ok=True)

    def lab(self, *args, **options):
        return run([self.program, "lab", "--name", self.name, *args], **options)

    def sh(self, line, host="m1", **options):
        return self.lab("exec", host, "--", "sh", "-ec", f"cd '{self.dir}'; {line}", **options)

    def proxy(self, host):
        """The pid of the host's proxy, which is valid only on that host."""
        return int(self.sh("pgrep -f '^shoal proxy'", host))

    def logged(self, route, **fields):
        """Waits for a line of the access log that has these fields."""

        def find():
            lines = map(json.loads, self.sh(f"shoal route logs --raw {route}", stderr=None).splitlines())
            return next((line for line in lines if fields.items() <= line.items()), None)

        return wait_for(f"the log of {route} has {fields}", find)

    def take(self, *steps):
        for step in steps:
            if not self.only or step.__name__ in self.only:
                begin = time.monotonic()
                step(self)
                print(f"{time.monotonic() - begin:5.1f} s  {step.__name__}", flush=True)
