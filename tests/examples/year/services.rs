//! The hosts, the three services, and their versions.

use std::{collections::BTreeSet, fs, net::Ipv4Addr, path::Path, time::Duration};

use anyhow::ensure;
use shoal_tests::{Lab, eventually};

pub(crate) type Host = &'static str;

pub(crate) const MANAGERS: [Host; 3] = ["m1", "m2", "m3"];
pub(crate) const HOSTS: [Host; 6] = ["m1", "m2", "m3", "w1", "w2", "w3"];
pub(crate) const DATABASES: [Service; 2] = [Service::Volume, Service::Shared];
pub(crate) const MIN_REPLICAS: u32 = 3;

/// The file among a database's data to which each of its servers appends its name, ten times a second.
pub(crate) const HEARTBEATS: &str = "heartbeats";
/// Nothing listens at this port of a lab's host.
pub(crate) const MISSING_IMAGE: &str = "127.0.0.1:1/missing:1";

/// A version fails as its variable `FAULT` says. One that fails late still answers, so that no failed request is its own
/// fault. It fails well within the monitor time: otherwise it would rightly replace all replicas.
const FAULTS: &str = "case $FAULT in start) exit 1 ;; late) (sleep 2; touch /tmp/sick; exec sleep 1d) & ;; esac";
const POLICIES: &str = "--update-monitor 6s --rollback-monitor 6s --update-timeout 30s --rollback-timeout 30s \
    --restart-delay 1s --health-interval 1s --health-retries 1 --health-start-period 20s --health-start-interval 250ms";
const START_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Service {
    /// nginx.
    Web,
    /// PostgreSQL on a volume.
    Volume,
    /// PostgreSQL on a directory that all hosts have.
    Shared,
}

impl Service {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Volume => "db-volume",
            Self::Shared => "db-shared",
        }
    }

    pub(crate) fn image(self) -> &'static str {
        match self {
            Self::Web => "nginx:1",
            Self::Volume | Self::Shared => "postgres:1",
        }
    }

    /// The port on every host.
    pub(crate) fn port(self) -> u16 {
        match self {
            Self::Web => 80,
            Self::Volume => 5432,
            Self::Shared => 5433,
        }
    }

    /// The arguments of the command that creates the service. It does not wait.
    pub(crate) fn create(self, shared: &Path) -> Vec<String> {
        let postgres = format!(
            "while :; do echo $SERVER >>/data/{HEARTBEATS}; sleep 0.1; done & \
             exec postgres -c 'listen_addresses=*' -c jit=off"
        );
        let (target, own, program) = match self {
            Self::Web => (
                80,
                format!("--replicas {MIN_REPLICAS} --constraint node.labels.web!=no --secret source=key-0,target=key"),
                "test -s /run/secrets/key && exec nginx -g 'daemon off;'",
            ),
            Self::Volume => (5432, "--mount src=rows,dst=/data".to_owned(), postgres.as_str()),
            Self::Shared => (
                5432,
                format!("--mount type=bind,src={},dst=/data,bind-data=shared", shared.display()),
                postgres.as_str(),
            ),
        };
        let (name, port) = (self.name(), self.port());
        let line = format!(
            "service create --detach --no-resolve-image --name {name} -p {port}:{target} {own} {POLICIES} \
             --env SERVER={{{{.Task.ID}}}}@{{{{.Node.Hostname}}}}"
        );
        let health = format!("test ! -e /tmp/sick && exec bash -c ': </dev/tcp/127.0.0.1/{target}'");
        let script = format!("{FAULTS}; {program}");
        let rest = ["--health-cmd", &health, self.image(), "sh", "-c", &script];
        line.split_whitespace().chain(rest).map(str::to_owned).collect()
    }
}

pub(crate) fn address(host: Host) -> Ipv4Addr {
    let (role, number) = host.split_at(1);
    let number: u8 = number.parse().expect("a host's name ends with its number");
    Ipv4Addr::new(172, 31, 0, number + if role == "m" { 10 } else { 100 })
}

/// Loads the archives in `images` on every host, creates the services, and waits until they run.
pub(crate) fn deploy(lab: &Lab, images: &Path, shared: &Path) -> anyhow::Result<()> {
    let run = |host: Host, line: &str| lab.shoal(host, line.split_whitespace())?.success();
    for (host, image) in HOSTS.into_iter().flat_map(|host| [(host, "nginx"), (host, "postgres")]) {
        run(host, &format!("image load -i {}/{image}.tar", images.display()))?;
    }
    run("m1", &format!("run --rm -u 0 -v {}:/to postgres:1 cp -a /data/. /to", shared.display()))?;
    run("m1", "volume create --node w1 rows")?;
    run("m1", &format!("secret create key-0 {}", secret(lab, 0)?))?;
    for service in [Service::Web, Service::Volume, Service::Shared] {
        lab.shoal("m1", service.create(shared))?.success()?;
    }
    eventually("the services run", START_TIMEOUT, || {
        let replicas = run("m1", "service ls --format {{.Replicas}}")?;
        ensure!(replicas.lines().all(|of_one| ["1/1", "3/3"].contains(&of_one)), "{replicas}");
        Ok(())
    })
}

/// Writes a secret's content, and returns the file.
pub(crate) fn secret(lab: &Lab, version: u32) -> anyhow::Result<String> {
    let file = lab.dir("m1")?.join("key");
    fs::write(&file, version.to_string())?;
    Ok(file.display().to_string())
}

/// Checks that no server has written after the next one began to.
pub(crate) fn check_heartbeats(database: Service, heartbeats: &str) -> anyhow::Result<()> {
    // A server may be writing the last line now.
    let mut servers: Vec<&str> = heartbeats.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).collect();
    servers.dedup();
    let mut ended = BTreeSet::new();
    for (before, next) in servers.iter().zip(servers.iter().skip(1)) {
        ensure!(!ended.contains(next), "{} had two servers: {next} still ran after {before} began", database.name());
        ended.insert(before);
    }
    Ok(())
}
