//! Tasks that have names although they do not serve.

use hickory_proto::op::{Message, MessageType, OpCode};
use shoal_common::assignment::EndpointAssignment;

use super::*;
use crate::fixture::{BLUE, assignment, endpoint, put};

/// Whether the answer leads to a starting task: web.3 behind a VIP, or db.4 without one.
fn finds_starting(name: &str, early: bool) -> bool {
    finds(name, early, false)
}

fn finds(name: &str, early: bool, keeps_name: bool) -> bool {
    let mut assignment = assignment();
    for (task, service, name, address) in [(13, 1, "web.3", "10.0.1.13"), (24, 2, "db.4", "10.0.1.24")] {
        put(
            &mut assignment,
            task,
            EndpointAssignment { early, keeps_name, ..endpoint(BLUE, service, name, address, false) },
        );
    }
    let zone = Zone::of(&assignment).with_views("kubernetes,mesos".parse().unwrap());
    let scope = Scope { task: None, networks: vec![BLUE], servers: vec![], only_ours: false };
    let mut query = Message::new(1, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    let Outcome::Reply(reply) = answer(&query.to_vec().unwrap(), Transport::Tcp, &scope, &zone, 7) else {
        panic!("{name} is a name of the cluster")
    };
    let answers = Message::from_vec(&reply).unwrap().answers;
    answers.iter().any(|record| ["10.0.1.13", "10.0.1.24"].contains(&&*record.data.to_string()))
}

#[test]
fn all_names_but_a_vip_lead_to_a_task_that_resolves_early() {
    for name in [
        "web-3",
        "web-3.blue",
        "tasks.web",
        "tasks.www",
        "db",
        "db.blue.svc.cluster.local",
        "db-4.db.blue.svc.cluster.local",
        "db.shoal.mesos",
    ] {
        assert_eq!([false, true].map(|early| finds_starting(name, early)), [false, true], "{name}");
    }
    assert!(!finds_starting("web", true));
}

#[test]
fn only_the_names_of_its_slot_lead_to_a_task_that_keeps_them() {
    let names = ["web.3", "web-3", "db-4.db.blue.svc.cluster.local", "tasks.web", "db", "web"];
    assert_eq!(names.map(|name| finds(name, false, true)), [true, true, true, false, false, false]);
}
