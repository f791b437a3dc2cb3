//! The agent's interface to the kernel of this host.

use parking_lot::Mutex;
use shoal_common::NetworkId;
use shoal_common::{Mtu, WorkloadId, assignment::GuestAssignment, guest::GuestSpec};
use shoal_plan::{
    Backend, Flow, Ns, Op, World, announcements,
    capacity::Capacity,
    firewall::{Inlets, Ruleset},
    nft::Family,
};
use std::{
    collections::BTreeSet,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::process::{Child, Command};

use ipnet::IpNet;
use shoal_common::LinkName;
use shoal_tunnel::PrivateKey;

use crate::{
    announce, apply,
    blocking::blocking,
    capacity,
    error::Error,
    firewall, floating, flows,
    handle::NetNs,
    monitor::Changes,
    namespaces::{Adopted, Namespaces},
    netlink::conntrack::Connection,
    netlink::{Refusal, route, wireguard::Wireguard},
    netns, observe,
    ours::is_ours,
    probe::{self, Probe},
    underlay::{self, HostFacts},
};

/// Where namespaces and records about the kernel are stored.
#[derive(Debug, Clone)]
pub struct KernelConfig {
    /// Network namespaces are files in `run_dir/netns`. A reboot must empty this directory, as it empties the kernel:
    /// use one below `/run`.
    pub run_dir: PathBuf,
    /// The host's network namespace. Default: that of the thread that calls [`Kernel::open`].
    pub host_ns: Option<PathBuf>,
    /// The program to start as `PROGRAM tunnel …` for each WireGuard link, if the kernel has no WireGuard.
    pub program: PathBuf,
}

/// Reads, changes and watches the kernel's networking. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Kernel {
    inner: Arc<Namespaces>,
    /// If the host is behind NAT: its advertised address, and the local address that the router translates it to.
    translation: Arc<Mutex<Option<(IpAddr, IpAddr)>>>,
}

impl Kernel {
    /// Opens the host's namespace and prepares the directory for ours. Needs CAP_NET_ADMIN and CAP_SYS_ADMIN, and a
    /// tokio runtime.
    pub fn open(config: KernelConfig) -> Result<Self, Error> {
        let KernelConfig { run_dir, host_ns, program } = config;
        Ok(Self { inner: Arc::new(Namespaces::open(run_dir, host_ns, program)?), translation: Arc::default() })
    }

    /// New WireGuard links get this key, and the cluster's tunnel is replaced if it has another.
    pub fn use_key(&self, key: PrivateKey) {
        *self.inner.key.lock() = Some(key);
    }

    /// Whether this host has the kernel's WireGuard, or what the one in user space needs.
    pub async fn has_tunnels(&self) -> bool {
        let inner = self.inner.clone();
        blocking(move || shoal_tunnel::is_available() || matches!(inner.host().enter(Wireguard::open), Ok(Ok(_)))).await
    }

    /// The name of another program's VXLAN link at this port. It shares its socket with our VXLAN links, but not with WireGuard.
    pub async fn foreign_vxlan(&self, port: u16) -> Result<Option<String>, Error> {
        let inner = self.inner.clone();
        let links = blocking(move || route::links(&mut inner.host().route())).await;
        let links = links.map_err(|source| Error::Observe { ns: Ns::Host, what: "links", source })?;
        let found = links.iter().find(|link| !is_ours(link) && route::is_vxlan_at(link, port));
        Ok(found.and_then(route::name).map(ToOwned::to_owned))
    }

    /// Lists the host's namespace, those of guests, and all that we or an earlier daemon have created.
    pub fn namespaces(&self) -> Result<BTreeSet<Ns>, Error> {
        self.inner.list()
    }

    /// Reads the state of these namespaces. Those that do not exist are missing from the result.
    pub async fn observe(&self, namespaces: &BTreeSet<Ns>) -> Result<World, Error> {
        let (inner, namespaces) = (self.inner.clone(), namespaces.clone());
        blocking(move || observe::world(&inner, &namespaces)).await
    }

    /// Applies one op.
    pub async fn apply(&self, op: &Op) -> Result<(), Box<apply::OpError>> {
        match self.apply_all(std::slice::from_ref(op)).await.pop() {
            None => Ok(()),
            Some((_, error)) => Err(error.into()),
        }
    }

    /// The translated connections of a sandbox that these backends answer.
    pub async fn flows(&self, sandbox: Ns, backends: Vec<Backend>) -> Result<BTreeSet<Flow>, Error> {
        let inner = self.inner.clone();
        blocking(move || flows::of_backends(&inner, sandbox, &backends)).await
    }

    /// The connections that this host tracks on an overlay.
    pub async fn connections(&self, network: NetworkId) -> Result<Vec<Connection>, Error> {
        let inner = self.inner.clone();
        blocking(move || flows::connections(&inner, Ns::Sandbox(network))).await
    }

    /// The headers of the packets that the policy of an overlay has dropped on this host since the last call.
    pub async fn dropped(&self, network: NetworkId) -> Result<Vec<Vec<u8>>, Error> {
        let (inner, ns) = (self.inner.clone(), Ns::Sandbox(network));
        blocking(move || {
            let dropped = inner.namespace(ns)?.map_or(Ok(Vec::new()), |namespace| namespace.dropped());
            dropped.map_err(|source| Error::Observe { ns, what: "dropped packets", source })
        })
        .await
    }

    /// Applies all ops in order; a failure does not stop the rest. Returns each failure with its index in `ops`.
    /// New addresses are announced to their neighbours afterwards.
    pub async fn apply_all(&self, ops: &[Op]) -> Vec<(usize, apply::OpError)> {
        let (inner, ops) = (self.inner.clone(), ops.to_vec());
        blocking(move || {
            let failed = apply::all(&inner, &ops);
            let is_done = |(at, _): &(usize, &Op)| failed.binary_search_by_key(at, |(at, _)| *at).is_err();
            announce::begin(&inner, announcements(ops.iter().enumerate().filter(is_done).map(|(_, op)| op)));
            failed
        })
        .await
    }

    /// Asks the LAN behind a link of the host for these addresses. Returns one that another machine has.
    pub async fn answered(&self, link: LinkName, addresses: Vec<IpNet>) -> Option<IpAddr> {
        let inner = self.inner.clone();
        blocking(move || {
            let probes = addresses.into_iter().filter_map(|address| Probe::open(inner.host(), &link, address).ok());
            probe::run(probes.collect()).into_iter().flatten().map(|(ip, _)| ip).next()
        })
        .await
    }

    /// Reports changes in the host's namespace and in each one that was observed. There may be only one consumer.
    pub fn changes(&self) -> Changes {
        self.inner.changes()
    }

    /// The file of the namespace, for starting a process in it.
    pub fn netns_path(&self, ns: Ns) -> PathBuf {
        self.inner.path(ns)
    }

    /// Whether the namespace of a guest exists.
    pub fn has_guest(&self, guest: &GuestSpec) -> bool {
        let found = netns::identity(Path::new(&guest.netns)).ok().flatten();
        found.is_some_and(|found| found.inode() == guest.inode)
    }

    /// Uses a namespace that another runtime has created. Returns whether it exists.
    pub fn adopt(&self, id: WorkloadId, guest: &GuestAssignment) -> bool {
        let GuestSpec { netns, inode, key, .. } = &guest.spec;
        let exists = self.has_guest(&guest.spec);
        if exists {
            let adopted =
                || Adopted { path: netns.into(), inode: *inode, link: key.link.clone(), mac: guest.endpoint.mac };
            self.inner.adopted().entry(id).or_insert_with(adopted);
        }
        exists
    }

    /// The inode of the network namespace at `path`. `None`: there is none, or it is the host's own.
    pub fn foreign_netns(&self, path: &Path) -> io::Result<Option<u64>> {
        let host = netns::identity(&self.inner.path(Ns::Host))?;
        Ok(netns::identity(path)?.filter(|found| Some(*found) != host).map(|found| found.inode()))
    }

    /// Whether the file of the namespace exists.
    pub fn has_netns(&self, ns: Ns) -> bool {
        self.inner.path(ns).exists()
    }

    /// A handle on a namespace, for opening sockets in it.
    pub fn netns(&self, ns: Ns) -> Result<NetNs, Error> {
        let opened = netns::open(&self.inner.path(ns)).map_err(|source| Error::Open { ns, source })?;
        opened.map(NetNs::from).ok_or(Error::Absent(ns))
    }

    /// Checks that the kernel supports our own timeout for idle connections. Otherwise returns its refusal.
    pub async fn keeps_idle(&self) -> Result<(), Refusal> {
        let inner = self.inner.clone();
        let table = shoal_plan::nft::idle();
        blocking(move || crate::nft::can(inner.host(), Family::Idle, &table.chains)).await
    }

    /// Checks that rules may change the headers of a packet. Some kernels refuse that in a user namespace.
    pub async fn rewrites(&self) -> Result<(), Refusal> {
        let inner = self.inner.clone();
        let table = shoal_plan::nft::hops();
        blocking(move || crate::nft::can(inner.host(), Family::Hops, &table.chains)).await
    }

    /// Detects whether the host is behind NAT. Returns `None` if a link has the advertised address. Otherwise returns
    /// `local`, provided that a router could translate the advertised address to it.
    pub async fn locate(&self, advertise: IpAddr, local: Option<IpAddr>) -> Result<Option<IpAddr>, Error> {
        let inner = self.inner.clone();
        blocking(move || Ok(underlay::locate(&mut inner.host().route(), advertise, local, is_ours)?)).await
    }

    /// Stores the result of [`Kernel::locate`], for this `Kernel` and all its clones.
    pub fn translate(&self, advertise: IpAddr, local: Option<IpAddr>) {
        *self.translation.lock() = local.map(|local| (advertise, local));
    }

    /// The local address that receives packets sent to `advertise`. The two differ only behind NAT.
    pub fn local_address(&self, advertise: IpAddr) -> IpAddr {
        let translation = *self.translation.lock();
        translation.filter(|(from, _)| *from == advertise).map_or(advertise, |(_, local)| local)
    }

    /// The floating addresses that the host has now, in order.
    pub async fn floating(&self) -> Result<Vec<IpAddr>, Refusal> {
        let inner = self.inner.clone();
        let all = blocking(move || route::addresses(&mut inner.host().route())).await?;
        Ok(floating::held(&all).into_iter().map(|(ip, _)| ip).collect())
    }

    /// Removes all floating addresses. A failure does not stop the rest; returns the first.
    pub async fn release_floating(&self) -> Result<(), Refusal> {
        let inner = self.inner.clone();
        blocking(move || {
            let mut socket = inner.host().route();
            let held = floating::held(&route::addresses(&mut socket)?);
            held.into_iter().map(|(ip, link)| floating::release(&mut socket, ip, link)).fold(Ok(()), Result::and)
        })
        .await
    }

    /// Starts a process in the host's namespace.
    pub fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        self.inner.host().enter(|| {
            let _context = self.inner.runtime().enter();
            command.spawn()
        })?
    }

    /// Facts about the host's own network. `advertise` is the address at which other hosts reach this one.
    pub async fn host_facts(&self, advertise: IpAddr) -> Result<HostFacts, Error> {
        let (inner, local) = (self.inner.clone(), self.local_address(advertise));
        blocking(move || Ok(underlay::facts(&mut inner.host().route(), advertise, local, is_ours)?)).await
    }

    /// The rules of other programs that filter this host's packets.
    pub async fn foreign_rules(&self) -> Result<Vec<Ruleset>, Error> {
        let inner = self.inner.clone();
        let failed = |source| Error::Observe { ns: Ns::Host, what: "firewalls", source };
        blocking(move || firewall::foreign(inner.host()).map_err(failed)).await
    }

    /// The host's own links to other machines.
    pub async fn inlets(&self) -> Result<Inlets, Error> {
        let inner = self.inner.clone();
        let failed = |source| Error::Observe { ns: Ns::Host, what: "links", source };
        blocking(move || firewall::inlets(inner.host()).map_err(failed)).await
    }

    /// Checks that the kernel can let the input rules judge the clients of published ports.
    pub async fn readmits(&self) -> Result<(), Refusal> {
        let inner = self.inner.clone();
        blocking(move || firewall::readmits(inner.host())).await
    }

    /// The routing rules of other programs in the host's namespace.
    pub async fn other_routing(&self) -> Result<shoal_plan::routing::others::OtherRouting, Error> {
        let inner = self.inner.clone();
        let failed = |source| Error::Observe { ns: Ns::Host, what: "routing rules", source };
        let rules =
            blocking(move || crate::netlink::routing::others(&mut inner.host().route()).map_err(failed)).await?;
        Ok(shoal_plan::routing::others::OtherRouting::of(&rules))
    }

    /// Those of the host's links that have a strict reverse path filter.
    pub async fn strict_links(
        &self,
        mut links: Vec<shoal_common::LinkName>,
    ) -> Result<Vec<shoal_common::LinkName>, Error> {
        let inner = self.inner.clone();
        let filter = |link: &str| crate::sysctl::number(&format!("net/ipv4/conf/{link}/rp_filter"));
        // The kernel takes the larger of the two values, and 2 means a loose filter.
        let read = move || {
            links.retain(|link| filter("all").max(filter(link.as_str())) == Some(1));
            links
        };
        blocking(move || inner.host().enter(read).map_err(|source| Error::Sysctl { ns: Ns::Host, source })).await
    }

    /// How full the kernel's tables are.
    pub async fn capacity(&self) -> Result<Capacity, Error> {
        let inner = self.inner.clone();
        blocking(move || capacity::read(&inner)).await
    }

    /// The MTU of the link at which packets to this address arrive.
    pub async fn underlay_mtu(&self, advertise: IpAddr) -> Result<Mtu, Error> {
        let (inner, local) = (self.inner.clone(), self.local_address(advertise));
        blocking(move || Ok(underlay::mtu(&mut inner.host().route(), local, is_ours)?)).await
    }

    /// The addresses that this host could advertise.
    pub async fn candidates(&self) -> Result<underlay::Candidates, Error> {
        let inner = self.inner.clone();
        blocking(move || Ok(underlay::candidates(&mut inner.host().route(), is_ours)?)).await
    }

    /// The address at which other hosts most likely reach this one.
    pub async fn default_advertise_addr(&self) -> Result<IpAddr, Error> {
        let inner = self.inner.clone();
        blocking(move || Ok(underlay::default_advertise_addr(&mut inner.host().route(), is_ours)?)).await
    }
}
