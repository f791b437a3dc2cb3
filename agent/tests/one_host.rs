//! One agent with the real kernel, real containers and real TLS. The test plays the managers. Needs root, `ip`,
//! `nsenter`, `dig`, `nft` and a static busybox.

#![allow(clippy::unwrap_used, reason = "in tests a panic is the report")]

mod fixture;

use fixture::{
    Machine, eventually,
    managers::{Authority, Record},
    told::{self, ELSEWHERE, NETWORK},
};
use shoal_common::{
    WorkloadId,
    assignment::{Assignment, TaskAssignment},
    task::{DesiredState, TaskState},
};
use shoal_plan::Ns;
use std::{sync::Arc, time::Duration};

const SANDBOX: Ns = Ns::Sandbox(NETWORK);

fn task(assignment: &mut Assignment, id: u64) -> &mut TaskAssignment {
    Arc::make_mut(assignment.tasks.get_mut(&WorkloadId(id)).unwrap())
}

fn running(generation: u64, tasks: &[u64], script: &str) -> Assignment {
    let mut assignment = told::assignment(generation, tasks);
    for task in assignment.tasks.values_mut().map(Arc::make_mut) {
        Arc::make_mut(&mut task.container).args = ["sh", "-c", script].map(String::from).to_vec();
        Arc::make_mut(&mut task.container).stop_grace = Duration::from_millis(200);
    }
    // The fixture's manager does not exist. Without it, the agent uses the managers that it was started with.
    assignment.node.as_mut().unwrap().managers.clear();
    assignment
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_is_wired_and_named_before_it_starts_repaired_while_it_runs_and_gone_after_its_end() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    // The first thing that the container does needs the link, the address and the resolver.
    let script = "ip -4 addr show eth0; nslookup web.2 && echo found; cat /etc/hosts; exec sleep 1000";
    let record = Record::new(running(5, &[1, 2], script));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    let took = eventually("both run", || [1, 2].iter().all(|t| record.last(*t) == Some(TaskState::Running))).await;
    eprintln!("running after {took:?}");
    assert_eq!(daemon.names(1, "web.2"), "10.0.1.12\n");

    // The task counts as running before its program has written all of this.
    let deadline = tokio::time::Instant::now() + fixture::TIMEOUT;
    loop {
        let lines = daemon.host.runtime().logs("task-1", shoal_runtime::LogOptions::default()).unwrap();
        let said: Vec<String> =
            futures::StreamExt::collect::<Vec<_>>(lines).await.into_iter().map(|l| l.unwrap().text).collect();
        let said = said.join("\n");
        let missing =
            ["10.0.1.11/24", "10.0.1.12", "found", "10.0.1.11\tweb-1"].into_iter().find(|p| !said.contains(p));
        let Some(missing) = missing else { break };
        assert!(tokio::time::Instant::now() < deadline, "{missing:?} in {said}");
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert!(daemon.inside(Ns::Task(WorkloadId(1)), "ping -c1 -W1 10.0.1.12").status.success());
    eventually("converged", || daemon.agent.status().converged_generation == record.generation()).await;

    // Something else deletes the link.
    let before = fixture::inode(&daemon.host.kernel().netns_path(Ns::Task(WorkloadId(1))));
    assert!(daemon.inside(SANDBOX, "ip link del t1").status.success());
    let took = eventually("the link is repaired", || {
        daemon
            .inside(
                Ns::Task(WorkloadId(1)),
                "ip -4 addr show eth0 | grep -q 10.0.1.11/24 && ip route | grep -q default",
            )
            .status
            .success()
    });
    let took = took.await;
    eprintln!("repaired after {took:?}");
    assert!(daemon.inside(Ns::Task(WorkloadId(1)), "ping -c1 -W1 10.0.1.12").status.success());
    assert_eq!(before, fixture::inode(&daemon.host.kernel().netns_path(Ns::Task(WorkloadId(1)))));

    // One task is stopped. That must not affect the other.
    record.change(|a| task(a, 1).desired = DesiredState::Shutdown);
    eventually("the end is reported", || record.last(1) == Some(TaskState::Shutdown)).await;
    eventually("nothing is left of it", || {
        !daemon.has(Ns::Task(WorkloadId(1))) && daemon.host.runtime().status("task-1").is_err()
    })
    .await;
    assert!(daemon.runs(2) && daemon.has(SANDBOX));
    assert_eq!(daemon.names(2, "web.1"), "");

    record.change(|a| task(a, 2).desired = DesiredState::Shutdown);
    eventually("the network is gone from the host", || !daemon.has(SANDBOX) && !daemon.has(Ns::Task(WorkloadId(2))))
        .await;
    eventually("the host's links and tables are gone", || {
        let links = String::from_utf8(daemon.inside(Ns::Host, "ip -o link; nft list tables").stdout).unwrap();
        !links.contains("shx") && !links.contains("shoal")
    })
    .await;
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn links_follow_the_underlays_mtu_and_the_managers_learn_of_it() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    let carries = |mtu: u32| {
        daemon.inside(Ns::Task(WorkloadId(1)), &format!("ip link show eth0 | grep -q 'mtu {mtu} '")).status.success()
    };
    assert!(carries(1450) && record.underlay_mtu() == 1500);
    for (underlay, inside) in [(1400, 1350), (1500, 1450)] {
        assert!(daemon.inside(Ns::Host, &format!("ip link set wire0 mtu {underlay}")).status.success());
        eventually("the links follow", || carries(inside)).await;
        eventually("the managers know the MTU", || record.underlay_mtu() == underlay).await;
    }
    // All hosts of a network use the smallest MTU among them.
    record.change(|a| a.networks.values_mut().for_each(|n| n.underlay = Some(1400.try_into().unwrap())));
    eventually("the links follow another host", || carries(1350)).await;
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_daemon_works_without_managers_and_later_reports_what_ended_meanwhile() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    record.change(|a| {
        told::add(a, running(0, &[2], "while [ ! -e /stop ]; do sleep 0.05; done; exit 7"));
    });
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("both run", || [1, 2].iter().all(|t| record.last(*t) == Some(TaskState::Running))).await;
    eventually("the agent has the latest assignment", || daemon.agent.status().generation == record.generation()).await;
    let held = daemon.agent.status().generation;
    let addr = manager.addr;
    manager.kill();
    let pid = |daemon: &fixture::Daemon| match daemon.host.runtime().status("task-1").unwrap().state {
        shoal_runtime::ContainerState::Running { pid, .. } => pid,
        other => panic!("{other:?}"),
    };
    let before = pid(&daemon);
    let root = format!(
        "/proc/{}/root/stop",
        match daemon.host.runtime().status("task-2").unwrap().state {
            shoal_runtime::ContainerState::Running { pid, .. } => pid,
            other => panic!("{other:?}"),
        }
    );
    daemon.stop().await;
    std::fs::write(root, "").unwrap();

    let daemon = machine.daemon(addr).await;
    assert_eq!(daemon.agent.status().generation, held);
    assert_eq!(pid(&daemon), before);
    assert_eq!(daemon.names(1, "web.1"), "10.0.1.11\n");
    assert!(!daemon.agent.status().connected);

    let manager = record.serve_at(ca.credentials(ELSEWHERE), addr).await;
    eventually("the end is reported", || record.last(2) == Some(TaskState::Failed)).await;
    let report = record.history(2).pop().unwrap();
    assert_eq!((report.exit_code, report.message.as_str()), (Some(7), "exit code 7"));
    assert_eq!(pid(&daemon), before);
    assert_eq!(record.last(1), Some(TaskState::Running));

    // The managers have replaced the task on another host meanwhile. So this one ends, and nothing else does.
    manager.kill();
    daemon.stop().await;
    record.change(|a| {
        a.tasks.clear();
        a.endpoints.clear();
    });
    let daemon = machine.daemon(addr).await;
    assert!(daemon.runs(1));
    let _manager = record.serve_at(ca.credentials(ELSEWHERE), addr).await;
    // The container of the other task may stay for its log, because it ended by itself.
    let is_left = || daemon.host.runtime().status("task-1").is_ok() || daemon.has(Ns::Task(WorkloadId(1)));
    eventually("it is gone", || !is_left()).await;
    daemon.stop().await;
}

/// The damage imitates a disk that flips bits, loses writes or fails reads.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_with_damaged_files_leaves_containers_alone_and_goes_on_once_a_manager_answers() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    eventually("the agent has the latest assignment", || daemon.agent.status().generation == record.generation()).await;
    let (held, addr) = (daemon.agent.status().generation, manager.addr);
    let runs = daemon.host.runtime().status("task-1").unwrap().state;
    let kernel = |daemon: &fixture::Daemon| {
        // The output has the links' numbers. A link that was created again would have another one.
        let said = |ns| daemon.inside(ns, "ip -o -4 addr; ip route; nft -s list ruleset").stdout;
        [Ns::Host, SANDBOX, Ns::Task(WorkloadId(1))].map(|ns| String::from_utf8(said(ns)).unwrap())
    };
    let before = kernel(&daemon);
    manager.kill();
    daemon.stop().await;
    let data = machine.dir.path().join("data");
    // A thread of sled may still hold the lock of the dropped store.
    std::fs::File::open(data.join("memory/db")).unwrap().lock().unwrap();
    let rows = sled::open(data.join("memory")).unwrap();
    rows.insert(b"nonsense", b"nonsense").unwrap();
    rows.flush().unwrap();
    drop(rows);
    let container = data.join("containers/task-1/container.json");
    std::fs::rename(&container, data.join("away")).unwrap();
    // Reading it fails with EIO, because nothing is mapped at the first address of a process.
    std::os::unix::fs::symlink("/proc/self/mem", &container).unwrap();

    let daemon = machine.daemon(addr).await;
    let status = daemon.agent.status();
    assert_eq!((status.generation, status.connected), (held, false));
    let problem = status.memory.unwrap();
    assert!(problem.contains("memory.unreadable-"), "{problem}");
    let (streams, told) = (record.streams(), record.history(1).len());
    let silent = tokio::net::TcpListener::bind(addr).await.unwrap();
    for _ in 0..4 {
        drop(silent.accept().await.unwrap());
    }
    drop(silent);
    assert_eq!(kernel(&daemon), before);
    assert_eq!(daemon.host.runtime().status("task-1").unwrap().state, runs);

    let _manager = record.serve_at(ca.credentials(ELSEWHERE), addr).await;
    record.change(|a| told::add(a, running(0, &[2], "exec sleep 1000")));
    eventually("the agent goes on", || record.streams() > streams && record.last(2) == Some(TaskState::Running)).await;
    std::fs::rename(data.join("away"), &container).unwrap();
    eventually("the record is read", || daemon.host.runtime().unread("task-1").is_none()).await;
    assert_eq!(daemon.host.runtime().status("task-1").unwrap().state, runs);
    assert_eq!(record.history(1).len(), told, "nothing was reported");
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_are_answered_while_no_daemon_runs_and_after_the_resolver_was_killed() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1, 2], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("both run", || [1, 2].iter().all(|t| record.last(*t) == Some(TaskState::Running))).await;
    eventually("a name resolves", || daemon.names(1, "web.2") == "10.0.1.12\n").await;

    // The resolver is a separate process, which runs on without the daemon.
    daemon.stop().await;
    let names = |task, name| machine.names(task, name);
    assert_eq!((names(1, "web.2").as_str(), names(2, "web.1").as_str()), ("10.0.1.12\n", "10.0.1.11\n"));
    let daemon = machine.daemon(manager.addr).await;
    let resolver = machine.resolver();
    nix::sys::signal::kill(resolver, nix::sys::signal::Signal::SIGKILL).unwrap();
    eventually("a new resolver answers", || daemon.names(1, "web.2") == "10.0.1.12\n").await;
    assert_ne!(machine.resolver(), resolver);

    // A container that has ended is not served any more.
    record.change(|a| {
        a.tasks.clear();
        a.endpoints.clear();
    });
    eventually("both are gone", || daemon.host.runtime().list().is_empty() && !daemon.has(Ns::Task(WorkloadId(1))))
        .await;
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_resolver_is_replaced_and_delays_no_wiring() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    let resolver = machine.resolver();
    nix::sys::signal::kill(resolver, nix::sys::signal::Signal::SIGSTOP).unwrap();
    record.change(|a| told::add(a, running(0, &[2], "exec sleep 1000")));
    let is_wired = || {
        let ns = Ns::Task(WorkloadId(2));
        daemon.has(ns) && daemon.inside(ns, "ip -4 addr show eth0 | grep -q 10.0.1.12/24").status.success()
    };
    eventually("the second one is wired", is_wired).await;
    assert_eq!(machine.find_resolver(), Some(resolver), "the resolver was replaced before this test looked");
    let took = eventually("the second one runs", || record.last(2) == Some(TaskState::Running)).await;
    eprintln!("replaced after {took:?}");
    assert_ne!(machine.resolver(), resolver);
    eventually("names resolve for both", || {
        daemon.names(1, "web.2") == "10.0.1.12\n" && daemon.names(2, "web.1") == "10.0.1.11\n"
    })
    .await;
    daemon.stop().await;
}

/// Answers like a resolver of version 0.1.0. It obeys `Quit` only if its second argument is `quits`.
const YESTERDAYS: &str = r#"
    use Socket;
    socket(S, AF_UNIX, SOCK_STREAM, 0); bind(S, sockaddr_un($ARGV[0])); listen(S, 8);
    my $hello = pack("H*", "81a5") . "Hello" . pack("H*", "82a7") . "version" . pack("H*", "a5") . "0.1.0"
        . pack("H*", "a7") . "serving" . pack("H*", "90");
    while (accept(C, S)) {
        while ((sysread(C, my $length, 4) // 0) == 4) {
            sysread(C, my $asked, unpack("N", $length));
            exit if $asked =~ /Quit/ and $ARGV[1] eq "quits";
            syswrite(C, pack("N", length $hello) . $hello);
        }
    }"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resolver_of_another_build_is_replaced_whether_it_quits_or_not() {
    let ca = Authority::new();
    for how in ["quits", "stays"] {
        let machine = Machine::new(&ca);
        let run = machine.dir.path().join("run");
        std::fs::create_dir(&run).unwrap();
        let socket = run.join("resolver.sock");
        let mut yesterdays =
            std::process::Command::new("perl").args(["-e", YESTERDAYS]).arg(&socket).arg(how).spawn().unwrap();
        eventually("it listens", || std::os::unix::net::UnixStream::connect(&socket).is_ok()).await;
        let record = Record::new(running(5, &[1], "exec sleep 1000"));
        let manager = record.serve(ca.credentials(ELSEWHERE)).await;
        let daemon = machine.daemon(manager.addr).await;
        eventually("a task runs", || record.last(1) == Some(TaskState::Running)).await;
        assert_eq!(daemon.names(1, "web.1"), "10.0.1.11\n");
        let ended = yesterdays.try_wait().unwrap().expect("it has ended");
        assert_eq!(ended.success(), how == "quits", "{ended}");
        daemon.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_run_directory_is_for_root_only() {
    use std::os::unix::fs::MetadataExt as _;

    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    let run = machine.dir.path().join("run");
    for path in [run.clone(), run.join("attach"), run.join("resolver.sock")] {
        let mode = std::fs::metadata(&path).unwrap().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
    }
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_task_that_cannot_run_is_reported_with_its_reason() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let mut assignment = running(5, &[1, 2], "exit 0");
    Arc::make_mut(&mut task(&mut assignment, 1).container).image = "127.0.0.1:1/nowhere:1".to_owned();
    Arc::make_mut(&mut task(&mut assignment, 2).container).args = vec!["/bin/nothing".to_owned()];
    let record = Record::new(assignment);
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("the first is rejected", || record.last(1) == Some(TaskState::Rejected)).await;
    eventually("the second has failed", || record.last(2) == Some(TaskState::Failed)).await;
    let why = |task| record.history(task).pop().unwrap().message;
    assert!(why(1).contains("127.0.0.1:1/nowhere"), "{}", why(1));
    assert!(why(2).contains("/bin/nothing"), "{}", why(2));
    eventually("nothing is left", || !daemon.has(SANDBOX) && daemon.host.runtime().list().is_empty()).await;
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_task_reports_what_it_waits_for() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    // A registry that takes connections and never answers.
    let registry = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let image = format!("{}/slow:1", registry.local_addr().unwrap());
    let mut assignment = running(5, &[1], "exec sleep 1000");
    Arc::make_mut(&mut task(&mut assignment, 1).container).image.clone_from(&image);
    let record = Record::new(assignment);
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it is being prepared", || record.last(1) == Some(TaskState::Preparing)).await;
    eventually("it reports what it waits for", || record.explained(1).contains(&image)).await;
    assert_eq!(record.last(1), Some(TaskState::Preparing));
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_host_ends_the_containers_of_its_cluster() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    let beats = record.heartbeats();
    eventually("heartbeats arrive", || record.heartbeats() > beats + 2).await;

    // A refusal for another reason, or about another node, must not end anything.
    let addr = manager.addr;
    record.deny_as(0);
    manager.kill();
    let _manager = record.serve_at(ca.credentials(ELSEWHERE), addr).await;
    for other in [0, 7] {
        record.deny_as(other);
        let refusals = record.refusals();
        eventually("it was refused several times", || record.refusals() > refusals + 3).await;
        assert!(!daemon.agent.status().removed && daemon.host.runtime().list().len() == 1);
    }
    record.deny_as(1);
    eventually("the agent knows that its host was removed", || daemon.agent.status().removed).await;
    eventually("nothing is left", || !daemon.has(SANDBOX) && daemon.host.runtime().list().is_empty()).await;
    daemon.stop().await;
    // The stored assignment is empty too.
    let daemon = machine.daemon(addr).await;
    eventually("the agent learns again that its host was removed", || daemon.agent.status().removed).await;
    assert!(!daemon.has(SANDBOX) && daemon.host.runtime().list().is_empty());
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_that_leaves_is_empty_afterwards() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1, 2], "exec sleep 1000"));
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("both run", || [1, 2].iter().all(|t| record.last(*t) == Some(TaskState::Running))).await;
    let host = daemon.host.clone();
    daemon.stop().await;
    assert_eq!(host.runtime().list().len(), 2);
    host.runtime().kill("task-1", 9).await.unwrap();
    host.runtime().kill("task-2", 9).await.unwrap();
    host.clear().await.unwrap();
    assert!(host.runtime().list().is_empty());
    assert_eq!(host.kernel().namespaces().unwrap(), [Ns::Host].into());
    let daemon = machine.daemon("127.0.0.1:1".parse().unwrap()).await;
    assert_eq!(daemon.agent.status().generation.0, 0);
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_its_manager_dies_a_host_goes_to_the_next_one_well_within_the_node_timeout() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1], "exec sleep 1000"));
    let others = [ELSEWHERE, fixture::node(3)];
    let mut managers = Vec::new();
    for node in others {
        managers.push((node, record.serve(ca.credentials(node)).await));
    }
    let told = managers.iter().map(|(node, m)| (*node, m.addr)).collect();
    record.change(|a| a.node.as_mut().unwrap().managers = told);
    let daemon = machine.daemon(managers[0].1.addr).await;
    eventually("it runs", || record.last(1) == Some(TaskState::Running)).await;
    assert_eq!(record.streams(), 1);

    // The manager that the agent was started with, and is connected to.
    managers.remove(0).1.kill();
    eventually("the agent has another manager", || record.streams() == 2 && daemon.agent.status().connected).await;
    let beats = record.heartbeats();
    eventually("heartbeats arrive", || record.heartbeats() > beats).await;
    record.change(|a| task(a, 1).desired = DesiredState::Shutdown);
    eventually("the task ends as the other manager wants", || record.last(1) == Some(TaskState::Shutdown)).await;
    daemon.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_of_a_failed_container_outlives_its_task() {
    let ca = Authority::new();
    let machine = Machine::new(&ca);
    let record = Record::new(running(5, &[1, 2], "exec sleep 1000"));
    record.change(|a| {
        let container = &mut task(a, 1).container;
        Arc::make_mut(container).args = ["sh", "-c", "echo last words; exit 3"].map(String::from).to_vec();
    });
    let manager = record.serve(ca.credentials(ELSEWHERE)).await;
    let daemon = machine.daemon(manager.addr).await;
    eventually("it has failed", || record.last(1) == Some(TaskState::Failed)).await;
    eventually("its namespace is gone", || !daemon.has(Ns::Task(WorkloadId(1)))).await;
    let options = shoal_runtime::LogOptions::default();
    let mut lines = daemon.host.runtime().logs("task-1", options).unwrap();
    assert_eq!(futures::StreamExt::next(&mut lines).await.unwrap().unwrap().text, "last words");
    daemon.stop().await;
}
