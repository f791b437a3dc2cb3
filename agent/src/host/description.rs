//! What a host says about itself when it enters a cluster.

use shoal_common::{
    Invalid, Level, Mtu,
    node::{DefaultBridge, NodeDescription},
    service::Amount,
    tunnel::HostTunnel,
};
use shoal_plan::{Namespace, Ns, names};
use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use super::{Error, Host, tunnel_key};

impl Host {
    /// Refuses subnets for a new default bridge that overlap with those of another link. An existing bridge is not
    /// checked.
    pub async fn may_have_bridge(&self, wanted: &DefaultBridge) -> Result<(), Error> {
        let world = self.0.kernel.observe(&[Ns::Host].into()).await.map_err(Error::Network)?;
        world.namespaces.get(&Ns::Host).map_or(Ok(()), |host| may_have_bridge(host, wanted)).map_err(Error::Bridge)
    }

    /// How the host describes itself to the managers. This gives it a key for its tunnel, unless it has one.
    pub async fn describe(
        &self,
        hostname: String,
        control_addr: SocketAddr,
        vtep: IpAddr,
    ) -> Result<NodeDescription, Error> {
        let fitted = shoal_common::node::fit_hostname(&hostname)
            .ok_or_else(|| Error::Hostname(Invalid::new("hostname", &hostname, "a name with a letter or a digit")))?;
        if fitted != hostname {
            tracing::warn!(
                hostname,
                known_as = fitted,
                "this host's name is not a valid hostname; the cluster uses another one"
            );
        }
        let hostname = fitted;
        let facts = self.0.kernel.host_facts(vtep).await.map_err(Error::Network)?;
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        let underlay_mtu: Mtu = facts.mtu;
        let key = tunnel_key::open(&self.0.tunnel_key).map_err(Error::TunnelKey)?;
        let tunnel = HostTunnel::with(key.public());
        self.0.kernel.use_key(key);
        Ok(NodeDescription {
            tunnel: self.0.kernel.has_tunnels().await.then_some(tunnel),
            boot_id: self.0.boot.id,
            unplugged: facts.unplugged.into_iter().collect(),
            keys: Default::default(),
            generic: Default::default(),
            routes: crate::name_servers::among(&facts.routes, &facts.subnets, self.resolver().resolv_conf()),
            conditions: Vec::new(),
            supports_mesh: self.0.kernel.rewrites().await.is_ok(),
            unreached: BTreeSet::new(),
            unreached_only: Default::default(),
            own: facts.own,
            floating: self.0.kernel.floating().await.unwrap_or_default(),
            hostname,
            control_addr,
            vtep,
            underlay_mtu,
            underlay: facts.subnets.into_iter().collect(),
            capacity: Amount {
                nano_cpus: u64::try_from(cpus).unwrap_or(1) * 1_000_000_000,
                memory_bytes: total_memory_bytes()?,
            },
            os: "linux".to_owned(),
            arch: std::env::consts::ARCH.to_owned(),
            version: shoal_common::VERSION.to_owned(),
            level: Level::KNOWN,
            addresses: facts.addresses,
            default_bridge: None,
        })
    }
}

fn may_have_bridge(host: &Namespace, wanted: &DefaultBridge) -> Result<(), Invalid> {
    if host.links.contains_key(&names::default_bridge()) {
        return Ok(());
    }
    let v6 = wanted.fixed_cidr_v6.filter(|_| wanted.ipv6);
    for (field, net) in [("bip", wanted.bip), ("fixed-cidr-v6", v6)] {
        let Some(net) = net else { continue };
        for (link, other) in host.foreign.iter().flat_map(|(link, nets)| nets.iter().map(move |net| (link, net))) {
            if net.contains(&other.network()) || other.contains(&net.network()) {
                let expected = format!("a subnet that is free on this host: its link {link} has {other}");
                return Err(Invalid::new(field, net, expected));
            }
        }
    }
    Ok(())
}

pub(super) fn total_memory_bytes() -> Result<u64, Error> {
    Ok(crate::memory::HostMemory::read().map_err(Error::Memory)?.total_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_plan::{Link, LinkKind};

    #[test]
    fn a_default_bridge_has_no_subnet_of_another_link() {
        let eth0 = ["192.0.2.7/24", "2001:db8::7/64"].map(|net| net.parse().unwrap());
        let mut host = Namespace { foreign: [("eth0".parse().unwrap(), eth0.into())].into(), ..Namespace::default() };
        let bridge = |bip: &str, v6: &str| DefaultBridge {
            bip: bip.parse().ok(),
            ipv6: true,
            fixed_cidr_v6: v6.parse().ok(),
            ..DefaultBridge::default()
        };
        for (bip, v6, clashes) in [
            ("", "", None),
            ("192.0.3.1/24", "2001:db8:1::/64", None),
            ("192.0.2.129/25", "", Some("bip: \"192.0.2.129/25\"")),
            ("192.0.0.1/16", "", Some("bip: \"192.0.0.1/16\"")),
            ("", "2001:db8::/48", Some("fixed-cidr-v6: \"2001:db8::/48\"")),
        ] {
            let said = may_have_bridge(&host, &bridge(bip, v6)).map_err(|e| e.to_string());
            match clashes {
                None => assert_eq!(said, Ok(())),
                Some(field) => assert!(said.is_err_and(|e| e.starts_with(field) && e.contains("link eth0"))),
            }
        }
        // An existing bridge stays, even if another link has its subnet by now.
        host.links.insert(names::default_bridge(), Link::new(LinkKind::Bridge, Mtu::ETHERNET).into());
        assert_eq!(may_have_bridge(&host, &bridge("192.0.2.129/25", "")), Ok(()));
    }
}
