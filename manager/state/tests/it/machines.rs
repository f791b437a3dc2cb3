//! Nodes that get the address of another.

use shoal_common::{
    NodeId,
    machine::Machine,
    node::{NodeDescription, Role},
};
use shoal_state::{Command, MachineChange, Reply};
use std::net::SocketAddr;

use crate::world::{World, description, init};

#[derive(Debug, Clone, Copy)]
enum Step {
    /// A host joins at this address.
    Join(u8),
    /// The host that was the nth to join reports this address.
    Move(usize, u8),
    /// An admin chooses a machine at this address for that host.
    Choose(usize, u8),
}

fn address(last: u8) -> SocketAddr {
    ([192, 168, 7, last], 2377).into()
}

fn at(last: u8) -> NodeDescription {
    NodeDescription { control_addr: address(last), vtep: address(last).ip(), ..description("w") }
}

/// The pairs of a host and the one that it may replace, by the order of their joins.
fn replacements(steps: &[Step]) -> Vec<(usize, usize)> {
    let (mut w, mut ids) = (World::default(), Vec::<NodeId>::new());
    w.apply(init()).unwrap();
    for step in steps {
        let command = match *step {
            Step::Join(last) => {
                let public_key_sha256 = format!("key {}", ids.len());
                Command::RegisterNode { role: Role::Worker, description: at(last), public_key_sha256 }
            }
            Step::Move(nth, last) => Command::DescribeNode { node: ids[nth], description: at(last) },
            Step::Choose(nth, last) => {
                let answered = Some(Machine { boot: 1, address: address(last) });
                let change = MachineChange::Choose { address: address(last).ip(), answered };
                Command::ChangeMachine { node: ids[nth], change }
            }
        };
        if let Reply::Node(id) = w.apply(command).unwrap() {
            ids.push(id);
        }
    }
    let (count, node) = (ids.len(), |nth: usize| &w.state.nodes[&ids[nth]]);
    let pairs = (0..count).flat_map(|new| (0..count).map(move |old| (new, old)));
    pairs.filter(|(new, old)| node(*new).has_joined_in_place_of(node(*old))).collect()
}

#[test]
fn only_a_join_replaces_a_node() {
    use Step::{Choose, Join, Move};
    for (steps, expected) in [
        (&[Join(2), Join(2)][..], &[(1, 0)][..]),
        (&[Join(2), Join(3)], &[]),
        // A description that keeps the address is no move.
        (&[Join(2), Join(2), Move(1, 2), Move(0, 2)], &[(1, 0)]),
        // A server is reinstalled after it has moved.
        (&[Join(2), Move(0, 3), Join(3)], &[(1, 0)]),
        // Two hosts swap their addresses, and one of them has not reported that yet.
        (&[Join(2), Join(3), Move(0, 3)], &[]),
        (&[Join(2), Join(3), Move(1, 2)], &[]),
        (&[Join(2), Join(3), Choose(1, 2)], &[]),
    ] {
        assert_eq!(replacements(steps), expected, "{steps:?}");
    }
}
