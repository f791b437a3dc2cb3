//! What `up` gives a service where its file is silent. It depends only on the file, and never on what is deployed.

use shoal_common::setting::{self, REPLACE_UNHEALTHY, RESOLVE_SELF};
use shoal_flags::service::Spec;

pub(super) fn apply(specs: &mut [Spec]) {
    for spec in specs {
        setting::mark_as_of_up(&mut spec.labels);
        RESOLVE_SELF.turn_on(&mut spec.labels);
        // A route leaves an unhealthy task out, so only another task brings the site back.
        if !spec.routes.is_empty() {
            REPLACE_UNHEALTHY.turn_on_by_default(&mut spec.labels);
        }
    }
}

#[cfg(test)]
mod tests {
    use shoal_common::service::RestartCondition;
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;
    use crate::command::stack::request::draft;

    /// What `up` makes of a service with these keys.
    fn up(keys: &str) -> Spec {
        let around =
            Surroundings { directory: "/shop".to_owned(), dialect: Dialect::Up { name: None }, ..Default::default() };
        let file = Source { name: "f".to_owned(), text: format!("services: {{app: {{image: i, {keys}}}}}") };
        let loaded = shoal_compose::load(&[file], &around, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        let mut specs = draft(&loaded.project.in_stack("shop").unwrap(), &|_| Ok(Vec::new())).specs;
        apply(&mut specs);
        specs.remove(0)
    }

    /// With other labels, an unchanged `up` would change each deployed service.
    #[test]
    fn a_service_gets_the_labels_that_the_last_release_gives_it() {
        let mut labels = up("deploy: {labels: {shoal.defaults: '0.2'}}").labels;
        labels.retain(|key, _| key.starts_with("shoal."));
        let labels = Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}")));
        assert_eq!(labels, ["shoal.defaults=0.4", "shoal.resolve-self=true"]);
    }

    #[test]
    fn only_a_failure_restarts_a_service_and_nothing_restarts_a_job_unless_the_file_says_so() {
        for (keys, expected) in [
            ("init: true", RestartCondition::OnFailure),
            ("deploy: {replicas: 2}", RestartCondition::OnFailure),
            ("deploy: {mode: replicated-job}", RestartCondition::None),
            ("deploy: {replicas: 2}, restart: always", RestartCondition::Any),
        ] {
            assert_eq!(up(keys).restart.condition, expected, "{keys}");
        }
    }

    #[test]
    fn an_unhealthy_task_is_replaced_if_it_has_a_route_unless_the_file_says_otherwise() {
        for (keys, expected) in [
            ("init: true", false),
            ("deploy: {labels: {shoal.replace-unhealthy: 'true'}}", true),
            ("x-shoal-routes: ['a.test:80']", true),
            ("x-shoal-routes: ['a.test:80'], deploy: {labels: {shoal.replace-unhealthy: 'false'}}", false),
        ] {
            assert_eq!(REPLACE_UNHEALTHY.is_on(&up(keys).labels), expected, "{keys}");
        }
    }
}
