//! Plays the agent and the network isolator of Mesos, whose packages no longer exist. It keeps the order of their source code.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::Plugin};

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only};

/// The isolator mounts the namespace at a path of its own.
const PLACE: &str = "/run/mesos/isolators/network/cni/task/ns";

fn sh(lab: &Lab, lines: &str) -> anyhow::Result<String> {
    lab.exec("w1", ["sh", "-ec", lines])?.success()
}

fn config(plugin: &Plugin<'_>, info: &Value) -> anyhow::Result<Value> {
    let network = info["name"].as_str().context("a name")?;
    let mut config = plugin.config(network, &json!({"args": {"org.apache.mesos": {"network_info": info}}}))?;
    config.as_object_mut().context("an object")?.remove("cniVersion");
    Ok(config)
}

#[test]
fn a_task_of_mesos_is_reached_by_its_agent_resolves_names_and_has_its_port() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let networks = "for n in 20:blue 21:red; do
            shoal network create -d overlay --attachable -o host-access --subnet 10.${n%:*}.0.0/24 ${n#*:}; done
            shoal run -d --name near --network blue page serve";
        lab.exec("m1", ["sh", "-ec", networks])?.success()?;
        let w1 = Plugin::on(lab, "w1");
        w1.create("task")?;
        sh(lab, &format!("mkdir -p $(dirname {PLACE}); touch {PLACE}; mount --bind /run/netns/task {PLACE}"))?;

        let info = json!({
            "name": "blue",
            "labels": {"labels": [{"key": "shoal.name", "value": "chronos.1"}]},
            "ip_addresses": [{"ip_address": "10.20.0.77"}],
            "port_mappings": [{"host_port": 31000, "container_port": 5051, "protocol": "tcp"}],
        });
        let (blue, red) = (config(&w1, &info)?, config(&w1, &json!({"name": "red"}))?);
        // The isolator adds all links at once. Here the second is ahead.
        let second = |command: &str| {
            format!("echo '{red}' | CNI_COMMAND={command} CNI_CONTAINERID=task CNI_NETNS={PLACE} CNI_IFNAME=eth1 shoal")
        };
        let first =
            format!("echo '{blue}' | CNI_COMMAND=ADD CNI_CONTAINERID=task CNI_NETNS={PLACE} CNI_IFNAME=eth0 shoal");
        let result = sh(lab, &format!("{} >/dev/null & sleep 0.1; {first}; wait $!", second("ADD")))?;
        let result: Value = serde_json::from_str(&result)?;
        ensure!(result["ip4"]["ip"] == "10.20.0.77/24" && result["dns"]["nameservers"][0] == "127.0.0.11", "{result}");
        ensure!(sh(lab, "ip -n task route show default")?.contains("eth0"));

        // Only now does the isolator bring the loopback link up. Nothing of the following is tried again.
        sh(lab, "ip -n task link set lo up; mkdir /run/mesos/www; echo executor >/run/mesos/www/index.html")?;
        sh(lab, "ip netns exec task busybox httpd -p 5051 -h /run/mesos/www")?;
        for place in ["10.20.0.77:5051", "172.31.0.101:31000"] {
            ensure!(sh(lab, &format!("curl -sSf --max-time 5 {place}"))? == "executor\n", "{place}");
        }
        let near = &members(lab, "blue")?["near"];
        let found = w1.exec("task", &["dig", "+short", "+tries=1", "+time=5", "@127.0.0.11", "near"])?.success()?;
        ensure!(found.trim() == near, "{found}");

        let url = format!("http://{near}/cgi-bin/client");
        eventually("the container reaches one of Shoal", SETTLE_TIMEOUT, || {
            let client = w1.exec("task", &["curl", "-sS", "--fail", "--max-time", "3", &url])?.success()?;
            ensure!(client.trim() == "10.20.0.77", "{client}");
            Ok(())
        })?;
        lab.shoal("m1", ["exec", "near", "ping", "-c1", "-W3", "chronos-1"])?.success()?;

        sh(lab, &format!("ip netns pids task | xargs kill; {}", second("DEL")))?;
        w1.call("DEL", "task", PLACE, &blue)?.success()?;
        only(lab, "blue", &["near"])?;
        sh(lab, &format!("umount {PLACE}; rm -r /run/mesos; ip netns delete task"))?;
        nothing_is_left(lab, "w1")
    })
}
