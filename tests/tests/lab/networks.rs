//! A network in use: what its views show is in the kernels, and its changes break no connection.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Output, Shape, eventually, in_lab};
use std::{collections::BTreeSet, fs, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The client opens one connection, and each of its writes is larger than a packet.
const STACK: &str = r#"
services:
  server:
    image: page
    init: true
    command: [sh, -c, "touch /tmp/heard; nc -l -p 7000 -e sh -c 'cat >/tmp/heard'; sleep 86400"]
    deploy: {placement: {constraints: [node.hostname==w1]}}
  client:
    image: page
    init: true
    command: [sh, -c, "while head -c 4000 /dev/zero; do sleep 0.05; done | until nc server 7000; do sleep 0.1; done"]
    deploy: {placement: {constraints: [node.hostname==m1]}}
networks:
  default:
    enable_ipv6: true
"#;

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

/// Deploys the stack with one more key of its network.
fn deploy(lab: &Lab, key: &str) -> anyhow::Result<Output> {
    let file = lab.dir("m1")?.join("shop.yaml");
    fs::write(&file, format!("{STACK}    {key}\n"))?;
    lab.shoal("m1", ["stack", "deploy", "-c", &file.to_string_lossy(), "shop"])
}

fn inspect(lab: &Lab) -> anyhow::Result<Value> {
    Ok(shoal(lab, "network inspect --format json shop_default")?.parse()?)
}

/// The id and the IPv4 address of a service's running task.
fn task(lab: &Lab, service: &str) -> anyhow::Result<(String, String)> {
    eventually("the task runs", SETTLE_TIMEOUT, || {
        let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Value>()?;
        let task = tasks.iter().find(|task| task["State"] == "running").context("a running task")?;
        Ok((text(&task["ID"]), text(&task["Endpoints"][0]["IPv4"])))
    })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[test]
fn a_network_in_use_is_shown_as_the_kernels_have_it_and_changes_in_place() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        deploy(lab, "labels: {owner: nobody}")?.success()?;
        changes_break_no_connection(lab)?;
        shoal(lab, "run -d --name shell --network shop_default page idle")?;
        shoal(lab, "ipam reserve shop_default printer")?;
        // This slot stays empty after its only task has ended.
        shoal(lab, "service create -d --name once --network shop_default --restart-condition none page true")?;
        eventually("the views agree with the kernels", SETTLE_TIMEOUT, || views_agree(lab))?;

        lab.lab(["kill", "w1"])?.success()?;
        let silent = &inspect(lab)?["Hosts"]["w1"];
        ensure!(silent["Error"].is_string() && silent["KernelAgrees"].is_null() && silent["FDB"].is_null(), "{silent}");
        Ok(())
    })
}

fn changes_break_no_connection(lab: &Lab) -> anyhow::Result<()> {
    let ((client, _), (server, address)) = (task(lab, "shop_client")?, task(lab, "shop_server")?);
    let heard =
        || Ok::<u64, anyhow::Error>(shoal(lab, &format!("exec {server} stat -c %s /tmp/heard"))?.trim().parse()?);
    let carries = |mtu: u32| {
        // The headers of IPv4 and ICMP have 28 bytes.
        let ping = |bytes: u32| {
            lab.inside(
                "m1",
                &client,
                ["ping", "-M", "do", "-c", "1", "-W", "1", "-s", &(bytes - 28).to_string(), &address],
            )
        };
        eventually(&format!("the largest packet has {mtu} bytes"), SETTLE_TIMEOUT, || {
            ensure!(!ping(mtu + 1)?.status.success(), "a larger one passes");
            ping(mtu)?.success()
        })?;
        let before = heard()?;
        eventually("the connection carries data", SETTLE_TIMEOUT, || {
            ensure!(heard()? > before + 8000);
            Ok(())
        })
    };
    carries(1390)?;
    deploy(lab, "labels: {owner: shop}")?.success()?;
    ensure!(inspect(lab)?["Labels"]["owner"] == "shop");
    deploy(lab, "driver_opts: {mtu: 1300}")?.success()?;
    carries(1300)?;
    let refused = deploy(lab, "internal: true")?;
    ensure!(!refused.status.success() && refused.stderr.contains("internal from false to true"), "{refused}");
    for refused in [
        deploy(lab, "driver_opts: {mtu: 1391}")?,
        lab.shoal("m1", ["network", "update", "--mtu=1391", "shop_default"])?,
    ] {
        ensure!(!refused.status.success() && refused.stderr.contains("at most 1390 bytes"), "{refused}");
    }
    shoal(lab, "network update --mtu 0 --attachable --label-add owner=ana shop_default")?;
    carries(1390)
}

fn views_agree(lab: &Lab) -> anyhow::Result<()> {
    let network = inspect(lab)?;
    let rows = lab.shoal("m1", "ipam ls --all --format json shop_default".split(' '))?.json::<Value>()?;
    let pools = lab.shoal("m1", "ipam pools --format json".split(' '))?.json::<Value>()?;
    let subnets = Vec::from_iter(pools.iter().filter(|it| it["Network"] == "shop_default"));
    // Three VIPs, two tasks, a reservation, a container and a lease, in both address families.
    ensure!(rows.len() == 16 && subnets.iter().map(|it| &it["Used"]).eq([8, 8].iter()), "{rows:?} {pools:?}");
    let reserved = rows.iter().find(|row| row["Kind"] == "reservation").context("a reservation")?;
    ensure!(reserved["Address"] == network["Reservations"]["once.1"]["IPv4"], "{reserved} {network}");
    for host in lab.hosts() {
        let kernel = |line: &str| -> anyhow::Result<Vec<Value>> {
            Ok(serde_json::from_str(&lab.inside(host, &text(&network["Id"]), line.split(' '))?.success()?)?)
        };
        let link = kernel("ip -j -d link show vx0")?;
        ensure!(link[0]["linkinfo"]["info_data"]["id"] == subnets[0]["VNI"], "{link:?}");
        let remote = || rows.iter().filter(|row| row["MAC"] != "" && row["Node"] != host);
        let fdb = remote().map(|row| [&row["MAC"], &network["Hosts"][text(&row["Node"])]["VTEP"]].map(text));
        let neighbours = remote().map(|row| [&row["MAC"], &row["Address"]].map(text));
        for (name, line, mac, listed) in [
            ("FDB", "bridge -j fdb show dev vx0", "mac", BTreeSet::from_iter(fdb)),
            ("Neighbours", "ip -j neigh show dev vx0 nud permanent", "lladdr", BTreeSet::from_iter(neighbours)),
        ] {
            let entries = kernel(line)?;
            let entries = Vec::from_iter(entries.iter().filter(|it| it["dst"].is_string()));
            let counts = &network["Hosts"][host][name];
            ensure!(counts["Desired"] == entries.len() && counts["Actual"] == entries.len(), "{counts} {entries:?}");
            let entries = BTreeSet::from_iter(entries.iter().map(|it| [&it[mac], &it["dst"]].map(text)));
            ensure!(entries == listed, "{name} of {host}: {entries:?}, and listed: {listed:?}");
        }
    }
    Ok(())
}
