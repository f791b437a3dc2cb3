//! The jobs and single tasks that are no longer repeated.

use shoal_common::{label, service::RestartCondition, setting};
use shoal_flags::service::Spec;
use shoal_proto::pb;

use super::{Notice, has_only_condition, with_origin};

pub(super) fn notice(services: &[pb::Service]) -> Option<Notice> {
    // A service with an origin has this among its changed defaults.
    let specs = services.iter().filter(|it| with_origin(it).is_none());
    let specs = specs.filter_map(|it| Spec::try_from(it.spec.clone()?).ok());
    let jobs = specs.filter(|it| {
        it.job.is_some()
            && has_only_condition(it, RestartCondition::OnFailure)
            && it.labels.contains_key(label::STACK)
            && !setting::is_of_up(&it.labels)
    });
    Notice::new(
        jobs.map(|it| it.name.to_string()).collect(),
        "from the next 'stack deploy' on, a job that fails or loses its host is not repeated, unless the file has a restart policy",
        "to repeat it, add `restart_policy: {condition: on-failure}` under `deploy`",
    )
}

pub(super) fn of_single_tasks(services: &[pb::Service]) -> Option<Notice> {
    let specs = services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok());
    let single = specs.filter(|it| it.may_be_migration() && it.snapshots.interval().is_none());
    Notice::new(
        single.map(|it| it.name.to_string()).collect(),
        "its only task has no restarts, so a drain waits for its end, and no other host takes it over",
        "if it is a worker that should move, add `restart: on-failure`, or give `--restart-condition on-failure`",
    )
}
