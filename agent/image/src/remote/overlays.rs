//! Keeps pulls out of overlays with host access. Whoever may deploy can name a registry, and must not reach another team's
//! network that way.

use ipnet::IpNet;
use nix::{ifaddrs::getifaddrs, sys::socket::SockaddrStorage};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use shoal_common::LinkName;
use std::{
    io,
    net::{IpAddr, SocketAddr},
};
use tokio::net::lookup_host;

/// The system's resolver. It refuses a name that leads into an overlay.
#[derive(Debug)]
pub(super) struct Resolver;

impl Resolve for Resolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move { Ok(Box::new(lookup(name.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}

/// The addresses of a name or of a literal address, if all are outside the overlays.
pub(super) async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let found = Vec::from_iter(lookup_host((host, port)).await?);
    found.iter().try_for_each(|at| check(at.ip())).map(|()| found)
}

pub(super) fn check(ip: IpAddr) -> io::Result<()> {
    let address = |it: SockaddrStorage| {
        it.as_sockaddr_in().map(|it| IpAddr::from(it.ip())).or_else(|| Some(it.as_sockaddr_in6()?.ip().into()))
    };
    let links = getifaddrs()?.filter(|link| link.interface_name.starts_with(LinkName::OWN_ACCESS));
    let mut subnets = links.filter_map(|it| IpNet::with_netmask(address(it.address?)?, address(it.netmask?)?).ok());
    match subnets.any(|subnet| subnet.contains(&ip.to_canonical())) {
        true => Err(io::Error::other(format!("no registry is asked on an overlay network, where {ip} is"))),
        false => Ok(()),
    }
}
