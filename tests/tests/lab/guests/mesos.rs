//! Plays the agent and the network isolator of Mesos, whose packages no longer exist. It keeps the order and the timing of Mesos 1.12.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use shoal_tests::{Lab, Shape, eventually, in_lab, runtimes::Plugin};
use std::time::Duration;

use super::{SETTLE_TIMEOUT, members, nothing_is_left, only};

/// The isolator mounts the namespace at a path of its own.
const PLACE: &str = "/run/mesos/isolators/network/cni/task/ns";
/// The managers need some time to call a host down.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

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

        // The port is offered again about a second before the DEL.
        w1.create("next")?;
        let next = |command: &str, link: &str, config: &Value| {
            format!(
                "echo '{config}' | CNI_COMMAND={command} CNI_CONTAINERID=next CNI_NETNS=/run/netns/next CNI_IFNAME={link} shoal"
            )
        };
        let late = first.replace("=ADD", "=DEL");
        sh(lab, &format!("{} & sleep 1.1; {late}; wait $!", next("ADD", "eth0", &blue)))?;
        sh(lab, "ip netns exec next busybox httpd -p 5051 -h /run/mesos/www")?;
        for place in ["10.20.0.77:5051", "172.31.0.101:31000"] {
            ensure!(sh(lab, &format!("curl -sSf --max-time 5 {place}"))? == "executor\n", "{place}");
        }
        let refused = w1.call("ADD", "task", PLACE, &blue)?;
        ensure!(!refused.status.success() && refused.stdout.contains("in use by guest"), "{refused}");
        sh(lab, &format!("ip netns pids next | xargs kill; {}", next("DEL", "eth0", &blue)))?;
        only(lab, "blue", &["near"])?;
        sh(lab, &format!("umount {PLACE}; rm -r /run/mesos; ip netns delete task"))?;

        // The isolator calls only once, also while the daemon restarts.
        lab.lab(["kill", "w1"])?.success()?;
        let links = [("eth1", &red), ("eth0", &blue)].map(|(link, config)| next("ADD", link, config));
        let launch = format!("{} & sleep 0.1; {}; wait $!", links[0], links[1]);
        std::thread::scope(|scope| {
            let launched = scope.spawn(|| sh(lab, &launch));
            std::thread::sleep(Duration::from_secs(3));
            lab.lab(["start", "w1"])?.success()?;
            launched.join().expect("the launch does not panic")
        })?;
        ensure!(sh(lab, "ip -n next route show default")?.contains("eth0"));

        a_dead_host_leaves_the_name(lab)?;
        nothing_is_left(lab, "w1")
    })
}

/// Gives the name of the task on w1 to another on m1, and cuts the power of w1.
fn a_dead_host_leaves_the_name(lab: &Lab) -> anyhow::Result<()> {
    let m1 = Plugin::on(lab, "m1");
    m1.create("twin")?;
    let config = m1.config("blue", &json!({"runtimeConfig": {"aliases": ["chronos-1"]}}))?;
    let twin = m1.add("twin", &config)?;
    let resolves = |wanted: &[&str]| {
        eventually(&format!("the name has only {wanted:?}"), SILENCE_TIMEOUT, || {
            let found = m1.exec("twin", &["dig", "+short", "@127.0.0.11", "chronos-1"])?.success()?;
            ensure!(found.lines().count() == wanted.len() && found.lines().all(|it| wanted.contains(&it)), "{found}");
            Ok(())
        })
    };
    resolves(&[&twin, "10.20.0.77"])?;
    lab.lab(["power-off", "w1"])?.success()?;
    resolves(&[&twin])?;
    m1.del("twin", &config)?;
    m1.delete("twin")?;
    lab.lab(["start", "w1"])?.success()?;
    only(lab, "blue", &["near"])
}
