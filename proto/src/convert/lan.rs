//! The addresses of workloads on LANs.

use shoal_common::{
    Invalid, NetworkId, WorkloadId,
    lan::{LanAddresses, LanReport},
};

use super::field::{address, id};
use crate::pb;

pub(super) fn addresses(field: &str, all: &[pb::LanAddress]) -> Result<LanAddresses, Invalid> {
    all.iter().map(|it| Ok((id(field, it.workload, WorkloadId)?, address(field, &it.address)?))).collect()
}

pub(super) fn messages(all: &LanAddresses) -> Vec<pb::LanAddress> {
    all.iter().map(|(id, ip)| pb::LanAddress { workload: id.0, address: ip.to_string() }).collect()
}

impl TryFrom<pb::LanReport> for LanReport {
    type Error = Invalid;

    fn try_from(report: pb::LanReport) -> Result<Self, Invalid> {
        let count = report.released.len().max(report.answered.len()).max(report.grown.len());
        if count > Self::MAX {
            return Err(Invalid::new("lan", count, format!("at most {} addresses of each kind", Self::MAX)));
        }
        let subnet = |(id, net): (&u64, &String)| {
            net.parse().map(|net| (NetworkId(*id), net)).map_err(|_| Invalid::new("grown", net, "a subnet"))
        };
        Ok(Self {
            released: addresses("released", &report.released)?,
            answered: addresses("answered", &report.answered)?,
            grown: report.grown.iter().map(subnet).collect::<Result<_, _>>()?,
        })
    }
}

impl From<&LanReport> for pb::LanReport {
    fn from(LanReport { released, answered, grown }: &LanReport) -> Self {
        let grown = grown.iter().map(|(id, net)| (id.0, net.to_string())).collect();
        Self { released: messages(released), answered: messages(answered), grown }
    }
}
