//! Converts a host's report on the paths that services mount.

use crate::pb;
use shoal_common::{
    Invalid,
    directory::{HostPath, HostPaths},
};

use super::field::parsed;

/// The largest report on paths, by [`path_bytes`]: some 4,000 usual paths. It has to fit into one entry of the log.
pub const PATHS_MAX_BYTES: usize = 256 << 10;

/// The approximate size of one path in a report.
pub fn path_bytes(path: &str) -> usize {
    /// The size of a row without its path.
    const ROW_BYTES: usize = 32;
    path.len() + ROW_BYTES
}

pub fn host_paths(report: pb::PathsReport) -> Result<HostPaths, Invalid> {
    let bytes: usize = report.paths.iter().map(|row| path_bytes(&row.path)).sum();
    if bytes > PATHS_MAX_BYTES {
        return Err(Invalid::new("paths", format!("{bytes} bytes"), format!("at most {PATHS_MAX_BYTES} bytes")));
    }
    let row = |row: pb::PathReport| Ok((row.path, HostPath { exists: row.exists, kind: parsed("kind", &row.kind)? }));
    report.paths.into_iter().map(row).collect()
}

pub fn paths_report(paths: &HostPaths) -> pb::PathsReport {
    let row = |(path, found): (&String, &HostPath)| pb::PathReport {
        path: path.clone(),
        exists: found.exists,
        kind: found.kind.to_string(),
    };
    pb::PathsReport { paths: paths.iter().map(row).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::directory::DataKind;

    #[test]
    fn a_report_keeps_its_paths_up_to_a_size() {
        let found = HostPath { exists: true, kind: DataKind::Shared };
        let paths = |count: usize| (0..count).map(|n| (format!("/srv/{n:027}"), found)).collect::<HostPaths>();
        assert_eq!(host_paths(paths_report(&paths(4096))), Ok(paths(4096)));
        assert!(host_paths(paths_report(&paths(4097))).is_err());
    }
}
