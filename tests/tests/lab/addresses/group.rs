//! Networks as a Compose file means them. `tests/scripts/compose-networks.sh` records the answers of Docker Compose.

use anyhow::ensure;
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{SETTLE_TIMEOUT, sh};

const DATA: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/compose/networks");

/// Gives each host the project's image. Returns the directory with its files.
pub(crate) fn import_tools(lab: &Lab) -> anyhow::Result<PathBuf> {
    let root = lab.dir("m1")?.join("tools");
    sh(lab, "m1", &format!("{DATA}/image.sh {}", root.display()))?;
    let import = format!("shoal image import -c 'ENV PATH=/bin' {}.tar 127.0.0.1:1/tools:1", root.display());
    lab.hosts().try_for_each(|host| sh(lab, host, &import).map(drop))?;
    Ok(root)
}

fn takes_the_vpn(lab: &Lab, after: &str) -> anyhow::Result<()> {
    eventually(&format!("a name and a connection take the VPN after {after}"), SETTLE_TIMEOUT, || {
        let seen =
            sh(lab, "m1", "shoal exec networks_app.1 timeout 3 wget -qO- http://far.example.test/cgi-bin/client")?;
        ensure!(seen.trim() == "192.168.77.2", "{seen}");
        Ok(())
    })
}

/// Which member gives the service its name may change with the members.
fn members_change(lab: &Lab) -> anyhow::Result<()> {
    let file = lab.dir("m1")?.join("members.yaml");
    let up = |keys: &[&str], flag: &str| {
        let common = "image: '127.0.0.1:1/tools:1', pull_policy: never, restart: always, stop_grace_period: 0s, \
                      deploy: {update_config: {monitor: 0s}}, command: [sh, -c, 'echo >>/d/starts; exec sleep 999']";
        let volumes = |key: &str| if key == "first" { "[]" } else { "[/d]" };
        let member =
            |key: &&str| format!("  {key}: {{{common}, network_mode: 'service:net', volumes: {}}}\n", volumes(key));
        fs::write(&file, format!("services:\n  net: {{{common}}}\n{}", String::from_iter(keys.iter().map(member))))?;
        lab.exec("m1", ["sh", "-c", &format!("shoal up -p members -f {} {flag}", file.display())])
    };
    let starts = |key: &str| {
        let lines =
            sh(lab, "m1", &format!("shoal compose -p members -f {} exec -T {key} cat /d/starts", file.display()))?;
        anyhow::Ok(lines.lines().count())
    };
    up(&["keeper"], "")?.success()?;
    ensure!(up(&["first", "keeper"], "")?.failure(4)?.contains("deploy with --prune"));
    up(&["first", "keeper"], "--prune")?.success()?;
    ensure!(starts("keeper")? == 2);
    up(&["keeper", "second"], "--prune")?.success()?;
    ensure!((starts("keeper")?, starts("second")?) == (3, 1));
    sh(lab, "m1", &format!("shoal compose -p members -f {} stop", file.display()))?;
    up(&["second"], "--prune")?.success()?;
    ensure!(starts("second")? == 2);
    Ok(())
}

#[test]
fn containers_see_what_they_see_under_compose_and_nothing_leaves_beside_a_vpn() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 2 }, |lab| {
        let (root, dir) = (import_tools(lab)?.display().to_string(), lab.dir("m1")?);
        sh(lab, "w2", &format!("shoal leave && {DATA}/outside.sh {root}"))?;
        sh(lab, "m1", "shoal node update --availability drain w1")?;
        let dump = |host: &str| dir.join(format!("{host}.dump"));
        for host in ["m1", "w1"] {
            fs::write(lab.dir(host)?.join("resolv.conf"), "nameserver 203.0.113.7\n")?;
            let listen = format!("tcpdump -lni eth0 'host 203.0.113.7' >{} 2>&1 </dev/null &", dump(host).display());
            sh(lab, host, &format!("ip route add 203.0.113.7 via 172.31.0.250; {listen}"))?;
            eventually("tcpdump listens", SETTLE_TIMEOUT, || {
                sh(lab, host, &format!("grep listening {}", dump(host).display()))
            })?;
        }
        let answers = sh(lab, "m1", &format!("{DATA}/steps.sh shoal {root}"))?;
        ensure!(answers == fs::read_to_string(Path::new(DATA).join("answers.txt"))?, "{answers}");
        // Debian's Docker Engine is too old for the way in which Compose asks for it.
        let mac = sh(lab, "m1", "shoal exec networks_core.1 cat /sys/class/net/eth0/address")?;
        ensure!(mac.trim() == "02:00:00:00:00:10", "{mac}");
        takes_the_vpn(lab, "the start")?;

        let compose = |line: &str| sh(lab, "m1", &format!("cd {DATA} && {line}"));
        compose("shoal compose up later")?;
        // The container may take the command with it.
        compose("{ shoal compose exec -T vpn kill 1 || [ $? = 137 ]; }")?;
        eventually("the VPN has started again", SETTLE_TIMEOUT, || {
            compose("shoal compose exec -T vpn sh -c '[ $(cut -d\\  -f22 /proc/1/stat) -gt 0 ]; wg show vpn0'")
        })?;
        takes_the_vpn(lab, "its restart")?;
        compose("RELEASE=2 shoal up app")?;
        takes_the_vpn(lab, "a release")?;
        sh(lab, "m1", "shoal node update --availability active w1")?;
        sh(lab, "m1", "shoal service update --constraint-add node.hostname==w1 networks_app")?;
        takes_the_vpn(lab, "a move")?;

        sh(
            lab,
            "m1",
            "shoal service update --sidecar-add '--name extra --stop-timeout 0 127.0.0.1:1/tools:1 sleep 999' networks_app",
        )?;
        let deploy = format!("cd {DATA} && shoal stack deploy --resolve-image never -c compose.yaml networks");
        let refused = lab.exec("m1", ["sh", "-c", &deploy])?.failure(4)?;
        ensure!(refused.contains("would remove the sidecar extra"), "{refused}");
        compose(&format!("{deploy} --prune"))?;
        takes_the_vpn(lab, "stack deploy")?;

        members_change(lab)?;

        for host in ["m1", "w1"] {
            // The host's own request shows that tcpdump has seen everything before it.
            sh(lab, host, "curl -sS -m3 --local-port 12345 http://203.0.113.7/")?;
            let seen = eventually("tcpdump sees the host", SETTLE_TIMEOUT, || {
                let seen = fs::read_to_string(dump(host))?;
                ensure!(seen.contains(".12345"));
                Ok(seen)
            })?;
            let is_leak =
                |line: &&str| line.contains("example.test") || (line.contains(".7.80") && !line.contains(".12345"));
            ensure!(!seen.lines().any(|line| is_leak(&line)), "{seen}");
        }
        Ok(())
    })
}
