//! Guests on every kind of network.

use anyhow::ensure;
use serde_json::json;
use shoal_tests::{
    Shape, eventually, in_lab,
    runtimes::{Plugin, Podman, netns},
};

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only};

#[test]
fn containers_of_podman_have_ipv6() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let create = [
            "network",
            "create",
            "-d",
            "overlay",
            "--attachable",
            "--subnet",
            "10.80.0.0/24",
            "--subnet",
            "fd00:80::/64",
        ];
        lab.shoal("m1", create.into_iter().chain(["blue"]))?.success()?;
        let (m1, w1) = (Podman::on(lab, "m1", &["blue"])?, Podman::on(lab, "w1", &["blue"])?);
        let flags = ["--network", "blue", "--ip", "10.80.0.77", "--ip6", "fd00:80::77", "-p", "8080:80"];
        m1.start("left", &flags, "serve")?.success()?;
        w1.start("right", &["--network", "blue"], "serve")?.success()?;
        for url in ["http://[fd00:80::77]/", "http://10.80.0.77/"] {
            let get = ["timeout", "3", "wget", "-qO-", url];
            eventually(&format!("{url} answers"), SETTLE_TIMEOUT, || w1.exec("right", &get)?.success())?;
        }
        let found = w1.exec("right", &["nslookup", "-type=aaaa", "left"])?.success()?;
        ensure!(found.contains("fd00:80::77"), "{found}");
        for host in ["172.31.0.11", "[fd5a:10ab::b]"] {
            let page =
                lab.exec("w1", ["curl", "-gsS", "--max-time", "3", &format!("http://{host}:8080/")])?.success()?;
            ensure!(page.trim() == "left", "{page}");
        }
        Ok(())
    })
}

#[test]
fn containers_of_podman_are_on_a_bridge_of_their_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "--node", "w1", "--subnet", "10.80.0.0/24", "home"])?.success()?;
        let near = ["run", "-d", "--name", "near", "--hostname", "near", "--network", "home", "page", "serve"];
        lab.shoal("w1", near)?.success()?;
        let podman = Podman::on(lab, "w1", &["home"])?;
        podman.start("left", &["--network", "home", "-p", "8080:80"], "serve")?.success()?;
        let get = |name: &str| podman.exec("left", &["timeout", "3", "wget", "-qO-", &format!("http://{name}/")]);
        for name in ["near", "left"] {
            let page = eventually(&format!("{name} answers"), SETTLE_TIMEOUT, || get(name)?.success())?;
            ensure!(page.trim() == name, "{page}");
        }
        // The bridge leads out of the host, and its port into the container.
        podman.exec("left", &["ping", "-c1", "-W3", "172.31.0.11"])?.success()?;
        let page = lab.exec("m1", ["curl", "-sS", "--max-time", "3", "http://172.31.0.101:8080/"])?.success()?;
        ensure!(page.trim() == "left", "{page}");

        let m1 = Plugin::on(lab, "m1");
        m1.create("far")?;
        let refused = m1.call("ADD", "far", &netns("far"), &m1.config("home", &json!({}))?)?;
        ensure!(!refused.status.success() && refused.stdout.contains("no network home"), "it is on w1: {refused}");

        let used = lab.shoal("w1", ["network", "rm", "home"])?;
        ensure!(!used.status.success() && used.stderr.contains("left"), "it names who uses the network: {used}");
        podman.run(["rm", "--force", "left"])?.success()?;
        lab.shoal("w1", ["rm", "-f", "near"])?.success()?;
        lab.shoal("w1", ["network", "rm", "home"])?.success()?;
        nothing_is_left(lab, "w1")
    })
}

#[test]
fn another_plugin_connects_containers_with_addresses_of_shoal() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let create = ["network", "create", "-d", "overlay", "--attachable", "--subnet", "10.80.0.0/24", "blue"];
        lab.shoal("m1", create)?.success()?;
        let podman = Podman::on(lab, "m1", &[])?;
        podman.bridge("lan", "blue")?;
        let mac = "02:11:22:33:44:55";
        podman.start("left", &["--network", "lan", "--mac-address", mac], "serve")?.success()?;
        podman.start("right", &["--network", "lan"], "serve")?.success()?;
        // At its start, the daemon compares everything with the kernel. The links are not Shoal's.
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("the kernel has what the network needs", SETTLE_TIMEOUT, || {
            let agrees = "{{range .Hosts}}{{.KernelAgrees}}{{end}}";
            let agrees = lab.shoal("m1", ["network", "inspect", "--format", agrees, "blue"])?.success()?;
            ensure!(agrees.trim() == "true", "{agrees}");
            Ok(())
        })?;
        let left = members(lab, "blue")?["left"].clone();
        let page = podman.exec("right", &["timeout", "3", "wget", "-qO-", &format!("http://{left}/")])?.success()?;
        ensure!(page.trim() == "left", "{page}");
        podman.run(["rm", "--force", "left", "right"])?.success()?;
        only(lab, "blue", &[])
    })
}
