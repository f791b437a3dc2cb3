use std::{collections::BTreeMap, time::Duration};

use proptest::{prop_assert, prop_assert_eq, proptest};
use shoal_common::{
    NodeId, Timestamp,
    node::{
        self,
        Liveness::{Down, Ready, Unknown},
    },
};
use shoal_control::{
    Liveness,
    liveness::{DEAF, FIRST_CONTACT, TIMEOUT, slowness},
};
use shoal_state::{Command, Node, State};

use crate::lab::Lab;

/// Asks for verdicts every half second until `until`, like the leader. Only `nodes` send heartbeats.
fn run(liveness: &mut Liveness, lab: &mut Lab, from: Timestamp, until: Timestamp, nodes: &[u64]) -> Timestamp {
    let mut now = from;
    while now < until {
        for &node in nodes {
            liveness.heard(NodeId(node), None, now);
        }
        let verdicts = liveness.verdicts(&lab.state, now);
        for (node, verdict) in verdicts {
            lab.liveness(node.0, verdict);
        }
        now = now + Duration::from_millis(500);
    }
    now
}

fn of(lab: &Lab, node: u64) -> shoal_common::node::Liveness {
    lab.state.nodes.get(&NodeId(node)).unwrap().liveness
}

#[test]
fn silence_does_not_count_while_a_manager_is_behind_for_at_most_a_minute() {
    for (behind_for, down_at) in [(0, 5), (3, 8), (20, 25), (100, 65)] {
        let (mut lab, second) = (Lab::new(3), |n: u64| Timestamp(n * 1000));
        let mut liveness = Liveness::new(second(0), TIMEOUT);
        for n in 0..=down_at {
            assert_eq!(of(&lab, 3), Ready, "{behind_for}: {n}");
            for now in [second(n), Timestamp(second(n).0 + 500)] {
                if now <= second(behind_for) {
                    liveness.behind(now);
                }
                run(&mut liveness, &mut lab, now, now + Duration::from_millis(500), &[1, 2]);
            }
        }
        assert_eq!(of(&lab, 3), Down, "{behind_for}");
    }
    assert_eq!(DEAF + TIMEOUT, Duration::from_secs(65));
}

#[test]
fn a_manager_that_is_behind_again_and_again_only_slows_a_failover_down() {
    let (mut lab, mut now) = (Lab::new(3), Timestamp(0));
    let mut liveness = Liveness::new(now, TIMEOUT);
    while of(&lab, 3) == Ready {
        if now.0 % 4_000 >= 2_500 {
            liveness.behind(now);
        }
        now = run(&mut liveness, &mut lab, now, now + Duration::from_millis(500), &[1, 2]);
    }
    assert!((14_000..=17_000).contains(&now.0), "{now:?}");
}

#[test]
fn a_new_leader_gives_every_node_a_whole_timeout() {
    let mut lab = Lab::new(3);
    let begin = Timestamp(7_000);
    let mut liveness = Liveness::new(begin, TIMEOUT);
    let now = run(&mut liveness, &mut lab, begin, begin + TIMEOUT, &[1, 2]);
    assert_eq!([of(&lab, 1), of(&lab, 2), of(&lab, 3)], [Ready, Ready, Ready]);
    assert_eq!(liveness.verdicts(&lab.state, now), [(NodeId(3), Down)]);
}

#[test]
fn hosts_have_time_to_leave_a_leader_that_is_cut_off() {
    let (mut lab, second) = (Lab::new(5), |n: u64| Timestamp(n * 1000));
    let mut liveness = Liveness::new(second(0), TIMEOUT);
    liveness.follow_leader(NodeId(4));
    for (from, until, verdicts) in [(0, 6, [Down, Ready]), (6, 9, [Down, Ready]), (9, 10, [Down, Down])] {
        run(&mut liveness, &mut lab, second(from), second(until), &[1, 2, 3]);
        assert_eq!([of(&lab, 4), of(&lab, 5)], verdicts);
    }
}

#[test]
fn after_an_outage_hosts_have_time_to_try_the_managers_that_may_be_dead() {
    let (mut lab, second) = (Lab::new(7), |n: u64| Timestamp(n * 1000));
    for node in (2..=5).map(NodeId) {
        let (role, labels_add, labels_remove) = (Some(node::Role::Manager), Default::default(), Vec::new());
        lab.propose(Command::UpdateNode { node, availability: None, role, labels_add, labels_remove }).unwrap();
    }
    let mut liveness = Liveness::new(second(0), TIMEOUT);
    liveness.follow_outage();
    for (from, until, verdict) in [(0, 11, Ready), (11, 12, Down)] {
        run(&mut liveness, &mut lab, second(from), second(until), &[1, 2, 3, 6]);
        assert_eq!(of(&lab, 7), verdict);
    }
}

#[test]
fn a_node_that_speaks_is_ready_at_once_and_one_that_never_does_goes_down() {
    let mut lab = Lab::new(1);
    let begin = Timestamp(0);
    let mut liveness = Liveness::new(begin, TIMEOUT);
    let now = run(&mut liveness, &mut lab, begin, begin + TIMEOUT * 3, &[1]);
    let (a, b) = (lab.add_node(2), lab.add_node(3));
    assert_eq!(liveness.verdicts(&lab.state, now), [], "a node that has just joined has its time too");
    liveness.heard(a, None, now);
    assert_eq!(liveness.verdicts(&lab.state, now), [(a, Ready)]);
    let now = run(&mut liveness, &mut lab, now, now + (FIRST_CONTACT - TIMEOUT), &[1, a.0]);
    assert_eq!([of(&lab, a.0), of(&lab, b.0)], [Ready, Unknown], "it may still be looking for this leader");
    let now = run(&mut liveness, &mut lab, now, now + TIMEOUT * 2, &[1, a.0]);
    assert_eq!([of(&lab, a.0), of(&lab, b.0)], [Ready, Down]);
    liveness.heard(b, None, now);
    assert_eq!(liveness.verdicts(&lab.state, now), [(b, Ready)]);
}

#[test]
fn a_host_that_left_gets_no_more_verdicts() {
    let mut lab = Lab::new(2);
    let mut liveness = Liveness::new(Timestamp(0), TIMEOUT);
    lab.propose(Command::LeaveCluster { node: NodeId(2) }).unwrap();
    liveness.heard(NodeId(2), None, Timestamp(1));
    assert_eq!(liveness.verdicts(&lab.state, Timestamp(1)), [], "its last heartbeat came late");
}

#[test]
fn a_leader_that_was_paused_calls_no_node_down() {
    let mut lab = Lab::new(3);
    let mut liveness = Liveness::new(Timestamp(0), TIMEOUT);
    let now = run(&mut liveness, &mut lab, Timestamp(0), Timestamp(60_000), &[1, 2]);
    assert_eq!(of(&lab, 3), Down);
    let woke = now + Duration::from_secs(60);
    assert_eq!(liveness.verdicts(&lab.state, woke), [], "neither down nor, for those that were down, ready");
    let now = run(&mut liveness, &mut lab, woke, woke + TIMEOUT * 2, &[1]);
    assert_eq!([of(&lab, 1), of(&lab, 2), of(&lab, 3)], [Ready, Down, Down]);
    assert!(liveness.wake_at(now) > now && liveness.wake_at(now) <= now + TIMEOUT / 2);
}

#[test]
fn asking_at_the_wake_up_times_finds_the_silent_node_in_time() {
    let mut lab = Lab::new(1);
    let mut liveness = Liveness::new(Timestamp(0), TIMEOUT);
    let mut now = Timestamp(0);
    while of(&lab, 1) != Down {
        assert!(now <= Timestamp(0) + TIMEOUT, "{now:?}");
        let verdicts = liveness.verdicts(&lab.state, now);
        for (node, verdict) in verdicts {
            lab.liveness(node.0, verdict);
        }
        now = liveness.wake_at(now);
    }
}

#[test]
fn nodes_of_a_large_cluster_have_more_time() {
    for (nodes, factor) in [(0, 1), (1_000, 1), (1_001, 2), (4_000, 2), (4_001, 3), (10_000, 5)] {
        assert_eq!(slowness(nodes), factor);
    }
    let mut lab = Lab::new(1_001);
    let mut liveness = Liveness::new(Timestamp(0), TIMEOUT);
    let all_but_one: Vec<u64> = (1..=1_000).collect();
    let now = run(&mut liveness, &mut lab, Timestamp(0), Timestamp(0) + TIMEOUT * 2, &all_but_one);
    assert_eq!(of(&lab, 1_001), Ready);
    run(&mut liveness, &mut lab, now, now + Duration::from_secs(1), &all_but_one);
    assert_eq!(of(&lab, 1_001), Down);
}

#[test]
fn the_hosts_of_a_lost_manager_have_time_to_find_another() {
    for (is_lost, down_at) in [(false, [5, 5]), (true, [5, 8])] {
        let (mut lab, second) = (Lab::new(6), |n: u64| Timestamp(n * 1000));
        let mut liveness = Liveness::new(second(0), TIMEOUT);
        [2, 3].into_iter().for_each(|node| liveness.heard(NodeId(node), Some(NodeId(2)), second(0)));
        for n in 0..10 {
            if n == 0 || !is_lost {
                liveness.relayed(NodeId(2), second(n));
            }
            run(&mut liveness, &mut lab, second(n), second(n + 1), &[1, 4, 5, 6]);
            assert_eq!([2, 3].map(|node| of(&lab, node) == Down), down_at.map(|at| n >= at), "{is_lost}: {n}");
        }
    }
}

/// The same rule without the optimisation: it checks every node each time.
#[derive(Default)]
struct Plain {
    contacts: BTreeMap<NodeId, (Timestamp, bool)>,
    attentive_at: Timestamp,
    /// The contacts whose timeouts have ended.
    expired: BTreeMap<NodeId, (Timestamp, bool)>,
}

impl Plain {
    fn attend(&mut self, now: Timestamp) {
        if now.since(self.attentive_at) >= TIMEOUT {
            self.contacts.values_mut().for_each(|contact| *contact = (now, false));
        }
        self.attentive_at = now;
    }

    fn verdicts(&mut self, state: &State, now: Timestamp) -> Vec<(NodeId, node::Liveness)> {
        self.attend(now);
        self.contacts.retain(|id, _| state.nodes.contains_key(id));
        state.nodes.keys().for_each(|id| _ = self.contacts.entry(*id).or_insert((now, false)));
        let running = || self.contacts.iter().filter(|(id, contact)| self.expired.get(id) != Some(contact));
        let is_ready = |id: &NodeId| state.nodes[id].liveness == Ready;
        let silent = running().filter(|(id, (at, _))| is_ready(id) && now.since(*at) >= TIMEOUT / 2);
        let silent: Vec<(NodeId, Timestamp)> = silent.map(|(id, (at, _))| (*id, *at)).collect();
        if running().any(|(_, (at, _))| now.since(*at) >= TIMEOUT)
            && silent.len() * 2 > state.nodes.keys().filter(|id| is_ready(id)).count()
        {
            let last = silent.iter().map(|(_, at)| *at).max().unwrap();
            silent.iter().for_each(|(id, _)| self.contacts.get_mut(id).unwrap().0 = last);
        }
        self.expired = self.contacts.clone().into_iter().filter(|(_, (at, _))| now.since(*at) >= TIMEOUT).collect();
        let mut verdict = |node: &Node| {
            let (at, heard) = self.contacts[&node.id];
            let silent = now.since(at) >= TIMEOUT;
            let verdict = if silent {
                Down
            } else if heard {
                Ready
            } else {
                node.liveness
            };
            (verdict != node.liveness).then_some((node.id, verdict))
        };
        state.nodes.values().filter(|node| !node.left).filter_map(&mut verdict).collect()
    }
}

proptest! {
    #[test]
    fn verdicts_are_those_of_the_simple_rule(
        steps in proptest::collection::vec((1u64..7, 0u64..4_000, 0u8..6), 1..80)
    ) {
        let mut lab = Lab::new(4);
        let (mut liveness, mut plain) = (Liveness::new(Timestamp(0), TIMEOUT), Plain::default());
        let mut now = Timestamp(0);
        for (node, pause, what) in steps {
            now = now + Duration::from_millis(pause);
            match what {
                0 | 1 => {
                    liveness.heard(NodeId(node), None, now);
                    plain.attend(now);
                    plain.contacts.insert(NodeId(node), (now, true));
                }
                2 => drop(lab.state.nodes.remove(&NodeId(node))),
                3 => now = now + TIMEOUT / 2,
                _ => {}
            }
            let verdicts = liveness.verdicts(&lab.state, now);
            prop_assert_eq!(&verdicts, &plain.verdicts(&lab.state, now));
            let after = liveness.wake_at(now);
            prop_assert!(after > now && after <= now + TIMEOUT / 2);
            // Sometimes the proposal is lost.
            if what != 5 {
                for (id, verdict) in verdicts {
                    lab.liveness(id.0, verdict);
                }
            }
        }
    }
}
