//! A rolling upgrade of a whole cluster from one build of Shoal to another, host by host in the order that
//! `shoal cluster upgrade --check` gives. Meanwhile clients write, and a container asks services for pages.

mod skip;

use std::{
    collections::BTreeMap,
    fmt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;
use shoal_common::Level;

use crate::{
    Output, eventually,
    faults::{Harm, Load, Stage},
    release::cluster::User,
};

/// Until the next host may be upgraded: an election, or the time that a manager takes to catch up.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a request may wait for its connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same in a cluster below [`Level::OLDEST`], which switches to its tunnels after the upgrade.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(6);
const CLIENTS: usize = 2;
const SERVICES: [&str; 3] = ["web", "client", "front"];

/// Asks for pages by VIP (the first argument), by name, and by published port on a host without a task and on one with a
/// task. Prints a line for each answer. Like glibc, it asks for a name twice, 5 s each. The last argument is the timeout of
/// a connection, in seconds.
const ASK: &str = r#"use IO::Socket::INET; use Time::HiRes qw(time sleep); use POSIX qw(strftime); $| = 1;
sub resolved {
    my $query = pack("n6", $$ & 0xffff, 0x100, 1, 0, 0, 0) . "\x03web\x00" . pack("n2", 1, 1);
    for (1, 2) {
        my $socket = IO::Socket::INET->new(PeerAddr => "127.0.0.11", PeerPort => 53, Proto => "udp") or next;
        send($socket, $query, 0) or next;
        my $set = ""; vec($set, fileno($socket), 1) = 1;
        select($set, undef, undef, 5) or next;
        defined recv($socket, my $answer, 512, 0) or next;
        return join(".", unpack("C4", substr($answer, -4))) if unpack("x6 n", $answer);
    }
}
sub ask {
    my ($way, $address, $port) = @_;
    my $begin = time;
    my $socket = $address && IO::Socket::INET->new(PeerAddr => $address, PeerPort => $port, Timeout => $ARGV[3]);
    my $why = $!;
    print $socket "GET / HTTP/1.0\r\n\r\n" if $socket;
    my $page = $socket ? join("", <$socket>) : "";
    return print "$way\n" if $page =~ /^HTTP\S+ 200/;
    my $clock = strftime("%T", gmtime $begin) . substr(sprintf("%.3f", $begin - int $begin), 1);
    printf "%s failed at %s after %.2f s: %s\n", $way, $clock, time - $begin, $address ? "$why $page" : "the name is unknown";
}
while (1) {
    ask("VIP", $ARGV[0], 80); ask("name", resolved(), 80);
    ask("port", $ARGV[1], 8080); ask("port", $ARGV[2], 8080);
    sleep 0.02;
}"#;

#[derive(Debug)]
pub struct Upgrade {
    pub stage: Stage,
    old: PathBuf,
    new: PathBuf,
    load: Load,
    requests: Requests,
    /// The first process of each task.
    tasks: BTreeMap<String, u32>,
    begun: Instant,
}

/// What `cluster upgrade --check --format json` prints.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    pub ready: bool,
    pub next: String,
    pub level: u32,
    pub nodes: Vec<Host>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Host {
    pub hostname: String,
    pub level: u32,
    pub newest: bool,
}

/// What happened to the clients.
#[derive(Debug)]
pub struct Report {
    pub writes: usize,
    /// Writes that no manager has answered.
    pub unanswered: usize,
    pub harm: Harm,
    pub without_writes: Duration,
    /// How many pages came, by the way of asking.
    pub pages: BTreeMap<String, usize>,
    pub failed: Vec<String>,
    /// Tasks that are gone, or whose first process is another one.
    pub restarted: Vec<String>,
    pub took: Duration,
}

impl Upgrade {
    /// Starts a cluster of three managers and two workers that run `old`, and its clients.
    pub fn begin(old: &Path, new: &Path) -> anyhow::Result<Self> {
        let stage = Stage::running(Some(old))?;
        let front = ["service", "create", "--name", "front", "--replicas", "2", "--publish", "8080:80"];
        let place = ["--constraint", "node.role==worker", "--network", "stage", "page", "serve"];
        let user = User { lab: &stage.lab, program: old };
        user.run("m1", &[&front[..], &place].concat().join(" "))?.success()?;
        user.run("m1", "service create --name spare page idle")?.success()?;
        let tasks = processes(&stage)?;
        let switches = level_of(old)? < Level::OLDEST;
        let requests = Requests::start(&stage, if switches { SWITCH_TIMEOUT } else { CONNECT_TIMEOUT })?;
        let load = stage.load(0, CLIENTS)?;
        let (old, new) = (old.to_owned(), new.to_owned());
        Ok(Self { stage, old, new, load, requests, tasks, begun: Instant::now() })
    }

    /// Upgrades all hosts. Calls `meanwhile` after each one with its name.
    pub fn all(&self, mut meanwhile: impl FnMut(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let mut waiting: Vec<String> = self.check()?.nodes.into_iter().map(|node| node.hostname).collect();
        let mut named = String::new();
        while let Some(first) = waiting.first() {
            // The managers name no host while all have the same version and level, which two builds may share.
            let next = if named.is_empty() { first.clone() } else { named };
            waiting.retain(|host| *host != next);
            let begin = Instant::now();
            self.upgrade(&next)?;
            eprintln!("{next} runs the new version after {:.1} s", begin.elapsed().as_secs_f32());
            meanwhile(&next)?;
            named = self.back()?.next;
        }
        Ok(())
    }

    pub fn upgrade(&self, host: &str) -> anyhow::Result<()> {
        self.run(host, &self.new)
    }

    pub fn downgrade(&self, host: &str) -> anyhow::Result<()> {
        self.run(host, &self.old)
    }

    /// Restarts the daemon of a host with a program.
    fn run(&self, host: &str, program: &Path) -> anyhow::Result<()> {
        let program = program.to_str().context("the path of the program is text")?;
        self.stage.lab.lab(["stop", host])?.success()?;
        self.stage.lab.lab(["start", "--daemon", program, host])?.success().map(drop)
    }

    /// Waits until the next host may be upgraded.
    pub fn back(&self) -> anyhow::Result<Check> {
        eventually("the next host may be upgraded", READY_TIMEOUT, || {
            let check = self.check()?;
            ensure!(check.ready, "{check:?}");
            Ok(check)
        })
    }

    /// The answer of the first manager that gives one.
    pub fn check(&self) -> anyhow::Result<Check> {
        let asked = ["m1", "m2", "m3"].map(|manager| {
            let said = self.shoal(manager, &["cluster", "upgrade", "--check", "--format", "json"])?;
            serde_json::from_str(&said.stdout).with_context(|| said.to_string())
        });
        let mut why = None;
        for answer in asked {
            match answer {
                Ok(check) => return Ok(check),
                Err(error) => why = Some(error),
            }
        }
        Err(why.context("no manager was asked")?)
    }

    /// Runs a command of the new version on a host.
    pub fn shoal(&self, host: &str, args: &[&str]) -> anyhow::Result<Output> {
        self.stage.lab.exec(host, [&[self.new.to_str().context("the path is text")?], args].concat())
    }

    pub fn restarted(&self) -> anyhow::Result<Vec<String>> {
        let now = processes(&self.stage)?;
        let differs = |(task, pid): &(&String, &u32)| now.get(*task) != Some(*pid);
        let mut restarted: Vec<String> = self.tasks.iter().filter(differs).map(|(task, _)| task.clone()).collect();
        if !restarted.is_empty() {
            // The managers know why.
            restarted.push(self.stage.shoal("m1", &[&["service", "ps", "--no-trunc"], &SERVICES[..]].concat())?);
        }
        Ok(restarted)
    }

    /// Stops the clients, and compares the answers that they got with what is there. The cluster goes on.
    pub fn report(self) -> anyhow::Result<(Stage, Report)> {
        let restarted = self.restarted()?;
        let history = self.load.stop()?;
        let (pages, failed) = self.requests.stop()?;
        let listed = self.stage.settled()?;
        let report = Report {
            writes: history.acknowledged.len(),
            unanswered: history.unanswered(),
            harm: history.harm(&listed),
            without_writes: history.longest_silence(self.begun, Instant::now()),
            pages,
            failed,
            restarted,
            took: self.begun.elapsed(),
        };
        Ok((self.stage, report))
    }
}

impl Report {
    pub fn is_clean(&self) -> bool {
        self.unanswered == 0 && self.harm.is_none() && self.failed.is_empty() && self.restarted.is_empty()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "The upgrade took {:.0} s.", self.took.as_secs_f32())?;
        let (writes, longest) = (self.writes, self.without_writes.as_secs_f32());
        writeln!(f, "Writes: {writes} acknowledged, {} lost, {} unanswered", self.harm.lost.len(), self.unanswered)?;
        writeln!(f, "Longest time without an acknowledged write: {longest:.1} s")?;
        let pages: Vec<String> = self.pages.iter().map(|(way, count)| format!("{count} by {way}")).collect();
        writeln!(f, "Requests: {} answered, {} failed", pages.join(", "), self.failed.len())?;
        write!(f, "Tasks that were restarted: {}", self.restarted.len())?;
        let harm = self.harm.lost.iter().chain(&self.harm.twice);
        harm.chain(&self.failed).chain(&self.restarted).try_for_each(|what| write!(f, "\n  {what}"))
    }
}

/// The highest feature level that a program knows.
fn level_of(program: &Path) -> anyhow::Result<Level> {
    let said = String::from_utf8(Command::new(program).arg("version").output()?.stdout)?;
    let level = said.split("feature level ").nth(1).and_then(|rest| rest.split([')', ',']).next()?.parse().ok());
    Ok(Level(level.unwrap_or_default()))
}

/// The first process of each task, by the task's id.
fn processes(stage: &Stage) -> anyhow::Result<BTreeMap<String, u32>> {
    eventually("all tasks run", READY_TIMEOUT, || {
        let mut found = BTreeMap::new();
        for service in SERVICES {
            for task in stage.tasks(service)? {
                found.insert(task.id.clone(), stage.process(&task)?);
            }
        }
        ensure!(found.len() == 5, "{found:?}");
        Ok(found)
    })
}

/// A process in a container that asks for pages.
#[derive(Debug)]
struct Requests {
    child: Child,
    reading: Option<JoinHandle<std::io::Result<String>>>,
}

impl Requests {
    fn start(stage: &Stage, timeout: Duration) -> anyhow::Result<Self> {
        let client = stage.tasks("client")?.into_iter().next().context("no client runs")?;
        let vip = stage.vip("web")?;
        let address = |host| stage.shoal("m1", &["node", "inspect", host, "--format", "{{.Status.Addr}}"]);
        let (far, near) = (address("m1")?, address("w1")?);
        let mut child = Command::new("nsenter")
            .args(["-t", &stage.process(&client)?.to_string(), "-n", "--", "perl", "-e", ASK])
            .args([vip.trim(), far.trim(), near.trim(), &timeout.as_secs().to_string()])
            .stdout(Stdio::piped())
            .spawn()?;
        let output = child.stdout.take().context("it has an output")?;
        let reading = thread::spawn(move || std::io::read_to_string(output));
        Ok(Self { child, reading: Some(reading) })
    }

    /// How many pages came by each way, and the failures.
    fn stop(mut self) -> anyhow::Result<(BTreeMap<String, usize>, Vec<String>)> {
        self.child.kill()?;
        let Some(Ok(said)) = self.reading.take().map(JoinHandle::join) else { bail!("the reader has panicked") };
        let (mut pages, mut failed) = (BTreeMap::new(), Vec::new());
        for line in said?.lines() {
            match line.contains(' ') {
                true => failed.push(line.to_owned()),
                false => *pages.entry(line.to_owned()).or_default() += 1,
            }
        }
        Ok((pages, failed))
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
