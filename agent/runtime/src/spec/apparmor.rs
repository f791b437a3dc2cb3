//! The AppArmor profile of containers. Without it, the host's profiles would apply to the image's programs, because AppArmor
//! selects a profile by the program's path.
//!
//! The daemon loads the profile and notes it in the container's record. Each new process of the container enters it.

use parking_lot::Mutex;
use rustix::fs::{Mode, OFlags, PROC_SUPER_MAGIC, ResolveFlags, fstatfs, openat2};
use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::Path,
    process::{Command, Stdio},
};

const NAME: &str = "shoal-default";
const PROFILE: &str = include_str!("apparmor.profile");
const UNCONFINED: &str = "unconfined";

const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";
const PARSERS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];

/// The feature set of the profile. It keeps later versions of AppArmor from forbidding what the profile does not
/// mention. AppArmor 2 has no feature sets.
const ABI: &str = "abi/3.0";

/// Whether this process's last attempt to load the profile succeeded. The kernel may have the profile of another
/// release.
static COULD_LOAD: Mutex<Option<bool>> = Mutex::new(None);

/// Chooses the profile for a container, or says why it cannot have the one that its user wants. This call blocks.
pub(crate) fn choose(wanted: Option<&str>, privileged: bool) -> Result<Option<String>, String> {
    let is_enabled = fs::read_to_string(ENABLED).is_ok_and(|text| text.starts_with('Y'));
    match wanted {
        Some(UNCONFINED) => Ok(None),
        None if privileged || !is_enabled => Ok(None),
        Some(name) if !is_enabled => {
            Err(format!("it needs the AppArmor profile {name}, and this host has no AppArmor"))
        }
        None => Ok(provide().then(|| NAME.to_owned())),
        Some(name) if (name == NAME && provide()) || is_loaded(name) => Ok(Some(name.to_owned())),
        Some(name) => Err(format!("this host has no AppArmor profile {name}: load it with apparmor_parser")),
    }
}

/// Loads our profile, unless this process has done so and the kernel still has it. Returns whether the kernel has it.
fn provide() -> bool {
    let mut could_load = COULD_LOAD.lock();
    if *could_load == Some(true) && is_loaded(NAME) {
        return true;
    }
    let loaded = load();
    if let (Err(error), None | Some(true)) = (&loaded, *could_load) {
        tracing::warn!(%error, "cannot load the AppArmor profile {NAME}; until it is loaded, containers run without it");
    }
    *could_load = Some(loaded.is_ok());
    is_loaded(NAME)
}

/// Each line of the list is `NAME (MODE)`.
fn is_loaded(name: &str) -> bool {
    let list = fs::read_to_string(LOADED).unwrap_or_default();
    list.lines().any(|line| line.rsplit_once(" (").is_some_and(|(loaded, _)| loaded == name))
}

fn load() -> io::Result<()> {
    let parser = PARSERS.into_iter().find(|parser| Path::new(parser).exists());
    let parser = parser.ok_or_else(|| io::Error::other("apparmor_parser is missing: install the package apparmor"))?;
    let abi = if Path::new("/etc/apparmor.d").join(ABI).exists() { format!("abi <{ABI}>,\n") } else { String::new() };
    // The profile is smaller than a pipe's buffer, so writing it does not block.
    let (input, mut text) = io::pipe()?;
    text.write_all((abi + PROFILE).as_bytes())?;
    drop(text);
    let done = Command::new(parser).args(["--replace", "--skip-cache"]).stdin(input).stdout(Stdio::null()).output()?;
    match done.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("{parser}: {}", String::from_utf8_lossy(&done.stderr).trim()))),
    }
}

/// Confines this process at once. libcontainer would do it at the next execve(2), which the process of `--init` never
/// calls.
pub(crate) fn enter(profile: &str) -> io::Result<()> {
    let proc = File::open("/proc")?;
    if fstatfs(&proc)?.f_type != PROC_SUPER_MAGIC {
        return Err(io::Error::other("something else is mounted at /proc"));
    }
    // A mount on the way could lead to another file of `/proc`, which takes any text (CVE-2025-52881).
    let flags = OFlags::WRONLY | OFlags::CLOEXEC;
    let open = |name| openat2(&proc, format!("thread-self/attr/{name}"), flags, Mode::empty(), ResolveFlags::NO_XDEV);
    // Before Linux 5.8, all security modules share one file.
    let mut file = File::from(open("apparmor/current").or_else(|_| open("current"))?);
    file.write_all(format!("changeprofile {profile}").as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_gets_no_profile_only_if_it_needs_none() {
        assert_eq!(choose(Some(UNCONFINED), false), Ok(None));
        assert_eq!(choose(None, true), Ok(None));
        assert!(choose(Some("no-such-profile"), true).unwrap_err().contains("profile no-such-profile"));
    }
}
