//! Addresses that a user has chosen for a service.

use shoal_common::{
    ServiceId,
    lan::LanReport,
    network::{Driver, MacvlanOptions},
    node::{Availability, Liveness},
    service::{EndpointMode, FixedAddresses, Mode, NetworkAttachment, ServiceSpec, UpdateOrder},
    task::TaskState,
};
use shoal_state::{Command, StackNetwork, StackService, StackSpec, Unmet};
use std::net::Ipv4Addr;

use crate::{
    addresses::{addresses, first},
    lab::{Lab, spec},
    stacks::change,
};

const FIXED: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 2);

fn fixed(ip: Ipv4Addr, is_required: bool) -> FixedAddresses {
    FixedAddresses { v4: Some(ip), v6: None, is_required }
}

/// The manager takes no tasks, so that any host of a task can be removed.
fn lab(driver: Driver) -> (Lab, NetworkAttachment) {
    let mut lab = Lab::new(4);
    lab.availability(1, Availability::Drain);
    let blue = lab.network_by(driver, "blue", "10.1.0.0/24");
    (lab, blue)
}

fn drivers() -> [Driver; 2] {
    let parent = Some("eth0".parse().unwrap());
    [Driver::Overlay, Driver::Macvlan(MacvlanOptions { parent, parents: Default::default(), mode: Default::default() })]
}

fn service(name: &str, on: &NetworkAttachment, mode: EndpointMode, fixed: FixedAddresses) -> ServiceSpec {
    ServiceSpec { networks: vec![NetworkAttachment { fixed, ..on.clone() }], endpoint_mode: mode, ..spec(name, 1) }
}

/// Creates or updates the service as the API does. Returns the warnings, or the refusal.
fn deploy(lab: &mut Lab, spec: &ServiceSpec) -> Result<String, String> {
    let command = match (lab.state.find_service(spec.name.as_str()), Box::new(spec.clone())) {
        (Some(old), spec) => Command::UpdateService { service: old.id, version: old.version, spec, rollback: false },
        (None, spec) => Command::CreateService { spec },
    };
    let said = change(lab, command);
    lab.settle_in_time();
    said
}

fn id(lab: &Lab, name: &str) -> ServiceId {
    lab.state.find_service(name).unwrap().id
}

fn vip(lab: &Lab, name: &str) -> Ipv4Addr {
    lab.service(id(lab, name)).vips.values().next().unwrap().v4.unwrap()
}

fn address(lab: &Lab, name: &str) -> Option<Ipv4Addr> {
    addresses(lab, id(lab, name)).into_values().next()
}

#[test]
fn a_deploy_takes_fixed_addresses_before_automatic_ones() {
    let (mut lab, blue) = lab(Driver::Overlay);
    let member = |name, endpoint_mode, ip: Option<Ipv4Addr>| StackService {
        spec: ServiceSpec { endpoint_mode, ..spec(name, 1) },
        networks: vec![(StackNetwork::Existing(blue.network), vec![])],
        fixed: ip.map(|ip| (0, fixed(ip, false))).into_iter().collect(),
        after: vec![],
    };
    let own = Ipv4Addr::new(10, 1, 0, 3);
    let services = vec![
        member("app", EndpointMode::Vip, None),
        member("db", EndpointMode::DnsRr, Some(own)),
        member("dns", EndpointMode::Vip, Some(FIXED)),
    ];
    let spec = Box::new(StackSpec { services, ..StackSpec::default() });
    let command =
        Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: false, unnamed: None, commit: None };
    let said = change(&mut lab, command.clone()).unwrap();
    assert!(said.starts_with("10.1.0.2 is the virtual IP of dns") && said.lines().count() == 1, "{said}");
    lab.settle_in_time();
    assert_eq!((vip(&lab, "dns"), address(&lab, "db")), (FIXED, Some(own)));
    assert_eq!(change(&mut lab, command).unwrap(), "");
}

#[test]
fn a_fixed_vip_becomes_the_address_of_the_task_with_dnsrr() {
    let (mut lab, blue) = lab(Driver::Overlay);
    for mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
        deploy(&mut lab, &service("db", &blue, mode, fixed(FIXED, true))).unwrap();
    }
    assert_eq!(address(&lab, "db"), Some(FIXED));
}

#[test]
fn a_renamed_service_keeps_its_fixed_address() {
    for endpoint_mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
        let (mut lab, blue) = lab(Driver::Overlay);
        for name in ["old", "new"] {
            let services = vec![StackService {
                spec: ServiceSpec { endpoint_mode, ..spec(name, 1) },
                networks: vec![(StackNetwork::Existing(blue.network), vec![])],
                fixed: [(0, fixed(FIXED, false))].into(),
                after: vec![],
            }];
            let spec = Box::new(StackSpec { services, ..StackSpec::default() });
            let command =
                Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: true, unnamed: None, commit: None };
            let said = change(&mut lab, command).unwrap();
            assert!(!said.contains("automatic"), "{said}");
            lab.settle_in_time();
            let own = address(&lab, name).unwrap();
            assert_eq!(if endpoint_mode == EndpointMode::Vip { vip(&lab, name) } else { own }, FIXED);
        }
    }
}

#[test]
fn the_next_task_tries_a_fixed_address_for_which_another_machine_has_answered() {
    let [_, macvlan] = drivers();
    let (mut lab, blue) = lab(macvlan);
    let spec = service("db", &blue, EndpointMode::DnsRr, fixed(FIXED, false));
    lab.propose(Command::CreateService { spec: Box::new(spec) }).unwrap();
    lab.lead();
    let (db, task) = (id(&lab, "db"), first(&lab, id(&lab, "db")));
    let report = LanReport { released: [].into(), answered: [(task.id, FIXED.into())].into() };
    lab.propose(Command::ReportLan { node: task.node.unwrap(), report }).unwrap();
    lab.settle_in_time();
    assert!(address(&lab, "db").is_some_and(|automatic| automatic != FIXED));
    lab.update(db, |spec| spec.forced += 1);
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(FIXED));
}

#[test]
fn an_address_that_cannot_be_had_is_a_warning_unless_it_is_required() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("dns", &blue, EndpointMode::Vip, fixed(FIXED, true))).unwrap();
    let free = Ipv4Addr::new(10, 1, 0, 99);
    type Change = fn(&mut ServiceSpec);
    let cases: [(Ipv4Addr, Change, &str); 5] = [
        (FIXED, |_| {}, "in use by the VIP of service dns"),
        (Ipv4Addr::new(10, 1, 0, 1), |_| {}, "not an address inside 10.1.0.0/24"),
        (Ipv4Addr::new(10, 2, 0, 9), |_| {}, "not an address inside 10.1.0.0/24"),
        (free, |it| it.mode = Mode::Replicated { replicas: 2 }, "one replica"),
        (free, |it| it.update.order = UpdateOrder::StartFirst, "stop-first"),
    ];
    for (nth, (ip, change, reason)) in cases.into_iter().enumerate() {
        let name = format!("s{nth}");
        for is_required in [true, false] {
            let mut spec = service(&name, &blue, EndpointMode::DnsRr, fixed(ip, is_required));
            change(&mut spec);
            let said = deploy(&mut lab, &spec);
            assert_eq!(said.is_err(), is_required, "{said:?}");
            assert!(said.unwrap_or_else(|refusal| refusal).contains(reason), "{reason}");
        }
        assert!(address(&lab, &name).is_some_and(|automatic| automatic != ip));
    }
}

#[test]
fn an_existing_service_keeps_its_addresses_and_its_tasks() {
    for mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
        let (mut lab, blue) = lab(Driver::Overlay);
        deploy(&mut lab, &service("db", &blue, mode, FixedAddresses::default())).unwrap();
        let db = id(&lab, "db");
        let before = (first(&lab, db).id, lab.service(db).vips.clone(), address(&lab, "db"));
        let said = deploy(&mut lab, &service("db", &blue, mode, fixed(Ipv4Addr::new(10, 1, 0, 99), false))).unwrap();
        assert!(said.contains("'shoal down'"), "{said}");
        assert_eq!((first(&lab, db).id, lab.service(db).vips.clone(), address(&lab, "db")), before);
        let present = if mode == EndpointMode::Vip { vip(&lab, "db") } else { before.2.unwrap() };
        deploy(&mut lab, &service("db", &blue, mode, fixed(present, true))).expect("the present address can be fixed");
    }
}

#[test]
fn the_only_task_has_its_fixed_address_after_each_end_that_is_known() {
    for driver in drivers() {
        let (mut lab, blue) = lab(driver);
        let spec = service("db", &blue, EndpointMode::DnsRr, fixed(FIXED, true));
        assert_eq!(deploy(&mut lab, &spec).unwrap(), "");
        let db = id(&lab, "db");
        lab.report(first(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        lab.availability(first(&lab, db).node.unwrap().0, Availability::Drain);
        lab.settle_in_time();
        assert_eq!(address(&lab, "db"), Some(FIXED));
        lab.scale(db, 0);
        lab.settle_in_time();
        let other = service("other", &blue, EndpointMode::DnsRr, fixed(FIXED, true));
        assert!(deploy(&mut lab, &other).unwrap_err().contains("in use by the next task db.1"));
        lab.scale(db, 1);
        lab.settle_in_time();
        // The new service is created while the task of the old one still has the address.
        lab.propose(Command::RemoveService { service: db }).unwrap();
        assert_eq!(deploy(&mut lab, &spec).unwrap(), "");
        assert_eq!(address(&lab, "db"), Some(FIXED));
    }
}

#[test]
fn a_silent_host_keeps_a_fixed_address_and_only_a_required_one_is_waited_for() {
    for (driver, is_required) in drivers().into_iter().flat_map(|it| [(it.clone(), false), (it, true)]) {
        let (mut lab, blue) = lab(driver);
        deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(FIXED, is_required))).unwrap();
        let db = id(&lab, "db");
        let node = first(&lab, db).node.unwrap();
        lab.liveness(node.0, Liveness::Down);
        lab.settle_in_time();
        if is_required {
            assert!(lab.reasons(db).concat().contains("may still run on"), "{:?}", lab.reasons(db));
            assert_eq!(Vec::from_iter(lab.live(db).iter().map(|it| it.node)), [Some(node)]);
            lab.propose(Command::RemoveNode { node, force: false }).unwrap();
        } else {
            assert!(address(&lab, "db").is_some_and(|automatic| automatic != FIXED));
            lab.liveness(node.0, Liveness::Ready);
            lab.settle_in_time();
            assert_eq!(lab.state.unmet_address(lab.service(db), blue.network, FIXED.into()), Some(Unmet::ForNextTask));
            let forced = ServiceSpec { forced: 1, ..lab.service(db).spec.clone() };
            assert_eq!(deploy(&mut lab, &forced).unwrap(), "");
        }
        lab.settle_in_time();
        assert_eq!(address(&lab, "db"), Some(FIXED), "{is_required}");
        assert!(lab.state.reservations.is_unused());
    }
}

#[test]
fn no_fixed_address_is_that_of_a_task_that_was_given_up() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("old", &blue, EndpointMode::DnsRr, FixedAddresses::default())).unwrap();
    let (ip, node) = (address(&lab, "old").unwrap(), first(&lab, id(&lab, "old")).node.unwrap());
    lab.liveness(node.0, Liveness::Down);
    lab.settle_in_time();
    let said = deploy(&mut lab, &service("dns", &blue, EndpointMode::Vip, fixed(ip, true))).unwrap_err();
    assert!(said.contains("may still run on"), "{said}");
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(ip, true))).unwrap();
    assert_eq!(address(&lab, "db"), None);
    lab.liveness(node.0, Liveness::Ready);
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(ip));
}
