//! `NAME.SLOT`, by every name of a service.

use hickory_proto::rr::RecordType;
use shoal_common::{
    NetworkId, ServiceId, WorkloadId,
    assignment::{Assignment, EndpointAssignment, ServiceAssignment},
    owner::Owner,
};

use super::tests::told;
use crate::{
    Scope, Zone,
    fixture::{BLUE, GREEN, assignment, endpoint, put},
};

fn team(stack: &str) -> Option<Owner> {
    Some(Owner { stack: stack.parse().unwrap(), is_team: true })
}

/// Adds a row whose address ends with its id.
fn add(to: &mut Assignment, id: u64, network: NetworkId, name: &str, alter: impl Fn(&mut EndpointAssignment)) {
    let mut row = endpoint(network, id / 10, name, &format!("10.0.{}.{id}", network.0), false);
    row.owner = name.split_once('_').and_then(|(stack, _)| team(stack));
    alter(&mut row);
    put(to, id, row);
}

/// Shop has the tasks 101 and 102, and bank has 111 to 113. None is healthy. Both call their service `db`, as root does.
fn stacks() -> Assignment {
    let mut all = assignment();
    for (service, stack, replicas) in [(10, "shop", 2), (11, "bank", 3)] {
        let row = ServiceAssignment {
            name: format!("{stack}_db").parse().unwrap(),
            aliases: ["db", "pg.internal"].map(|it| it.parse().unwrap()).into(),
            owner: team(stack),
            ..all.services[&(BLUE, ServiceId(2))].clone()
        };
        all.services.insert((BLUE, ServiceId(service)), row);
        (1..=replicas).for_each(|n| add(&mut all, service * 10 + n, BLUE, &format!("{stack}_db.{n}"), |_| {}));
    }
    all
}

fn ask(of: &Assignment, asker: u64, name: &str) -> String {
    let scope = Scope { task: Some(WorkloadId(asker)), networks: vec![GREEN, BLUE], ..Scope::default() };
    let zone = Zone::of(of);
    let (_, records) = told(&zone, name, RecordType::A, &scope).expect("the name is not forwarded");
    Vec::from_iter(records.iter().filter_map(|record| record.rsplit('.').next())).join(" ")
}

#[test]
fn each_name_of_a_service_leads_to_its_slots_before_they_are_healthy() {
    let mut all = stacks();
    add(&mut all, 107, BLUE, "shop_db.node-7", |_| {});
    for (asker, name, found) in [
        (102, "db.1", "101"),
        (102, "DB.1.blue", "101"),
        (102, "shop_db.1", "101"),
        (102, "pg.internal.1", "101"),
        (102, "db.node-7", "107"),
        (112, "db.1", "111"),
        (11, "db.1", "21"),
        (11, "www.3", "13"),
        (11, "web.3", "13"),
        (102, "db.1.green", ""),
        (102, "tasks.db.1", ""),
        // Root and bank have such a slot.
        (102, "db.3", ""),
    ] {
        assert_eq!(ask(&all, asker, name), found, "{asker} asks for {name}");
    }
}

#[test]
fn an_alias_hides_only_the_slot_of_another_team() {
    for network in [GREEN, BLUE] {
        let mut all = stacks();
        add(&mut all, 102, BLUE, "shop_db.2", |row| (row.serving, row.aliases) = (true, vec!["shop_db.1".to_owned()]));
        add(&mut all, 121, network, "shop_other", |row| {
            (row.service, row.serving) = (None, true);
            row.aliases = ["db.1", "db.3"].map(str::to_owned).into();
        });
        assert_eq!(["db.1", "shop_db.1", "db.3"].map(|name| ask(&all, 102, name)), ["101", "101", ""]);
    }
    let mut all = stacks();
    add(&mut all, 120, BLUE, "shop_box", |row| {
        (row.service, row.serving, row.aliases) = (None, true, vec!["bank_db.1".to_owned()]);
    });
    assert_eq!([102, 112].map(|asker| ask(&all, asker, "bank_db.1")), ["120", "111"]);
}

#[test]
fn a_slot_with_two_tasks_has_one_address() {
    let mut all = stacks();
    add(&mut all, 105, BLUE, "shop_db.1", |_| {});
    assert_eq!(ask(&all, 102, "db.1"), "105", "the newer one");
    add(&mut all, 101, BLUE, "shop_db.1", |row| row.serving = true);
    assert_eq!([102, 105].map(|asker| ask(&all, asker, "db.1")), ["101", "105"]);
}
