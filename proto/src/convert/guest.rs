//! Converts guests, the containers of other runtimes.

use crate::pb;
use shoal_common::{
    Invalid, NetworkId, WorkloadId,
    assignment::GuestAssignment,
    guest::{GuestKey, GuestSpec, Wiring},
};
use std::sync::Arc;

use super::{
    field::{Inside, id, message, not_empty, parsed, required, without_nul},
    run::{attachment, published},
};

/// Resolves the network, like [`super::run_spec`].
pub fn guest_spec<E: From<Invalid>>(
    g: pb::GuestSpec,
    resolve: impl Fn(&str) -> Result<NetworkId, E>,
) -> Result<GuestSpec, E> {
    let ports = g.ports.into_iter().enumerate();
    let wiring = parsed("wiring", &g.wiring)?;
    without_nul("netns", &g.netns)?;
    // Docker does not say where it moves a link.
    if wiring != Wiring::Moved {
        not_empty("netns", g.netns.clone(), "the file of a network namespace")?;
    }
    Ok(GuestSpec {
        key: GuestKey { container: parsed("container", &g.container)?, link: parsed("link", &g.link)? },
        netns: g.netns,
        inode: g.inode,
        wiring,
        leases: g.leases,
        boot: not_empty("boot", g.boot, "the boot id of the host")?,
        attachment: attachment(required("attachment", g.attachment)?, resolve)?,
        ports: ports.map(|(i, p)| p.try_into().inside(format!("ports[{i}]"))).collect::<Result<_, Invalid>>()?,
    })
}

impl From<GuestSpec> for pb::GuestSpec {
    fn from(g: GuestSpec) -> Self {
        Self {
            container: g.key.container.into(),
            link: g.key.link.into(),
            netns: g.netns,
            inode: g.inode,
            wiring: g.wiring.to_string(),
            leases: g.leases,
            boot: g.boot,
            attachment: Some(g.attachment.into()),
            ports: g.ports.into_iter().map(Into::into).collect(),
        }
    }
}

pub(super) fn guest(g: pb::GuestAssignment) -> Result<(WorkloadId, Arc<GuestAssignment>), Invalid> {
    let value = GuestAssignment {
        spec: guest_spec(required("spec", g.spec)?, |network| parsed("network", network)).inside("spec")?,
        endpoint: message("endpoint", g.endpoint)?,
        ports: published("ports", g.ports)?,
    };
    Ok((id("id", g.id, WorkloadId)?, Arc::new(value)))
}

pub(super) fn guest_entry((key, g): (WorkloadId, Arc<GuestAssignment>)) -> pb::GuestAssignment {
    let g = Arc::unwrap_or_clone(g);
    pb::GuestAssignment {
        id: key.0,
        spec: Some(g.spec.into()),
        endpoint: Some(g.endpoint.into()),
        ports: g.ports.into_iter().map(Into::into).collect(),
    }
}
