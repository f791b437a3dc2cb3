//! The volumes that `up` creates for the relative paths of a project. A snapshot records only a volume's name, so the name
//! has to tell the kind.

/// Whether the volume is a `copy-`. Tasks see only its directory [`SENT_ENTRY`](crate::upload::SENT_ENTRY), and the rest is
/// the host's own.
pub fn is_copy(volume: &str) -> bool {
    volume.contains("_copy-")
}

/// Whether the volume is a `copy-` or a `dir-`.
pub fn is_of_path(volume: &str) -> bool {
    is_copy(volume) || volume.contains("_dir-")
}
