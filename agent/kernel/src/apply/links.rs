//! Links that depend on another link or namespace: VXLAN, macvlan and VLAN links.

use nix::errno::Errno;
use rtnetlink::packet_route::link::{LinkAttribute, LinkLayerType, LinkMessage};
use shoal_common::{LinkName, Mtu};
use shoal_plan::Op;
use std::os::fd::AsFd;

use super::{Run, refusal::Cause};
use crate::{
    error::Error,
    namespace::Namespace,
    netlink::{Refusal, Socket, request, route},
    ours::is_ours,
};

const NO_MACVLAN: Cause = Cause::NoSuchKind { kind: "macvlan", option: "CONFIG_MACVLAN", module: "macvlan" };

const NO_VLAN: Cause = Cause::NoSuchKind { kind: "VLAN", option: "CONFIG_VLAN_8021Q", module: "8021q" };

impl Run<'_> {
    /// Asks for the link in the namespace where its UDP socket must stay.
    pub(super) fn add_vxlan(&self, op: &Op) -> Result<(), Cause> {
        let Op::AddVxlan { link, vni, local, port, through, mtu, .. } = op else { return Ok(()) };
        let Some(namespace) = self.namespace(op)? else { return Ok(()) };
        let Some(through) = self.kernel.namespace(*through).map_err(Box::new)? else {
            return Err(Box::new(Error::Absent(*through)).into());
        };
        let mut socket = through.route();
        // A move would wait for a grace period of RCU. But older kernels refuse a name that the socket's namespace has.
        match socket.ask_one(request::vxlan(link, *vni, *local, *port, *mtu, namespace.as_fd())) {
            Err(refusal) if refusal.errno == Errno::EEXIST => {}
            made => return Ok(made?),
        }
        // The name has our prefix. If the daemon is killed here, the next one recognises the leftover link and deletes
        // it.
        let passing: LinkName = format!("{}{:x}", shoal_plan::names::PASSING_PREFIX, vni.get())
            .parse()
            .expect("a prefix of 4 bytes and 6 hex digits are a link name");
        let make = request::vxlan(&passing, *vni, *local, *port, *mtu, through.as_fd());
        match create(&mut socket, &passing, make) {
            // The kernel allows one link for each VNI and port (vxlan_config_validate() in drivers/net/vxlan).
            Err(refusal) if refusal.errno == Errno::EEXIST => {
                let links = route::links(&mut socket)?;
                let holder = links.iter().find(|it| route::is_vxlan_at(it, *port) && route::has_vni(it, vni.get()));
                Err(Cause::VniTaken { vni: *vni, port: *port, holder: holder.and_then(route::name).map(Into::into) })
            }
            Err(refusal) => Err(refusal.into()),
            Ok(()) => move_on(&mut socket, &passing, &namespace, link),
        }
    }

    /// Creates the link in the host's namespace, where its parent is, and moves it.
    pub(super) fn add_macvlan(&self, op: &Op) -> Result<(), Cause> {
        let Op::AddMacvlan { link, parent, mode, mac, mtu, .. } = op else { return Ok(()) };
        let Some(namespace) = self.namespace(op)? else { return Ok(()) };
        let passing: LinkName = format!("{}m", shoal_plan::names::PASSING_PREFIX)
            .parse()
            .expect("a prefix of 4 bytes and m are a link name");
        let index = self.parent(parent)?;
        let make = request::macvlan(&passing, index, *mode, *mac, *mtu);
        // Release the socket after this statement, because `on_parent` needs it again.
        let made = make_and_move(&mut self.kernel.host().route(), &passing, make, &namespace, link);
        match made {
            // These errnos come from macvlan_common_newlink() and macvlan_port_create() in drivers/net/macvlan.c.
            Err(Cause::Refused(refusal)) => {
                Err(match (refusal.errno, self.on_parent(refusal, parent, *mtu, NO_MACVLAN)) {
                    (Errno::EBUSY, Cause::Refused(_)) => Cause::NotItsOwn(parent.clone()),
                    (Errno::EINVAL, Cause::Refused(_)) if !self.is_ethernet(parent) => {
                        Cause::NotEthernet(parent.clone())
                    }
                    (Errno::EINVAL, Cause::Refused(_)) => Cause::NotAlone(parent.clone()),
                    (_, cause) => cause,
                })
            }
            done => done,
        }
    }

    pub(super) fn add_vlan(&self, op: &Op) -> Result<(), Cause> {
        let Op::AddVlan { link, parent, id, mtu, .. } = op else { return Ok(()) };
        let index = self.parent(parent)?;
        // Create and mark the link in one datagram, so that nobody sees it without its mark.
        let answers = self.kernel.host().route().ask(vec![request::vlan(link, index, *id, *mtu), request::mark(link)]);
        match answers.into_iter().next() {
            Some(Err(refusal)) => Err(self.on_parent(refusal, parent, *mtu, NO_VLAN)),
            Some(Ok(())) | None => Ok(()),
        }
    }

    /// The index of the host's link on which another link is to be created.
    fn parent(&self, parent: &LinkName) -> Result<u32, Cause> {
        let mut socket = self.kernel.host().route();
        match route::index(&mut socket, parent.as_str()) {
            Err(refusal) if refusal.errno == Errno::ENODEV => {
                let links = route::links(&mut socket)?;
                let others = links.iter().filter(|link| !is_ours(link)).filter_map(route::name);
                let there = others.filter(|name| *name != "lo").map(ToOwned::to_owned).collect();
                Err(Cause::NoParent { parent: parent.clone(), there })
            }
            found => Ok(found?),
        }
    }

    /// The reason why a link could not be created on its parent.
    fn on_parent(&self, refusal: Refusal, parent: &LinkName, mtu: Mtu, no_such_kind: Cause) -> Cause {
        if refusal.errno == Errno::EOPNOTSUPP && refusal.message.as_deref().is_none_or(|m| m.contains("Unknown")) {
            return no_such_kind;
        }
        let has = self.host_link(parent).and_then(|link| {
            link.attributes.iter().find_map(|a| if let LinkAttribute::Mtu(mtu) = a { Some(*mtu) } else { None })
        });
        match has {
            Some(has) if has < mtu.get() => Cause::Narrow { parent: parent.clone(), has },
            Some(_) | None => refusal.into(),
        }
    }

    pub(super) fn host_link(&self, name: &LinkName) -> Option<LinkMessage> {
        let links = route::links(&mut self.kernel.host().route()).ok()?;
        links.into_iter().find(|link| route::name(link) == Some(name.as_str()))
    }

    fn is_ethernet(&self, name: &LinkName) -> bool {
        self.host_link(name).is_none_or(|link| link.header.link_layer_type == LinkLayerType::Ether)
    }
}

fn make_and_move(
    socket: &mut Socket,
    passing: &LinkName,
    make: Vec<u8>,
    namespace: &Namespace,
    link: &LinkName,
) -> Result<(), Cause> {
    create(socket, passing, make)?;
    move_on(socket, passing, namespace, link)
}

/// Creates a link under a temporary name.
pub(super) fn create(socket: &mut Socket, passing: &LinkName, make: Vec<u8>) -> Result<(), Refusal> {
    match socket.ask_one(make.clone()) {
        Err(refusal) if refusal.errno == Errno::EEXIST => {
            // A leftover link of ours may hold the name, so delete it and retry. The retry reports any other cause.
            let _ = socket.ask_one(request::delete_link(passing));
            socket.ask_one(make)
        }
        made => made,
    }
}

/// Moves a link from the socket's namespace to another, where it gets its final name. Deletes it if that fails.
pub(super) fn move_on(
    socket: &mut Socket,
    passing: &LinkName,
    namespace: &Namespace,
    link: &LinkName,
) -> Result<(), Cause> {
    let moved = route::index(socket, passing.as_str())
        .and_then(|index| socket.ask_one(request::move_to(index, link, namespace.as_fd())));
    if let Err(refusal) = moved {
        let _ = socket.ask_one(request::delete_link(passing));
        return Err(refusal.into());
    }
    Ok(())
}
