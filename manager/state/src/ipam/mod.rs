//! Who holds which address, VNI and subnet. All of it is part of the state, so none is ever handed out twice.

pub(crate) mod addresses;
pub(crate) mod lan;
mod links;
pub(crate) mod macs;
pub(crate) mod subnets;
pub(crate) mod vni;
