//! `tests/decide` checks at every decision that an incremental survey decides the same as a new one.

use super::*;
use crate::lab::{Lab, mib};
use shoal_common::{node::Availability, service::UpdateOrder};
use shoal_state::Command;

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
fn a_start_dirties_its_service_only_if_something_waits_for_it() {
    type Begin = fn(&mut Lab, ServiceId);
    fn update(lab: &mut Lab, web: ServiceId) {
        lab.update(web, |spec| spec.container.image = "web:2".into());
    }
    let cases: [(&str, Begin, bool); 4] = [
        ("scale", |lab, web| lab.scale(web, 4), false),
        ("update", update, true),
        ("drain", |lab, _| lab.availability(2, Availability::Drain), true),
        (
            "paused update",
            |lab, web| {
                lab.update(web, |spec| spec.update.parallelism = 2);
                update(lab, web);
                lab.lead_on();
                let new = lab.live(web).last().unwrap().id;
                lab.report(new, TaskState::Failed);
                lab.lead_on();
                lab.scale(web, 4);
                assert!(lab.update_status(web).0.is_paused());
            },
            true,
        ),
    ];
    for (name, begin, waits) in cases {
        let mut lab = Lab::new(3);
        let web = lab.create("web", 3, |spec| spec.update.order = UpdateOrder::StartFirst);
        lab.settle();
        begin(&mut lab, web);
        lab.lead_on();
        assert_eq!(dirty(&lab), [], "{name}");
        let new = lab.live(web).into_iter().find(|task| task.status.state == TaskState::Assigned).unwrap().id;
        lab.report(new, TaskState::Running);
        assert_eq!(dirty(&lab) == [web], waits, "{name}");
    }
}

#[test]
fn services_with_pending_tasks_are_examined_when_capacity_may_be_free() {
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
