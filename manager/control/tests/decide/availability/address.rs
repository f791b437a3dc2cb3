//! The floating address of the model. Hosts take it by the duties in their own last assignments.

use std::net::{IpAddr, Ipv4Addr};

use shoal_common::{NodeId, floating::FloatingSpec};
use shoal_state::Command;

use super::{World, host::Host};

pub(super) const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 50));

/// The position of the host among those that its last assignment names for the address, and whether it has to take over.
fn duty(host: &Host) -> Option<(usize, bool)> {
    let floating = host.seen.floating.get(&ADDRESS).filter(|_| host.has_power)?;
    let position = floating.hosts.iter().position(|node| Some(*node) == host.node)?;
    Some((position, position == 0 && floating.takeover.is_due))
}

impl World {
    pub(super) fn create_address(&mut self) {
        (1..=self.hosts.len() as u64).for_each(|node| self.plug_in(NodeId(node)));
        self.lab.propose(Command::CreateAddress { address: ADDRESS, spec: FloatingSpec::default() }).unwrap();
    }

    pub(super) fn plug_in(&mut self, node: NodeId) {
        self.lab.describe(node.0, |it| it.underlay = vec!["198.51.100.0/24".parse().unwrap()]);
    }

    /// One second of the election on the link.
    pub(super) fn elect_holder(&mut self) {
        let duties = Vec::from_iter(self.hosts.iter().map(duty));
        let begins = |at: &usize| duties[*at].is_some_and(|it| it.1) && !self.hosts[*at].has_taken_over;
        let kept = (0..duties.len()).find(|at| self.hosts[*at].has_address && duties[*at].is_some());
        let first = (0..duties.len()).filter(|at| duties[*at].is_some()).min_by_key(|at| duties[*at]);
        let holder = (0..duties.len()).find(begins).or(kept).or(first);
        for (at, host) in self.hosts.iter_mut().enumerate() {
            (host.has_address, host.has_taken_over) = (Some(at) == holder, duties[at].is_some_and(|it| it.1));
        }
    }
}
