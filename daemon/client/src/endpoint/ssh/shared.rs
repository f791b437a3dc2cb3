//! One login for the commands that follow each other, by ssh's own sharing of connections (`ControlMaster`).

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};
use std::{
    env,
    fs::{self, DirBuilder},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

/// How long a login outlives its last command.
const PERSISTS: &str = "-oControlPersist=60";
/// The path of a socket has at most 104 bytes on some systems, and ssh adds 17 to it at first.
const PATH_MAX_BYTES: usize = 86;

/// The socket of a login that commands share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SharedLogin(PathBuf);

impl SharedLogin {
    /// `settings` is the output of `ssh -G`. `None` if the user has chosen how ssh shares connections, or if there is no
    /// private directory.
    pub(super) fn of(settings: &str) -> Option<Self> {
        Self::named(&name(settings), settings)
    }

    /// Like [`Self::of`], but no other command finds it.
    pub(super) fn apart(settings: &str) -> Option<Self> {
        Self::named(&format!("{:016x}", rand::random::<u64>()), settings)
    }

    fn named(name: &str, settings: &str) -> Option<Self> {
        let is_chosen = |line: &str| line.starts_with("controlpath ") && line != "controlpath none";
        if settings.is_empty() || settings.lines().any(is_chosen) || env::var_os("SHOAL_SSH_NO_SHARING").is_some() {
            return None;
        }
        let base = env::var_os("XDG_RUNTIME_DIR").map_or_else(env::temp_dir, PathBuf::from);
        let path = private_dir(&base)?.join(name);
        // ssh would expand or split at other characters.
        let is_plain = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
        path.to_str().is_some_and(|text| text.len() <= PATH_MAX_BYTES && is_plain(text)).then_some(Self(path))
    }

    pub(super) fn options(&self) -> [String; 3] {
        ["-oControlMaster=auto".to_owned(), PERSISTS.to_owned(), self.path_option()]
    }

    pub(super) fn path_option(&self) -> String {
        format!("-oControlPath={}", self.0.display())
    }

    pub(super) fn exists(&self) -> bool {
        self.0.exists()
    }

    /// The next command logs in again. Those that use the login go on.
    pub(super) fn forget(&self) {
        // It may have ended already.
        let _ = fs::remove_file(&self.0);
    }
}

/// ssh's own token `%C` is the same for two keys of one account, which the host may treat as different users.
fn name(settings: &str) -> String {
    let mut sha256 = Sha256::new();
    settings.lines().filter(|line| !line.starts_with("batchmode ")).for_each(|line| sha256.update(format!("{line}\n")));
    sha256.update(env::var_os("SSH_AUTH_SOCK").unwrap_or_default().as_encoded_bytes());
    HEXLOWER.encode(&sha256.finalize()[..12])
}

fn private_dir(base: &Path) -> Option<PathBuf> {
    let user = rustix::process::geteuid().as_raw();
    let dir = base.join(format!("shoal-ssh-{user}"));
    // Whether it is new or not, only the check below counts.
    let _ = DirBuilder::new().mode(0o700).create(&dir);
    let found = fs::symlink_metadata(&dir).ok()?;
    (found.is_dir() && found.uid() == user && found.mode() & 0o077 == 0).then_some(dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn only_equal_logins_are_shared_and_only_in_private() {
        assert_eq!(name("user ops\nbatchmode yes\n"), name("user ops\nbatchmode no\n"));
        assert_ne!(name("user ops\nidentityfile a\n"), name("user ops\nidentityfile b\n"));
        assert!(SharedLogin::of("controlpath /home/ops/.ssh/socket\n").is_none());
        let base = tempfile::tempdir().expect("a directory");
        let dir = private_dir(base.path()).expect("it is new");
        fs::set_permissions(dir, fs::Permissions::from_mode(0o777)).expect("it is ours");
        assert_eq!(private_dir(base.path()), None);
    }
}
