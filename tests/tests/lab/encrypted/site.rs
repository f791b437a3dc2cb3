//! Servers on w1, and clients on w2 that reach them along each path between two hosts.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, eventually};
use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use super::held::Held;

pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// A change of the transport may stall a connection for this long.
const LONGEST_PAUSE: Duration = Duration::from_secs(6);
const W2: [u8; 4] = [172, 31, 0, 102];
/// Echoes at port 7, and serves HTTP at port 80.
const SERVER: &str = "nc -ll -p 7 -e cat & exec serve";
/// A client of the published ports on a second link of w2, so that its own packets do not cross the switch.
const OUTSIDE: &str = "ip netns add outside; ip link add out0 up type veth peer name eth0 netns outside
    ip address add 198.51.100.1/24 dev out0
    ip netns exec outside sh -ec 'ip address add 198.51.100.2/24 dev eth0; ip link set eth0 up; ip route add default via 198.51.100.1'";

pub(super) struct Site<'l> {
    pub(super) lab: &'l Lab,
    /// The published ports, by the names of their paths.
    ports: Vec<(&'static str, u16)>,
}

/// A connection along each path.
pub(super) struct Load(Vec<Held>);

impl<'l> Site<'l> {
    /// Creates the overlay `green` with these further options, a server with a published port, and a client.
    pub(super) fn open(lab: &'l Lab, options: &str) -> anyhow::Result<Self> {
        let site = Self { lab, ports: vec![("mesh", 7000)] };
        lab.import("page")?;
        site.sh("w2", OUTSIDE)?;
        lab.shoal("m1", format!("network create -d overlay -o host-access {options} green").split_whitespace())?
            .success()?;
        site.create("--name echo --network green -p 7000:7", "w1", SERVER)?;
        site.create("--name client --network green", "w2", "exec idle")?;
        Ok(site)
    }

    /// Adds a server that has no network, with a published port and the route `bare.test`.
    pub(super) fn with_bare_service(mut self) -> anyhow::Result<Self> {
        self.create("--name bare -p 0.0.0.0:7001:7 --route bare.test:80", "w1", SERVER)?;
        self.ports.push(("bare", 7001));
        Ok(self)
    }

    pub(super) fn create(&self, flags: &str, host: &str, script: &str) -> anyhow::Result<()> {
        let create = format!(
            "service create -q --no-resolve-image --update-monitor 0s --constraint node.hostname=={host} {flags}"
        );
        self.lab.shoal("m1", create.split(' ').chain(["page", "sh", "-c", script]))?.success().map(drop)
    }

    pub(super) fn sh(&self, host: &str, script: &str) -> anyhow::Result<String> {
        self.lab.exec(host, ["sh", "-ec", script])?.success()
    }

    pub(super) fn soon(&self, host: &str, script: &str) -> anyhow::Result<String> {
        eventually(script, SETTLE_TIMEOUT, || self.sh(host, script))
    }

    pub(super) fn paths(&self) -> BTreeSet<String> {
        ["overlay", "host"].into_iter().chain(self.ports.iter().map(|(path, _)| *path)).map(str::to_owned).collect()
    }

    /// The running task of a service, as the manager knows it.
    pub(super) fn task(&self, service: &str) -> anyhow::Result<Task> {
        eventually(&format!("{service} runs"), SETTLE_TIMEOUT, || {
            let tasks = self.lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Value>()?;
            let task = tasks.iter().find(|it| it["State"] == "running" && it["DesiredState"] == "Running");
            let task = task.with_context(|| format!("{tasks:?}"))?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let id = text(&task["ID"]);
            let process = self.lab.first_process(&text(&task["Node"]), &id)?;
            Ok(Task { id, process, address: text(&task["Endpoints"][0]["IPv4"]) })
        })
    }

    /// The tasks of the client and of the servers.
    pub(super) fn tasks(&self) -> anyhow::Result<Vec<Task>> {
        let bare = self.ports.iter().map(|(path, _)| *path).filter(|path| *path == "bare");
        ["client", "echo"].into_iter().chain(bare).map(|service| self.task(service)).collect()
    }

    /// Opens the connections. It needs no manager, because `tasks` are those of [`Self::tasks`].
    pub(super) fn load(&self, tasks: &[Task]) -> anyhow::Result<Load> {
        let [client, echo, ..] = tasks else { anyhow::bail!("a client and a server are missing in {tasks:?}") };
        let [inside, on_host] = [client.process, self.lab.init("w2")?].map(|pid| format!("/proc/{pid}/ns/net"));
        let outside = format!("/proc/{}/root/run/netns/outside", self.lab.init("w2")?);
        let server: IpAddr = echo.address.split('/').next().unwrap_or_default().parse()?;
        let mut ways = vec![("overlay", &inside, server, 7), ("host", &on_host, server, 7)];
        ways.extend(self.ports.iter().map(|(path, port)| (*path, &outside, IpAddr::from(W2), *port)));
        let mut all = Vec::new();
        for (path, netns, ip, port) in ways {
            all.push(eventually(path, SETTLE_TIMEOUT, || Held::open(path, netns, (ip, port).into()))?);
        }
        let mut load = Load(all);
        load.goes_on()?;
        Ok(load)
    }

    /// Waits until the client and the server have this MTU, so that both of their hosts have switched.
    pub(super) fn has_mtu(&self, tasks: &[Task], mtu_bytes: u32) -> anyhow::Result<()> {
        for (host, task) in ["w2", "w1"].into_iter().zip(tasks) {
            let link = format!("nsenter --net=/run/shoal/netns/{} ip link show eth0", task.id);
            self.soon(host, &format!("{link} | grep 'mtu {mtu_bytes} '"))?;
        }
        Ok(())
    }

    pub(super) fn still_has(&self, tasks: &[Task]) -> anyhow::Result<()> {
        let now = self.tasks()?;
        ensure!(now == tasks, "tasks were replaced: {tasks:?}, and now {now:?}");
        Ok(())
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Task {
    pub(super) id: String,
    process: u32,
    /// Empty if it has no network.
    pub(super) address: String,
}

impl Load {
    pub(super) fn goes_on(&mut self) -> anyhow::Result<()> {
        self.0.iter_mut().try_for_each(Held::goes_on)
    }

    /// Fails if a connection was reset. Returns the longest pause.
    pub(super) fn end(mut self) -> anyhow::Result<Duration> {
        self.goes_on()?;
        self.0.iter_mut().try_fold(Duration::ZERO, |longest, held| Ok(longest.max(held.end()?)))
    }

    /// Like [`Self::end`], and no connection may have stalled for longer than a change of the transport allows.
    pub(super) fn end_after_switch(self) -> anyhow::Result<()> {
        let longest = self.end()?;
        ensure!(longest <= LONGEST_PAUSE, "a connection has stalled for {longest:?}");
        Ok(())
    }
}
