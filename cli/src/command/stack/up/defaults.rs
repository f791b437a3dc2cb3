//! What `up` gives a service where its file is silent. A service keeps the defaults of the release that deployed it first, so an
//! upgrade changes no behaviour, and a key that is deleted returns to the same default.

use shoal_client::{
    Client,
    state::{ClaimExt as _, Outcome},
};
use shoal_common::{
    name::Labels,
    service::RestartCondition,
    setting::{self, Defaults, REPLACE_UNHEALTHY, RESOLVE_SELF},
};
use shoal_compose::{Loaded, Stack};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::layout::Deployed;

/// `specs` have the defaults of release 0.3 so far.
pub(super) fn apply(specs: &mut [Spec], stack: &Stack, deployed: &Deployed) {
    for spec in specs {
        let defaults = defaults_of(spec, deployed);
        let file = &stack.project.services[spec.name.as_str()].up;
        defaults.note(&mut spec.labels);
        if defaults == Defaults::V0_2 {
            if file.leaves_restart_open {
                spec.restart.condition =
                    if spec.job.is_none() { RestartCondition::Any } else { RestartCondition::OnFailure };
            }
            // A broken release goes back at once, unless it may be converting data.
            let mut claims = deployed.claims.iter();
            spec.update.waits_for_health &= spec.mounts().any(|it| !it.read_only && it.claimed_source().is_some())
                || claims.any(|it| it.used && it.service() == spec.name.as_str());
        } else {
            RESOLVE_SELF.turn_on(&mut spec.labels);
        }
        let replaces_unhealthy = match defaults {
            Defaults::V0_2 => spec.job.is_none(),
            Defaults::V0_3 => false,
            // A route leaves an unhealthy task out, so only another task brings the site back.
            Defaults::V0_4 => !spec.routes.is_empty(),
        };
        if replaces_unhealthy {
            REPLACE_UNHEALTHY.turn_on_by_default(&mut spec.labels);
        }
    }
}

/// Releases up to 0.3 split a command as a shell does, and their services keep those words.
pub(super) fn keep_words(specs: &mut [Spec], loaded: &Loaded, deployed: &Deployed) {
    for spec in specs.iter_mut().filter(|it| defaults_of(it, deployed) != Defaults::V0_4) {
        if let Some(words) = loaded.earlier_words.get(spec.name.as_str()) {
            words.put_into(&mut spec.container);
        }
    }
}

fn defaults_of(spec: &Spec, deployed: &Deployed) -> Defaults {
    match deployed.service(spec) {
        None => Defaults::V0_4,
        // That command leaves no label either, and `up` of 0.3 gave such a service its own defaults.
        Some(_) if deployed.of_stack_deploy.contains(spec.name.as_str()) => Defaults::V0_3,
        Some(it) => Defaults::of(&it.labels),
    }
}

/// The jobs that `up` does not repeat only because they may have done half of their work.
pub(super) fn retried_jobs(request: &pb::DeployStackRequest, stack: &Stack) -> Vec<String> {
    let jobs = request.services.iter().filter(|spec| spec.job.is_some()).map(|spec| spec.name.clone());
    jobs.filter(|name| stack.project.services[name].up.leaves_restart_open).collect()
}

/// The services that are as release 0.2 has deployed them, each with the labels that its file gives it.
#[derive(Debug)]
pub(super) struct Unmarked(BTreeMap<String, Labels>);

impl Unmarked {
    /// Call this before `up` adds labels of its own.
    pub(super) fn of(specs: &[Spec], deployed: &Deployed) -> Self {
        let is_unmarked = |spec: &Spec| deployed.service(spec).is_some_and(|it| !setting::is_of_up(&it.labels));
        let unmarked = specs.iter().filter(|it| is_unmarked(it) && defaults_of(it, deployed) == Defaults::V0_2);
        Self(unmarked.map(|spec| (spec.name.to_string(), spec.labels.clone())).collect())
    }

    /// Leaves a service as it is if only the additions of later releases would change it, so that an unchanged file is no release.
    /// It gets those with its next change. Only the managers know whether a spec is a change.
    pub(super) async fn keep_unchanged(&self, client: &Client, request: &mut pb::DeployStackRequest) {
        if self.0.is_empty() {
            return;
        }
        let mut plain = pb::DeployStackRequest { dry_run: true, ..request.clone() };
        for spec in &mut plain.services {
            let Some(labels) = self.0.get(&spec.name) else { continue };
            spec.labels.clone_from(labels);
            spec.update
                .iter_mut()
                .for_each(|it| (it.doubles, it.waits_for_health, it.stays_on_data) = (false, false, false));
        }
        // The deploy itself reports a refusal.
        let Ok(tried) = client.control().deploy_stack(plain.clone()).await else { return };
        let kept = |name: &str| {
            let mut changes = tried.get_ref().changes.iter();
            changes.any(|it| it.kind == "service" && it.name == name && Outcome::of(it) == Some(Outcome::Kept))
        };
        for (spec, plain) in request.services.iter_mut().zip(plain.services).filter(|(it, _)| kept(&it.name)) {
            *spec = plain;
        }
    }
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;
    use crate::command::stack::request::draft;

    /// What `up` makes of a service with these keys, if it is deployed with these labels.
    fn up(keys: &str, labels: Option<Labels>) -> Spec {
        let around =
            Surroundings { directory: "/shop".to_owned(), dialect: Dialect::Up { name: None }, ..Default::default() };
        let file = Source { name: "f".to_owned(), text: format!("services: {{app: {{image: i, {keys}}}}}") };
        let loaded = shoal_compose::load(&[file], &around, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        let stack = loaded.project.in_stack("shop").unwrap();
        let mut specs = draft(&stack, &|_| Ok(Vec::new())).specs;
        let before = labels.map(|labels| Spec { labels, ..specs[0].clone() });
        apply(&mut specs, &stack, &Deployed { specs: Vec::from_iter(before), ..Default::default() });
        specs.remove(0)
    }

    /// The labels of a service of 0.2, of one of 0.3, and none for a new one.
    fn origins() -> [Option<Labels>; 3] {
        [Some(Labels::new()), Some([("shoal.resolve-self".to_owned(), "true".to_owned())].into()), None]
    }

    #[test]
    fn a_service_keeps_the_restarts_of_its_release_also_after_a_key_was_added_and_deleted() {
        use RestartCondition::{Any, None as Never, OnFailure};
        for (keys, expected) in [
            ("init: true", [OnFailure; 3]),
            ("deploy: {replicas: 2}", [Any, OnFailure, OnFailure]),
            ("deploy: {mode: replicated-job}", [OnFailure, Never, Never]),
            ("deploy: {replicas: 2}, restart: 'no'", [Never; 3]),
        ] {
            assert_eq!(origins().map(|it| up(keys, it).restart.condition), expected, "{keys}");
            let edited = origins().map(|it| up("restart: always, deploy: {labels: {shoal.resolve-self: x}}", it));
            assert_eq!(edited.map(|it| up(keys, Some(it.labels)).restart.condition), expected, "{keys}");
        }
    }

    #[test]
    fn a_broken_release_of_a_0_2_service_is_only_waited_for_if_it_has_data() {
        let waits = |spec: Spec| (spec.update.waits_for_health, spec.update.stays_on_data);
        assert_eq!(origins().map(|it| waits(up("init: true", it))), [(false, true), (true, true), (true, true)]);
        assert_eq!(origins().map(|it| waits(up("volumes: ['/srv/db:/db']", it))), [(true, true); 3]);
    }

    #[test]
    fn a_service_that_stack_deploy_has_changed_is_not_taken_for_one_of_0_2() {
        let spec = Spec { labels: Labels::new(), ..up("init: true", None) };
        let of = |discards_unnamed| {
            let service = pb::Service { spec: Some(spec.clone().into()), discards_unnamed, ..Default::default() };
            defaults_of(&spec, &Deployed::of(&[service], Vec::new()))
        };
        assert_eq!([of(false), of(true)], [Defaults::V0_2, Defaults::V0_3]);
    }

    #[test]
    fn an_unhealthy_task_is_replaced_if_it_was_before_or_if_a_new_service_has_a_route() {
        let is_replaced = |spec: Spec| REPLACE_UNHEALTHY.is_on(&spec.labels);
        for (keys, expected) in [
            ("init: true", [true, false, false]),
            ("x-shoal-routes: ['a.test:80']", [true, false, true]),
            ("x-shoal-routes: ['a.test:80'], deploy: {labels: {shoal.replace-unhealthy: 'false'}}", [false; 3]),
        ] {
            assert_eq!(origins().map(|it| is_replaced(up(keys, it))), expected, "{keys}");
        }
    }
}
