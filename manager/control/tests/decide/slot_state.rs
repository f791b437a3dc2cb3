//! How slots stand, as commands and `doctor` are told.

use shoal_common::{
    ServiceId,
    health::HealthTest,
    node::Liveness,
    service::{Job, RestartCondition, ServiceSpec},
    task::TaskState,
};
use shoal_control::{SlotState, explain, may_convert_any, slot_states};
use shoal_state::Command;

use crate::{
    data::{bind, mount},
    lab::Lab,
};

fn states(lab: &Lab, id: ServiceId) -> Vec<SlotState> {
    let service = lab.service(id);
    slot_states(service, &lab.state, &explain(service, &lab.state, lab.now)).into_values().collect()
}

#[test]
fn an_end_means_what_the_policy_and_the_clients_of_the_service_expect() {
    use RestartCondition::{Any, None, OnFailure};
    for (condition, is_checked, end, expected) in [
        (OnFailure, false, TaskState::Complete, SlotState::Completed),
        (OnFailure, true, TaskState::Complete, SlotState::Ended),
        (None, true, TaskState::Complete, SlotState::Completed),
        (Any, true, TaskState::Complete, SlotState::Starting),
        (OnFailure, false, TaskState::Failed, SlotState::Starting),
        (None, false, TaskState::Failed, SlotState::Ended),
    ] {
        let mut lab = Lab::new(1);
        let id = lab.create("app", 1, |spec| {
            spec.restart.condition = condition;
            spec.container.health.test = is_checked.then(|| HealthTest::Shell("true".to_owned()));
        });
        lab.lead_on();
        assert_eq!(states(&lab, id), [SlotState::Starting]);
        lab.settle();
        assert_eq!(states(&lab, id), [SlotState::Serving]);
        lab.report(lab.in_slot(id, 1).id, end);
        lab.lead_on();
        assert_eq!(states(&lab, id), [expected], "{condition} {is_checked} {end}");
        lab.scale(id, 0);
        assert_eq!(states(&lab, id), [], "the slot is no longer wanted");
    }
}

#[test]
fn a_slot_whose_data_is_on_a_silent_host_is_stranded() {
    let mut lab = Lab::new(2);
    let id = lab.create("db", 1, |spec| spec.container.mounts = vec![mount("rows")]);
    lab.settle_in_time();
    lab.liveness(lab.where_live(id)[0].1, Liveness::Down);
    lab.settle();
    assert_eq!(states(&lab, id), [SlotState::Stranded]);
}

#[test]
fn every_writable_mount_may_be_converted_before_anything_has_claimed_it() {
    let read = shoal_common::service::Mount { read_only: true, ..mount("rows") };
    for (mounts, expected) in
        [(vec![], false), (vec![read], false), (vec![mount("rows")], true), (vec![bind("/srv/a", None)], true)]
    {
        let mut lab = Lab::new(1);
        let id = lab.create("app", 1, |spec: &mut ServiceSpec| spec.container.mounts = mounts);
        assert_eq!(may_convert_any(lab.service(id), &lab.state), expected);
    }
}

#[test]
fn a_failed_run_of_a_scheduled_job_is_not_about_to_restart() {
    let mut lab = Lab::new(1);
    let id = lab.create("dump", 1, |spec| {
        spec.job = Some(Job { max_concurrent: 0, schedule: Some("0 3 * * *".to_owned()) });
        spec.restart.condition = RestartCondition::None;
    });
    lab.propose(Command::RunJob { service: id, due: lab.now }).unwrap();
    lab.settle();
    lab.report(lab.in_slot(id, 1).id, TaskState::Failed);
    lab.lead_on();
    assert_eq!(states(&lab, id), []);
}
