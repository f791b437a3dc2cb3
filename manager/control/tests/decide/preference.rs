use std::collections::BTreeMap;

use shoal_common::{ServiceId, node::Availability, service::ServiceSpec, task::TaskState};

use crate::lab::{Lab, mib};

/// Six nodes: zone a has 1 to 3, b has 4, c has 5, and 6 has no label.
fn lab(change: impl FnOnce(&mut ServiceSpec), replicas: u32) -> (Lab, ServiceId) {
    let mut lab = Lab::new(6);
    for (node, zone) in [(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")] {
        lab.label(node, "zone", zone);
    }
    let web = lab.create("web", replicas, |spec| {
        spec.placement.preferences = vec!["spread=node.labels.zone".parse().unwrap()];
        change(spec);
    });
    lab.settle();
    (lab, web)
}

fn zones(lab: &Lab, web: ServiceId) -> Vec<(String, usize)> {
    let mut zones = BTreeMap::new();
    for task in lab.running(web) {
        let zone = lab.state.nodes[&task.node.unwrap()].labels.get("zone").cloned().unwrap_or_default();
        *zones.entry(zone).or_default() += 1;
    }
    zones.into_iter().collect()
}

fn are(shares: &[(&str, usize)]) -> Vec<(String, usize)> {
    shares.iter().map(|(zone, tasks)| ((*zone).to_owned(), *tasks)).collect()
}

#[test]
fn each_value_gets_an_equal_share_and_unlabelled_nodes_get_none() {
    let (mut lab, web) = lab(|_| {}, 6);
    assert_eq!(zones(&lab, web), are(&[("a", 2), ("b", 2), ("c", 2)]));
    lab.scale(web, 9);
    lab.settle();
    assert_eq!(zones(&lab, web), are(&[("a", 3), ("b", 3), ("c", 3)]));
    assert_eq!(lab.running(web).iter().filter(|t| t.node.is_some_and(|n| n.0 == 2)).count(), 1, "spread within a zone");
    lab.scale(web, 3);
    lab.settle();
    assert_eq!(zones(&lab, web), are(&[("a", 1), ("b", 1), ("c", 1)]));
}

#[test]
fn what_a_zone_cannot_take_goes_to_the_others_and_to_unlabelled_nodes_last() {
    let (mut lab, web) = lab(|spec| spec.resources.reservations = mib(500), 10);
    assert_eq!(zones(&lab, web), are(&[("a", 6), ("b", 2), ("c", 2)]));
    lab.scale(web, 12);
    lab.settle();
    assert_eq!(zones(&lab, web), are(&[("", 2), ("a", 6), ("b", 2), ("c", 2)]));
}

#[test]
fn a_second_preference_counts_within_the_first() {
    let mut lab = Lab::new(5);
    for (node, zone, rack) in [(1, "a", "1"), (2, "a", "1"), (3, "a", "2"), (4, "b", "3"), (5, "b", "3")] {
        lab.label(node, "zone", zone);
        lab.label(node, "rack", rack);
    }
    let web = lab.create("web", 8, |spec| {
        let spread = ["spread=node.labels.zone", "spread=node.labels.rack"];
        spec.placement.preferences = spread.map(|text| text.parse().unwrap()).to_vec();
    });
    lab.settle();
    let on = |node: u64| lab.running(web).iter().filter(|t| t.node.is_some_and(|n| n.0 == node)).count();
    assert_eq!([1, 2, 3, 4, 5].map(on), [1, 1, 2, 2, 2]);
}

#[test]
fn a_zone_that_cannot_start_a_task_is_not_tried_for_ever() {
    let (mut lab, web) = lab(|_| {}, 0);
    lab.availability(6, Availability::Pause);
    lab.scale(web, 1);
    let mut tried = Vec::new();
    for _ in 0..3 {
        lab.lead_on();
        tried.push(lab.state.nodes[&lab.in_slot(web, 1).node.unwrap()].labels["zone"].clone());
        lab.agents_with(|_| TaskState::Rejected);
        lab.lead_on();
        lab.now = lab.decide().wake_at.unwrap();
    }
    tried.sort();
    assert_eq!(tried, ["a", "b", "c"]);
}
