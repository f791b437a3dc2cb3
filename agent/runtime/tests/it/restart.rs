//! The daemon is killed, and its containers continue. The daemon is this test program, started again as a child.

#![allow(clippy::print_stdout, reason = "it prints what it has seen")]

use crate::common::{Host, output, supervisor, within};
use futures::StreamExt;
use shoal_runtime::{ContainerState, ExecConfig, Runtime, RuntimeConfig};
use std::{
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};
use tokio::io::AsyncWriteExt;

const DAEMON: &str = "SHOAL_TEST_DAEMON";

/// Not a test itself: the child runs this if an environment variable asks for it.
#[tokio::test]
async fn daemon() {
    let Ok(dir) = std::env::var(DAEMON) else {
        return;
    };
    let (dir, name) = dir.split_once(' ').unwrap();
    let config = RuntimeConfig {
        data_dir: PathBuf::from(dir).join("data"),
        run_dir: PathBuf::from(dir).join("run"),
        cgroup_parent: format!("/{name}"),
        supervisor: supervisor().into(),
    };
    let runtime = Runtime::open(config).await.unwrap();
    for (id, script) in [
        ("long", "trap 'echo bye; exit 5' TERM; echo hello; while true; do sleep 0.05; done"),
        ("short", "echo first; sleep 1; echo second; exit 42"),
        ("orphan", "sleep 1000"),
    ] {
        runtime.start(crate::common::container(name, id, script)).await.unwrap();
    }
    let mut talk = crate::common::container(name, "talk", "cat");
    talk.options.stdin = true;
    let (_, attached) = runtime.start_attached(talk).await.unwrap();
    let sleep = ExecConfig { args: ["sleep", "1000"].map(String::from).to_vec(), ..ExecConfig::default() };
    let added = runtime.exec("talk", sleep).await.unwrap();
    println!("STARTED");
    tokio::time::sleep(Duration::from_secs(60)).await;
    drop((attached, added));
}

fn daemon_of(host: &Host) -> Child {
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["restart::daemon", "--exact", "--nocapture"])
        .env(DAEMON, format!("{} {}", host.dir.path().display(), host.name))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.any(|l| l.unwrap().contains("STARTED")), "the daemon could not start its containers");
    child
}

/// Finds the supervisor of a container by its command line.
fn supervisor_pid(dir: &Path) -> i32 {
    let argument = dir.as_os_str().as_encoded_bytes();
    let is = |pid: &i32| {
        std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|c| c.split(|b| *b == 0).any(|a| a == argument))
    };
    let pids = std::fs::read_dir("/proc").unwrap().flatten();
    pids.filter_map(|e| e.file_name().to_str()?.parse().ok()).find(is).unwrap()
}

/// The heap, the stack and other memory without a file. The relocated tables of a debug build grow with all code.
fn allocated_kib(smaps: &str) -> u64 {
    let (mut has_file, mut kib) = (false, 0);
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["Anonymous:", size, _] if !has_file => kib += size.parse::<u64>().unwrap(),
            [range, _, _, _, inode, ..] if !range.ends_with(':') => has_file = inode != "0",
            _ => {}
        }
    }
    kib
}

#[tokio::test]
async fn containers_outlive_their_daemon_and_their_exit_codes_are_kept() {
    let host = Host::new();
    drop(host.open_with_busybox().await);
    let mut daemon = daemon_of(&host);
    daemon.kill().unwrap();
    daemon.wait().unwrap();

    // A host with a thousand containers has a thousand supervisors, so each must be small.
    let long = supervisor_pid(&host.config().data_dir.join("containers/long"));
    let maps = std::fs::read_to_string(format!("/proc/{long}/smaps")).unwrap();
    assert!((1..2048).contains(&allocated_kib(&maps)), "{maps}");

    // One container ends while there is no daemon. Another one loses its supervisor, which must never happen in
    // practice.
    let orphan = host.config().data_dir.join("containers/orphan");
    let pid = rustix::process::Pid::from_raw(supervisor_pid(&orphan)).unwrap();
    let supervisor = rustix::process::pidfd_open(pid, rustix::process::PidfdFlags::empty()).unwrap();
    rustix::process::pidfd_send_signal(&supervisor, rustix::process::Signal::KILL).unwrap();
    let deadline = Instant::now() + crate::common::TIMEOUT;
    while !host.config().data_dir.join("containers/short/exit.json").exists() {
        assert!(Instant::now() < deadline, "no exit status was written");
        std::thread::sleep(Duration::from_millis(20));
    }

    let runtime = host.open().await;
    let list = runtime.list();
    let state = |id: &str| list.iter().find(|c| c.id == id).unwrap().state.clone();
    assert!(matches!(state("long"), ContainerState::Running { .. }), "{list:?}");
    assert!(matches!(state("short"), ContainerState::Exited(e) if e.code == 42 && e.reason.is_none()), "{list:?}");
    assert!(matches!(state("orphan"), ContainerState::Exited(e) if e.code == 137 && e.reason.is_some()), "{list:?}");
    assert_eq!(output(&runtime, "short").await, ["first", "second"]);

    // The adopted container can be stopped like one that we have started.
    assert_eq!(within(runtime.stop("long", Duration::from_secs(15))).await.unwrap().code, 5);
    assert_eq!(output(&runtime, "long").await, ["hello", "bye"]);

    // The old client is gone, but the container continues and accepts the next client.
    let mut session = runtime.attach("talk").await.unwrap();
    session.stdin.write_all(b"hello\n").await.unwrap();
    assert_eq!(within(session.output.next()).await.unwrap().1, "hello\n");
    session.stdin.shutdown().await.unwrap();
    assert_eq!(within(session.exit).await.unwrap(), 0);
    for id in ["long", "short", "orphan", "talk"] {
        within(runtime.remove(id)).await.unwrap();
    }
    assert!(host.cgroups().iter().all(|c| { std::fs::read_dir(c).unwrap().flatten().all(|e| !e.path().is_dir()) }));
}

/// A runtime whose supervisors wait until the file exists, so that the test can act during a start.
async fn with_slow_supervisors(host: &Host) -> (Runtime, PathBuf) {
    let go = host.dir.path().join("go");
    let script = format!("while [ ! -e {} ]; do sleep 0.05; done\nexec \"$@\"", go.display());
    (host.open_with_script(&script).await, go)
}

#[tokio::test]
async fn the_next_daemon_follows_a_start_in_progress() {
    let host = Host::new();
    drop(host.open_with_busybox().await);
    let (first, go) = with_slow_supervisors(&host).await;
    let start = tokio::spawn({
        let (first, config) = (first.clone(), host.container("t1", "sleep 1000"));
        async move { first.start(config).await }
    });
    let record = host.config().data_dir.join("containers/t1/container.json");
    within(async {
        while !record.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;

    let second = host.open().await;
    assert_eq!(second.list()[0].state, ContainerState::Created);
    let mut changes = second.changes();
    std::fs::write(go, "").unwrap();
    within(changes.changed()).await.unwrap();
    assert!(matches!(second.list()[0].state, ContainerState::Running { .. }), "{:?}", second.list());
    start.await.unwrap().unwrap();
    within(second.remove("t1")).await.unwrap();
}

#[tokio::test]
async fn a_process_starts_also_if_the_daemon_stops_waiting_for_it() {
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    runtime.start(host.container("t1", "until [ -e /ran ]; do sleep 0.05; done")).await.unwrap();
    let (go, waits) = (host.dir.path().join("go"), host.dir.path().join("waits"));
    let script = format!(": >{}; until [ -e {} ]; do sleep 0.05; done; exec \"$@\"", waits.display(), go.display());
    let stopping = host.open_with_script(&script).await;
    let args = ["touch", "/ran"].map(String::from).to_vec();
    let has_supervisor = async {
        while !waits.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        _ = stopping.exec_detached("t1", ExecConfig { args, ..ExecConfig::default() }) => panic!("it has not waited"),
        () = within(has_supervisor) => {}
    }
    std::fs::write(go, "").unwrap();
    assert_eq!(within(runtime.wait("t1")).await.unwrap().code, 0);
    within(runtime.remove("t1")).await.unwrap();
}

#[tokio::test]
async fn during_a_restart_in_progress_the_next_daemon_reports_the_last_exit() {
    let host = Host::new();
    let zero = host.open_with_busybox().await;
    zero.start(host.container("t1", "exit 4")).await.unwrap();
    within(zero.wait("t1")).await.unwrap();
    drop(zero);
    let (first, go) = with_slow_supervisors(&host).await;
    let start = tokio::spawn({
        let (first, config) = (first.clone(), host.container("t1", "sleep 1000"));
        async move { first.start(config).await }
    });
    let record = host.config().data_dir.join("containers/t1/container.json");
    within(async {
        while !std::fs::read_to_string(&record).unwrap().contains("sleep 1000") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // The supervisor inherits its lock at once. This waits for its process to exist.
        tokio::time::sleep(Duration::from_millis(200)).await;
    })
    .await;

    let second = host.open().await;
    for runtime in [&first, &second] {
        assert!(matches!(&runtime.list()[0].state, ContainerState::Exited(e) if e.code == 4), "{:?}", runtime.list());
    }
    let mut changes = second.changes();
    std::fs::write(go, "").unwrap();
    within(changes.changed()).await.unwrap();
    assert!(matches!(second.list()[0].state, ContainerState::Running { .. }), "{:?}", second.list());
    start.await.unwrap().unwrap();
    within(second.remove("t1")).await.unwrap();
}

/// What systemd does to all processes that are left at the end of a shutdown.
#[tokio::test]
async fn a_supervisor_that_is_terminated_stops_its_container_in_order() {
    use rustix::process::{Pid, Signal, kill_process};
    let host = Host::new();
    let runtime = host.open_with_busybox().await;
    let idle = "grep SigBlk /proc/self/status; while true; do sleep 0.05; done";
    for (id, on_signal, grace_ms, code) in
        [("orderly", "sleep 0.2; echo flushed; exit 0", 60_000, 0), ("stubborn", "echo flushed", 1000, 137)]
    {
        let mut config = host.container(id, &format!("trap '{on_signal}' USR1; {idle}"));
        config.options.stop_signal = Some("USR1".into());
        config.spec.stop_grace = Duration::from_millis(grace_ms);
        runtime.start(config).await.unwrap();
        let follow = shoal_runtime::LogOptions { follow: true, ..Default::default() };
        within(runtime.logs(id, follow).unwrap().next()).await.unwrap().unwrap();

        let supervisor = Pid::from_raw(supervisor_pid(&host.config().data_dir.join("containers").join(id))).unwrap();
        [Signal::TERM, Signal::HUP].into_iter().try_for_each(|signal| kill_process(supervisor, signal)).unwrap();
        let exit = within(runtime.wait(id)).await.unwrap();
        assert_eq!((exit.code, exit.is_by_shutdown()), (code, true), "{id}");
        assert_eq!(output(&runtime, id).await, ["SigBlk:\t0000000000000000", "flushed"], "{id}");
    }
}
