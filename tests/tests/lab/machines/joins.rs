//! A command succeeds, and `doctor` is green, only if the cluster works.

use super::*;
use shoal_tests::in_lab_without_cluster;

#[test]
fn slow_a_join_fails_if_the_advertised_address_leads_nowhere() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 1 }, |lab| {
        // VirtualBox gives each machine this address.
        for host in ["m1", "w1"] {
            lab.exec(host, ["ip", "address", "add", "10.0.2.15/24", "dev", "eth0"])?.success()?;
        }
        shoal(lab, "m1", "init --advertise-addr 10.0.2.15")?;
        let refused = join(lab, "w1", "worker", ("m1", M1))?;
        ensure!(!refused.status.success() && refused.stderr.contains("advertise 10.0.2.15"), "{refused}");
        ensure!(shoal(lab, "m1", "node ls -q")?.lines().count() == 1);

        fs::write(lab.dir("m1")?.join("daemon.toml"), format!("advertise-addr = '{M1}'"))?;
        control(lab, "stop m1")?;
        control(lab, "start m1")?;
        says(lab, "m1", "join-token worker", M1)?;
        join(lab, "w1", "worker", ("m1", M1))?.success()?;
        lab.import("page")?;
        create(lab, "m1", ("web", 8080), "w1")?;
        answers(lab, M1, ("web", 8080))
    })
}

#[test]
fn slow_doctor_names_two_managers_that_do_not_connect_and_a_join_survives_a_lost_one() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        let rule =
            format!("table inet apart {{ chain in {{ type filter hook input priority 0; ip saddr {M2} drop; }}; }}");
        lab.exec("m3", ["nft", &rule])?.success()?;
        says(lab, "m1", "doctor", "m2 cannot call m3")?;

        lab.exec("m3", ["nft", "delete table inet apart"])?.success()?;
        shoal(lab, "w1", "leave")?;
        control(lab, "power-off m2")?;
        writes(lab, "m1")?;
        join(lab, "w1", "worker", ("m1", M1))?.success().map(drop)
    })
}

#[test]
fn a_new_manager_has_the_log_at_once_and_a_host_that_was_off_finds_it() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        control(lab, "power-off w2")?;
        shoal(lab, "m1", "node promote w1")?;
        shoal(lab, "m1", "node demote m1")?;
        has_voters(lab, "w1", 1)?;
        control(lab, "power-off m1")?;
        writes(lab, "w1")?;
        create(lab, "w1", ("web", 8080), "w2")?;
        control(lab, "start w2")?;
        answers(lab, W2, ("web", 8080))
    })
}
