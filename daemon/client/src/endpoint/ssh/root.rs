//! One login for all that a command does as root on a server. A firewall may limit new connections, as `ufw limit ssh` does,
//! and each login may ask for a password or a touch of a key.

use std::process::Stdio;
use tokio::process::Command;

use super::{Destination, connect_timeout, shared::SharedLogin};
use crate::endpoint::{Attendance, Endpoint};

/// How long the login waits for its next command, while other servers have their turn. It outlives a command that is killed by
/// as much.
const PERSISTS: &str = "-oControlPersist=600";

/// Dropping it ends the login, as soon as no connection to the daemon uses it.
#[derive(Debug)]
pub(crate) struct RootLogin {
    to: Destination,
    connect_timeout: Option<&'static str>,
    attendance: Attendance,
}

impl RootLogin {
    /// The first command logs in.
    pub(crate) async fn new(to: &Destination, attendance: Attendance) -> Self {
        let settings = to.settings(attendance).await;
        // The user's other commands do not share it, because it may be older than the user's membership of a group.
        let to = Destination { is_root: true, root_login: SharedLogin::apart(&settings).map(Box::new), ..to.clone() };
        Self { to, connect_timeout: connect_timeout(&settings), attendance }
    }

    /// The ssh that has the remote shell run this line.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut ssh = Command::new("ssh");
        if let Some(login) = &self.to.root_login {
            ssh.args(["-oControlMaster=auto", PERSISTS, &login.path_option()]);
        }
        ssh.args(self.connect_timeout).args(self.to.login(self.attendance)).arg(line);
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        ssh
    }

    pub(crate) fn daemon(&self) -> Endpoint {
        Endpoint::Ssh(self.to.clone())
    }
}

impl Drop for RootLogin {
    fn drop(&mut self) {
        if let Some(login) = self.to.root_login.as_ref().filter(|login| login.exists()) {
            let mut ssh = std::process::Command::new("ssh");
            // After a failure, the login ends when its time is up.
            let _ = ssh.args(["-Ostop", &login.path_option(), "--", &self.to.host]).stdin(Stdio::null()).output();
        }
    }
}
