//! Hosts that all get new addresses at once. The tests take the steps of the manual.

use super::*;

const MOVED_M1: &str = "172.31.0.21";
const MOVED_M2: &str = "172.31.0.22";
const MOVED_M3: &str = "172.31.0.23";
const MOVED_W1: &str = "172.31.0.24";

/// Cuts the power of these hosts, and boots each at its new address.
fn boot_elsewhere(lab: &Lab, hosts: &[(&str, &str)]) -> anyhow::Result<()> {
    let names = Vec::from_iter(hosts.iter().map(|(host, _)| *host)).join(" ");
    control(lab, &format!("power-off {names}"))?;
    for (host, address) in hosts {
        fs::write(lab.dir(host)?.join("daemon.toml"), format!("advertise-addr = '{address}'"))?;
        // The lab boots a host with its first address, so the daemon does not start yet.
        let said = lab.lab(["start", host])?;
        ensure!(said.stderr.contains("shoal join MANAGER_ADDRESS"), "{said}");
        let script = format!(
            "ip -4 address flush dev eth0; ip address add {address}/24 dev eth0; ip route replace default via 172.31.0.1"
        );
        lab.exec(host, ["sh", "-ec", &script])?.success()?;
    }
    control(lab, &format!("start {names}"))
}

/// Runs a database that needs a label of this host, and stores the host's name in its volume.
fn create_database(lab: &Lab, host: &str, port: u16) -> anyhow::Result<()> {
    shoal(lab, "m1", &format!("node update --label-add disk={host} {host}"))?;
    let place = format!("--constraint node.labels.disk=={host} --mount source=rows-{host},target=/www/data");
    shoal(lab, "m1", &format!("service create --name db-{host} -p {port}:80 {place} page serve"))?;
    let script = format!("echo {host} >/www/data/row");
    lab.shoal("m1", ["exec", &format!("db-{host}.1"), "sh", "-c", &script])?.success().map(drop)
}

/// Only a new task proves that the label is still there, so this asks for one with another host name.
fn has_label_and_row(lab: &Lab, through: &str, host: &str, port: u16) -> anyhow::Result<()> {
    let update = format!("service update -d --hostname moved db-{host}");
    eventually("the managers take a change", SETTLE_TIMEOUT, || shoal(lab, "m1", &update))?;
    eventually(&format!("a new task on {host} has the row"), SETTLE_TIMEOUT, || {
        let pages = [get(lab, through, port, "")?, get(lab, through, port, "data/row")?];
        ensure!(pages == ["moved", host], "{pages:?}");
        Ok(())
    })
}

#[test]
fn a_worker_that_has_moved_with_its_manager_joins_it_and_keeps_its_node() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        create_database(lab, "w1", 8080)?;
        let token = shoal(lab, "m1", "join-token -q manager")?;
        let with_token = |address| run(lab, "w1", &format!("join --token {} {address}", token.trim()));
        ensure!(with_token(M1)?.failure(4)?.contains("in a cluster already"));

        boot_elsewhere(lab, &[("m1", MOVED_M1), ("w1", MOVED_W1)])?;
        says(lab, "w1", "doctor", "shoal join MANAGER_ADDRESS")?;
        let refused = run(lab, "w1", &format!("join {MOVED_W1}"))?.failure(4)?;
        ensure!(refused.contains("not a manager's"), "{refused}");
        writes(lab, "m1")?;
        // Neither form changes the role, and the command can be repeated.
        for said in [with_token(MOVED_M1)?.success()?, shoal(lab, "w1", &format!("join {MOVED_M1}"))?] {
            ensure!(said.contains("is a worker"), "{said}");
        }
        has_label_and_row(lab, MOVED_M1, "w1", 8080)
    })
}

#[test]
fn slow_managers_that_all_move_at_once_keep_their_labels_and_data() -> anyhow::Result<()> {
    in_lab(Shape { managers: 3, workers: 1 }, |lab| {
        lab.import("page")?;
        let databases = [("m1", 8081), ("m3", 8083), ("w1", 8084)];
        databases.into_iter().try_for_each(|(host, port)| create_database(lab, host, port))?;
        shoal(lab, "m2", "run -d --name kept --restart always -p 8082:80 --hostname kept page serve")?;
        // The manual chooses the manager with the longest log. After this change, m1 has all that matters.
        writes(lab, "m1")?;
        boot_elsewhere(lab, &[("m1", MOVED_M1), ("m2", MOVED_M2), ("m3", MOVED_M3), ("w1", MOVED_W1)])?;
        for host in ["m1", "m2", "m3"] {
            says(lab, host, "doctor", "'shoal join ADDRESS' here")?;
        }

        for address in [MOVED_M2, MOVED_M3] {
            let said = run(lab, "m1", &format!("join {address}"))?;
            ensure!(said.status.success() && said.stderr.contains("no quorum"), "{said}");
        }
        let said = shoal(lab, "m1", "init --force-new-cluster")?;
        ensure!(said.contains("Workers now") && !said.contains("Removed"), "{said}");
        for host in ["m2", "m3", "w1"] {
            shoal(lab, host, &format!("join {MOVED_M1}"))?;
        }
        shoal(lab, "m1", "node promote m2 m3")?;

        databases.into_iter().try_for_each(|(host, port)| has_label_and_row(lab, MOVED_M2, host, port))?;
        answers(lab, MOVED_M2, ("kept", 8082))?;
        // The others vote again, and the worker knows where they are.
        control(lab, "power-off m1")?;
        writes(lab, "m2")?;
        create(lab, "m2", ("web", 8080), "w1")?;
        answers(lab, MOVED_M3, ("web", 8080))
    })
}
