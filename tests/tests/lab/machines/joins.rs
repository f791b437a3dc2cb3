//! A command succeeds, and `doctor` is green, only if the cluster works.

use super::*;
use shoal_tests::in_lab_without_cluster;

#[test]
fn slow_a_join_fails_if_the_advertised_address_leads_nowhere() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 1, workers: 1 }, |lab| {
        with_a_private_link(lab).context("a private link")?;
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
        create(lab, "m1", ("web", 8080), "w1")?;
        answers(lab, M1, ("web", 8080))
    })
}

/// As in a cloud, the hosts have a private link besides the one with the default route, and a database is in another subnet
/// of the private network.
fn with_a_private_link(lab: &Lab) -> anyhow::Result<()> {
    let on = |host, script: &str| lab.exec(host, ["sh", "-ec", script])?.success();
    let warnings = |said: Output| said.clone().success().map(|_| said.stderr);
    let join = |flags: &str| {
        let token = shoal(lab, "m1", "join-token -q worker")?;
        run(lab, "w1", &format!("join --token {} 10.0.200.11{flags}", token.trim()))
    };
    let end_cluster = || ["w1", "m1"].into_iter().try_for_each(|host| shoal(lab, host, "leave --force").map(drop));
    lab.at_switch(["ip", "address", "add", "10.0.0.250/32", "dev", "lo"])?.success()?;
    for (host, byte) in [("m1", 11), ("w1", 21)] {
        on(
            host,
            &format!(
                "ip link add private link eth0 up type macvlan mode bridge; ip address add 10.0.200.{byte}/24 dev private"
            ),
        )?;
        eventually("the link runs", SETTLE_TIMEOUT, || on(host, "ip link show private | grep 'state UP'"))?;
    }

    let said = warnings(run(lab, "m1", "init")?)?;
    ensure!(said.contains(&format!("advertises {M1}, but it also has 10.0.200.11 on private.")), "{said}");
    let said = warnings(join("")?)?;
    ensure!(!said.contains("warning"), "{said}");
    // It has joined over the private link, but the manager advertises the other one.
    let node = shoal(lab, "m1", "node inspect w1")?;
    ensure!(node.contains(&format!("\"Addr\": \"{W1}\"")), "{node}");
    end_cluster()?;

    let said = run(lab, "m1", "init --advertise-addr eth7")?.failure(2)?;
    ensure!(said.contains("(eth0, private)"), "{said}");
    let said = warnings(run(lab, "m1", "init --advertise-addr private")?)?
        + &warnings(join(" --advertise-addr private:2377")?)?;
    ensure!(!said.contains("warning"), "{said}");
    lab.import("page")?;
    shoal(lab, "m1", "network create -d overlay --attachable blue")?;
    shoal(lab, "m1", "run -d --name far --network blue page idle")?;
    let ask = "ping -c1 -W2 far && ping -c1 -W2 10.0.0.250";
    eventually("the other host and the database answer", SETTLE_TIMEOUT, || {
        lab.shoal("w1", ["run", "--rm", "--network", "blue", "page", "sh", "-c", ask])?.success()
    })?;
    on("w1", "ss -Htn state established src 10.0.200.21 dst 10.0.200.11:2377 | grep .")?;
    end_cluster()?;
    ["m1", "w1"].into_iter().try_for_each(|host| on(host, "ip link delete private").map(drop))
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
