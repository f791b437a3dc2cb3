use hickory_proto::rr::{
    Name,
    RecordType::{self, A, AAAA, ANY, HTTPS, NS, PTR, SRV, TXT},
};
use shoal_common::ServiceId;
use std::net::Ipv6Addr;

use crate::{
    Scope, Zone,
    fixture::{BLUE, GREEN, STARTING, VAULT, endpoint, put},
    view::tests::{ask, host, scope, zone},
};

/// Each row: the section of the specification, a question, and its answer. Names without a dot at the end are below
/// `cluster.local`, in answers too.
const SCHEMA: &[(&str, &str, RecordType, &str)] = &[
    ("2.2 version", "dns-version", TXT, "1.1.0"),
    ("2.2", "dns-version", A, "NODATA"),
    ("2.3.1 cluster IP", "web.blue.svc", A, "10.0.1.2"),
    ("2.3.1", "web.blue.svc", AAAA, "fd00:1::2"),
    ("2.3.1", "WEB.Blue.SVC", A, "10.0.1.2"),
    ("2.3.1 no task serves", "idle.blue.svc", A, "10.0.1.3"),
    ("2.3.1 no IPv6 address", "idle.blue.svc", AAAA, "NODATA"),
    ("2.3.1", "nope.blue.svc", A, "NXDOMAIN"),
    ("2.3.2 named port", "_http._tcp.web.blue.svc", SRV, "0 0 8080 web.blue.svc.cluster.local."),
    ("2.3.2", "_http._tcp.web.blue.svc", A, "NODATA"),
    ("2.3.2 other protocol", "_http._udp.web.blue.svc", SRV, "NXDOMAIN"),
    ("2.3.2 unnamed port", "_8080._tcp.web.blue.svc", SRV, "NXDOMAIN"),
    ("2.3.2", "_tcp.web.blue.svc", SRV, "NODATA"),
    ("2.3.2", "_udp.web.blue.svc", SRV, "NXDOMAIN"),
    ("2.3.3 address of a service", "2.1.0.10.in-addr.arpa.", PTR, "web.blue.svc.cluster.local."),
    ("2.4.1 headless", "db.blue.svc", A, "10.0.1.21 10.0.1.22 10.0.1.23"),
    ("2.4.1 no IPv6 address", "db.blue.svc", AAAA, "NODATA"),
    ("2.4.1 no endpoint is ready", "gone.blue.svc", A, "NXDOMAIN"),
    ("2.4.1", "gone.blue.svc", AAAA, "NXDOMAIN"),
    ("2.4.1 one endpoint", "db-1.db.blue.svc", A, "10.0.1.21"),
    ("2.4.1 with the user's host name", "primary.db.blue.svc", A, "10.0.1.23"),
    ("2.4.1 of a service with an IP", "web-2.web.blue.svc", AAAA, "fd00:1::12"),
    ("2.4.1 not ready", "web-3.web.blue.svc", A, "NXDOMAIN"),
    ("2.4.1 of another service", "db-1.web.blue.svc", A, "NXDOMAIN"),
    ("2.4.1", "primary.web.blue.svc", A, "NXDOMAIN"),
    (
        "2.4.2 headless",
        "_pg._tcp.db.blue.svc",
        SRV,
        "0 0 5432 db-1.db.blue.svc.cluster.local. 0 0 5432 db-2.db.blue.svc.cluster.local. \
         0 0 5432 primary.db.blue.svc.cluster.local.",
    ),
    ("2.4.2", "_pg._tcp.gone.blue.svc", SRV, "NXDOMAIN"),
    ("2.4.3 address of an endpoint", "21.1.0.10.in-addr.arpa.", PTR, "db-1.db.blue.svc.cluster.local."),
    ("2.4.3", "23.1.0.10.in-addr.arpa.", PTR, "primary.db.blue.svc.cluster.local."),
    // These names are not in the specification, but clients expect them.
    ("pod", "10-0-1-11.blue.pod", A, "10.0.1.11"),
    ("pod", "10-0-1-11.blue.pod", AAAA, "NODATA"),
    ("pod", "fd00-1--11.blue.pod", AAAA, "fd00:1::11"),
    ("pod, but nobody has the address", "10-0-1-99.blue.pod", A, "NXDOMAIN"),
    ("pod, but a service has the address", "10-0-1-2.blue.pod", A, "NXDOMAIN"),
    ("endpoint by address", "10-0-1-21.db.blue.svc", A, "10.0.1.21"),
    ("endpoint by address, of another service", "10-0-1-21.web.blue.svc", A, "NXDOMAIN"),
    ("container", "box.blue.svc", A, "10.0.1.70"),
    ("container", "70.1.0.10.in-addr.arpa.", PTR, "box.blue.svc.cluster.local."),
    // Namespaces are networks.
    ("all networks", "web.default.svc", A, "10.0.1.2"),
    ("all networks", "api.default.svc", A, "10.0.2.2"),
    ("all networks", "_http._tcp.web.default.svc", SRV, "0 0 8080 web.default.svc.cluster.local."),
    ("all networks", "10-0-2-11.default.pod", A, "10.0.2.11"),
    ("on another network", "api.blue.svc", A, "NXDOMAIN"),
    ("not a network of the asker", "safe.vault.svc", A, "NXDOMAIN"),
    ("not a network of the asker", "vault.svc", A, "NXDOMAIN"),
    // Names between the domain and the records exist.
    ("between", "svc", A, "NODATA"),
    ("between", "pod", A, "NODATA"),
    ("between", "blue.svc", A, "NODATA"),
    ("between", "blue.pod", ANY, "NODATA"),
    ("between", "default.svc", HTTPS, "NODATA"),
    ("the domain", "cluster.local.", NS, "NODATA"),
    ("the domain", "cluster.local.", RecordType::SOA, ". . 42 3600 600 86400 1"),
    // A resolver with `ndots:5` turns external names into such questions.
    ("search list", "example.com.blue.svc", A, "NXDOMAIN"),
    ("search list", "example.com.svc", A, "NXDOMAIN"),
    ("search list", "example.com", A, "NXDOMAIN"),
];

#[test]
fn every_record_of_the_schema_is_there() {
    let (zone, scope) = (zone(), scope(&[BLUE, GREEN]));
    for (what, name, wanted, expected) in SCHEMA {
        let name = if name.ends_with('.') { (*name).to_owned() } else { format!("{name}.cluster.local.") };
        let answer = ask(&zone, &scope, &name, *wanted);
        let expected = match *expected {
            "NODATA" | "NXDOMAIN" => format!("{expected} cluster.local."),
            records => records.to_owned(),
        };
        assert_eq!(answer.to_lowercase(), expected.to_lowercase(), "{what}: {name} {wanted}");
    }
    for (ip, name) in
        [("fd00:1::2", "web.blue.svc.cluster.local."), ("fd00:1::12", "web-2.web.blue.svc.cluster.local.")]
    {
        let reverse = Name::from(ip.parse::<Ipv6Addr>().unwrap()).to_string();
        assert_eq!(ask(&zone, &scope, &reverse, PTR), name);
    }
}

#[test]
fn a_global_services_task_is_called_by_its_node() {
    let (zone, vault) = (zone(), scope(&[VAULT]));
    assert_eq!(ask(&zone, &vault, "node-7.safe.vault.svc.cluster.local.", A), "10.0.3.11");
    assert_eq!(ask(&zone, &vault, "11.3.0.10.in-addr.arpa.", PTR), "node-7.safe.vault.svc.cluster.local.");
}

#[test]
fn a_container_finds_itself_before_it_is_ready() {
    let itself = Scope { task: Some(STARTING), ..scope(&[BLUE]) };
    assert_eq!(ask(&zone(), &itself, "web-3.web.blue.svc.cluster.local.", A), "10.0.1.13");
}

#[test]
fn every_port_has_a_record_for_every_task_and_each_record_is_there_once() {
    let mut host = host();
    for n in [2u64, 3] {
        let mut row = endpoint(BLUE, 2, &format!("db.{n}"), &format!("10.0.1.2{n}"), true);
        row.aliases = vec!["same".to_owned()];
        put(&mut host, 20 + n, row);
    }
    // A name that is too long for a label together with the number of the task.
    let long = "x".repeat(63);
    let service = host.services.get_mut(&(BLUE, ServiceId(4))).unwrap();
    service.name = long.parse().unwrap();
    put(&mut host, 41, endpoint(BLUE, 4, &format!("{long}.1"), "10.0.1.41", true));
    let (zone, blue) = (Zone::of(&host).with_views("kubernetes".parse().unwrap()), scope(&[BLUE]));
    for (question, target) in [
        ("_pg._tcp.db", "0 0 5432 db-1.db.blue.svc.cluster.local. 0 0 5432 same.db.blue.svc.cluster.local."),
        ("_stats._udp.db", "0 0 9000 db-1.db.blue.svc.cluster.local. 0 0 9000 same.db.blue.svc.cluster.local."),
        (&format!("_pg._tcp.{long}"), &format!("0 0 5432 10-0-1-41.{long}.blue.svc.cluster.local.")),
    ] {
        assert_eq!(ask(&zone, &blue, &format!("{question}.blue.svc.cluster.local."), SRV), target);
    }
    assert_eq!(ask(&zone, &blue, "same.db.blue.svc.cluster.local.", A), "10.0.1.22 10.0.1.23");
}

#[test]
fn a_network_that_lacks_the_type_does_not_hide_one_that_has_it() {
    let mut host = host();
    let mut container = endpoint(GREEN, 0, "web", "10.0.2.71", true);
    container.service = None;
    put(&mut host, 71, container);
    let zone = Zone::of(&host).with_views("kubernetes".parse().unwrap());
    for (wanted, address) in [(A, "10.0.2.71"), (AAAA, "fd00:1::2")] {
        assert_eq!(ask(&zone, &scope(&[GREEN, BLUE]), "web.default.svc.cluster.local.", wanted), address);
    }
}
