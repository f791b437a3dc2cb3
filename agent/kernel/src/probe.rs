//! Asks a LAN whether another machine has an address, by ARP (RFC 5227) or neighbour discovery (RFC 4862).
//!
//! The standards wait for seconds. Machines answer within milliseconds, and a container's start waits, so this is shorter.

use ipnet::IpNet;
use shoal_common::{LinkName, MacAddr};
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    thread,
    time::Duration,
};

use crate::{frame, link_socket::LinkSocket, namespace::Namespace, netlink::route};

const TICK: Duration = Duration::from_millis(10);
/// After this many ticks without an answer, the address is free.
const TICKS: u32 = 20;
/// A probe is repeated after this many ticks, because a frame may be lost.
const REPEAT_TICKS: u32 = 7;
/// How many ticks the machine that has answered gets to answer for other addresses too.
const CONTROL_TICKS: u32 = 5;
/// How many frames of a busy LAN one tick reads.
const FRAMES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Probe {
    socket: LinkSocket,
    address: IpNet,
    /// The answers for the address and for its controls.
    answers: BTreeSet<(IpAddr, MacAddr)>,
    /// The tick of the first answer for the address.
    answered_at: Option<u32>,
}

impl Probe {
    pub(crate) fn open(namespace: &Namespace, link: &LinkName, address: IpNet) -> io::Result<Self> {
        let socket = LinkSocket::open(namespace, link, Some(frame::ether_type(address.addr())))?;
        Ok(Self { socket, address, answers: BTreeSet::new(), answered_at: None })
    }

    fn is_over(&self, tick: u32) -> bool {
        tick >= self.answered_at.map_or(TICKS, |at| at + CONTROL_TICKS)
    }

    fn step(&mut self, tick: u32) {
        let (ip, controls) = (self.address.addr(), controls(self.address));
        let frames = self.socket.frames().take(FRAMES_MAX).filter(|it| !frame::answers_another_question(it));
        let announced = frames.filter_map(|it| frame::announced(&it));
        self.answers.extend(announced.filter(|(of, _)| *of == ip || controls.contains(of)));
        let is_answered = self.answers.iter().any(|(of, _)| *of == ip);
        let asked = match self.answered_at {
            None if is_answered => {
                self.answered_at = Some(tick);
                controls
            }
            None if tick.is_multiple_of(REPEAT_TICKS) => vec![ip],
            None | Some(_) => Vec::new(),
        };
        asked.into_iter().for_each(|ip| self.socket.send(&frame::probe(self.socket.mac, ip)));
    }
}

/// Runs the probes together. Returns for each the address and the machine that has it, if one has.
pub(crate) fn run(mut probes: Vec<Probe>) -> Vec<Option<(IpAddr, MacAddr)>> {
    for tick in 0.. {
        probes.iter_mut().for_each(|probe| probe.step(tick));
        if probes.iter().all(|probe| probe.is_over(tick)) {
            break;
        }
        thread::sleep(TICK);
    }
    probes.iter().map(|it| Some((it.address.addr(), holder(it.address, &it.answers)?))).collect()
}

/// The MAC address of the host's own link with this address. A macvlan cannot ask its own host.
pub(crate) fn own_holder(host: &Namespace, ip: IpAddr) -> Option<MacAddr> {
    let all = route::addresses(&mut host.route()).ok()?;
    let index = all.iter().find(|it| route::own_address(it) == Some(ip))?.header.index;
    route::mac(&route::link(&mut host.route(), index).ok()??)
}

/// A router with proxy ARP answers for every address, and has none of them.
fn holder(address: IpNet, answers: &BTreeSet<(IpAddr, MacAddr)>) -> Option<MacAddr> {
    let controls = controls(address);
    let is_proxy = |mac: &MacAddr| controls.len() > 1 && controls.iter().all(|ip| answers.contains(&(*ip, *mac)));
    answers.iter().filter(|(ip, _)| *ip == address.addr()).map(|(_, mac)| *mac).find(|mac| !is_proxy(mac))
}

/// The addresses at the same place in the other eighths of the subnet. A server may have a block of addresses, but hardly
/// one that spans its LAN.
fn controls(address: IpNet) -> Vec<IpAddr> {
    let host_bits = address.max_prefix_len() - address.prefix_len();
    let part_bits = host_bits.min(3);
    let shift = host_bits - part_bits;
    let flipped = |part: u8| match address.addr() {
        IpAddr::V4(ip) => IpAddr::from(Ipv4Addr::from_bits(ip.to_bits() ^ (u32::from(part) << shift))),
        IpAddr::V6(ip) => IpAddr::from(Ipv6Addr::from_bits(ip.to_bits() ^ (u128::from(part) << shift))),
    };
    (1..1 << part_bits).map(flipped).filter(|ip| ![address.network(), address.broadcast()].contains(ip)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_that_answers_for_every_address_holds_none() {
        let (router, printer) = (MacAddr([2, 0, 0, 0, 0, 1]), MacAddr([2, 0, 0, 0, 0, 2]));
        for address in ["192.0.2.64/24", "192.0.2.2/29", "2001:db8::2/64"].map(|it| it.parse::<IpNet>().unwrap()) {
            let mut answers = BTreeSet::from([(address.addr(), router)]);
            for control in controls(address) {
                assert!(address.contains(&control) && holder(address, &answers) == Some(router));
                answers.insert((control, router));
            }
            assert_eq!(holder(address, &answers), None);
            answers.insert((address.addr(), printer));
            assert_eq!(holder(address, &answers), Some(printer));
        }
    }

    #[test]
    fn a_machine_with_several_addresses_holds_them() {
        let server = MacAddr([2, 0, 0, 0, 0, 1]);
        for (prefix, own) in [(28, Vec::from_iter(2..=10)), (29, vec![2, 4, 6]), (24, vec![2, 66, 130]), (32, vec![2])]
        {
            let answers = own.into_iter().map(|last: u8| (IpAddr::from([192, 0, 2, last]), server)).collect();
            assert_eq!(holder(format!("192.0.2.2/{prefix}").parse().unwrap(), &answers), Some(server), "/{prefix}");
        }
    }
}
