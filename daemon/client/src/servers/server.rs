//! One server, as root sees it through ssh: what it has, and the installation of Shoal's package.

use ipnet::IpNet;
use shoal_proto::pb;
use std::{io, net::IpAddr, path::PathBuf, process::ExitStatus};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Error;
use crate::{
    Client,
    endpoint::{
        Attendance,
        ssh::{Destination, RootLogin},
    },
};

const INSTALL: &str = include_str!("../../../../deploy/install.sh");
const FACTS: &str = include_str!("facts.sh");
/// Only root can write there, and a reboot empties it.
const STAGED: &str = "/run/shoal-package.deb";
/// Stores its input as the staged package, and says what that is. It must have no single quote.
const STAGE: &str = r#"set -e; cat >"$0"; echo "fact package $(dpkg-deb --show --showformat=\${Package}_\${Architecture} "$0")"; [ "$(dpkg-query -W -f \${db:Status-Status}\${Version} shoal 2>/dev/null)" != "installed$(dpkg-deb -f "$0" Version)" ] || ! dpkg-deb -I "$0" md5sums | cmp -s - /var/lib/dpkg/info/shoal.md5sums || echo "fact installed yes""#;
/// These follow the installer's checks, and use its functions and variables.
const ADMIT: &str = include_str!("admit.sh");
const HOST_FACTS: &str = r#"! is_member || echo "fact member yes"; echo "fact advertises $(setting advertise-addr '')"
"#;
const PACKAGE_FACTS: &str = r#"echo "fact level $level"; ! runs_package || echo "fact runs yes"; echo "fact held $(apt-mark showhold shoal)"
"#;
/// Prints an id that differs after each start of the daemon.
const START_FACT: &str = "echo \"fact start $(systemctl show --property InvocationID --value shoal)\"\n";
/// How much of a command's output is kept, and how many of its last lines an error shows.
const OUTPUT_MAX_BYTES: u64 = 1 << 20;
const SHOWN_LINES: usize = 10;
const SHOWN_LINE_MAX_BYTES: usize = 400;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) hostname: String,
    /// The server's end of the ssh connection.
    pub(super) reached: Option<IpAddr>,
    pub(super) addresses: Vec<Address>,
    /// Whether its settings name the address to advertise.
    pub(super) advertises: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Address {
    pub(super) link: String,
    pub(super) net: IpNet,
    /// The subnet of a bridge is usually the host's own.
    pub(super) is_bridge: bool,
}

impl Address {
    fn parse(fact: &str) -> Option<Self> {
        let [kind, link, net] = Vec::from_iter(fact.split(' '))[..] else { return None };
        // An address with a peer has no length.
        let net = net.parse().or_else(|_| net.parse::<IpAddr>().map(IpNet::from)).ok()?;
        Some(Self { link: link.to_owned(), net, is_bridge: kind == "bridge" })
    }
}

#[derive(Debug)]
pub struct Server {
    pub to: Destination,
    pub(super) login: RootLogin,
    pub(super) facts: Facts,
    /// What its daemon says, if it is in a cluster.
    pub member: Option<pb::StatusReply>,
    /// Whether a package waits there that is not installed, or that the daemon does not run.
    pub needs_package: bool,
    /// The highest feature level that the package knows, if one was named.
    pub package_level: Option<u32>,
    /// Identifies the run of its daemon at the time when that was found to be of the package's build.
    start: String,
    attendance: Attendance,
}

impl Server {
    async fn new(to: Destination, attendance: Attendance) -> Self {
        let (login, facts) = (RootLogin::new(&to, attendance).await, Facts::default());
        Self {
            to,
            login,
            facts,
            member: None,
            needs_package: false,
            package_level: None,
            start: String::new(),
            attendance,
        }
    }

    /// Checks that Shoal can run there, and sends the first of the packages that fits. It changes nothing else.
    pub async fn examine(to: Destination, packages: &[PathBuf], attendance: Attendance) -> Result<Self, Error> {
        let mut server = Self::new(to, attendance).await;
        let script = [FACTS, INSTALL, HOST_FACTS].concat();
        let said = server.run("cannot be used", "sh -s -- --check", script.as_bytes()).await?;
        for warning in said.lines().filter_map(|line| line.strip_prefix("warning")) {
            attendance.note(&format!("warning: {}: {}", server.to, warning.trim()));
        }
        let fact = |name| facts(&said, name).next();
        // A server that refuses the user may run a command of its own instead, which succeeds.
        let Some(hostname) = fact("hostname") else {
            return Err(server.refused(format!("cannot be used:{}", reason(&said, "", ExitStatus::default()))));
        };
        server.facts = Facts {
            hostname: hostname.to_owned(),
            reached: fact("reached").and_then(|ip| ip.parse().ok()),
            addresses: facts(&said, "address").filter_map(Address::parse).collect(),
            advertises: fact("advertises").is_some(),
        };
        if fact("member").or(fact("daemon")).is_some() || (packages.is_empty() && fact("shoal").is_some()) {
            let status = server.daemon().await?.local().status(pb::StatusRequest {}).await?.into_inner();
            server.member = Some(status).filter(|status| status.state != "inactive");
        }
        match (packages, fact("architecture")) {
            ([], _) if fact("shoal").is_none() => {
                return Err(server.refused("has no Shoal: name its package with --package"));
            }
            ([], _) => {}
            (_, None) => {
                return Err(server.refused("needs Debian with systemd for a package; or install Shoal there yourself"));
            }
            (_, Some(architecture)) => {
                let tried = server.try_package(packages, architecture).await;
                if !server.needs_package {
                    server.clean().await;
                }
                tried?;
            }
        }
        Ok(server)
    }

    /// Whether ssh reaches the server without a question, and finds one of the packages installed. It needs no daemon there.
    pub(super) async fn has_package(to: Destination, packages: &[PathBuf]) -> bool {
        let server = Self::new(to, Attendance::Unattended).await;
        let Ok(said) = server.run("", "sh -s", FACTS.as_bytes()).await else { return false };
        let is_installed = server.stage(packages, facts(&said, "architecture").next().unwrap_or_default()).await;
        server.clean().await;
        is_installed.unwrap_or(false)
    }

    async fn try_package(&mut self, packages: &[PathBuf], architecture: &str) -> Result<(), Error> {
        let is_installed = self.stage(packages, architecture).await?;
        let (line, script) = (format!("sh -s -- --check {STAGED}"), [INSTALL, PACKAGE_FACTS, START_FACT].concat());
        let said = self.run("cannot use the package", &line, script.as_bytes()).await?;
        self.package_level = facts(&said, "level").next().and_then(|level| level.parse().ok());
        let needs_package = !is_installed || facts(&said, "runs").next().is_none();
        if needs_package && facts(&said, "held").next().is_some() {
            return Err(self.refused("has a hold on the package: run 'apt-mark unhold shoal' there"));
        }
        (self.needs_package, self.start) = (needs_package, start_in(&said));
        Ok(())
    }

    /// Sends the first of the packages that fits, and returns whether it is installed.
    async fn stage(&self, packages: &[PathBuf], architecture: &str) -> Result<bool, Error> {
        // A package's name usually has its architecture, so the right one is sent first.
        let mut packages = Vec::from_iter(packages);
        packages.sort_by_key(|path| !path.file_name().unwrap_or_default().to_string_lossy().contains(architecture));
        let mut found = Vec::new();
        for path in packages {
            let file = tokio::fs::File::open(path).await.map_err(|error| Error::Package(path.clone(), error))?;
            let said = self.run("cannot take the package", &format!("sh -c '{STAGE}' {STAGED}"), file).await?;
            let package = facts(&said, "package").next().unwrap_or_default();
            if package == format!("shoal_{architecture}") {
                return Ok(facts(&said, "installed").next().is_some());
            }
            found.push(match package.strip_prefix("shoal_") {
                Some(other) => format!("{} is for {other}", path.display()),
                None => format!("{} is no Debian package of Shoal", path.display()),
            });
        }
        Err(self.refused(format!("needs a package for {architecture}, and {}", found.join(", and "))))
    }

    /// Why the server could not work with its package in a cluster of this feature level.
    pub fn too_old_for(&self, level: u32) -> Option<Error> {
        let known = self.package_level.filter(|known| *known < level)?;
        Some(self.refused(format!("would get a package of feature level {known}, but the cluster is at level {level}")))
    }

    /// Installs the package that was sent, if it is needed there. Afterwards the daemon is of its build. Containers keep running.
    pub async fn install(&mut self) -> Result<(), Error> {
        if self.needs_package {
            self.attendance.note(&format!("{}: installing the package", self.facts.hostname));
            let (line, script) =
                (format!("sh -s -- --package {STAGED}"), format!("{INSTALL}rm {STAGED}\n{START_FACT}"));
            let said = self.run("cannot install the package", &line, script.as_bytes()).await?;
            (self.needs_package, self.start) = (false, start_in(&said));
        }
        Ok(())
    }

    /// Fails if the daemon has started again since it was found to be of the package's build.
    pub async fn check_daemon_stays(&self) -> Result<(), Error> {
        if start_in(&self.run("cannot be asked", "sh -s", START_FACT.as_bytes()).await?) == self.start {
            return Ok(());
        }
        Err(self.refused("has the package, but its daemon does not stay up: see 'journalctl -u shoal' there"))
    }

    /// Deletes the package that was sent to a member of the cluster, and says so.
    pub(super) async fn keep_version(&self) {
        let name = &self.facts.hostname;
        self.attendance.note(&format!("{name}: is in the cluster, and keeps its version: see 'shoal cluster upgrade'"));
        self.clean().await;
    }

    pub(super) async fn admit_user(&self) -> Result<(), Error> {
        let script = [INSTALL, ADMIT].concat();
        self.run("cannot let its user open the daemon's socket", "sh -s -- --check", script.as_bytes()).await.map(drop)
    }

    /// Deletes the package that was sent. After a failure, the next reboot does that.
    pub async fn clean(&self) {
        let _ = self.run("", &format!("rm -f {STAGED}"), tokio::io::empty()).await;
    }

    pub async fn daemon(&self) -> Result<Client, Error> {
        Ok(self.login.daemon().dial(self.attendance, None).await?)
    }

    pub(super) fn refused(&self, why: impl Into<String>) -> Error {
        Error::Server(self.to.clone(), why.into())
    }

    /// Runs a line as root, and returns its output.
    async fn run(&self, failure: &str, line: &str, mut input: impl AsyncRead + Unpin) -> Result<String, Error> {
        let mut ssh = self.login.command(line).spawn().map_err(Error::Ssh)?;
        let (stdin, stdout, stderr) = (ssh.stdin.take(), ssh.stdout.take(), ssh.stderr.take());
        let send = async {
            match stdin {
                Some(mut stdin) => tokio::io::copy(&mut input, &mut stdin).await,
                None => Ok(0),
            }
        };
        let (sent, stdout, stderr, status) = tokio::join!(send, read(stdout), read(stderr), ssh.wait());
        let status = status.map_err(Error::Ssh)?;
        match sent {
            Ok(_) if status.success() => Ok(stdout),
            Err(error) if status.success() && error.kind() != io::ErrorKind::BrokenPipe => {
                Err(self.refused(format!("{failure}: {error}")))
            }
            Ok(_) | Err(_) => Err(self.refused(format!("{failure}:{}", reason(&stdout, &stderr, status)))),
        }
    }
}

/// The last lines of a command that has failed, without those that report no fault. It is never empty.
fn reason(stdout: &str, stderr: &str, status: ExitStatus) -> String {
    let is_report = |line: &&str| ["fact ", "ok  ", "warning  "].iter().any(|word| line.starts_with(word));
    let said = stdout.lines().filter(|line| !is_report(line)).map(|line| line.strip_prefix("broken  ").unwrap_or(line));
    let lines = Vec::from_iter(said.chain(stderr.lines()).map(str::trim).filter(|line| !line.is_empty()));
    let shown = lines[lines.len().saturating_sub(SHOWN_LINES)..].iter();
    let mut reason = String::from_iter(
        shown.map(|line| format!("\n    {}", &line[..line.floor_char_boundary(SHOWN_LINE_MAX_BYTES)])),
    );
    if reason.is_empty() {
        reason = format!(" its login says nothing, and ends with {status}");
    } else if stderr.contains("sudo:") {
        reason += "\n    log in as root, or as a user who may use sudo without a password";
    }
    reason
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        let _: io::Result<usize> = (&mut pipe).take(OUTPUT_MAX_BYTES).read_to_end(&mut bytes).await;
        let _: io::Result<u64> = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn start_in(output: &str) -> String {
    facts(output, "start").next().unwrap_or_default().to_owned()
}

/// The values of a fact. Other lines may come from the start files of the remote shell.
fn facts<'s>(output: &'s str, name: &'s str) -> impl Iterator<Item = &'s str> {
    let values =
        output.lines().filter_map(move |line| line.strip_prefix("fact ")?.strip_prefix(name)?.strip_prefix(' '));
    values.filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_always_has_a_reason() {
        let reason = |stdout, stderr| reason(stdout, stderr, ExitStatus::default());
        let checked = "fact hostname a\nok       cgroups\nbroken   no vxlan\nwarning  no clock\n";
        assert_eq!(reason(checked, "install: unfit\n"), "\n    no vxlan\n    install: unfit");
        assert_eq!(reason("Please login as debian.\r\n\r\n", ""), "\n    Please login as debian.");
        assert!(reason("\n", "").contains("says nothing, and ends with exit status: 0"));
        let long = "\u{e4}".repeat(1000);
        assert!(reason(&long, "").len() < 2 * SHOWN_LINE_MAX_BYTES);
    }
}
