//! What differs between hosts: platforms, conditions, and the values of templates.

use std::time::Duration;

use shoal_common::{
    NodeId,
    condition::{Condition, Effect},
    finding::Code,
    service::{Mode, ServiceSpec},
    task::{Slot, TaskState},
};
use shoal_control::uneven;
use shoal_state::assignment;

use crate::{data::mount, lab::Lab};

fn only_for(platform: &str) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.placement.platforms = vec![platform.parse().unwrap()]
}

fn nodes(lab: &Lab, service: shoal_common::ServiceId) -> Vec<u64> {
    lab.where_live(service).into_iter().map(|(_, node)| node).collect()
}

#[test]
fn tasks_go_only_to_nodes_that_can_run_their_image() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 2, only_for("linux/arm64/v8"));
    let each = lab.create("each", 0, |spec| {
        spec.mode = Mode::Global;
        only_for("linux/arm64")(spec);
    });
    lab.settle();
    assert_eq!(lab.in_slot(web, 1).status.message, "no node fits: 3 nodes cannot run an image for linux/arm64/v8");
    assert_eq!(nodes(&lab, each), [0; 0]);
    lab.describe(2, |description| description.arch = "aarch64".to_owned());
    lab.settle();
    assert_eq!((nodes(&lab, web), nodes(&lab, each)), (vec![2, 2], vec![2]));
}

#[test]
fn an_image_for_another_platform_stops_no_task_by_itself() {
    for mode in [Mode::Replicated { replicas: 2 }, Mode::Global] {
        let mut lab = Lab::new(2);
        lab.pulls_at_once = false;
        let web = lab.create("web", 0, |spec| spec.mode = mode);
        lab.settle();
        lab.update(web, |spec| {
            spec.container.image = "web:arm".to_owned();
            only_for("linux/arm64")(spec);
        });
        lab.settle();
        assert_eq!(lab.running(web).len(), 2, "{mode:?}");
    }
}

#[test]
fn a_node_with_a_condition_only_gets_what_fits_nowhere_else() {
    let mut lab = Lab::new(3);
    for (node, effect) in [(2, Effect::Avoid), (3, Effect::Warning)] {
        let condition = Condition::new("DiskLow", "no space", effect).unwrap();
        lab.describe(node, |description| description.conditions = vec![condition]);
    }
    let web = lab.create("web", 4, |_| {});
    let pinned = lab.create("pinned", 1, |spec| spec.placement.constraints = vec!["node.id==node-2".parse().unwrap()]);
    lab.settle();
    assert!(!nodes(&lab, web).contains(&2) && nodes(&lab, web).contains(&3));
    assert_eq!(nodes(&lab, pinned), [2]);
    assert_eq!(uneven::steps(lab.service(web), &lab.state), []);
    lab.describe(2, |description| description.conditions.clear());
    assert_eq!(uneven::steps(lab.service(web), &lab.state)[0].to, NodeId(2));
}

fn announce_shutdown(lab: &mut Lab, node: u64) {
    lab.describe(node, |description| {
        description.conditions = vec![Condition::of(Code::ShuttingDown, "", Effect::Avoid)]
    });
}

#[test]
fn a_host_that_shuts_down_gets_only_the_successors_that_are_tied_to_it() {
    let mut lab = Lab::new(1);
    let services = [
        lab.create("web", 1, |_| {}),
        lab.create("db", 1, |spec| spec.container.mounts = vec![mount("rows")]),
        lab.create("pinned", 1, |spec| spec.placement.constraints = vec!["node.hostname==host-1".parse().unwrap()]),
    ];
    lab.settle();
    lab.add_node(2);
    lab.ready();
    lab.create("others", 5, |spec| spec.placement.constraints = vec!["node.hostname==host-2".parse().unwrap()]);
    lab.settle();
    announce_shutdown(&mut lab, 1);
    services.iter().for_each(|it| lab.report(lab.in_slot(*it, 1).id, TaskState::Shutdown));
    lab.lead_on();
    assert_eq!(services.map(|it| nodes(&lab, it)[0] == 1), [false, true, true]);
}

#[test]
fn a_slot_stays_on_the_last_host_of_a_cluster_that_shuts_down() {
    let mut lab = Lab::new(3);
    lab.create("ballast", 3, |spec| spec.placement.constraints = vec!["node.hostname==host-1".parse().unwrap()]);
    let web = lab.create("web", 1, |_| {});
    lab.settle();
    for node in [3, 2, 1] {
        announce_shutdown(&mut lab, node);
        if nodes(&lab, web) == [node] {
            lab.report(lab.in_slot(web, 1).id, TaskState::Shutdown);
        }
        lab.settle();
    }
    assert_eq!(nodes(&lab, web), [1]);
}

#[test]
fn a_successor_does_not_go_to_the_host_that_has_prepared_for_it_if_that_shuts_down() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 1, |_| {});
    lab.settle_in_time();
    lab.drain(nodes(&lab, web)[0], false);
    lab.lead_on();
    let prepared = lab.state.preparations.values().next().unwrap().node;
    announce_shutdown(&mut lab, prepared.0);
    lab.settle();
    assert_ne!(lab.running(web)[0].node, Some(prepared));
}

#[test]
fn a_first_version_that_starts_only_during_its_update_is_good_if_it_lasts() {
    for (seconds, image) in [(1, "second"), (60, "first")] {
        let mut lab = Lab::new(1);
        let web = lab.create("web", 1, |spec| spec.container.image = "first".to_owned());
        lab.lead_on();
        let first = lab.in_slot(web, 1).id;
        lab.update(web, |spec| spec.container.image = "second".to_owned());
        lab.report(first, TaskState::Running);
        lab.pass(Duration::from_secs(seconds));
        lab.report(first, TaskState::Failed);
        let service = lab.service(web);
        let good = service.spec_at(lab.state.good_version(service, Slot::Replica(1))).unwrap();
        assert_eq!(good.container.image, image);
    }
}

#[test]
fn the_value_of_a_hostname_is_a_name_of_its_task() {
    let mut lab = Lab::new(1);
    let blue = lab.network("blue", "10.1.0.0/24");
    lab.create("mq", 2, |spec| {
        spec.networks = vec![blue.clone()];
        spec.container.hostname = Some("MQ{{.Task.Slot}}.{{.Node.Hostname}}".to_owned());
    });
    lab.settle();
    let endpoints = &assignment(&lab.state, NodeId(1)).unwrap().endpoints[&blue.network];
    let aliases: Vec<&String> = endpoints.values().flat_map(|row| &row.aliases).collect();
    assert_eq!(aliases, ["mq1.host-1", "mq2.host-1"]);
}
