//! Why an op could not be done, and when a refusal does not matter.

use nix::errno::Errno;
use shoal_common::{LinkName, MacAddr, Vni};
use shoal_plan::{Obstacle, Op};
use std::{collections::BTreeSet, io, net::IpAddr};

use crate::{error::Error, netlink::Refusal};

/// An operation that failed, and why.
#[derive(Debug, thiserror::Error)]
#[error("cannot do: {op}")]
pub struct OpError {
    pub op: Op,
    #[source]
    pub cause: Cause,
}

#[derive(Debug, thiserror::Error)]
pub enum Cause {
    #[error("the kernel refused it")]
    Refused(#[from] Refusal),
    #[error("cannot create or delete the network namespace")]
    Netns(#[source] io::Error),
    #[error("cannot write the sysctl")]
    Sysctl(#[source] io::Error),
    #[error("skipped, because an earlier operation that it depends on has failed")]
    Premature,
    #[error("{0}")]
    Impossible(Obstacle),
    #[error("this host has no link {parent}; its links are {}", list(there))]
    NoParent { parent: LinkName, there: BTreeSet<String> },
    #[error("link {0} has another macvlan link, and macvlan_mode passthru needs a parent link of its own")]
    NotAlone(LinkName),
    #[error("link {0} is not an Ethernet link: use another parent link")]
    NotEthernet(LinkName),
    #[error("link {0} belongs to another link (a bridge, bond or team): use that one as the parent link")]
    NotItsOwn(LinkName),
    #[error("link {parent} has an MTU of {has} bytes: give the network the same MTU or a smaller one")]
    Narrow { parent: LinkName, has: u32 },
    #[error(
        "this kernel does not support {kind} links: it was built without {option}, or the module {module} is missing"
    )]
    NoSuchKind { kind: &'static str, option: &'static str, module: &'static str },
    #[error("another machine of the LAN, with the MAC address {mac}, answers for {ip}")]
    Answered { ip: IpAddr, mac: MacAddr },
    #[error("link {parent} of this host, or another container on it, has the MAC address {mac}")]
    MacTaken { mac: MacAddr, parent: LinkName },
    #[error("link {0} has no carrier, so its LAN cannot be asked whether the address is free")]
    NoCarrier(LinkName),
    /// Without a `holder`, it may be a link of ours whose namespace the kernel is still deleting.
    #[error(
        "VXLAN link {} has the VNI {} at UDP port {port}: remove that link, or give it another VNI or port; a new \
         cluster can avoid the port with data-path-port",
        holder.as_deref().unwrap_or("of another network namespace"),
        vni.get()
    )]
    VniTaken { vni: Vni, port: u16, holder: Option<String> },
    #[error("this kernel has no WireGuard, and the user-space implementation has failed")]
    Tunnel(#[source] io::Error),
    #[error("cannot change the firewall of this host")]
    Firewall(#[source] io::Error),
    #[error(transparent)]
    Namespace(#[from] Box<Error>),
}

impl OpError {
    /// Whether every retry fails until somebody removes the cause.
    pub fn is_permanent(&self) -> bool {
        match &self.cause {
            Cause::Impossible(_)
            | Cause::NoParent { .. }
            | Cause::NotAlone(_)
            | Cause::NotEthernet(_)
            | Cause::NotItsOwn(_)
            | Cause::Narrow { .. }
            | Cause::Answered { .. }
            | Cause::MacTaken { .. }
            | Cause::NoSuchKind { .. } => true,
            Cause::Refused(_)
            | Cause::Netns(_)
            | Cause::Sysctl(_)
            | Cause::Premature
            | Cause::NoCarrier(_)
            | Cause::VniTaken { .. }
            | Cause::Tunnel(_)
            | Cause::Firewall(_)
            | Cause::Namespace(_) => false,
        }
    }
}

fn list(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(", ")
}

/// Whether an op removes something. Such an op is done if its namespace or link does not exist.
pub(super) fn takes_away(op: &Op) -> bool {
    match op {
        Op::DelNetns { .. }
        | Op::DelLink { .. }
        | Op::DelAddress { .. }
        | Op::DelFdb { .. }
        | Op::DelBridgeFdb { .. }
        | Op::DelNeighbour { .. }
        | Op::DelRoute { .. }
        | Op::DelRouting { .. }
        | Op::DelReentry { .. }
        | Op::DelTable { .. }
        | Op::ForgetFlows { .. } => true,
        Op::AddNetns { .. }
        | Op::SetSysctl { .. }
        | Op::SetForwarding { .. }
        | Op::LoopbackUp { .. }
        | Op::AddBridge { .. }
        | Op::Mark { .. }
        | Op::HandOver { .. }
        | Op::Impossible { .. }
        | Op::AddVxlan { .. }
        | Op::AddWireguard { .. }
        | Op::SetPeers { .. }
        | Op::AddVeth { .. }
        | Op::AddMacvlan { .. }
        | Op::AddVlan { .. }
        | Op::SetMac { .. }
        | Op::SetMtu { .. }
        | Op::SetMaster { .. }
        | Op::SetPort { .. }
        | Op::SetUp { .. }
        | Op::AddAddress { .. }
        | Op::AddLanAddress { .. }
        | Op::AddFdb { .. }
        | Op::AddBridgeFdb { .. }
        | Op::SetNeighbour { .. }
        | Op::AddRoute { .. }
        | Op::AddRouting { .. }
        | Op::AddReentry { .. }
        | Op::ChangeTable { .. }
        | Op::ReplaceTable { .. }
        | Op::SetFirewall { .. } => false,
    }
}

/// Whether an errno means that the op's goal already holds. Always false for an op that creates a link, because the
/// existing link may be of another kind.
pub(super) fn is_true_already(op: &Op, errno: Errno) -> bool {
    match op {
        Op::AddAddress { .. }
        | Op::AddLanAddress { .. }
        | Op::AddFdb { .. }
        | Op::AddBridgeFdb { .. }
        | Op::AddRouting { .. } => errno == Errno::EEXIST,
        Op::DelLink { .. } => errno == Errno::ENODEV,
        Op::DelAddress { .. } => matches!(errno, Errno::EADDRNOTAVAIL | Errno::ENODEV),
        Op::DelFdb { .. } | Op::DelBridgeFdb { .. } | Op::DelNeighbour { .. } => {
            matches!(errno, Errno::ENOENT | Errno::ENODEV)
        }
        Op::DelRouting { .. } => matches!(errno, Errno::ESRCH | Errno::ENOENT),
        Op::DelRoute { .. } => matches!(errno, Errno::ESRCH | Errno::ENODEV),
        Op::AddNetns { .. }
        | Op::DelNetns { .. }
        | Op::SetSysctl { .. }
        | Op::SetForwarding { .. }
        | Op::LoopbackUp { .. }
        | Op::AddBridge { .. }
        | Op::Mark { .. }
        | Op::HandOver { .. }
        | Op::Impossible { .. }
        | Op::AddVxlan { .. }
        | Op::AddWireguard { .. }
        | Op::SetPeers { .. }
        | Op::AddVeth { .. }
        | Op::AddMacvlan { .. }
        | Op::AddVlan { .. }
        | Op::SetMac { .. }
        | Op::SetMtu { .. }
        | Op::SetMaster { .. }
        | Op::SetPort { .. }
        | Op::SetUp { .. }
        | Op::SetNeighbour { .. }
        | Op::AddRoute { .. }
        | Op::AddReentry { .. }
        | Op::DelReentry { .. }
        | Op::ChangeTable { .. }
        | Op::ReplaceTable { .. }
        | Op::DelTable { .. }
        | Op::ForgetFlows { .. }
        | Op::SetFirewall { .. } => false,
    }
}
