//! Three real managers in a lab, and a network namespace from which the simulated hosts reach them.

use std::{
    fs, io,
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use anyhow::Context as _;
use rustix::process::setpriority_process;
use shoal_common::{NodeId, node::Role};
use shoal_proto::pb;
use shoal_tests::{Lab, Shape, control, eventually};
use tokio::runtime::{Builder, Runtime};

use crate::{cluster::Cluster, machine};

/// A range for benchmarks (RFC 2544). Every simulated host has its own address, because managers limit the number of
/// concurrent handshakes and joins per address.
pub(crate) const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);
const SUBNET: &str = "198.18.0.0/15";
/// The lab's host that owns these addresses. It leaves the cluster first.
const GATE: &str = "w1";
/// The nice value of this process, and so of the simulated hosts.
pub(crate) const NICE: i32 = -15;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(20);

/// The fields are dropped in this order: the simulated hosts must end before the lab is removed.
pub(crate) struct Stage {
    /// Its threads run in the network namespace of [`GATE`], so their sockets are there. `block_on` runs on the
    /// caller's thread, which does not.
    pub(crate) runtime: Runtime,
    /// For the calls of a user, whose program would not wait for the tasks of thousands of simulated hosts.
    user: Runtime,
    /// The heartbeat of a real host does not wait for the assignments of thousands of others.
    pub(crate) heartbeats: Runtime,
    pub(crate) managers: Vec<Manager>,
    pub(crate) lab: Lab,
    _first: First,
}

pub(crate) struct Manager {
    pub(crate) name: String,
    pub(crate) node: NodeId,
    pub(crate) addr: SocketAddr,
    pub(crate) socket: PathBuf,
}

impl Stage {
    /// Starts the lab. The managers are drained, so that only simulated hosts get tasks.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let lab = Lab::up(Shape { managers: 3, workers: 1 }, None)?;
        let first = come_first()?;
        let runtime = runtime_of(lab.init(GATE)?)?;
        let user = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let heartbeats = runtime_of(lab.init(GATE)?)?;
        let mut stage = Self { runtime, user, heartbeats, managers: Vec::new(), lab, _first: first };
        let nodes = stage.cluster_by(&stage.socket("m1")?).nodes()?;
        let described = nodes.into_iter().filter_map(|node| Some((node.id, node.role, node.description?)));
        for (id, role, host) in described {
            if role == i32::from(pb::Role::from(Role::Manager)) {
                stage.lab.shoal("m1", ["node", "update", "--availability", "drain", &host.hostname])?.success()?;
                stage.managers.push(Manager {
                    node: NodeId(id),
                    addr: host.control_addr.parse()?,
                    socket: stage.socket(&host.hostname)?,
                    name: host.hostname,
                });
            } else {
                stage.open_gate(&host.vtep)?;
            }
        }
        Ok(stage)
    }

    fn socket(&self, host: &str) -> anyhow::Result<PathBuf> {
        Ok(self.lab.dir(host)?.join("shoal.sock"))
    }

    fn open_gate(&self, addr: &str) -> anyhow::Result<()> {
        self.lab.shoal(GATE, ["leave"])?.success()?;
        eventually("the gate has left the cluster", LEAVE_TIMEOUT, || {
            self.lab.shoal("m1", ["node", "rm", GATE])?.success()
        })?;
        self.lab.lab(["stop", GATE])?.success()?;
        self.lab.exec(GATE, ["ip", "route", "add", "local", SUBNET, "dev", "lo"])?.success()?;
        for manager in self.lab.hosts().filter(|host| *host != GATE) {
            self.lab.exec(manager, ["ip", "route", "add", SUBNET, "via", addr])?.success()?;
        }
        Ok(())
    }

    /// A client for the API at this socket.
    fn cluster_by(&self, socket: &std::path::Path) -> Cluster<'_> {
        let _inside = self.user.enter();
        Cluster::new(control(socket), &self.user)
    }

    pub(crate) fn cluster(&self, manager: &Manager) -> Cluster<'_> {
        self.cluster_by(&manager.socket)
    }

    /// The leader, according to the first manager that answers.
    pub(crate) fn leader(&self) -> anyhow::Result<&Manager> {
        eventually("somebody leads", LEAVE_TIMEOUT, || {
            let leader = self.managers.iter().find_map(|manager| self.cluster(manager).leader().ok());
            self.managers.iter().find(|manager| Some(manager.node) == leader).context("no manager knows a leader")
        })
    }

    pub(crate) fn followers(&self, leader: &Manager) -> impl Iterator<Item = &Manager> {
        self.managers.iter().filter(move |manager| manager.node != leader.node)
    }

    /// Ends the simulated hosts and removes the lab.
    pub(crate) fn end(self) -> anyhow::Result<()> {
        drop(self.runtime);
        self.lab.down()
    }
}

/// Gives this process a higher priority than the managers have. Real hosts have their own cores: simulated hosts that
/// wait for the managers' cores would answer too late.
fn come_first() -> anyhow::Result<First> {
    // Threads that start later inherit the priority.
    setpriority_process(None, NICE).context("raise this process's priority")?;
    prefer_session(NICE).context("raise this session's priority")?;
    Ok(First)
}

/// While it exists, this session has a higher priority. The session outlives this process: it is the user's shell.
struct First;

impl Drop for First {
    fn drop(&mut self) {
        if let Err(error) = prefer_session(0) {
            eprintln!("the priority of this session is still {NICE}: {error}");
        }
    }
}

/// If the kernel has autogroup (sched(7)), it ignores the priorities of processes between different sessions.
fn prefer_session(nice: i32) -> io::Result<()> {
    match fs::write("/proc/self/autogroup", nice.to_string()) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Creates a runtime whose threads run in the network namespace of a process.
fn runtime_of(pid: u32) -> anyhow::Result<Runtime> {
    // A new thread inherits the namespace of the thread that starts it.
    machine::in_netns(&format!("/proc/{pid}/ns/net"), || Builder::new_multi_thread().enable_all().build())
}
