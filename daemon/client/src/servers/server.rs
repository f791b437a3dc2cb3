//! One server, as root sees it through ssh: what it has, and the installation of Shoal's package.

use ipnet::IpNet;
use shoal_proto::pb;
use std::{io, net::IpAddr, path::PathBuf, process::Stdio};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::Error;
use crate::{
    Client,
    endpoint::{Attendance, Endpoint, ssh::Destination},
};

const INSTALL: &str = include_str!("../../../../deploy/install.sh");
const FACTS: &str = include_str!("facts.sh");
const ADMIT: &str = include_str!("admit.sh");
/// Only root can write there, and a reboot empties it.
const STAGED: &str = "/run/shoal-package.deb";
/// Stores its input as the staged package, and says what that is. It must have no single quote.
const STAGE: &str = r#"set -e; cat >"$0"; echo "fact package $(dpkg-deb --show --showformat=\${Package}_\${Architecture} "$0")"; [ "$(dpkg-query -W -f \${db:Status-Abbrev}\${Version} shoal 2>/dev/null)" != "ii $(dpkg-deb -f "$0" Version)" ] || ! dpkg-deb -I "$0" md5sums | cmp -s - /var/lib/dpkg/info/shoal.md5sums || echo "fact installed yes""#;
/// How much of a command's output is kept, and how many of its last lines an error shows.
const OUTPUT_MAX_BYTES: u64 = 1 << 20;
const SHOWN_LINES: usize = 10;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) hostname: String,
    /// The server's end of the ssh connection.
    pub(super) reached: Option<IpAddr>,
    /// Each address with its link. Bridges are left out, because their subnets are usually the host's own.
    pub(super) addresses: Vec<(String, IpNet)>,
    /// Whether its settings name the address to advertise.
    pub(super) advertises: bool,
}

#[derive(Debug)]
pub struct Server {
    pub to: Destination,
    pub(super) facts: Facts,
    /// What its daemon says, if it is in a cluster.
    pub member: Option<pb::StatusReply>,
    /// Whether a package waits there that differs from the installed one.
    pub needs_package: bool,
    attendance: Attendance,
}

impl Server {
    /// Checks that Shoal can run there, and sends the first of the packages that fits. It changes nothing else.
    pub async fn examine(to: Destination, packages: &[PathBuf], attendance: Attendance) -> Result<Self, Error> {
        let mut server = Self { to, facts: Facts::default(), member: None, needs_package: false, attendance };
        let said = server.run("cannot be used", "sh -s -- --check", [FACTS, INSTALL].concat().as_bytes()).await?;
        for warning in said.lines().filter_map(|line| line.strip_prefix("warning")) {
            attendance.note(&format!("warning: {}: {}", server.to, warning.trim()));
        }
        let address =
            |text: &str| text.split_once(' ').and_then(|(link, net)| Some((link.to_owned(), net.parse().ok()?)));
        let fact = |name| facts(&said, name).next();
        server.facts = Facts {
            hostname: fact("hostname").unwrap_or_default().to_owned(),
            reached: fact("reached").and_then(|ip| ip.parse().ok()),
            addresses: facts(&said, "address").filter_map(address).collect(),
            advertises: fact("advertises").is_some(),
        };
        if fact("member").is_some() || (packages.is_empty() && fact("shoal").is_some()) {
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
            (_, Some(architecture)) => server.stage(packages, architecture).await?,
        }
        Ok(server)
    }

    async fn stage(&mut self, packages: &[PathBuf], architecture: &str) -> Result<(), Error> {
        // A package's name usually has its architecture, so the right one is sent first.
        let mut packages = Vec::from_iter(packages);
        packages.sort_by_key(|path| !path.to_string_lossy().contains(architecture));
        let mut found = Vec::new();
        for path in packages {
            let file = tokio::fs::File::open(path).await.map_err(|error| Error::Package(path.clone(), error))?;
            let said = self.run("cannot take the package", &format!("sh -c '{STAGE}' {STAGED}"), file).await?;
            let package = facts(&said, "package").next().unwrap_or_default();
            if package == format!("shoal_{architecture}") {
                self.needs_package = facts(&said, "installed").next().is_none();
                if !self.needs_package {
                    self.clean().await;
                }
                return Ok(());
            }
            found.push(match package.strip_prefix("shoal_") {
                Some(other) => format!("{} is for {other}", path.display()),
                None => format!("{} is no Debian package of Shoal", path.display()),
            });
        }
        self.clean().await;
        Err(self.refused(format!("needs a package for {architecture}, and {}", found.join(", and "))))
    }

    /// Installs the package that was sent, if it is new there. The daemon restarts, and containers keep running.
    pub async fn install(&mut self) -> Result<(), Error> {
        if self.needs_package {
            self.attendance.note(&format!("{}: installing the package", self.facts.hostname));
            let script = format!("{INSTALL}\nrm {STAGED}\n");
            self.run("cannot install the package", &format!("sh -s -- --package {STAGED}"), script.as_bytes()).await?;
            self.needs_package = false;
        }
        Ok(())
    }

    pub(super) async fn admit_user(&self) -> Result<(), Error> {
        self.run("cannot let its user open the daemon's socket", "sh -s", ADMIT.as_bytes()).await.map(drop)
    }

    /// Deletes the package that was sent. After a failure, the next reboot does that.
    pub async fn clean(&self) {
        let _ = self.run("", &format!("rm -f {STAGED}"), tokio::io::empty()).await;
    }

    pub async fn daemon(&self) -> Result<Client, Error> {
        Ok(Endpoint::Ssh(self.to.as_root()).dial(self.attendance, None).await?)
    }

    pub(super) fn refused(&self, why: impl Into<String>) -> Error {
        Error::Server(self.to.clone(), why.into())
    }

    /// Runs a line as root, and returns its output.
    async fn run(&self, failure: &str, line: &str, mut input: impl AsyncRead + Unpin) -> Result<String, Error> {
        let mut ssh = self.to.as_root().command(line, self.attendance).await;
        let ssh = ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true).spawn();
        let mut ssh = ssh.map_err(Error::Ssh)?;
        let (stdin, stdout, stderr) = (ssh.stdin.take(), ssh.stdout.take(), ssh.stderr.take());
        let send = async {
            match stdin {
                Some(mut stdin) => tokio::io::copy(&mut input, &mut stdin).await,
                None => Ok(0),
            }
        };
        let (sent, stdout, stderr, status) = tokio::join!(send, read(stdout), read(stderr), ssh.wait());
        if status.map_err(Error::Ssh)?.success() {
            return sent.map(|_| stdout).map_err(|error| self.refused(format!("{failure}: {error}")));
        }
        let broken = stdout.lines().filter_map(|line| line.strip_prefix("broken"));
        let lines = Vec::from_iter(broken.chain(stderr.lines()).map(|line| format!("\n    {}", line.trim())));
        let hint = if stderr.contains("sudo:") {
            "\n    log in as root, or as a user who may use sudo without a password"
        } else {
            ""
        };
        Err(self.refused(format!("{failure}:{}{hint}", lines[lines.len().saturating_sub(SHOWN_LINES)..].concat())))
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        let _: io::Result<usize> = (&mut pipe).take(OUTPUT_MAX_BYTES).read_to_end(&mut bytes).await;
        let _: io::Result<u64> = tokio::io::copy(&mut pipe, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The values of a fact. Other lines may come from the start files of the remote shell.
fn facts<'s>(output: &'s str, name: &'s str) -> impl Iterator<Item = &'s str> {
    let values =
        output.lines().filter_map(move |line| line.strip_prefix("fact ")?.strip_prefix(name)?.strip_prefix(' '));
    values.filter(|value| !value.is_empty())
}
