//! A second fault on top of one that stays, with default timers. Each test prints the longest time for which its client got no answer.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use super::{
    ingress::{ANSWER, QUERY},
    outages::{drop_input, mount_own_disk, sh, task_on},
};

/// Shorter than each wait that these faults must not cause.
const RETURN_TIMEOUT: Duration = Duration::from_secs(50);
const CREATE: &str = "shoal service create -q --no-resolve-image";
const M1: &str = "172.31.0.11";
const W1: &str = "172.31.0.101";

fn page(lab: &Lab, address: &str, port: u16) -> anyhow::Result<String> {
    lab.at_switch(["curl", "-fsS", "-m", "1", &format!("http://{address}:{port}/")])?.success()
}

/// Waits until ten requests in a row are answered.
fn is_answered(what: &str, ask: impl Fn() -> anyhow::Result<String>) -> anyhow::Result<()> {
    eventually(what, RETURN_TIMEOUT, || (0..10).try_for_each(|_| ask().map(drop)))
}

/// Runs `steps` beside a client that never stops.
fn with_client(
    what: &str,
    ask: impl Fn() -> anyhow::Result<String> + Sync,
    steps: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    is_answered(what, &ask)?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            let (mut answered, mut gap, mut failed) = (Instant::now(), Duration::ZERO, Vec::new());
            while !is_done.load(Ordering::Relaxed) {
                match ask() {
                    Ok(_) => gap = gap.max(std::mem::replace(&mut answered, Instant::now()).elapsed()),
                    Err(_) => failed.push(Instant::now()),
                }
                thread::sleep(Duration::from_millis(50));
            }
            let gap = gap.max(answered.elapsed());
            let span = failed.first().zip(failed.last()).map(|(first, last)| *last - *first).unwrap_or_default();
            eprintln!("{what}: longest gap {gap:.1?}; {} requests failed within {span:.1?}", failed.len());
        });
        let result = steps().and_then(|()| is_answered(what, &ask));
        is_done.store(true, Ordering::Relaxed);
        result
    })
}

/// Creates a service whose one replica runs on this host, and is free to leave it.
fn create_on(lab: &Lab, host: &str, name: &str, rest: &str) -> anyhow::Result<()> {
    let others = || lab.hosts().filter(|it| *it != host);
    let set = |to| {
        others().try_for_each(|it| sh(lab, "m1", &format!("shoal node update --availability {to} {it}")).map(drop))
    };
    set("pause")?;
    sh(lab, "m1", &format!("{CREATE} --name {name} {rest}"))?;
    set("active")
}

fn has_status(lab: &Lab, host: &str, status: &str) -> anyhow::Result<()> {
    let line = format!("shoal node ls | grep -w {host} | grep {status}");
    eventually(&format!("{host} is {status}"), RETURN_TIMEOUT, || sh(lab, "m1", &line)).map(drop)
}

fn while_frozen(lab: &Lab, host: &str, data: &str, steps: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    sh(lab, host, &format!("fsfreeze --freeze {data}"))?;
    let result = steps();
    sh(lab, host, &format!("fsfreeze --unfreeze {data}")).and(result)
}

#[test]
fn slow_hosts_that_died_long_ago_delay_no_failover() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 4 }, |lab| {
        lab.import("page")?;
        create_on(lab, "w1", "web", "--publish 8080:80 page serve")?;
        lab.lab(["power-off", "w3", "w4"])?.success()?;
        ["w3", "w4"].into_iter().try_for_each(|host| has_status(lab, host, "Down"))?;
        // The rule is about this time.
        thread::sleep(Duration::from_secs(120));
        with_client("a third host dies", || page(lab, M1, 8080), || lab.lab(["power-off", "w1"])?.success().map(drop))
    })
}

#[test]
fn a_host_whose_disk_hangs_follows_a_release_and_gives_up_its_last_replica() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let data = mount_own_disk(lab, "w1")?;
        lab.import("page")?;
        has_status(lab, "w1", "Ready")?;
        sh(lab, "m1", "shoal network create -d overlay blue")?;
        let api =
            "--network blue --publish 8081:80 --update-order start-first --constraint node.role==manager page serve";
        sh(lab, "m1", &format!("{CREATE} --name api {api}"))?;
        sh(lab, "m1", &format!("{CREATE} --name front --network blue --constraint node.role==worker page idle"))?;
        create_on(lab, "w1", "web", "--publish 8080:80 page serve")?;
        let front = lab.first_process("w1", &task_on(lab, "front", "w1")?)?.to_string();
        // An exec would need the disk.
        let by_name = || {
            let wget = ["timeout", "1", "/bin/wget", "-qO-", "http://api/"];
            let output =
                std::process::Command::new("nsenter").args(["-t", &front, "-n", "-m", "-r"]).args(wget).output()?;
            ensure!(output.status.success(), "{output:?}");
            page(lab, W1, 8081)
        };
        while_frozen(lab, "w1", &data, || {
            with_client(
                "a drain of the hung host",
                || page(lab, M1, 8080),
                || {
                    with_client("a release beside the hung host", by_name, || {
                        sh(lab, "m1", "shoal service update -q --no-resolve-image --force api").map(drop)
                    })?;
                    has_status(lab, "w1", "Stalled")?;
                    sh(lab, "m1", "shoal node update --availability drain w1")?;
                    eventually("the replica has left", RETURN_TIMEOUT, || {
                        ensure!(task_on(lab, "web", "w1").is_err());
                        task_on(lab, "web", "m1").map(drop)
                    })
                },
            )
        })
    })
}

#[test]
fn slow_a_hung_disk_is_noticed_in_a_quiet_cluster_and_its_routes_outlast_the_managers_restart() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let data = mount_own_disk(lab, "w1")?;
        lab.import("page")?;
        has_status(lab, "w1", "Ready")?;
        sh(lab, "m1", &format!("{CREATE} --name shop --route shop.test:80 --constraint node.hostname==w2 page serve"))?;
        create_on(lab, "w1", "web", "page idle")?;
        let resolve = format!("shop.test:443:{W1}");
        let shop = || lab.at_switch(["curl", "-fsSk", "-m1", "--resolve", &resolve, "https://shop.test/"])?.success();
        is_answered("the route answers", shop)?;
        while_frozen(lab, "w1", &data, || {
            let began = Instant::now();
            eventually("the replica has left", RETURN_TIMEOUT, || {
                task_on(lab, "web", "m1").or_else(|_| task_on(lab, "web", "w2"))
            })?;
            eprintln!("a hung disk in a quiet cluster: the successor runs after {:.1?}", began.elapsed());
            lab.lab(["stop", "m1"])?.success()?;
            // Until the hosts have told each other of their tasks.
            thread::sleep(Duration::from_secs(16));
            lab.lab(["start", "m1"])?.success()?;
            eventually("the release", RETURN_TIMEOUT, || {
                sh(lab, "m1", "shoal service update -q --no-resolve-image --force shop")
            })?;
            is_answered("the route leads to the new task", shop)
        })
    })
}

#[test]
fn slow_a_host_that_only_the_managers_do_not_hear_learns_from_the_others() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 3 }, |lab| {
        lab.import("page")?;
        let spread =
            "--replicas 2 --replicas-max-per-node 1 --constraint node.role==worker --constraint node.hostname!=w1";
        sh(lab, "m1", &format!("{CREATE} --name dns {spread} --publish 5300:53/udp page idle"))?;
        for host in ["w2", "w3"] {
            let line = format!("perl -e '{ANSWER}' {host} >/dev/null 2>&1 &");
            lab.inside(host, task_on(lab, "dns", host)?.trim(), ["sh", "-c", &line])?.success()?;
        }
        let query = || lab.at_switch(["perl", "-e", QUERY, W1, "0"])?.success();
        with_client("a port of a host without its managers", query, || {
            drop_input(lab, "w1", &format!("ip saddr {M1}"))?;
            has_status(lab, "w1", "Down")?;
            sh(lab, "m1", "shoal service scale -q dns=1").map(drop)
        })
    })
}

#[test]
fn slow_a_drain_just_after_a_disk_has_begun_to_hang_does_not_wait_for_that_host() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let data = mount_own_disk(lab, "w1")?;
        lab.import("page")?;
        has_status(lab, "w1", "Ready")?;
        create_on(lab, "w1", "web", "--publish 8080:80 page serve")?;
        while_frozen(lab, "w1", &data, || {
            with_client(
                "a drain before the stall is known",
                || page(lab, M1, 8080),
                || {
                    sh(lab, "m1", "shoal node update --availability drain w1")?;
                    eventually("the replica has left", RETURN_TIMEOUT, || task_on(lab, "web", "m1")).map(drop)
                },
            )
        })
    })
}

#[test]
fn slow_a_worker_leaves_a_manager_that_gets_no_log() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        let leader = sh(lab, "m1", "shoal node ls --format '{{.Hostname}} {{.Raft}}' | sed -n 's/ leader//p'")?;
        let (leader, follower) = (leader.trim(), if leader.trim() == "m2" { "m3" } else { "m2" });
        let address = |host: &str| format!("172.31.0.1{}", &host[1..]);
        // For a while, the worker reaches only that follower.
        drop_input(lab, "w1", &format!("ip saddr != {} tcp sport 2377", address(follower)))?;
        lab.lab(["stop", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        sh(lab, leader, &format!("{CREATE} --name first --constraint node.role==worker page idle"))?;
        sh(lab, "w1", "nft delete table inet fault")?;

        drop_input(lab, follower, &format!("ip saddr {} tcp dport 2377", address(leader)))?;
        let web = "--detach --name web --constraint node.role==worker --publish 8080:80 page serve";
        sh(lab, leader, &format!("{CREATE} {web}"))?;
        let began = Instant::now();
        is_answered("the new task answers", || page(lab, W1, 8080))?;
        eprintln!("a worker of a follower without the log: its new task answers after {:.1?}", began.elapsed());
        Ok(())
    })
}

#[test]
fn slow_without_a_manager_a_udp_port_leaves_a_dead_host_and_a_host_that_returns_gets_its_clients() -> anyhow::Result<()>
{
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        let spread = "--replicas 2 --replicas-max-per-node 1 --constraint node.hostname!=w1";
        sh(lab, "m1", &format!("{CREATE} --name dns {spread} --publish 5300:53/udp page idle"))?;
        for host in ["m1", "w2"] {
            let line = format!("perl -e '{ANSWER}' {host} >/dev/null 2>&1 &");
            lab.inside(host, task_on(lab, "dns", host)?.trim(), ["sh", "-c", &line])?.success()?;
        }
        let query = || lab.at_switch(["perl", "-e", QUERY, W1, "0"])?.success();
        with_client("a UDP port without a manager", query, || lab.lab(["power-off", "m1"])?.success().map(drop))?;
        // A dead daemon is no dead host.
        lab.lab(["kill", "w2"])?.success()?;
        (0..100).try_for_each(|_| query().map(drop))?;

        lab.lab(["start", "m1", "w2"])?.success()?;
        eventually("the manager is back", RETURN_TIMEOUT, || sh(lab, "m1", "shoal service rm dns"))?;
        sh(lab, "m1", &format!("{CREATE} --name web {spread} --publish 8080:80 page serve"))?;
        for is_port_closed in [false, true] {
            eventually("both serve", RETURN_TIMEOUT, || sh(lab, "m1", "shoal service ls | grep 'web .* 2/2'"))?;
            if is_port_closed {
                drop_input(lab, "w1", "tcp dport 2377")?;
            }
            with_client(
                "a host returns after the manager has died",
                || page(lab, W1, 8080),
                || {
                    lab.lab(["partition", "w2"])?.success()?;
                    has_status(lab, "w2", "Down")?;
                    is_answered("w1 knows it", || page(lab, W1, 8080))?;
                    lab.lab(["power-off", "m1"])?.success()?;
                    lab.lab(["heal"])?.success().map(drop)
                },
            )?;
            lab.lab(["start", "m1"])?.success()?;
        }
        Ok(())
    })
}

#[test]
fn a_shutdown_gives_each_container_one_signal_and_its_grace_although_the_daemon_or_the_disk_hangs() -> anyhow::Result<()>
{
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let data = mount_own_disk(lab, "m1")?;
        lab.import("page")?;
        has_status(lab, "m1", "Ready")?;
        let (marks, shutdown) = (lab.dir("m1")?.join("marks"), lab.shutdown_command("m1")?);
        let mount = format!("--mount type=bind,source={},target=/marks", marks.display());
        let program = |name, on_signal| {
            format!(
                "page sh -c \"trap 'echo {name} >>/marks/all; {on_signal}' TERM; touch /marks/{name}; while :; do sleep 0.1; done\""
            )
        };
        let signal = |name: &str| -> anyhow::Result<()> {
            ensure!(
                std::process::Command::new("kill").args([name, &lab.daemon("m1")?.to_string()]).status()?.success()
            );
            Ok(())
        };
        for fault in ["daemon", "daemon later", "disk"] {
            drop(std::fs::remove_dir_all(&marks));
            std::fs::create_dir(&marks)?;
            let database = program("db", "sleep 4; echo closed >>/marks/all; exit");
            sh(lab, "m1", &format!("shoal run -d --stop-timeout 20 {mount} {database}"))?;
            sh(lab, "m1", &format!("shoal run -d --stop-timeout 5 {mount} {}", program("deaf", ":")))?;
            eventually("both have begun", RETURN_TIMEOUT, || {
                ensure!(["db", "deaf"].iter().all(|name| marks.join(name).exists()));
                Ok(())
            })?;
            let written = || Ok::<_, anyhow::Error>(std::fs::read_to_string(marks.join("all"))?);
            let stop = || lab.exec("m1", shutdown.clone())?.success().map(drop);
            match fault {
                "daemon" => signal("-STOP").and_then(|()| stop())?,
                "disk" => while_frozen(lab, "m1", &data, stop)?,
                _ => thread::scope(|scope| {
                    let stopping = scope.spawn(stop);
                    eventually("the daemon has sent a signal", RETURN_TIMEOUT, written)?;
                    signal("-STOP").and(stopping.join().expect("it does not panic"))
                })?,
            }
            let written = written()?;
            ensure!(["db\ndeaf\nclosed\n", "deaf\ndb\nclosed\n"].contains(&written.as_str()), "{fault}: {written}");
            ensure!(sh(lab, "m1", "pgrep -f '^sh -c trap'").is_err(), "{fault}: a container still runs");
            // The power cut would take the loop device's mount with it.
            drop(lab.lab(["kill", "m1"])?);
            lab.lab(["start", "m1"])?.success()?;
            has_status(lab, "m1", "Ready")?;
        }
        Ok(())
    })
}
