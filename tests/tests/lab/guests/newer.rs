//! Programs that Debian 12 does not have: `tests/scripts/newer.sh` installs them, and runs these tests.

use anyhow::{Context as _, ensure};
use shoal_tests::{
    Lab, Shape, eventually, in_lab,
    runtimes::{Kubelet, Podman, newer},
};
use std::{ffi::OsStr, fs};

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only};

const SHAPE: Shape = Shape { managers: 1, workers: 1 };

/// A network of both address families, with the container `far` of Shoal on m1.
fn blue(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--ipv6", "blue"])?.success()?;
    let far = ["run", "-d", "--name", "far", "--hostname", "far", "--network", "blue", "page", "serve"];
    lab.shoal("m1", far)?.success().map(drop)
}

/// What `far` gets from there.
fn seen_by_far(lab: &Lab, place: &str) -> anyhow::Result<String> {
    let url = format!("http://{place}/");
    Ok(lab.shoal("m1", ["exec", "far", "timeout", "3", "wget", "-qO-", &url])?.success()?.trim().to_owned())
}

#[test]
#[ignore = "needs Podman 5: tests/scripts/newer.sh"]
fn containers_of_podman_5_and_of_shoal_reach_each_other() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        blue(lab)?;
        let podman = Podman::newer(lab, "w1")?;
        let create = lab.shoal("w1", ["network", "export", "podman", "blue"])?.success()?;
        podman.run(create.split_whitespace().skip(1))?.success()?;
        let flags = ["--network", "blue:alias=www", "-p", "8080:80"];
        podman.start("left", &flags, "serve")?.success()?;
        let works = || {
            for place in ["left", "www"] {
                ensure!(seen_by_far(lab, place)? == "left", "{place} answers");
            }
            let page = podman.exec("left", &["timeout", "3", "wget", "-qO-", "http://far/"])?.success()?;
            ensure!(page.trim() == "far", "left gets {page}");
            let page = lab.exec("m1", ["curl", "-sS", "-m3", "http://172.31.0.101:8080/"])?.success()?;
            ensure!(page.trim() == "left", "the published port gives {page}");
            Ok(())
        };
        eventually("they reach each other", SETTLE_TIMEOUT, works)?;
        podman.run(["restart", "-t", "1", "left"])?.success()?;
        eventually("they reach each other after a restart", SETTLE_TIMEOUT, works)?;
        podman.run(["rm", "--force", "-t", "1", "left"])?.success()?;
        podman.run(["network", "rm", "blue"])?.success()?;
        only(lab, "blue", &["far"])?;
        nothing_is_left(lab, "w1")
    })
}

#[test]
#[ignore = "needs a kubelet: tests/scripts/newer.sh"]
fn pods_of_a_kubelet_and_containers_of_shoal_reach_each_other() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        blue(lab)?;
        let kubelet = Kubelet::on(lab, "w1", "172.31.0.101", "blue")?;
        // The tests' image also serves as the pod's sandbox, which has port 80.
        kubelet.run("web", &["/bin/serve", "81"])?;
        // The kubelet adds the name of its host to that of a pod.
        let pod = || members(lab, "blue")?.remove("web-w1").context("the pod is on the network");
        let mut ip = String::new();
        eventually("the pod answers", 4 * SETTLE_TIMEOUT, || {
            ip = pod()?;
            for place in ["web-w1:81", &format!("{ip}:81")] {
                ensure!(seen_by_far(lab, place)? == "web", "{place} answers");
            }
            Ok(())
        })?;
        kubelet.remove("web")?;
        only(lab, "blue", &["far"])?;
        nothing_is_left(lab, "w1")
    })
}

#[test]
#[ignore = "needs CoreDNS: tests/scripts/newer.sh"]
fn coredns_finds_shoals_names() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        fs::write(lab.dir("m1")?.join("daemon.toml"), "dns-listen = \"172.31.0.11:53\"\n")?;
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        blue(lab)?;
        let far = members(lab, "blue")?["far"].clone();
        let settings = lab.dir("w1")?.join("Corefile");
        // As in the guide.
        fs::write(&settings, "blue:5353 {\n    forward . 172.31.0.11\n}\n")?;
        let start = r#"setsid "$0" -conf "$1" >"$1.log" 2>&1 </dev/null &"#;
        let program = newer("coredns")?;
        let line = ["sh".as_ref(), "-c".as_ref(), start.as_ref(), program.as_os_str(), settings.as_os_str()];
        lab.exec("w1", line)?.success()?;
        eventually("it answers", SETTLE_TIMEOUT, || {
            let found = lab.exec("w1", ["dig", "+short", "+time=2", "-p5353", "@127.0.0.1", "far.blue"])?.success()?;
            ensure!(found.trim() == far, "{found:?} instead of {far}");
            Ok(())
        })
    })
}

/// `cnitool` uses the library that runtimes use.
#[test]
#[ignore = "needs cnitool: tests/scripts/newer.sh"]
fn cnis_own_tool_adds_checks_and_deletes() -> anyhow::Result<()> {
    in_lab(SHAPE, |lab| {
        blue(lab)?;
        // Gives the host the plugin and the network.
        Podman::on(lab, "w1", &["blue"])?;
        lab.exec("w1", ["ip", "netns", "add", "tool"])?.success()?;
        let tool = newer("cnitool")?;
        let run = |verb: &str| {
            let line = ["env", "CNI_PATH=/usr/lib/cni", "CNI_ARGS=IgnoreUnknown=1;K8S_POD_NAME=left"].map(OsStr::new);
            let verb = [verb, "blue", "/run/netns/tool"].map(OsStr::new);
            lab.exec("w1", line.into_iter().chain([tool.as_os_str()]).chain(verb))
        };
        run("add")?.success()?;
        let far = members(lab, "blue")?["far"].clone();
        ensure!(members(lab, "blue")?.contains_key("left"), "it has its name");
        lab.exec("w1", ["ip", "netns", "exec", "tool", "ping", "-c1", "-W3", &far])?.success()?;
        run("check")?.success()?;
        lab.exec("w1", ["ip", "-n", "tool", "addr", "flush", "dev", "eth0"])?.success()?;
        eventually("it has its address again", SETTLE_TIMEOUT, || run("check")?.success())?;
        run("del")?.success()?;
        only(lab, "blue", &["far"])?;
        lab.exec("w1", ["ip", "netns", "del", "tool"])?.success()?;
        nothing_is_left(lab, "w1")
    })
}
