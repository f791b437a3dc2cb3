//! The filters of the loopback link that hand a marked packet to another link, as if it had arrived there
//! ([`shoal_plan::admission`]; `linux/pkt_cls.h`, `linux/tc_act/tc_mirred.h`).

use nix::errno::Errno;
use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use shoal_plan::nft::{REENTRY_PRIORITY, reentry_mark};
use std::collections::BTreeMap;

use super::{
    Refusal, Socket,
    attr::{NESTED, attribute, push, request},
};

const RTM_NEWQDISC: u16 = 36;
const RTM_DELQDISC: u16 = 37;
const RTM_NEWTFILTER: u16 = 44;
const RTM_DELTFILTER: u16 = 45;
const RTM_GETTFILTER: u16 = 46;
/// `struct tcmsg`: family, link, handle, parent, and a filter's priority and protocol.
const HEADER: usize = 20;
pub(super) const LOOPBACK_IFINDEX: u32 = 1;
/// The handle and the parent of the qdisc `clsact`, and the parents of its filters.
const CLSACT: u32 = 0xffff_0000;
const TC_H_CLSACT: u32 = 0xffff_fff1;
const INGRESS: u32 = 0xffff_fff2;
const EGRESS: u32 = 0xffff_fff3;

/// TCA_KIND and TCA_OPTIONS. The attributes of an action have the same numbers.
const KIND: u16 = 1;
const OPTIONS: u16 = 2;
const TCA_BPF_ACT: u16 = 1;
const FIRST_ACTION: u16 = 1;
const TCA_MIRRED_PARMS: u16 = 2;

fn header(handle: u32, parent: u32, filter: u32) -> Vec<u8> {
    [0, LOOPBACK_IFINDEX, handle, parent, filter].map(u32::to_ne_bytes).concat()
}

/// The priority and the protocol of our filters.
fn ours() -> u32 {
    const ETH_P_ALL: u16 = 3;
    u32::from(REENTRY_PRIORITY) << 16 | u32::from(ETH_P_ALL.to_be())
}

fn word(bytes: &[u8], nth: usize) -> Option<u32> {
    bytes.get(4 * nth..)?.first_chunk().copied().map(u32::from_ne_bytes)
}

fn qdisc(kind: u16, flags: u16) -> Vec<u8> {
    let mut body = header(CLSACT, TC_H_CLSACT, 0);
    push(&mut body, KIND, b"clsact\0");
    request(kind, flags, &body)
}

fn filter(handle: u32) -> Vec<u8> {
    let mut body = header(handle, EGRESS, ours());
    push(&mut body, KIND, b"bpf\0");
    body
}

/// The handle of each of our filters, which is the index of its link, and whether it leads there. The kernel keeps a filter
/// whose link has gone.
pub(crate) fn observe(socket: &mut Socket) -> Result<BTreeMap<u32, bool>, Refusal> {
    const IFINDEX: usize = 6;
    let mut found = BTreeMap::new();
    let dumped = socket.dump(&request(RTM_GETTFILTER, 0, &header(0, EGRESS, ours())), |message| {
        let path = [OPTIONS, TCA_BPF_ACT, FIRST_ACTION, OPTIONS, TCA_MIRRED_PARMS];
        let attributes = message.payload.get(HEADER..).unwrap_or_default();
        let link = path.into_iter().try_fold(attributes, attribute).and_then(|action| word(action, IFINDEX));
        found.extend(word(message.payload, 2).zip(link).map(|(handle, link)| (handle, handle == link)));
    });
    // The kernel may have no classifiers at all.
    dumped.or_else(|refusal| if refusal.errno == Errno::EOPNOTSUPP { Ok(()) } else { Err(refusal) }).map(|()| found)
}

/// Adds or replaces the filter for the link with this index.
pub(crate) fn add(socket: &mut Socket, index: u32) -> Result<(), Refusal> {
    const TCA_BPF_OPS_LEN: u16 = 4;
    const TCA_BPF_OPS: u16 = 5;
    const TC_ACT_STOLEN: u32 = 4;
    const TCA_INGRESS_REDIR: u32 = 3;
    /// SKF_AD_OFF + SKF_AD_MARK
    const MARK: u32 = 0xffff_f014;
    socket.ask_one(qdisc(RTM_NEWQDISC, NLM_F_CREATE | NLM_F_EXCL)).or_else(unless(Errno::EEXIST))?;
    // Classic BPF: load the mark, compare it, and return a match or none. The classifier `u32` sees marks only in some kernels.
    let program: [(u16, [u8; 2], u32); 4] =
        [(0x20, [0, 0], MARK), (0x15, [0, 1], reentry_mark(index)), (0x06, [0, 0], u32::MAX), (0x06, [0, 0], 0)];
    let instructions =
        program.map(|(code, jumps, value)| [&code.to_ne_bytes()[..], &jumps, &value.to_ne_bytes()].concat());
    let [mut mirred, mut action, mut actions, mut options] = [const { Vec::new() }; 4];
    let parameters = [0, 0, TC_ACT_STOLEN, 0, 0, TCA_INGRESS_REDIR, index];
    push(&mut mirred, TCA_MIRRED_PARMS, &parameters.map(u32::to_ne_bytes).concat());
    push(&mut action, KIND, b"mirred\0");
    push(&mut action, OPTIONS | NESTED, &mirred);
    push(&mut actions, FIRST_ACTION, &action);
    push(&mut options, TCA_BPF_OPS_LEN, &(program.len() as u16).to_ne_bytes());
    push(&mut options, TCA_BPF_OPS, &instructions.concat());
    push(&mut options, TCA_BPF_ACT, &actions);
    let mut body = filter(index);
    push(&mut body, OPTIONS, &options);
    socket.ask_one(request(RTM_NEWTFILTER, NLM_F_CREATE, &body))
}

/// Deletes the filter for the link with this index, and the qdisc if no program has another filter there.
pub(crate) fn delete(socket: &mut Socket, index: u32) -> Result<(), Refusal> {
    socket.ask_one(request(RTM_DELTFILTER, 0, &filter(index))).or_else(unless(Errno::ENOENT))?;
    let mut is_used = false;
    for parent in [INGRESS, EGRESS] {
        socket.dump(&request(RTM_GETTFILTER, 0, &header(0, parent, 0)), |_| is_used = true)?;
    }
    // The kernel refuses this for another program's qdisc `ingress`, which has taken our filters as well.
    if is_used { Ok(()) } else { socket.ask_one(qdisc(RTM_DELQDISC, 0)).or_else(unless(Errno::EINVAL)) }
}

fn unless(harmless: Errno) -> impl Fn(Refusal) -> Result<(), Refusal> {
    move |refusal| if refusal.errno == harmless { Ok(()) } else { Err(refusal) }
}

/// Checks that the kernel has these filters. The socket must be that of a namespace which nobody uses.
pub(crate) fn attempt(socket: &mut Socket) -> Result<(), Refusal> {
    add(socket, LOOPBACK_IFINDEX)
}
