//! The files through which the daemon directs the failover agent. They are in the run directory, which a reboot
//! empties.

use nix::{
    errno::Errno,
    fcntl::{Flock, FlockArg},
};
use serde::{Deserialize, Serialize};
use shoal_common::floating::Duty;
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    net::IpAddr,
    path::Path,
};

pub(crate) type Duties = BTreeMap<IpAddr, Duty>;

const FILE: &str = "floating.json";
const BUILD: &str = env!("SHOAL_AGENT_BUILD");

#[derive(Serialize, Deserialize)]
struct Orders {
    build: String,
    duties: Duties,
}

/// Replaces the duties atomically.
pub(crate) fn write(run_dir: &Path, duties: &Duties) -> io::Result<()> {
    let path = run_dir.join(FILE);
    if duties.is_empty() {
        return fs::remove_file(path).or_else(|e| if e.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(e) });
    }
    let next = path.with_extension("next");
    fs::write(&next, serde_json::to_vec(&Orders { build: BUILD.to_owned(), duties: duties.clone() })?)?;
    fs::rename(next, path)
}

/// Reads the duties. Returns `None` if they are meant for a failover agent of another build.
pub(crate) fn read(run_dir: &Path) -> io::Result<Option<Duties>> {
    match fs::read(run_dir.join(FILE)) {
        Ok(bytes) => Ok(serde_json::from_slice::<Orders>(&bytes).ok().filter(|o| o.build == BUILD).map(|o| o.duties)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Some(Duties::new())),
        Err(error) => Err(error),
    }
}

/// Takes the lock that a failover agent holds while it runs. Returns `None` if one is running.
pub(crate) fn lock(run_dir: &Path) -> io::Result<Option<Flock<File>>> {
    match Flock::lock(File::create(run_dir.join("floating.lock"))?, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => Ok(Some(lock)),
        Err((_, Errno::EWOULDBLOCK)) => Ok(None),
        Err((_, errno)) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_reads_only_the_duties_of_its_own_build() {
        let dir = tempfile::tempdir().unwrap();
        let (dir, duties) = (dir.path(), Duties::from([([192, 0, 2, 50].into(), Duty::Hold)]));
        write(dir, &duties).unwrap();
        assert_eq!(read(dir).unwrap(), Some(duties));
        let newer = fs::read_to_string(dir.join(FILE)).unwrap().replace(BUILD, "newer");
        fs::write(dir.join(FILE), newer).unwrap();
        assert_eq!(read(dir).unwrap(), None);
        write(dir, &Duties::new()).unwrap();
        assert_eq!(read(dir).unwrap(), Some(Duties::new()));
    }
}
