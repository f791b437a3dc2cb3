//! Faults that stay, and a client that has to be answered all the same.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Serves the variable `RELEASE`, and exits on a host that has the file `/run/host/bad`.
const WEB: &str = "--no-resolve-image --publish 8080:80 --env RELEASE=one --update-monitor 1s --restart-delay 1s \
    --stop-signal KILL --mount type=bind,source=/run/host,target=/host,readonly \
    page sh -c '[ ! -e /host/bad ] && echo $RELEASE >/www/index.html && exec httpd -f -h /www'";

fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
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
fn a_single_server_works_again_at_a_new_address() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 0 }, |lab| {
        prepare(lab)?;
        sh(lab, "m1", &format!("shoal service create --name web {WEB}"))?;
        lab.lab(["stop", "m1"])?.success()?;
        sh(lab, "m1", "ip address flush dev eth0 && ip address add 172.31.0.23/24 dev eth0")?;
        std::fs::write(lab.dir("m1")?.join("daemon.toml"), "advertise-addr = '172.31.0.23'")?;
        lab.lab(["start", "m1"])?.success()?;
        let update = "shoal service update --detach --no-resolve-image --env-add RELEASE=two web";
        eventually("the manager takes a change", SETTLE_TIMEOUT, || sh(lab, "m1", update))?;
        serves(lab, "172.31.0.23", "two")
    })
}
