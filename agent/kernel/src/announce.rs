//! Announces new addresses by ARP and neighbour advertisements, on a thread of its own, so that no start waits for it.

use shoal_common::{LinkName, MacAddr};
use shoal_plan::Announcements;
use std::{
    io,
    net::IpAddr,
    sync::{Arc, Weak},
    thread,
    time::Duration,
};

use crate::{frame, link_socket::LinkSocket, namespace::Namespace, namespaces::Namespaces, netlink::route};

/// The pauses before a new link announces its addresses. The kernel lets a bridge's port forward only a moment after it is
/// up, and a frame may be lost.
const PAUSES: [Duration; 2] = [Duration::from_millis(20), Duration::from_millis(500)];
const STACK_BYTES: usize = 256 << 10;

pub(crate) fn begin(kernel: &Arc<Namespaces>, all: Announcements) {
    if all.is_empty() {
        return;
    }
    let kernel = Arc::downgrade(kernel);
    let thread = thread::Builder::new().name("announce".to_owned()).stack_size(STACK_BYTES);
    if let Err(error) = thread.spawn(move || run(&kernel, all)) {
        tracing::debug!(%error, "cannot announce new addresses");
    }
}

fn run(kernel: &Weak<Namespaces>, all: Announcements) {
    let round = |of_others: bool| {
        for ((ns, link), addresses) in &all {
            let due = Vec::from_iter(addresses.iter().copied().filter(|(_, mac)| mac.is_some() == of_others));
            let Some(namespace) = kernel.upgrade().filter(|_| !due.is_empty()).and_then(|it| it.opened(*ns)) else {
                continue;
            };
            if let Err(error) = send(&namespace, link, &due) {
                tracing::debug!(%error, %ns, %link, "cannot announce new addresses");
            }
        }
    };
    round(true);
    for pause in PAUSES.into_iter().filter(|_| all.values().flatten().any(|(_, mac)| mac.is_none())) {
        thread::sleep(pause);
        round(false);
    }
}

fn send(namespace: &Namespace, link: &LinkName, due: &[(IpAddr, Option<MacAddr>)]) -> io::Result<()> {
    let socket = LinkSocket::open(namespace, link, None)?;
    // The link may have lost an address since.
    let mut own = Vec::new();
    if due.iter().any(|(_, mac)| mac.is_none()) {
        let all = route::addresses(&mut namespace.route()).map_err(io::Error::other)?;
        own.extend(all.iter().filter(|it| it.header.index == socket.index).filter_map(route::own_address));
    }
    for (ip, mac) in due.iter().filter(|(ip, mac)| mac.is_some() || own.contains(ip)) {
        socket.send(&frame::announcement(mac.unwrap_or(socket.mac), *ip));
    }
    Ok(())
}
