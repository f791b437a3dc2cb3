//! Who holds which subnet, VNI and address (IPAM).
//!
//! A network takes its subnets from the cluster's pools ([`subnets`]), and an overlay also takes a VNI ([`vni`]). Each subnet has a
//! [`crate::pool::Pool`], from which VIPs and endpoints take their addresses ([`addresses`]). A slot keeps its addresses between
//! its tasks ([`slots`]) until it is gone ([`release`]), and a user may choose them ([`fixed`]). [`macs`] gives endpoints their MAC addresses,
//! and [`lan`] says who holds an address that other machines see too. Start reading at `pool`.
//!
//! **Invariants**
//!
//! - All of it is part of the state, and only `apply` changes it. So two leaders or a repeated proposal hand nothing out twice.
//! - An address passes to the next task of its slot only once the last one cannot run again.
//! - A freed address is not reused at once, because other hosts may still lead packets to its last holder.

pub(crate) mod addresses;
pub(crate) mod fixed;
pub(crate) mod lan;
mod links;
pub(crate) mod macs;
mod release;
mod slots;
pub(crate) mod subnets;
pub(crate) mod vni;
