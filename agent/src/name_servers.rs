//! The machines that this host asks for names.

use ipnet::IpNet;
use std::{collections::BTreeSet, fs, net::IpAddr, path::Path};

/// The address of systemd-resolved, and the file that lists its servers (systemd-resolved.service(8)).
const STUB: [u8; 4] = [127, 0, 0, 53];
const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";

/// Those that another network namespace can ask too.
pub(crate) fn of(resolv_conf: &Path) -> Vec<IpAddr> {
    let read = |path: &Path| {
        let servers = shoal_dns::upstream_servers(&fs::read_to_string(path).unwrap_or_default(), |_| None);
        Vec::from_iter(servers.iter().map(|it| it.ip()))
    };
    let mut servers = read(resolv_conf);
    if servers == [IpAddr::from(STUB)] {
        servers = read(Path::new(BEHIND_STUB));
    }
    servers.retain(|ip| !ip.is_loopback());
    servers
}

/// The host's routes, with one for each private name server beyond its own subnets. Other machines are likely to be near it.
pub(crate) fn among(routes: &BTreeSet<IpNet>, subnets: &BTreeSet<IpNet>, resolv_conf: &Path) -> Vec<IpNet> {
    let is_far =
        |ip: &IpAddr| matches!(ip, IpAddr::V4(ip) if ip.is_private()) && !subnets.iter().any(|it| it.contains(ip));
    let servers = BTreeSet::from_iter(of(resolv_conf).into_iter().filter(is_far).map(IpNet::from));
    Vec::from_iter(servers.into_iter().chain(routes.iter().copied()).take(shoal_kernel::underlay::ROUTES))
}
