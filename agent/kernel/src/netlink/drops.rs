//! Reads the packets that a policy has dropped, from nfnetlink_log (`linux/netfilter/nfnetlink_log.h`).
//!
//! Nothing wakes the reader. The packets wait in the socket, and a flood only fills its buffer.

use nix::libc::NETLINK_NETFILTER;
use shoal_plan::nft::DROPS_GROUP;

use super::{
    Refusal, Socket,
    attr::{NFGEN, attribute, push, request},
};

/// NFULNL_MSG_PACKET and NFULNL_MSG_CONFIG of the subsystem NFNL_SUBSYS_ULOG.
const PACKET: u16 = 4 << 8;
const CONFIGURE: u16 = 4 << 8 | 1;
/// The attribute NFULA_CFG_CMD, and its value NFULNL_CFG_CMD_BIND.
const COMMAND: u16 = 1;
const BIND: u8 = 1;
/// NFULA_PAYLOAD.
const PAYLOAD: u16 = 9;

/// Opens a socket in the namespace of the calling thread. The kernel logs nothing there without one.
pub(crate) fn subscribe() -> Result<Socket, Refusal> {
    let mut body = [[0, 0], DROPS_GROUP.to_be_bytes()].concat();
    push(&mut body, COMMAND, &[BIND]);
    let mut socket = Socket::open(NETLINK_NETFILTER)?;
    socket.ask_one(request(CONFIGURE, 0, &body)).map(|()| socket)
}

/// The beginning of each packet that waits, from its IP header on.
pub(crate) fn read(socket: &mut Socket) -> Vec<Vec<u8>> {
    let mut packets = Vec::new();
    socket.drain(|message| {
        let attributes = message.payload.get(NFGEN..).filter(|_| message.kind == PACKET);
        packets.extend(attributes.and_then(|it| attribute(it, PAYLOAD)).map(<[u8]>::to_vec));
    });
    packets
}
