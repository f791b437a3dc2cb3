//! Registries that want a login.

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use std::{fmt, process::Stdio, sync::Arc, time::Duration};
use tokio::{io::AsyncWriteExt as _, process::Command, time::timeout};

use crate::Error;

/// Helpers ask servers of their own.
const ANSWERS_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    pub username: String,
    pub password: String,
}

impl fmt::Debug for Login {
    /// Without the password: this may get into a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

/// What the managers keep for a registry.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Credentials {
    Login(Login),
    /// The login ends soon, so each host asks its program `docker-credential-HELPER` for a new one.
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
        // A program that does not read it says why below.
        let _ = input.write_all(server.as_bytes()).await;
    }
    let done = timeout(ANSWERS_WITHIN, asked.wait_with_output()).await;
    let done = done.map_err(|_| format!("no answer within {ANSWERS_WITHIN:?}"))?.map_err(|error| error.to_string())?;
    if !done.status.success() {
        // That is where these programs say it.
        return Err(String::from_utf8_lossy(&done.stdout).trim().to_owned());
    }
    let answer: Answer = serde_json::from_slice(&done.stdout).map_err(|_| "it gave no login".to_owned())?;
    match &*answer.username {
        "<token>" => Err("it gave an identity token; a user name and a password are needed".to_owned()),
        _ => Ok(Login { username: answer.username, password: answer.secret }),
    }
}

/// Finds the login for a registry, by its name and port. Called for each pull, so a new password has an effect at once.
#[derive(Clone)]
pub struct Logins(Arc<Find>);

type Find = dyn Fn(String) -> BoxFuture<'static, Option<Login>> + Send + Sync;

impl fmt::Debug for Logins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Logins")
    }
}

impl Logins {
    pub fn new(find: impl Fn(String) -> BoxFuture<'static, Option<Login>> + Send + Sync + 'static) -> Self {
        Self(Arc::new(find))
    }

    pub(super) async fn find(&self, registry: &str) -> Option<Login> {
        (self.0)(registry.to_owned()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt as _};

    #[tokio::test]
    async fn t28_a_helper_is_asked_for_the_login_and_its_reason_is_kept() {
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
