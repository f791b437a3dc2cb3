//! Under `stack deploy`, services that share a volume run on one host, because each host has its own volume of a name. The
//! replicas of a service that shares nothing still spread, and so do those that may be the members of a database cluster.

use shoal_client::{Client, services};
use shoal_common::{
    service::{ContainerSpec, EndpointMode, Mode, Mount},
    setting::ONE_HOST,
};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::{collections::BTreeSet, path::Path};

use super::up::hosts::Hosts;
use crate::{failure::Failure, out};

/// Gives the label [`ONE_HOST`] to the services that need it.
pub(super) async fn place(client: &Client, request: &mut pb::DeployStackRequest) -> Result<(), Failure> {
    let specs = Vec::from_iter(request.services.iter().flat_map(|it| Spec::try_from(it.clone())));
    if groups(&specs).is_empty() {
        return Ok(());
    }
    let (hosts, present) = (Hosts::list(client).await?, services::list(client, &[]).await?);
    let present = Vec::from_iter(present.into_iter().filter_map(|it| Spec::try_from(it.spec?).ok()));
    let (tied, warnings) = decide(&specs, &present, &|specs| hosts.have_one_for(specs));
    out::warnings(&warnings);
    for spec in request.services.iter_mut().filter(|it| tied.contains(&*it.name)) {
        ONE_HOST.turn_on_by_default(&mut spec.labels);
    }
    Ok(())
}

/// The services that get the label, and warnings. An unchanged service keeps the label or its lack.
fn decide<'s>(
    specs: &'s [Spec],
    present: &[Spec],
    has_host: &dyn Fn(&[&Spec]) -> bool,
) -> (BTreeSet<&'s str>, Vec<String>) {
    let (mut tied, mut warnings) = (BTreeSet::new(), Vec::new());
    let deployed = |spec: &Spec| present.iter().find(|it| it.name == spec.name);
    let is_labelled = |spec: &Spec| ONE_HOST.is_on(&spec.labels);
    for group in groups(specs).into_iter().filter(|group| !group.iter().any(|it| is_labelled(it))) {
        let shared = shared_volumes(&group);
        let is_new = |spec: &Spec| {
            volumes(spec)
                .any(|it| shared.contains(it) && deployed(spec).is_none_or(|had| volumes(had).all(|had| had != it)))
        };
        let was_tied = group.iter().filter_map(|it| deployed(it)).any(is_labelled);
        let is_spread = |spec: &&Spec| {
            (1..replicas(spec)).contains(&spec.placement.max_replicas_per_node)
                || may_be_cluster(spec, &shared)
                || deployed(spec).is_some_and(|had| !was_tied && replicas(had) > 1 && volumes(had).next().is_some())
        };
        // A host may still join or get its label, so constraints that no host meets say nothing.
        let have_no_common_host = group.iter().all(|spec| has_host(&[spec])) && !has_host(&group);
        if !have_no_common_host && !group.iter().any(is_spread) {
            let needs_it = group.iter().filter(|it| is_new(it) || deployed(it).is_some_and(is_labelled));
            tied.extend(needs_it.map(|it| it.name.as_str()));
        } else if was_tied || group.iter().any(|it| is_new(it)) {
            let names = Vec::from_iter(group.iter().map(|it| it.name.as_str())).join(", ");
            warnings.push(format!(
                "the tasks of {names} may run on several hosts, so they share {} only if that is on a network file system; the \
                 label shoal.one-host keeps them together",
                Vec::from_iter(shared).join(" and ")
            ));
        }
    }
    (tied, warnings)
}

/// The sets of services that the managers would keep on one host, if they share a volume. Shared directories count for that too.
fn groups(specs: &[Spec]) -> Vec<Vec<&Spec>> {
    let mut groups: Vec<Vec<&Spec>> = Vec::new();
    for spec in specs.iter().filter(|it| it.mode != Mode::Global) {
        let joined = groups.extract_if(.., |group| group.iter().any(|it| share(it, spec) || share(spec, it)));
        let group = joined.flatten().chain([spec]).collect();
        groups.push(group);
    }
    groups.retain(|group| !shared_volumes(group).is_empty());
    groups
}

fn share(a: &Spec, b: &Spec) -> bool {
    let is_read = |path: &Path| {
        b.mounts().filter_map(Mount::host_source).map(Path::new).any(|it| it.starts_with(path) || path.starts_with(it))
    };
    volumes(a).any(|own| volumes(b).any(|it| it == own))
        || a.mounts().filter_map(Mount::directory).map(Path::new).any(is_read)
}

/// Those that several of the services mount, and one of them writes to.
fn shared_volumes<'s>(group: &[&'s Spec]) -> BTreeSet<&'s str> {
    let is_shared = |volume: &&str| group.iter().filter(|spec| volumes(spec).any(|it| it == *volume)).count() > 1;
    group.iter().flat_map(|spec| written(spec)).filter(is_shared).collect()
}

/// Whether the replicas may each need files of their own.
fn may_be_cluster(spec: &Spec, shared: &BTreeSet<&str>) -> bool {
    let has_members = spec.endpoint_mode == EndpointMode::DnsRr
        || spec.resolve_early
        || spec.containers().flat_map(ContainerSpec::texts).any(|it| it.contains(".Task.Slot"));
    replicas(spec) > 1 && (has_members || written(spec).any(|it| !shared.contains(it)))
}

fn volumes(spec: &Spec) -> impl Iterator<Item = &str> {
    spec.mounts().filter_map(Mount::kept_source).filter(|it| !ContainerSpec::is_template(it))
}

fn written(spec: &Spec) -> impl Iterator<Item = &str> {
    volumes(spec).filter(|volume| spec.mounts().any(|it| !it.read_only && it.kept_source() == Some(volume)))
}

fn replicas(spec: &Spec) -> u32 {
    match spec.mode {
        Mode::Replicated { replicas } => replicas,
        Mode::Global => 0,
    }
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Source, Surroundings};

    use super::*;
    use crate::command::stack::request::draft;

    const WRITER: &str = "volumes: ['a:/a']";
    const READER: &str = "volumes: ['a:/a:ro']";
    const THREE: &str = "volumes: ['a:/a'], deploy: {replicas: 3}";

    fn specs(services: &[&str]) -> Vec<Spec> {
        let lines = services.iter().enumerate().map(|(n, keys)| format!("  s{n}: {{image: i, {keys}}}\n"));
        let file = Source {
            name: "f".to_owned(),
            text: format!("volumes: {{a: , b: }}\nservices:\n{}", String::from_iter(lines)),
        };
        let read = |_: &str| Err(std::io::ErrorKind::NotFound.into());
        let loaded = shoal_compose::load(&[file], &Surroundings::default(), &read).unwrap();
        draft(&loaded.project.in_stack("shop").unwrap(), &|_| Ok(Vec::new())).specs
    }

    /// Returns the specs with their labels, and whether it warns. Each constraint names one host.
    fn deploy(services: &[&str], present: &[Spec]) -> (Vec<Spec>, bool) {
        let has_host = |specs: &[&Spec]| {
            BTreeSet::from_iter(specs.iter().flat_map(|it| &it.placement.constraints).map(|it| &it.value)).len() <= 1
        };
        let (given, mut labelled) = (specs(services), specs(services));
        let (tied, warnings) = decide(&given, present, &has_host);
        labelled
            .iter_mut()
            .filter(|it| tied.contains(it.name.as_str()))
            .for_each(|it| ONE_HOST.turn_on(&mut it.labels));
        (labelled, !warnings.is_empty())
    }

    #[test]
    fn new_sharers_get_one_host_and_replicas_with_files_of_their_own_spread() {
        let on = |host: &str| format!("{WRITER}, deploy: {{placement: {{constraints: [node.hostname=={host}]}}}}");
        let (on_a, on_b) = (on("a"), on("b"));
        type Services<'a> = &'a [&'a str];
        let cases: [(Services<'_>, Services<'_>, &str, bool); 12] = [
            (&[], &[WRITER, READER, "volumes: ['b:/b']"], "01", false),
            (&[], &[THREE, READER], "01", false),
            (&[], &[THREE], "", false),
            (&[], &[READER, READER], "", false),
            (&[], &["volumes: ['a:/a:ro', 'b:/b'], deploy: {replicas: 3}", WRITER], "", true),
            (&[], &["volumes: ['a:/a'], deploy: {replicas: 3, endpoint_mode: dnsrr}", READER], "", true),
            (
                &[],
                &["volumes: ['a:/a'], deploy: {replicas: 3, placement: {max_replicas_per_node: 1}}", READER],
                "",
                true,
            ),
            (&[], &["volumes: ['a:/a'], deploy: {mode: global}", READER], "", false),
            (&[], &[&on_a, &on_b], "", true),
            (&[WRITER, READER], &[WRITER, READER], "", false),
            (&[WRITER], &[WRITER, READER], "1", false),
            (&[THREE], &[THREE, READER], "", true),
        ];
        for (before, now, expected, warns) in cases {
            let present = if before.is_empty() { Vec::new() } else { specs(before) };
            let (first, has_warned) = deploy(now, &present);
            let tied =
                first.iter().enumerate().filter(|(_, it)| ONE_HOST.is_on(&it.labels)).map(|(n, _)| n.to_string());
            assert_eq!((&*String::from_iter(tied), has_warned), (expected, warns), "{before:?} {now:?}");
            assert_eq!(deploy(now, &first), (first, false), "{now:?} again");
        }
    }
}
