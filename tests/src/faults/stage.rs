//! The cluster on which faults are tried: three managers with their own disks, and two workers whose containers connect
//! to each other.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use serde::Deserialize;

use super::{
    disk::Disk,
    history::{Listed, longest_gap},
    load::{self, Load},
};
use crate::{Lab, Shape, eventually};

pub(super) const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
/// Long, because a machine with only two cores runs all of this.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The fields are dropped in this order: the disks must be unmounted before the lab is removed.
#[derive(Debug)]
pub struct Stage {
    traffic: Option<Traffic>,
    disks: BTreeMap<String, Disk>,
    images: tempfile::TempDir,
    pub lab: Lab,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    hostname: String,
    status: String,
    raft: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Task {
    #[serde(rename = "ID")]
    pub id: String,
    pub node: String,
    state: String,
}

impl Stage {
    pub fn new() -> anyhow::Result<Self> {
        Self::running(None)
    }

    /// Like [`Stage::new`], with daemons that run another program than this build's.
    pub fn running(program: Option<&Path>) -> anyhow::Result<Self> {
        let program = program.map(|program| program.to_str().context("the path of the program is text")).transpose()?;
        let flags: Vec<&str> = program.into_iter().flat_map(|program| ["--daemon", program]).collect();
        let lab = Lab::up_with(Shape { managers: 3, workers: 2 }, None, &flags)?;
        lab.import("page")?;
        let stage = Self { traffic: None, disks: BTreeMap::new(), images: tempfile::tempdir()?, lab };
        // This build's client does not change the cluster of every release.
        let create = |args: &[&str]| stage.lab.exec("m1", [&[program.unwrap_or("shoal")], args].concat())?.success();
        create(&["network", "create", "-d", "overlay", "stage"])?;
        let on_workers = ["--constraint", "node.role==worker", "--network", "stage"];
        let web: Vec<&str> =
            ["service", "create", "--name", "web", "--replicas", "2"].into_iter().chain(on_workers).collect();
        create(&[&web[..], &["page", "serve"]].concat())?;
        let client: Vec<&str> = ["service", "create", "--name", "client"].into_iter().chain(on_workers).collect();
        create(&[&client[..], &["page", "idle"]].concat())?;
        Ok(stage)
    }

    /// Moves the managers' data onto disks whose power can be cut.
    pub fn with_disks(mut self, megabytes: u32) -> anyhow::Result<Self> {
        self.lab.lab([&["power-off"], &MANAGERS[..]].concat())?.success()?;
        for manager in MANAGERS {
            self.disks.insert(manager.to_owned(), Disk::new(&self.lab, manager, megabytes, self.images.path())?);
        }
        self.start(&MANAGERS)?;
        self.settled()?;
        Ok(self)
    }

    /// Switches hosts on, or starts their daemons.
    pub fn start(&self, hosts: &[&str]) -> anyhow::Result<()> {
        self.lab.lab([&["start"], hosts].concat())?.success().map(drop)
    }

    pub fn disk(&self, host: &str) -> anyhow::Result<&Disk> {
        self.disks.get(host).with_context(|| format!("{host} has no disk of its own"))
    }

    pub fn shoal(&self, host: &str, args: &[&str]) -> anyhow::Result<String> {
        self.lab.shoal(host, args)?.success()
    }

    pub fn socket(&self, host: &str) -> anyhow::Result<PathBuf> {
        Ok(self.lab.dir(host)?.join("shoal.sock"))
    }

    pub fn load(&self, run: usize, clients: usize) -> anyhow::Result<Load> {
        let sockets: Vec<PathBuf> = MANAGERS.iter().map(|m| self.socket(m)).collect::<anyhow::Result<_>>()?;
        Load::start(run, clients, &sockets)
    }

    /// The leader, according to the first manager that answers.
    pub fn leader(&self) -> anyhow::Result<String> {
        eventually("somebody leads", SETTLE_TIMEOUT, || {
            let answered = MANAGERS.iter().find_map(|m| self.nodes(m).ok()).context("no manager answers")?;
            answered.into_iter().find(|n| n.raft == "leader").map(|n| n.hostname).context("nobody leads")
        })
    }

    /// Checks that every manager sees all hosts ready and three voters.
    pub fn is_whole(&self) -> anyhow::Result<()> {
        for manager in MANAGERS {
            let nodes = self.nodes(manager)?;
            let voters = nodes.iter().filter(|n| n.raft == "leader" || n.raft == "voter").count();
            let ready = nodes.iter().filter(|n| n.status == "Ready").count();
            ensure!(voters == 3 && ready == 5, "{manager}: {nodes:?}");
        }
        Ok(())
    }

    /// Waits until the cluster is complete and all managers list the same networks, and returns these. No client may
    /// write meanwhile.
    pub fn settled(&self) -> anyhow::Result<Vec<Listed>> {
        eventually("the cluster is complete", SETTLE_TIMEOUT, || {
            self.is_whole()?;
            let lists: Vec<_> = MANAGERS.iter().map(|m| load::list(&self.socket(m)?)).collect::<anyhow::Result<_>>()?;
            ensure!(lists.windows(2).all(|two| two[0] == two[1]), "the managers list different networks");
            lists.into_iter().next().context("no manager")
        })
    }

    /// Ends all partitions, and starts every host and daemon.
    pub fn start_all(&self) -> anyhow::Result<()> {
        self.lab.lab(["heal"])?.success()?;
        self.start(&self.lab.hosts().collect::<Vec<_>>())
    }

    /// Removes what the clients of a run have left.
    pub fn clean(&self) -> anyhow::Result<()> {
        let left = load::list(&self.socket("m1")?)?;
        let names: Vec<&str> = left.iter().map(|l| l.name.as_str()).filter(|n| *n != "stage").collect();
        for some in names.chunks(200) {
            self.shoal("m1", &[&["network", "rm"], some].concat())?;
        }
        Ok(())
    }

    /// From now on, connects repeatedly from a container to a service on another host by its VIP.
    pub fn watch_traffic(&mut self) -> anyhow::Result<()> {
        let client = eventually("the client runs", SETTLE_TIMEOUT, || {
            self.tasks("client")?.into_iter().next().context("it does not run")
        })?;
        self.traffic = Some(Traffic::start(self.process(&client)?, self.vip("web")?.trim())?);
        Ok(())
    }

    pub fn vip(&self, service: &str) -> anyhow::Result<String> {
        self.shoal("m1", &["service", "inspect", service, "--format", "{{(index .Endpoint.VirtualIPs 0).Addr}}"])
    }

    /// The running tasks of a service.
    pub fn tasks(&self, service: &str) -> anyhow::Result<Vec<Task>> {
        let mut tasks = self.lab.shoal("m1", ["service", "ps", service, "--format", "json"])?.json::<Task>()?;
        tasks.retain(|t| t.state == "running");
        Ok(tasks)
    }

    /// The pid on this machine of a task's first process.
    pub fn process(&self, task: &Task) -> anyhow::Result<u32> {
        self.lab.first_process(&task.node, &task.id)
    }

    /// The longest time in this window without a successful connection.
    pub fn longest_outage(&self, from: Instant, to: Instant) -> Duration {
        self.traffic.as_ref().map_or(Duration::ZERO, |traffic| {
            let moments = traffic.answered.lock();
            longest_gap(moments.iter().copied(), from, to)
        })
    }

    fn nodes(&self, at: &str) -> anyhow::Result<Vec<Node>> {
        self.lab.shoal(at, ["node", "ls", "--format", "json"])?.json()
    }
}

/// A process in a container's network namespace that connects repeatedly.
#[derive(Debug)]
struct Traffic {
    child: Child,
    answered: Arc<Mutex<Vec<Instant>>>,
}

/// Connects every 20 ms with a timeout of 200 ms, and prints a line for each success.
const PROBE: &str = r#"use IO::Socket::INET; $| = 1;
while (1) {
    my $socket = IO::Socket::INET->new(PeerAddr => $ARGV[0], PeerPort => 80, Proto => "tcp", Timeout => 0.2);
    print "\n" if $socket;
    close $socket if $socket;
    select(undef, undef, undef, 0.02);
}"#;

impl Traffic {
    fn start(client: u32, vip: &str) -> anyhow::Result<Self> {
        let mut child = Command::new("nsenter")
            .args(["-t", &client.to_string(), "-n", "--", "perl", "-e", PROBE, vip])
            .stdout(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().context("it has an output")?).lines();
        let answered = Arc::<Mutex<Vec<Instant>>>::default();
        let seen = Arc::clone(&answered);
        thread::spawn(move || {
            for _ in lines.map_while(Result::ok) {
                seen.lock().push(Instant::now());
            }
        });
        Ok(Self { child, answered })
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
