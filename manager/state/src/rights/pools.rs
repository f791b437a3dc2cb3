//! Limits how much of the cluster's address pools one user can take.

use ipnet::IpNet;
use shoal_common::{network::Driver, user::Right};

use super::{Object, Rights};
use crate::{ipam::subnets::local_pools, pool::overlap, reply::Rejection, state::Network};

/// The networks of a user without the grant `host` may take one such part of the cluster's address pools,
const POOL_PARTS: u128 = 8;
/// or this many subnets of the default size, if that is more.
const LEAST_SUBNETS: u128 = 2;

impl Rights<'_> {
    /// Checks that the caller's networks, with this new one, leave most of the address pools to others.
    pub(super) fn may_take_subnets(self, new: &Network) -> Result<(), Rejection> {
        let Some(settings) = self.state.cluster.as_ref().map(|it| &it.settings).filter(|_| self.is_confined()) else {
            return Ok(());
        };
        let own = self.state.networks.values().filter(|it| self.has(Right::Deploy, Object::Network(it)));
        let own: Vec<&Network> = own.filter(|it| it.spec.driver == Driver::Overlay).collect();
        let v4: Vec<IpNet> = settings.address_pools.iter().copied().map(IpNet::V4).collect();
        let of_bridges = local_pools().map(|(pool, _)| IpNet::V4(pool));
        let of_bridges: Vec<IpNet> =
            of_bridges.into_iter().filter(|pool| !v4.iter().any(|it| overlap(*it, *pool))).collect();
        for (pools, length) in
            [(v4, settings.subnet_prefix_len), (of_bridges, 24), (vec![settings.ula_prefix.into()], 64)]
        {
            // A subnet takes each subnet of the default size that it overlaps.
            let size = |net: IpNet| 1u128 << length.saturating_sub(net.prefix_len());
            let taken = |network: &Network| -> u128 {
                let pairs = network.subnets().flat_map(|subnet| pools.iter().map(|pool| (subnet.net, *pool)));
                pairs.filter(|(net, pool)| overlap(*net, *pool)).map(|(net, pool)| size(net).min(size(pool))).sum()
            };
            let most = (pools.iter().copied().map(size).sum::<u128>() / POOL_PARTS).max(LEAST_SUBNETS);
            let all: u128 = own.iter().copied().map(taken).sum();
            if taken(new) > 0 && all > most {
                let what = format!(
                    "network {}: with it, this user's networks would take {all} subnets of size /{length} from the \
                     address pools, and {most} are allowed without the grant",
                    new.name()
                );
                self.need(Right::Host, Object::Network(new), &what)?;
            }
        }
        Ok(())
    }
}
