//! Faults that stay. Each is repaired only after the clients are answered again, by name, published port, route and
//! floating address, through every host that the fault has left alone.

use std::{
    collections::BTreeSet,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use rand::{
    SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use shoal_tests::{Lab, Shape, eventually};

use crate::services::{HOSTS, Host, MANAGERS, address};

/// The clients must be answered within this time after a fault.
const BOUND: Duration = Duration::from_secs(150);
/// They must then be answered for this long, because some harm comes only when a task is given up.
const STEADY: Duration = Duration::from_secs(15);
/// After clients have failed for this long, `doctor` must have a finding.
const DIAGNOSED: Duration = Duration::from_secs(60);
const FLOATING: &str = "172.31.0.250";
/// It exits on a host that has the file `bad`. Its check fails while the host has `away`, and after `/cgi-bin/sicken`.
const WEB: &str = "--name web --replicas 2 --publish 0.0.0.0:8080:80 --route shop.test:80 --env RELEASE=0 --restart-delay 1s \
    --mount type=bind,source=/run/host,target=/host,readonly --health-interval 1s --health-retries 2 \
    --health-cmd 'test -e /tmp/well -a ! -e /host/away' --restart-max-attempts 3 --restart-window 30s \
    page sh -c '[ ! -e /host/bad ] && echo $RELEASE >/www/release && exec serve'";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// All replicas crash, and the program fails on one host from then on.
    BadHost,
    Deadlock,
    /// The checks of all replicas fail for 40 s.
    DependencyAway,
    /// No packet of an overlay reaches one host, during a release.
    BrokenOverlay,
    /// The holder of the floating address reaches no manager, during a release.
    ControlLost,
    /// A worker is off during a release.
    DeadHost,
    /// All managers are off, and the replicas on workers crash.
    CrashWithoutManagers,
    /// All managers are off, and a worker reboots.
    RebootWithoutManagers,
    /// The disk of a worker does not answer during a release.
    HungDisk,
    /// The disk of a worker is full when all replicas crash, and during a release.
    FullDisk,
}

/// A power cut would take the workers' own file systems away, so these have a cluster of their own.
const DISK_FAULTS: [Fault; 2] = [Fault::HungDisk, Fault::FullDisk];

const FAULTS: [Fault; 8] = [
    Fault::BadHost,
    Fault::Deadlock,
    Fault::DependencyAway,
    Fault::BrokenOverlay,
    Fault::ControlLost,
    Fault::DeadHost,
    Fault::CrashWithoutManagers,
    Fault::RebootWithoutManagers,
];

impl Fault {
    fn needs_disks(&self) -> bool {
        DISK_FAULTS.contains(self)
    }
}

struct Site<'a> {
    lab: &'a Lab,
    hosts: Vec<Host>,
    /// The hosts through which no client expects an answer.
    away: BTreeSet<Host>,
    release: u32,
}

/// Tries each fault that this shape can outlast, in an order that the seed chooses. Returns the faults that it has not.
pub(crate) fn run(program: &Path, shape: Shape, seed: u64) -> anyhow::Result<Vec<String>> {
    let (mut rng, mut faults, mut failed) =
        (StdRng::seed_from_u64(seed), [&DISK_FAULTS[..], &FAULTS].concat(), Vec::new());
    faults.retain(|fault| shape.workers > 0 || matches!(fault, Fault::Deadlock | Fault::DependencyAway));
    faults.shuffle(&mut rng);
    faults.sort_by_key(Fault::needs_disks);
    // After a failure the cluster may never recover, so the other faults get a new one.
    while let Some(has_disks) = faults.last().map(Fault::needs_disks) {
        let lab = Lab::up_of(program, shape)?;
        let mut site = Site::deploy(&lab, has_disks).inspect_err(|_| lab.print_logs())?;
        while let Some(fault) = faults.pop_if(|fault| fault.needs_disks() == has_disks) {
            let what = format!("{}+{} hosts, {fault:?}", shape.managers, shape.workers);
            match site.outlast(fault, &mut rng) {
                Ok(failing) => println!("ok  {what}: clients failed for {failing:.0?}"),
                Err(error) => {
                    println!("FAILED  {what}: {error:#}\n{}", site.manage("service ps web").unwrap_or_default());
                    failed.push(what);
                    break;
                }
            }
        }
        lab.down()?;
    }
    Ok(failed)
}

impl<'a> Site<'a> {
    fn deploy(lab: &'a Lab, has_disks: bool) -> anyhow::Result<Self> {
        let hosts = HOSTS.into_iter().filter(|host| lab.hosts().any(|it| it == *host)).collect();
        let site = Self { lab, hosts, away: BTreeSet::new(), release: 0 };
        site.workers().into_iter().filter(|_| has_disks).try_for_each(|host| give_disk(lab, host, lab.data(host)?))?;
        lab.import("page")?;
        site.everywhere("mkdir /run/host")?;
        let on_workers = if site.workers().is_empty() { "" } else { "--constraint node.role==worker" };
        let create = "service create --no-resolve-image --network blue --update-monitor 2s";
        site.manage("network create -d overlay blue")?;
        site.manage(&format!("{create} --name client --mode global page idle"))?;
        site.manage(&format!("{create} {on_workers} {WEB}"))?;
        site.manage(&format!("address create {FLOATING} {on_workers}"))?;
        site.await_answers()?;
        Ok(site)
    }

    /// Returns for how long clients have failed before the repair.
    fn outlast(&mut self, fault: Fault, rng: &mut StdRng) -> anyhow::Result<Duration> {
        let victim = self.workers().choose(rng).copied().unwrap_or("m1");
        let (failing, data) =
            (self.cause(fault, victim).and_then(|()| self.await_answers()), self.lab.data(victim)?.display());
        // A frozen file system would outlast the lab.
        if fault == Fault::HungDisk {
            self.away.remove(victim);
            self.sh(victim, &format!("fsfreeze --unfreeze {data}"))?;
        } else if fault == Fault::FullDisk {
            self.sh(victim, &format!("rm -f {data}/ballast"))?;
        }
        let failing = failing?;
        for host in std::mem::take(&mut self.away) {
            if self.sh(host, "nft delete table inet fault").is_err() {
                self.lab.lab(["start", host])?.success()?;
            }
        }
        self.everywhere("mkdir -p /run/host && rm -f /run/host/*")?;
        self.await_answers().context("after the repair")?;
        // The next fault needs a replica on two hosts, and all attempts.
        self.manage("service update -q --no-resolve-image --force web")?;
        self.manage("service rebalance web")?;
        Ok(failing)
    }

    fn cause(&mut self, fault: Fault, victim: Host) -> anyhow::Result<()> {
        match fault {
            Fault::BadHost => self.sh(victim, "touch /run/host/bad").and_then(|_| self.in_replicas("kill 1")),
            Fault::Deadlock => self.in_replicas("rm /tmp/well"),
            Fault::DependencyAway => {
                self.everywhere("touch /run/host/away")?;
                thread::sleep(Duration::from_secs(40));
                self.everywhere("rm /run/host/away")
            }
            Fault::BrokenOverlay => self.drop_input(victim, "udp dport 4789").and_then(|()| self.release()),
            Fault::ControlLost => {
                let has_it = |host: &Host| self.sh(host, &format!("ip address | grep {FLOATING}")).is_ok();
                let holder = self.workers().into_iter().find(has_it).context("nobody has the floating address")?;
                self.drop_input(holder, "tcp sport 2377").and_then(|()| self.release())
            }
            Fault::DeadHost => self.power_off(victim).and_then(|()| self.release()),
            Fault::HungDisk => {
                self.away.insert(victim);
                self.sh(victim, &format!("fsfreeze --freeze {}", self.lab.data(victim)?.display()))
                    .and_then(|_| self.release())
            }
            Fault::FullDisk => {
                let ballast = self.lab.data(victim)?.join("ballast");
                self.sh(victim, &format!("fallocate -l 4G {0}; cat /dev/zero >>{0}; true", ballast.display()))?;
                self.in_replicas("kill 1")?;
                // A new task that gets there sooner fails the update.
                eventually("the host reports its disk", BOUND, || self.manage("node ls | grep DiskLow"))?;
                self.release()
            }
            Fault::CrashWithoutManagers => self.power_off_managers().and_then(|()| self.in_replicas("kill 1")),
            Fault::RebootWithoutManagers => {
                self.power_off_managers()?;
                self.lab.lab(["power-off", victim])?.success()?;
                self.lab.lab(["start", victim])?.success()?;
                self.sh(victim, "mkdir -p /run/host").map(drop)
            }
        }
    }

    /// Waits until all clients are answered steadily. Returns when the last request failed.
    fn await_answers(&self) -> anyhow::Result<Duration> {
        let (began, mut failed_after, mut is_diagnosed) = (Instant::now(), Duration::ZERO, false);
        while began.elapsed() < failed_after + STEADY {
            thread::sleep(Duration::from_millis(500));
            let Err(error) = self.ask_all() else { continue };
            failed_after = began.elapsed();
            if failed_after > BOUND {
                bail!("clients still fail after {BOUND:?}: {error:#}");
            }
            if failed_after > DIAGNOSED && !std::mem::replace(&mut is_diagnosed, true) {
                let said = self.lab.shoal(self.present().next().context("no host is left")?, ["doctor"])?;
                ensure!(!said.stdout.contains("Nothing is wrong"), "doctor finds nothing, although {error:#}");
            }
        }
        Ok(failed_after)
    }

    fn ask_all(&self) -> anyhow::Result<()> {
        let is_right = |said: String| {
            ensure!(
                said.lines().eq([&*self.release.to_string(); 4]),
                "release {} is wanted, and not {said:?}",
                self.release
            );
            Ok(())
        };
        let entries = self.present().map(|host| address(host).to_string()).chain([FLOATING.to_owned()]);
        for url in entries.flat_map(|entry| [8080, 80].map(|port| format!("http://{entry}:{port}/release?[1-4]"))) {
            let curl =
                ["curl", "-fsS", "--fail-early", "-m", "2", "-H", "Host: shop.test", "-H", "Connection: close", &url];
            self.lab.at_switch(curl)?.success().and_then(is_right).with_context(|| url.clone())?;
        }
        let requests = "for n in 1 2 3 4; do timeout 2 wget -qO- web/release || exit; done";
        self.present().try_for_each(|host| {
            let inside = format!("shoal exec $({}) sh -c '{requests}'", own_tasks("client"));
            self.sh(host, &inside).and_then(is_right).with_context(|| format!("the name web on {host}"))
        })
    }

    fn release(&mut self) -> anyhow::Result<()> {
        self.release += 1;
        self.manage(&format!("service update -d --no-resolve-image --env-add RELEASE={} web", self.release)).map(drop)
    }

    /// The end of the container may cut the command short, so its status says nothing.
    fn in_replicas(&self, line: &str) -> anyhow::Result<()> {
        let reached = self.present().map(|host| {
            self.sh(host, &format!("for it in $({}); do echo $it; shoal exec $it {line}; done; true", own_tasks("web")))
        });
        ensure!(!reached.collect::<anyhow::Result<String>>()?.is_empty(), "no replica runs");
        Ok(())
    }

    fn drop_input(&mut self, host: Host, matched: &str) -> anyhow::Result<()> {
        self.away.insert(host);
        drop_input(self.lab, host, matched)
    }

    fn power_off(&mut self, host: Host) -> anyhow::Result<()> {
        self.away.insert(host);
        self.lab.lab(["power-off", host])?.success().map(drop)
    }

    fn power_off_managers(&mut self) -> anyhow::Result<()> {
        let managers = Vec::from_iter(self.present().filter(|host| MANAGERS.contains(host)));
        managers.into_iter().try_for_each(|host| self.power_off(host))
    }

    fn workers(&self) -> Vec<Host> {
        self.hosts.iter().copied().filter(|host| !MANAGERS.contains(host)).collect()
    }

    fn present(&self) -> impl Iterator<Item = Host> {
        self.hosts.iter().copied().filter(|host| !self.away.contains(host))
    }

    fn everywhere(&self, line: &str) -> anyhow::Result<()> {
        self.present().try_for_each(|host| self.sh(host, line).map(drop))
    }

    fn manage(&self, line: &str) -> anyhow::Result<String> {
        self.sh("m1", &format!("shoal {line}"))
    }

    fn sh(&self, host: &str, line: &str) -> anyhow::Result<String> {
        sh(self.lab, host, line)
    }
}

pub(crate) fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-c", line])?.success()
}

/// Moves a directory of the host's daemon to a file system of its own.
pub(crate) fn give_disk(lab: &Lab, host: &str, dir: &Path) -> anyhow::Result<()> {
    let (dir, image) = (dir.display(), format!("{}.img", lab.data(host)?.display()));
    lab.lab(["stop", host])?.success()?;
    sh(
        lab,
        host,
        &format!("mkfs.ext4 -q -m 0 -d {dir} {image} 4G && mount -o loop {image} {dir} && rmdir {dir}/lost+found"),
    )?;
    lab.lab(["start", host])?.success().map(drop)
}

/// Drops the packets that arrive at the host and match this expression of nftables.
pub(crate) fn drop_input(lab: &Lab, host: &str, matched: &str) -> anyhow::Result<()> {
    let chain = format!("chain it {{ type filter hook prerouting priority -300; {matched} drop; }}");
    sh(lab, host, &format!("echo 'table inet fault {{ {chain}\n}}' | nft -f -")).map(drop)
}

/// The command that lists the containers of a service on its own host. It needs no manager.
pub(crate) fn own_tasks(service: &str) -> String {
    format!("shoal ps -q --filter name={service} --filter status=running")
}
