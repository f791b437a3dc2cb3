//! A macvlan link gets an address only after its LAN was asked for it.

use nix::errno::Errno;
use rtnetlink::packet_route::link::LinkFlags;
use shoal_common::{LinkName, MacAddr};
use shoal_plan::{Ns, Op};
use std::{collections::BTreeMap, net::IpAddr};

use super::{Run, refusal::Cause};
use crate::{
    netlink::route,
    probe::{self, Probe},
};

pub(super) fn is_on_lan(op: &Op) -> bool {
    matches!(op, Op::AddLanAddress { .. })
}

impl Run<'_> {
    /// Probes all consecutive addresses of LANs together. Fails the ops of those that another machine has, or that cannot be
    /// asked for.
    pub(super) fn probe(&mut self, first: usize) {
        self.settle();
        let (host, mut probes) = (self.kernel.namespace(Ns::Host).ok().flatten(), Vec::new());
        for (at, op) in self.ops.iter().enumerate().skip(first).take_while(|(_, op)| is_on_lan(op)) {
            let Op::AddLanAddress { link, parent, address, .. } = op else { continue };
            if let Some(cause) = self.obstacle(op, link, parent, address.addr()) {
                self.fail(at, cause);
                continue;
            }
            // The container's link does not hear a machine with its own MAC address, which follows from the IP address
            // under Docker too. The parent does not hear the other macvlans of its host.
            let ends = [(self.namespace(op).ok().flatten(), link), (host.clone(), parent)];
            for opened in ends.into_iter().filter_map(|(ns, link)| Some(Probe::open(&*ns?, link, *address))) {
                let opened = opened.inspect_err(|error| tracing::debug!(%error, %address, "cannot probe the LAN"));
                probes.extend(opened.ok().map(|probe| (at, probe)));
            }
        }
        let (places, probes): (Vec<usize>, Vec<Probe>) = probes.into_iter().unzip();
        let held = places.into_iter().zip(probe::run(probes)).filter_map(|(at, answer)| Some((at, answer?)));
        for (at, (ip, mac)) in BTreeMap::from_iter(held) {
            self.fail(at, Cause::Answered { ip, mac });
        }
    }

    /// Why the link cannot have the address, as far as this host knows without a probe.
    fn obstacle(&mut self, op: &Op, link: &LinkName, parent: &LinkName, ip: IpAddr) -> Option<Cause> {
        if let Some(mac) = probe::own_holder(self.kernel.host(), ip) {
            return Some(Cause::Answered { ip, mac });
        }
        if let Some(mac) = self.taken_mac(op, link, parent) {
            // Docker derives MAC addresses as Shoal does, so its container has the IP address too.
            let is_derived = matches!(ip, IpAddr::V4(ip) if MacAddr::of_v4(ip) == mac);
            return Some(if is_derived { Cause::Answered { ip, mac } } else { Cause::Premature });
        }
        let has_carrier = self.host_link(parent)?.header.flags.contains(LinkFlags::LowerUp | LinkFlags::Running);
        (!has_carrier).then(|| Cause::NoCarrier(parent.clone()))
    }

    /// The link's MAC address, if the link did not come up because its parent or another macvlan link there has it too.
    fn taken_mac(&mut self, op: &Op, link: &LinkName, parent: &LinkName) -> Option<MacAddr> {
        let up = Op::SetUp { ns: op.ns(), link: link.clone(), up: true };
        let at = self.failed.keys().copied().find(|at| self.ops[*at] == up)?;
        let namespace = self.namespace(op).ok()??;
        let index = route::index(&mut namespace.route(), link.as_str()).ok()?;
        let mac = route::mac(&route::link(&mut namespace.route(), index).ok()??)?;
        let cause = self.failed.get_mut(&at)?;
        if matches!(cause, Cause::Refused(refusal) if refusal.errno == Errno::EADDRINUSE) {
            *cause = Cause::MacTaken { mac, parent: parent.clone() };
        }
        matches!(cause, Cause::MacTaken { .. }).then_some(mac)
    }
}
