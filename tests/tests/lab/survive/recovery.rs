//! Clusters that have lost most or all of their managers.

use super::*;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;
use shoal_proto::pb::{HeartbeatRequest, dispatcher_client::DispatcherClient};
use shoal_rt::{Credentials, Expect, Identity, Removed};
use std::{fs::File, os::fd::AsFd as _};

/// Hosts look for the lost managers first, each for up to 3 s.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(30);
const ADDRESSES: [(&str, &str); 3] = [("m3", "172.31.0.13"), ("w1", "172.31.0.101"), ("w2", "172.31.0.102")];

fn error(lab: &Lab, host: &str) -> anyhow::Result<String> {
    let info = lab.shoal(host, ["info", "--format", "json"])?.json::<Value>()?.into_iter().next().context("one")?;
    Ok(info["Swarm"]["Error"].as_str().unwrap_or_default().to_owned())
}

fn joined_again(lab: &Lab, host: &str, manager: &str, addr: &str) -> anyhow::Result<()> {
    lab.shoal(host, ["leave", "--force"])?.success()?;
    let token = lab.shoal(manager, ["join-token", "-q", "worker"])?.success()?;
    lab.shoal(host, ["join", "--token", token.trim(), addr])?.success()?;
    eventually(&format!("{host} is a worker"), SETTLE_TIMEOUT, || {
        let nodes = nodes(lab, manager)?;
        ensure!(nodes.get(host).is_some_and(|n| n.status == "Ready"), "{nodes:?}");
        Ok(())
    })
}

fn credentials(lab: &Lab, host: &str) -> anyhow::Result<Credentials> {
    Ok(Credentials::new(Identity::load(&lab.data(host)?.join("identity"))?.context("it is in a cluster")?))
}

/// Sends a heartbeat from m1 to the manager on w1. Returns whether that manager says that the sender was removed.
fn is_refused(lab: &Lab, sender: &Credentials) -> anyhow::Result<bool> {
    let netns = File::open(format!("/proc/{}/ns/net", lab.init("m1")?))?;
    let call = async {
        let channel = shoal_rt::connect("172.31.0.101:2377".parse()?, Expect::AnyManager, sender).await?;
        match DispatcherClient::new(channel).heartbeat(HeartbeatRequest::default()).await {
            Ok(_) => Ok(false),
            Err(status) => Removed::in_status(&status).map(|_| true).context(status),
        }
    };
    let inside = || {
        move_into_link_name_space(netns.as_fd(), Some(LinkNameSpaceType::Network))?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(call)
    };
    thread::scope(|scope| scope.spawn(inside).join().expect("it does not panic"))
}

#[test]
fn the_last_manager_continues_the_cluster_and_the_lost_ones_cannot_disturb_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 2 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "blue"])?.success()?;
        let web = ["service", "create", "--name", "web", "--network", "blue", "--replicas", "4", "-p", "8080:80"];
        let web = [&web[..], &["--constraint", "node.role==worker", "page", "serve"]].concat();
        lab.shoal("m1", web)?.success()?;
        let client = ["service", "create", "--name", "client", "--network", "blue", "--mode", "global", "page", "idle"];
        lab.shoal("m1", client)?.success()?;
        let kept = |lab: &Lab| -> anyhow::Result<Vec<(Task, Option<u32>)>> {
            let mut tasks = running(lab, "m3", "web")?;
            tasks.extend(running(lab, "m3", "client")?);
            tasks.retain(|t| t.node != "m1" && t.node != "m2");
            Ok(tasks.into_iter().map(|t| (t.clone(), pid(lab, &t))).collect())
        };
        let before = kept(lab)?;
        ensure!(before.len() == 7 && before.iter().all(|(_, pid)| pid.is_some()), "{before:?}");
        let refused = lab.shoal("m3", ["init", "--force-new-cluster"])?.failure(4)?;
        ensure!(refused.contains("3 of 3 managers answer"), "{refused}");

        let asker = before.iter().find(|(t, _)| t.node == "w1").context("one is on w1")?.0.clone();
        let url = format!("http://{}/", vip(lab, "m3", "web")?);
        lab.lab(["power-off", "m1", "m2"])?.success()?;
        lab.shoal("m3", ["network", "create", "-d", "overlay", "early"])?.failure(7)?;
        let answered = thread::scope(|s| {
            let asked = s.spawn(|| requests(lab, &asker, &url, 15));
            let said = lab.shoal("m3", ["init", "--force-new-cluster"])?.success()?;
            lab.shoal("m3", ["network", "create", "-d", "overlay", "after"])?.success()?;
            ensure!(said.contains("Removed: node-1 (172.31.0.11:2377)"), "{said}");
            eventually("the other hosts follow", FOLLOW_TIMEOUT, || {
                let nodes = nodes(lab, "m3")?;
                ensure!(nodes.len() == 3 && nodes.values().all(|n| n.status == "Ready"), "{nodes:?}");
                Ok(())
            })?;
            asked.join().expect("it does not panic")
        })?;
        ensure!(answered > 20, "{answered} requests");
        ensure!(kept(lab)? == before, "{before:?} became {:?}", kept(lab)?);

        let same = |lab: &Lab| -> anyhow::Result<()> {
            ensure!(kept(lab)? == before, "{before:?} became {:?}", kept(lab)?);
            let dig = ["dig", "+short", "+time=2", "+tries=1", "@127.0.0.11", "web", "A"];
            let name = lab.inside(&asker.node, &asker.id, dig)?.success()?;
            ensure!(url.contains(name.trim()) && !name.trim().is_empty(), "{name:?} is not in {url}");
            for (host, ip) in ADDRESSES {
                let port = ["curl", "-sS", "--fail", "--max-time", "3", &format!("http://{ip}:8080/")];
                lab.exec("w1", port)?.success().with_context(|| format!("the published port of {host}"))?;
            }
            Ok(())
        };
        same(lab)?;

        // Together, the lost managers are a majority of the old group.
        lab.lab(["start", "m1", "m2"])?.success()?;
        for lost in ["m1", "m2"] {
            eventually(&format!("{lost} says that it was replaced"), SETTLE_TIMEOUT, || {
                let told = error(lab, lost)?;
                ensure!(told.contains("E-CLUSTER-REPLACED") && told.contains("shoal leave --force"), "{told:?}");
                Ok(())
            })?;
            lab.shoal(lost, ["network", "create", "-d", "overlay", "late"])?.failure(4)?;
            lab.shoal(lost, ["init", "--force-new-cluster"])?.failure(4)?;
        }
        let nodes_now = nodes(lab, "m3")?;
        ensure!(nodes_now.len() == 3 && nodes_now.values().all(|n| n.status == "Ready"), "{nodes_now:?}");
        same(lab)?;
        joined_again(lab, "m1", "m3", "172.31.0.13:2377")?;
        same(lab)
    })
}

#[test]
fn a_lost_cluster_is_restored_from_a_backup_on_another_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        stage(lab)?;
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("backup").display().to_string();
        let said = lab.shoal("m1", ["backup", "-o", &file])?.success()?;
        ensure!(said.contains("Nodes: 2\nNetworks: 1\nServices: 2") && said.contains("secret"), "{said}");
        ensure!(said.contains("Digest: sha256:"), "{said}");
        let again = lab.shoal("m1", ["backup", "-o", &file])?.failure(2)?;
        ensure!(again.contains("exists"), "{again}");
        let private = lab.exec("m1", ["stat", "-c", "%a", &file])?.success()?;
        ensure!(private.trim() == "600", "{private}");
        let dry = lab.shoal("w1", ["restore", "--dry-run", &file])?.success()?;
        ensure!(dry.contains("Services: 2\nOverlays: encrypted") && dry.contains("Nothing was changed"), "{dry}");
        let piped = lab.exec("m1", ["sh", "-c", "shoal backup -o - | shoal restore --dry-run -"])?.success()?;
        ensure!(piped.contains("Services: 2"), "{piped}");
        lab.shoal("w1", ["restore", &file])?.failure(4)?;

        let address = vip(lab, "m1", "web")?;
        let network = |at: &str| -> anyhow::Result<Value> {
            let blue = lab.shoal(at, ["network", "inspect", "blue"])?.json::<Value>()?.remove(0);
            Ok(serde_json::json!([blue["Id"], blue["VNI"], blue["IPAM"]["Config"][0]["Subnet"]]))
        };
        let blue = network("m1")?;
        let old = [credentials(lab, "m1")?, credentials(lab, "w1")?];
        lab.shoal("w1", ["leave", "--force"])?.success()?;
        let refused = lab.shoal("w1", ["restore", &file])?.failure(4)?;
        ensure!(refused.contains("1 of the 1 managers in the backup answer"), "{refused}");
        // The old manager lives on, and its log grows.
        lab.lab(["partition", "m1"])?.success()?;
        lab.shoal("w1", ["restore", &file])?.success()?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "stray"])?.success()?;
        eventually("the services run on the only host", REPLACEMENT_TIMEOUT, || {
            let (web, client) = (running(lab, "w1", "web")?, running(lab, "w1", "client")?);
            ensure!(web.len() == 3 && client.len() == 1, "{web:?} {client:?}");
            Ok(())
        })?;
        ensure!(vip(lab, "w1", "web")? == address && network("w1")? == blue, "{address}, {blue}");
        let client = running(lab, "w1", "client")?.remove(0);
        ensure!(requests(lab, &client, &format!("http://{address}/"), 1)? > 0, "web answers");

        lab.lab(["heal"])?.success()?;
        for (sender, is_old) in [(&old[0], true), (&old[1], true), (&credentials(lab, "w1")?, false)] {
            // The manager may close the connection before it has answered.
            let refused = eventually("the manager answers", SETTLE_TIMEOUT, || is_refused(lab, sender))?;
            ensure!(refused == is_old, "{sender:?}");
        }
        lab.shoal("w1", ["network", "inspect", "stray"])?.failure(3)?;
        ensure!(vip(lab, "w1", "web")? == address, "{address}");
        joined_again(lab, "m1", "w1", "172.31.0.101:2377")
    })
}

#[test]
fn a_change_that_would_lose_the_quorum_is_refused_with_the_way_out() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        let lost = if leader(lab, "m1")? == "m2" { "m3" } else { "m2" };
        let other = if lost == "m3" { "m2" } else { "m3" };
        lab.lab(["power-off", lost])?.success()?;
        // Nobody has noticed the loss yet.
        thread::scope(|scope| {
            let upgrade = scope.spawn(|| lab.shoal("m1", ["cluster", "upgrade", "--check"])?.failure(5));
            lab.shoal("m1", ["node", "demote", other])?.failure(4)?;
            upgrade.join().map_err(|_| anyhow::anyhow!("the check panicked"))?
        })?;
        eventually("the leader knows that it is lost", SETTLE_TIMEOUT, || {
            let status = lab.shoal("m1", ["node", "inspect", lost])?.json::<Value>()?.remove(0)["ManagerStatus"].take();
            ensure!(status["Reachability"] == "unreachable", "{status}");
            Ok(())
        })?;
        for refused in [lab.shoal("m1", ["node", "demote", other])?, lab.shoal(other, ["leave", "--force"])?] {
            let refused = refused.failure(4)?;
            ensure!(refused.contains(&format!("shoal node demote {lost}")), "{refused}");
        }
        let demoted = lab.shoal("m1", ["node", "demote", lost])?;
        ensure!(demoted.stderr.contains("with two managers"), "{}", demoted.stderr);
        demoted.success()?;
        eventually("two managers are left", SETTLE_TIMEOUT, || {
            let said = lab.shoal("m1", ["info"])?.success()?;
            ensure!(said.contains("with two managers"), "{said}");
            let voters = nodes(lab, "m1")?.into_values().filter(|n| !n.raft.is_empty()).count();
            ensure!(voters == 2, "{voters} voters");
            Ok(())
        })?;
        lab.shoal("m1", ["node", "demote", other])?.success().map(drop)
    })
}

/// The leader keeps its connections to the other managers, so it has to learn the new address.
#[test]
fn a_manager_with_a_new_address_is_reached_again() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        let moved = if leader(lab, "m1")? == "m2" { "m3" } else { "m2" };
        lab.lab(["stop", moved])?.success()?;
        let ip = "ip address flush dev eth0 && ip address add 172.31.0.23/24 dev eth0";
        lab.exec(moved, ["sh", "-c", ip])?.success()?;
        std::fs::write(lab.dir(moved)?.join("daemon.toml"), "advertise-addr = '172.31.0.23'")?;
        lab.lab(["start", moved])?.success()?;
        eventually("a linearizable read works there", SETTLE_TIMEOUT, || {
            lab.shoal(moved, ["node", "ls"])?.success()?;
            let node = lab.shoal("m1", ["node", "inspect", moved])?.json::<Value>()?.remove(0)["ManagerStatus"].take();
            ensure!(node["Addr"] == "172.31.0.23:2377" && node["Reachability"] == "reachable", "{node}");
            Ok(())
        })
    })
}
