//! Plays the network isolator of Mesos, whose packages no longer exist. It follows the isolator's source code.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Shape, eventually, in_lab, runtimes::Plugin};

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only};

#[test]
fn containers_as_mesos_connects_them_reach_shoals() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        lab.shoal("m1", ["network", "create", "-d", "overlay", "--attachable", "blue"])?.success()?;
        lab.shoal("m1", ["run", "-d", "--name", "near", "--network", "blue", "page", "serve"])?.success()?;
        let w1 = Plugin::on(lab, "w1");
        w1.create("task")?;
        // The isolator mounts the namespace at a path of its own.
        let dir = "/run/mesos/isolators/network/cni/task";
        let place = format!("{dir}/ns");
        let mount = format!("mkdir -p {dir}; touch {place}; mount --bind /run/netns/task {place}");
        lab.exec("w1", ["sh", "-c", &mount])?.success()?;

        let labels = json!({"labels": [{"key": "shoal.name", "value": "chronos.1"}]});
        let args = json!({"org.apache.mesos": {"network_info": {"name": "blue", "labels": labels}}});
        let mut config = w1.config("blue", &json!({ "args": args }))?;
        config.as_object_mut().context("an object")?.remove("cniVersion");
        let result: Value = serde_json::from_str(&w1.call("ADD", "task", &place, &config)?.success()?)?;
        let given = result["ip4"]["ip"].as_str().and_then(|net| net.split('/').next());
        let members = members(lab, "blue")?;
        ensure!(given == members.get("chronos-1").map(String::as_str), "{result} and {members:?}");

        let url = format!("http://{}/cgi-bin/client", members["near"]);
        eventually("the container reaches one of Shoal", SETTLE_TIMEOUT, || {
            let client = w1.exec("task", &["curl", "-sS", "--fail", "--max-time", "3", &url])?.success()?;
            ensure!(Some(client.trim()) == given, "{client}");
            Ok(())
        })?;
        lab.shoal("m1", ["exec", "near", "ping", "-c1", "-W3", "chronos-1"])?.success()?;

        w1.call("DEL", "task", &place, &config)?.success()?;
        only(lab, "blue", &["near"])?;
        lab.exec("w1", ["sh", "-c", &format!("umount {place}; rm -r /run/mesos; ip netns delete task")])?.success()?;
        nothing_is_left(lab, "w1")
    })
}
