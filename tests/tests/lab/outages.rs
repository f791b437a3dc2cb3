//! Faults that stay, and a client that has to be answered all the same.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, path::Path, process::Command, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Serves the variable `RELEASE`, and exits on a host that has the file `/run/host/bad`.
const WEB: &str = "--no-resolve-image --publish 8080:80 --env RELEASE=one --update-monitor 1s --restart-delay 1s \
    --stop-signal KILL --mount type=bind,source=/run/host,target=/host,readonly \
    page sh -c '[ ! -e /host/bad ] && echo $RELEASE >/www/index.html && exec httpd -f -h /www'";

const CREATE: &str = "shoal service create --no-resolve-image --update-monitor 1s --network blue";

pub(super) fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-c", &format!("{{ {line}; }} 2>&1")])?.success()
}

fn prepare(lab: &Lab) -> anyhow::Result<()> {
    lab.import("page")?;
    lab.hosts().try_for_each(|host| sh(lab, host, "mkdir /run/host").map(drop))
}

fn serves(lab: &Lab, address: &str, release: &str) -> anyhow::Result<()> {
    eventually(release, SETTLE_TIMEOUT, || {
        let said = lab.at_switch(["curl", "-fsS", "-m", "2", &format!("http://{address}:8080/?[1-10]")])?.success()?;
        ensure!(BTreeSet::from_iter(said.lines()) == [release].into(), "{said}");
        Ok(())
    })
}

/// The id of a service's running task on a host.
pub(super) fn task_on(lab: &Lab, service: &str, host: &str) -> anyhow::Result<String> {
    let tasks = lab.shoal("m1", ["service", "ps", "--format", "json", service])?.json::<Value>()?;
    let task = tasks.iter().find(|task| task["State"] == "running" && task["Node"] == host);
    Ok(task.and_then(|task| task["ID"].as_str()).with_context(|| format!("{tasks:?}"))?.to_owned())
}

/// Waits until the task `client` gets an answer to each of 30 requests for the name `web`, from this many replicas.
fn is_answered(lab: &Lab, (host, client): (&str, &str), replicas: usize) -> anyhow::Result<()> {
    eventually(&format!("{replicas} replicas answer"), SETTLE_TIMEOUT, || {
        let requests = "for n in $(seq 30); do timeout 2 wget -qO- web || exit; done";
        let said = lab.shoal(host, ["exec", client, "sh", "-c", requests])?.success()?;
        ensure!(BTreeSet::from_iter(said.lines()).len() == replicas, "{said}");
        Ok(())
    })
}

#[test]
fn a_program_leaves_a_bad_host_and_a_release_goes_on_without_a_dead_one() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "touch /run/host/bad")?;
        sh(lab, "w1", "touch /run/host/bad")?;
        sh(
            lab,
            "m1",
            "shoal service create -q --name other --no-resolve-image --update-monitor 0s --constraint node.hostname==w2 page idle",
        )?;
        sh(lab, "m1", &format!("shoal service create --detach --name web --replicas-max-per-node 1 {WEB}"))?;
        serves(lab, "172.31.0.11", "one")?;

        ["m1", "w1"].into_iter().try_for_each(|host| sh(lab, host, "rm /run/host/bad").map(drop))?;
        sh(lab, "m1", "shoal service scale web=3")?;
        lab.lab(["power-off", "w2"])?.success()?;
        eventually("w2 is down", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal node ls | grep w2 | grep Down"))?;
        let said = sh(lab, "m1", "shoal service update --no-resolve-image --env-add RELEASE=two web")?;
        ensure!(said.contains("does not serve: w2 is silent"), "{said}");
        serves(lab, "172.31.0.11", "two")
    })
}

#[test]
fn a_cluster_works_again_after_its_only_manager_has_got_a_new_address() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", &format!("shoal service create --name web --constraint node.role==worker {WEB}"))?;
        lab.lab(["stop", "m1"])?.success()?;
        sh(lab, "m1", "ip address flush dev eth0 && ip address add 172.31.0.23/24 dev eth0")?;
        std::fs::write(lab.dir("m1")?.join("daemon.toml"), "advertise-addr = '172.31.0.23'")?;
        lab.lab(["start", "m1"])?.success()?;
        let join = eventually("the manager answers", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal join-token worker"))?;
        ensure!(join.contains(" 172.31.0.23:2377"), "{join}");
        let update = "shoal service update --detach --no-resolve-image --env-add RELEASE=two web";
        eventually("the manager takes a change", SETTLE_TIMEOUT, || sh(lab, "m1", update))?;
        serves(lab, "172.31.0.23", "two")
    })
}

/// Law G: a host keeps its last assignment true by itself.
#[test]
fn without_a_manager_hosts_restart_tasks_skip_dead_ones_and_keep_encrypting() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal network create -d overlay blue && echo x | shoal secret create key -")?;
        sh(
            lab,
            "m1",
            &format!(
                "{CREATE} --name web --mode global --constraint node.role==worker --restart-max-attempts 1 --restart-delay 1s page serve"
            ),
        )?;
        sh(lab, "m1", &format!("{CREATE} --name client --secret key --constraint node.hostname==w1 page idle"))?;
        let client = task_on(lab, "client", "w1")?;
        is_answered(lab, ("w1", &client), 2)?;
        let crashing = [task_on(lab, "web", "w1")?, client.clone()];
        let remote = task_on(lab, "web", "w2")?;

        lab.lab(["power-off", "m1"])?.success()?;
        let mut before = Vec::new();
        for task in &crashing {
            before.push(lab.first_process("w1", task)?);
            kill(lab.first_process("w1", task)?)?;
        }
        lab.lab(["power-off", "w2"])?.success()?;
        eventually("both run again", SETTLE_TIMEOUT, || {
            ensure!(crashing.iter().all(|task| lab.first_process("w1", task).is_ok_and(|pid| !before.contains(&pid))));
            Ok(())
        })?;
        is_answered(lab, ("w1", &client), 1)?;
        lab.lab(["start", "w2"])?.success()?;
        is_answered(lab, ("w1", &client), 2)?;
        // The second exit uses up the attempts, so the task stays dead on a host that is up.
        let first = lab.first_process("w2", &remote)?;
        kill(first)?;
        eventually("it runs again", SETTLE_TIMEOUT, || {
            ensure!(lab.first_process("w2", &remote)? != first);
            Ok(())
        })?;
        kill(lab.first_process("w2", &remote)?)?;
        is_answered(lab, ("w1", &client), 1)?;

        lab.lab(["start", "m1"])?.success()?;
        eventually("a user can read why", SETTLE_TIMEOUT, || {
            sh(lab, "m1", "shoal service ps client | grep 'its host has started it again'")
        })?;
        is_answered(lab, ("w1", &client), 2)
    })
}

#[test]
fn replicas_outlast_a_common_failure_of_their_checks_and_leave_a_host_that_nobody_reaches() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal network create -d overlay blue")?;
        let check = "--mount type=bind,source=/run/host,target=/host,readonly --health-cmd 'test ! -e /host/away' \
            --health-interval 500ms --health-retries 1 --restart-delay 1s";
        sh(lab, "m1", &format!("{CREATE} --name web --replicas 3 {check} page serve"))?;
        sh(lab, "m1", &format!("{CREATE} --name client --constraint node.hostname==m1 page idle"))?;
        let client = task_on(lab, "client", "m1")?;
        let process = |host| task_on(lab, "web", host).and_then(|task| lab.first_process(host, &task));
        let before = lab.hosts().map(process).collect::<anyhow::Result<BTreeSet<_>>>()?;

        lab.hosts().try_for_each(|host| sh(lab, host, "touch /run/host/away").map(drop))?;
        eventually("a restart has failed too", SETTLE_TIMEOUT, || {
            sh(lab, "m1", "[ $(shoal service ps web | grep -c Failed) -ge 2 ] && shoal service ls | grep 'web .* 0/3'")
        })?;
        lab.hosts().try_for_each(|host| sh(lab, host, "rm /run/host/away").map(drop))?;
        is_answered(lab, ("m1", &client), 3)?;
        ensure!(before.iter().filter(|pid| Path::new(&format!("/proc/{pid}")).exists()).count() == 2);

        // Each host needs a replica, whichever has got the restarted one.
        sh(lab, "m1", "shoal service rebalance web")?;
        eventually("w2 has a replica", SETTLE_TIMEOUT, || lab.hosts().try_for_each(|host| process(host).map(drop)))?;
        drop_input(lab, "w2", "udp dport 4789")?;
        is_answered(lab, ("m1", &client), 3)?;
        sh(lab, "m1", "shoal service update --no-resolve-image --force web")?;
        ensure!(task_on(lab, "web", "w2").is_err());
        is_answered(lab, ("m1", &client), 3)
    })
}

#[test]
fn clients_avoid_a_global_task_that_they_cannot_reach() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal network create -d overlay blue")?;
        sh(lab, "m1", &format!("shoal service create --name web --mode global --network blue {WEB}"))?;
        sh(lab, "m1", &format!("{CREATE} --name client --constraint node.hostname==w2 page idle"))?;
        // The managers cannot tell which end of one broken path is at fault, and the client's host need not know.
        drop_input(lab, "w2", "ip saddr 172.31.0.101 udp dport 4789")?;
        is_answered(lab, ("w2", &task_on(lab, "client", "w2")?), 1)?;
        drop_input(lab, "w2", "udp dport 4789")?;
        for address in ["172.31.0.11", "172.31.0.102"] {
            serves(lab, address, "one")?;
        }
        is_answered(lab, ("w2", &task_on(lab, "client", "w2")?), 1)
    })
}

#[test]
fn without_a_manager_clients_follow_the_health_of_replicas_on_other_hosts() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal network create -d overlay blue")?;
        let check = "--mount type=bind,source=/run/host,target=/host,readonly --health-cmd 'test ! -e /host/away' \
            --health-interval 500ms --health-retries 1 --publish 8080:80";
        let spread = "--replicas 4 --constraint node.role==worker --replicas-max-per-node 2";
        sh(lab, "m1", &format!("{CREATE} --name web {spread} {check} page serve"))?;
        sh(lab, "m1", &format!("{CREATE} --name client --constraint node.hostname==w1 page idle"))?;
        let client = task_on(lab, "client", "w1")?;
        // A published port leads to other hosts only while no replica serves on its own.
        let answer = |by_name: usize, by_port: [usize; 2]| {
            is_answered(lab, ("w1", &client), by_name)?;
            ["172.31.0.101", "172.31.0.102"].into_iter().zip(by_port).try_for_each(|(address, replicas)| {
                eventually(&format!("{replicas} replicas answer at {address}"), SETTLE_TIMEOUT, || {
                    let url = format!("http://{address}:8080/?[1-60]");
                    let said = lab.at_switch(["curl", "-fsS", "-m2", "-HConnection: close", &url])?.success()?;
                    ensure!(BTreeSet::from_iter(said.lines()).len() == replicas, "{said}");
                    Ok(())
                })
            })
        };

        // The manager ends one replica of w2, and the other stays unhealthy.
        sh(lab, "w2", "touch /run/host/away")?;
        eventually("a restart has begun", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal service ps web | grep Failed"))?;
        answer(2, [2, 2])?;
        lab.lab(["power-off", "m1"])?.success()?;
        sh(lab, "w2", "rm /run/host/away")?;
        answer(3, [2, 1])?;
        sh(lab, "w1", "touch /run/host/away")?;
        answer(1, [1, 1])
    })
}

#[test]
fn after_an_orderly_reboot_without_a_manager_a_task_gets_its_clients() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        let web = "--name web --constraint node.hostname==w1 --publish 8080:80 --hostname one page serve";
        sh(lab, "m1", &format!("shoal service create --no-resolve-image --update-monitor 1s {web}"))?;
        // It ignores its stop signal, so the manager has the time to replace the task.
        sh(lab, "w1", "shoal run -d --stop-timeout 4 page sleep 999")?;
        lab.exec("w1", lab.shutdown_command("w1")?)?.success()?;
        for step in [["power-off", "w1"], ["power-off", "m1"], ["start", "w1"]] {
            lab.lab(step)?.success()?;
        }
        ["172.31.0.101", "172.31.0.102"].into_iter().try_for_each(|address| serves(lab, address, "one"))
    })
}

fn kill(pid: u32) -> anyhow::Result<()> {
    ensure!(Command::new("kill").args(["-9", &pid.to_string()]).status()?.success());
    Ok(())
}

pub(super) fn drop_input(lab: &Lab, host: &str, matched: &str) -> anyhow::Result<()> {
    let chain = format!("chain it {{ type filter hook prerouting priority -300; {matched} drop; }}");
    sh(lab, host, &format!("echo 'table inet fault {{ {chain}\n}}' | nft -f -")).map(drop)
}

#[test]
fn a_floating_address_leaves_a_host_that_has_lost_the_managers() -> anyhow::Result<()> {
    const ADDRESS: &str = "172.31.0.250";
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", &format!("shoal service create --name web --constraint node.role==worker {WEB}"))?;
        sh(lab, "m1", &format!("shoal address create {ADDRESS} --service web --constraint node.role==worker"))?;
        serves(lab, ADDRESS, "one")?;
        let has_it = |host: &&str| sh(lab, host, &format!("ip address | grep {ADDRESS}")).is_ok();
        let holder = lab.hosts().find(has_it).context("nobody has the address")?;
        drop_input(lab, holder, "tcp sport 2377")?;
        sh(lab, "m1", "shoal service update --detach --no-resolve-image --env-add RELEASE=two web")?;
        serves(lab, ADDRESS, "two")?;
        eventually("the former holder has released it", SETTLE_TIMEOUT, || {
            ensure!(!has_it(&holder));
            Ok(())
        })?;
        serves(lab, ADDRESS, "two")
    })
}

#[test]
fn a_full_disk_stops_no_service_and_does_not_refuse_the_cure() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        let data = lab.data("m1")?.display();
        lab.lab(["stop", "m1"])?.success()?;
        sh(
            lab,
            "m1",
            &format!("cp -a {data} /run/copy && mount -t tmpfs -o size=64m tmpfs {data} && cp -a /run/copy/. {data}"),
        )?;
        lab.lab(["start", "m1"])?.success()?;
        prepare(lab)?;
        eventually("the manager leads", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal node ls | grep Ready"))?;
        sh(lab, "m1", &format!("shoal service create --name web {WEB}"))?;
        sh(lab, "m1", "shoal service create --name hog --no-resolve-image --update-monitor 0s page idle")?;
        ensure!(sh(lab, "m1", "shoal exec hog.1 dd if=/dev/zero of=/fill bs=4k").is_err());

        let said = lab.shoal("m1", "service update --no-resolve-image --env-add RELEASE=two web".split(' '))?;
        ensure!(said.stderr.contains("cannot write in its data directory"), "{said}");
        serves(lab, "172.31.0.11", "one")?;

        let fill_log =
            "for n in $(seq 200); do head -c 200000 /dev/urandom | shoal config create c$n - || exit 0; done";
        let said = sh(lab, "m1", fill_log)?;
        ensure!(said.contains("disk is full"), "{said}");
        lab.lab(["stop", "m1"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        eventually("ps answers", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal ps | grep hog"))?;
        eventually("prune works", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal system prune --force"))?;
        sh(lab, "m1", "shoal service rm hog")?;
        let update = "shoal service update --no-resolve-image --env-add RELEASE=three web";
        eventually("there is space again", SETTLE_TIMEOUT, || sh(lab, "m1", update))?;
        serves(lab, "172.31.0.11", "three")
    })
}

#[test]
fn doctor_finds_a_broken_path_under_a_policy_or_says_that_it_cannot_check() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal network create -d overlay blue && shoal network update --policy enforce blue")?;
        sh(lab, "m1", &format!("{CREATE} --name web --mode global page serve"))?;
        sh(lab, "m1", "shoal doctor 2>&1 | grep 'let no probe pass: blue'")?;
        sh(lab, "m1", "shoal service update --no-resolve-image --allow-from-add web:80 web")?;
        drop_input(lab, "w1", "udp dport 4789")?;
        eventually("doctor names it", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal doctor | grep PathBroken")).map(drop)
    })
}

#[test]
fn one_manager_of_three_is_enough_for_the_secrets_of_a_host_that_reboots() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        prepare(lab)?;
        let web = "--publish mode=host,published=8080,target=80 --secret source=page,target=/www/index.html page httpd -f -h /www";
        sh(lab, "m1", "echo hidden | shoal secret create page -")?;
        sh(
            lab,
            "m1",
            &format!(
                "shoal service create --no-resolve-image --update-monitor 0s --name web --constraint node.role==worker {web}"
            ),
        )?;
        lab.lab(["power-off", "m2", "m3", "w1"])?.success()?;
        lab.lab(["start", "w1"])?.success()?;
        serves(lab, "172.31.0.101", "hidden")
    })
}

#[test]
fn a_host_whose_connection_for_assignments_is_lost_opens_another() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", &format!("shoal service create --name web --constraint node.role==manager {WEB}"))?;
        // The other connection has a heartbeat in each second.
        let idle = "ss -Htni dport = :2377 | paste - - | sed -nE 's/.*\\.101:([0-9]+).*lastsnd:([2-9][0-9]{3}|[0-9]{5}).*/\\1/p' | grep .";
        let port = eventually("a connection is idle", SETTLE_TIMEOUT, || sh(lab, "w1", idle))?;
        drop_input(lab, "w1", &format!("tcp dport {{ {} }}", Vec::from_iter(port.lines()).join(", ")))?;
        sh(lab, "m1", "shoal service update --detach --no-resolve-image --publish-add 8081:80 web")?;
        // Without a word from the manager, the keepalive would notice the loss only after a minute.
        eventually("the port is open", Duration::from_secs(45), || {
            lab.at_switch(["curl", "-fsS", "-m", "2", "http://172.31.0.101:8081/"])?.success()
        })
        .map(drop)
    })
}

/// Moves the host's data directory to a file system that can be frozen, and returns its path.
pub(super) fn mount_own_disk(lab: &Lab, host: &str) -> anyhow::Result<String> {
    let (data, disk) = (lab.data(host)?.display().to_string(), lab.dir(host)?.join("disk"));
    let disk = disk.display();
    lab.lab(["stop", host])?.success()?;
    sh(lab, host, &format!("truncate -s 2G {disk} && mkfs.ext4 -q {disk} && cp -a {data} /run/copy"))?;
    sh(lab, host, &format!("mount -o loop {disk} {data} && cp -a /run/copy/. {data}"))?;
    lab.lab(["start", host])?.success()?;
    Ok(data)
}

fn doctor_names_the_log_first(lab: &Lab) -> anyhow::Result<()> {
    eventually("doctor names the disk", SETTLE_TIMEOUT, || {
        let said = lab.shoal("m1", ["doctor"])?.stdout;
        ensure!(said.lines().nth(1).is_some_and(|first| first.contains("LogUnwritable")), "{said}");
        Ok(())
    })
}

#[test]
fn slow_a_host_restarts_its_task_while_the_disk_of_the_only_manager_hangs() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let data = mount_own_disk(lab, "m1")?;
        prepare(lab)?;
        eventually("the manager leads", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal node ls | grep Ready"))?;
        sh(lab, "m1", &format!("shoal service create --name web --constraint node.role==worker {WEB}"))?;
        let task = task_on(lab, "web", "w1")?;
        let crashed = lab.first_process("w1", &task)?;

        sh(lab, "m1", &format!("fsfreeze --freeze {data}"))?;
        let restarted = kill(crashed).and_then(|()| {
            serves(lab, "172.31.0.101", "one")?;
            doctor_names_the_log_first(lab)?;
            lab.first_process("w1", &task)
        });
        sh(lab, "m1", &format!("fsfreeze --unfreeze {data}"))?;
        let restarted = restarted?;

        // Once the second port answers, the host has followed all that the managers have logged since the fault.
        let publish =
            "shoal service create --name late --no-resolve-image --update-monitor 0s --publish 8081:80 page serve";
        eventually("the manager writes", SETTLE_TIMEOUT, || sh(lab, "m1", "shoal node update --label-add a=b w1"))?;
        sh(lab, "m1", publish)?;
        eventually("the second port answers", SETTLE_TIMEOUT, || {
            lab.at_switch(["curl", "-fsS", "-m", "2", "http://172.31.0.101:8081/"])?.success()
        })?;
        ensure!(lab.first_process("w1", &task)? == restarted, "the crash was logged late, and has ended the task");
        serves(lab, "172.31.0.11", "one")
    })
}

#[test]
fn a_single_host_with_a_full_log_starts_its_task_again_and_still_removes_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", &format!("shoal service create --name web {WEB}"))?;
        let task = task_on(lab, "web", "m1")?;
        let process = lab.first_process("m1", &task)?;

        lab.lab(["stop", "m1"])?.success()?;
        kill(process)?;
        let dir = lab.data("m1")?.join("raft").display().to_string();
        sh(
            lab,
            "m1",
            &format!("cp -a {dir} /run/copy && mount -t tmpfs -o size=16m tmpfs {dir} && cp -a /run/copy/. {dir}"),
        )?;
        sh(lab, "m1", &format!("rm {dir}/*.new && ! dd if=/dev/zero of={dir}/fill bs=64k"))?;
        lab.lab(["start", "m1"])?.success()?;
        serves(lab, "172.31.0.11", "one")?;
        doctor_names_the_log_first(lab)?;

        sh(lab, "m1", "shoal service rm web")?;
        eventually("the task has ended", SETTLE_TIMEOUT, || {
            ensure!(lab.first_process("m1", &task).is_err(), "it still runs");
            Ok(())
        })
    })
}

#[test]
fn slow_a_task_without_a_health_check_is_replaced_after_a_crash_on_a_disk_that_hangs() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let data = mount_own_disk(lab, "w1")?;
        prepare(lab)?;
        sh(lab, "m1", "shoal node update --availability pause m1")?;
        sh(lab, "m1", &format!("shoal service create --name web {WEB}"))?;
        sh(lab, "m1", "shoal node update --availability active m1")?;
        let process = lab.first_process("w1", &task_on(lab, "web", "w1")?)?;

        sh(lab, "w1", &format!("fsfreeze --freeze {data}"))?;
        let replaced = kill(process).and_then(|()| {
            eventually("m1 has the task", SETTLE_TIMEOUT * 3, || task_on(lab, "web", "m1"))?;
            serves(lab, "172.31.0.11", "one")
        });
        sh(lab, "w1", &format!("fsfreeze --unfreeze {data}"))?;
        replaced
    })
}

#[test]
fn a_replica_leaves_a_host_whose_firewall_forwards_nothing() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", "shoal node update --availability pause m1")?;
        sh(lab, "m1", &format!("shoal service create --name web {WEB}"))?;
        sh(lab, "m1", "shoal node update --availability active m1")?;
        let chain = "chain forward { type filter hook forward priority 0; policy drop; }";
        sh(lab, "w1", &format!("echo 'table inet filter {{ {chain}\n}}' | nft -f -"))?;
        serves(lab, "172.31.0.11", "one")?;
        sh(lab, "m1", "shoal service update --no-resolve-image --replicas 2 --env-add RELEASE=two web")?;
        serves(lab, "172.31.0.11", "two")?;
        ensure!(task_on(lab, "web", "w1").is_err());
        Ok(())
    })
}
