//! One-off commands beside the services of a stack.

use super::*;

fn run(lab: &mut Lab, base: &ServiceSpec) -> ServiceId {
    let id = lab.create(&shoal_common::one_off::name(base.name.as_str(), 1), 1, |spec| {
        (spec.container, spec.job) = (base.container.clone(), Some(Default::default()));
        spec.restart.condition = RestartCondition::None;
        shoal_common::setting::ONE_OFF.set(&mut spec.container.labels, base.name.to_string());
    });
    lab.settle();
    id
}

#[test]
fn a_one_off_waits_for_the_data_of_its_base_and_leaves_no_claim() {
    let (mut lab, db) = (Lab::new(3), on(3, service("shop_db", 1, vec![mount("tables")])));
    up(&mut lab, &[&db]);
    lab.has_volumes(1, [("tables".parse().unwrap(), None)].into());
    lab.liveness(3, Liveness::Down);
    let one_off = run(&mut lab, &db);
    let expires = |lab: &Lab| shoal_control::one_off::expires(lab.service(one_off), &lab.state);
    assert!(lab.in_slot(one_off, 1).node.is_none() && expires(&lab).is_some());
    lab.liveness(3, Liveness::Ready);
    lab.settle_in_time();
    assert_eq!((lab.in_slot(one_off, 1).node, expires(&lab)), (Some(NodeId(3)), None));
    lab.report(lab.in_slot(one_off, 1).id, TaskState::Complete);
    assert!(expires(&lab).is_some());
    lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    assert_eq!((lab.state.services.values().count(), lab.state.claims.values().count()), (0, 1));
}

#[test]
fn a_one_off_writes_to_shared_storage_beside_its_base_with_a_lease_and_only_once() {
    let mut lab = Lab::new(3);
    (1..=3).for_each(|node| lab.has_path(node, "/nas", Some(DataKind::Shared)));
    let db = service("shop_db", 1, vec![bind("/nas", None)]);
    up(&mut lab, &[&db]);
    let (one_off, host) = (run(&mut lab, &db), hosts(&lab, "shop_db")[0]);
    assert!(lab.in_slot(one_off, 1).node == Some(NodeId(host)) && lab.in_slot(one_off, 1).lease.is_some());
    lab.drain(host, true);
    lab.settle_in_time();
    assert_eq!(lab.tasks(one_off).iter().filter(|task| task.node.is_some()).count(), 1);
}

#[test]
fn a_one_off_keeps_its_secret_from_being_removed_only_until_it_has_ended() {
    use shoal_common::file::{Content, FileKind, FileMount, FileName};
    let (mut lab, mut db) = (Lab::new(1), service("shop_db", 1, vec![]));
    up(&mut lab, &[&db]);
    let (kind, name) = (FileKind::Secret, "key".parse::<FileName>().unwrap());
    let (labels, content) = (Default::default(), Content(vec![1]));
    lab.propose(Command::CreateFile { kind, name: name.clone(), labels, content, template: false }).unwrap();
    db.container.files.push(FileMount::new(kind, name.clone(), None));
    let (one_off, remove) = (run(&mut lab, &db), Command::RemoveFiles { kind, names: vec![name] });
    assert!(lab.propose(remove.clone()).is_err());
    lab.report(lab.in_slot(one_off, 1).id, TaskState::Complete);
    lab.propose(remove).unwrap();
    assert!(!lab.state.services.contains_key(&one_off));
}
