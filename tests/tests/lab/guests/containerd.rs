//! containerd, called as a kubelet calls it.

use anyhow::{Context as _, ensure};
use shoal_tests::{
    Shape, eventually, in_lab,
    runtimes::{Containerd, Pod},
};

use super::{SETTLE_TIMEOUT, members, names, nothing_is_left, only, places};

#[test]
fn pods_of_containerd_and_containers_of_shoal_reach_each_other() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "blue"])?.success()?;
        let near = ["run", "-d", "--name", "near", "--hostname", "near", "--network", "blue", "page", "serve"];
        lab.shoal("m1", near)?.success()?;
        let near = members(lab, "blue")?["near"].clone();
        let containerd = Containerd::on(lab, "w1", "blue")?;
        let cri = containerd.cri();

        let pod = cri.run_pod_sandbox(&Pod { name: "web", namespace: "shop", ports: &[(8080, 80)] })?;
        let ip = cri.pod_ip(&pod)?;
        ensure!(members(lab, "blue")?.get("web") == Some(&ip), "the pod has {ip}");
        for place in ["web", &ip] {
            let url = format!("http://{place}/cgi-bin/client");
            eventually(&format!("{place} answers"), SETTLE_TIMEOUT, || {
                let client = lab.shoal("m1", ["exec", "near", "timeout", "3", "wget", "-qO-", &url])?.success()?;
                ensure!(client.trim() == near, "the pod sees {client} instead of {near}");
                Ok(())
            })?;
        }
        let url = "http://172.31.0.101:8080/cgi-bin/client";
        let client = lab.exec("m1", ["curl", "-sS", "--fail", "--max-time", "3", url])?.success()?;
        ensure!(client.trim() == "172.31.0.11", "{client}");

        let page = containerd.run("asks", &["timeout", "3", "wget", "-qO-", &format!("http://{near}/")])?.success()?;
        ensure!(page.trim() == "near", "{page}");
        only(lab, "blue", &["near", "web"])?;

        // A kubelet repeats both calls until they succeed, and once more.
        cri.stop_pod_sandbox(&pod)?;
        ensure!(names(lab, "blue")? == ["near"], "the pod has left");
        cri.stop_pod_sandbox(&pod)?;
        cri.remove_pod_sandbox(&pod)?;
        cri.remove_pod_sandbox(&pod)?;
        nothing_is_left(lab, "w1")
    })
}

/// Kubernetes creates the pod again later, so the failed one must not keep anything.
#[test]
fn a_pod_that_cannot_have_its_port_says_why_and_leaves_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "blue"])?.success()?;
        lab.shoal("m1", ["service", "create", "--name", "front", "-p", "8080:80", "page", "serve"])?.success()?;
        let cri = Containerd::on(lab, "m1", "blue")?.cri();
        let refused = cri.run_pod_sandbox(&Pod { name: "web", namespace: "shop", ports: &[(8080, 80)] });
        let why = format!("{:#}", refused.err().context("the port is taken")?);
        ensure!(why.contains("8080") && why.contains("front"), "{why}");
        only(lab, "blue", &[])
    })
}

#[test]
fn pods_of_containerd_on_two_hosts_reach_each_other_and_services() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--ipv6", "blue"])?.success()?;
        lab.shoal("m1", ["service", "create", "--name", "web", "--network", "blue", "page", "serve"])?.success()?;
        let hosts = [Containerd::on(lab, "w1", "blue")?, Containerd::on(lab, "w2", "blue")?];
        for (containerd, name) in hosts.iter().zip(["left", "right"]) {
            containerd.cri().run_pod_sandbox(&Pod { name, namespace: "shop", ports: &[] })?;
        }
        let places = places(lab, "blue", "web")?;
        ensure!(places.len() == 9, "a name, and two addresses of two pods, a task and a service: {places:?}");
        for (place, containerd) in places.iter().flat_map(|place| hosts.iter().map(move |from| (place, from))) {
            // containerd's client gives its containers no resolv.conf.
            let get =
                r#"echo nameserver 127.0.0.11 >/etc/resolv.conf; exec timeout 3 wget -qO- "http://$0/cgi-bin/client""#;
            eventually(&format!("{place} answers"), SETTLE_TIMEOUT, || {
                containerd.run("asks", &["sh", "-c", get, place])?.success()
            })?;
        }
        Ok(())
    })
}
