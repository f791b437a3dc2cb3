//! Finds the program of a new process, or says why it cannot be run. Called inside the container, as the user of the
//! process.

use nix::unistd::{AccessFlags, access};
use serde::{Deserialize, Serialize};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
};

use crate::Fault;

/// Docker's default when the image sets no PATH.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The first bytes of the files that the kernel can run.
const MAGIC: [&[u8]; 2] = [b"\x7fELF", b"#!"];

/// Why a program cannot be run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Unrunnable {
    pub(crate) fault: Fault,
    pub(crate) reason: String,
}

/// Uses the name as a path if it contains a slash. Otherwise searches the directories in `path`, and skips files that
/// cannot be run.
pub(crate) fn find(name: &str, path: Option<&str>) -> Result<PathBuf, Unrunnable> {
    if name.contains('/') {
        return check(Path::new(name)).map(|()| name.into()).map_err(|e| refusal(name, &e));
    }
    let mut dirs = path.unwrap_or(DEFAULT_PATH).split(':');
    let found = dirs.by_ref().filter(|_| !name.is_empty()).map(|dir| Path::new(dir).join(name)).find(|p| is_allowed(p));
    match found {
        Some(file) => check(&file).map(|()| file).map_err(|e| refusal(name, &e)),
        None => Err(Unrunnable {
            fault: Fault::NotFound,
            reason: format!("cannot run {name:?}: executable file not found in $PATH"),
        }),
    }
}

/// Explains why the kernel did not run a program that [`find`] accepted.
pub(crate) fn not_started(name: &str, error: &io::Error) -> Unrunnable {
    let mut refused = refusal(name, error);
    if error.raw_os_error() == Some(nix::libc::ENOEXEC) {
        let platform = shoal_image::platform::architecture();
        refused.reason += &format!("; is the image built for this host's platform, linux/{platform}?");
    }
    refused
}

/// Explains an error of the kernel.
fn refusal(name: &str, error: &io::Error) -> Unrunnable {
    let fault = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => Fault::NotFound,
        // This includes files that are not programs, and programs for another architecture.
        _ => Fault::NotExecutable,
    };
    let why = match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => "no such file or directory".to_owned(),
        ErrorKind::IsADirectory => "is a directory".to_owned(),
        ErrorKind::PermissionDenied => "permission denied".to_owned(),
        _ if error.raw_os_error() == Some(nix::libc::ENOEXEC) => "exec format error".to_owned(),
        _ => error.to_string(),
    };
    Unrunnable { fault, reason: format!("cannot run {name:?}: {why}") }
}

fn is_allowed(file: &Path) -> bool {
    file.is_file() && access(file, AccessFlags::X_OK).is_ok()
}

fn check(file: &Path) -> io::Result<()> {
    if fs::metadata(file)?.is_dir() {
        return Err(ErrorKind::IsADirectory.into());
    }
    access(file, AccessFlags::X_OK)?;
    let mut begin = [0; 4];
    // A program may be executable but not readable. Then the kernel decides.
    let Ok(length) = File::open(file).and_then(|mut file| file.read(&mut begin)) else { return Ok(()) };
    // Refuse a file that is neither ELF nor a `#!` script. Rust's `exec` would run it with a shell, and Docker does not.
    match MAGIC.iter().any(|magic| begin[..length].starts_with(magic)) {
        true => Ok(()),
        false => Err(io::Error::from_raw_os_error(nix::libc::ENOEXEC)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_program_is_found_or_refused_as_with_docker() {
        let dir = tempfile::tempdir().unwrap();
        let put = |name: &str, mode: u32, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path
        };
        let script = put("script", 0o700, "#!/bin/sh\n");
        let (text, plain) = (put("text", 0o755, "echo hello\n"), put("plain", 0o644, "#!/bin/sh\n"));
        fs::create_dir(dir.path().join("dir")).unwrap();
        let path = format!("/nowhere:{}", dir.path().display());
        let find = |name: &str| find(name, Some(&path)).map_err(|e| e.fault);
        let at = |name: &str| find(&dir.path().join(name).to_string_lossy());
        assert_eq!((find("script"), at("script")), (Ok(script.clone()), Ok(script)));
        assert_eq!(
            (find("plain"), find("dir"), find("")),
            (Err(Fault::NotFound), Err(Fault::NotFound), Err(Fault::NotFound))
        );
        assert_eq!((at("none"), at("plain/x")), (Err(Fault::NotFound), Err(Fault::NotFound)));
        assert_eq!(
            (at("dir"), at("plain"), at("text")),
            (Err(Fault::NotExecutable), Err(Fault::NotExecutable), Err(Fault::NotExecutable))
        );
        assert_eq!(find("text"), Err(Fault::NotExecutable));
        drop((text, plain));
    }
}
