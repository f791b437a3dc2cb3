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
    path::Path,
    time::Duration,
};

/// How long a doubtful socket must stay to count as an owner.
const CONFIRM_AFTER: Duration = Duration::from_millis(200);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct PortOwner {
    process: Option<(String, i32)>,
    /// Whether it is Shoal's daemon or proxy.
    pub(super) is_shoal: bool,
}

impl PortOwner {
    pub(super) fn pid(&self) -> Option<i32> {
        self.process.as_ref().map(|(_, pid)| *pid)
    }
}

impl fmt::Display for PortOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.process {
            Some((name, pid)) => write!(f, "{name} (pid {pid})"),
            None => f.write_str("another program"),
        }
    }
}

/// For each of these listeners, the other program that already listens there, if there is one. Reads every descriptor of
/// every process once, so it must not run on a thread of an async runtime.
pub(super) fn of(listeners: &[Listener]) -> BTreeMap<Listener, PortOwner> {
    let mut found = sockets_at(listeners);
    let wanted = BTreeSet::from_iter(found.iter().map(|(_, inode)| *inode));
    let processes = if wanted.is_empty() { BTreeMap::new() } else { processes_of(&wanted) };
    let verbs = BTreeSet::from_iter(processes.values().map(|(_, pid)| *pid));
    let verbs = BTreeMap::from_iter(verbs.into_iter().filter_map(|pid| Some((pid, verb_of_shoal(pid)?))));
    let verb = |inode: &u64| verbs.get(&processes.get(inode)?.1).map(String::as_str);
    // The resolver's listener for IPv6 looks as if it had the port for IPv4 too.
    found.retain(|(_, inode)| verb(inode) != Some(crate::resolver::VERB));
    // A socket without a process may be that of a resolver that is ending. A client's UDP socket need not have a peer.
    if found.iter().any(|(listener, inode)| listener.transport == Protocol::Udp || !processes.contains_key(inode)) {
        std::thread::sleep(CONFIRM_AFTER);
        found = &found & &sockets_at(listeners);
    }
    let sctp = listeners.iter().filter(|it| it.transport == Protocol::Sctp);
    let mut owners = BTreeMap::from_iter(sctp.map(|it| (*it, PortOwner::default())));
    for (listener, inode) in found {
        let is_shoal = matches!(verb(&inode), Some(crate::proxy::VERB | "daemon"));
        // The proxy's listener for IPv6 must not hide another program's for IPv4.
        if owners.get(&listener).is_none_or(|known| known.is_shoal) {
            owners.insert(listener, PortOwner { process: processes.get(&inode).cloned(), is_shoal });
        }
    }
    owners
}

/// The subcommand of a process, if it runs Shoal.
fn verb_of_shoal(pid: i32) -> Option<String> {
    let mut args = Process::new(pid).and_then(|process| process.cmdline()).ok()?.into_iter();
    let is_shoal = Path::new(&args.next()?).file_name()?.to_str()?.starts_with("shoal");
    args.next().filter(|_| is_shoal)
}

/// The inodes of the TCP and UDP sockets that occupy each port.
fn sockets_at(listeners: &[Listener]) -> BTreeSet<(Listener, u64)> {
    let needs = |transport| listeners.iter().any(|it| it.transport == transport);
    let mut serving = BTreeMap::<_, Vec<(SocketAddr, u64)>>::new();
    let mut add =
        |transport, at: SocketAddr, inode| serving.entry((transport, at.port())).or_default().push((at, inode));
    if needs(Protocol::Tcp) {
        let all = tcp().into_iter().chain(tcp6()).flatten();
        all.filter(|it| it.state == TcpState::Listen).for_each(|it| add(Protocol::Tcp, it.local_address, it.inode));
    }
    if needs(Protocol::Udp) {
        let all = udp().into_iter().chain(udp6()).flatten();
        // A socket with a peer belongs to a client.
        all.filter(|it| it.remote_address.port() == 0).for_each(|it| add(Protocol::Udp, it.local_address, it.inode));
    }
    let colliding = |ours: &Listener| {
        let at_port = serving.get(&(ours.transport, ours.at.port())).into_iter().flatten();
        Vec::from_iter(at_port.filter(|(at, _)| collide(*at, ours.at)).map(|(_, inode)| (*ours, *inode)))
    };
    listeners.iter().flat_map(colliding).collect()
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
    // Each deploy of a route asks for the proxy's sockets. The daemon has them too, which spares it the other processes.
    for process in Process::myself().into_iter().chain(all_processes().into_iter().flatten().flatten()) {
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
