//! Encrypted overlays in a cluster that has no transport yet.

use shoal_common::{
    Level, NodeId,
    assignment::NetworkKind,
    network::{BridgeOptions, Driver, NetworkSpec},
    node::{Liveness, NodeDescription},
    tunnel::{PublicKey, Turn},
};
use shoal_state::{Command, Encryption, Reply, State, assignment};

use crate::world::{World, description, init_at, network, run};

fn sealed(name: &str) -> NetworkSpec {
    NetworkSpec { encrypted: Some(true), attachable: true, ..network(name, &[]) }
}

fn describe(node: u64, turns: &[u64]) -> Command {
    let key = |turn: &u64| (Turn(*turn), PublicKey([node as u8 * 16 + *turn as u8; 32]));
    let keys = turns.iter().map(key).collect();
    Command::DescribeNode { node: NodeId(node), description: NodeDescription { keys, ..description("h") } }
}

fn turn(state: &State) -> Turn {
    state.cluster.as_ref().unwrap().keys.turn
}

#[test]
fn a_host_learns_the_keys_of_others_only_on_an_encrypted_network() {
    let mut w = World::at(Level(8));
    assert_eq!(turn(&w.state), Turn(0));
    let Ok(Reply::Network(id)) = w.apply(Command::CreateNetwork { spec: sealed("blue") }) else { panic!() };
    assert_eq!(turn(&w.state), Turn(1), "the first encrypted network begins the first turn");
    for node in 1..=3 {
        w.apply(describe(node, &[1])).unwrap();
    }
    w.apply(Command::SetLiveness { nodes: (1..=3).map(|n| (NodeId(n), Liveness::Ready)).collect() }).unwrap();
    let spec = Box::new(run("c1", vec![shoal_common::container::Attachment::to(id)]));
    w.apply(Command::CreateContainer { node: NodeId(2), spec }).unwrap();
    let of = |state: &State, node| assignment(state, NodeId(node)).unwrap();
    assert_eq!((of(&w.state, 2).tunnels.len(), of(&w.state, 3).tunnels.len()), (3, 0));
    assert!(matches!(of(&w.state, 2).networks[&id].kind, NetworkKind::Overlay { encrypted: true, .. }));
    let told = |state: &State| of(state, 3).node.unwrap().key_turn;
    assert_eq!(told(&w.state), Some(Turn(1)), "every host has keys before it needs them");
    for (next, now) in [(3, 1), (2, 2), (2, 2)] {
        w.apply(Command::TurnKeys { turn: Turn(next) }).unwrap();
        assert_eq!(turn(&w.state), Turn(now), "a turn that is not the next one is skipped");
    }
    assert_eq!(told(&w.state), Some(Turn(2)));
    w.apply(Command::RemoveContainer {
        container: w.state.containers.keys().next().copied().unwrap(),
        force: true,
        volumes: false,
    })
    .unwrap();
}

#[test]
fn the_cluster_may_encrypt_every_overlay_that_does_not_say_otherwise() {
    let Command::InitCluster { mut cluster, node } = init_at(Level(8)) else { unreachable!() };
    cluster.encryption = Encryption { by_default: true, ..Encryption::default() };
    let mut w = World::default();
    w.apply(Command::InitCluster { cluster, node }).unwrap();
    let bridge = Driver::Bridge(BridgeOptions::on(NodeId(1)));
    for (name, driver, asked, is_encrypted) in [
        ("a", Driver::Overlay, None, true),
        ("b", Driver::Overlay, Some(false), false),
        ("c", Driver::Overlay, Some(true), true),
        ("d", bridge.clone(), None, false),
    ] {
        let spec = NetworkSpec { driver, encrypted: asked, ..network(name, &[]) };
        let Ok(Reply::Network(id)) = w.apply(Command::CreateNetwork { spec }) else { panic!("{name}") };
        assert_eq!(w.state.networks[&id].spec.asks_for_encryption(), is_encrypted, "{name}");
    }
    let spec = NetworkSpec { driver: bridge, ..sealed("e") };
    let refused = w.apply(Command::CreateNetwork { spec }).unwrap_err().to_string();
    assert!(refused.contains("only overlay networks"), "{refused}");
}
