//! `tests/decide` checks at every decision that an incremental survey decides the same as a new one.

use super::*;
use crate::lab::{Lab, mib};

/// The services that the next decision would examine.
fn dirty(lab: &Lab) -> Vec<ServiceId> {
    let mut survey = lab.survey.borrow_mut();
    survey.follow(&lab.state, lab.now);
    survey.dirty.iter().copied().collect()
}

#[test]
fn a_change_dirties_only_its_own_service() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 3, |_| {});
    lab.create("db", 3, |_| {});
    lab.settle();
    assert_eq!(dirty(&lab), []);
    let task = lab.live(web)[0].id;
    lab.report(task, TaskState::Failed);
    assert_eq!(dirty(&lab), [web]);
}

#[test]
fn a_start_dirties_its_service_only_during_an_update() {
    let mut lab = Lab::new(3);
    let web = lab.create("web", 3, |_| {});
    lab.lead_on();
    lab.agents();
    assert_eq!((lab.running(web).len(), dirty(&lab)), (3, vec![]));

    lab.update(web, |spec| spec.container.image = "web:2".into());
    lab.lead_on();
    lab.agents();
    lab.lead_on();
    assert_eq!((lab.running(web).len(), dirty(&lab)), (2, vec![]));
    lab.agents();
    assert_eq!((lab.running(web).len(), dirty(&lab)), (3, vec![web]));
}

#[test]
fn services_with_pending_tasks_are_examined_when_there_may_be_room() {
    let mut lab = Lab::new(1);
    let reserving = |amount| move |spec: &mut shoal_common::service::ServiceSpec| spec.resources.reservations = amount;
    let small = lab.create("small", 1, reserving(mib(600)));
    let large = lab.create("large", 1, reserving(mib(900)));
    let web = lab.create("web", 1, |_| {});
    lab.settle();
    assert_eq!(dirty(&lab), []);
    lab.scale(web, 2);
    lab.settle();
    assert_eq!(dirty(&lab), []);
    let task = lab.live(web)[0].id;
    lab.report(task, TaskState::Failed);
    assert_eq!(dirty(&lab), [web]);
    lab.propose(Command::RemoveService { service: small }).unwrap();
    lab.settle();
    assert_eq!(lab.running(large).len(), 1);
}

#[test]
fn no_service_is_examined_once_the_batch_is_full() {
    let mut lab = Lab::new(3);
    let large = lab.create("large", BATCH_CHANGES as u32, |_| {});
    let empty = lab.create("empty", 0, |_| {});
    let mut survey = Survey::default();
    survey.decide(&lab.state, lab.now);
    assert_eq!(survey.dirty, [large, empty].into());
}
