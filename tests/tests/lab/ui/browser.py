"""Uses the page of `shoal ui` in Chromium: `browser.py SHOAL LAB`.

The lab has the managers m1, m2 and m3, each with the image `page`. This kills the daemon of its leader.
`SHOAL_UI_ADDRESSES` sets the number of addresses of the network that the page opens.
"""

import http.client
import http.server
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from urllib.parse import urlsplit

import grpc
from selenium import webdriver
from selenium.common.exceptions import (
    ElementNotInteractableException,
    NoSuchElementException,
    StaleElementReferenceException,
)
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.keys import Keys

# For each condition and each command. Only a failure takes this long.
DEADLINE_S = 90
MARKUP = "<img id=injected src=x><b>bold</b>"
# A key of a lease has no blanks.
MARKUP_KEY = '<img/id="injected"/src=x>'
# More than a table shows.
MANY_ADDRESSES = int(os.environ.get("SHOAL_UI_ADDRESSES", "304"))
CHROMIUM_FLAGS = [
    "--headless",
    "--no-sandbox",
    "--window-size=1400,900",
    "--disable-dev-shm-usage",
    # Nothing may leave the machine.
    "--disable-background-networking",
    "--disable-component-update",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
]


def wait_for(what, condition):
    """Returns the first true value of `condition`, and prints how long that took."""
    begin = time.monotonic()
    while not (value := condition()):
        assert time.monotonic() - begin < DEADLINE_S, f"timed out after {DEADLINE_S} s waiting for {what}"
        time.sleep(0.05)
    print(f"{time.monotonic() - begin:5.2f} s  {what}", flush=True)
    return value


class Lab:
    """Commands and the page go through a manager that does not lead."""

    def __init__(self, program, name):
        self.program, self.name = program, name
        self.host = "m1"
        self.host = "m2" if self.leader() == "m1" else "m1"

    def run(self, *args):
        command = [self.program, "lab", "--name", self.name, *args]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=DEADLINE_S).stdout

    def shoal(self, *args):
        return self.run("exec", self.host, "--", "shoal", *args)

    def sh(self, host, script):
        return self.run("exec", host, "--", "sh", "-ec", script)

    def leader(self):
        def find():
            nodes = map(json.loads, self.shoal("node", "ls", "--format", "json").splitlines())
            return next((node["Hostname"] for node in nodes if node["Raft"] == "leader"), None)

        return wait_for("a leader", find)

    def socket(self):
        hosts = map(json.loads, self.run("ls", "--format", "json").splitlines())
        return next(host["socket"] for host in hosts if host["host"] == self.host)


class Page:
    def __init__(self, driver):
        self.driver = driver

    def texts(self, selector):
        """Reads in one step, so that no update comes between finding an element and reading it."""
        script = "return [...document.querySelectorAll(arguments[0])].map((element) => element.textContent)"
        return self.driver.execute_script(script, selector)

    def rows(self, selector):
        cells = "[...row.cells].map((cell) => cell.textContent)"
        script = f"return [...document.querySelectorAll(arguments[0])].map((row) => {cells})"
        return self.driver.execute_script(script, f"{selector} tbody tr")

    def type(self, selector, text):
        self.driver.find_element("css selector", selector).send_keys(Keys.CONTROL, "a", Keys.NULL, text)

    def check_hosts(self):
        self.press(".kernels button")
        wait_for(
            "the check", lambda: "Checking…" not in self.texts(".kernels .note") and self.texts(".kernels h2 .muted")
        )
        return {row[0]: row[1:] for row in self.rows(".kernels")}

    def wait_for_text(self, what, selector, text):
        wait_for(what, lambda: any(text in found for found in self.texts(selector)))

    def press(self, selector):
        """Uses the keyboard, because a click misses an element that an update has just moved."""

        def has_pressed():
            try:
                self.driver.find_element("css selector", selector).send_keys(Keys.ENTER)
            except (ElementNotInteractableException, NoSuchElementException, StaleElementReferenceException):
                # The next page may replace the last one at any moment, also while the driver focuses the element.
                return False
            return True

        wait_for(selector, has_pressed)
        # The page draws in its next frame, or after a link in the one after that. Until then it shows the old state.
        self.driver.execute_async_script("requestAnimationFrame(() => requestAnimationFrame(arguments[0]))")

    def open(self, url):
        self.driver.get("about:blank")
        self.driver.get(url)

    def change(self, action, command, result=".result.good"):
        """Presses a button, reads the plan, confirms it, and returns the result."""
        self.press(f"[data-action={action}]")
        self.wait_for_text(f"the plan to {action}", ".plan .command code", command)
        self.press(".confirm")
        [said] = wait_for("its result", lambda: self.texts(".result:not(.busy)"))
        assert self.texts(result), said
        self.press(".close")
        return said

    def running_tasks(self, service):
        return len(self.texts(f".task.good[data-end^='{service}.']"))


@contextmanager
def serving(lab, *flags, token=None):
    """With a token, the page is that of its user."""
    host, env = ("tls://172.31.0.11", {**os.environ, "SHOAL_TOKEN": token}) if token else (lab.socket(), None)
    command = [lab.program, "-H", host, "ui", *flags]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as server:
        try:
            url = server.stdout.readline().strip()
            assert url.startswith("http://127.0.0.1:"), f"shoal ui printed {url!r}"
            yield url
        finally:
            server.kill()


@contextmanager
def another_site():
    """An empty page with another origin."""
    with tempfile.TemporaryDirectory() as empty:
        handler = partial(http.server.SimpleHTTPRequestHandler, directory=empty)
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            yield f"http://127.0.0.1:{server.server_port}/"
            server.shutdown()


@contextmanager
def browsing(url):
    options = webdriver.ChromeOptions()
    for flag in CHROMIUM_FLAGS:
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as home:
        service = Service("/usr/bin/chromedriver", env={**os.environ, "HOME": home, "TMPDIR": home})
        with webdriver.Chrome(service=service, options=options) as driver:
            driver.get(url)
            page = Page(driver)
            try:
                yield page
            except AssertionError:
                print("The page shows:", driver.execute_script("return document.body.innerText"), sep="\n")
                raise


def deploy(lab):
    lab.shoal("network", "create", "--driver", "overlay", "front")
    create = ["service", "create", "--detach", "--network", "front", "--no-resolve-image"]
    lab.shoal(*create, "--name", "api", "--mode", "global", "page", "serve")
    command = ["sh", "-c", f"echo '{MARKUP}'; exec idle"]
    lab.shoal(*create, "--name", "web", "--container-label", f"note={MARKUP}", "page", *command)


def a_request_needs_the_token_and_the_right_host(url):
    link = urlsplit(url)

    def status(path, host, others=None):
        connection = http.client.HTTPConnection(link.hostname, link.port, timeout=DEADLINE_S)
        connection.request("GET", path, headers={"Host": host, **(others or {})})
        with connection.getresponse() as response:
            return response.status

    # A browser lets any site open a WebSocket, but names that site.
    socket = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13"}
    socket["Sec-WebSocket-Key"] = "A" * 22 + "=="
    for origin, expected in [(f"http://{link.netloc}", 101), ("http://other.example", 403)]:
        assert status(f"{link.path}api/live", link.netloc, {**socket, "Origin": origin}) == expected
    for path in ["", "api/pools"]:
        assert status(link.path + path, link.netloc) == 200
        assert status(f"/{path}", link.netloc) == 403
        assert status(f"/{'0' * 32}/{path}", link.netloc) == 403
        assert status(link.path + path, f"other.example:{link.port}") == 403


def the_map_shows_hosts_tasks_and_a_probe(page):
    wait_for("all tasks", lambda: (page.running_tasks("api"), page.running_tasks("web")) == (3, 1))
    assert page.texts(".matrix thead .end") == ["m1", "m2", "m3"]
    page.wait_for_text("a green edge", ".edge.good", "on front: passed")


def two_ends_show_their_trace(page):
    page.press(".end[data-end=web]")
    page.press(".end[data-end=api]")
    wait_for("the chosen ends", lambda: page.texts(".end[data-role]") == ["api", "web"])
    page.driver.find_element("name", "to").send_keys(":80", Keys.ENTER)

    def has_arrived():
        # A task that runs may not listen yet.
        if page.texts(".verdict.bad, .verdict.warn"):
            page.press(".trace .primary")
        return any("api:80" in verdict for verdict in page.texts(".verdict.good"))

    wait_for("the trace", has_arrived)
    hops = page.texts(".hop.good summary")
    assert hops[0].startswith("name") and any(hop.startswith("listener") for hop in hops), hops
    assert set(page.texts(".hop dt")) == {"should", "is", "saw"}


def a_scaled_service_appears_and_the_focus_stays(lab, page):
    field = page.driver.find_element("name", "from")
    field.send_keys(".1")
    lab.shoal("service", "scale", "--detach", "web=3")
    wait_for("the scaled service", lambda: len(page.texts(".task[data-end^='web.']")) == 3)
    wait_for("its running tasks", lambda: page.running_tasks("web") == 3)
    assert page.driver.switch_to.active_element == field
    assert field.get_property("value") == "web.1"


def markup_stays_text(page):
    page.press("a[href='#/service?name=web']")
    page.wait_for_text("the log line", ".log samp", MARKUP)
    assert not page.texts("#injected")
    page.press("nav a[href='#/events']")
    page.wait_for_text("the events", "summary", "Task web.1 is now running.")
    assert not any("Container" in text for text in page.texts("summary"))
    page.driver.find_element("css selector", "#filter").send_keys("note=")
    page.wait_for_text("the label", ".pair", f"note={MARKUP}")
    assert not page.texts("#injected")


def the_policy_shows_who_may_reach_whom(lab, page):
    lab.shoal("service", "update", "--detach", "--allow-from", "web:80", "--allow-to", "192.0.2.0/24", "api")
    lab.shoal("network", "update", "--policy", "learn", "front")
    page.press("nav a[href='#/policy']")
    page.wait_for_text("the mode", ".mode", "Learns")
    page.wait_for_text("the rule", "[data-pair='web api'] .badge.good", "80")
    page.wait_for_text("the way out", "[data-pair='api (outside)'] .badge.good", "192.0.2.0/24")
    assert page.texts("[data-pair='api web']") == [""]


def logs_are_merged_and_searched_and_a_service_shows_its_figures(page):
    page.press("nav a[href='#/stacks']")
    page.press("a[href='#/service?name=web']")
    wait_for("a line of each task", lambda: len(page.texts(".log samp")) == 3)
    assert page.texts(".log time") == sorted(page.texts(".log time")) or page.texts(".log time")[-1] < "01"
    page.driver.find_element("css selector", ".search").send_keys("web.2")
    wait_for("the search", lambda: page.texts(".log .source") == ["web.2"])
    page.wait_for_text("the memory", ".usage dd", "iB")
    assert not page.texts("[data-action]")


def a_crash_loop_stands_on_the_map_and_its_output_stays_text(lab, page):
    command = ["sh", "-c", f"echo '{MARKUP}'; exit 1"]
    lab.shoal(
        "service", "create", "-d", "--name", "bad", "--restart-delay", "0s", "--no-resolve-image", "page", *command
    )
    page.press("nav a[href='#/map']")
    page.wait_for_text("the sentence", ".state .bad", "times in a row")
    page.press(".state .bad a")
    page.wait_for_text("the output", ".output", MARKUP)
    assert not page.texts("#injected")
    lab.shoal("service", "rm", "bad")


def a_job_shows_its_schedule(lab: Lab, page: Page) -> None:
    job = ["--mode", "replicated-job", "--schedule", "0 3 29 2 *"]
    lab.shoal("service", "create", "-d", "--name", "leap", *job, "--no-resolve-image", "page", "true")
    page.press("nav a[href='#/stacks']")
    page.wait_for_text("the job", ".list a", "leap")
    page.press("a[href='#/service?name=leap']")
    page.wait_for_text("the schedule", ".details dd", "0 3 29 2 * (UTC)")
    page.wait_for_text("the next run", ".details dt", "Next run")


def a_network_shows_what_the_kernels_have(lab, page):
    """The network `front` is the only one so far, so each host has one sandbox."""

    def in_sandbox(host, command):
        return lab.sh(host, f"nsenter --net=$(echo /run/shoal/netns/net-*) {command}")

    [link] = json.loads(in_sandbox("m3", "ip -j -d link show type vxlan"))
    fdb = [it for it in json.loads(in_sandbox("m3", f"bridge -j fdb show dev {link['ifname']}")) if "dst" in it]
    neighbours = json.loads(in_sandbox("m3", f"ip -j neigh show dev {link['ifname']} nud permanent"))
    page.press("nav a[href='#/networks']")
    row = ["front", "overlay · encrypted", str(link["linkinfo"]["info_data"]["id"]), "10.171.0.0/24", "8 of 253"]
    wait_for("the network", lambda: row in [cells[:5] for cells in page.rows(".bounded")])
    assert ["10.0.0.0/8", "1", "10.171.0.0/24"] in page.rows(".list")
    page.press("a[href='#/network?name=front']")
    rows = wait_for("its addresses", lambda: page.rows(".holders"))
    assert sorted(row[2] for row in rows if row[1] == "VIP") == ["api", "web"]
    elsewhere = {(row[0], row[3]) for row in rows if row[1] == "task" and row[4] != "m3"}
    assert elsewhere == {(it["dst"], it["lladdr"]) for it in neighbours}, (elsewhere, neighbours)
    assert not page.rows(".kernels")
    entries = [f"{len(it)} desired, {len(it)} actual" for it in (fdb, neighbours)]
    hosts = page.check_hosts()
    assert (list(hosts), hosts["m3"]) == (["m1", "m2", "m3"], ["agrees", "172.31.0.13", *entries]), hosts
    page.type(".kernels input", "m2")
    assert list(page.check_hosts()) == ["m2"]


def a_host_that_cannot_build_a_network_shows_its_differences(lab, page):
    lab.shoal("network", "create", "--driver", "overlay", "stuck")
    page.press("nav a[href='#/networks']")
    [vni] = wait_for("its VNI", lambda: [row[2] for row in page.rows(".bounded") if row[0] == "stuck"])
    # The kernel refuses a second link with this VNI whose socket is in the same namespace.
    add = f"ip link add theirs netns 1 type vxlan id {vni} dstport 4789"
    lab.sh("m3", f"nsenter --net=/run/shoal/netns/tunnel {add}")
    create = ["service", "create", "-d", "--name", "stuck", "--network", "stuck", "--mode", "global"]
    lab.shoal(*create, "--no-resolve-image", "page", "idle")
    page.press("a[href='#/network?name=stuck']")
    wait_for("the differences", lambda: "2 desired, 0 actual" in page.check_hosts().get("m3", []))
    page.wait_for_text("their commands", ".differences samp", f"vxlan id {vni}")
    lab.shoal("service", "rm", "stuck")
    lab.sh("m3", "ip link delete theirs")


def many_addresses_are_cut_and_found_and_a_holder_stays_text(lab, page):
    lab.shoal("network", "create", "--driver", "overlay", "--ipv6", "--subnet", "10.64.0.0/16", "wide")
    # A command for each lease would take minutes. The request has the network in field 1, and the key in field 2.
    with grpc.insecure_channel(f"unix:{lab.socket()}", [("grpc.default_authority", "localhost")]) as channel:
        reserve = partial(channel.unary_unary("/shoal.v1.HostControl/ReserveAddress"), timeout=DEADLINE_S)
        with ThreadPoolExecutor(32) as pool:
            list(pool.map(reserve, (b"\x0a\x04wide\x12\x08%08d" % n for n in range(1, MANY_ADDRESSES // 2))))
    address = lab.shoal("ipam", "reserve", "wide", MARKUP_KEY).split("/")[0]
    page.press("nav a[href='#/networks']")
    page.press("a[href='#/network?name=wide']")
    page.wait_for_text("the cut", ".holders .note", f"{MANY_ADDRESSES - 300:,} more are not listed")
    assert len(page.rows(".holders")) == 300
    page.type("#filter", "injected")
    wait_for("the filter", lambda: [row[2] for row in page.rows(".holders")] == [MARKUP_KEY] * 2)
    assert page.rows(".holders")[0][:2] == [address, "lease"] and not page.texts("#injected")


def only_the_routes_and_releases_of_shop_show(page, url):
    page.open(f"{url}#/stacks")
    routes = [
        ["shop.test", "shop_site", "80", "100%", "none", "compress=true"],
        ["www.shop.test", "shop_site", "-", "100%", "0", "redirect=shop.test"],
    ]
    wait_for("the routes", lambda: [row[:6] for row in page.rows(".routes")] == routes)
    assert "bank" not in page.texts("main")[0]
    page.press("a[href='#/service?name=shop_app']")
    [[number, _, user, _, _, changes]] = wait_for("the release", lambda: page.rows(".releases"))
    assert (number, user) == ("1", "root") and "shop_app" in changes, (number, user, changes)
    ask = "fetch(arguments[0]).then((answer) => answer.json()).then(arguments[1])"
    assert page.driver.execute_async_script(ask, f"{url}api/service?service=shop_app&stack=bank")["Releases"] == []


def a_user_of_one_stack_sees_nothing_of_another(lab, page):
    def deploy_stack(name, others=""):
        routes = f'["host={name}.test,port=80,compress=true", "host=www.{name}.test,redirect={name}.test"]'
        site = "site: {image: page, deploy: {replicas: 0}, x-shoal-routes: " + routes + "}"
        file = "services: {" + others + site + "}"
        lab.sh(lab.host, f"echo '{file}' | shoal stack deploy --detach --resolve-image never -c - {name}")

    deploy_stack("shop", "app: {image: page, command: idle}, ")
    deploy_stack("bank")
    create = ["service", "create", "-d", "--name", "audit", "--network", "shop_default", "--replicas", "0"]
    lab.shoal(*create, "--no-resolve-image", "page", "idle")
    lab.shoal("user", "create", "sam", "--grant", "view:shop", "--no-invitation")
    with serving(lab, token=lab.shoal("token", "create", "--user", "sam", "--ttl", "1h").strip()) as url:
        page.open(f"{url}#/networks")
        names = wait_for("the networks", lambda: [row[0] for row in page.rows(".bounded") if "overlay" in row[1]])
        assert names == ["shop_default"] and "10.64." not in page.texts("main")[0], names
        page.press("a[href='#/network?name=shop_default']")
        holders = ["shop_app", "shop_app.1", "shop_site"]
        wait_for("the holders", lambda: sorted(row[2] for row in page.rows(".holders")) == holders)
        page.wait_for_text("the others", ".holders .note", "may not see have 1 of the addresses")
        wait_for("a host that agrees", lambda: [row[0] for row in page.check_hosts().values()] == ["agrees"])
        assert "audit" not in page.texts("main")[0]
        page.open(f"{url}#/network?name=wide")
        page.wait_for_text("another's network", ".heading p", "no such network")
        only_the_routes_and_releases_of_shop_show(page, url)
        page.open("about:blank")


def post(url, origin):
    link = urlsplit(url)
    connection = http.client.HTTPConnection(link.hostname, link.port, timeout=DEADLINE_S)
    connection.request("POST", f"{link.path}api/change?action=drain&target=m3", headers={"Origin": origin})
    with connection.getresponse() as response:
        return response.status


def each_change_shows_its_command_and_needs_the_right(lab, page, read_only_url):
    def inspect(field):
        return lab.shoal("service", "inspect", "--format", f"{{{{{field}}}}}", "db").strip()

    def availability():
        return lab.shoal("node", "ls", "--filter", "name=m3", "--format", "{{.Availability}}").strip()

    mount = ["--mount", "src=rows-{{.Task.Slot}},dst=/rows", "--constraint", "node.hostname!=m3"]
    lab.shoal(
        "service", "create", "--name", "db", "--update-monitor", "0s", "--no-resolve-image", *mount, "page", "idle"
    )
    lab.shoal("service", "update", "--label-add", "a=b", "--user", "0", "db")
    setup = f"RESTIC_PASSWORD=a-long-random-password shoal snapshot setup {os.path.dirname(lab.socket())}/snapshots"
    lab.run("exec", lab.host, "--", "sh", "-c", setup)
    lab.shoal("user", "create", "vic", "--grant", "view:*", "--no-invitation")
    token = lab.shoal("token", "create", "--user", "vic", "--ttl", "1h").strip()
    host = lab.shoal("node", "ls", "--filter", "name=m3", "--quiet").strip()
    changes = [
        ("service?name=db", "rollback", "shoal service rollback db"),
        ("service?name=db", "restart", "shoal service update --force db"),
        ("service?name=db", "snapshot", "shoal snapshot create db"),
        ("service?name=db", "scale", "shoal service scale db=2"),
        (f"host?name={host}", "drain", f"shoal node update --availability drain {host}"),
    ]
    before = inspect(".Version.Index")
    assert post(read_only_url, f"http://{urlsplit(read_only_url).netloc}") == 405
    with serving(lab, "--write", token=token) as url:
        for route, action, command in changes:
            page.open(f"{url}#/{route}")
            assert "vic" in page.change(action, command, ".result.bad")
    with serving(lab, "--write") as url:
        assert post(url, "http://other.example") == 403
        with another_site() as site:
            page.open(site)
            send = "fetch(arguments[0], {method: 'POST', mode: 'no-cors'}).finally(arguments[1])"
            page.driver.execute_async_script(send, f"{url}api/change?action=drain&target=m3")
        assert (inspect(".Version.Index"), availability()) == (before, "Active")
        for route, action, command in changes:
            wait_for("the last update", lambda: inspect(".UpdateStatus.State").endswith("completed"))
            page.open(f"{url}#/{route}")
            page.change(action, command)
        assert (inspect(".Spec.Mode.Replicated.Replicas"), availability()) == ("2", "Drain")
        assert "db.1" in lab.shoal("snapshot", "ls")
        page.change("activate", "--availability active")
        page.open("about:blank")
    actions = lab.shoal("audit", "--format", "{{.User}} {{.Action}}")
    assert "vic UpdateNode" in actions and "root UpdateNode" in actions, actions


def the_page_goes_on_without_the_leader(lab, page):
    page.press("nav a[href='#/map']")
    # A busy machine may have elected the manager that the page talks to. A restart ends its term.
    while (leader := lab.leader()) == lab.host:
        lab.run("stop", lab.host)
        lab.run("start", lab.host)
    lab.run("kill", leader)
    leads = f".matrix thead .end[title*=leader]:not([data-end='node:{leader}'])"
    wait_for("another leader on the map", lambda: page.texts(leads))
    lab.shoal("service", "scale", "--detach", "web=4")
    wait_for("a task of the new leader", lambda: page.texts(".task[data-end='web.4']"))
    page.press("nav a[href='#/events']")
    page.wait_for_text("its event", "summary", "Service web: its replicas went from 3 to 4.")
    page.press("nav a[href='#/networks']")
    page.press("a[href='#/network?name=front']")
    assert page.check_hosts()[leader] == ["unknown", "", "", ""]


def main(program, name):
    # Unwinds the stack, which ends the browser and the server.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    lab = Lab(program, name)
    deploy(lab)
    # Chromium aborts its requests with ERR_NETWORK_CHANGED when a link of the new lab gets its IPv6 address.
    wait_for("the links' addresses", lambda: not subprocess.check_output(["ip", "address", "show", "tentative"]))
    with serving(lab) as url, browsing(url) as page:
        a_request_needs_the_token_and_the_right_host(url)
        the_map_shows_hosts_tasks_and_a_probe(page)
        two_ends_show_their_trace(page)
        a_scaled_service_appears_and_the_focus_stays(lab, page)
        markup_stays_text(page)
        the_policy_shows_who_may_reach_whom(lab, page)
        logs_are_merged_and_searched_and_a_service_shows_its_figures(page)
        a_network_shows_what_the_kernels_have(lab, page)
        a_job_shows_its_schedule(lab, page)
        a_crash_loop_stands_on_the_map_and_its_output_stays_text(lab, page)
        # While its page is open, the removal of a service makes the browser log a 404.
        lab.shoal("service", "rm", "leap")
        a_host_that_cannot_build_a_network_shows_its_differences(lab, page)
        many_addresses_are_cut_and_found_and_a_holder_stays_text(lab, page)
        errors = page.driver.get_log("browser")
        each_change_shows_its_command_and_needs_the_right(lab, page, url)
        a_user_of_one_stack_sees_nothing_of_another(lab, page)
        # The browser logs each refusal.
        page.driver.get_log("browser")
        page.open(url)
        the_page_goes_on_without_the_leader(lab, page)
        errors += page.driver.get_log("browser")
        assert not errors, errors


if __name__ == "__main__":
    main(*sys.argv[1:])
