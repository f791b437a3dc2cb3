//! A user's machine, and hosts that it reaches through a real sshd. The lab's w1 plays that machine. Its files are in its
//! own /run, which no other host sees.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf};

use anyhow::ensure;
use shoal_tests::{Lab, Output, Terminal, built, eventually};

use super::SETTLE_TIMEOUT;

pub(in crate::lab) const LAPTOP: &str = "w1";
/// The group of the user `ops`.
pub(super) const GROUP: u32 = 4242;
const HOME: &str = "/run/laptop";

/// `ssh` finds its configuration by the user database, not by HOME.
const SSH: &str = "#!/bin/sh\nexec /usr/bin/ssh -F /run/laptop/ssh_config \"$@\"\n";

const SSH_CONFIG: &str = "
IdentityFile /run/laptop/key
IdentitiesOnly yes
IdentityAgent none
UserKnownHostsFile /run/laptop/known_hosts
HostKeyAlias lab
BatchMode yes
Port 2222
";

const SSHD_CONFIG: &str = "
Port 2222
HostKey /run/remote/host_key
AuthorizedKeysFile /run/remote/key.pub
StrictModes no
UsePAM no
PidFile none
SetEnv PATH=/run/remote/bin:/usr/sbin:/usr/bin:/sbin:/bin
";

/// Gives sshd its own users, and the paths of an installed Shoal. `$0` is the lab's directory of the host, `$1` the program.
const START_SSHD: &str = r#"
set -e
cd /run/remote
mkdir -p /run/sshd bin host etc/shoal
touch bin/shoal
mount --bind "$1" bin/shoal
ln -s shoal bin/docker
printf '#!/bin/sh\ntouch /run/remote/reboots\n' >bin/reboot
chmod +x bin/reboot
mount --bind "$0" host
ln -s /run/remote/host/shoal.sock /run/shoal/shoal.sock
ln -s /run/remote/host/daemon.toml etc/shoal/daemon.toml
mount -t overlay -o lowerdir=/run/remote/etc:/etc overlay /etc
"$(command -v sshd)" -f sshd_config -E /run/remote/sshd.log
"#;

pub(in crate::lab) struct Laptop<'l> {
    lab: &'l Lab,
    servers: &'l [&'l str],
}

impl<'l> Laptop<'l> {
    /// Starts sshd on these hosts, for the users `root`, `ops` and `guest`. It ends with its host.
    pub(in crate::lab) fn with_sshd_on(lab: &'l Lab, servers: &'l [&'l str]) -> anyhow::Result<Self> {
        let this = Self { lab, servers };
        fs::create_dir_all(this.file("bin")?)?;
        fs::write(this.file("bin/ssh")?, SSH)?;
        fs::set_permissions(this.file("bin/ssh")?, fs::Permissions::from_mode(0o755))?;
        this.sh(r#"ssh-keygen -q -t ed25519 -N '' -f key && ssh-keygen -q -t ed25519 -N '' -f host_key"#)?.success()?;
        this.sh(r#"echo "lab $(cat host_key.pub)" > known_hosts"#)?.success()?;
        let mut config = SSH_CONFIG.to_owned();
        for host in servers {
            let address =
                lab.exec(host, ["sh", "-c", "ip -j route get 172.31.0.1 | jq -r '.[0].prefsrc'"])?.success()?;
            config += &format!("Host {host}\n  HostName {address}");
            this.start_sshd(host)?;
        }
        fs::write(this.file("ssh_config")?, config)?;
        Ok(this)
    }

    fn start_sshd(&self, host: &str) -> anyhow::Result<()> {
        let dir = self.on(host, "/run/remote")?;
        fs::create_dir_all(dir.join("etc"))?;
        let users = [("root", 0), ("sshd", 4241), ("ops", GROUP), ("guest", 4243)];
        fs::write(dir.join("etc/passwd"), users.map(|(name, id)| format!("{name}:*:{id}:{id}::/:/bin/sh\n")).concat())?;
        fs::write(dir.join("etc/shadow"), "root:*:::::::\n")?;
        fs::write(dir.join("sshd_config"), SSHD_CONFIG)?;
        for key in ["host_key", "key.pub"] {
            fs::copy(self.file(key)?, dir.join(key))?;
        }
        let start = ["unshare", "--mount", "sh", "-c", START_SSHD].map(PathBuf::from);
        self.lab.exec(host, start.into_iter().chain([self.lab.dir(host)?, built()?]))?.success()?;
        eventually("sshd listens", SETTLE_TIMEOUT, || {
            let log = fs::read_to_string(dir.join("sshd.log"))?;
            ensure!(log.contains("Server listening"), "{log}");
            Ok(())
        })
    }

    /// Reboots the server in order, if a user has run `reboot` there. Returns whether it did.
    pub(in crate::lab) fn reboot_if_asked(&self, host: &str) -> anyhow::Result<bool> {
        if !self.on(host, "/run/remote/reboots")?.exists() {
            return Ok(false);
        }
        self.lab.exec(host, self.lab.shutdown_command(host)?)?.success()?;
        self.lab.lab(["power-off", host])?.success()?;
        self.lab.lab(["start", host])?.success()?;
        self.start_sshd(host).map(|()| true)
    }

    /// A path of a host, as this process reaches it.
    fn on(&self, host: &str, path: &str) -> anyhow::Result<PathBuf> {
        Ok(format!("/proc/{}/root{path}", self.lab.init(host)?).into())
    }

    /// A file in the user's home.
    pub(super) fn file(&self, name: &str) -> anyhow::Result<PathBuf> {
        Ok(self.on(LAPTOP, HOME)?.join(name))
    }

    /// Runs a line of the user's shell.
    pub(in crate::lab) fn sh(&self, line: &str) -> anyhow::Result<Output> {
        self.lab.exec(LAPTOP, shell(line))
    }

    pub(super) fn at_terminal(&self, line: &str) -> anyhow::Result<Terminal> {
        self.lab.exec_at_terminal(LAPTOP, shell(&format!("exec {line}")), 24, 80)
    }

    /// Fails if `work` logs in more than once.
    pub(super) fn with_one_login<T>(&self, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let before = self.logins()?;
        let done = work()?;
        let logins = self.logins()? - before;
        ensure!(logins <= 1, "{logins} logins");
        Ok(done)
    }

    pub(in crate::lab) fn logins(&self) -> anyhow::Result<usize> {
        let log = |host: &&str| Ok(fs::read_to_string(self.on(host, "/run/remote/sshd.log")?)?);
        Ok(self.servers.iter().map(log).collect::<anyhow::Result<String>>()?.matches("Accepted publickey").count())
    }
}

fn shell(line: &str) -> [String; 3] {
    let own = "unset SHOAL_HOST SHOAL_CONTEXT SHOAL_CONFIG XDG_CONFIG_HOME DOCKER_CONTEXT DOCKER_CONFIG";
    [
        "sh".to_owned(),
        "-c".to_owned(),
        format!("{own}; export HOME={HOME} XDG_RUNTIME_DIR={HOME} PATH={HOME}/bin:$PATH; cd; {line}"),
    ]
}
