"""Deploys the project `site` to a lab with the hosts m1 and w1, and lets real programs use it."""

from concurrent.futures import ThreadPoolExecutor

import differences
import guards
import programs
from cluster import M1, W1, Lab, add_address, fetch, wait_for

CERTIFICATE = """openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop \
    -addext 'subjectAltName=DNS:shop.test,DNS:*.shop.test' -keyout key.pem -out ca.pem; cat ca.pem key.pem >tls.pem"""


def deploy(lab):
    add_address()
    lab.sh(f"{CERTIFICATE}; htpasswd -cbB staff.htpasswd ann first")
    lab.sh("shoal up")
    for host in M1, W1:
        wait_for("the shop answers", lambda host=host: fetch("https://shop.test/", host).status == 200)


lab = Lab("site")
lab.take(deploy)
with ThreadPoolExecutor() as pool:
    # These have stacks of their own, and mostly wait.
    beside = [
        pool.submit(lab.take, guards.up_fails_for_a_dead_site_behind_a_password),
        pool.submit(lab.take, guards.a_rollback_does_not_open_a_route),
    ]
    lab.take(
        differences.the_manual_lists_each_difference_from_nginx,
        programs.one_worker_of_gunicorn_serves_beside_a_slow_upload,
        programs.one_worker_of_gunicorn_serves_beside_a_slow_download,
        programs.grpc_answers_beside_stalled_and_quiet_streams,
        programs.socket_io_needs_sticky_sessions,
        programs.chromium_follows_a_redirect_gives_a_password_and_decompresses,
        guards.each_host_has_the_passwords_addresses_and_wildcard,
        guards.the_log_says_who_has_asked_and_what_has_failed,
        guards.an_updated_secret_changes_the_users,
        guards.visitors_get_the_page_without_a_task,
    )
    for step in beside:
        step.result()
lab.take(guards.a_host_without_a_manager_opens_no_route)
