//! Lets the host's input rules decide who reaches a published port, as they do for a program of the host.
//!
//! The kernel translates a packet before it routes it, so a connection to a container never passes the input hook. Therefore
//! the first packet from another machine goes round once:
//!
//! 1. The host's table leaves it untranslated, and gives it the class `ASKS`.
//! 2. It passes the input rules of all programs. If they let it in, the last chain sends a copy to the loopback link, with a mark
//!    that names the link on which it arrived, and drops the packet. No tracked connection remains.
//! 3. A filter of the loopback link (`tc`) hands the copy to that link again, so forward rules see the true link.
//! 4. The copy gets the class `ADMITTED`, and is translated. Later packets follow its tracked connection.
//!
//! The copy passes the output hook too. It takes the loopback link because nearly every firewall accepts that, and because it
//! needs no route. Without its filter a copy is dropped, so a fault closes the port.

use std::collections::BTreeSet;

use crate::{
    names,
    nft::{self, Family, Ip, Protocol},
    ns::Ns,
    op::Op,
    world::{Namespace, Reentry},
};

/// The operations that must come before the host's table changes, and those that must come after it. There are none if `have`
/// was not observed.
pub(crate) fn changes(ns: Ns, want: &Namespace, have: &Namespace) -> (Vec<Op>, Vec<Op>) {
    let Some(Reentry { links, filters }) = &have.reentry else { return Default::default() };
    let (mut before, mut after) = (Vec::new(), Vec::new());
    let (readmits, has_datagrams) = (!want.readmits.is_empty(), want.readmits.contains(&Protocol::Udp));
    let indexes = BTreeSet::from_iter(links.values().copied().filter(|_| readmits));
    let missing = indexes.iter().filter(|index| filters.get(index) != Some(&true));
    before.extend(missing.map(|&index| Op::AddReentry { ns, index }));
    let has_ipv6 = have.sysctls.contains_key(&names::forwarding_v6("all"));
    for (family, table) in [
        (Family::Loopback, has_datagrams.then(nft::allow_fragments)),
        (Family::Admit(Ip::V4), readmits.then(|| nft::readmit(Ip::V4, links, has_datagrams))),
        (Family::Admit(Ip::V6), (readmits && has_ipv6).then(|| nft::readmit(Ip::V6, links, has_datagrams))),
    ] {
        let step = if table.is_some() { &mut before } else { &mut after };
        step.extend(Op::set_table(ns, family, table, have));
    }
    let surplus = filters.keys().filter(|index| !indexes.contains(index));
    after.extend(surplus.map(|&index| Op::DelReentry { ns, index }));
    (before, after)
}
