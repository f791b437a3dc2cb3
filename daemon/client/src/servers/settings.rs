//! The address pools and the transport that a new cluster gets.

use ipnet::{IpNet, Ipv4Net};
use shoal_common::{
    Invalid,
    subnet::{DEFAULT_POOL, check_pools},
};
use shoal_proto::pb;

/// The prefix length of subnets if the user names none.
const DEFAULT_PREFIX_LEN: u32 = 24;

/// Valid pools, the prefix length of their subnets, and the transport.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    subnets: Vec<Ipv4Net>,
    prefix_len: u32,
    is_encrypted: bool,
}

impl Settings {
    /// Checks what the first server's daemon would refuse only after all servers have been installed.
    pub fn new(given: &[IpNet], prefix_len: u32, is_encrypted: bool) -> Result<Self, Invalid> {
        let v4 = |pool: &IpNet| match pool {
            IpNet::V4(pool) => Ok(*pool),
            IpNet::V6(_) => Err(Invalid::new("default-addr-pool", pool, "an IPv4 subnet, like 10.0.0.0/8")),
        };
        let subnets =
            if given.is_empty() { vec![DEFAULT_POOL] } else { given.iter().map(v4).collect::<Result<_, _>>()? };
        check_pools(&subnets, u8::try_from(prefix_len).unwrap_or(u8::MAX))?;
        Ok(Self { subnets, prefix_len, is_encrypted })
    }

    pub(super) fn request(&self) -> pb::InitRequest {
        pb::InitRequest {
            default_addr_pools: self.shown(),
            default_addr_pool_mask_length: self.prefix_len,
            encrypted: Some(self.is_encrypted),
            ..Default::default()
        }
    }

    /// Why the cluster of an earlier run cannot be continued. A run that chooses no pools accepts any.
    pub(super) fn conflict(&self, cluster: &pb::GetClusterReply) -> Option<String> {
        if cluster.encrypted != self.is_encrypted {
            return Some(format!(
                "is in a cluster with the other transport: give --encrypted={}, or run 'shoal cluster update --encrypted={}' first",
                cluster.encrypted, self.is_encrypted
            ));
        }
        let is_chosen = self.subnets != [DEFAULT_POOL] || self.prefix_len != DEFAULT_PREFIX_LEN;
        (is_chosen && (cluster.address_pools != self.shown() || cluster.subnet_prefix_len != self.prefix_len)).then(|| {
            format!(
                "is in a cluster whose address pools are {} cut into /{}: leave out the flags --default-addr-pool and \
                 --default-addr-pool-mask-length. 'shoal cluster update --default-addr-pool' changes the pools, but not the length",
                cluster.address_pools.join(" "),
                cluster.subnet_prefix_len
            )
        })
    }

    fn shown(&self) -> Vec<String> {
        self.subnets.iter().map(ToString::to_string).collect()
    }
}
