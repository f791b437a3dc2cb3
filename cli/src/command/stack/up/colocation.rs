//! In Compose, all containers that mount a volume or a directory see the same files. In a cluster they need one host for
//! that, which the label [`ONE_HOST`] asks the managers for.

use shoal_common::{
    service::{ContainerSpec, Mode, Mount, MountSource},
    setting::ONE_HOST,
};
use shoal_flags::service::Spec;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::layout::{Deployed, is_same};

/// Whether some host meets the constraints of all these services.
pub(super) type HasHost<'a> = &'a dyn Fn(&[&Spec]) -> bool;

/// Labels the services that have volumes, or directories to which one of them writes. No label restarts a service, and none
/// moves tasks that are deployed apart. Returns warnings.
pub(super) fn label(specs: &mut [Spec], deployed: &Deployed, has_host: HasHost<'_>) -> Vec<String> {
    let given = specs.to_vec();
    let written = Vec::from_iter(given.iter().flat_map(Spec::mounts).filter_map(Mount::directory).map(Path::new));
    let shared = |spec: &Spec| {
        let is_written = |path: &Path| written.iter().any(|it| it.starts_with(path) || path.starts_with(it));
        let paths = spec.mounts().filter_map(Mount::host_source).filter(|path| is_written(Path::new(path)));
        let sources = spec.mounts().filter_map(Mount::kept_source).chain(paths);
        BTreeSet::from_iter(sources.filter(|it| !ContainerSpec::is_template(it)).map(str::to_owned))
    };
    let users = |source: &String| {
        let overlap = |other: &String| Path::new(source).starts_with(other) || Path::new(other).starts_with(source);
        Vec::from_iter(given.iter().filter(|it| it.mode != Mode::Global && shared(it).iter().any(overlap)))
    };
    let mut warnings = BTreeSet::new();
    for spec in specs {
        let (before, sources) = (deployed.service(spec), shared(spec));
        let stays_apart = before.filter(|it| !ONE_HOST.is_on(&it.labels)).is_some_and(|before| {
            let had = shared(before);
            !had.is_empty() && (replicas(before) > 1 || (had == sources && replicas(spec) <= 1))
        });
        let (apart, others): (Vec<_>, Vec<_>) =
            sources.iter().partition(|it| is_placed_apart(&users(it), deployed, has_host));
        let is_apart =
            !apart.is_empty() && others.into_iter().all(|it| users(it).into_iter().map(replicas).sum::<u32>() <= 1);
        // Once the service has run, `copies` warns.
        if is_apart && before.is_none_or(|it| ONE_HOST.is_on(&it.labels)) {
            warnings.extend(apart.into_iter().map(|it| {
                format!("the file places the tasks that mount {it} on several hosts, so they share it only if it is on a network file system")
            }));
        }
        if spec.mode != Mode::Global && !sources.is_empty() && !stays_apart && !is_apart {
            ONE_HOST.turn_on(&mut spec.labels);
        }
        // A deployed mount keeps its labels as they are, because a change would restart its service.
        for mount in spec
            .container
            .mounts
            .iter_mut()
            .filter(|it| matches!(it.source, MountSource::Volume(_) | MountSource::Template(_)))
        {
            let users = given.iter().filter(|other| other.mounts().any(|it| it.source == mount.source));
            let is_shared = mount.kept_source().is_some_and(|it| sources.contains(it))
                && mount.volume.backing.is_none()
                && users.count() > 1;
            let had = before.and_then(|before| before.mounts().find(|it| is_same(it, mount)));
            if had.map_or(is_shared, |had| ONE_HOST.is_on(&had.volume.labels)) {
                ONE_HOST.turn_on_by_default(&mut mount.volume.labels);
            }
        }
    }
    warnings.into_iter().collect()
}

/// Whether the file puts the tasks that mount one source on several hosts. That wins over the guess that they need the same files, unless some of
/// them are deployed together already.
fn is_placed_apart(group: &[&Spec], deployed: &Deployed, has_host: HasHost<'_>) -> bool {
    let is_spread = |spec: &&Spec| (1..replicas(spec)).contains(&spec.placement.max_replicas_per_node);
    // A host may still join or get its label, so constraints that no host meets say nothing.
    let have_no_common_host = || group.iter().all(|spec| has_host(&[spec])) && !has_host(group);
    let tied = group.iter().filter_map(|spec| deployed.service(spec)).filter(|it| ONE_HOST.is_on(&it.labels));
    tied.map(|it| replicas(it).max(1)).sum::<u32>() <= 1 && (group.iter().any(is_spread) || have_no_common_host())
}

/// Warns of each volume or directory of which the project's tasks have separate copies on several hosts.
pub(super) fn copies(specs: &[Spec], deployed: &Deployed) -> Vec<String> {
    let mut hosts: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for claim in &deployed.claims {
        let Some((service, Ok(slot))) = claim.slot.rsplit_once('.').map(|(name, slot)| (name, slot.parse::<u32>()))
        else {
            continue;
        };
        let spec = specs.iter().find(|spec| spec.name.as_str() == service && slot <= replicas(spec));
        if spec.is_some_and(|spec| spec.mounts().any(|mount| mount.claimed_source() == Some(&claim.volume))) {
            hosts.entry(&claim.volume).or_default().insert(&claim.host);
        }
    }
    let warning = |(source, hosts): (&str, BTreeSet<&str>)| {
        let hosts = Vec::from_iter(hosts).join(" and ");
        format!(
            "{hosts} each have their own {source}, so its tasks do not see the same files; this stays as it was deployed"
        )
    };
    hosts.into_iter().filter(|(_, hosts)| hosts.len() > 1).map(warning).chain(spread_readers(specs)).collect()
}

/// Replicas that only read a directory claim nothing, and may have been spread before anything wrote to it.
fn spread_readers(specs: &[Spec]) -> impl Iterator<Item = String> {
    let spread = specs.iter().filter(|it| replicas(it) > 1 && !ONE_HOST.is_on(&it.labels));
    spread.filter_map(|reader| {
        let read = || reader.mounts().filter(|it| it.read_only).filter_map(Mount::host_source).map(Path::new);
        let is_read = |path: &&str| read().any(|it| it.starts_with(path) || Path::new(path).starts_with(it));
        let written = |spec: &Spec| spec.mounts().filter_map(Mount::directory).find(is_read).map(str::to_owned);
        let (writer, path) = specs.iter().filter(|it| replicas(it) > 0).find_map(|it| Some((&it.name, written(it)?)))?;
        Some(format!(
            "the replicas of {0} stay on their hosts, so they see what {writer} writes to {path} only if that is on a network \
             file system; after 'shoal service rm {0}', the next 'up' brings them together",
            reader.name
        ))
    })
}

fn replicas(spec: &Spec) -> u32 {
    match spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::Global => 0,
    }
}
