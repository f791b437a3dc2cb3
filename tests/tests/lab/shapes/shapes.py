"""Compares the answers of Docker's API with those that Docker Engine has given.

    shapes.py record SOCKET IMAGE_TAR    makes the calls, and prints each field of their answers and events
    shapes.py compare SOCKET IMAGE_TAR   fails if a field of docker.txt differs, unless differences.txt says why

A field is one line: the call, the field's path, and its value. Ids, times and addresses differ between any two
servers, so only their form is kept. Fields that Docker does not have are not compared.
"""

import fnmatch
import http.client
import json
import pathlib
import queue
import re
import socket
import struct
import sys
import threading
import time
import urllib.parse

HERE = pathlib.Path(__file__).parent
# The newest version of Debian 12's Docker.
VERSION = "v1.41"
# How long to wait for an event. Without it, its fields are absent.
EVENT_SECONDS = 20
FORMS = [
    (r"0001-01-01T00:00:00Z", "never"),
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", "time"),
    (r"sha256:[0-9a-f]{64}", "digest"),
    (r"[0-9a-f]{20,64}|[0-9a-z]{25}", "id"),
    (r"([0-9a-f]{2}:){5}[0-9a-f]{2}", "mac"),
    (r"\d+\.\d+\.\d+\.\d+", "address"),
    (r"\d+\.\d+\.\d+\.\d+/\d+", "subnet"),
]
# Of these fields only the type is compared, because their values describe one server or one moment.
OWN_VALUES = re.compile(
    r"^(version|info|swarm|nodes?|stats|top)\b"
    r"|\.(Created|Pid|Size|VirtualSize|Index|Status|time|timeNano|message|Mountpoint|SandboxKey|Source)$"
    r"|\.((Hostname|Hosts|Log|ResolvConf)Path|Hostname|Aliases\[0\]|PID|DockerVersion|GraphDriver\.Name)$"
    r"|^running \.Driver$"
)


class Connection(http.client.HTTPConnection):
    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(60)
        self.sock.connect(sys.argv[2])


class Transcript:
    def __init__(self):
        self.fields = {}

    def send(self, method, path, body=None):
        """Returns the status and the body of the answer."""
        connection = Connection("docker")
        kind = "application/x-tar" if isinstance(body, bytes) else "application/json"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body)
        connection.request(method, f"/{VERSION}{path}", data, {"Content-Type": kind})
        answer = connection.getresponse()
        return answer.status, answer.read()

    def call(self, name, method, path, body=None):
        """Records the status and all fields of the answer, and returns it."""
        status, text = self.send(method, path, body)
        self.fields[f"{name} status"] = str(status)
        try:
            value = json.loads(text)
        except ValueError:
            return text
        self.note(f"{name} ", value)
        return value

    def note(self, path, value):
        if isinstance(value, dict) and value:
            for key, inner in value.items():
                self.note(f"{path}.{key}", inner)
        elif isinstance(value, list) and value:
            for index, inner in enumerate(value[: 1 if OWN_VALUES.search(path) else None]):
                self.note(f"{path}[{index}]", inner)
        else:
            self.fields[path] = form(path, value)

    def wait(self, path, holds):
        deadline = time.monotonic() + 60
        while not holds(json.loads(self.send("GET", path)[1])):
            assert time.monotonic() < deadline, f"{path} does not change as expected"
            time.sleep(0.1)


def form(path, value):
    # Go's clients read these three alike.
    if value in (None, [], {}):
        return "empty"
    if OWN_VALUES.search(path) and not path.endswith("State.Status"):
        return {bool: "boolean", str: "text"}.get(type(value), "number")
    forms = (name for pattern, name in FORMS if isinstance(value, str) and re.fullmatch(pattern, value))
    return next(forms, json.dumps(value))


def of_docker(*actions):
    """Events that Shoal does not send. A comparison would wait for them in vain."""
    return list(actions) if sys.argv[1] == "record" else []


def filters(**wanted):
    return "filters=" + urllib.parse.quote(json.dumps({key: [value] for key, value in wanted.items()}))


def frames(data):
    while data:
        stream, length = struct.unpack(">BxxxI", data[:8])
        yield [stream, re.sub(r"\d", "0", data[8 : 8 + length].decode())]
        data = data[8 + length :]


def follow_events():
    connection, events = Connection("docker"), queue.Queue()
    connection.request("GET", f"/{VERSION}/events")
    lines = connection.getresponse()
    threading.Thread(target=lambda: [events.put(json.loads(line)) for line in lines], daemon=True).start()
    return events


def host(api):
    api.call("version", "GET", "/version")
    api.call("info", "GET", "/info")
    api.call("plugins", "GET", "/plugins")


def image(api):
    changes = urllib.parse.urlencode([("changes", it) for it in ["VOLUME /data", "ENV PATH=/bin", "EXPOSE 80"]])
    archive = pathlib.Path(sys.argv[3]).read_bytes()
    api.call("image-import", "POST", f"/images/create?fromSrc=-&repo=shapes&tag=1&{changes}", archive)
    api.call("image", "GET", "/images/shapes:1/json")
    api.call("images", "GET", f"/images/json?{filters(reference='shapes')}")
    api.call("image-history", "GET", "/images/shapes:1/history")
    api.call("image-missing", "GET", "/images/absent/json")


def network_and_volume(api):
    for name, subnet in [("shapes", "10.77.1.0/24"), ("shapes-second", "10.77.2.0/24")]:
        wanted = {"Name": name, "CheckDuplicate": True, "Labels": {"of": "shapes"}}
        api.call("network-create", "POST", "/networks/create", wanted | {"IPAM": {"Config": [{"Subnet": subnet}]}})
    api.call("network-again", "POST", "/networks/create", {"Name": "shapes", "CheckDuplicate": True})
    api.call("network", "GET", "/networks/shapes")
    api.call("networks", "GET", f"/networks?{filters(name='shapes-second')}")
    api.call("volume-create", "POST", "/volumes/create", {"Name": "shapes", "Labels": {"of": "shapes"}})
    api.call("volumes", "GET", f"/volumes?{filters(label='of=shapes')}")
    api.call("volume-missing", "GET", "/volumes/absent")


def container(api):
    wanted = {
        "Image": "shapes:1",
        "Cmd": ["sh", "-c", "trap 'exit 3' TERM; trap : USR1; echo out; while :; do sleep 0.1; done"],
        "Env": ["A=1"],
        "Labels": {"of": "shapes"},
        "HostConfig": {
            "Binds": ["shapes:/named"],
            "NetworkMode": "shapes",
            "PortBindings": {"80/tcp": [{"HostIp": "127.0.0.1", "HostPort": "18080"}]},
        },
    }
    own, begun = "/containers/shapes", time.time()
    created = api.call("create", "POST", "/containers/create?name=shapes", wanted)
    api.call("create-again", "POST", "/containers/create?name=shapes", wanted)
    api.call("create-without-image", "POST", "/containers/create", {"Image": "absent"})
    events = follow_events()

    def inspect(name):
        found = json.loads(api.send("GET", f"{own}/json")[1])
        found["Mounts"].sort(key=lambda mount: mount["Destination"])
        found["Config"]["Env"].sort()
        api.note(f"{name} ", found if name == "running" else {"State": found["State"]})
        return found

    def step(name, method, path, body=None, last=None):
        """Also records the events until all actions of `last` have come. Docker's releases differ in their order."""
        api.call(name, method, path, body)
        seen = set()
        while last and not set(last) <= seen:
            try:
                event = events.get(timeout=EVENT_SECONDS)
            except queue.Empty:
                return
            is_its = created["Id"] in (event["Actor"]["ID"], event["Actor"]["Attributes"].get("container"))
            if is_its and event["Action"] in last:
                api.note(f"{name}-event-{event['Type']}-{event['Action'].split(':')[0]} ", event)
                seen.add(event["Action"])

    inspect("created")
    step("start", "POST", f"{own}/start", last=["connect", "start"])
    step("start-again", "POST", f"{own}/start")
    running = inspect("running")
    volume = running["Mounts"][0].get("Name")
    # Clients take the presence of these fields for a health check.
    api.note("has-health ", ["Healthcheck" in running["Config"], "Health" in running["State"]])
    listed = json.loads(api.send("GET", f"/containers/json?{filters(label='of=shapes')}")[1])
    listed[0]["Mounts"].sort(key=lambda mount: mount["Destination"])
    api.note("containers ", listed)
    api.note("network-member ", list(json.loads(api.send("GET", "/networks/shapes")[1])["Containers"].values()))
    api.call("stats", "GET", f"{own}/stats?stream=0&one-shot=1")
    api.call("top", "GET", f"{own}/top")
    logs = b""
    while not logs:
        logs = api.send("GET", f"{own}/logs?stdout=1&timestamps=1")[1]
    api.note("logs ", list(frames(logs)))
    seconds, nanoseconds = logs[8:27].decode(), int(logs[28:].split(b"Z")[0].ljust(9, b"0"))
    after = f"{int(time.mktime(time.strptime(seconds, '%Y-%m-%dT%H:%M:%S')) - time.timezone)}.{nanoseconds + 1:09}"
    api.note("logs-since ", list(frames(api.send("GET", f"{own}/logs?stdout=1&since={after}")[1])))
    step("signal", "POST", f"{own}/kill?signal=USR1", last=of_docker("kill"))
    step("pause", "POST", f"{own}/pause", last=of_docker("pause"))
    inspect("paused")
    step("unpause", "POST", f"{own}/unpause", last=of_docker("unpause"))
    step("connect", "POST", "/networks/shapes-second/connect", {"Container": "shapes"}, last=["connect"])
    step("disconnect", "POST", "/networks/shapes-second/disconnect", {"Container": "shapes"}, last=["disconnect"])
    run = api.call("exec-create", "POST", f"{own}/exec", {"Cmd": ["sh", "-c", "echo hi; exit 4"], "AttachStdout": True})
    api.note("exec-output ", list(frames(api.send("POST", f"/exec/{run['Id']}/start", {})[1])))
    api.wait(f"/exec/{run['Id']}/json", lambda it: not it["Running"])
    api.call("exec", "GET", f"/exec/{run['Id']}/json")
    step("remove-running", "DELETE", own)
    again = ["kill", "die", "stop", "start", "restart", *of_docker("connect", "disconnect")]
    step("restart", "POST", f"{own}/restart", last=again)
    while api.send("GET", f"{own}/logs?stdout=1")[1].count(b"out") < 2:
        assert time.time() < begun + 120
    step("stop", "POST", f"{own}/stop", last=["kill", "die", "disconnect", "stop"])
    step("stop-again", "POST", f"{own}/stop")
    step("kill-stopped", "POST", f"{own}/kill")
    step("wait", "POST", f"{own}/wait")
    inspect("stopped")
    step("rename", "POST", f"{own}/rename?name=shapes-renamed", last=["rename"])
    step("start", "POST", f"{own}-renamed/start", last=["connect", "start"])
    step("remove", "DELETE", f"{own}-renamed?force=1", last=["kill", "die", "disconnect", "destroy"])
    api.call("container-missing", "GET", f"{own}/json")
    api.call("volume-of-image", "DELETE", f"/volumes/{volume}")
    long = "reaper_" + "f" * 64
    api.call("create-long-name", "POST", f"/containers/create?name={long}", wanted | {"HostConfig": {}})
    api.note("long-name ", json.loads(api.send("GET", f"/containers/{long}/json")[1]).get("Name"))
    api.call("remove-long-name", "DELETE", f"/containers/{long}?v=1")


def service(api):
    api.call("swarm", "GET", "/swarm")
    api.call("nodes", "GET", "/nodes")
    task = {"ContainerSpec": {"Image": "shapes:1", "Args": ["sleep", "1000"], "StopGracePeriod": 10**9}}
    spec = {"Name": "shapes", "Labels": {"of": "shapes"}, "TaskTemplate": task, "Mode": {"Replicated": {"Replicas": 1}}}
    api.call("service-create", "POST", "/services/create", spec)
    tasks = f"/tasks?{filters(service='shapes')}"
    api.wait(tasks, lambda all: all and all[0]["Status"]["State"] == "running")
    api.call("tasks", "GET", tasks)
    found = json.loads(api.send("GET", "/services/shapes")[1])
    api.call("service-update", "POST", f"/services/shapes/update?version={found['Version']['Index']}", found["Spec"])
    api.call("service", "GET", "/services/shapes")
    api.call("service-remove", "DELETE", "/services/shapes")
    api.call("service-missing", "GET", "/services/shapes")
    for kind in ["secret", "config"]:
        api.call(f"{kind}-create", "POST", f"/{kind}s/create", {"Name": "shapes", "Data": "aGk="})
        api.call(kind, "GET", f"/{kind}s/shapes")
        api.call(f"{kind}-remove", "DELETE", f"/{kind}s/shapes")


def removal(api):
    api.call("volume-remove", "DELETE", "/volumes/shapes")
    for name in ["shapes", "shapes-second"]:
        api.call("network-remove", "DELETE", f"/networks/{name}")


def compare(fields):
    recorded = dict(line.split(" = ", 1) for line in (HERE / "docker.txt").read_text().splitlines())
    lines = (HERE / "differences.txt").read_text().splitlines()
    stated = [line.strip() for line in lines if line.startswith(" ")]
    differing = {path: fields.get(path, "absent") for path, value in recorded.items() if fields.get(path) != value}
    # A client cannot tell a field that is absent from one that is null.
    differing = {path: own for path, own in differing.items() if (own, recorded[path]) != ("absent", "empty")}

    def matches(path, pattern):
        return fnmatch.fnmatchcase(path, pattern.replace("[", "[[]"))

    wrong = [
        f"{path}: {own}, and in Docker {recorded[path]}"
        for path, own in differing.items()
        if not any(matches(path, pattern) for pattern in stated)
    ]
    wrong += [f"{it}: no difference" for it in stated if not any(matches(path, it) for path in differing)]
    print("\n".join(wrong) or f"{len(recorded)} fields, of which {len(differing)} have stated differences")
    return bool(wrong)


def main():
    api = Transcript()
    for calls in [host, image, network_and_volume, container, service, removal]:
        calls(api)
    if sys.argv[1] == "compare":
        return compare(api.fields)
    print("\n".join(f"{path} = {value}" for path, value in sorted(api.fields.items())))


sys.exit(main())
