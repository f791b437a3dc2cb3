//! The failover agent's process. Each round reads the duties and the kernel, runs each [`Election`], and listens.

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
};
use shoal_common::{MacAddr, chain, floating::Duty};
use shoal_kernel::{
    floating::{Addresses, Link, Survey, packet_socket},
    frame,
};
use socket2::Socket;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    io::{self, Read as _},
    net::IpAddr,
    path::Path,
    time::Instant,
};

use super::{
    election::{Election, Facts, Op, ROUND},
    orders::{self, Duties},
};

/// The most machines that are remembered, in one round, as other users of one address.
const MAX_RESPONDERS: usize = 8;

/// Runs until the host has no floating address to hold or stand by for. It also ends if the daemon wants a failover agent of
/// another build; the addresses then stay.
pub(super) fn run(run_dir: &Path) -> io::Result<()> {
    let Some(_lock) = orders::lock(run_dir)? else { return Ok(()) };
    let mut agent = FailoverAgent { kernel: Addresses::open()?, managed: BTreeMap::new(), sockets: BTreeMap::new() };
    let mut logged = Vec::new();
    while let Some(duties) = orders::read(run_dir)? {
        let failures = agent.round(&duties);
        for failure in failures.iter().filter(|failure| !logged.contains(*failure)) {
            tracing::warn!("{failure}");
        }
        logged = failures;
        if duties.is_empty() {
            break;
        }
        agent.listen(Instant::now() + ROUND)?;
    }
    Ok(())
}

struct FailoverAgent {
    kernel: Addresses,
    managed: BTreeMap<IpAddr, ManagedAddress>,
    /// The packet sockets, by link index and EtherType.
    sockets: BTreeMap<(u32, u16), Socket>,
}

/// A floating address that this host holds or stands by for, and for which it has a suitable link.
struct ManagedAddress {
    link: Link,
    election: Election,
    /// The other machines that have used the address since the last round.
    heard: BTreeSet<MacAddr>,
    /// Whether one of them has sent the frame with which a failover agent announces it.
    is_announced: bool,
}

impl FailoverAgent {
    /// Runs one round for all addresses. A failure does not stop the rest; returns all failures.
    fn round(&mut self, duties: &Duties) -> Vec<String> {
        let Survey { held, links } = match self.survey(duties) {
            Ok(survey) => survey,
            Err(refusal) if refusal.is_torn() => return Vec::new(),
            Err(refusal) => return vec![format!("cannot read the host's addresses: {}", chain(&refusal))],
        };
        let mut failures = Vec::new();
        for &(ip, index) in held.iter().filter(|(ip, index)| links.get(ip).is_none_or(|link| link.index != *index)) {
            match self.kernel.release(ip, index) {
                Ok(()) => tracing::info!(%ip, "released a floating address"),
                Err(refusal) => failures.push(format!("cannot release {ip}: {}", chain(&refusal))),
            }
        }
        self.managed.retain(|ip, managed| links.get(ip) == Some(&managed.link));
        let used: BTreeSet<_> = links.iter().map(|(ip, link)| (link.index, frame::ether_type(*ip))).collect();
        self.sockets.retain(|key, _| used.contains(key));
        for (&ip, &duty) in duties {
            let Some(&link) = links.get(&ip) else {
                failures.push(format!("cannot take {ip}: it is in use here, or no Ethernet link in its subnet is up"));
                continue;
            };
            if let Err(error) = self.manage(ip, link, duty, held.contains(&(ip, link.index))) {
                // Restart the election: silence means nothing if the probes were not sent.
                self.managed.remove(&ip);
                self.sockets.remove(&(link.index, frame::ether_type(ip)));
                failures.push(format!("cannot keep {ip}: {}", chain(&error)));
            }
        }
        failures
    }

    fn survey(&mut self, duties: &Duties) -> Result<Survey, shoal_kernel::Refusal> {
        let survey = self.kernel.survey(duties.keys().copied())?;
        // Linux answers ARP on every link. So a second link of this host on the same switch looks like another machine.
        let is_contested =
            |(ip, _): &(IpAddr, u32)| self.managed.get(ip).is_some_and(|managed| !managed.heard.is_empty());
        if survey.held.iter().any(is_contested) {
            let own = self.kernel.macs()?;
            self.managed.values_mut().for_each(|managed| managed.heard.retain(|mac| !own.contains(mac)));
        }
        Ok(survey)
    }

    fn manage(&mut self, ip: IpAddr, link: Link, duty: Duty, has_it: bool) -> io::Result<()> {
        let ether_type = frame::ether_type(ip);
        let socket = match self.sockets.entry((link.index, ether_type)) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(none) => none.insert(packet_socket(link.index, ether_type, &frame::filter())?),
        };
        let managed = self.managed.entry(ip).or_insert(ManagedAddress {
            link,
            election: Election::default(),
            heard: BTreeSet::new(),
            is_announced: false,
        });
        let rival = std::mem::take(&mut managed.heard).pop_first();
        let is_announced = std::mem::take(&mut managed.is_announced);
        for op in managed.election.round(Facts { duty, has_it, own: link.mac, rival, is_announced }) {
            match op {
                Op::Renew => {
                    self.kernel.renew(ip, link.index).map_err(io::Error::other)?;
                    if !has_it {
                        tracing::info!(%ip, ?duty, "took a floating address");
                    }
                }
                Op::Release => {
                    self.kernel.release(ip, link.index).map_err(io::Error::other)?;
                    let to = rival.map(tracing::field::display);
                    tracing::warn!(%ip, to, "released a floating address, because another machine has it too");
                }
                Op::Announce => drop(socket.send(&frame::announcement(link.mac, ip))?),
                Op::Probe => drop(socket.send(&frame::probe(link.mac, ip))?),
            }
        }
        Ok(())
    }

    fn listen(&mut self, until: Instant) -> io::Result<()> {
        let mut bytes = [0; frame::READ_BYTES];
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            let mut ready: Vec<_> = self.sockets.values().map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
            match poll(&mut ready, Some(&Timespec::try_from(left).map_err(io::Error::other)?)) {
                Ok(_) | Err(Errno::INTR) => {}
                Err(errno) => return Err(errno.into()),
            }
            for (&(index, _), mut socket) in &self.sockets {
                // An error means that there is no frame, or that the link went down, which the next survey shows.
                if let Ok(length) = socket.read(&mut bytes)
                    && let Some((ip, mac)) = frame::announced(&bytes[..length])
                    && let Some(managed) = self.managed.get_mut(&ip)
                    && managed.link.index == index
                    && managed.link.mac != mac
                    && managed.heard.len() < MAX_RESPONDERS
                {
                    managed.heard.insert(mac);
                    managed.is_announced |= bytes[..length].starts_with(&frame::announcement(mac, ip));
                }
            }
        }
        Ok(())
    }
}
