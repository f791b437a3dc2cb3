//! Injects the faults of a run: crashes, partitions, disk errors and changes of the members.

use shoal_common::{Level, NodeId};
use std::time::Duration;

use super::{Changing, Scenario, Step, oracle};
use crate::sim::{
    commands,
    disk::{Loss, Slowness},
    net::Weather,
};

impl Scenario {
    fn any_host(&mut self) -> Option<NodeId> {
        let hosts: Vec<NodeId> = self.cluster.hosts.keys().copied().collect();
        self.dice.pick(&hosts).copied()
    }

    fn loss(&mut self) -> Loss {
        *self.dice.pick(&[Loss::All, Loss::Some, Loss::Some, Loss::Nothing]).unwrap_or(&Loss::All)
    }

    pub(super) async fn inject_fault(&mut self) {
        let Some(node) = self.any_host() else { return };
        match self.dice.below(18) {
            0..=1 => {
                let loss = self.loss();
                self.cluster.crash(node, loss);
            }
            2 => {
                // Several hosts crash at once, sometimes all of them.
                let loss = self.loss();
                let chance = *self.dice.pick(&[40, 70, 100]).unwrap_or(&100);
                for node in self.cluster.hosts.keys().copied().collect::<Vec<_>>() {
                    if self.dice.percent(chance) {
                        self.cluster.crash(node, loss);
                    }
                }
            }
            3..=5 => {
                let operation = self.dice.below(60);
                if let Some(host) = self.cluster.hosts.get(&node) {
                    oracle::note(&format!("the power of {node} is cut in {operation} operations"));
                    host.disk.cut_at(operation);
                }
            }
            6 => {
                let nth = self.dice.below(4);
                self.cluster.counts.failed_syncs += 1;
                if let Some(host) = self.cluster.hosts.get(&node) {
                    oracle::note(&format!("a sync of {node} fails in {nth}"));
                    host.disk.fail_sync(nth);
                }
            }
            7 => {
                let stall = (self.dice.between(0, 20), Duration::from_millis(self.dice.between(10, 900)));
                if let Some(host) = self.cluster.hosts.get(&node) {
                    oracle::note(&format!("the disk of {node} stalls: {stall:?}"));
                    host.disk.slow(Slowness { usual: (Duration::from_micros(100), Duration::from_millis(8)), stall });
                }
            }
            8..=9 => self.partition(),
            10 => {
                let weather = Weather {
                    delay: (Duration::from_micros(200), Duration::from_millis(self.dice.between(2, 300))),
                    lost: self.dice.between(0, 30),
                    twice: self.dice.between(0, 20),
                };
                oracle::note(&format!("{weather:?}"));
                self.cluster.net.weather(weather);
            }
            11 => {
                oracle::note("the network is repaired");
                self.cluster.net.mend();
            }
            12..=13 if self.changes_members => self.change_members().await,
            14..=16 if self.rots => self.rot(node).await,
            _ => {}
        }
    }

    fn partition(&mut self) {
        let hosts: Vec<NodeId> = self.cluster.hosts.keys().copied().collect();
        let kind = self.dice.below(4);
        let one = self.dice.pick(&hosts).copied();
        let left: Vec<bool> = hosts.iter().map(|_| self.dice.percent(50)).collect();
        self.cluster.counts.partitions += 1;
        self.cluster.net.mend();
        oracle::note(&format!("a partition of kind {kind}, {left:?}, {one:?}"));
        for (from, from_left) in hosts.iter().zip(&left) {
            for (to, to_left) in hosts.iter().zip(&left) {
                let cut = match kind {
                    // The network splits into two halves.
                    0 => from_left != to_left,
                    // One host is isolated.
                    1 => (Some(*from) == one) != (Some(*to) == one),
                    // One host can send nothing.
                    2 => Some(*from) == one,
                    // Random connections are cut, each in one direction.
                    _ => *from_left && self.dice.percent(40),
                };
                if cut {
                    self.cluster.net.cut(*from, *to);
                }
            }
        }
    }

    /// Damages or removes synced data on a minority of the disks. With more damage, nothing can be guaranteed.
    async fn rot(&mut self, node: NodeId) {
        let rotten = self.cluster.hosts.values().filter(|h| h.rotten || h.refused).count();
        // Damage only a minority of the voters. While the members change, there are fewer voters than managers.
        let few = (rotten + 1) * 2 < self.cluster.managers().len();
        if !few || !self.changing.is_empty() || !self.is_settled() || !self.cluster.is_up(node) {
            return;
        }
        let kind = self.dice.below(3);
        // The mark of what was acknowledged may lag by 100 ms (`store/writer.rs`), so let the data get older than that.
        for other in self.cluster.hosts.keys() {
            self.cluster.net.cut(*other, node);
            self.cluster.net.cut(node, *other);
        }
        if let Some(host) = self.cluster.hosts.get(&node) {
            host.disk.calm();
        }
        self.pass(Duration::from_millis(1500)).await;
        self.cluster.net.mend();
        if !self.is_settled() || !self.cluster.is_up(node) {
            return;
        }
        self.cluster.crash(node, Loss::All);
        let Some(host) = self.cluster.hosts.get_mut(&node) else { return };
        if host.refused {
            return;
        }
        host.disk.start(Loss::All);
        host.disk.stop();
        let done = match kind {
            0 => {
                host.disk.wipe();
                true
            }
            1 => host.disk.cut_tail("log-"),
            _ => host.disk.flip(if self.dice.percent(70) { "log-" } else { "snapshot-" }),
        };
        if done {
            host.rotten = true;
            self.cluster.counts.rotten += 1;
            oracle::note(&format!("the disk of {node} rots: {kind}"));
        }
    }

    /// Removes or adds a manager.
    async fn change_members(&mut self) {
        if !self.changing.is_empty() {
            return;
        }
        let managers: Vec<NodeId> = self.cluster.managers().into_iter().collect();
        if self.registered < 9 && self.dice.percent(35) {
            self.registered += 1;
            let nth = self.registered;
            let members = self.cluster.net.members();
            let Some((_, member)) = self.dice.pick(&members).cloned() else { return };
            self.cluster.counts.memberships += 1;
            let request = u128::from(self.dice.next());
            let level = if self.dice.percent(50) { self.old } else { Level::KNOWN };
            // The state shows whether the host became a manager, even if no answer came.
            let _ = member.propose(commands::proposal(request, commands::register(nth, level))).await;
        } else if managers.len() > 2
            && let Some(node) = self.dice.pick(&managers).copied()
        {
            oracle::note(&format!("{node} is to be demoted, and promoted again"));
            self.changing.push(Changing { node, step: Step::Demoting });
        }
    }
}
