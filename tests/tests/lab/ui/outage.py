"""Uses the page of `shoal ui` while managers and hosts fail: `outage.py SHOAL LAB URL`.

The page's context has m1 and m2, through ssh. The lab also has m3 and w1, and each host has the image `page`.
With SHOAL_UI_PICTURES, this stores pictures in that directory.
"""

import os
import signal
import sys

from browser import Lab, browsing, wait_for

CREATE = ["service", "create", "--quiet", "--no-resolve-image", "--update-monitor", "0s"]
# It prints a number five times a second, with the codes that colour a line, choose a character set and set a title.
COUNTER = r"""trap exit TERM; n=0; while n=$((n+1)); do
printf '\033[31m%s\033(B\033[m \033]0;title\007%s\n' "$0" $n; sleep 0.2; done"""


def picture(page, name):
    if directory := os.environ.get("SHOAL_UI_PICTURES"):
        page.driver.save_screenshot(f"{directory}/{name}.png")


def numbers(page, word):
    return [int(text.split()[1]) for text in page.texts(".log samp") if text.startswith(f"{word} ")]


def log_goes_on(page, what, word="one"):
    last = max(numbers(page, word), default=0)
    wait_for(what, lambda: max(numbers(page, word), default=0) > last + 5)
    page.wait_for_text("its state", ".card h2 .badge.good", "following")
    seen = numbers(page, word)
    assert seen == list(range(seen[0], seen[-1] + 1)), seen


def is_stale(page):
    return page.texts("main[data-stale]") and page.texts(".banner") and "Out of date" in page.driver.title


def create_counter(lab, word):
    lab.shoal(*CREATE, "--name", "count", "--constraint", "node.hostname==m3", "page", "sh", "-c", COUNTER, word)


def six_tabs_follow(lab, page, url):
    first = page.driver.current_window_handle
    for _ in range(6):
        page.driver.switch_to.new_window("tab")
        page.driver.get(f"{url}#/service?name=web")
        page.wait_for_text("a further tab", ".details .badge", "3/3")
    lab.shoal("service", "scale", "--detach", "web=2")
    for tab in set(page.driver.window_handles) - {first}:
        page.driver.switch_to.window(tab)
        wait_for("its tasks", lambda: len(page.texts("td[data-title=State] .badge.good")) == 2)
        page.driver.close()
    page.driver.switch_to.window(first)


def a_log_is_searched_as_it_is_shown_and_outlasts_its_host_and_its_service(lab, page, url):
    # The page asks only for the last lines of a log, so the first line must be recent.
    create_counter(lab, "one")
    page.open(f"{url}#/service?name=count&search=one%201")
    wait_for("the visible text", lambda: "one 1" in page.texts(".log samp"))
    page.open(f"{url}#/service?name=count")
    lab.run("stop", "m3")
    page.wait_for_text("the gap", ".card h2 .badge", "incomplete")
    lab.run("start", "m3")
    log_goes_on(page, "the lines of the host that is back")
    lab.shoal("service", "rm", "count")
    create_counter(lab, "two")
    log_goes_on(page, "the lines of the new service", "two")
    assert not numbers(page, "one")


def a_restart_does_not_resume_a_failed_update(lab, page, url):
    lab.shoal("service", "update", "--detach", "--no-resolve-image", "--image", "127.0.0.1:1/missing", "web")
    page.open(f"{url}#/service?name=web")
    page.wait_for_text("the failed update", ".details dd", "paused")
    assert not any("missing" in text for text in page.texts(".details dd"))
    page.press("[data-action=restart]")
    page.wait_for_text("the refusal", ".result.bad", "roll it back")
    lab.shoal("service", "rollback", "web")


def an_address_is_found_without_its_network(page, url):
    page.open(f"{url}#/networks?filter=10.77.0.2/24")
    wait_for("its network", lambda: [row[0] for row in page.rows(".bounded")] == ["front"])
    page.press(".bounded a")
    wait_for("its holder", lambda: [row[:3] for row in page.rows(".holders")] == [["10.77.0.2", "VIP", "web"]])
    assert page.texts(".holders h2 .muted")[0].startswith("1 VIP · 2 tasks"), page.texts(".holders h2")


def small_screens_hide_nothing(page, url):
    cut = """return [...document.querySelectorAll('.matrix thead .end span, .card, .bounded, html')]
        .filter((it) => it.scrollWidth > it.clientWidth + 1
            || (it.matches('.bounded') && it.scrollHeight > it.clientHeight))
        .map((it) => it.className || it.textContent.slice(0, 20))"""
    for width in (390, 820):
        metrics = {"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": False}
        page.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
        for name in ("map", "hosts", "networks", "stacks"):
            page.open(f"{url}#/{name}")
            wait_for(name, lambda: page.texts(".list td"))
            picture(page, f"{name}-{width}")
            assert not page.driver.execute_script(cut), (name, width, page.driver.execute_script(cut))
    page.driver.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})


def one_firewall_marks_one_host(lab, page, url):
    lab.shoal("service", "scale", "web=4")
    page.open(f"{url}#/map")
    chain = "chain it { type filter hook prerouting priority -300; udp dport 4789 drop; }"
    lab.sh("m2", f"echo 'table inet fault {{ {chain}\n}}' | nft -f -")
    page.wait_for_text("the finding", ".state .bad", "PathBroken")
    marked = ".matrix thead .end:has(.mark.bad)"
    wait_for("one broken host", lambda: page.texts(marked) == ["m2"])
    picture(page, "firewall")
    lab.sh("m2", "nft delete table inet fault")


def the_page_turns_grey_and_finds_another_manager(lab, page, url):
    page.open(f"{url}#/service?name=count")
    log_goes_on(page, "the log", "two")
    lab.run("partition", "m1")
    wait_for("the banner", lambda: is_stale(page))
    picture(page, "cut-off")
    wait_for("the next manager", lambda: not page.texts(".banner, main[data-stale]"))
    log_goes_on(page, "the log through that manager", "two")
    page.press("nav a[href='#/map']")
    lab.run("power-off", "m2")
    wait_for("the banner, without any manager", lambda: is_stale(page))
    assert "Nothing is wrong." not in page.texts(".state p")
    picture(page, "no-manager")
    lab.run("heal")
    wait_for("the first manager", lambda: not page.texts(".banner, main[data-stale]"))


def main(program, name, url):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    lab = Lab(program, name)
    lab.shoal("network", "create", "--driver", "overlay", "--ipv6", "--subnet", "10.77.0.0/24", "front")
    lab.shoal(*CREATE, "--name", "web", "--network", "front", "--replicas", "3", "page", "serve")
    with browsing(url) as page:
        six_tabs_follow(lab, page, url)
        a_log_is_searched_as_it_is_shown_and_outlasts_its_host_and_its_service(lab, page, url)
        a_restart_does_not_resume_a_failed_update(lab, page, url)
        an_address_is_found_without_its_network(page, url)
        small_screens_hide_nothing(page, url)
        one_firewall_marks_one_host(lab, page, url)
        the_page_turns_grey_and_finds_another_manager(lab, page, url)


if __name__ == "__main__":
    main(*sys.argv[1:])
