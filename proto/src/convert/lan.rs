//! The addresses of workloads on LANs.

use shoal_common::{
    Invalid, WorkloadId,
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
        let count = report.released.len().max(report.answered.len());
        if count > Self::MAX {
            return Err(Invalid::new("lan", count, format!("at most {} addresses of each kind", Self::MAX)));
        }
        Ok(Self {
            released: addresses("released", &report.released)?,
            answered: addresses("answered", &report.answered)?,
        })
    }
}

impl From<&LanReport> for pb::LanReport {
    fn from(LanReport { released, answered }: &LanReport) -> Self {
        Self { released: messages(released), answered: messages(answered) }
    }
}
