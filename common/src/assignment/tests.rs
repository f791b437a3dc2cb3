use super::*;

fn at(generation: u64, networks: &[(u64, u32)]) -> Assignment {
    let net = |vni: u32| NetworkAssignment {
        name: "n".parse().expect("a name"),
        kind: NetworkKind::Overlay { vni: vni.try_into().expect("a vni"), encrypted: false },
        subnets: vec![],
        internal: false,
        mtu: None,
        underlay: None,
        policy: Default::default(),
        ipv6_is_outgoing: false,
        hosts: Default::default(),
        named_by: None,
        is_growing: false,
    };
    Assignment {
        generation: Generation(generation),
        networks: networks.iter().map(|(k, v)| (NetworkId(*k), net(*v))).collect(),
        ..Assignment::default()
    }
}

fn node() -> NodeAssignment {
    NodeAssignment {
        proxy: Default::default(),
        claimed: Default::default(),
        snapshots: Default::default(),
        id: NodeId(1),
        role: Role::Worker,
        data_path_port: 4789,
        managers: BTreeMap::new(),
        tunnel: Default::default(),
        key_turn: None,
        trust: Default::default(),
        reports_mounts: false,
        out_of_reach: Default::default(),
        barriers: Default::default(),
        cut_off: Default::default(),
        keeps_logs: Default::default(),
        copies: Default::default(),
        timeline: None,
        given_up: Default::default(),
        views: Views::default(),
        hostname: String::new(),
        labels: Labels::new(),
        floating: Default::default(),
        mesh: None,
    }
}

#[test]
fn a_delta_turns_the_old_into_the_new() {
    let (old, new) = (at(3, &[(1, 10), (2, 20)]), at(7, &[(2, 21), (3, 30)]));
    let delta = AssignmentDelta::between(&old, &new);
    assert_eq!(delta.networks.remove, [NetworkId(1)]);
    let mut got = old;
    assert_eq!(got.fold(delta), Ok(()));
    assert_eq!(got, new);
}

#[test]
fn a_host_never_moves_backwards_nor_over_a_gap() {
    let mut have = at(5, &[]);
    assert!(matches!(have.replace(at(4, &[])), Err(Refused::Older { .. })));
    // A host that has lost its stored assignment only knows the generation, and accepts what it gets.
    assert_eq!(have.clone().replace(at(5, &[(1, 10)])), Ok(()));
    have.node = Some(node());
    assert!(matches!(have.replace(at(5, &[(1, 10)])), Err(Refused::Other { .. })));
    assert_eq!(have.replace(have.clone()), Ok(()));
    let gap = AssignmentDelta::between(&at(6, &[]), &at(8, &[]));
    assert!(matches!(have.fold(gap), Err(Refused::Gap { .. })));
    let old = AssignmentDelta::between(&at(2, &[]), &at(4, &[]));
    assert!(matches!(have.fold(old), Err(Refused::Older { .. })));
    assert_eq!(have, Assignment { node: Some(node()), ..at(5, &[]) });
}
