//! Docker's container networking: runs its usual command lines with `shoal` instead of `docker`, and checks the results with
//! independent tools.

mod containers;
mod discovery;
mod links;
mod many;
mod one_host;
mod operations;
mod outside;
mod sequences;
mod services;
mod terminal;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_shared_lab, scenarios};
use std::time::Duration;

const SETTLE_TIMEOUT: Duration = Duration::from_secs(15);

#[test]
fn discovery_and_links() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 0 },
        scenarios![
            discovery::each_container_is_known_by_name_and_by_hostname_where_it_is_on_a_network,
            discovery::a_container_asks_the_dns_server_that_it_was_given,
            links::a_legacy_link_sets_a_name_and_variables_and_gives_a_warning,
            links::a_link_sets_variables_of_the_image_and_bad_links_are_refused,
            links::a_link_on_a_network_is_an_alias_for_one_container_only,
        ],
    )
}

#[test]
fn networks_of_one_host() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 0 },
        scenarios![
            one_host::a_container_uses_the_default_bridge_the_hosts_network_or_none,
            operations::networks_are_listed_inspected_created_and_removed_as_in_docker,
            many::a_container_is_on_two_networks_at_once_and_joins_and_leaves_while_it_runs,
            outside::every_exposed_port_is_published_on_a_port_that_is_free,
            services::inspect_merges_the_settings_of_image_and_user,
        ],
    )
}

#[test]
fn terminals() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 0 },
        scenarios![
            terminal::a_shell_in_a_terminal_can_be_detached_and_attached_again,
            terminal::exec_in_a_terminal_keeps_running_after_a_detach,
            terminal::the_third_interrupt_leaves_a_container_that_ignores_them,
        ],
    )
}

#[test]
fn networks_of_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 1 },
        scenarios![
            one_host::bridges_are_isolated_and_an_internal_one_has_no_way_out,
            many::containers_of_two_hosts_meet_on_an_attachable_overlay,
            outside::a_published_port_is_reachable_from_everywhere_and_keeps_the_clients_address,
            outside::both_address_families_work_alike,
        ],
    )
}

#[test]
fn containers_and_services_of_two_hosts() -> anyhow::Result<()> {
    in_shared_lab(
        Shape { managers: 1, workers: 1 },
        scenarios![
            containers::a_container_is_run_stopped_started_and_inspected,
            operations::each_mistake_gives_a_clear_error_and_changes_nothing,
            services::tasks_of_services_are_containers_of_their_host,
            services::a_service_is_started_again_and_goes_back_to_an_earlier_version,
        ],
    )
}

/// Runs `shoal run -d` on a host, with the tests' image.
fn run(lab: &Lab, host: &str, name: &str, args: &[&str], command: &[&str]) -> anyhow::Result<()> {
    let line = [&["run", "-d", "--name", name], args, &["page"], command].concat();
    lab.shoal(host, line)?.success().map(drop)
}

/// The output of `shoal inspect` for one container.
fn inspect(lab: &Lab, host: &str, name: &str) -> anyhow::Result<Value> {
    let found = lab.shoal(host, ["inspect", name])?.json::<Value>()?;
    found.into_iter().next().with_context(|| format!("{name} is there"))
}

/// The container's id, which is also the name of its network namespace.
fn id(lab: &Lab, host: &str, name: &str) -> anyhow::Result<String> {
    Ok(inspect(lab, host, name)?["Id"].as_str().context("an id")?.to_owned())
}

fn status(lab: &Lab, host: &str, name: &str) -> anyhow::Result<String> {
    Ok(inspect(lab, host, name)?["State"]["Status"].as_str().context("a status")?.to_owned())
}

/// The container's address on a network: `IPAddress`, `GlobalIPv6Address` or `MacAddress`.
fn on(lab: &Lab, host: &str, name: &str, network: &str, what: &str) -> anyhow::Result<String> {
    let seen = inspect(lab, host, name)?;
    let value = seen["NetworkSettings"]["Networks"][network][what].as_str().unwrap_or_default().to_owned();
    ensure!(!value.is_empty(), "{name} has no {what} on {network}: {seen}");
    Ok(value)
}

fn v4(lab: &Lab, host: &str, name: &str, network: &str) -> anyhow::Result<String> {
    on(lab, host, name, network, "IPAddress")
}

/// Runs a program of this machine in the container's network namespace.
fn inside(lab: &Lab, host: &str, name: &str, command: &[&str]) -> anyhow::Result<shoal_tests::Output> {
    lab.inside(host, &id(lab, host, name)?, command)
}

/// The answer that a container gets for a name.
fn dig(lab: &Lab, host: &str, from: &str, args: &[&str]) -> anyhow::Result<String> {
    let dig = [&["dig", "+short", "+time=2", "+tries=1", "@127.0.0.11"], args].concat();
    Ok(inside(lab, host, from, &dig)?.success()?.trim().to_owned())
}

/// Checks that a name does not resolve to this address. The query may go to an outside resolver, which a lab cannot
/// reach.
fn unknown(lab: &Lab, host: &str, from: &str, name: &str, address: &str) -> anyhow::Result<()> {
    let asked = inside(lab, host, from, &["dig", "+short", "+time=1", "+tries=1", "@127.0.0.11", name])?;
    ensure!(!asked.stdout.contains(address), "{from} can resolve {name}: {asked}");
    Ok(())
}

/// Fetches a page from a container.
fn get(lab: &Lab, host: &str, from: &str, url: &str) -> anyhow::Result<String> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "3", url];
    Ok(inside(lab, host, from, &curl)?.success()?.trim().to_owned())
}

/// Fetches a page from a host.
fn host_get(lab: &Lab, host: &str, url: &str) -> anyhow::Result<String> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "3", url];
    Ok(lab.exec(host, curl)?.success()?.trim().to_owned())
}

/// Checks that nothing answers at this URL.
fn unreachable(lab: &Lab, host: &str, from: &str, url: &str) -> anyhow::Result<()> {
    let curl = ["curl", "-gsS", "--fail", "--max-time", "1", url];
    let asked = inside(lab, host, from, &curl)?;
    ensure!(!asked.status.success(), "{from} reaches {url}: {asked}");
    Ok(())
}

/// Waits until a server answers.
fn serves(lab: &Lab, host: &str, url: &str) -> anyhow::Result<String> {
    eventually(&format!("{url} answers {host}"), SETTLE_TIMEOUT, || host_get(lab, host, url))
}

/// The output of `ip -j` on a host, or in the container that `netns` names.
fn links(lab: &Lab, host: &str, netns: Option<&str>) -> anyhow::Result<Vec<Value>> {
    let ip = ["ip", "-j", "-d", "addr"];
    match netns {
        Some(netns) => lab.inside(host, netns, ip)?.json(),
        None => lab.exec(host, ip)?.json(),
    }
}
