//! A cluster with an object of each kind, made by the program of a release, and what that program shows of it.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_proto::pb;

use super::{clock, surface::REMOVED};
use crate::{Lab, Output, Shape, control, eventually};

pub const RECORDED: Shape = Shape { managers: 1, workers: 1 };
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// More entries than lie between two snapshots.
const FILLER_ENTRIES: usize = 5_200;

/// What every release can make.
const FIRST: &[&str] = &[
    "network create -d overlay --attachable --ipv6 --label tier=front blue",
    "network create -d bridge --subnet 172.28.5.0/24 local",
    "network create -d macvlan --subnet 192.0.2.0/24 -o parent=eth0 lan",
    "node update --label-add disk=ssd w1",
    "service create --name gone --network blue --stop-grace-period 1s tiny /busybox sleep 1d",
    "service rm gone",
    "service create --name lan --network lan --stop-grace-period 1s tiny /busybox sleep 1d",
    "service create --name web --network blue -p 8080:80 --constraint node.hostname==m1 --stop-grace-period 1s \
     tiny /busybox httpd -f -h /",
    "service update --env-add A=1 web",
    "service create --name each --mode global --network blue --stop-grace-period 1s tiny /busybox sleep 1d",
    "run -d --name box --restart always --network blue -p 8081:80 -v data:/data tiny /busybox sleep 1d",
    "exec box /busybox cp /hello /data/in-volume",
    "exec box /busybox cp /hello /in-container",
    "run --name ended --network local tiny /busybox cat /hello",
];

/// What the releases with feature level 5 can make too.
const LEVEL_5: &[&str] = &[
    "user create ana --grant deploy:shop --no-invitation",
    "address create 172.31.0.250",
    "network create -d overlay --policy enforce strict",
    "service create --name guarded --network strict --allow-from guarded:80 --update-monitor 0s \
     --stop-grace-period 1s tiny /busybox sleep 1d",
];

/// What the releases with feature level 6 can make too.
const LEVEL_6: &[&str] = &[
    "service create --name routed --no-resolve-image --network blue --route routed.test:80 --update-monitor 0s \
     --stop-grace-period 1s tiny /busybox httpd -f -h /",
    "exec loose_db.1 /busybox cp /hello /unnamed/in-volume",
];

/// What the releases with feature level 7 can make too.
const LEVEL_7: &[&str] = &[
    "exec copied_app.1 /busybox cp /hello /site/by-task",
    "compose -p copied stop idle",
    "network create -d overlay --opt host-access reached",
];

/// What the releases with feature level 8 can make too.
const LEVEL_8: &[&str] = &[
    "network create -d overlay --subnet 10.9.0.0/24 pinned",
    "network update --label-add tier=back pinned",
    "service create --name pinned --endpoint-mode dnsrr --network name=pinned,ip=10.9.0.52 --update-monitor 0s \
     --stop-grace-period 1s tiny /busybox sleep 1d",
];

/// What the releases with feature level 9 can make too.
const LEVEL_9: &[&str] = &[
    "network create -d overlay --subnet 10.8.0.0/24 --host-add outside=192.0.2.10 grown",
    "service create --name marked --endpoint-mode dnsrr --network name=grown,mac-address=02:00:00:00:00:52 \
     --update-monitor 0s --stop-grace-period 1s tiny /busybox sleep 1d",
    "network update --subnet 10.8.0.0/23 grown",
];

/// A project with a writable copy of a directory, and a service whose output outlasts its stop.
const COPIED: &str = "
services:
  app:
    image: tiny
    command: /busybox sleep 1d
    init: true
    volumes: ['./site:/site']
    deploy: &here { update_config: { monitor: 0s }, placement: { constraints: [node.hostname==m1] } }
  idle:
    image: tiny
    command: /busybox tail -f /hello
    init: true
    deploy: *here
";

/// A project for `up`, with a sent mount and a volume without a name.
const PROJECT: &str = "
services:
  db:
    image: tiny
    command: /busybox sleep 1d
    init: true
    volumes: [/unnamed, './hello:/sent:ro']
    deploy: { update_config: { monitor: 0s }, placement: { constraints: [node.hostname==m1] } }
";

const STACK: &str = "
services:
  db:
    image: tiny
    command: /busybox sleep 1d
    init: true
    secrets: [key]
    volumes: ['rows:/rows']
    deploy: { update_config: { monitor: 0s }, placement: { constraints: [node.hostname==m1] } }
volumes: { rows: {} }
secrets: { key: { file: ./hello } }
";

/// Commands on m1 that print JSON, each with the parts of its output that an upgrade and a reboot leave as they are.
const SHOWN: &[(&str, &[&str])] = &[
    ("version", &[]),
    ("info", &["/Swarm/NodeID", "/Swarm/Cluster/ID"]),
    ("node ls", &["/ID", "/Hostname", "/Status", "/Role"]),
    ("node inspect m1 w1", &["/ID", "/CreatedAt", "/Spec", "/Status/Addr"]),
    ("node ps m1", &[]),
    ("network ls", &["/ID", "/Name", "/Driver"]),
    ("network inspect blue local lan", &["/Id", "/Created", "/IPAM/Config", "/Labels", "/VNI"]),
    ("service ls", &["/ID", "/Name", "/Replicas", "/Ports"]),
    ("service inspect web each", &["/ID", "/CreatedAt", "/Version", "/Spec", "/Endpoint"]),
    ("service inspect lan", &["/ID", "/Spec"]),
    ("service ps web", &[]),
    ("inspect web.1", &["/ServiceID", "/Slot", "/DesiredState", "/Status/State", "/State/Status", "/Config/Cmd"]),
    ("ps -a", &[]),
    ("inspect box", &["/Id", "/Created", "/State/Status", "/Mounts", "/NetworkSettings/Networks"]),
    ("inspect ended", &["/Id", "/State/Status", "/State/ExitCode"]),
    ("image ls", &["/ID"]),
    ("volume inspect data", &["/Name"]),
    ("volume ls", &[]),
    ("stack ls", &["/Name", "/Services"]),
    ("secret ls", &["/Name"]),
    ("secret inspect shop_key", &["/Spec"]),
    ("service inspect shop_db", &["/ID", "/Spec"]),
    ("user ls", &["/Name", "/Grants"]),
    ("audit --tail 1", &[]),
    ("address ls", &["/Address"]),
    ("network inspect strict", &["/Id", "/Policy"]),
    ("service inspect guarded", &["/ID", "/Spec"]),
    ("route ls", &[]),
    ("service inspect routed loose_db", &["/ID", "/Spec"]),
    ("service inspect copied_app copied_idle", &["/ID", "/Spec"]),
    ("stack history copied", &["/Number"]),
    ("network inspect pinned", &["/Id", "/Labels"]),
    ("service inspect pinned", &["/ID", "/Spec"]),
    ("network inspect grown", &["/Id", "/IPAM/Config"]),
    ("service inspect marked", &["/ID", "/Spec"]),
];

/// By command. It lacks the commands that the release did not have.
pub type Outputs = BTreeMap<String, Vec<Value>>;

/// A lab, and the program that its user runs.
#[derive(Debug, Clone, Copy)]
pub struct User<'a> {
    pub lab: &'a Lab,
    pub program: &'a Path,
}

impl User<'_> {
    pub fn run(self, host: &str, line: &str) -> anyhow::Result<Output> {
        self.lab.exec(host, [self.program.as_os_str()].into_iter().chain(line.split_whitespace().map(AsRef::as_ref)))
    }

    fn knows(self, command: &str) -> anyhow::Result<bool> {
        Ok(self.run("m1", &format!("{command} --help"))?.status.success())
    }

    fn has_level_9(self) -> anyhow::Result<bool> {
        Ok(self.run("m1", "network update --help")?.stdout.contains("--host-add"))
    }

    /// Creates the objects. `files`: a directory for the image and the stack.
    fn furnish(self, files: &Path) -> anyhow::Result<()> {
        fs::write(files.join("hello"), "hello\n")?;
        fs::write(files.join("stack.yml"), STACK)?;
        fs::write(files.join("project.yml"), PROJECT)?;
        fs::write(files.join("copied.yml"), COPIED)?;
        fs::create_dir(files.join("site"))?;
        fs::write(files.join("site/index.html"), "hello\n")?;
        tar(files, &["-chf", "tiny.tar", "hello", "-C", "/bin", "busybox"])?;
        let files = files.display();
        for host in self.lab.hosts() {
            self.run(host, &format!("image import {files}/tiny.tar tiny"))?.success()?;
        }
        FIRST.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        if self.knows("stack deploy")? {
            self.run("m1", &format!("stack deploy -c {files}/stack.yml shop"))?.success()?;
        }
        if self.knows("user create")? {
            LEVEL_5.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        }
        if self.knows("snapshot setup")? {
            self.run("m1", &format!("up -f {files}/project.yml -p loose --resolve-image never"))?.success()?;
            LEVEL_6.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        }
        if self.knows("stack history")? {
            self.run("m1", &format!("up -f {files}/copied.yml -p copied --resolve-image never"))?.success()?;
            LEVEL_7.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        }
        if self.knows("ipam pools")? {
            LEVEL_8.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        }
        if self.has_level_9()? {
            LEVEL_9.iter().try_for_each(|line| self.run("m1", line)?.success().map(drop))?;
        }
        Ok(())
    }

    fn outputs(self) -> anyhow::Result<Outputs> {
        let mut unknown = Vec::new();
        if !self.knows("stack deploy")? {
            unknown.extend(["volume", "stack", "secret", "shop"]);
        }
        if !self.knows("user create")? {
            unknown.extend(["user", "audit", "address", "strict", "guarded"]);
        }
        if !self.knows("snapshot setup")? {
            unknown.push("route");
        }
        if !self.knows("stack history")? {
            unknown.push("copied");
        }
        if !self.knows("ipam pools")? {
            unknown.push("pinned");
        }
        if !self.has_level_9()? {
            unknown.extend(["grown", "marked"]);
        }
        let known = SHOWN.iter().filter(|(line, _)| !unknown.iter().any(|word| line.contains(word)));
        known.map(|(line, _)| Ok(((*line).to_owned(), self.json(line)?))).collect()
    }

    fn json(self, line: &str) -> anyhow::Result<Vec<Value>> {
        self.run("m1", &format!("{line} --format json"))?.json()
    }

    /// Waits until the cluster has all that a release has shown, and checks that it works.
    pub fn finds(self, before: &Outputs) -> anyhow::Result<()> {
        eventually("the cluster is at this build's level", SETTLE_TIMEOUT, || {
            let check = self.run("m1", "cluster upgrade --check --format json")?.json::<Value>()?.remove(0);
            ensure!(check["Level"] == check["Nodes"][0]["Level"], "{check}");
            Ok(())
        })?;
        eventually("the cluster has switched to its tunnels", SETTLE_TIMEOUT, || {
            let info = self.json("info")?.remove(0);
            ensure!(info["Swarm"]["Cluster"]["Encrypted"] == true, "{}", self.run("m1", "info")?);
            Ok(())
        })?;
        for (line, same) in SHOWN {
            let Some(before) = before.get(*line) else { continue };
            eventually(line, SETTLE_TIMEOUT, || compare(line, before, &self.json(line)?, same))?;
        }
        for line in ["exec box /busybox cat /data/in-volume", "exec box /busybox cat /in-container", "logs ended"] {
            ensure!(self.run("m1", line)?.success()? == "hello\n", "{line}");
        }
        if before.contains_key("route ls") {
            eventually("a volume without a name has its file", SETTLE_TIMEOUT, || {
                self.run("m1", "exec loose_db.1 /busybox cat /unnamed/in-volume")?.success()
            })?;
        }
        if before.contains_key("stack history copied") {
            eventually("a copy has its files, and a stopped service its output", SETTLE_TIMEOUT, || {
                let files =
                    self.run("m1", "exec copied_app.1 /busybox cat /site/index.html /site/by-task")?.success()?;
                let output = self.run("m1", "service logs copied_idle")?.success()?;
                ensure!(files == "hello\nhello\n" && output.contains("hello"), "{files:?} {output:?}");
                Ok(())
            })?;
        }
        if before.contains_key("service inspect pinned") {
            eventually("a service has its fixed address", SETTLE_TIMEOUT, || {
                let addresses = self.run("m1", "exec pinned.1 /busybox ip address")?.success()?;
                ensure!(addresses.contains("10.9.0.52/"), "{addresses}");
                Ok(())
            })?;
        }
        if before.contains_key("service inspect marked") {
            eventually("a service has its MAC address, and resolves its network's name", SETTLE_TIMEOUT, || {
                let links = self.run("m1", "exec marked.1 /busybox ip address")?.success()?;
                let answer = self.run("m1", "exec marked.1 /busybox nslookup -type=a outside")?.stdout;
                ensure!(links.contains("02:00:00:00:00:52") && answer.contains("192.0.2.10"), "{links}{answer}");
                Ok(())
            })?;
        }
        eventually("the name, the VIP and the port of web answer", SETTLE_TIMEOUT, || {
            self.run("m1", "exec box /busybox wget -O- http://web/hello")?.success()?;
            self.lab.exec("w1", ["curl", "-sSf", "-m", "2", "http://127.0.0.1:8080/hello"])?.success()
        })?;
        let vips = &self.json("service inspect lan")?[0]["Endpoint"]["VirtualIPs"];
        ensure!(vips == &Value::Array(Vec::new()), "a VIP on a macvlan network leads nowhere: {vips}");
        for host in self.lab.hosts() {
            let info = self.run(host, "info --format json")?.json::<Value>()?.remove(0);
            ensure!(info["Swarm"]["Error"] == "", "{host}: {info}");
        }
        Ok(())
    }
}

const CHANGED: &[(&str, &str)] = &[
    // Earlier releases gave the name of a volume, where Docker gives its path.
    ("inspect box", "/Mounts/Source"),
    // ba15643 has changed its type, and is the later promise.
    ("inspect web.1", "/Node"),
    // A service of 65deef2 gives up its VIP on a macvlan network.
    ("network inspect blue local lan", "/Services/lan"),
    ("network inspect blue local lan", "/IPAM/Config/Used"),
];

/// Each row has the fields of before, with the same types, and the same values at these places.
fn compare(line: &str, before: &[Value], now: &[Value], same: &[&str]) -> anyhow::Result<()> {
    let mut lost = Vec::new();
    let pairs: Vec<(&Value, &Value)> = match same {
        [] => before.iter().take(1).zip(now).collect(),
        _ => before.iter().zip(now).collect(),
    };
    ensure!(!now.is_empty() && (same.is_empty() || before.len() == now.len()), "{before:?} is now {now:?}");
    for (before, now) in pairs {
        differences(before, Some(now), "", false, &mut lost);
        let known: Vec<_> = same.iter().filter_map(|at| Some((at, before.pointer(at)?))).collect();
        ensure!(known.is_empty() == same.is_empty(), "the release has none of {same:?}");
        for (at, before) in known {
            differences(before, now.pointer(at), at, true, &mut lost);
        }
    }
    lost.retain(|(at, _)| !CHANGED.contains(&(line, at)) && !REMOVED.contains(&format!("{line} {at}").as_str()));
    ensure!(lost.is_empty(), "{lost:#?}");
    Ok(())
}

fn differences(before: &Value, now: Option<&Value>, at: &str, by_value: bool, found: &mut Vec<(String, String)>) {
    match (before, now) {
        // The keys of these are ids of tasks, which a reboot replaces.
        (Value::Object(_), Some(Value::Object(_))) if at == "/Containers" => {}
        // The keys are the hosts that run a network's tasks, and the new tasks may run on others.
        (Value::Object(before), Some(Value::Object(now))) if at == "/Hosts" => {
            before.values().for_each(|host| differences(host, now.values().next(), "/Hosts/*", by_value, found));
        }
        (Value::Object(before), Some(Value::Object(now))) => {
            before
                .iter()
                .for_each(|(key, value)| differences(value, now.get(key), &format!("{at}/{key}"), by_value, found));
        }
        (Value::Array(before), Some(Value::Array(now))) if !by_value || before.len() == now.len() => {
            before.iter().zip(now).for_each(|(before, now)| differences(before, Some(now), at, by_value, found));
        }
        (_, Some(now)) if before == now => {}
        (_, Some(now))
            if !by_value && (before.is_null() || std::mem::discriminant(before) == std::mem::discriminant(now)) => {}
        (_, now) => {
            found.push((at.to_owned(), format!("was {before}, is {}", now.map_or("gone".into(), Value::to_string))))
        }
    }
}

fn lab_of(program: &Path, shape: Shape) -> anyhow::Result<Lab> {
    Lab::up_with(shape, None, &["--daemon", program.to_str().context("the path of the program is text")?])
}

/// Writes into `dir` what the release shows, and the data directories of its hosts after a power cut. If it can, also a
/// backup and the plan of a stack.
pub(super) fn record(program: &Path, dir: &Path) -> anyhow::Result<()> {
    let (lab, files) = (lab_of(program, RECORDED)?, tempfile::tempdir()?);
    let (user, out) = (User { lab: &lab, program }, dir.display());
    user.furnish(files.path())?;
    // The same objects as in the snapshot that follows, so that a test can compare the two.
    eventually("the log rests while it is packed", SETTLE_TIMEOUT, || {
        tar(lab.data("m1")?, &["-cJf", &format!("{out}/early-log.tar.xz"), "raft"])
    })?;
    fill_log(&lab)?;
    user.run("m1", "run -d --name late --network blue tiny /busybox sleep 1d")?.success()?;
    fs::write(dir.join("outputs.json"), serde_json::to_string_pretty(&user.outputs()?)? + "\n")?;
    if user.knows("backup")? {
        user.run("m1", &format!("backup -o {out}/backup"))?.success()?;
        let plan = format!("stack deploy -c {}/stack.yml --plan {out}/plan planned", files.path().display());
        user.run("m1", &plan)?.success()?;
    }
    lab.lab(["power-off", "m1", "w1"])?.success()?;
    for host in lab.hosts() {
        // So that a record stays small, and has no program of others.
        replace_program(lab.data(host)?, "/dev/null")?;
        tar(lab.data(host)?, &["-cJf", &format!("{out}/{host}.tar.xz"), "."])?;
    }
    lab.down()
}

/// Writes entries that change nothing, until the log has a snapshot.
fn fill_log(lab: &Lab) -> anyhow::Result<()> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let mut control = control(&lab.dir("m1")?.join("shoal.sock"));
        for _ in 0..FILLER_ENTRIES {
            control.update_node(pb::UpdateNodeRequest { node: "m1".to_owned(), ..Default::default() }).await?;
        }
        Ok(())
    })
}

/// Gives the hosts of a lab without a cluster the recorded data directories, and starts `program` there with the clock at
/// the end of the record. Returns what the release has shown.
pub fn load(lab: &Lab, dir: &Path, program: &Path) -> anyhow::Result<Outputs> {
    let mut recorded = SystemTime::UNIX_EPOCH;
    lab.lab(["power-off", "m1", "w1"])?.success()?;
    for host in lab.hosts() {
        let data = lab.data(host)?;
        fs::remove_dir_all(data)?;
        fs::create_dir(data)?;
        tar(data, &["-xpf", &format!("{}/{host}.tar.xz", dir.display())])?;
        recorded = recorded.max(clock::last_change(data)?);
        replace_program(data, "/bin/busybox")?;
    }
    let daemon = lab.dir("m1")?.join("shoal-in-the-past");
    clock::write_wrapper(&daemon, program, recorded)?;
    lab.lab(["start".as_ref(), "--daemon".as_ref(), daemon.as_os_str(), "m1".as_ref(), "w1".as_ref()])?.success()?;
    Ok(serde_json::from_slice(&fs::read(dir.join("outputs.json"))?)?)
}

/// Upgrades three managers and two workers, each right after the other. All objects have to be there afterwards, and the
/// containers have to run on.
pub fn carry_over(old: &Path, new: &Path) -> anyhow::Result<()> {
    let (lab, files) = (lab_of(old, Shape { managers: 3, workers: 2 })?, tempfile::tempdir()?);
    let (before, after) = (User { lab: &lab, program: old }, User { lab: &lab, program: new });
    let upgraded = || {
        before.furnish(files.path())?;
        fill_log(&lab)?;
        let (outputs, tasks) = (before.outputs()?, before.run("m1", "service ps -q web each lan")?.success()?);
        let process = lab.first_process("m1", outputs["inspect box"][0]["Id"].as_str().context("it has an id")?)?;
        for host in lab.hosts() {
            lab.lab(["stop", host])?.success()?;
            lab.lab(["start".as_ref(), "--daemon".as_ref(), new.as_os_str(), host.as_ref()])?.success()?;
        }
        after.finds(&outputs)?;
        // The managers compare their states now, and one that differs ends.
        fill_log(&lab)?;
        after.finds(&outputs)?;
        let now = after.run("m1", "service ps -q web each lan")?.success()?;
        ensure!(now == tasks, "tasks were replaced: {}", after.run("m1", "service ps web each lan")?);
        ensure!(Path::new(&format!("/proc/{process}")).exists(), "the standalone container was restarted");
        after.run("m1", "service update --env-add A=2 each")?.success().map(drop)
    };
    upgraded().inspect_err(|_| lab.print_logs())?;
    lab.down()
}

/// Gives the program in a host's image the content of this file.
fn replace_program(data: &Path, content: &str) -> anyhow::Result<()> {
    let find = ["-type", "f", "-name", "busybox", "-exec", "cp", content, "{}", ";"];
    ensure!(Command::new("find").arg(data).args(find).status()?.success());
    Ok(())
}

fn tar(dir: &Path, args: &[&str]) -> anyhow::Result<()> {
    let said = Command::new("tar").args(["--xattrs", "--xattrs-include=*"]).args(args).current_dir(dir).output()?;
    ensure!(said.status.success(), "tar {args:?}: {}", String::from_utf8_lossy(&said.stderr));
    Ok(())
}
