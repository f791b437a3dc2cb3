//! Names the jobs whose work a restore may have undone, such as a migration. A restore runs none of them.

use shoal_common::{Name, data::SlotName, service::Milestone};
use shoal_state::{StackService, State};
use std::collections::BTreeSet;

/// A warning for each job without a schedule that another service waits for, if the job needs one of these slots' services.
pub(super) fn after_restore(state: &State, restored: &[String]) -> Vec<String> {
    let restored = BTreeSet::from_iter(restored.iter().filter_map(|it| Some(it.parse::<SlotName>().ok()?.service)));
    let mut warnings = Vec::new();
    for services in state.deploys.values().map(|it| &it.present.spec.services) {
        let needs = services.iter().flat_map(|it| &it.after);
        let awaited = BTreeSet::from_iter(needs.filter(|(_, until)| *until == Milestone::Completed).map(|(on, _)| on));
        for name in awaited {
            let job = state.services.named(name.as_str()).and_then(|it| it.spec.job.as_ref());
            if job.is_some_and(|it| it.schedule.is_none()) && depends_on(services, name, &restored) {
                warnings.push(format!(
                    "the job {name} does not run again; if the restored data lacks its changes, run 'shoal service update \
                     --force {name}'"
                ));
            }
        }
    }
    warnings
}

/// Whether the job is one of the `restored` services, or waits for one, also by way of others.
fn depends_on(services: &[StackService], job: &Name, restored: &BTreeSet<Name>) -> bool {
    let (mut open, mut seen) = (vec![job], BTreeSet::new());
    while let Some(name) = open.pop() {
        if seen.insert(name) {
            open.extend(services.iter().filter(|it| it.spec.name == *name).flat_map(|it| &it.after).map(|(on, _)| on));
        }
    }
    seen.into_iter().any(|name| restored.contains(name))
}

#[cfg(test)]
mod tests {
    use shoal_common::service::{Mode, RestartCondition};
    use shoal_state::{Command, StackSpec};

    use super::*;
    use crate::fixture::{apply, cluster, spec};

    #[test]
    fn only_an_awaited_job_that_needs_the_restored_service_is_named() {
        let service = |name: &str, is_job: bool, after: &[(&str, Milestone)]| {
            let mut spec = spec(Mode::Replicated { replicas: 1 });
            (spec.name, spec.networks) = (name.parse().unwrap(), Vec::new());
            if is_job {
                (spec.job, spec.restart.condition) = (Some(Default::default()), RestartCondition::None);
            }
            let after = after.iter().map(|(on, until)| (on.parse().unwrap(), *until)).collect();
            StackService { spec, networks: Vec::new(), fixed: Default::default(), after }
        };
        let services = vec![
            service("shop_db", false, &[]),
            service("shop_pool", false, &[("shop_db", Milestone::Started)]),
            service("shop_migrate", true, &[("shop_pool", Milestone::Started)]),
            service("shop_reset", true, &[("shop_db", Milestone::Started)]),
            service("shop_web", false, &[("shop_migrate", Milestone::Completed)]),
        ];
        let (mut state, name) = (cluster(), "shop".parse().unwrap());
        let spec = Box::new(StackSpec { services, ..StackSpec::default() });
        apply(&mut state, Command::DeployStack { name, spec, prune: false, unnamed: None, commit: None });
        for (slot, count) in [("shop_db.1", 1), ("shop_pool.1", 1), ("shop_migrate.1", 1), ("shop_web.1", 0)] {
            let said = after_restore(&state, &[slot.to_owned()]);
            assert_eq!(said.len(), count, "{slot}: {said:?}");
            assert!(said.iter().all(|it| it.ends_with("'shoal service update --force shop_migrate'")), "{said:?}");
        }
    }
}
