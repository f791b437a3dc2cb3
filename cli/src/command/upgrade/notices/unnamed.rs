//! The services whose volumes without a name ended with each task, and are kept once the level has risen.

use shoal_common::{
    label,
    unnamed::TaskPath,
    writable::{Fate, MountKind},
};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::Notice;

/// The names of the services that Swarm's commands have deployed.
pub(in crate::command) fn concerned(services: &[pb::Service]) -> Vec<String> {
    specs(services).map(|spec| spec.name.to_string()).collect()
}

fn specs(services: &[pb::Service]) -> impl Iterator<Item = Spec> {
    services.iter().filter_map(|service| {
        let spec = Spec::try_from(service.spec.clone()?).ok().filter(|it| it.one_off_of().is_none())?;
        (service.discards_unnamed || !spec.container.labels.contains_key(label::STACK)).then_some(spec)
    })
}

pub(super) fn notices(services: &[pb::Service], mounts: &[pb::TaskMount]) -> impl Iterator<Item = Notice> {
    let mut paths: BTreeMap<&str, Vec<TaskPath>> = BTreeMap::new();
    for mount in
        mounts.iter().filter(|it| it.kind == MountKind::Unnamed.as_str() && it.fate == Fate::ThrownAway.to_string())
    {
        let Some((service, _)) = mount.slot.rsplit_once('.') else { continue };
        paths.entry(service).or_default().extend(mount.path.parse::<TaskPath>());
    }
    let is_kept = |spec: &Spec| {
        let mut own = paths.get(spec.name.as_str()).into_iter().flatten();
        own.any(|at| spec.container_of(at).is_some_and(|container| at.is_kept_in(container)))
    };
    let (several, distinct): (Vec<_>, Vec<_>) =
        specs(services).filter(is_kept).partition(Spec::has_interchangeable_replicas);
    let names = |specs: Vec<Spec>| specs.iter().map(|spec| spec.name.to_string()).collect();
    let preparation = "if that data may be lost, add `x-shoal-disposable: [PATH]`; 'shoal stack data' shows the paths";
    let of_distinct = "what a task has written to an anonymous volume is kept, so it waits for its host, updates \
                       stop-first, and may need `x-shoal-keep: [PATH]` for its next image";
    let of_several = "a replica with a database in an anonymous volume keeps it, and waits for its host";
    [Notice::new(names(distinct), of_distinct, preparation), Notice::new(names(several), of_several, preparation)]
        .into_iter()
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_common::service::Mode;

    #[test]
    fn only_services_whose_volumes_will_be_kept_are_listed() {
        let (mut services, mut mounts) = (Vec::new(), Vec::new());
        for (name, replicas, path, fate) in [
            ("db", 1, "/data", Fate::ThrownAway),
            ("web", 3, "/data", Fate::ThrownAway),
            ("logs", 1, "/var/log/app", Fate::ThrownAway),
            ("kept", 1, "/data", Fate::InSnapshots),
        ] {
            let spec = Spec::new(name.parse().unwrap(), "i".to_owned(), Mode::Replicated { replicas }, false);
            services.push(pb::Service { spec: Some(spec.into()), ..Default::default() });
            let (slot, path, kind) = (format!("{name}.1"), path.to_owned(), "unnamed".to_owned());
            mounts.push(pb::TaskMount { slot, path, kind, fate: fate.to_string(), ..Default::default() });
        }
        assert_eq!(Vec::from_iter(notices(&services, &mounts).map(|it| it.subjects)), [["db"], ["web"]]);
    }
}
