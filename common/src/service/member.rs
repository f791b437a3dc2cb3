//! The services of a file in the cluster. Those that share a network are members of one service, which has the name of one of them.

use super::{ServiceSpec, Sidecar};
use crate::{Name, label};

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
pub fn as_label(name: &str) -> String {
    name.to_lowercase().replace('.', "-")
}

impl<N> ServiceSpec<N> {
    pub fn is_group(&self) -> bool {
        self.sidecars.iter().any(|it| it.member.is_some())
    }

    /// The name that each member would have as a service of its own, and the sidecar that runs it.
    pub fn members(&self) -> impl Iterator<Item = (String, Option<&Name>)> {
        let stack = self.labels.get(label::STACK).or(self.container.labels.get(label::STACK));
        let of_sidecar = move |it: &Sidecar| it.member.as_ref().and(Some(service_name(stack?, it.name.as_str())));
        let sidecars = self.sidecars.iter().filter_map(move |it| Some((of_sidecar(it)?, Some(&it.name))));
        sidecars.chain([(self.name.to_string(), None)])
    }

    pub fn has_member(&self, name: &str) -> bool {
        self.members().any(|(member, _)| member == name)
    }
}
