//! Podman 4.

use anyhow::ensure;
use serde_json::json;
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::Podman};

use super::{SETTLE_TIMEOUT, members, names, nothing_is_left, only};

const SHAPE: Shape = Shape { managers: 1, workers: 2 };
const LEFT: &str = "10.80.0.77";
const MAC: &str = "02:11:22:33:44:55";

fn networks(lab: &Lab) -> anyhow::Result<()> {
    for (name, subnet) in [("blue", "10.80.0.0/24"), ("red", "10.81.0.0/24")] {
        let create = ["network", "create", "-d", "overlay", "--attachable", "--subnet", subnet, name];
        lab.shoal("m1", create)?.success()?;
    }
    Ok(())
}

#[test]
fn containers_of_podman_and_of_shoal_reach_each_other() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        lab.import("page")?;
        networks(lab)?;
        let web = ["service", "create", "--name", "web", "--network", "blue", "page", "serve"];
        lab.shoal("m1", web)?.success()?;
        let near = ["run", "-d", "--name", "near", "--hostname", "near", "--network", "blue", "page", "serve"];
        lab.shoal("w1", near)?.success()?;
        let (w1, w2) = (Podman::on(lab, "w1", &["blue"])?, Podman::on(lab, "w2", &["blue"])?);
        let flags =
            ["--network", "blue", "--network-alias", "www", "--ip", LEFT, "--mac-address", MAC, "-p", "8080:80"];
        w1.start("left", &flags, "serve")?.success()?;
        w2.start("right", &["--network", "blue"], "serve")?.success()?;

        let members = members(lab, "blue")?;
        ensure!(members.get("left").is_some_and(|ip| ip == LEFT), "{members:?}");
        let link = w1.exec("left", &["cat", "/sys/class/net/eth0/address"])?.success()?;
        ensure!(link.trim() == MAC, "{link}");
        let vip = "{{range .Endpoint.VirtualIPs}}{{.Addr}}{{end}}";
        let vip = lab.shoal("m1", ["service", "inspect", "--format", vip, "web"])?.success()?;
        let vip = vip.trim().split('/').next().unwrap_or_default();

        let addresses = members.iter().filter(|(name, _)| *name != "web.1").map(|(name, ip)| (&**ip, &**name));
        let names = [("left", "left"), ("www", "left"), ("right", "right"), ("near", "near"), ("web", "web-1")];
        for (place, page) in addresses.chain(names).chain([(vip, "web-1")]) {
            let url = format!("http://{place}/");
            let get = ["timeout", "3", "wget", "-qO-", &url];
            for from in ["left", "right", "near"] {
                eventually(&format!("{place} answers {from}"), SETTLE_TIMEOUT, || {
                    let answer = match from {
                        "left" => w1.exec(from, &get),
                        "right" => w2.exec(from, &get),
                        _ => lab.shoal("w1", [&["exec", from], &get[..]].concat()),
                    };
                    let answer = answer?.success()?;
                    ensure!(answer.trim() == page, "{answer}");
                    Ok(())
                })?;
            }
        }
        for (from, ip) in [("m1", "172.31.0.101"), ("w2", "172.31.0.101"), ("w1", "127.0.0.1")] {
            let page = lab.exec(from, ["curl", "-sS", "--max-time", "3", &format!("http://{ip}:8080/")])?.success()?;
            ensure!(page.trim() == "left", "{from} gets {page}");
        }
        Ok(())
    })
}

#[test]
fn podman_moves_containers_between_networks_and_leaves_nothing() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        networks(lab)?;
        let (w1, w2) = (Podman::on(lab, "w1", &["blue", "red"])?, Podman::on(lab, "w2", &["red"])?);
        w1.start("left", &["--network", "blue", "--ip", LEFT, "-p", "8080:80"], "serve")?.success()?;
        w2.start("right", &["--network", "red"], "serve")?.success()?;
        let asks = || w2.exec("right", &["timeout", "1", "wget", "-qO-", "http://left/"]);

        ensure!(!asks()?.status.success(), "they share no network yet");
        w1.run(["network", "connect", "red", "left"])?.success()?;
        eventually("left answers on red", SETTLE_TIMEOUT, || asks()?.success())?;
        only(lab, "red", &["left", "right"])?;
        w1.run(["network", "disconnect", "red", "left"])?.success()?;
        ensure!(names(lab, "red")? == ["right"], "it left");
        let links = w1.exec("left", &["ls", "/sys/class/net"])?.success()?;
        ensure!(links.split_whitespace().eq(["eth0", "lo"]), "{links}");
        let resolves = || w1.exec("left", &["timeout", "1", "nslookup", "-type=a", "left."])?.success();
        eventually("the resolver has stayed", SETTLE_TIMEOUT, resolves)?;
        w1.run(["network", "connect", "red", "left"])?.success()?;
        w1.run(["network", "disconnect", "blue", "left"])?.success()?;
        eventually("the second link has a resolver too", SETTLE_TIMEOUT, resolves)?;
        w1.run(["network", "connect", "--ip", LEFT, "blue", "left"])?.success()?;
        w1.run(["network", "disconnect", "red", "left"])?.success()?;

        w1.run(["stop", "left"])?.success()?;
        only(lab, "blue", &[])?;
        w1.run(["start", "left"])?.success()?;
        ensure!(members(lab, "blue")?.get("left").is_some_and(|ip| ip == LEFT), "it has its address again");
        let answers = || lab.exec("w2", ["curl", "-sS", "-m1", "http://172.31.0.101:8080/"])?.success();
        eventually("its port answers", SETTLE_TIMEOUT, answers)?;
        w1.own_network("own", "10.99.0.0/24")?;
        w1.run(["network", "connect", "own", "left"])?.success()?;
        let route = w1.exec("left", &["ip", "route", "get", "172.31.0.102"])?.success()?;
        ensure!(route.contains("via 10.99.0.1"), "{route}");
        eventually("its port answers beside another default route", SETTLE_TIMEOUT, answers)?;

        w1.run(["rm", "--force", "left"])?.success()?;
        w2.run(["rm", "--force", "right"])?.success()?;
        for network in ["blue", "red"] {
            only(lab, network, &[])?;
            lab.shoal("m1", ["network", "rm", network])?.success()?;
        }
        nothing_is_left(lab, "w1")?;
        nothing_is_left(lab, "w2")
    })
}

/// Podman thinks that its containers still run, until it notices that the host has booted.
#[test]
fn podman_starts_containers_again_after_a_power_cut() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        networks(lab)?;
        let podman = Podman::on(lab, "w1", &["blue"])?;
        podman.start("left", &["--network", "blue", "--ip", LEFT, "-p", "8080:80"], "serve")?.success()?;
        podman.start("other", &["--network", "blue"], "serve")?.success()?;
        lab.lab(["power-off", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        let podman = Podman::on(lab, "w1", &["blue"])?;
        podman.run(["start", "left"])?.success()?;
        only(lab, "blue", &["left"])?;
        ensure!(members(lab, "blue")?["left"] == LEFT, "it has its address again");
        let page = podman.exec("left", &["timeout", "3", "wget", "-qO-", &format!("http://{LEFT}/")])?.success()?;
        ensure!(page.trim() == "left", "{page}");
        Ok(())
    })
}

#[test]
fn another_plugin_changes_containers_after_shoals() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        networks(lab)?;
        let podman = Podman::on(lab, "m1", &[])?;
        podman.chain("blue", &[json!({"type": "tuning", "sysctl": {"net.ipv4.conf.eth0.arp_notify": "1"}})])?;
        podman.start("left", &["--network", "blue"], "idle")?.success()?;
        let tuned = podman.exec("left", &["cat", "/proc/sys/net/ipv4/conf/eth0/arp_notify"])?.success()?;
        ensure!(tuned.trim() == "1", "{tuned}");
        // If a plugin behind Shoal's fails, the runtime releases the container.
        podman.chain("red", &[json!({"type": "tuning", "sysctl": {"net.none": "1"}})])?;
        let failed = podman.start("right", &["--network", "red"], "idle")?;
        ensure!(!failed.status.success(), "{failed}");
        podman.run(["rm", "--force", "left", "right"])?.success()?;
        only(lab, "blue", &[])?;
        only(lab, "red", &[])?;
        nothing_is_left(lab, "m1")
    })
}
