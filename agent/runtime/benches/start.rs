//! How long it takes to start a container, beside two bare OCI runtimes with the same specification: libcontainer as a
//! library, and `runc` if it is installed. They have no seccomp filter, overlay, log or supervisor, and sync no file.
//!
//! It also prints the floor for the CPU time of a task's start, which the row `replicas` of `tests/bench` measures.
//!
//! `cargo build --release -p shoal && cargo bench -p shoal-runtime` as root.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "in a bench a panic is the report")]

#[path = "../tests/it/common/mod.rs"]
mod common;

use common::Host;
use libcontainer::{container::builder::ContainerBuilder, syscall::syscall::SyscallType};
use nix::sys::{
    resource::{UsageWho, getrusage},
    time::TimeValLike as _,
};
use serde_json::Value;
use shoal_runtime::{Runtime, RuntimeConfig};
use std::{
    env,
    io::{BufRead as _, BufReader},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

const ROUNDS: usize = 100;

fn main() {
    let args: Vec<String> = env::args().collect();
    if let [_, verb, dir] = args.as_slice()
        && verb == "floor"
    {
        return libcontainer(Path::new(dir));
    }
    let host = Host::new();
    let tokio = tokio::runtime::Runtime::new().unwrap();
    let supervisor =
        env::current_exe().unwrap().ancestors().map(|dir| dir.join("shoal")).find(|it| it.is_file()).unwrap();
    let runtime =
        tokio.block_on(Runtime::open(RuntimeConfig { supervisor: supervisor.into(), ..host.config() })).unwrap();
    tokio.block_on(runtime.images().import(std::io::Cursor::new(common::busybox()), "busybox", Vec::new())).unwrap();
    let bundle = tokio.block_on(bundle(&runtime, &host));
    let has_runc = Command::new("runc").arg("--version").output().is_ok();
    let [mut own, mut library, mut program, mut other] = [const { Vec::new() }; 4];
    let mut library_cpu = Duration::ZERO;
    for n in 0..ROUNDS {
        own.push(tokio.block_on(shoal(&runtime, &host, &format!("s{n}"))));
        let (inside, whole, cpu) = floor(&bundle);
        library_cpu += cpu;
        library.push(inside);
        program.push(whole);
        other.extend(has_runc.then(|| runc(&bundle)));
    }
    println!("until the container runs, ms; in turns     median      p95   Shoal / this");
    let own = row("Shoal", own, None);
    row("libcontainer, the calls alone", library, Some(own));
    row("libcontainer, with its own process", program, Some(own));
    if has_runc {
        row("runc run --detach", other, Some(own));
    }
    let [library, network] = [library_cpu, network_cpu()].map(|cpu| cpu.as_secs_f64() * 1e3 / ROUNDS as f64);
    println!("floor of CPU, ms: libcontainer {library:.1}, a network namespace with a veth pair {network:.1}");
}

/// The CPU time of this process, or of its children that have ended.
fn cpu(who: UsageWho) -> Duration {
    let usage = getrusage(who).unwrap();
    Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().cast_unsigned())
}

/// The CPU time in which one process creates a namespace with a veth pair for each round. All end with that process.
fn network_cpu() -> Duration {
    let commands =
        (0..ROUNDS).map(|n| format!("netns add n{n}\nlink add v{n} up type veth peer name eth0 netns n{n}\n"));
    let before = cpu(UsageWho::RUSAGE_CHILDREN);
    let script = r#"mount -t tmpfs tmpfs /run && printf %s "$0" | ip -batch -"#;
    let status =
        Command::new("unshare").args(["--net", "--mount", "sh", "-c", script, &commands.collect::<String>()]).status();
    assert!(status.unwrap().success());
    cpu(UsageWho::RUSAGE_CHILDREN) - before
}

async fn shoal(runtime: &Runtime, host: &Host, id: &str) -> Duration {
    let begin = Instant::now();
    runtime.start(host.container(id, "true")).await.unwrap();
    let started = begin.elapsed();
    runtime.wait(id).await.unwrap();
    runtime.remove(id).await.unwrap();
    started
}

/// The specification of one of our containers, on a plain directory.
async fn bundle(runtime: &Runtime, host: &Host) -> PathBuf {
    runtime.start(host.container("spec", "true")).await.unwrap();
    runtime.wait("spec").await.unwrap();
    let bundle = host.dir.path().join("floor");
    let ours = host.config().data_dir.join("containers/spec");
    std::fs::create_dir_all(bundle.join("rootfs")).unwrap();
    for name in ["hosts", "hostname", "resolv.conf"] {
        std::fs::copy(ours.join(name), bundle.join(name)).unwrap();
    }
    let spec = std::fs::read_to_string(ours.join("config.json")).unwrap();
    let spec = spec
        .replace(ours.to_str().unwrap(), bundle.to_str().unwrap())
        .replace(&format!("{}/spec", host.name), &format!("{}/floor", host.name));
    let mut spec: Value = serde_json::from_str(&spec).unwrap();
    let record: Value = serde_json::from_slice(&std::fs::read(ours.join("container.json")).unwrap()).unwrap();
    // The supervisor passes an open file instead of this path.
    let namespaces = spec["linux"]["namespaces"].as_array_mut().unwrap();
    namespaces.iter_mut().find(|one| one["type"] == "network").unwrap()["path"] = record["netns"].clone();
    // The supervisor sets the container's variables only at execve.
    spec["process"]["env"] = serde_json::json!(["PATH=/bin"]);
    std::fs::write(bundle.join("config.json"), spec.to_string()).unwrap();
    #[allow(clippy::disallowed_methods, reason = "the benchmark built this archive")]
    tar::Archive::new(std::io::Cursor::new(common::busybox())).unpack(bundle.join("rootfs")).unwrap();
    bundle
}

/// The time of libcontainer's calls, the time from the start of their process until they have returned, and the CPU time
/// until the container's program has ended.
fn floor(bundle: &Path) -> (Duration, Duration, Duration) {
    let begin = Instant::now();
    let mut child =
        Command::new(env::current_exe().unwrap()).arg("floor").arg(bundle).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut seconds = || Duration::from_secs_f64(lines.next().unwrap().unwrap().parse().unwrap());
    let (inside, whole, cpu) = (seconds(), begin.elapsed(), seconds());
    assert!(child.wait().unwrap().success());
    (inside, whole, cpu)
}

/// Prints how many seconds the start took, and then its CPU seconds. Must run in a process with one thread, because
/// libcontainer forks.
fn libcontainer(bundle: &Path) {
    let begin = Instant::now();
    let builder = ContainerBuilder::new("floor".to_owned(), SyscallType::default()).with_root_path(bundle.join("oci"));
    let (mut container, _) = builder.unwrap().as_init(bundle).with_systemd(false).with_detach(true).build().unwrap();
    let pid = container.pid().unwrap().as_raw();
    container.start().unwrap();
    println!("{}", begin.elapsed().as_secs_f64());
    nix::sys::wait::waitpid(nix::unistd::Pid::from_raw(pid), None).unwrap();
    println!("{}", (cpu(UsageWho::RUSAGE_SELF) + cpu(UsageWho::RUSAGE_CHILDREN)).as_secs_f64());
    container.delete(true).unwrap();
}

fn runc(bundle: &Path) -> Duration {
    let runc = |args: &[&str]| {
        let status = Command::new("runc").current_dir(bundle).args(["--root", "runc"]).args(args).status();
        assert!(status.unwrap().success());
    };
    let begin = Instant::now();
    runc(&["run", "--detach", "floor"]);
    let started = begin.elapsed();
    runc(&["delete", "--force", "floor"]);
    started
}

/// Returns the median.
fn row(name: &str, mut times: Vec<Duration>, own: Option<f64>) -> f64 {
    times.sort();
    let [median, p95] = [50, 95].map(|percent| times[times.len() * percent / 100].as_secs_f64() * 1e3);
    println!("{name:<40} {median:>8.2} {p95:>8.2} {:>14.2}", own.unwrap_or(median) / median);
    median
}
