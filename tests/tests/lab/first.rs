//! The simplest path through all parts: a service on an overlay of three hosts, reached by its name from a container on
//! one of them.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use shoal_tests::{Lab, Shape, eventually, in_lab, in_rootless_lab};

/// How long a change may take to reach all hosts.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

const SHAPE: Shape = Shape { managers: 1, workers: 2 };

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Task {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    node: String,
    state: String,
    endpoints: Vec<Address>,
}

#[derive(Debug, Deserialize)]
struct Address {
    #[serde(rename = "IPv4")]
    v4: String,
}

#[test]
fn a_service_answers_by_name_from_a_container_on_another_host() -> anyhow::Result<()> {
    in_lab(SHAPE, tell)
}

/// Without root, if the kernel allows it.
#[test]
fn a_service_answers_by_name_in_a_lab_without_root() -> anyhow::Result<()> {
    in_rootless_lab(SHAPE, tell)
}

pub(crate) fn tell(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
    let web = ["service", "create", "--name", "web", "--network", "blue", "--replicas", "3", "--timeout", "60s"];
    lab.shoal("m1", web.into_iter().chain(["page", "serve"]))?.success()?;
    let client = ["service", "create", "--name", "client", "--network", "blue", "--timeout", "60s"];
    lab.shoal("m1", client.into_iter().chain(["--constraint", "node.hostname==w2", "page", "idle"]))?.success()?;

    let replicas = running(lab, "web")?;
    ensure!(replicas.len() == 3, "{replicas:?}");
    let hosts: BTreeSet<&str> = replicas.iter().map(|t| t.node.as_str()).collect();
    ensure!(hosts == BTreeSet::from(["m1", "w1", "w2"]), "three replicas are spread over three hosts: {hosts:?}");
    let client = running(lab, "client")?.into_iter().next().context("the client runs")?;
    ensure!(client.node == "w2", "{client:?}");

    let vip = ["service", "inspect", "--format", "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}", "web"];
    let vip = bare(lab.shoal("m1", vip)?.success()?.trim());
    ensure!(resolve(lab, &client, "web")? == BTreeSet::from([vip.clone()]), "the name is the VIP {vip}");
    let addresses: BTreeSet<String> = replicas.iter().map(address).collect::<Result<_, _>>()?;
    ensure!(resolve(lab, &client, "tasks.web")? == addresses, "tasks.web is {addresses:?}");

    // Each replica answers at its own address ...
    let mut names = BTreeSet::new();
    for replica in &replicas {
        names.insert(get(lab, &client, &address(replica)?, "/")?);
    }
    ensure!(names.len() == 3, "each replica has a name of its own: {names:?}");
    // ... and all of them at the VIP, with the client's address preserved.
    let mut seen = BTreeSet::new();
    eventually("every replica answers at the VIP", SETTLE_TIMEOUT, || {
        seen.insert(get(lab, &client, &vip, "/")?);
        ensure!(seen == names, "so far {seen:?} of {names:?}");
        Ok(())
    })?;
    let from = get(lab, &client, &vip, "/cgi-bin/client")?;
    ensure!(from == address(&client)?, "the client is seen as {from}, and is {client:?}");

    lab.shoal("m1", ["service", "scale", "--timeout", "60s", "web=1"])?.success()?;
    let left = running(lab, "web")?;
    ensure!(left.len() == 1, "{left:?}");
    eventually("tasks.web resolves only to the remaining task", SETTLE_TIMEOUT, || {
        let resolved = resolve(lab, &client, "tasks.web")?;
        ensure!(resolved == BTreeSet::from([address(&left[0])?]), "{resolved:?}");
        Ok(())
    })?;

    let refused = lab.shoal("m1", ["network", "rm", "blue"])?;
    ensure!(
        !refused.status.success() && refused.stderr.contains("web"),
        "the error must name who uses the network: {refused}"
    );
    lab.shoal("m1", ["service", "rm", "web", "client"])?.success()?;
    eventually("the network can be removed after its last task has ended", SETTLE_TIMEOUT, || {
        lab.shoal("m1", ["network", "rm", "blue"])?.success()
    })?;
    for host in lab.hosts() {
        eventually(&format!("no namespace is left on {host}"), Duration::from_secs(20), || {
            let left = lab.exec(host, ["ls", "/run/shoal/netns"])?.success()?;
            ensure!(left.is_empty(), "{left}");
            Ok(())
        })?;
    }
    Ok(())
}

fn running(lab: &Lab, service: &str) -> anyhow::Result<Vec<Task>> {
    let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Task>()?;
    let running: Vec<Task> = tasks.into_iter().filter(|t| t.state == "running").collect();
    ensure!(running.iter().all(|t| t.name.starts_with(service)), "{running:?}");
    Ok(running)
}

fn address(task: &Task) -> anyhow::Result<String> {
    Ok(bare(&task.endpoints.first().with_context(|| format!("{task:?} has an endpoint"))?.v4))
}

/// Removes the prefix length, if there is one.
fn bare(address: &str) -> String {
    address.split('/').next().unwrap_or_default().to_owned()
}

/// Resolves a name in a task's container, with dig.
fn resolve(lab: &Lab, task: &Task, name: &str) -> anyhow::Result<BTreeSet<String>> {
    let dig = ["dig", "+short", "+time=2", "+tries=2", "@127.0.0.11", name, "A"];
    let said = lab.inside(&task.node, &task.id, dig)?.success()?;
    Ok(said.lines().map(str::to_owned).collect())
}

/// Fetches a page from a task's container, with curl.
fn get(lab: &Lab, task: &Task, address: &str, path: &str) -> anyhow::Result<String> {
    let url = format!("http://{address}{path}");
    let curl = ["curl", "--silent", "--show-error", "--fail", "--max-time", "5", url.as_str()];
    Ok(lab.inside(&task.node, &task.id, curl)?.success()?.trim().to_owned())
}
