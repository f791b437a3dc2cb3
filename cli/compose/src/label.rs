//! The names that the keys of a file get in the cluster.

/// The name that `shoal up` gives a service. One that is too long gets its beginning, and a digest of the whole.
pub fn service_name(stack: &str, key: &str) -> String {
    /// This leaves room for the number of a slot.
    const KEPT_BYTES: usize = 48;
    let name = as_label(&format!("{stack}_{key}"));
    // FNV-1a. It must never change, because a service with another name has other data.
    let digest = name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    match name.get(..KEPT_BYTES).filter(|_| name.len() > 63) {
        Some(kept) => format!("{kept}-{digest:08x}"),
        None => name,
    }
}

/// The name of a service or a network in the cluster. It must be one DNS label in lower case.
pub(crate) fn as_label(name: &str) -> String {
    name.to_lowercase().replace('.', "-")
}
