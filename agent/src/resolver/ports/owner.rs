//! Which process of the host listens at a port.

use procfs::{
    net::{TcpState, tcp, tcp6, udp, udp6},
    process::{FDTarget, Process, all_processes},
};
use shoal_plan::{Listener, nft::Protocol};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
};

#[derive(Debug, PartialEq, Eq)]
pub(super) struct PortOwner(Option<(String, i32)>);

impl PortOwner {
    pub(super) fn pid(&self) -> Option<i32> {
        self.0.as_ref().map(|(_, pid)| *pid)
    }
}

impl fmt::Display for PortOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some((name, pid)) => write!(f, "{name} (pid {pid})"),
            None => f.write_str("another program"),
        }
    }
}

/// For each of these listeners, the other program that already listens there, if there is one. Reads every descriptor of
/// every process once, so it must not run on a thread of an async runtime.
pub(super) fn of(listeners: &[Listener]) -> BTreeMap<Listener, PortOwner> {
    let found = Vec::from_iter(listeners.iter().map(|listener| (*listener, sockets_at(*listener))));
    let wanted: BTreeSet<u64> = found.iter().flat_map(|(_, inodes)| inodes).flatten().copied().collect();
    let processes = if wanted.is_empty() { BTreeMap::new() } else { processes_of(&wanted) };
    let owner = |inode: Option<u64>| PortOwner(inode.and_then(|inode| processes.get(&inode).cloned()));
    // The resolver's listener for IPv6 looks as if it had the port for IPv4 too.
    let foreign = |inodes: Vec<_>| inodes.into_iter().map(owner).find(|owner| !owner.pid().is_some_and(is_resolver));
    found.into_iter().filter_map(|(listener, inodes)| Some((listener, foreign(inodes)?))).collect()
}

fn is_resolver(pid: i32) -> bool {
    let args = Process::new(pid).and_then(|process| process.cmdline()).unwrap_or_default();
    args.get(1).is_some_and(|verb| verb == crate::resolver::VERB)
}

/// The inodes of the sockets that occupy the port. `None` stands for one that is unknown.
fn sockets_at(listener: Listener) -> Vec<Option<u64>> {
    let serving: Vec<(SocketAddr, u64)> = match listener.transport {
        Protocol::Tcp => {
            let all = tcp().into_iter().chain(tcp6()).flatten();
            all.filter(|entry| entry.state == TcpState::Listen).map(|it| (it.local_address, it.inode)).collect()
        }
        Protocol::Udp => {
            let all = udp().into_iter().chain(udp6()).flatten();
            // A socket with a peer belongs to a client.
            all.filter(|entry| entry.remote_address.port() == 0).map(|it| (it.local_address, it.inode)).collect()
        }
        Protocol::Sctp => return vec![None],
    };
    serving.into_iter().filter(|(at, _)| collide(*at, listener.at)).map(|(_, inode)| Some(inode)).collect()
}

/// Whether a socket at `theirs` prevents one at `ours`. `::` may accept IPv4 too.
fn collide(theirs: SocketAddr, ours: SocketAddr) -> bool {
    let all = |at: SocketAddr| at.ip().is_unspecified();
    let same_family = theirs.is_ipv4() == ours.is_ipv4();
    let open = all(theirs) && (same_family || theirs.is_ipv6());
    theirs.port() == ours.port() && (open || (all(ours) && same_family) || theirs.ip() == ours.ip())
}

fn processes_of(inodes: &BTreeSet<u64>) -> BTreeMap<u64, (String, i32)> {
    let mut found = BTreeMap::new();
    for process in all_processes().into_iter().flatten().flatten() {
        let sockets = process.fd().into_iter().flatten().flatten().filter_map(|fd| match fd.target {
            FDTarget::Socket(inode) => Some(inode),
            _ => None,
        });
        for inode in sockets.filter(|inode| inodes.contains(inode)) {
            if let Ok(stat) = process.stat() {
                found.entry(inode).or_insert((stat.comm, process.pid));
            }
        }
        if found.len() == inodes.len() {
            break;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listeners_collide_at_the_same_port_of_the_same_address() {
        for (theirs, ours, collides) in [
            ("0.0.0.0:80", "0.0.0.0:80", true),
            ("0.0.0.0:81", "0.0.0.0:80", false),
            ("127.0.0.1:80", "0.0.0.0:80", true),
            ("0.0.0.0:80", "127.0.0.1:80", true),
            ("127.0.0.2:80", "127.0.0.1:80", false),
            ("[::]:80", "0.0.0.0:80", true),
            ("0.0.0.0:80", "[::]:80", false),
            ("[::1]:80", "0.0.0.0:80", false),
            ("[::1]:80", "[::]:80", true),
        ] {
            assert_eq!(collide(theirs.parse().unwrap(), ours.parse().unwrap()), collides, "{theirs} and {ours}");
        }
    }
}
