//! Events for users who watch the cluster.

use shoal_common::{
    LogIndex, NodeId,
    node::{Availability, Liveness},
    task::TaskState,
};
use shoal_state::{Command, State, TaskChange, Workload};

use crate::world::{World, service as spec};

/// All events after an entry, such as `service web create`.
fn told(state: &State, after: LogIndex) -> Vec<String> {
    let happened = state.happened_after(after);
    let words = |e: shoal_state::Event| format!("{} {} {}", e.subject.kind(), e.name, e.action);
    happened.iter().flat_map(|h| h.events()).map(words).collect()
}

#[test]
fn a_services_life_is_told_in_dockers_words() {
    let mut w = World::three_nodes();
    let begin = w.state.applied;
    let service = w.service(spec("web", 1, &[]));
    w.orchestrate(vec![w.create(service, 1, Some(2))]);
    let task = w.task(service, 1);
    w.report(2, task, TaskState::Running);
    let drain = Command::UpdateNode {
        node: NodeId(2),
        availability: Some(Availability::Drain),
        role: None,
        labels_add: [].into(),
        labels_remove: vec![],
    };
    w.apply(drain).unwrap();
    w.apply(Command::SetLiveness { nodes: vec![(NodeId(2), Liveness::Ready)] }).unwrap();
    w.report(2, task, TaskState::Failed);
    w.apply(Command::RemoveService { service }).unwrap();
    w.orchestrate(vec![TaskChange::Forget { task }]);
    let container = format!("container web.1.{task}");
    let want = [
        "service web create".to_owned(),
        "task web.1 create".to_owned(),
        format!("{container} create"),
        "task web.1 update".to_owned(),
        format!("{container} start"),
        "node w2 update".to_owned(),
        "task web.1 update".to_owned(),
        format!("{container} die"),
        "service web remove".to_owned(),
        "task web.1 remove".to_owned(),
        format!("{container} destroy"),
    ];
    assert_eq!(told(&w.state, begin), want);
    let middle = w.state.happened_after(begin)[2].entry;
    assert_eq!(told(&w.state, middle), want[5..], "a watcher continues after the last entry that it has seen");
    let last = w.state.happened_after(middle).last().unwrap().events().pop().unwrap();
    assert!(matches!(last.workload, Some(Workload::Task(t)) if t.id == task), "with the labels that it had");
}

#[test]
fn old_events_stay_but_let_go_of_large_specs() {
    let mut w = World::three_nodes();
    let begin = w.state.applied;
    let mut specs = Vec::new();
    for round in 0..200 {
        let mut large = spec("web", 1, &[]);
        large.container.args = vec![format!("{round} {}", "x".repeat(50_000))];
        let service = w.service(large);
        w.orchestrate(vec![w.create(service, 1, Some(2))]);
        let task = w.task(service, 1);
        w.report(2, task, TaskState::Failed);
        specs.push(std::sync::Arc::downgrade(&w.state.tasks[&task].spec));
        w.apply(Command::RemoveService { service }).unwrap();
        w.orchestrate(vec![TaskChange::Forget { task }]);
    }
    let kept = specs.iter().skip_while(|spec| spec.strong_count() == 0).count();
    assert!((70..=90).contains(&kept), "{kept} specs of 50 kB are kept");
    assert_eq!(told(&w.state, begin).iter().filter(|event| *event == "task web.1 remove").count(), 200);
}
