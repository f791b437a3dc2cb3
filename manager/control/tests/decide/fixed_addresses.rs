//! Addresses that a user has chosen for a service.

use shoal_common::{
    ServiceId,
    lan::LanReport,
    network::{Driver, MacvlanOptions},
    node::{Availability, Liveness},
    preparation::PreparationStatus,
    service::{EndpointMode, FixedAddresses, Mode, NetworkAttachment, ServiceSpec, UpdateOrder},
    task::TaskState,
};
use shoal_state::{Command, StackNetwork, StackService, StackSpec};
use std::net::Ipv4Addr;

use crate::{
    addresses::{addresses, first},
    lab::{Lab, spec},
    stacks::change,
};

const FIXED: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 2);

const OTHER: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 99);

fn fixed(ip: Ipv4Addr) -> FixedAddresses {
    FixedAddresses::new(Some(ip), None, None)
}

/// As release 0.4 has stored the key of a file.
fn wished(ip: Ipv4Addr) -> FixedAddresses {
    FixedAddresses { is_required: false, ..fixed(ip) }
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
        fixed: ip.map(|ip| (0, fixed(ip))).into_iter().collect(),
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
    assert_eq!(said, "");
    lab.settle_in_time();
    assert_eq!((vip(&lab, "dns"), address(&lab, "db")), (FIXED, Some(own)));
    assert_eq!(change(&mut lab, command).unwrap(), "");
}

#[test]
fn a_change_gives_a_service_another_address_or_another_meaning() {
    let ways = [EndpointMode::Vip, EndpointMode::DnsRr]
        .into_iter()
        .flat_map(|mode| [fixed(FIXED), fixed(OTHER), FixedAddresses::default()].map(|fixed| (mode, fixed)));
    for (before, (mode, fixed)) in ways.clone().flat_map(|before| ways.clone().map(move |after| (before, after))) {
        let (mut lab, blue) = lab(Driver::Overlay);
        for (mode, fixed) in [before, (mode, fixed)] {
            deploy(&mut lab, &service("db", &blue, mode, fixed)).unwrap();
            let has = if mode == EndpointMode::Vip { Some(vip(&lab, "db")) } else { address(&lab, "db") };
            assert!(
                has.is_some() && fixed.v4.is_none_or(|it| has == Some(it)),
                "{before:?} to {mode} {fixed:?}: {has:?}"
            );
        }
        let used = lab.state.networks[&blue.network].pools[0].used();
        assert_eq!(used, 1 + u64::from(mode == EndpointMode::Vip), "{before:?} to {mode} {fixed:?}");
    }
}

#[test]
fn a_failed_change_of_the_address_is_rolled_back() {
    let (mut lab, blue) = lab(Driver::Overlay);
    for ip in [FIXED, OTHER] {
        deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(ip))).unwrap();
    }
    lab.roll_back(id(&lab, "db"));
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(FIXED));
}

#[test]
fn a_rollback_to_a_version_of_the_last_release_keeps_the_fixed_address() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("db", &blue, EndpointMode::Vip, wished(FIXED))).unwrap();
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(FIXED))).unwrap();
    lab.roll_back(id(&lab, "db"));
    lab.settle_in_time();
    assert_eq!(vip(&lab, "db"), FIXED);
}

#[test]
fn a_renamed_service_keeps_its_fixed_address() {
    for endpoint_mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
        let (mut lab, blue) = lab(Driver::Overlay);
        let mac = "02:00:00:00:00:10".parse().ok().filter(|_| endpoint_mode == EndpointMode::DnsRr);
        for name in ["old", "new"] {
            let services = vec![StackService {
                spec: ServiceSpec { endpoint_mode, ..spec(name, 1) },
                networks: vec![(StackNetwork::Existing(blue.network), vec![])],
                fixed: [(0, FixedAddresses { mac, ..fixed(FIXED) })].into(),
                after: vec![],
            }];
            let spec = Box::new(StackSpec { services, ..StackSpec::default() });
            let command =
                Command::DeployStack { name: "shop".parse().unwrap(), spec, prune: true, unnamed: None, commit: None };
            change(&mut lab, command).unwrap();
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
    let spec = service("db", &blue, EndpointMode::DnsRr, wished(FIXED));
    lab.propose(Command::CreateService { spec: Box::new(spec) }).unwrap();
    lab.lead();
    let (db, task) = (id(&lab, "db"), first(&lab, id(&lab, "db")));
    let report = LanReport { grown: [].into(), released: [].into(), answered: [(task.id, FIXED.into())].into() };
    lab.propose(Command::ReportLan { node: task.node.unwrap(), report }).unwrap();
    lab.settle_in_time();
    assert!(address(&lab, "db").is_some_and(|automatic| automatic != FIXED));
    lab.update(db, |spec| spec.forced += 1);
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(FIXED));
}

#[test]
fn the_log_refuses_an_address_that_cannot_be_had() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("dns", &blue, EndpointMode::Vip, fixed(FIXED))).unwrap();
    type Change = fn(&mut ServiceSpec);
    let cases: [(Ipv4Addr, Change, &str); 6] = [
        (FIXED, |_| {}, "in use by the VIP of service dns"),
        (FIXED, |it| it.endpoint_mode = EndpointMode::Vip, "in use by the VIP of service dns"),
        (Ipv4Addr::new(10, 1, 0, 1), |_| {}, "an address inside 10.1.0.0/24"),
        (Ipv4Addr::new(10, 2, 0, 9), |_| {}, "an address inside 10.1.0.0/24"),
        (OTHER, |it| it.mode = Mode::Replicated { replicas: 2 }, "'endpoint_mode: vip'"),
        (OTHER, |it| it.update.order = UpdateOrder::StartFirst, "stop-first"),
    ];
    for (ip, change, reason) in cases {
        let mut spec = service("db", &blue, EndpointMode::DnsRr, fixed(ip));
        change(&mut spec);
        let refusal = lab.propose(Command::CreateService { spec: Box::new(spec) }).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
}

#[test]
fn a_service_of_the_last_release_goes_on_without_its_address() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("dns", &blue, EndpointMode::Vip, fixed(FIXED))).unwrap();
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, wished(FIXED))).unwrap();
    let db = id(&lab, "db");
    lab.update(db, |spec| spec.forced += 1);
    lab.settle_in_time();
    assert!(address(&lab, "db").is_some_and(|automatic| automatic != FIXED));
    assert!(deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(FIXED))).is_err());
}

#[test]
fn the_present_address_is_fixed_without_a_new_task() {
    for mode in [EndpointMode::Vip, EndpointMode::DnsRr] {
        let (mut lab, blue) = lab(Driver::Overlay);
        deploy(&mut lab, &service("db", &blue, mode, FixedAddresses::default())).unwrap();
        let task = first(&lab, id(&lab, "db")).id;
        let present = if mode == EndpointMode::Vip { vip(&lab, "db") } else { address(&lab, "db").unwrap() };
        deploy(&mut lab, &service("db", &blue, mode, fixed(present))).unwrap();
        assert_eq!(first(&lab, id(&lab, "db")).id, task);
    }
}

#[test]
fn the_only_task_has_its_mac_address() {
    for driver in drivers() {
        let ((mut lab, blue), mac) = (lab(driver), "02:00:00:00:00:07".parse().ok());
        let spec = |name| service(name, &blue, EndpointMode::Vip, FixedAddresses::new(None, None, mac));
        deploy(&mut lab, &spec("db")).unwrap();
        deploy(&mut lab, &ServiceSpec { forced: 1, ..spec("db") }).unwrap();
        assert_eq!(Some(first(&lab, id(&lab, "db")).endpoints[0].mac), mac);
        assert!(deploy(&mut lab, &spec("other")).unwrap_err().contains("service db"));
    }
}

#[test]
fn the_only_task_has_its_fixed_address_after_each_end_that_is_known() {
    for driver in drivers() {
        let (mut lab, blue) = lab(driver);
        let spec = service("db", &blue, EndpointMode::DnsRr, fixed(FIXED));
        assert_eq!(deploy(&mut lab, &spec).unwrap(), "");
        let db = id(&lab, "db");
        lab.report(first(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        lab.availability(first(&lab, db).node.unwrap().0, Availability::Drain);
        lab.settle_in_time();
        assert_eq!(address(&lab, "db"), Some(FIXED));
        lab.scale(db, 0);
        lab.settle_in_time();
        let other = service("other", &blue, EndpointMode::DnsRr, fixed(FIXED));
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
fn on_a_lan_a_silent_host_keeps_a_fixed_address() {
    let [_, macvlan] = drivers();
    let (mut lab, blue) = lab(macvlan);
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(FIXED))).unwrap();
    let db = id(&lab, "db");
    let node = first(&lab, db).node.unwrap();
    lab.liveness(node.0, Liveness::Down);
    lab.settle_in_time();
    assert!(lab.reasons(db).concat().contains("may still run on"), "{:?}", lab.reasons(db));
    assert_eq!(Vec::from_iter(lab.live(db).iter().map(|it| it.node)), [Some(node)]);
    lab.propose(Command::RemoveNode { node, force: false }).unwrap();
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(FIXED));
}

#[test]
fn on_an_overlay_the_address_leaves_a_silent_host_once_another_has_prepared() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(FIXED))).unwrap();
    let db = id(&lab, "db");
    let (old, node) = (first(&lab, db).id, first(&lab, db).node.unwrap());
    lab.pulls_at_once = false;
    lab.liveness(node.0, Liveness::Down);
    lab.lead_on();
    while lab.pulls(|_| PreparationStatus::Failed("no registry".to_owned())) {
        lab.lead_on();
    }
    assert_eq!(Vec::from_iter(lab.live(db).iter().map(|it| it.id)), [old]);
    assert!(lab.reasons(db).concat().contains("no registry"), "{:?}", lab.reasons(db));
    lab.pulls_at_once = true;
    lab.settle_in_time();
    assert_ne!(first(&lab, db).node, Some(node));
    assert_eq!(address(&lab, "db"), Some(FIXED));
    lab.liveness(node.0, Liveness::Ready);
    lab.settle_in_time();
    assert!(address(&lab, "db") == Some(FIXED) && lab.state.reservations.is_unused());
}

#[test]
fn no_fixed_address_is_that_of_a_task_that_was_given_up() {
    let (mut lab, blue) = lab(Driver::Overlay);
    deploy(&mut lab, &service("old", &blue, EndpointMode::DnsRr, FixedAddresses::default())).unwrap();
    let (ip, node) = (address(&lab, "old").unwrap(), first(&lab, id(&lab, "old")).node.unwrap());
    lab.liveness(node.0, Liveness::Down);
    lab.settle_in_time();
    let said = deploy(&mut lab, &service("dns", &blue, EndpointMode::Vip, fixed(ip))).unwrap_err();
    assert!(said.contains("may still run on"), "{said}");
    deploy(&mut lab, &service("db", &blue, EndpointMode::DnsRr, fixed(ip))).unwrap();
    assert_eq!(address(&lab, "db"), None);
    lab.liveness(node.0, Liveness::Ready);
    lab.settle_in_time();
    assert_eq!(address(&lab, "db"), Some(ip));
}
