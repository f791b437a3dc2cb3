//! Servers as clouds make them. 203.0.113.0/24 plays the public network. The lab's own addresses are private ones on the
//! public link, which carry ssh and lead nowhere else, like DigitalOcean's anchor addresses.

use anyhow::{Context as _, ensure};
use shoal_tests::{Lab, Output, Shape, in_lab_without_cluster};

use crate::lab::remote::laptop::Laptop;

/// The servers, each with the last byte of the addresses that it is given.
const SERVERS: [(&str, u8); 3] = [("m1", 11), ("m2", 12), ("w2", 22)];
const CREATE: &str = "shoal cluster create prod ssh://root@m1 ssh://root@m2";
const ADD: &str = "shoal node add ssh://root@w2";

/// Replaces a server's firewall. Like `ufw limit ssh`, it refuses the sixth connection in a row.
const FIREWALL: &str = "nft -f - <<E
table inet cloud
delete table inet cloud
table inet cloud {
    chain input {
        type filter hook input priority -10
        iif lo accept
        tcp dport 2222 ct state new limit rate over 2/minute burst 5 packets reject
        tcp dport 2377 ip daddr 172.31.0.0/24 drop
        ip daddr 10.0.0.0/16 ip saddr != 10.0.0.0/16 reject
        tcp dport 2377 meta nfproto ipv6 reject with tcp reset
    }
}
E";

struct Cloud<'l> {
    lab: &'l Lab,
    laptop: Laptop<'l>,
}

#[test]
fn slow_servers_use_a_network_that_works_with_one_login_each_and_a_choice_can_be_changed() -> anyhow::Result<()> {
    in_lab_without_cluster(Shape { managers: 2, workers: 2 }, |lab| {
        let cloud = &Cloud { lab, laptop: Laptop::with_sshd_on(lab, &["m1", "m2", "w2"])? };
        without_a_network(cloud).context("without a network")?;
        with_a_public_network(cloud).context("the public network")?;
        with_a_private_network(cloud).context("a private network")?;
        with_a_locked_root(cloud).context("a locked root")
    })
}

fn without_a_network(cloud: &Cloud<'_>) -> anyhow::Result<()> {
    cloud.on("m2", "busybox httpd -p 80 -h /run/remote/bin")?;
    let said = cloud.run(CREATE)?.failure(1)?;
    cloud.on("m2", "kill $(ss -Hltnp 'sport = :80' | sed 's/.*pid=\\([0-9]*\\).*/\\1/')")?;
    has(&said, "ssh://root@m2: port 80/TCP is in use by busybox")?;
    has(&said, "172.31.0.11 from ssh://root@m2: no answer")?;
    has(&said, "fd5a:10ab::b from ssh://root@m2: connection refused")?;
    has(&cloud.on("m1", "shoal info")?, "Cluster: inactive")
}

fn with_a_public_network(cloud: &Cloud<'_>) -> anyhow::Result<()> {
    for (host, byte) in SERVERS {
        cloud.on(host, &format!("ip address add 203.0.113.{byte}/24 dev eth0"))?;
    }
    // An earlier release has guessed.
    cloud.on("m1", "shoal init --advertise-addr 172.31.0.11")?;
    has(&cloud.run(CREATE)?.failure(1)?, "run 'shoal leave --force'")?;
    cloud.on("m1", "shoal leave --force")?;
    cloud.succeeds(CREATE)?;
    has(&cloud.on("m1", "shoal info")?, "Overlays: encrypted")?;
    cloud.is_connected("m2", "203.0.113.12", "203.0.113.11")
}

/// As at Hetzner, each address is alone in its subnet, and all packets pass a gateway.
fn with_a_private_network(cloud: &Cloud<'_>) -> anyhow::Result<()> {
    let gateway = "ip address add 10.0.0.1/24 dev br0; cd /proc/sys/net/ipv4/conf; echo 0 | tee */send_redirects";
    cloud.lab.at_switch(["sh", "-ec", gateway])?.success()?;
    let attach = |(host, byte)| {
        let link =
            format!("ip link add private link eth0 up type macvlan; ip address add 10.0.0.{byte}/32 dev private");
        cloud.on(host, &format!("{link}; ip route add 10.0.0.1 dev private; ip route add 10.0.0.0/16 via 10.0.0.1"))
    };
    let end_cluster = |hosts: &[&str]| hosts.iter().try_for_each(|it| cloud.on(it, "shoal leave --force").map(drop));
    attach(SERVERS[0])?;
    attach(SERVERS[1])?;
    let said = cloud.run(&format!("{CREATE} --subnet 10.0.0.0/16"))?.failure(1)?;
    has(&said, "ssh://root@m1 is in the cluster as 203.0.113.11, which is not in 10.0.0.0/16")?;
    end_cluster(&["m2", "m1"])?;
    has(&cloud.run(&format!("{CREATE} --subnet 10.9.0.0/16"))?.failure(1)?, "has no address in 10.9.0.0/16")?;
    cloud.run(&format!("{CREATE} --subnet 10.9.0.0"))?.failure(2)?;
    // Nothing says that the context's cluster has ended on m1.
    has(&cloud.run("shoal cluster create prod ssh://root@m2")?.failure(4)?, "shoal context rm prod")?;

    has(&cloud.run(&format!("{CREATE} --default-addr-pool 10.77.0.1/16"))?.failure(2)?, "a base address")?;
    cloud.succeeds(&format!("{CREATE} --default-addr-pool 10.77.0.0/16 --default-addr-pool-mask-length 26"))?;
    has(&cloud.on("m1", "shoal network create -d overlay blue; shoal network inspect blue")?, "10.77.0.0/26")?;
    has(&cloud.run(&format!("{CREATE} --default-addr-pool 10.78.0.0/16"))?.failure(1)?, "pools are 10.77.0.0/16")?;
    cloud.is_connected("m2", "10.0.0.12", "10.0.0.11")?;
    has(&cloud.run(ADD)?.failure(1)?, "10.0.0.11 from ssh://root@w2")?;
    attach(SERVERS[2])?;
    cloud.succeeds(ADD)?;
    cloud.is_connected("w2", "10.0.0.22", "10.0.0.11")?;

    end_cluster(&["w2", "m2", "m1"])?;
    cloud.succeeds(&format!("{CREATE} --subnet 203.0.113.0/24 --encrypted=false"))?;
    has(&cloud.on("m1", "shoal info")?, "Overlays: not encrypted")?;
    cloud.is_connected("m2", "203.0.113.12", "203.0.113.11")
}

/// cloud-init gives root's key a command that names the right user. It ends with 142, and in older versions with 0.
fn with_a_locked_root(cloud: &Cloud<'_>) -> anyhow::Result<()> {
    cloud.on("w2", r#"sed -i 's|^|command="sh /run/remote/refuse" |' /run/remote/key.pub"#)?;
    for status in [142, 0] {
        let script = format!(r#"printf "\033[2JUse the user debian.\r\n\n"; exit {status}"#);
        cloud.lab.exec("w2", ["sh", "-c", r#"printf '%s\n' "$0" >/run/remote/refuse"#, &script])?.success()?;
        let said = cloud.run(ADD)?.failure(1)?;
        has(&said, "Use the user debian.")?;
        ensure!(said.chars().all(|c| c == '\n' || !c.is_control()), "{said:?}");
    }
    Ok(())
}

impl Cloud<'_> {
    fn on(&self, host: &str, line: &str) -> anyhow::Result<String> {
        self.lab.exec(host, ["sh", "-ec", line])?.success()
    }

    /// Runs a command on the laptop. It may log in once at each server that it names, and `node add` also at the manager.
    fn run(&self, line: &str) -> anyhow::Result<Output> {
        SERVERS.iter().try_for_each(|(host, _)| self.on(host, FIREWALL).map(drop))?;
        let before = self.laptop.logins()?;
        let output = self.laptop.sh(line)?;
        let logins = self.laptop.logins()? - before;
        ensure!(logins <= 2, "{logins} logins for {output}");
        // What stays is the login that the user's commands share.
        let left = self.laptop.sh("ls shoal-ssh-0 | grep -xE '.{16}'")?.stdout;
        ensure!(left.is_empty(), "a login as root is still open after {output}");
        Ok(output)
    }

    fn succeeds(&self, line: &str) -> anyhow::Result<()> {
        self.run(line)?.success().map(drop)
    }

    /// Fails unless the host's kernel has a connection from that address to the manager's.
    fn is_connected(&self, host: &str, from: &str, to: &str) -> anyhow::Result<()> {
        has(&self.on(host, &format!("ss -Htn state established src {from} dst {to}:2377"))?, to)
    }
}

fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected {part:?} in: {text}");
    Ok(())
}
