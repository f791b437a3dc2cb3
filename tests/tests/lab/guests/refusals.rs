//! Requests that Shoal cannot fulfil. The runtime shows only the message, so it has to name the cause.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{
    Shape, in_lab,
    runtimes::{Plugin, netns},
};

use super::{names, only};

#[test]
fn a_wrong_configuration_is_refused_and_leaves_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        lab.import("page")?;
        for (name, subnet) in [("blue", "10.80.0.0/24"), ("tiny", "10.81.0.0/30")] {
            lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "--subnet", subnet, name])?
                .success()?;
        }
        lab.shoal("m1", ["service", "create", "--name", "front", "-p", "8080:80", "page", "serve"])?.success()?;
        let m1 = Plugin::on(lab, "m1");
        for container in ["first", "a"] {
            m1.create(container)?;
        }
        let first = m1.add("first", &m1.config("blue", &json!({}))?)?;
        m1.create("alone")?;
        m1.add("alone", &m1.config("tiny", &json!({}))?)?;

        let a = netns("a");
        let port = json!([{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}]);
        for (network, more, place, code, cause) in [
            ("green", json!({}), &*a, 7, "green"),
            ("tiny", json!({}), &a, 11, "10.81.0.0/30"),
            ("blue", json!({"cniVersion": "9.9.9"}), &a, 1, "9.9.9"),
            ("blue", json!({"runtimeConfig": {"bandwidth": {"ingressRate": 1000}}}), &a, 2, "ingressRate"),
            ("blue", json!({"prevResult": {"ips": []}}), &a, 2, "first one"),
            ("blue", json!({"runtimeConfig": {"ips": ["10.99.0.7"]}}), &a, 7, "10.99.0.7"),
            ("blue", json!({"runtimeConfig": {"ips": [first]}}), &a, 7, &first),
            ("blue", json!({"runtimeConfig": {"portMappings": port}}), &a, 7, "front"),
            ("blue", json!({}), "/run/netns/none", 7, "/run/netns/none"),
            ("blue", json!({}), "/etc/passwd", 7, "/etc/passwd"),
            ("blue", json!({}), "/proc/self/ns/net", 7, "/proc/self/ns/net"),
            ("blue", json!({}), "", 4, "CNI_NETNS"),
        ] {
            let refused = m1.call("ADD", "a", place, &m1.config(network, &more)?)?;
            ensure!(!refused.status.success(), "{refused}");
            let error: Value = serde_json::from_str(&refused.stdout).with_context(|| refused.to_string())?;
            ensure!(error["code"] == code && error["msg"].as_str().is_some_and(|msg| msg.contains(cause)), "{refused}");
            let links = m1.exec("a", &["ip", "-o", "link"])?.success()?;
            ensure!(links.lines().count() == 1, "{refused} left more than lo: {links}");
        }
        ensure!(names(lab, "blue")? == ["first"], "nobody else");
        only(lab, "tiny", &["alone"])
    })
}
