use shoal_common::{
    NodeId, Timestamp,
    finding::Code,
    node::{Liveness, Role},
    user::Principal,
};
use shoal_proto::pb;
use shoal_state::Command;

use super::RULES;
use crate::{
    Answer, ClusterSnapshot,
    findings::findings,
    fixture::{BLUE, apply, cluster},
};

/// The hosts m1, w2 and w3. Each of these paths from one to another, by their ids, has the fault.
fn with_paths(code: Code, paths: &[(u64, u64)]) -> ClusterSnapshot {
    let mut state = cluster();
    let mut description = state.nodes[&NodeId(2)].description.clone();
    description.hostname = "w3".into();
    apply(&mut state, Command::RegisterNode { role: Role::Worker, description, public_key_sha256: "key of w3".into() });
    let report = |node: &NodeId| {
        let own = paths.iter().filter(|(from, _)| *from == node.0);
        let path = |(_, peer): &(u64, u64)| pb::ProbedPath {
            network: BLUE.0,
            peer: *peer,
            code: code.to_string(),
            loss_permille: 48,
            delay_micros: 0,
        };
        let checkup =
            pb::Checkup { paths: own.map(path).collect(), certificate_expires_ms: u64::MAX, ..Default::default() };
        (*node, pb::HeardCheckup { checkup: Some(checkup), ..Default::default() })
    };
    ClusterSnapshot {
        health_reports: state.nodes.keys().map(report).collect(),
        state: state.into(),
        now: Timestamp(60_000),
        here: NodeId(1),
        leader: Some(NodeId(1)),
        voters: [NodeId(1)].into(),
        has_quorum: true,
        missing: Default::default(),
        silent: Default::default(),
        log_faults: Default::default(),
        is_stalled: false,
        runs_due: Default::default(),
        apart: Default::default(),
        without_session: Default::default(),
        lost_hosts: Vec::new(),
    }
}

fn found(it: &ClusterSnapshot) -> Vec<String> {
    let all = findings(it, it.state.rights(Principal::Root));
    all.into_iter().map(|it| if it.cause.is_empty() { it.id } else { format!("{} by {}", it.id, it.cause) }).collect()
}

#[test]
fn the_host_that_all_lossy_paths_share_is_their_cause() {
    let w3 = with_paths(Code::PathLossy, &[]).state.find_node("w3").unwrap().id.0;
    let it = with_paths(Code::PathLossy, &[(1, w3), (2, w3), (w3, 1), (w3, 2)]);
    assert_eq!(found(&it), ["PathLossy m1 by PathLossy w3", "PathLossy w2 by PathLossy w3", "PathLossy w3"]);
    let it = with_paths(Code::PathLossy, &[(1, 2), (2, 1)]);
    assert_eq!(found(&it), ["PathLossy m1", "PathLossy w2 by PathLossy m1"]);
    assert_eq!(
        findings(&it, it.state.rights(Principal::Root))[0].message,
        "overlay packets are lost: 5 % of those to w2"
    );
}

/// All 64 sets of faulty paths between three hosts.
#[test]
fn every_cause_is_listed_and_has_no_cause_itself() {
    let w3 = with_paths(Code::PathLossy, &[]).state.find_node("w3").unwrap().id.0;
    let pairs = [(1, 2), (1, w3), (2, 1), (2, w3), (w3, 1), (w3, 2)];
    for set in 0..64 {
        let paths = Vec::from_iter((0..6).filter(|n| set >> n & 1 == 1).map(|n| pairs[n]));
        let it = with_paths(Code::PathLossy, &paths);
        let all = findings(&it, it.state.rights(Principal::Root));
        for effect in all.iter().filter(|it| !it.cause.is_empty()) {
            assert!(all.iter().any(|it| it.id == effect.cause && it.cause.is_empty()), "{paths:?}: {all:?}");
        }
    }
}

#[test]
fn no_chain_of_rules_leads_back_to_its_start() {
    let effects =
        |of: Code| RULES.iter().filter(move |(cause, ..)| *cause == of).flat_map(|(.., all)| all.iter().copied());
    let mut reached = Vec::from_iter(RULES.iter().map(|(cause, ..)| *cause));
    for _ in RULES {
        reached = reached.into_iter().flat_map(effects).collect();
    }
    assert_eq!(reached, []);
}

#[test]
fn a_silent_host_has_the_cause_that_its_answer_tells() {
    for (answer, cause) in [
        (Answer::Nothing, None),
        (Answer::Refusal, Some("DaemonStopped w2")),
        (Answer::NoHandshake, Some("DaemonStopped w2")),
        (Answer::OnlyElsewhere, Some("ControlPortBlocked w2")),
        (Answer::Handshake, Some("ControlPortBlocked w2")),
    ] {
        let it = with_paths(Code::PathLossy, &[]);
        let mut state = (*it.state).clone();
        apply(&mut state, Command::SetLiveness { nodes: vec![(NodeId(2), Liveness::Down)] });
        let it = ClusterSnapshot { state: state.into(), silent: [(NodeId(2), answer)].into(), ..it };
        let expected =
            cause.map_or(vec!["HostDown w2".to_owned()], |it| vec![it.to_owned(), format!("HostDown w2 by {it}")]);
        assert_eq!(found(&it), expected);
    }
}

#[test]
fn a_lost_quorum_stands_first_and_no_command_needs_one() {
    let mut it = with_paths(Code::PathLossy, &[]);
    let mut state = (*it.state).clone();
    apply(&mut state, Command::SetLiveness { nodes: vec![(NodeId(2), Liveness::Down)] });
    (it.state, it.has_quorum) = (state.into(), false);
    let all = findings(&it, it.state.rights(Principal::Root));
    let commands = Vec::from_iter(all.iter().map(|it| (it.code.as_str(), it.command.as_str())));
    assert_eq!(commands, [("NoQuorum", "shoal status"), ("HostDown", "")]);
}
