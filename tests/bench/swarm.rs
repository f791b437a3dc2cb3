//! Debian's Docker in swarm mode, for comparison. It runs on the hosts of a lab, beside Shoal.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde::Deserialize;
use shoal_tests::{Lab, eventually, image};

use crate::ends::{self, End, HOSTS, NAMES};

/// Starts containerd and dockerd. `$0` is a directory for their data, `$1` the parent of their containers' cgroups.
/// If dockerd has to switch forwarding on, it also drops what crosses other bridges, such as that of the plain VXLAN.
const START: &str = r#"mkdir -p "$0"
echo 1 >/proc/sys/net/ipv4/ip_forward
echo 'version = 2
disabled_plugins = ["io.containerd.grpc.v1.cri"]' >"$0/containerd.toml"
setsid containerd --config "$0/containerd.toml" --root "$0/containerd" --state /run/containerd \
    --address /run/containerd/containerd.sock >"$0/containerd.log" 2>&1 </dev/null &
until [ -S /run/containerd/containerd.sock ]; do sleep 0.1; done
setsid dockerd --data-root "$0/docker" --containerd /run/containerd/containerd.sock --cgroup-parent "$1" \
    >"$0/dockerd.log" 2>&1 </dev/null &"#;
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Shoal has the usual ports.
const CONTROL_PORT: &str = "2378";
const DATA_PORT: &str = "4790";
/// Swarm asks the registry before it starts a task. At this one, the answer is immediate.
pub(crate) const IMAGE: &str = "127.0.0.1:5/page";
/// The directory with the network namespaces of a host's containers and overlays.
pub(crate) const NETNS: &str = "/run/docker/netns";

pub(crate) struct Swarm<'a> {
    lab: &'a Lab,
    manager: &'a str,
}

impl<'a> Swarm<'a> {
    /// Starts Docker on every host and forms a swarm. The hosts that are managers in Shoal are managers here too.
    /// Everything ends with the lab.
    pub(crate) fn form(lab: &'a Lab) -> anyhow::Result<Self> {
        let swarm = Self { lab, manager: lab.hosts().next().context("a lab has a host")? };
        let files = tempfile::tempdir()?;
        let tar = files.path().join("image.tar");
        image::write(&tar)?;
        let tar = tar.to_str().context("a path")?;
        for host in lab.hosts() {
            let dir = lab.dir(host)?.join("swarm");
            let cgroup = format!("/shoal/{}/swarm", lab.name());
            lab.exec(host, ["sh", "-c", START, dir.to_str().context("a path")?, &cgroup])?.success()?;
        }
        for host in lab.hosts() {
            eventually(&format!("dockerd answers on {host}; is docker.io installed?"), START_TIMEOUT, || {
                swarm.docker(host, &["version"]).map(drop)
            })?;
            swarm.docker(host, &["import", tar, IMAGE])?;
        }
        let init = ["swarm", "init", "--data-path-port", DATA_PORT];
        swarm.enter(swarm.manager, &init)?;
        for host in lab.hosts().skip(1) {
            let role = if host.starts_with('m') { "manager" } else { "worker" };
            // It prints the command to run.
            let told = swarm.docker(swarm.manager, &["swarm", "join-token", role])?;
            let join = told.lines().find_map(|line| line.trim().strip_prefix("docker "));
            let join: Vec<&str> = join.context("docker says how to join")?.split(' ').collect();
            swarm.enter(host, &join)?;
        }
        Ok(swarm)
    }

    /// Runs `docker swarm init` or `join`.
    fn enter(&self, host: &str, command: &[&str]) -> anyhow::Result<()> {
        let address = ends::address(self.lab, host)?;
        let own = ["--advertise-addr", &address, "--listen-addr", &format!("{address}:{CONTROL_PORT}")];
        self.docker(host, &[command, &own].concat()).map(drop)
    }

    fn docker(&self, host: &str, args: &[&str]) -> anyhow::Result<String> {
        self.lab.exec(host, [&["docker"], args].concat())?.success()
    }

    pub(crate) fn create_overlay(&self, name: &str, subnet: &str) -> anyhow::Result<()> {
        self.docker(self.manager, &["network", "create", "-d", "overlay", "--subnet", subnet, name]).map(drop)
    }

    /// Without a virtual IP, which takes less time and needs no `ip_vs` in the kernel.
    pub(crate) fn create_service(&self, name: &str, network: &str, more: &[&str]) -> anyhow::Result<()> {
        let service = ["--name", name, "--network", network, "--endpoint-mode", "dnsrr"];
        let create = ["service", "create", "--detach", "--quiet", "--no-resolve-image"];
        self.docker(self.manager, &[&create[..], &service, more, &[IMAGE, "idle"]].concat()).map(drop)
    }

    /// So many clients on a new overlay, then a server.
    pub(crate) fn ends(&self, network: &str, clients: usize) -> anyhow::Result<Vec<End>> {
        self.create_overlay(network, "10.201.0.0/16")?;
        for ((name, host), count) in NAMES.into_iter().zip(HOSTS).zip([clients, 1]) {
            let place = format!("node.hostname=={host}");
            self.create_service(name, network, &["--constraint", &place, "--replicas", &count.to_string()])?;
        }
        self.await_running(clients + 1)?;
        let format =
            format!("{{{{.NetworkSettings.SandboxKey}}}} {{{{.NetworkSettings.Networks.{network}.IPAddress}}}}");
        let mut ends = Vec::new();
        for host in HOSTS {
            let containers = self.docker(host, &["ps", "--quiet"])?;
            let containers: Vec<&str> = containers.lines().collect();
            let told = self.docker(host, &[&["inspect", "--format", &format], &containers[..]].concat())?;
            for (netns, address) in told.lines().filter_map(|line| line.split_once(' ')) {
                ends.push(End { host, netns: netns.to_owned(), address: address.to_owned() });
            }
        }
        Ok(ends)
    }

    /// Returns when Docker's command does.
    pub(crate) fn update_service(&self, name: &str, flags: &[&str]) -> anyhow::Result<()> {
        self.docker(self.manager, &[&["service", "update", "--quiet", "--no-resolve-image"], flags, &[name]].concat())
            .map(drop)
    }

    pub(crate) fn await_running(&self, tasks: usize) -> anyhow::Result<()> {
        eventually("all tasks run", START_TIMEOUT, || {
            let running = self.running()?;
            ensure!(running == tasks, "{running} run");
            Ok(())
        })
    }

    /// How many tasks of all services run.
    pub(crate) fn running(&self) -> anyhow::Result<usize> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Service {
            service_status: Status,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Status {
            running_tasks: usize,
        }
        let url = "http://docker/v1.41/services?status=true";
        let asked = self.lab.exec(self.manager, ["curl", "-sS", "--unix-socket", "/run/docker.sock", url])?;
        ensure!(asked.status.success(), "{asked}");
        let services: Vec<Service> = serde_json::from_str(&asked.stdout)?;
        Ok(services.iter().map(|service| service.service_status.running_tasks).sum())
    }

    pub(crate) fn remove_service(&self, name: &str) -> anyhow::Result<()> {
        self.docker(self.manager, &["service", "rm", name]).map(drop)
    }
    pub(crate) fn deploy_stack(&self, name: &str, file: &str) -> anyhow::Result<()> {
        self.docker(self.manager, &["stack", "deploy", "--resolve-image", "never", "-c", file, name]).map(drop)
    }

    pub(crate) fn remove_stack(&self, name: &str) -> anyhow::Result<()> {
        self.docker(self.manager, &["stack", "rm", name]).map(drop)
    }
}
