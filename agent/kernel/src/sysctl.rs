//! Sysctls below `net`. Files in `/proc/sys/net` show the network namespace of the thread that opens them.

use std::{collections::BTreeMap, fs, io, os::unix::fs::FileExt, path::PathBuf};

/// The values that we read are one or two numbers.
const VALUE_BYTES: usize = 128;

/// The file of a sysctl. The name is written with dots, as in the kernel's documentation, or with slashes, as
/// `sysctl(8)` accepts it for links with a dot in their name.
fn file(name: &str) -> PathBuf {
    let path = if name.contains('/') { name.to_owned() } else { name.replace('.', "/") };
    PathBuf::from("/proc/sys").join(path.trim_start_matches('/'))
}

/// Open sysctl files of one namespace. An open file shows the values of its namespace to any thread. Looking a file up
/// by name costs more the more namespaces there are, because all of them have files with the same names.
#[derive(Debug, Default)]
pub(crate) struct Open(BTreeMap<String, fs::File>);

impl Open {
    /// Opens the sysctls that this kernel has, in the namespace of the calling thread.
    pub(crate) fn find(names: &[String]) -> io::Result<Self> {
        let mut open = BTreeMap::new();
        for name in names {
            match fs::File::open(file(name)) {
                Ok(file) => drop(open.insert(name.clone(), file)),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Self(open))
    }

    /// Whether the files of all these sysctls are open.
    pub(crate) fn has(&self, names: &[String]) -> bool {
        names.iter().all(|name| self.0.contains_key(name))
    }

    /// The current values of the open sysctls. Leaves out those whose link is gone.
    pub(crate) fn read(&self) -> io::Result<BTreeMap<String, String>> {
        let mut values = BTreeMap::new();
        for (name, file) in &self.0 {
            let mut value = [0; VALUE_BYTES];
            match file.read_at(&mut value, 0) {
                Ok(length) => {
                    let value = String::from_utf8_lossy(&value[..length]).trim_end().to_owned();
                    values.insert(name.clone(), value);
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(values)
    }
}

/// Sets a value in the namespace of the calling thread.
pub(crate) fn write(name: &str, value: &str) -> io::Result<()> {
    fs::write(file(name), value)
}

/// Sets values in order, up to the first failure. Skips those whose link is gone.
pub(crate) fn write_existing(settings: &[(String, String)]) -> io::Result<()> {
    settings.iter().try_for_each(|(name, value)| match write(name, value) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        written => written,
    })
}

/// Reads a numeric sysctl in the namespace of the calling thread. `None` if it does not exist.
pub(crate) fn number(name: &str) -> Option<u64> {
    fs::read_to_string(file(name)).ok()?.trim().parse().ok()
}
