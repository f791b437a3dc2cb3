//! The logins and settings of registries.

use crate::Error;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use shoal_common::registry::RegistrySettings;
use std::{fmt, process::Stdio, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

/// How long a credential helper may take. It may have to ask a server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    pub username: String,
    pub password: String,
}

impl Login {
    /// The refresh token of OAuth 2, if this login is one. Credential helpers mark it with this user name.
    pub(super) fn identity_token(&self) -> Option<&str> {
        (self.username == "<token>").then_some(&self.password)
    }
}

impl fmt::Debug for Login {
    /// Leaves out the password, because the output may get into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

/// What the managers keep for a registry.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Credentials {
    Login(Login),
    /// The login is short-lived, so each host asks its program `docker-credential-HELPER` for a new one.
    Helper {
        helper: String,
    },
}

impl Credentials {
    pub async fn login(self, registry: &str) -> Result<Login, Error> {
        match self {
            Self::Login(login) => Ok(login),
            Self::Helper { helper } => {
                let is_name = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
                let answer = match !helper.is_empty() && helper.chars().all(is_name) {
                    true => ask(&format!("docker-credential-{helper}"), registry).await,
                    false => Err("expected a name such as ecr-login".to_owned()),
                };
                answer.map_err(|reason| Error::Helper { helper, reason })
            }
        }
    }
}

/// Speaks the protocol of <https://github.com/docker/docker-credential-helpers>.
async fn ask(program: &str, registry: &str) -> Result<Login, String> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Answer {
        username: String,
        secret: String,
    }
    let mut program = Command::new(program);
    let program = program.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut asked = program.kill_on_drop(true).spawn().map_err(|error| error.to_string())?;
    if let Some(mut input) = asked.stdin.take() {
        // Helpers know Docker Hub by this name only.
        let server = if registry == "docker.io" { "https://index.docker.io/v1/" } else { registry };
        // If the helper does not read its input, its exit status and output say why.
        let _ = input.write_all(server.as_bytes()).await;
    }
    let done = timeout(ANSWER_TIMEOUT, asked.wait_with_output()).await;
    let done = done.map_err(|_| format!("no answer within {ANSWER_TIMEOUT:?}"))?.map_err(|error| error.to_string())?;
    if !done.status.success() {
        // Credential helpers write their errors to standard output.
        return Err(String::from_utf8_lossy(&done.stdout).trim().to_owned());
    }
    let answer: Answer = serde_json::from_slice(&done.stdout).map_err(|_| "it gave no login".to_owned())?;
    Ok(Login { username: answer.username, password: answer.secret })
}

/// What the cluster knows about one registry.
#[derive(Debug, Clone, Default)]
pub struct Access {
    pub login: Option<Login>,
    pub settings: RegistrySettings,
}

/// Finds the [`Access`] to a registry or a mirror, by its name and port. Called for each pull, so a new password takes
/// effect at once.
///
/// An error means that the settings are unknown at the moment, and fails the pull. Continuing without them would bypass
/// the mirrors, and report a missing login that the user has given.
#[derive(Clone)]
pub struct Registries(Arc<Find>);

type Find = dyn Fn(String) -> BoxFuture<'static, Result<Access, String>> + Send + Sync;

impl fmt::Debug for Registries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Registries")
    }
}

impl Default for Registries {
    /// No logins and no settings, as on a host outside a cluster.
    fn default() -> Self {
        Self::new(|_| Box::pin(async { Ok(Access::default()) }))
    }
}

impl Registries {
    pub fn new(find: impl Fn(String) -> BoxFuture<'static, Result<Access, String>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(find))
    }

    /// The same registries, with another login for one of them.
    pub(crate) fn with_login(self, registry: &str, login: Login) -> Self {
        let registry = registry.to_owned();
        Self::new(move |name| {
            let (own, found) = ((name == registry).then(|| login.clone()), (self.0)(name));
            Box::pin(async move { found.await.map(|access| Access { login: own.or(access.login), ..access }) })
        })
    }

    pub(crate) async fn find(&self, registry: &str) -> Result<Access, String> {
        let found = (self.0)(registry.to_owned()).await;
        found.map_err(|why| format!("cannot get the login and the settings for {registry}: {why}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[tokio::test]
    async fn a_helper_is_asked_for_the_login_and_its_reason_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("helper");
        let script = r#"#!/bin/sh
            read -r server
            [ "$1 $server" = "get r.example.com" ] || { echo "credentials not found"; exit 1; }
            echo '{"ServerURL": "r.example.com", "Username": "AWS", "Secret": "short"}'"#;
        fs::write(&path, script).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        let program = path.to_str().unwrap();
        let login = ask(program, "r.example.com").await.unwrap();
        assert_eq!((&*login.username, &*login.password), ("AWS", "short"));
        assert_eq!(ask(program, "other").await.unwrap_err(), "credentials not found");
        for helper in ["../evil", ""] {
            let refused = Credentials::Helper { helper: helper.to_owned() }.login("r.example.com").await;
            assert!(refused.unwrap_err().to_string().contains("expected a name"));
        }
        let kept: Credentials = serde_json::from_str(r#"{"username": "me", "password": "pw"}"#).unwrap();
        assert!(matches!(kept, Credentials::Login(_)));
    }
}
