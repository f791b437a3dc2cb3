//! Joins what hosts have used in the last hour into one answer.

use shoal_common::NodeId;
use shoal_proto::pb;
use shoal_state::{Object, Rights, Service, State};
use std::collections::{BTreeMap, BTreeSet};

/// After this many series, the others keep only their newest value.
const MAX_WHOLE: usize = 150;

/// The hosts that may have figures of the service. Those with its tasks come first.
pub fn hosts_of(state: &State, service: &Service) -> Vec<NodeId> {
    let with_tasks = BTreeSet::from_iter(state.tasks_of_service(service.id).filter_map(|task| task.node));
    let proxies = state.proxy_hosts().map(|node| node.id).filter(|_| !service.spec.routes.is_empty());
    with_tasks.iter().copied().chain(proxies.filter(|node| !with_tasks.contains(node))).collect()
}

/// Adds up the series that several hosts have of one task or route, and puts the sums over all tasks first.
pub fn of_service(service: &str, parts: impl IntoIterator<Item = pb::Series>) -> Vec<pb::Series> {
    let mut sums: BTreeMap<(bool, String, String), pb::Series> = BTreeMap::new();
    for part in parts.into_iter().filter(|part| part.service == service) {
        let is_of_task = !["requests", "errors"].contains(&part.metric.as_str());
        for name in [Some(part.name.as_str()), is_of_task.then_some("")].into_iter().flatten() {
            let key = (is_of_task && !name.is_empty(), name.to_owned(), part.metric.clone());
            let empty = || pb::Series { name: name.to_owned(), values: Vec::new(), limit: 0.0, ..part.clone() };
            let sum = sums.entry(key).or_insert_with(empty);
            // The newest values of all hosts belong together.
            let missing = part.values.len().saturating_sub(sum.values.len());
            sum.values.splice(..0, std::iter::repeat_n(0.0, missing));
            sum.values.iter_mut().rev().zip(part.values.iter().rev()).for_each(|(sum, value)| *sum += value);
            sum.limit += part.limit;
        }
    }
    abridged(sums.into_values())
}

/// The host's own series, and those of the containers that the caller may see.
pub fn of_node(state: &State, rights: Rights<'_>, all: Vec<pb::Series>) -> Vec<pb::Series> {
    abridged(all.into_iter().filter(|it| match (it.service.as_str(), it.name.as_str()) {
        ("", "") => true,
        ("", container) => rights.sees(Object::Named(container)),
        (service, _) => rights.sees(state.object_of_service(service)),
    }))
}

fn abridged(all: impl Iterator<Item = pb::Series>) -> Vec<pb::Series> {
    let mut all = Vec::from_iter(all);
    all.iter_mut().skip(MAX_WHOLE).for_each(|it| it.values = it.values.pop().into_iter().collect());
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_has_moved_has_one_series_and_the_service_has_their_sum() {
        let series = |name: &str, metric: &str, values: &[f32]| pb::Series {
            name: name.into(),
            service: "web".into(),
            metric: metric.into(),
            values: values.into(),
            limit: 0.0,
        };
        let parts = [
            series("web.1", "cpu", &[2.0]),
            series("web.1", "cpu", &[1.0, 1.0, 0.0]),
            series("web.2", "cpu", &[3.0, 3.0]),
            series("shop.test", "requests", &[7.0]),
            pb::Series { service: "other".into(), ..series("other.1", "cpu", &[9.0]) },
        ];
        let sums = [
            series("", "cpu", &[1.0, 4.0, 5.0]),
            parts[3].clone(),
            series("web.1", "cpu", &[1.0, 1.0, 2.0]),
            parts[2].clone(),
        ];
        assert_eq!(of_service("web", parts), sums);
    }
}
