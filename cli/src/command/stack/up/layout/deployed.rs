//! What the cluster has before a deploy.

use shoal_common::service::Mount;
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default)]
pub(crate) struct Deployed {
    pub(crate) specs: Vec<Spec>,
    /// They outlast services, so they also know the volumes of a stack that was removed.
    pub(crate) claims: Vec<pb::Claim>,
    /// The copies that have only what was sent. A path need not keep such a volume.
    pub(crate) as_sent: BTreeSet<String>,
}

impl Deployed {
    pub(crate) fn of(services: &[pb::Service], claims: Vec<pb::Claim>) -> Self {
        Self {
            specs: services.iter().filter_map(|it| it.spec.clone()?.try_into().ok()).collect(),
            claims,
            as_sent: BTreeSet::new(),
        }
    }

    pub(crate) fn service(&self, spec: &Spec) -> Option<&Spec> {
        self.specs.iter().find(|it| it.name == spec.name)
    }

    /// What the deployed service mounts at this path.
    pub(crate) fn mount_at(&self, spec: &Spec, target: &str) -> Option<&Mount> {
        self.service(spec)?.mounts().find(|mount| mount.target == target)
    }

    pub(super) fn mounts_of(&self, volume: &str) -> impl Iterator<Item = &Mount> {
        let mounts = self.specs.iter().flat_map(Spec::mounts);
        mounts.filter(move |mount| mount.kept_source() == Some(volume) && !self.as_sent.contains(volume))
    }

    pub(super) fn is_mounted(&self, volume: &str) -> bool {
        self.mounts_of(volume).next().is_some()
    }

    pub(crate) fn volumes(&self) -> BTreeSet<&str> {
        let mounted = self.specs.iter().flat_map(Spec::mounts).filter_map(Mount::kept_source);
        let all = mounted.chain(self.claims.iter().map(|claim| claim.volume.as_str()));
        all.filter(|volume| !self.as_sent.contains(*volume)).collect()
    }
}
