mod tunnel;

use shoal_common::{
    NodeId, Timestamp,
    condition::Condition,
    finding::Code,
    node::{Liveness, Role},
    policy::{AllowFrom, PolicyMode},
    port::Protocol,
    service::{Mode, Publish, ServiceSpec},
    task::{Slot, TaskState},
    upload::{Blob, Digest, Variant},
    user::Principal,
};
use shoal_proto::pb::{self, probe_result::Outcome, sighting::Place};
use shoal_state::{Command, State, UploadChange};

use crate::{
    ClusterSnapshot,
    findings::{findings, findings_and_notes},
    fixture::{BLUE, apply, cluster, create, report, spec, start},
    trace::{End, Evidence, Route, judge},
};

const NOW: Timestamp = Timestamp(60_000);
const DAY_MS: u64 = 24 * 3600 * 1000;

fn snapshot(state: State, report: pb::Checkup) -> ClusterSnapshot {
    let heard = pb::HeardCheckup { node: 2, checkup: Some(report), age_ms: 0, heard_ms: NOW.0 };
    ClusterSnapshot {
        state: state.into(),
        now: NOW,
        here: NodeId(1),
        leader: Some(NodeId(1)),
        voters: [NodeId(1)].into(),
        has_quorum: true,
        missing: Default::default(),
        health_reports: [(NodeId(2), heard)].into(),
        log_faults: Default::default(),
        is_stalled: false,
        runs_due: Default::default(),
        apart: Default::default(),
        without_session: Default::default(),
        lost_hosts: Vec::new(),
        silent: Default::default(),
    }
}

fn healthy() -> pb::Checkup {
    let (disk_total_bytes, disk_free_bytes) = (10 << 30, 5 << 30);
    pb::Checkup {
        time_ms: NOW.0,
        disk_total_bytes,
        disk_free_bytes,
        certificate_expires_ms: 60 * DAY_MS,
        ..Default::default()
    }
}

fn codes(it: &ClusterSnapshot) -> Vec<String> {
    findings(it, it.state.rights(Principal::Root)).into_iter().map(|it| format!("{} {}", it.code, it.host)).collect()
}

#[test]
fn each_figure_of_a_host_has_its_finding() {
    let of_another_host = pb::Symptom { code: "OutOfMemory".into(), workload: 77, ..Default::default() };
    for (report, expected) in [
        (healthy(), None),
        (pb::Checkup { disk_free_bytes: 1 << 30, ..healthy() }, Some("DiskFilling w2")),
        (pb::Checkup { disk_total_bytes: 1 << 40, disk_free_bytes: 100 << 30, ..healthy() }, None),
        (pb::Checkup { time_ms: NOW.0 + 9_000, ..healthy() }, None),
        (pb::Checkup { time_ms: NOW.0 - 30_000, ..healthy() }, Some("ClockSkew w2")),
        (pb::Checkup { certificate_expires_ms: 3 * DAY_MS, ..healthy() }, Some("CertificateExpiring w2")),
        (pb::Checkup { symptoms: vec![of_another_host], ..healthy() }, None),
    ] {
        assert_eq!(codes(&snapshot(cluster(), report)), Vec::from_iter(expected));
    }
}

#[test]
fn a_disk_that_stops_the_log_is_the_first_finding() {
    let mut it = snapshot(cluster(), healthy());
    it.log_faults.insert(NodeId(1), "the disk of its Raft log is full".to_owned());
    it.missing.insert(NodeId(1), "it stays behind".to_owned());
    (it.is_stalled, it.has_quorum) = (true, false);
    assert_eq!(codes(&it), ["LogUnwritable m1", "NoQuorum ", "ManagerMissing m1"]);
    let all = findings(&it, it.state.rights(Principal::Root));
    assert!(all[0].message.ends_with("hosts restart their own tasks") && all[2].cause == all[0].id, "{all:?}");
}

#[test]
fn a_broken_path_names_its_peer_and_is_no_finding_while_that_peer_is_down() {
    let found = |peer: Liveness| {
        let mut state = cluster();
        let (mut m1, mut w2) = (state.nodes[&NodeId(1)].clone(), state.nodes[&NodeId(2)].clone());
        m1.liveness = peer;
        w2.description.conditions = vec![Condition::warning(Code::PathBroken, "nothing from node-1 (a), node-12 (b)")];
        state.nodes.insert(m1.id, m1);
        state.nodes.insert(w2.id, w2);
        let paths =
            vec![pb::ProbedPath { network: BLUE.0, peer: 1, code: Code::PathBroken.to_string(), ..Default::default() }];
        let it = snapshot(state, pb::Checkup { paths, ..healthy() });
        let [finding] = findings(&it, it.state.rights(Principal::Root)).try_into().unwrap();
        finding
    };
    assert_eq!(found(Liveness::Ready).message, "nothing from m1 (a), node-12 (b)");
    assert!(found(Liveness::Down).remedy.contains("shoal node rm m1"));
}

#[test]
fn the_advice_to_remove_a_manager_names_its_demotion() {
    for (node, end) in [(NodeId(1), "shoal node demote m1"), (NodeId(2), "shoal node rm w2")] {
        let mut state = cluster();
        let mut down = state.nodes[&node].clone();
        down.liveness = Liveness::Down;
        state.nodes.insert(node, down);
        let it = snapshot(state, healthy());
        let all = findings(&it, it.state.rights(Principal::Root));
        let remedy = &all.iter().find(|it| it.is(Code::HostDown)).unwrap().remedy;
        assert!(remedy.ends_with(end), "{remedy}");
    }
}

#[test]
fn a_narrow_path_of_the_mesh_is_an_error_only_if_a_service_may_fill_its_packets() {
    for (mtu, severity) in [(None, "error"), (Some(1280), "note")] {
        let (mut state, mut web) = (cluster(), spec(Mode::Replicated { replicas: 0 }));
        web.publish = vec![Publish {
            published: Some(8080),
            target: 80,
            protocol: Protocol::Tcp,
            mode: Default::default(),
            host_ip: None,
        }];
        create(&mut state, web);
        let mut blue = state.networks[&BLUE].clone();
        blue.spec.mtu = mtu.map(|bytes: u32| bytes.try_into().unwrap());
        state.networks.insert(BLUE, blue);
        let notes = vec![pb::Symptom { code: Code::PathNarrow.to_string(), ..Default::default() }];
        let it = snapshot(state, pb::Checkup { notes, ..healthy() });
        let (findings, notes) = findings_and_notes(&it, it.state.rights(Principal::Root));
        let [finding] = [findings, notes].concat().try_into().unwrap();
        assert_eq!(finding.severity, severity);
    }
}

#[test]
fn a_failure_is_shown_for_five_minutes_after_its_task_was_replaced() {
    let mut state = cluster();
    let web = create(&mut state, spec(Mode::Replicated { replicas: 1 }));
    let first = start(&mut state, web, Slot::Replica(1), 2);
    report(&mut state, 2, first, TaskState::Failed);
    start(&mut state, web, Slot::Replica(1), 1);
    let it = snapshot(state, healthy());
    assert_eq!(codes(&it), ["TaskFailed w2"]);
    assert_eq!(codes(&ClusterSnapshot { now: Timestamp(600_000), ..it }), [""; 0]);
}

/// Traces from web.1 on m1 to port 80 of web.2 on w2. The packet is captured at the first `seen` hops.
fn traced(seen: usize, outcome: Outcome, change: impl FnOnce(&mut Evidence)) -> pb::TraceReply {
    traced_in(cluster(), &[], seen, outcome, change)
}

fn traced_in(
    mut state: State,
    rules: &[&str],
    seen: usize,
    outcome: Outcome,
    change: impl FnOnce(&mut Evidence),
) -> pb::TraceReply {
    let mut spec = spec(Mode::Replicated { replicas: 2 });
    spec.allowed.from.extend(rules.iter().map(|rule| rule.parse::<AllowFrom>().unwrap()));
    let web = create(&mut state, spec);
    let [from, to] = [1, 2].map(|n| start(&mut state, web, Slot::Replica(n), n.into()));
    let rights = state.rights(Principal::Root);
    let source = End::find(&state, rights, "web.1", NodeId(1)).unwrap();
    let address = state.tasks[&to].endpoints[0].v4.unwrap();
    let route = Route::to(&state, rights, source, &[address.into()], Some(80), false).unwrap();
    let mut reports = [pb::WitnessReply::default(), pb::WitnessReply::default()];
    reports[0].vteps.insert(address.to_string(), "192.168.7.1".into());
    reports[1].sockets.push(pb::ListeningSocket { workload: to.0, address: "0.0.0.0".into(), port: 80, is_udp: false });
    let way = [
        (Place::Workload, from.0),
        (Place::Sandbox, 0),
        (Place::Host, 0),
        (Place::Host, 0),
        (Place::Sandbox, 0),
        (Place::Workload, to.0),
    ];
    for (at, (place, workload)) in way.into_iter().enumerate().take(seen) {
        let link = if place == Place::Sandbox { "vx0" } else { "eth0" }.to_owned();
        let (is_outgoing, is_encapsulated) = (at < 3, place == Place::Host);
        let sighting = pb::Sighting {
            place: place.into(),
            workload,
            link,
            port: 64,
            is_outgoing,
            is_encapsulated,
            ..Default::default()
        };
        reports[at / 3].sightings.push(sighting);
    }
    let result =
        pb::ProbeResult { outcome: outcome.into(), mtu_bytes: 1450, largest_bytes: 1450, ..Default::default() };
    let mut evidence = Evidence {
        first_port: 64,
        mesh_results: Vec::new(),
        results: Ok(vec![result]),
        reports: (1..).map(NodeId).zip(reports.map(Ok)).collect(),
    };
    change(&mut evidence);
    judge(&route, &evidence).reply(Default::default())
}

fn hops_in(trace: &pb::TraceReply, state: &str) -> Vec<String> {
    trace.hops.iter().filter(|hop| hop.state == state).map(|hop| format!("{} {}", hop.name, hop.host)).collect()
}

#[test]
fn the_broken_hop_is_the_first_that_has_not_seen_the_packet() {
    let expected = [
        ("source m1", "NoAnswer"),
        ("sandbox m1", "KernelDiffers"),
        ("tunnel m1", "PathBroken"),
        ("underlay w2", "PathBroken"),
        ("firewall w2", "FirewallBlocks"),
        ("backend w2", "KernelDiffers"),
        ("listener w2", "ContainerBlocks"),
    ];
    for (seen, (hop, code)) in expected.into_iter().enumerate() {
        let trace = traced(seen, Outcome::Silent, |_| {});
        assert_eq!((hops_in(&trace, "broken"), &*trace.code, trace.arrived), (vec![hop.to_owned()], code, false));
        assert_eq!(hops_in(&trace, "ok").len(), seen);
    }
    assert!(traced(6, Outcome::Answered, |_| {}).arrived);
}

#[test]
fn the_hops_of_a_host_that_has_not_reported_are_never_good() {
    for (outcome, code) in [(Outcome::Answered, ""), (Outcome::Silent, "HostSilent")] {
        let trace = traced(3, outcome, |evidence| drop(evidence.reports.insert(NodeId(2), Err("it was lost".into()))));
        assert_eq!(trace.code, code);
        assert_eq!(hops_in(&trace, "unknown")[0], "underlay w2");
        assert!(
            hops_in(&trace, "ok").iter().all(|hop| !hop.ends_with("w2") || hop.starts_with("listener")),
            "{trace:?}"
        );
    }
}

fn enforcing() -> State {
    let mut state = cluster();
    apply(&mut state, Command::SetPolicy { network: BLUE, mode: PolicyMode::Enforce });
    state
}

#[test]
fn the_policy_is_blamed_only_if_a_rule_is_missing() {
    for (rule, seen, outcome, code, hop) in [
        ("web:81", 5, Outcome::Silent, "PolicyDenies", Some("policy w2")),
        ("web:81", 6, Outcome::Answered, "KernelDiffers", Some("policy w2")),
        ("web:80", 6, Outcome::Answered, "", None),
        ("web", 5, Outcome::Silent, "KernelDiffers", Some("policy w2")),
        ("web", 3, Outcome::Silent, "PathBroken", Some("underlay w2")),
    ] {
        let trace = traced_in(enforcing(), &[rule], seen, outcome, |_| {});
        assert_eq!((&*trace.code, hops_in(&trace, "broken").first().map(String::as_str)), (code, hop), "{trace:?}");
        assert_eq!(trace.message.ends_with("shoal service update --allow-from web:80 web"), code == "PolicyDenies");
    }
}

#[test]
fn an_address_without_a_host_and_a_rule_without_a_service_are_findings() {
    let mut state = enforcing();
    let mut web = spec(Mode::Replicated { replicas: 0 });
    web.allowed.from.insert("wbe:80".parse().unwrap());
    create(&mut state, web);
    let floating = shoal_state::Floating {
        takeover: Default::default(),
        spec: Default::default(),
        created: Timestamp(0),
        hosts: vec![NodeId(2)],
    };
    state.floating.insert("192.168.7.200".parse().unwrap(), floating.into());
    assert_eq!(codes(&snapshot(state, healthy())), ["AddressUnheld w2", "RuleUnmatched "]);
}

#[test]
fn an_address_that_no_other_host_could_take_is_a_finding() {
    let (address, subnet) = ("192.168.7.200".parse().unwrap(), "192.168.7.0/24".parse().unwrap());
    let found = |change: &dyn Fn(&mut shoal_state::Node)| {
        let mut state = cluster();
        let hosts = vec![NodeId(1), NodeId(2)];
        let (mut m1, mut w2) = (state.nodes[&NodeId(1)].clone(), state.nodes[&NodeId(2)].clone());
        (m1.description.underlay, w2.description.underlay) = (vec![subnet], vec![subnet]);
        m1.description.floating = vec![address];
        change(&mut w2);
        state.nodes.insert(m1.id, m1);
        state.nodes.insert(w2.id, w2);
        let floating = shoal_state::Floating {
            takeover: Default::default(),
            spec: Default::default(),
            created: Timestamp(0),
            hosts,
        };
        state.floating.insert(address, floating.into());
        let it = snapshot(state, healthy());
        let rights = it.state.rights(Principal::Root);
        let standby = crate::floating::addresses(&it.state, rights).remove(0).standby;
        (standby, Vec::from_iter(findings(&it, rights).into_iter().map(|it| format!("{} {}", it.code, it.message))))
    };
    assert_eq!(found(&|_| {}), ("w2".to_owned(), vec![]));
    assert_eq!(found(&|w2| w2.description.underlay.clear()), (String::new(), vec![]), "no host was meant to");
    let missing = "StandbyMissing no host could take it from m1: w2 has no carrier in that subnet".to_owned();
    assert_eq!(found(&|w2| w2.description.unplugged = vec![subnet]), (String::new(), vec![missing]));
}

#[test]
fn a_published_port_leads_to_the_target_that_the_version_of_a_task_names() {
    let publishing = |published, target| {
        let (protocol, mode, host_ip) = Default::default();
        let publish = vec![Publish { published: Some(published), target, protocol, mode, host_ip }];
        ServiceSpec { publish, ..spec(Mode::Replicated { replicas: 1 }) }
    };
    let after_update = |spec: ServiceSpec, port| {
        let mut state = cluster();
        let service = create(&mut state, publishing(9405, 8000));
        start(&mut state, service, Slot::Replica(1), 2);
        let (version, spec) = (state.services[&service].version, Box::new(ServiceSpec { forced: 1, ..spec }));
        apply(&mut state, Command::UpdateService { service, version, spec, rollback: false });
        let (from, to) = (End::of_node(&state, NodeId(1)), state.nodes[&NodeId(2)].description.vtep);
        let route = Route::to(&state, state.rights(Principal::Root), from, &[to], Some(port), false);
        route.ok().map(|route| route.backends[0].port)
    };
    assert_eq!(after_update(publishing(9405, 8080), 9405), Some(8000));
    assert_eq!(after_update(publishing(9406, 8080), 9405), Some(8000));
    assert_eq!(after_update(publishing(9406, 8080), 9406), None);
}

#[test]
fn the_former_node_of_a_host_has_another_name_in_the_overview() {
    let mut state = cluster();
    let mut former = state.nodes[&NodeId(2)].clone();
    state.nodes.insert(NodeId(99), shoal_state::Node { id: NodeId(99), ..former.clone() });
    former.liveness = Liveness::Down;
    state.nodes.insert(former.id, former);
    let it = snapshot(state, healthy());
    let hosts = super::overview::without_findings(&it, it.state.rights(Principal::Root)).hosts;
    let name = |id: &str| hosts.iter().find(|host| host.id == id).unwrap().name.clone();
    assert_eq!([name("node-2"), name("node-99")], ["node-2", "w2"]);
}

#[test]
fn a_new_manager_has_time_to_copy_the_uploads() {
    let mut state = cluster();
    let config = Blob { digest: Digest([1; 32]), bytes: 1 };
    let variants = vec![Variant { platform: Some("linux/amd64".parse().unwrap()), config, layers: vec![] }];
    let (name, holders) = ("app".parse().unwrap(), [NodeId(1)].into());
    let change = UploadChange::Add { name, is_unnamed: false, stack: None, variants, holders };
    apply(&mut state, Command::ChangeUploads { change });
    let (role, (availability, labels_add, labels_remove)) = (Some(Role::Manager), Default::default());
    apply(&mut state, Command::UpdateNode { node: NodeId(2), availability, role, labels_add, labels_remove });
    for (now, is_at_risk) in [(NOW, false), (Timestamp(DAY_MS), true)] {
        let it = ClusterSnapshot { now, ..snapshot(state.clone(), healthy()) };
        let found = findings(&it, it.state.rights(Principal::Root));
        assert_eq!(found.iter().any(|it| it.is(Code::UploadAtRisk)), is_at_risk, "{found:#?}");
    }
}
