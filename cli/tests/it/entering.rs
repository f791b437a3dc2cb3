//! `init` and `join` that are killed halfway: repeating the command must create one node in one cluster. Runs real
//! daemons, each in its own network namespace. Needs root and `ip`.

use nix::{
    fcntl::{Flock, FlockArg},
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::Value;
use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::{Duration, Instant},
};

const TIMEOUT: Duration = Duration::from_secs(40);
/// Time between two checks.
const PAUSE: Duration = Duration::from_millis(2);
/// Longer than writing a file takes.
const STUCK: Duration = Duration::from_millis(50);

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < TIMEOUT, "timed out waiting for: {what}");
        thread::sleep(PAUSE);
    }
}

fn run(program: &str, args: &[&str]) {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// A machine with a daemon.
struct Host {
    dir: tempfile::TempDir,
    netns: String,
    daemon: Option<Child>,
}

impl Host {
    fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let netns = format!("shen{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        run("ip", &["netns", "add", &netns]);
        let host = Self { dir: tempfile::tempdir().unwrap(), netns, daemon: None };
        run("ip", &["-n", &host.netns, "link", "set", "lo", "up"]);
        host
    }

    /// Two hosts with a cable between them: 192.0.2.1 and 192.0.2.2.
    fn pair() -> [Self; 2] {
        let hosts = [Self::new(), Self::new()];
        let [a, b] = [&hosts[0].netns, &hosts[1].netns].map(String::as_str);
        run("ip", &["-n", a, "link", "add", "wire0", "type", "veth", "peer", "name", "wire0", "netns", b]);
        for (netns, address) in [(a, "192.0.2.1/24"), (b, "192.0.2.2/24")] {
            run("ip", &["-n", netns, "addr", "add", address, "dev", "wire0"]);
            run("ip", &["-n", netns, "link", "set", "wire0", "up"]);
        }
        hosts
    }

    fn data(&self, file: &str) -> PathBuf {
        self.dir.path().join("data").join(file)
    }

    fn shoal(&self, args: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.netns, env!("CARGO_BIN_EXE_shoal"), "--socket"]);
        command.arg(self.dir.path().join("shoal.sock")).args(args);
        command
    }

    fn start(&mut self) {
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).unwrap();
        let (data, run) = (self.data(""), self.dir.path().join("run"));
        let daemon = self
            .shoal(&["daemon", "--config", "/dev/null", "--cgroup-parent", &format!("/{}", self.netns)])
            .args([Path::new("--data-dir"), &data, Path::new("--run-dir"), &run])
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn();
        self.daemon = Some(daemon.unwrap());
        eventually("the daemon answers", || self.ask(&["info"]).status.success());
    }

    fn kill(&mut self) {
        let mut daemon = self.daemon.take().unwrap();
        daemon.kill().unwrap();
        daemon.wait().unwrap();
    }

    fn ask(&self, args: &[&str]) -> Output {
        self.shoal(args).output().unwrap()
    }

    fn said(&self, args: &[&str]) -> String {
        let Output { status, stdout, stderr } = self.ask(args);
        assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
        String::from_utf8(stdout).unwrap()
    }

    /// Runs a command, and kills the daemon just before it writes `file`.
    fn kill_before(&mut self, file: &str, verb: &[&str]) {
        // The daemon blocks when it opens this FIFO for writing, because nobody reads it.
        let gate = self.data(&format!("{file}.new"));
        run("mkfifo", &[gate.to_str().unwrap()]);
        let mut asked = self.shoal(verb).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        // The daemon locks the directory while it writes a durable file. A lock held for longer than that means that it
        // blocks.
        let is_written = || Flock::lock(File::open(self.data("")).unwrap(), FlockArg::LockExclusiveNonblock).is_err();
        eventually("the daemon waits", || {
            (0..4).all(|_| {
                thread::sleep(STUCK);
                is_written()
            })
        });
        self.kill();
        assert!(!asked.wait().unwrap().success());
        assert!(!self.data(file).exists(), "{file} was written");
        fs::remove_file(gate).unwrap();
        self.start();
    }

    /// The status of each node, as this manager reports it.
    fn nodes(&self) -> Vec<String> {
        let nodes = self.said(&["node", "ls", "--format", "json"]);
        let nodes = serde_json::Deserializer::from_str(&nodes).into_iter::<Value>().map(Result::unwrap);
        let nodes = nodes.flat_map(|value| if let Value::Array(all) = value { all } else { vec![value] });
        let mut nodes: Vec<String> = nodes.map(|node| node["Status"].as_str().unwrap().to_owned()).collect();
        nodes.sort();
        nodes
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}\n{}", self.netns, lines[lines.len().saturating_sub(30)..].join("\n"));
        }
        if let Some(mut daemon) = self.daemon.take() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
        // The resolver keeps running after the daemon has ended.
        let run = self.dir.path().join("run");
        for process in fs::read_dir("/proc").unwrap().flatten() {
            let line = fs::read(process.path().join("cmdline")).unwrap_or_default();
            let is_ours = line.split(|b| *b == 0).nth(2) == Some(run.as_os_str().as_encoded_bytes());
            if let Some(pid) = process.file_name().to_str().and_then(|pid| pid.parse().ok()).filter(|_| is_ours) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        let _ = nix::mount::umount2(&run.join("netns"), nix::mount::MntFlags::MNT_DETACH);
        let _ = Command::new("ip").args(["netns", "del", &self.netns]).status();
    }
}

const INIT: [&str; 3] = ["init", "--advertise-addr", "192.0.2.1"];

#[test]
fn an_init_that_is_killed_and_repeated_creates_one_cluster() {
    let [mut host, _other] = Host::pair();
    host.start();
    for file in ["cluster.json", "identity"] {
        host.kill_before(file, &INIT);
        host.said(&INIT);
        eventually("there is one node", || host.nodes() == ["Ready"]);
        host.said(&["leave", "--force"]);
    }
    // Now kill only the client, as soon as the daemon has started: the daemon completes the init.
    let mut asked = host.shoal(&INIT).stdout(Stdio::null()).spawn().unwrap();
    eventually("it has begun", || host.data("cluster.json").exists());
    asked.kill().unwrap();
    assert!(!asked.wait().unwrap().success(), "it was answered before it was killed");
    eventually("there is a cluster", || host.ask(&["node", "ls"]).status.success());
    eventually("there is one node", || host.nodes() == ["Ready"]);
}

#[test]
fn a_join_that_is_killed_and_repeated_creates_one_node() {
    let [mut manager, mut host] = Host::pair();
    manager.start();
    host.start();
    manager.said(&INIT);
    let token = manager.said(&["join-token", "-q", "worker"]);
    let join = ["join", "--token", token.trim(), "--advertise-addr", "192.0.2.2", "192.0.2.1:2377"];
    let mut left = 0;
    let mut key = Vec::new();
    let is_one_more = |left: usize| {
        let expected: Vec<_> = std::iter::repeat_n("Down", left).chain(["Ready"; 2]).collect();
        eventually("the host is one node", || manager.nodes() == expected);
    };
    for file in ["joining.json", "cluster.json", "identity"] {
        host.kill_before(file, &join);
        key = fs::read(host.data("joining.json")).unwrap_or_default();
        host.said(&join);
        is_one_more(left);
        host.said(&["leave"]);
        left += 1;
    }

    // As if the daemon had been killed right after it stored the identity.
    host.said(&join);
    is_one_more(left);
    host.kill();
    fs::write(host.data("joining.json"), key).unwrap();
    let cluster = fs::read_to_string(host.data("cluster.json")).unwrap();
    fs::write(host.data("cluster.json"), cluster.replace("Member", "Entering")).unwrap();
    host.start();
    is_one_more(left);
    // A host that has lost its identity is still in its cluster.
    host.kill();
    fs::rename(host.data("identity"), host.data("away")).unwrap();
    host.start();
    assert!(host.said(&["info"]).contains("E-IDENTITY-MISSING"));
    host.kill();
    fs::rename(host.data("away"), host.data("identity")).unwrap();
    host.start();
    is_one_more(left);
    // A host that left joins as a new node, because the old key was deleted.
    assert!(!host.data("joining.json").exists());
    host.said(&["leave"]);
    host.said(&join);
    is_one_more(left + 1);
}
