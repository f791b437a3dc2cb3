//! Applies the ops of a plan.
//!
//! Requests to the same namespace are sent in one batch. The batch ends where a request needs the index of a link that
//! an earlier request creates. If the requested state already holds (the address exists, the route is gone), the op
//! counts as done.

mod lan;
mod links;
mod refusal;
mod tunnels;

use nix::errno::Errno;
use rtnetlink::packet_route::link::{InfoKind, LinkMessage};
use shoal_common::LinkName;
use shoal_plan::{Ns, Op, nft::Family};
use std::{collections::BTreeMap, io, os::fd::AsFd, sync::Arc};

use crate::{
    error::Error,
    firewall,
    namespace::Namespace,
    namespaces::Namespaces,
    netlink::{
        Refusal, Socket, reentry,
        request::{self, VethEnd},
        route, routing,
    },
    nft, sysctl,
};

use lan::is_on_lan;
pub use refusal::{Cause, OpError};
use refusal::{is_true_already, takes_away};

/// Applies all ops in order. Returns each failure with its index in `ops`.
pub(crate) fn all(kernel: &Namespaces, ops: &[Op]) -> Vec<(usize, OpError)> {
    let mut run = Run { kernel, ops, batch: None, failed: BTreeMap::new() };
    let mut next = 0;
    while next < ops.len() {
        // Writing a sysctl needs a thread in the namespace. Use one thread for all consecutive ones.
        let sysctls = ops[next..].iter().take_while(|op| sysctl_of(op, ops[next].ns()).is_some()).count();
        if sysctls > 0 {
            run.sysctls(next, sysctls);
            next += sysctls;
            continue;
        }
        if is_on_lan(&ops[next]) && !ops[..next].last().is_some_and(is_on_lan) {
            run.probe(next);
        }
        if !run.failed.contains_key(&next)
            && let Err(cause) = run.one(next)
        {
            run.fail(next, cause);
        }
        next += 1;
    }
    run.flush();
    run.failed.into_iter().map(|(at, cause)| (at, OpError { op: ops[at].clone(), cause })).collect()
}

fn sysctl_of(op: &Op, of: Ns) -> Option<(&str, &str)> {
    match op {
        Op::SetSysctl { ns, path, value } if *ns == of => Some((path, value)),
        _ => None,
    }
}

struct Run<'a> {
    kernel: &'a Namespaces,
    ops: &'a [Op],
    batch: Option<Batch>,
    failed: BTreeMap<usize, Cause>,
}

/// Requests to one namespace that have not been sent yet.
struct Batch {
    namespace: Arc<Namespace>,
    requests: Vec<Vec<u8>>,
    /// For each request, the index of its op.
    of: Vec<usize>,
    indices: BTreeMap<LinkName, u32>,
}

impl Run<'_> {
    fn fail(&mut self, at: usize, cause: Cause) {
        self.failed.entry(at).or_insert(cause);
    }

    /// Sends the waiting requests.
    fn flush(&mut self) {
        let Some(batch) = &mut self.batch else { return };
        let (requests, of) = (std::mem::take(&mut batch.requests), std::mem::take(&mut batch.of));
        let answers = batch.namespace.route().ask(requests);
        for (at, answer) in of.into_iter().zip(answers) {
            match answer {
                Err(refusal) if !is_true_already(&self.ops[at], refusal.errno) => self.fail(at, refusal.into()),
                Ok(()) | Err(_) => {}
            }
        }
    }

    /// Sends the waiting requests and drops the batch: its link indices may become invalid.
    fn settle(&mut self) {
        self.flush();
        self.batch = None;
    }

    /// The namespace of an op. `None` if it does not exist and the op only removes something.
    fn namespace(&self, op: &Op) -> Result<Option<Arc<Namespace>>, Cause> {
        match self.kernel.namespace(op.ns()).map_err(Box::new)? {
            None if !takes_away(op) => Err(Box::new(Error::Absent(op.ns())).into()),
            found => Ok(found),
        }
    }

    fn batch(&mut self, op: &Op) -> Result<Option<&mut Batch>, Cause> {
        if self.batch.as_ref().is_none_or(|batch| batch.namespace.ns != op.ns()) {
            self.settle();
            let namespace = self.namespace(op)?;
            self.batch = namespace.map(|namespace| Batch {
                namespace,
                requests: Vec::new(),
                of: Vec::new(),
                indices: BTreeMap::new(),
            });
        }
        Ok(self.batch.as_mut())
    }

    /// Adds a request that refers to its link by name.
    fn put(&mut self, at: usize, request: Vec<u8>) -> Result<(), Cause> {
        let op = &self.ops[at];
        if let Some(batch) = self.batch(op)? {
            batch.requests.push(request);
            batch.of.push(at);
        }
        Ok(())
    }

    /// Adds a request that needs the index of its link. Sends the waiting requests first if the index is not known yet,
    /// because one of them may create the link.
    fn put_at(&mut self, at: usize, link: &LinkName, request: impl FnOnce(u32) -> Vec<u8>) -> Result<(), Cause> {
        let op = &self.ops[at];
        let Some(batch) = self.batch(op)? else { return Ok(()) };
        let index = match batch.indices.get(link) {
            Some(index) => *index,
            None => {
                self.flush();
                let Some(batch) = self.batch(op)? else { return Ok(()) };
                match route::index(&mut batch.namespace.route(), link.as_str()) {
                    Ok(index) => *batch.indices.entry(link.clone()).or_insert(index),
                    Err(refusal) if refusal.errno == Errno::ENODEV && takes_away(op) => return Ok(()),
                    Err(refusal) => return Err(refusal.into()),
                }
            }
        };
        self.put(at, request(index))
    }

    fn sysctls(&mut self, first: usize, count: usize) {
        self.settle();
        let ops = &self.ops[first..first + count];
        let written = self.namespace(&ops[0]).and_then(|namespace| {
            let Some(namespace) = namespace else { return Ok(Vec::new()) };
            let write = || ops.iter().map(|op| sysctl_of(op, op.ns()).map_or(Ok(()), |(k, v)| sysctl::write(k, v)));
            namespace.enter(|| write().collect::<Vec<_>>()).map_err(Cause::Sysctl)
        });
        match written {
            Ok(written) => {
                for (at, result) in written.into_iter().enumerate() {
                    if let Err(error) = result {
                        self.fail(first + at, Cause::Sysctl(error));
                    }
                }
            }
            Err(cause) => {
                self.fail(first, cause);
                for at in first + 1..first + count {
                    let same = || Cause::Sysctl(io::Error::other("cannot enter the namespace; see the previous error"));
                    self.fail(at, self.namespace(&self.ops[at]).err().unwrap_or_else(same));
                }
            }
        }
    }

    fn one(&mut self, at: usize) -> Result<(), Cause> {
        let op = &self.ops[at];
        if op.has_needs() {
            self.settle();
            if self.failed.keys().any(|failed| op.needs(&self.ops[*failed])) {
                return Err(Cause::Premature);
            }
        }
        match op {
            Op::AddNetns { ns } => {
                self.settle();
                self.kernel.create(*ns).map_err(Cause::Netns)
            }
            Op::DelNetns { ns } => {
                self.settle();
                self.delete_netns(*ns)
            }
            Op::SetSysctl { .. } => {
                self.sysctls(at, 1);
                Ok(())
            }
            Op::SetForwarding { settings, .. } => {
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                namespace.enter(|| sysctl::write_existing(settings)).flatten().map_err(Cause::Sysctl)
            }
            Op::LoopbackUp { .. } => self.put_at(at, &loopback(), |index| request::set_up(index, true)),
            Op::AddBridge { link, mac, mtu, marked, .. } => {
                self.put(at, request::bridge(link, *mac, *mtu))?;
                // The kernel ignores the alias when it creates a link. Both requests go into one batch, so nothing
                // happens in between.
                if *marked { self.put(at, request::mark(link)) } else { Ok(()) }
            }
            Op::Mark { link, .. } => self.put(at, request::mark(link)),
            Op::HandOver { link, record, .. } => self.put(at, request::alias(link, record.to_string())),
            Op::Impossible { why, .. } => Err(Cause::Impossible(why.clone())),
            Op::AddVxlan { .. } => {
                self.settle();
                self.add_vxlan(op)
            }
            Op::AddWireguard { .. } => {
                self.settle();
                self.add_wireguard(op)
            }
            Op::SetPeers { link, gone, come, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                tunnels::set(self.kernel, &namespace, link, gone, come)
            }
            Op::AddVeth { link, mtu, mac, peer_ns, peer, peer_mac, .. } => {
                // `put` first flushes the pending batch if it is for another namespace, such as the peer's.
                let Some(peer_namespace) = self.kernel.namespace(*peer_ns).map_err(Box::new)? else {
                    return Err(Box::new(Error::Absent(*peer_ns)).into());
                };
                let end = VethEnd { name: link, mac: *mac, mtu: *mtu };
                let peer = VethEnd { name: peer, mac: *peer_mac, mtu: *mtu };
                self.put(at, request::veth(&end, &peer, peer_namespace.as_fd()))?;
                // `peer_namespace` is held open until the kernel has read its descriptor.
                self.flush();
                drop(peer_namespace);
                Ok(())
            }
            Op::AddMacvlan { .. } => {
                self.settle();
                self.add_macvlan(op)
            }
            Op::AddVlan { .. } => {
                self.settle();
                self.add_vlan(op)
            }
            Op::DelLink { link, .. } => {
                self.put(at, request::delete_link(link))?;
                if let Some(batch) = &mut self.batch {
                    batch.indices.remove(link);
                }
                Ok(())
            }
            Op::SetMac { link, mac, .. } => {
                self.put(at, request::set(request::named(link).address(mac.0.to_vec()).build()))
            }
            Op::SetMtu { link, mtu, .. } => self.put(at, request::set(request::named(link).mtu(mtu.get()).build())),
            Op::SetMaster { link, master: None, .. } => {
                self.put(at, request::set(request::named(link).nocontroller().build()))
            }
            Op::SetMaster { link, master: Some(master), .. } => {
                self.put_at(at, master, |index| request::set(request::named(link).controller(index).build()))
            }
            Op::SetPort { link, port, .. } => self.put_at(at, link, |index| request::port(index, *port)),
            Op::SetUp { link, up, .. } => self.put_at(at, link, |index| request::set_up(index, *up)),
            Op::AddAddress { link, address, .. } | Op::AddLanAddress { link, address, .. } => {
                self.put_at(at, link, |index| request::add_address(index, *address))
            }
            Op::DelAddress { link, address, .. } => {
                self.put_at(at, link, |index| request::delete_address(index, *address))
            }
            Op::AddFdb { link, entry, .. } => {
                self.put_at(at, link, |index| request::append_forwarding(index, entry.mac, entry.dst))
            }
            Op::DelFdb { link, entry, .. } => {
                self.put_at(at, link, |index| request::delete_forwarding(index, entry.mac, entry.dst))
            }
            Op::AddBridgeFdb { link, mac, .. } => self.put_at(at, link, |index| request::set_port(index, *mac)),
            Op::DelBridgeFdb { link, mac, .. } => self.put_at(at, link, |index| request::delete_port(index, *mac)),
            Op::SetNeighbour { link, entry, .. } => {
                self.put_at(at, link, |index| request::set_neighbour(index, entry.ip, entry.mac))
            }
            Op::DelNeighbour { link, ip, .. } => self.put_at(at, link, |index| request::delete_neighbour(index, *ip)),
            Op::AddRoute { route, .. } => {
                self.put_at(at, &route.link, |index| request::add_route(route.to, route.via, index))
            }
            Op::DelRoute { route, .. } => {
                self.put_at(at, &route.link, |index| request::delete_route(route.to, route.via, index))
            }
            Op::AddRouting { link, routing, .. } if routing.via().is_some() => {
                self.put_at(at, link, |index| routing::add(routing, Some(index)))
            }
            Op::AddRouting { routing, .. } => self.put(at, routing::add(routing, None)),
            Op::DelRouting { routing, .. } => self.put(at, routing::delete(routing)),
            Op::AddReentry { index, .. } | Op::DelReentry { index, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                let change = if takes_away(op) { reentry::delete } else { reentry::add };
                Ok(change(&mut namespace.route(), *index)?)
            }
            Op::ReplaceTable { family, chains, digest, leads, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                Ok(nft::replace(&namespace, *family, digest, chains, leads)?)
            }
            Op::ChangeTable { family, gone, come, before, digest, leads, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                Ok(nft::change(&namespace, *family, &nft::Change { gone, come, before, digest, leads })?)
            }
            Op::DelTable { family, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                Ok(nft::delete(&namespace, *family)?)
            }
            Op::ForgetFlows { flows, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                let forgotten = crate::flows::forget(&namespace, flows)?;
                tracing::debug!(ns = %namespace.ns, forgotten, "deleted stale tracked connections");
                Ok(())
            }
            Op::SetFirewall { firewall, gone, come, at, .. } => {
                self.settle();
                let Some(namespace) = self.namespace(op)? else { return Ok(()) };
                firewall::change(&namespace, *firewall, gone, come, *at).map_err(Cause::Firewall)
            }
        }
    }

    /// The kernel destroys a namespace asynchronously. Until then, its vxlan links hold their VNI, its macvlan links their
    /// parent and its WireGuard links their port, and creating the same links again would fail. So delete these links
    /// first.
    fn delete_netns(&self, ns: Ns) -> Result<(), Cause> {
        if let Ok(Some(namespace)) = self.kernel.namespace(ns) {
            if let Ns::Guest(guest) = ns {
                // Delete our link, because the namespace may live on, and its runtime may reuse the link's name at
                // once.
                let adopted = self.kernel.adopted().get(&guest).cloned();
                let is_shared = self.kernel.adopted().iter().any(|(other, adopted_too)| {
                    *other != guest && adopted.as_ref().is_some_and(|ours| ours.inode == adopted_too.inode)
                });
                if !is_shared {
                    nft::delete(&namespace, Family::Inet)?;
                }
                delete_links(&mut namespace.route(), |link| {
                    adopted.as_ref().is_some_and(|ours| {
                        route::name(link) == Some(ours.link.as_str()) && route::mac(link) == Some(ours.mac)
                    })
                })?;
            } else {
                delete_links(&mut namespace.route(), holds)?;
            }
        }
        self.kernel.delete(ns).map_err(Cause::Netns)
    }
}

fn holds(link: &LinkMessage) -> bool {
    matches!(route::kind(link), Some(InfoKind::Vxlan | InfoKind::MacVlan | InfoKind::Wireguard | InfoKind::Tun))
}

fn delete_links(socket: &mut Socket, these: impl Fn(&LinkMessage) -> bool) -> Result<(), Refusal> {
    let links = route::links(socket)?;
    let holders = links.iter().filter(|link| these(link)).filter_map(route::name);
    let requests = holders.filter_map(|name| Some(request::delete_link(&name.parse().ok()?))).collect();
    for answer in socket.ask(requests) {
        match answer {
            Err(refusal) if refusal.errno != Errno::ENODEV => return Err(refusal),
            Ok(()) | Err(_) => {}
        }
    }
    Ok(())
}

fn loopback() -> LinkName {
    "lo".parse().expect("lo is a link name")
}
