//! Warns of a service whose connections the routing mesh carries in clear, in a cluster that encrypts by default.

use shoal_common::service::{PublishMode, ServiceSpec};
use shoal_state::State;

/// The mesh encrypts only for the services of encrypted overlays. Every change of a spec gets the warning, so that it also
/// reaches services that an earlier release has created.
pub(super) fn in_clear(old: Option<&ServiceSpec>, new: &ServiceSpec, state: &State) -> Option<String> {
    let is_expected = state.cluster.as_ref().is_some_and(|cluster| cluster.settings.encryption.by_default);
    let crosses_hosts = !new.routes.is_empty() || new.published(PublishMode::Ingress).next().is_some();
    (is_expected && crosses_hosts && new.networks.is_empty() && old != Some(new)).then(|| {
        format!(
            "connections to {0} pass between hosts unencrypted, because it is on no overlay network; to encrypt them, run \
             'shoal network create -d overlay NETWORK' and 'shoal service update --network-add NETWORK {0}'",
            new.name
        )
    })
}
