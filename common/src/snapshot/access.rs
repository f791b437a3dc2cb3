//! Where the repositories of a cluster are, and what opens them.
//!
//! Each key of a repository opens all of it. So the cluster's state has one repository, and each service another.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

use crate::{Invalid, Name, text};

/// The variable with the password of a repository.
pub const PASSWORD: &str = "RESTIC_PASSWORD";
/// A variable with this prefix replaces the one without it, for the hosts that take and fetch snapshots.
const FOR_HOSTS: &str = "SHOAL_WORKER_";
/// Workers can fetch the key files of a repository, and try passwords on them.
const PASSWORD_MIN_CHARS: usize = 16;
const MAX_BYTES: usize = 64 << 10;
/// Shorter values are not hidden in messages, because they would also match ordinary words.
const SECRET_MIN_BYTES: usize = 8;
/// These would make restic use another repository or password than Shoal gives it.
const RESERVED: [&str; 5] = [
    "RESTIC_REPOSITORY",
    "RESTIC_REPOSITORY_FILE",
    "RESTIC_PASSWORD_FILE",
    "RESTIC_PASSWORD_COMMAND",
    "SHOAL_WORKER_RESTIC_PASSWORD",
];
const SCHEMES: [&str; 9] = ["s3", "sftp", "rest", "b2", "azure", "gs", "swift", "rclone", "local"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RepositoryName {
    /// It has the managers' state, and the uploaded images.
    Cluster,
    Service(Name),
}

impl fmt::Display for RepositoryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => f.write_str("cluster"),
            Self::Service(name) => write!(f, "service-{name}"),
        }
    }
}

/// A location in restic's syntax, and the environment that opens it. `Debug` and `Display` show no secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Access {
    url: String,
    variables: BTreeMap<String, String>,
}

impl Access {
    pub fn new(url: String, variables: BTreeMap<String, String>) -> Result<Self, Invalid> {
        let access = Self { url, variables };
        let Self { url, variables } = &access;
        let bytes = url.len() + variables.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        if bytes > MAX_BYTES {
            return Err(Invalid::new("env-file", format!("{bytes} bytes"), "at most 64 KiB, with the URL"));
        }
        let (scheme, rest) = url.split_once(':').unwrap_or_default();
        let is_remote = SCHEMES.contains(&scheme) && !rest.is_empty() && (scheme != "local" || rest.starts_with('/'));
        if !(url.starts_with('/') || is_remote) || url.contains(char::is_control) {
            let expected = "a repository of restic, such as s3:https://HOST/BUCKET, sftp:HOST:/PATH, or an absolute \
                            path that all hosts share";
            return Err(Invalid::new("url", text::cut(access.to_string(), 200), expected));
        }
        for (name, value) in variables {
            let shown = text::cut(name.clone(), 100);
            if RESERVED.contains(&name.as_str()) || RESERVED.contains(&name.trim_start_matches(FOR_HOSTS)) {
                return Err(Invalid::because("env-file", shown, "Shoal sets the repository and its password itself"));
            }
            if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
                return Err(Invalid::new("env-file", shown, "a variable without a NUL, and without = in its name"));
            }
        }
        if variables.get(PASSWORD).is_none_or(|password| password.chars().count() < PASSWORD_MIN_CHARS) {
            let expected = format!("this variable, with a password of at least {PASSWORD_MIN_CHARS} characters");
            return Err(Invalid::new("env-file", PASSWORD, expected));
        }
        Ok(access)
    }

    /// The URL may have a password.
    pub fn url(&self) -> &str {
        &self.url
    }

    pub fn variables(&self) -> &BTreeMap<String, String> {
        &self.variables
    }

    /// One of the repositories below this location.
    #[must_use]
    pub fn of(&self, repository: &RepositoryName) -> Self {
        let root = self.url.trim_end_matches('/');
        let separator = match root.split_once(':') {
            // These have a colon between a bucket and its path.
            Some(("b2" | "rclone", rest)) if !rest.contains(':') => ":",
            Some(("azure" | "gs" | "swift", rest)) if !rest.contains(':') => ":/",
            Some(("b2" | "rclone" | "sftp", _)) if self.url.ends_with(':') => "",
            Some(_) | None => "/",
        };
        Self { url: format!("{root}{separator}{repository}"), variables: self.variables.clone() }
    }

    /// What a host gets: the keys that are meant for hosts, and this password instead of the user's.
    #[must_use]
    pub fn for_hosts(self, password: String) -> Self {
        let (own, mut variables): (BTreeMap<_, _>, BTreeMap<_, _>) =
            self.variables.into_iter().partition(|(name, _)| name.starts_with(FOR_HOSTS));
        variables.extend(own.into_iter().map(|(name, value)| (name[FOR_HOSTS.len()..].to_owned(), value)));
        Self { url: self.url, variables }.with_password(password)
    }

    #[must_use]
    pub fn with_password(mut self, password: String) -> Self {
        self.variables.insert(PASSWORD.to_owned(), password);
        self
    }

    /// Removes the passwords and keys from a message of restic.
    pub fn without_secrets(&self, message: &str) -> String {
        let is_secret = |name: &str| ["PASS", "SECRET", "KEY", "TOKEN", "SAS"].iter().any(|word| name.contains(word));
        let values = self.variables.iter().filter(|(name, it)| is_secret(name) && it.len() >= SECRET_MIN_BYTES);
        let message = values.fold(message.to_owned(), |text, (_, secret)| text.replace(secret, "***"));
        match self.password_of_url() {
            Some(password) => message.replace(&format!(":{password}@"), ":***@"),
            None => message,
        }
    }

    fn password_of_url(&self) -> Option<&str> {
        Some(self.url.split_once("://")?.1.rsplit_once('@')?.0.split_once(':')?.1)
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.without_secrets(&self.url))
    }
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USERS: &str = "the user's password";

    fn access(url: &str, more: &[(&str, &str)]) -> Result<Access, Invalid> {
        let all = [(PASSWORD, USERS)].into_iter().chain(more.iter().copied());
        Access::new(url.to_owned(), all.map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
    }

    #[test]
    fn each_backend_gets_its_own_separator() {
        for (root, whole) in [
            ("/mnt/backup/", "/mnt/backup/cluster"),
            ("s3:https://s3.test:9000/bucket", "s3:https://s3.test:9000/bucket/cluster"),
            ("sftp:me@nas:", "sftp:me@nas:cluster"),
            ("sftp:me@nas:/", "sftp:me@nas:/cluster"),
            ("b2:bucket", "b2:bucket:cluster"),
            ("b2:bucket:shoal", "b2:bucket:shoal/cluster"),
            ("gs:bucket", "gs:bucket:/cluster"),
            ("azure:box:/", "azure:box:/cluster"),
            ("rclone:remote:", "rclone:remote:cluster"),
        ] {
            assert_eq!(access(root, &[]).unwrap().of(&RepositoryName::Cluster).url(), whole);
        }
    }

    #[test]
    fn a_host_gets_neither_the_users_password_nor_the_keys_that_delete() {
        let all = access("/b", &[("AWS_KEY", "deletes"), ("SHOAL_WORKER_AWS_KEY", "appends"), ("REGION", "north")]);
        let own = all.unwrap().for_hosts("the service's".to_owned());
        assert_eq!(Vec::from_iter(own.variables().values()), ["appends", "north", "the service's"]);
    }

    #[test]
    fn what_would_lead_elsewhere_or_be_guessed_is_refused() {
        for url in ["", "backup", "local:backup", "https://s3.test/bucket", "s3:", "/a\nb"] {
            assert_eq!(access(url, &[]).unwrap_err().field, "url", "{url:?}");
        }
        for variable in [(PASSWORD, "short"), ("RESTIC_REPOSITORY", "/a"), ("SHOAL_WORKER_RESTIC_PASSWORD", USERS)] {
            assert_eq!(access("/b", &[variable]).unwrap_err().value, variable.0);
        }
    }

    #[test]
    fn no_message_has_a_secret() {
        let access = access("rest:https://me:pw@nas.test/shoal", &[("AWS_SECRET_ACCESS_KEY", "0123456789")]).unwrap();
        assert_eq!(format!("{access:?}"), "rest:https://me:***@nas.test/shoal");
        assert_eq!(access.without_secrets(&format!("{USERS} and 0123456789")), "*** and ***");
    }
}
