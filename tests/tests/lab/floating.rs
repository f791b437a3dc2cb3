//! Floating addresses: one host has each, whatever happens to daemons, managers, hosts and the link.

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{collections::BTreeSet, time::Duration};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const V4: &str = "172.31.0.250";
const V6: &str = "fd5a:10ab::250";
/// The router has these.
const TAKEN: [&str; 2] = ["172.31.0.1", "fd5a:10ab::1"];
const ON_WORKERS: &str = "--constraint node.role==worker";

#[test]
fn an_address_stays_without_daemons_and_moves_when_its_host_is_lost_or_drained() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        lab.import("page")?;
        shoal(lab, "service create --name web --constraint node.hostname==w2 -p 80:80 page serve")?;
        shoal(lab, "service create --name door --constraint node.hostname==m1 -p 81:80 page serve")?;
        refuses_what_cannot_float(lab)?;
        for taken in TAKEN {
            shoal(lab, &format!("address create -d {taken}"))?;
        }
        for address in [V4, V6] {
            shoal(lab, &format!("address create -d {address} --service web {ON_WORKERS}"))?;
        }
        shoal(lab, &format!("service update -d --publish-add {V4}:82:80 door"))?;
        listed(lab, "w2", "w1")?;
        served_by(lab, "w2")?;
        eventually("a trace passes the holder", SETTLE_TIMEOUT, || {
            let hops = shoal(lab, &format!("trace node:w1 {V4}:82"))?;
            ensure!(hops.lines().any(|hop| hop.contains(" w2 ") && hop.contains("out through shxfff")), "{hops}");
            Ok(())
        })?;
        ensure!(!lab.shoal("m1", ["doctor"])?.stdout.contains("door"), "a host without the address has a finding");
        shoal(lab, "service update -d --publish-add 172.31.0.251:83:80 door")?;
        let found = lab.shoal("m1", ["doctor", "--format", "{{.Code}} {{.Object}}"])?;
        ensure!(found.stdout.contains("AddressUnheld door"), "{found}");

        // Neither a daemon nor a manager is needed to keep it, or to move it.
        lab.lab(["kill", "w2", "m1"])?.success()?;
        let renewals = || lab.exec("w2", ["timeout", "3", "ip", "-4", "monitor", "address"]);
        eventually("the failover agent renews it", SETTLE_TIMEOUT, || {
            ensure!(renewals()?.stdout.contains(V4));
            Ok(())
        })?;
        ensure!(answering(lab)?.len() == 1 && holders(lab)? == ["w2"]);
        lab.lab(["partition", "w2"])?.success()?;
        served_by(lab, "w1")?;
        ensure!(holders(lab)? == ["w1", "w2"]);
        lab.lab(["heal"])?.success()?;
        held_by(lab, &["w2"])?;
        lab.lab(["start", "w2"])?.success()?;
        lab.lab(["start", "m1"])?.success()?;
        // A standby that the new leader does not hear from is not named any more.
        eventually("the standby has a session again", SETTLE_TIMEOUT, || {
            let info = lab.shoal("w1", ["info"])?.success()?;
            ensure!(info.contains("Managers reached: yes"), "{info}");
            Ok(())
        })?;
        listed(lab, "w2", "w1")?;

        lab.lab(["power-off", "w2"])?.success()?;
        served_by(lab, "w1")?;
        eventually("a port that is bound to the address has moved too", SETTLE_TIMEOUT, || {
            lab.at_switch(["curl", "-sSf", "--noproxy", "*", "--max-time", "1", &format!("http://{V4}:82/")])?.success()
        })?;
        shoal(lab, "service rm web")?;
        lab.lab(["start", "w2"])?.success()?;
        listed(lab, "w1", "w2")?;
        held_by(lab, &["w1"])?;

        // Its daemon replaces a failover agent that has ended.
        let agent = eventually("the standby has a failover agent", SETTLE_TIMEOUT, || {
            Some(failover_agents(lab, "w2")?).filter(|pid| !pid.is_empty()).context("it has none")
        })?;
        lab.exec("w2", ["sh", "-c", &format!("kill -9 {agent}")])?.success()?;
        shoal(lab, "node update --availability drain w1")?;
        served_by(lab, "w2")?;
        held_by(lab, &["w2"])?;

        for taken in TAKEN {
            let row = row(lab, taken)?;
            ensure!(row["Holder"] == "" && row["Problem"].to_string().contains("another machine"), "{row}");
        }
        for host in lab.hosts() {
            let log = std::fs::read_to_string(lab.dir(host)?.join("daemon.log"))?;
            let mut took = log.lines().filter(|line| line.contains("took a floating address"));
            // Cut off, a host cannot know better.
            ensure!(host == "w2" || took.all(|line| line.contains(V4) || line.contains(V6)), "{log}");
        }
        lab.shoal("w2", ["leave"])?.success()?;
        held_by(lab, &[])?;
        shoal(lab, "node update --availability active w1")?;
        held_by(lab, &["w1"])?;
        shoal(lab, &format!("address rm {V4} {V6} {}", TAKEN.join(" ")))?;
        held_by(lab, &[])?;
        ensure!(shoal(lab, "address ls -q")?.is_empty());
        eventually("the failover agents end", SETTLE_TIMEOUT, || {
            lab.hosts().try_for_each(|host| {
                ensure!(failover_agents(lab, host)?.is_empty(), "on {host}");
                Ok(())
            })
        })
    })
}

#[test]
fn a_host_without_carrier_is_replaced_and_doctor_says_when_no_standby_is_left() -> anyhow::Result<()> {
    const ADDRESS: &str = "198.51.100.50";
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let at_switch = |line: String| lab.at_switch(line.split(' '))?.success();
        let plug = |host: &str, how: &str| at_switch(format!("ip link set lan-{host} {how}"));
        at_switch("ip link add lan up address 02:00:c6:33:64:01 type bridge".into())?;
        at_switch("ip address add 198.51.100.1/24 dev lan".into())?;
        for (n, host) in lab.hosts().enumerate() {
            at_switch(format!("ip link add lan-{host} up master lan type veth peer eth1 netns {}", lab.init(host)?))?;
            let script = format!("ip address add 198.51.100.1{n}/24 dev eth1; ip link set eth1 up");
            lab.exec(host, ["sh", "-ec", &script])?.success()?;
        }
        let answers = |host: &str| {
            eventually(&format!("{host} answers for the address"), SETTLE_TIMEOUT, || {
                let mac = lab.exec(host, ["ip", "-brief", "link", "show", "eth1"])?.success()?;
                let mac = mac.split_whitespace().nth(2).context("a MAC address")?;
                let said = at_switch(format!("busybox arping -c 1 -w 1 -I lan {ADDRESS}"))?;
                ensure!(said.contains(mac), "{said}");
                Ok(())
            })
        };
        let with_standby = |is_wanted: &dyn Fn(&str) -> bool| {
            eventually("the address has a holder and this standby", SETTLE_TIMEOUT, || {
                let row = row(lab, ADDRESS)?;
                let [holder, standby] =
                    ["Holder", "Standby"].map(|key| row[key].as_str().unwrap_or_default().to_owned());
                ensure!(!holder.is_empty() && is_wanted(&standby), "{row}");
                Ok((holder, standby))
            })
        };
        let doctor = || anyhow::Ok(lab.shoal("m1", ["doctor", "--format", "{{.Code}} {{.Message}}"])?.stdout);
        eventually("a host reports the subnet", SETTLE_TIMEOUT, || {
            shoal(lab, &format!("address create -d {ADDRESS}"))
        })?;
        let (holder, standby) = with_standby(&|standby| !standby.is_empty())?;

        plug(&standby, "down")?;
        let (same, third) = with_standby(&|new| !new.is_empty() && new != standby)?;
        ensure!(same == holder && !doctor()?.contains("Standby"));

        plug(&holder, "down")?;
        answers(&third)?;
        eventually("doctor says that no standby is left", SETTLE_TIMEOUT, || {
            let found = doctor()?;
            ensure!(found.contains(&format!("StandbyMissing no host could take it from {third}")), "{found}");
            ensure!(found.contains(&format!("{standby} has no carrier")), "{found}");
            Ok(())
        })?;
        with_standby(&str::is_empty)?;

        plug(&standby, "up")?;
        ensure!(with_standby(&|new| new == standby)?.0 == third && !doctor()?.contains("Standby"));
        Ok(())
    })
}

fn refuses_what_cannot_float(lab: &Lab) -> anyhow::Result<()> {
    for (line, why) in [
        ("create 172.31.0.101", "belongs to w1"),
        ("create 172.31.0.255", "subnet"),
        ("create 198.51.100.7", "subnet"),
        ("create 172.31.0.250/24", "without a prefix length"),
        ("create 172.31.0.250 --service wbe", "wbe"),
        ("create 172.31.0.250 --constraint disk", "KEY==VALUE"),
        ("rm 172.31.0.250", "172.31.0.250"),
    ] {
        let said = lab.shoal("m1", format!("address {line}").split(' '))?;
        ensure!(!said.status.success() && said.stderr.contains(why), "{said}");
    }
    Ok(())
}

fn shoal(lab: &Lab, line: &str) -> anyhow::Result<String> {
    lab.shoal("m1", line.split(' '))?.success()
}

fn row(lab: &Lab, address: &str) -> anyhow::Result<Value> {
    let rows = lab.shoal("m1", ["address", "ls", "--format", "json"])?.json::<Value>()?;
    rows.into_iter().find(|row| row["Address"] == address).context("it is listed")
}

fn listed(lab: &Lab, holder: &str, standby: &str) -> anyhow::Result<()> {
    eventually(&format!("{holder} is listed as the holder"), SETTLE_TIMEOUT, || {
        for address in [V4, V6] {
            let row = row(lab, address)?;
            let is_well = row["Problem"] == "" || row["Problem"] == "its service does not exist";
            ensure!(row["Holder"] == holder && row["Standby"] == standby && is_well, "{row}");
        }
        Ok(())
    })
}

/// The workers whose kernels have both addresses. An error if one has only one of them.
fn holders(lab: &Lab) -> anyhow::Result<Vec<&'static str>> {
    let mut found = Vec::new();
    for host in ["w1", "w2"] {
        let addresses = lab.exec(host, ["ip", "-brief", "address"])?.success()?;
        let [v4, v6] = [format!("{V4}/32"), format!("{V6}/128")].map(|address| addresses.contains(&address));
        ensure!(v4 == v6, "{host}: {addresses}");
        found.extend(v4.then_some(host));
    }
    Ok(found)
}

fn held_by(lab: &Lab, hosts: &[&str]) -> anyhow::Result<()> {
    eventually(&format!("{hosts:?} have the addresses"), SETTLE_TIMEOUT, || {
        let holders = holders(lab)?;
        ensure!(holders == hosts, "{holders:?}");
        Ok(())
    })
}

/// The MAC addresses that answer `arping`.
fn answering(lab: &Lab) -> anyhow::Result<BTreeSet<String>> {
    let said = lab.at_switch(["busybox", "arping", "-b", "-c", "2", "-w", "2", "-I", "br0", V4])?.stdout;
    Ok(said.split('[').skip(1).filter_map(|rest| Some(rest.split_once(']')?.0.to_owned())).collect())
}

/// Waits until the router reaches a published port at both addresses, and does so at this host.
fn served_by(lab: &Lab, host: &str) -> anyhow::Result<()> {
    let mac = lab.exec(host, ["cat", "/sys/class/net/eth0/address"])?.success()?;
    eventually(&format!("{host} serves the addresses"), SETTLE_TIMEOUT, || {
        for (address, url) in [(V4, format!("http://{V4}:81/")), (V6, format!("http://[{V6}]:81/"))] {
            lab.at_switch(["curl", "-sSf", "--noproxy", "*", "--max-time", "1", &url])?.success()?;
            let neighbour = lab.at_switch(["ip", "neighbour", "show", address])?.success()?;
            ensure!(neighbour.contains(mac.trim()), "{neighbour}");
        }
        Ok(())
    })
}

/// The process ids on this host.
fn failover_agents(lab: &Lab, host: &str) -> anyhow::Result<String> {
    Ok(lab.exec(host, ["pgrep", "-f", "^shoal float"])?.stdout.trim().to_owned())
}
