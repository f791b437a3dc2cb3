//! Creates WireGuard links, in the kernel or else with `shoal-tunnel`. Each is created in the host's namespace, where
//! its UDP socket stays, and then moved to its own.

use nix::errno::Errno;
use rtnetlink::packet_route::link::InfoKind;
use shoal_common::{LinkName, tunnel::PublicKey};
use shoal_plan::{Op, Peer};

use super::{Run, links, refusal::Cause};
use crate::{
    namespace::Namespace,
    namespaces::Namespaces,
    netlink::{request, route, wireguard::Wireguard},
};

impl Run<'_> {
    pub(super) fn add_wireguard(&self, op: &Op) -> Result<(), Cause> {
        let Op::AddWireguard { link, port, mtu, .. } = op else { return Ok(()) };
        let Some(namespace) = self.namespace(op)? else { return Ok(()) };
        let passing: LinkName = format!("{}w", shoal_plan::names::PASSING_PREFIX)
            .parse()
            .expect("a prefix of 4 bytes and w are a link name");
        let (host, key) = (self.kernel.host(), self.kernel.tunnel_key().map_err(Cause::Tunnel)?);
        let created = links::create(&mut host.route(), &passing, request::wireguard(&passing, *mtu));
        match created {
            Ok(()) => {
                let prepared = host.enter(Wireguard::open).map_err(Into::into).and_then(|open| open);
                if let Err(refusal) = prepared.and_then(|mut wireguard| wireguard.prepare(&passing, *port, &key)) {
                    let _ = host.route().ask_one(request::delete_link(&passing));
                    return Err(refusal.into());
                }
            }
            Err(refusal) if refusal.errno == Errno::EOPNOTSUPP => {
                // A leftover of ours may have this name.
                let _ = host.route().ask_one(request::delete_link(&passing));
                let start = || {
                    let _context = self.kernel.runtime().enter();
                    shoal_tunnel::start(self.kernel.program(), &self.kernel.tunnel(link), &passing, *port, *mtu, &key)
                };
                host.enter(start).and_then(|started| started).map_err(Cause::Tunnel)?;
                let mtu = request::set(request::named(&passing).mtu(mtu.get()).build());
                host.route().ask_one(mtu)?;
            }
            Err(refusal) => return Err(refusal.into()),
        }
        links::move_on(&mut host.route(), &passing, &namespace, link)
    }
}

pub(super) fn set(
    kernel: &Namespaces,
    namespace: &Namespace,
    link: &LinkName,
    gone: &[PublicKey],
    come: &[Peer],
) -> Result<(), Cause> {
    let found = {
        let mut socket = namespace.route();
        let index = route::index(&mut socket, link.as_str())?;
        route::link(&mut socket, index)?
    };
    if found.as_ref().and_then(route::kind) == Some(&InfoKind::Tun) {
        return shoal_tunnel::set(&kernel.tunnel(link), gone, come).map_err(Cause::Tunnel);
    }
    let mut wireguard = namespace.enter(Wireguard::open).map_err(Into::into).and_then(|open| open)?;
    Ok(wireguard.set(link, gone, come)?)
}
