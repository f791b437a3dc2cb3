mod properties;

use super::*;
use crate::fixture::{BLUE, GREEN, STARTING, VAULT, assignment, endpoint, linked, put};
use crate::{TTL_SECONDS, UDP_PAYLOAD};
use hickory_proto::{
    op::{Message, MessageType, OpCode},
    rr::{DNSClass, RData},
};
use shoal_common::{
    NetworkId, ServiceId, Views, WorkloadId, container::ContainerLink, policy::PolicyMode, service::EndpointMode,
};
use std::collections::BTreeSet;

fn scope(networks: &[NetworkId]) -> Scope {
    Scope { task: None, networks: networks.to_vec(), servers: vec![], only_ours: false }
}

fn query(name: &str, wanted: RecordType) -> Message {
    let mut message = Message::new(0x1234, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), wanted));
    message
}

fn ask_as(scope: &Scope, message: &Message) -> Option<Message> {
    let (zone, bytes) = (Zone::of(&assignment()), message.to_vec().unwrap());
    let outcome = answer(&bytes, Transport::Udp, scope, &zone, 7);
    if message.queries.first().is_none_or(|q| !q.name().to_string().ends_with("arpa.")) {
        let viewed = zone.with_views("kubernetes,mesos".parse().unwrap());
        assert_eq!(
            answer(&bytes, Transport::Udp, scope, &viewed, 7),
            outcome,
            "views change no other answer: {message}"
        );
    }
    match outcome {
        Outcome::Reply(bytes) => {
            let reply = Message::from_vec(&bytes).unwrap();
            assert_eq!((reply.id, reply.message_type), (message.id, MessageType::Response));
            Some(reply)
        }
        Outcome::Forward => None,
        Outcome::Drop => panic!("dropped: {message}"),
    }
}

/// The reply in short: sorted record data, `NODATA`, the name of an error, or `forward`.
fn brief(scope: &Scope, name: &str, wanted: RecordType) -> String {
    let Some(reply) = ask_as(scope, &query(name, wanted)) else { return "forward".into() };
    assert!(reply.recursion_available);
    if reply.response_code != ResponseCode::NoError {
        assert!(reply.answers.is_empty());
        let denied = reply.response_code == ResponseCode::NXDomain;
        assert_eq!(reply.authorities.len(), usize::from(denied), "a negative answer has an SOA record");
        return format!("{:?}", reply.response_code);
    }
    assert!(reply.authoritative);
    if reply.answers.is_empty() {
        assert_eq!(reply.authorities[0].record_type(), RecordType::SOA);
        return "NODATA".into();
    }
    let mut data: Vec<String> = reply.answers.iter().map(|r| r.data.to_string()).collect();
    assert!(reply.answers.iter().all(|r| r.ttl == TTL_SECONDS && r.name == reply.queries[0].name));
    data.sort();
    data.join(" ")
}

#[test]
fn a_task_is_found_by_the_hostname_that_it_has() {
    let blue = scope(&[BLUE]);
    assert_eq!(brief(&blue, "web-2", RecordType::A), "10.0.1.12");
    // The first task has a hostname of its own, so it lacks the default one.
    assert_eq!(["frontend", "web-1"].map(|name| brief(&blue, name, RecordType::A) == "10.0.1.11"), [true, false]);
}

#[test]
fn a_links_alias_works_only_in_its_container_and_takes_precedence() {
    let link = |container: &str, alias: &str| ContainerLink {
        container: container.parse().unwrap(),
        alias: alias.parse().unwrap(),
    };
    let mut known = assignment();
    let mut mydb = endpoint(BLUE, 0, "mydb", "10.0.1.77", true);
    mydb.service = None;
    put(&mut known, 77, mydb);
    known.containers.insert(WorkloadId(78), linked(BLUE, vec![link("mydb", "db"), link("nobody", "web")]).into());
    let zone = Zone::of(&known);
    let told = |task: u64, networks: &[NetworkId], name: &str| {
        let scope = Scope { task: Some(WorkloadId(task)), ..scope(networks) };
        let asked = query(name, RecordType::A).to_vec().unwrap();
        let Outcome::Reply(bytes) = answer(&asked, Transport::Udp, &scope, &zone, 7) else { panic!("{name}") };
        let reply = Message::from_vec(&bytes).unwrap();
        let mut data: Vec<String> = reply.answers.iter().map(|r| r.data.to_string()).collect();
        data.sort();
        data.join(" ")
    };
    for name in ["db.", "dB.", "db.blue.", "mydb."] {
        assert_eq!(told(78, &[GREEN, BLUE], name), "10.0.1.77", "{name}");
    }
    let service = "10.0.1.21 10.0.1.22 10.0.1.23";
    assert_eq!(told(79, &[BLUE], "db."), service, "another container");
    assert_eq!(told(78, &[BLUE], "web."), "10.0.1.2", "the target of the link does not exist");
    assert_eq!(told(78, &[GREEN], "db."), "", "it left the network");
}

#[test]
fn every_name_has_its_answer() {
    use RecordType::{A, AAAA, ANY, HTTPS, MX, PTR, SRV, TXT};
    let blue = scope(&[BLUE]);
    for (name, wanted, expected) in [
        // A service with its virtual addresses, in any letter case and by its alias.
        ("web.", A, "10.0.1.2"),
        ("WeB.", A, "10.0.1.2"),
        ("web.", AAAA, "fd00:1::2"),
        ("web.", ANY, "10.0.1.2"),
        ("www.", A, "10.0.1.2"),
        ("web.blue.", A, "10.0.1.2"),
        ("idle.", A, "10.0.1.3"),
        // A dnsrr service with the addresses of its tasks.
        ("db.", A, "10.0.1.21 10.0.1.22 10.0.1.23"),
        ("db.blue.", A, "10.0.1.21 10.0.1.22 10.0.1.23"),
        // The tasks that serve.
        ("tasks.web.", A, "10.0.1.11 10.0.1.12"),
        ("tasks.web.", AAAA, "fd00:1::11 fd00:1::12"),
        ("tasks.www.", A, "10.0.1.11 10.0.1.12"),
        ("tasks.web.blue.", A, "10.0.1.11 10.0.1.12"),
        // A single task.
        ("web.1.", A, "10.0.1.11"),
        ("web.1.blue.", AAAA, "fd00:1::11"),
        ("frontend.", A, "10.0.1.11"),
        ("host.example.com.", A, "10.0.1.11"),
        // The name exists, but has no record of that type or no task that serves.
        ("web.", TXT, "NODATA"),
        ("web.", HTTPS, "NODATA"),
        ("web.", SRV, "NODATA"),
        ("db.", AAAA, "NODATA"),
        ("idle.", AAAA, "NODATA"),
        ("tasks.idle.", A, "NODATA"),
        ("gone.", A, "NODATA"),
        ("tasks.gone.", A, "NODATA"),
        ("web-3.", A, "NODATA"),
        // Unknown, but of the form of a cluster name: not forwarded.
        ("nope.", A, "NXDomain"),
        ("nope.", TXT, "NXDomain"),
        ("nope.", SRV, "NXDomain"),
        ("nope.", MX, "NXDomain"),
        ("tasks.nope.blue.", A, "NXDomain"),
        ("web.9.blue.", A, "NXDomain"),
        ("web.node-9.blue.", A, "NXDomain"),
        ("blue.", A, "NXDomain"),
        ("tasks.", A, "NXDomain"),
        ("tasks.nope.", A, "NXDomain"),
        ("web.9.", A, "NXDomain"),
        ("web.node-9.", A, "NXDomain"),
        ("_http.", SRV, "NXDomain"),
        // Names on other networks are not visible.
        ("api.", A, "NXDomain"),
        ("safe.", A, "NXDomain"),
        // Ports of services.
        ("_http._tcp.web.", SRV, "0 0 8080 web.1. 0 0 8080 web.2."),
        ("_HTTP._tcp.tasks.web.blue.", SRV, "0 0 8080 web.1. 0 0 8080 web.2."),
        ("_http._tcp.web.", A, "NODATA"),
        ("_pg._tcp.gone.", SRV, "NODATA"),
        ("_http._udp.web.", SRV, "NXDomain"),
        ("_ftp._tcp.web.", SRV, "NXDomain"),
        ("_ftp._tcp.web.", TXT, "NXDomain"),
        ("_tcp.web.", SRV, "NXDomain"),
        ("_http._tcp.web.1.", SRV, "NXDomain"),
        ("_http._tcp.nope.", SRV, "NXDomain"),
        ("_http._tcp.tasks.nope.", SRV, "NXDomain"),
        ("_http._tcp.tasks.nope.blue.", SRV, "NXDomain"),
        // Addresses on cluster networks.
        ("2.1.0.10.in-addr.arpa.", PTR, "web.blue."),
        ("11.1.0.10.in-addr.arpa.", PTR, "web.1.blue."),
        ("2.1.0.10.in-addr.arpa.", TXT, "NODATA"),
        ("99.1.0.10.in-addr.arpa.", PTR, "NXDomain"),
        ("localhost.", A, "127.0.0.1"),
        ("a.localhost.", AAAA, "::1"),
        // External names.
        (".", RecordType::NS, "forward"),
        ("example.com.", A, "forward"),
        ("web.example.com.", A, "forward"),
        ("web.com.", A, "forward"),
        ("tasks.google.com.", A, "forward"),
        ("_sip._udp.example.com.", SRV, "forward"),
        ("8.8.8.8.in-addr.arpa.", PTR, "forward"),
        ("11.2.0.10.in-addr.arpa.", PTR, "forward"),
        ("nope.green.", A, "forward"),
        // Below a network's name, and unknown here: blue could be a top-level domain too.
        ("nope.blue.", A, "forward"),
        ("www.web.blue.", A, "forward"),
        ("a.b.c.blue.", A, "forward"),
        ("_http._tcp.nope.blue.", SRV, "forward"),
    ] {
        assert_eq!(brief(&blue, name, wanted), expected, "{name} {wanted}");
    }
    let v6 = Name::from("fd00:1::12".parse::<std::net::Ipv6Addr>().unwrap()).to_string();
    assert_eq!(brief(&blue, &v6, PTR), "web.2.blue.");
}

#[test]
fn a_container_on_two_networks_sees_both_in_their_order() {
    let mut shared = assignment();
    put(&mut shared, 70, endpoint(BLUE, 9, "cache", "10.0.1.70", true));
    put(&mut shared, 71, endpoint(GREEN, 9, "cache", "10.0.2.71", true));
    let zone = Zone::of(&shared);
    for (order, expected) in [([BLUE, GREEN], [10, 0, 1, 70]), ([GREEN, BLUE], [10, 0, 2, 71])] {
        let bytes = query("cache.", RecordType::A).to_vec().unwrap();
        let Outcome::Reply(reply) = answer(&bytes, Transport::Udp, &scope(&order), &zone, 0) else { panic!() };
        assert_eq!(Message::from_vec(&reply).unwrap().answers[0].data, RData::A(A(expected.into())));
    }
    let both = scope(&[GREEN, BLUE]);
    assert_eq!(brief(&both, "api.", RecordType::A), "10.0.2.2");
    assert_eq!(brief(&both, "web.", RecordType::A), "10.0.1.2");
    assert_eq!(brief(&both, "web.green.", RecordType::A), "forward");
}

#[test]
fn a_network_that_lacks_the_type_does_not_hide_one_that_has_it() {
    let mut shared = assignment();
    put(&mut shared, 71, endpoint(GREEN, 9, "web.1", "10.0.2.71", true));
    let bytes = query("web.1.", RecordType::AAAA).to_vec().unwrap();
    let outcome = answer(&bytes, Transport::Udp, &scope(&[GREEN, BLUE]), &Zone::of(&shared), 0);
    let Outcome::Reply(reply) = outcome else { panic!("{outcome:?}") };
    assert_eq!(Message::from_vec(&reply).unwrap().answers[0].data.to_string(), "fd00:1::11");
}

#[test]
fn a_container_finds_itself_before_it_serves_and_others_do_not_find_it() {
    let itself = Scope { task: Some(STARTING), networks: vec![BLUE], servers: vec![], only_ours: false };
    assert_eq!(brief(&itself, "web-3.", RecordType::A), "10.0.1.13");
    assert_eq!(brief(&itself, "tasks.web.", RecordType::A), "10.0.1.11 10.0.1.12");
    let other = Scope { task: Some(WorkloadId(11)), networks: vec![BLUE], servers: vec![], only_ours: false };
    assert_eq!(brief(&other, "web-3.", RecordType::A), "NODATA");
}

#[test]
fn a_service_may_ask_that_its_name_leads_each_of_its_tasks_to_itself() {
    for (mode, task, expected) in [
        (EndpointMode::Vip, Some(STARTING), "10.0.1.13"),
        (EndpointMode::Vip, Some(WorkloadId(11)), "10.0.1.11"),
        (EndpointMode::Vip, None, "10.0.1.2"),
        (EndpointMode::DnsRr, Some(STARTING), "10.0.1.11 10.0.1.12 10.0.1.13"),
        (EndpointMode::DnsRr, Some(WorkloadId(11)), "10.0.1.11 10.0.1.12"),
    ] {
        let mut assigned = assignment();
        let web = assigned.services.get_mut(&(BLUE, ServiceId(1))).unwrap();
        (web.mode, web.resolves_to_self) = (mode, true);
        let (bytes, asker) = (query("web.", RecordType::A).to_vec().unwrap(), Scope { task, ..scope(&[BLUE]) });
        let Outcome::Reply(reply) = answer(&bytes, Transport::Udp, &asker, &Zone::of(&assigned), 0) else { panic!() };
        let mut found = Vec::from_iter(Message::from_vec(&reply).unwrap().answers.iter().map(|it| it.data.to_string()));
        found.sort();
        assert_eq!(found.join(" "), expected);
    }
}

#[test]
fn from_internal_networks_no_name_leaves_the_host() {
    assert_eq!(brief(&scope(&[VAULT]), "example.com.", RecordType::A), "Refused");
    assert_eq!(brief(&scope(&[VAULT]), "nope.vault.", RecordType::A), "NXDomain");
    assert_eq!(brief(&scope(&[VAULT]), "safe.", RecordType::A), "10.0.3.2");
    assert_eq!(brief(&scope(&[VAULT]), "safe.node-7.", RecordType::A), "10.0.3.11");
    assert_eq!(brief(&scope(&[VAULT, BLUE]), "example.com.", RecordType::A), "forward");
    assert_eq!(brief(&scope(&[NetworkId(99)]), "example.com.", RecordType::A), "Refused");
    let of_host = Scope::of_host([BLUE].into_iter());
    assert_eq!(brief(&of_host, "example.com.", RecordType::A), "Refused", "anybody may ask there");
    assert_eq!(brief(&scope(&[]), "example.com.", RecordType::A), "forward");
}

#[test]
fn under_a_policy_only_a_task_with_a_way_out_sends_names_out() {
    let (of_web, of_db) = (Some(WorkloadId(11)), Some(WorkloadId(21)));
    let forwards = |policy, scope: &Scope| {
        let mut assignment = assignment();
        assignment.networks.get_mut(&BLUE).unwrap().policy = policy;
        let web = assignment.services.get_mut(&(BLUE, ServiceId(1))).unwrap();
        web.allowed.to.insert("203.0.113.0/24:443".parse().unwrap());
        let bytes = query("secret.example.com.", RecordType::A).to_vec().unwrap();
        answer(&bytes, Transport::Udp, scope, &Zone::of(&assignment), 7) == Outcome::Forward
    };
    for (task, networks, expected) in [
        (of_web, &[BLUE][..], true),
        (of_db, &[BLUE], false),
        (None, &[BLUE], false),
        (of_db, &[VAULT, BLUE, GREEN], false),
        (of_db, &[GREEN, BLUE], true),
    ] {
        let scope = Scope { task, ..scope(networks) };
        assert_eq!(forwards(PolicyMode::Enforce, &scope), expected, "{scope:?}");
        assert!(forwards(PolicyMode::Learn, &scope), "{scope:?}");
    }
    let own_servers = Scope { task: of_db, servers: vec![[10, 0, 1, 11].into()], ..scope(&[BLUE]) };
    assert!(forwards(PolicyMode::Enforce, &own_servers));
}

#[test]
fn srv_answers_include_the_addresses() {
    let reply = ask_as(&scope(&[BLUE]), &query("_http._tcp.web.", RecordType::SRV)).unwrap();
    let glue: BTreeSet<String> = reply.additionals.iter().map(|r| format!("{} {}", r.name, r.data)).collect();
    let expected = ["web.1. 10.0.1.11", "web.1. fd00:1::11", "web.2. 10.0.1.12", "web.2. fd00:1::12"];
    assert_eq!(glue, expected.map(String::from).into());
}

#[test]
fn the_seed_changes_the_order_and_nothing_else() {
    let (zone, bytes) = (Zone::of(&assignment()), query("db.", RecordType::A).to_vec().unwrap());
    let mut first: BTreeSet<String> = BTreeSet::new();
    for seed in 0..100 {
        let once = answer(&bytes, Transport::Udp, &scope(&[BLUE]), &zone, seed);
        assert_eq!(once, answer(&bytes, Transport::Udp, &scope(&[BLUE]), &zone, seed));
        let Outcome::Reply(reply) = once else { panic!() };
        let reply = Message::from_vec(&reply).unwrap();
        assert_eq!(reply.answers.len(), 3);
        first.insert(reply.answers[0].data.to_string());
    }
    assert_eq!(first.len(), 3, "each task comes first sometimes");
}

/// A zone whose service `many` has this many tasks.
fn crowd(tasks: u64) -> Zone {
    let mut a = assignment();
    let mut many = a.services[&(BLUE, shoal_common::ServiceId(2))].clone();
    many.name = "many".parse().unwrap();
    many.ports = a.services[&(BLUE, shoal_common::ServiceId(1))].ports.clone();
    a.services.insert((BLUE, shoal_common::ServiceId(8)), many);
    for n in 0..tasks {
        let ip = format!("10.0.4.{}", n % 256);
        put(&mut a, 1000 + n, endpoint(BLUE, 8, &format!("many.{n}"), &ip, true));
    }
    Zone::of(&a)
}

#[test]
fn a_reply_fits_the_clients_limit_and_reports_truncation() {
    let zone = crowd(200);
    // The client's EDNS payload, the transport, the largest reply in bytes, whether it is truncated.
    for (payload, transport, limit, cut) in [
        (None, Transport::Udp, 512, true),
        (Some(100), Transport::Udp, 512, true),
        (Some(800), Transport::Udp, 800, true),
        (Some(65_000), Transport::Udp, usize::from(UDP_PAYLOAD), true),
        (Some(800), Transport::Tcp, 65_535, false),
        (None, Transport::Tcp, 65_535, false),
    ] {
        let mut message = query("many.", RecordType::A);
        if let Some(payload) = payload {
            // The setter raises values below 512, so write the bytes directly.
            message.set_edns(Edns::new());
            let mut bytes = message.to_vec().unwrap();
            let at = bytes.len() - 8;
            bytes[at..at + 2].copy_from_slice(&u16::to_be_bytes(payload));
            message = Message::from_vec(&bytes).unwrap();
        }
        let outcome = answer(&message.to_vec().unwrap(), transport, &scope(&[BLUE]), &zone, 3);
        let Outcome::Reply(bytes) = outcome else { panic!("{outcome:?}") };
        let reply = Message::from_vec(&bytes).unwrap();
        assert!(bytes.len() <= limit, "{} > {limit}", bytes.len());
        assert!(!cut || bytes.len() > limit - 30, "as many as fit: {}", bytes.len());
        assert_eq!((reply.truncation, reply.answers.len() == 200), (cut, !cut));
        assert_eq!(reply.edns.map(|e| e.max_payload()), payload.map(|_| UDP_PAYLOAD), "OPT answers OPT");
    }
}

#[test]
fn srv_glue_that_does_not_fit_is_left_out_without_truncation() {
    let mut message = query("_http._tcp.many.", RecordType::SRV);
    message.set_edns(Edns::new());
    let outcome = answer(&message.to_vec().unwrap(), Transport::Udp, &scope(&[BLUE]), &crowd(14), 3);
    let Outcome::Reply(bytes) = outcome else { panic!("{outcome:?}") };
    let reply = Message::from_vec(&bytes).unwrap();
    assert!(bytes.len() <= 512 && !reply.truncation);
    assert_eq!(reply.answers.len(), 14);
    assert!(reply.additionals.len() < 14 && reply.edns.is_some());
}

#[test]
fn a_bad_query_gets_the_matching_error_code() {
    let blue = scope(&[BLUE]);
    let code = |message: &Message| ask_as(&blue, message).map(|r| r.response_code);
    let good = query("web.", RecordType::A);

    let mut update = good.clone();
    update.metadata.op_code = OpCode::Update;
    assert_eq!(code(&update), Some(ResponseCode::NotImp));

    let mut two = good.clone();
    two.add_query(Query::query(Name::root(), RecordType::A));
    assert_eq!(code(&two), Some(ResponseCode::FormErr));
    assert_eq!(code(&Message::new(1, MessageType::Query, OpCode::Query)), Some(ResponseCode::FormErr));

    let mut chaos = good.clone();
    chaos.queries[0].set_query_class(DNSClass::CH);
    assert_eq!(code(&chaos), Some(ResponseCode::Refused));

    let mut future = good.clone();
    future.set_edns(Edns::new());
    future.edns.as_mut().unwrap().set_version(1);
    // 16 is BADVERS. The same code means BADSIG in a signed message.
    assert_eq!(code(&future).map(u16::from), Some(16));

    let zone = Zone::of(&assignment());
    let bytes = good.to_vec().unwrap();
    for short in 0..12 {
        assert_eq!(answer(&bytes[..short], Transport::Udp, &blue, &zone, 0), Outcome::Drop);
    }
    for cut in 12..bytes.len() {
        let Outcome::Reply(reply) = answer(&bytes[..cut], Transport::Udp, &blue, &zone, 0) else { panic!("{cut}") };
        assert_eq!(Message::from_vec(&reply).unwrap().response_code, ResponseCode::FormErr);
    }
}

#[test]
fn the_soa_of_a_negative_answer_encloses_the_name() {
    for (name, owner) in [("nope.", "nope."), ("tasks.x.blue.", "blue."), ("9.1.0.10.in-addr.arpa.", "in-addr.arpa.")] {
        let reply = ask_as(&scope(&[BLUE]), &query(name, RecordType::PTR)).unwrap();
        assert_eq!(reply.authorities[0].name.to_string(), owner);
        let RData::SOA(soa) = &reply.authorities[0].data else { panic!("{reply}") };
        assert_eq!((soa.serial, soa.minimum), (42, TTL_SECONDS));
    }
}

/// The records of an answer, sorted, and its code.
pub(super) fn told(zone: &Zone, name: &str, wanted: RecordType, scope: &Scope) -> Option<(ResponseCode, Vec<String>)> {
    match answer(&query(name, wanted).to_vec().unwrap(), Transport::Tcp, scope, zone, 0) {
        Outcome::Reply(bytes) => {
            let reply = Message::from_vec(&bytes).unwrap();
            let mut records: Vec<String> = reply.answers.iter().map(ToString::to_string).collect();
            records.sort_unstable();
            Some((reply.response_code, records))
        }
        Outcome::Forward | Outcome::Drop => None,
    }
}
