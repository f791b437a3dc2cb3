"""Passwords, addresses and pages, from a Compose file to each proxy and through changes and faults."""

import base64
import contextlib
import json
import re
import socket
import ssl

from cases import scripted
from cluster import M1, OTHER, ROUTER, W1, connect, fetch, wait_for

ADMIN, STAGING = "https://shop.test/admin/", "https://staging.test/release"
# The users of staff.htpasswd, before and after its update.
ANN, BOB = "ann:first", "bob:second"


def login(url, user=None, host=M1):
    return fetch(
        url, host, headers={"Authorization": f"Basic {base64.b64encode(user.encode()).decode()}"} if user else {}
    )


def each_host_answers(url, user, status, body=b"", hosts=(M1, W1)):
    for host in hosts:
        wait_for(
            f"{host} answers {user} with {status} {body}",
            lambda host=host: (answer := login(url, user, host)).status == status and body in answer.data,
        )


def each_host_has_the_passwords_addresses_and_wildcard(lab):
    strict = ssl.create_default_context(cafile=lab.dir / "ca.pem")
    each_host_answers(ADMIN, ANN, 200)
    for host in M1, W1:
        assert [login(ADMIN, user, host).status for user in (None, "ann:wrong", BOB)] == [401] * 3
        spellings = [login(f"https://shop.test{path}", host=host) for path in ("/Admin;x", "/%2561dmin", "//admin")]
        assert [answer.status for answer in spellings] == [401, 401, 400]
        assert "HTTP_AUTHORIZATION" not in json.loads(login(ADMIN, ANN, host).data)
        assert fetch("https://shop.test/office/a", host, headers={"X-Forwarded-For": OTHER}).status == 403
        seen = json.loads(fetch("https://shop.test/office/a", host, OTHER).data)
        assert (seen["PATH_INFO"], seen["HTTP_X_FORWARDED_FOR"]) == ("/a", OTHER), seen
        assert json.loads(fetch("https://any.shop.test/", host).data)["HTTP_HOST"] == "any.shop.test"
        with socket.create_connection((host, 443)) as plain:
            strict.wrap_socket(plain, server_hostname="any.shop.test").close()
        assert fetch("https://shop.test/", host).headers["Strict-Transport-Security"] == "max-age=31536000"


def the_log_says_who_has_asked_and_what_has_failed(lab):
    assert fetch("https://shop.test/good", W1, OTHER).status == 200
    assert fetch("https://shop.test/large", method="POST", body=bytes(2 << 20)).status == 413
    assert fetch("http://mirror.test/broken", headers=dict([scripted("nonsense\r\n\r\n")])).status == 502
    with connect(M1, 443, name="shop.test") as client:
        client.sendall(b"POST /left HTTP/1.1\r\nHost: shop.test\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n")
        assert client.recv(100).startswith(b"HTTP/1.1 100")
    assert not lab.logged("shop.test", path="/good", client=OTHER, status=200).get("error")
    for route, path, why in [
        ("shop.test", "/office/a", "not open to your address"),
        ("shop.test", "/large", "too large"),
        ("shop.test", "/left", "incomplete|has left"),
        ("mirror.test", "/broken", "no valid answer. invalid HTTP version"),
    ]:
        line = lab.logged(route, path=path, client=ROUTER)
        assert re.search(why, line["error"]), line


def an_updated_secret_changes_the_users(lab):
    said = lab.sh("echo bob:plain | shoal secret update site_staff -", status=2)
    assert "auth" in said and "plain" not in said, said
    each_host_answers(ADMIN, ANN, 200)
    tasks = lab.sh("shoal service ps -q site_web")
    lab.sh("htpasswd -nb bob second | shoal secret update site_staff -")
    each_host_answers(ADMIN, BOB, 200)
    # The proxies remember a right password, and must have forgotten this one.
    assert [login(ADMIN, ANN, host).status for host in (M1, W1)] == [401, 401]
    assert lab.sh("shoal service ps -q site_web") == tasks


def stage(lab, release, guard=",auth=testers", **options):
    return lab.sh(f"RELEASE={release} GUARD={guard} shoal up -f staging.yaml", **options)


def a_rollback_does_not_open_a_route(lab):
    stage(lab, "one", guard="")
    for rollback in "stack rollback staging", "service rollback staging_web":
        each_host_answers(STAGING, None, 200, b"one")
        stage(lab, "two")
        each_host_answers(STAGING, ANN, 200, b"two")
        said = lab.sh(f"shoal {rollback}")
        assert "route staging.test keeps its auth" in said, said
        each_host_answers(STAGING, ANN, 200, b"one")
        assert [login(STAGING, host=host).status for host in (M1, W1)] == [401, 401], rollback
        # The old file is deployed again, so its user wants the route open.
        said = stage(lab, "one", guard="")
        assert "route staging.test has no auth" in said, said
    each_host_answers(STAGING, None, 200, b"one")


def up_fails_for_a_dead_site_behind_a_password(lab):
    said = lab.sh("shoal up -f dead.yaml", status=5)
    assert "https://dead.test/ does not answer" in said and "(502)" in said, said


def visitors_get_the_page_without_a_task(lab):
    lab.sh("shoal service scale -d site_web=0")
    each_host_answers("https://shop.test/", None, 503, b"Back soon")
    assert login(ADMIN).status == 401


def a_host_without_a_manager_opens_no_route(lab):
    def statuses():
        return [login(STAGING, user, W1).status for user in (None, ANN)]

    stage(lab, "one")
    each_host_answers(STAGING, ANN, 200)
    each_host_answers(STAGING, None, 401)
    lab.lab("stop", "m1")
    lab.lab("kill", "w1")
    assert statuses() == [401, 200]
    # The next daemon has to start a proxy, and give it the passwords.
    lab.sh(f"kill -9 {lab.proxy('w1')}", "w1")
    lab.lab("start", "w1")
    anonymous, _ = wait_for("a new proxy answers", statuses)
    assert anonymous == 401
    each_host_answers(STAGING, ANN, 200, hosts=[W1])
    # A reboot loses them and the certificate, because neither is on the disk.
    lab.lab("power-off", "w1")
    lab.lab("start", "w1")
    plain = STAGING.replace("https:", "http:")
    assert wait_for("the host answers after its reboot", lambda: login(plain, ANN, W1).status) == 308
    with contextlib.suppress(ssl.SSLError):
        assert statuses() == [503, 503]
    lab.lab("start", "m1")
    each_host_answers(STAGING, ANN, 200, b"one")
    each_host_answers(STAGING, None, 401)
