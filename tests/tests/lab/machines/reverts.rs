//! Managers that go back to a snapshot of their disk.

use super::*;
use shoal_tests::in_lab_without_cluster;
use std::thread;

const ALPHA: (&str, u16) = ("alpha", 8081);
const BETA: (&str, u16) = ("beta", 8082);

fn revert(lab: &Lab, host: &str, disk: PathBuf) -> anyhow::Result<()> {
    replace_disk(lab, host, Some(disk))?;
    control(lab, &format!("start {host}"))
}

#[test]
fn a_host_keeps_what_the_only_manager_has_lost_until_the_cluster_is_continued() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let disk = snapshot(lab, "m1")?;
        writes(lab, "m1")?;
        create(lab, "m1", ALPHA, "w1")?;
        answers(lab, W1, ALPHA)?;
        shoal(lab, "w1", "run -d --name kept -p 8083:80 --hostname kept page serve")?;

        // The new history grows past the lost one before w1 sees it.
        control(lab, "partition w1")?;
        revert(lab, "m1", disk.clone())?;
        writes(lab, "m1")?;
        create(lab, "m1", BETA, "w1")?;
        for nth in 0..40 {
            shoal(lab, "m1", &format!("node update --label-add nth={nth} m1"))?;
        }
        control(lab, "heal")?;
        says(lab, "m1", "doctor", "HistoryLost")?;
        says(lab, "w1", "info", "HistoryLost")?;
        answers(lab, W1, ALPHA)?;
        answers(lab, W1, ("kept", 8083))?;
        ensure!(get(lab, W1, BETA.1, "").is_err() && get(lab, M1, BETA.1, "").is_err());
        control(lab, "power-off w1")?;
        control(lab, "start w1")?;
        answers(lab, W1, ALPHA)?;

        shoal(lab, "m1", "init --force-new-cluster")?;
        answers(lab, W1, BETA)?;
        answers(lab, M1, BETA)?;
        ensure!(get(lab, W1, ALPHA.1, "").is_err() && !run(lab, "m1", "doctor")?.stdout.contains("HistoryLost"));

        // The same snapshot is restored once more, within the same minute.
        revert(lab, "m1", disk)?;
        says(lab, "m1", "doctor", "HistoryLost")?;
        shoal(lab, "m1", "init --force-new-cluster")?;
        create(lab, "m1", ALPHA, "w1")?;
        answers(lab, W1, ALPHA)
    })
}

#[test]
fn slow_a_manager_that_is_reverted_to_the_time_when_it_was_alone_stops() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 3, workers: 0 }, |lab| {
        shoal(lab, "m1", "init")?;
        let disk = snapshot(lab, "m1")?;
        for host in ["m2", "m3"] {
            join(lab, host, "manager", ("m1", M1))?.success()?;
        }
        lab.import("page")?;
        create(lab, "m2", ALPHA, "m2")?;
        answers(lab, M3, ALPHA)?;
        control(lab, "partition m1")?;
        revert(lab, "m1", disk)?;
        writes(lab, "m1")?;
        control(lab, "heal")?;
        says(lab, "m1", "network create -d overlay late", "E-LOG-BEHIND")?;
        says(lab, "m1", "info", "only this manager has acknowledged are lost")?;
        ensure!(run(lab, "m1", "init --force-new-cluster")?.stderr.contains("still manages the cluster"));

        shoal(lab, "m1", "leave --force")?;
        join(lab, "m1", "manager", ("m2", M2))?.success()?;
        answers(lab, M1, ALPHA)?;
        has_voters(lab, "m2", 3)?;
        control(lab, "power-off m3")?;
        writes(lab, "m2")
    })
}

#[test]
fn slow_one_of_three_managers_is_reverted_and_no_write_is_lost() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 0 }, |lab| {
        lab.import("page")?;
        let disk = snapshot(lab, "m3")?;
        writes(lab, "m3")?;
        create(lab, "m3", ALPHA, "m1")?;
        answers(lab, M3, ALPHA)?;
        revert(lab, "m3", disk)?;
        writes(lab, "m1")?;
        create(lab, "m1", BETA, "m2")?;
        answers(lab, M1, BETA)?;
        says(lab, "m1", "doctor", "demote it and promote it again")?;

        shoal(lab, "m1", "node demote m3")?;
        says(lab, "m3", "node ls", "not a manager")?;
        shoal(lab, "m1", "node promote m3")?;
        control(lab, "power-off m2")?;
        writes(lab, "m3")?;
        answers(lab, M3, ALPHA)
    })
}

#[test]
fn slow_only_one_of_two_survivors_continues_the_cluster() -> anyhow::Result<()> {
    in_lab(Shape { managers: 4, workers: 0 }, |lab| {
        lab.import("page")?;
        create(lab, "m1", ALPHA, "m1")?;
        answers(lab, M2, ALPHA)?;
        control(lab, "power-off m3 m4")?;
        let hosts = ["m1", "m2"];
        let said = thread::scope(|scope| {
            let both = hosts.map(|host| scope.spawn(move || run(lab, host, "init --force-new-cluster")));
            both.map(|one| one.join().expect("it does not panic"))
        });
        let said = said.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        let winners = Vec::from_iter(hosts.into_iter().zip(&said).filter(|(_, said)| said.status.success()));
        ensure!(winners.len() == 1, "{} and {}", said[0], said[1]);
        let (winner, _) = winners.first().context("there is one")?;
        create(lab, winner, BETA, "m2")?;
        answers(lab, M1, BETA)?;
        answers(lab, M2, ALPHA)
    })
}

#[test]
fn a_host_that_joined_after_the_snapshot_keeps_its_containers() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 1 }, |lab| {
        shoal(lab, "m1", "init")?;
        let disk = snapshot(lab, "m1")?;
        join(lab, "w1", "worker", ("m1", M1))?.success()?;
        lab.import("page")?;
        shoal(lab, "w1", "run -d --name kept -p 8083:80 --hostname kept page serve")?;
        revert(lab, "m1", disk)?;
        says(lab, "m1", "doctor", &format!("HistoryLost {W1}"))?;
        says(lab, "w1", "info", "HistoryLost")?;
        let refused = run(lab, "w1", &format!("join {M1}"))?.failure(4)?;
        ensure!(refused.contains("HistoryLost"), "{refused}");
        answers(lab, W1, ("kept", 8083))?;
        shoal(lab, "m1", "init --force-new-cluster").map(drop)
    })
}

#[test]
fn slow_a_former_manager_that_is_reverted_stops_and_its_successor_goes_on() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        let disk = snapshot(lab, "m1")?;
        writes(lab, "m1")?;
        shoal(lab, "m1", "node promote w1")?;
        shoal(lab, "w1", "node demote m1")?;
        has_voters(lab, "w1", 1)?;
        create(lab, "w1", ALPHA, "w2")?;
        answers(lab, W2, ALPHA)?;
        revert(lab, "m1", disk)?;
        says(lab, "m1", "node update --label-add late=yes m1", "E-LOG-BEHIND")?;
        says(lab, "m1", "info", "E-LOG-BEHIND")?;
        ensure!(run(lab, "m1", "init --force-new-cluster")?.stderr.contains("still manages the cluster"));
        create(lab, "w1", BETA, "w2")?;
        answers(lab, W2, BETA)
    })
}

#[test]
fn slow_doctor_names_a_split_in_which_no_manager_stops_and_a_host_with_a_newer_ca() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        let disk = snapshot(lab, "m1")?;
        writes(lab, "m1")?;
        shoal(lab, "m1", "node promote w1")?;
        shoal(lab, "w1", "node demote m1")?;
        has_voters(lab, "w1", 1)?;
        revert(lab, "m1", disk)?;
        writes(lab, "m1")?;
        ["m1", "w1"].into_iter().try_for_each(|host| says(lab, host, "doctor", "ClusterSplit"))?;

        shoal(lab, "m1", "leave --force")?;
        eventually("m1 is removed", SETTLE_TIMEOUT, || shoal(lab, "w1", "node rm m1"))?;
        join(lab, "m1", "worker", ("w1", W1))?.success()?;
        let disk = snapshot(lab, "w1")?;
        writes(lab, "w1")?;
        shoal(lab, "w1", "ca rotate")?;
        revert(lab, "w1", disk)?;
        says(lab, "w1", "doctor", "trusts another CA")
    })
}

#[test]
fn slow_a_host_of_a_lost_history_never_becomes_the_node_that_has_got_its_id() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 2 }, |lab| {
        shoal(lab, "m1", "init")?;
        lab.import("page")?;
        let disk = snapshot(lab, "m1")?;
        join(lab, "w1", "worker", ("m1", M1))?.success()?;
        create(lab, "m1", ALPHA, "w1")?;
        answers(lab, W1, ALPHA)?;
        revert(lab, "m1", disk)?;
        join(lab, "w2", "worker", ("m1", M1))?.success()?;
        create(lab, "m1", BETA, "w2")?;
        answers(lab, W2, BETA)?;
        says(lab, "m1", "doctor", "HistoryLost")?;
        control(lab, "power-off w2")?;
        shoal(lab, "m1", "init --force-new-cluster")?;
        says(lab, "m1", "doctor", &format!("HistoryLost {W1}"))?;
        control(lab, "start w2")?;
        answers(lab, M1, BETA)?;
        says(lab, "w1", "info", "is another host now")
    })
}

#[test]
fn slow_a_reverted_manager_that_costs_the_quorum_is_named_and_the_other_can_go_on() -> anyhow::Result<()> {
    in_lab(Shape { managers: 2, workers: 0 }, |lab| {
        lab.import("page")?;
        let nodes = run(lab, "m1", "node ls --format json")?.json::<Value>()?;
        let m1_leads = nodes.iter().any(|node| node["Raft"] == "leader" && node["Hostname"] == "m1");
        let (leader, other) = if m1_leads { ("m1", "m2") } else { ("m2", "m1") };
        let disk = lab.dir(other)?.join("snapshot");
        copy_dir(lab.data(other)?.to_owned(), disk.clone())?;
        create(lab, leader, ALPHA, leader)?;
        answers(lab, M1, ALPHA)?;
        revert(lab, other, disk)?;
        says(lab, leader, "doctor", &format!("restart the daemon of {leader}"))?;
        shoal(lab, leader, "init --force-new-cluster")?;
        create(lab, leader, BETA, leader)?;
        answers(lab, M1, BETA)
    })
}

#[test]
fn slow_a_volume_that_had_moved_in_the_lost_history_is_named() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        shoal(lab, "m1", "node update --availability pause w1")?;
        shoal(lab, "m1", "service create --name db -p 8080:80 --mount source=rows,target=/www/data page serve")?;
        shoal(lab, "m1", "node update --availability active w1")?;
        let disk = snapshot(lab, "m1")?;
        writes(lab, "m1")?;
        shoal(lab, "m1", "volume move rows --to w1")?;
        revert(lab, "m1", disk)?;
        says(lab, "m1", "doctor", "HistoryLost")?;
        shoal(lab, "m1", "init --force-new-cluster")?;
        says(lab, "m1", "doctor", "but w1 has one from the history that the managers have lost")
    })
}
