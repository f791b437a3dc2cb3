//! The address that this host advertises to the others. Behind NAT, as with the public addresses of clouds, it is on
//! none of the host's links.

use anyhow::Context;
use shoal_common::{Invalid, node::NodeDescription};
use shoal_rt::incoming;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use tokio::net::TcpListener;
use tonic::Status;

use super::{
    Cluster, failed,
    joined::{AddressOrigin, Joined},
};

/// How many addresses or links a message names.
const LISTED_MAX: usize = 8;

impl Cluster {
    pub(super) async fn describe(
        &self,
        control_addr: SocketAddr,
        origin: AddressOrigin,
    ) -> anyhow::Result<NodeDescription> {
        let hostname = nix::unistd::gethostname().context("cannot read the host's name")?;
        self.host.kernel().translate(control_addr.ip(), origin.local);
        let described = self.host.describe(hostname.to_string_lossy().into_owned(), control_addr, control_addr.ip());
        let (default_bridge, generic) = (self.config.default_bridge.clone(), self.config.generic.clone());
        Ok(NodeDescription { default_bridge, generic, version: self.build.node_version(), ..described.await? })
    }

    /// Describes this host when its daemon starts in a cluster. The host switches to the configured address if that
    /// setting has changed, or if it has lost its old address. It never picks another address by itself, because links
    /// may still come up, and there may be several.
    pub(super) async fn located(&self, before: Joined) -> anyhow::Result<(Joined, NodeDescription)> {
        let (was, configured) = (before.control_addr, self.config.advertise_addr);
        let has_changed = before.origin.is_some_and(|origin| origin.configured != configured);
        let mut ip = configured.filter(|_| has_changed).unwrap_or(was.ip());
        let mut origin = self.origin_at_restart(ip, &before).await;
        if let Some(other) = configured.filter(|other| *other != ip && origin.is_err()) {
            (ip, origin) = (other, self.origin_at_restart(other, &before).await);
        }
        let origin = origin.context(
            "if the address of this host has changed, set advertise-addr in its configuration (if a router \
             translates it, also set listen-addr to the private one). If the managers have new addresses too, then run 'shoal \
             join MANAGER_ADDRESS', which keeps this node. If this machine is a copy of another, drop the identity that it has \
             copied: shoal daemon --forget",
        )?;
        let joined = Joined { control_addr: (ip, was.port()).into(), origin: Some(origin), ..before.clone() };
        let description = self.describe(joined.control_addr, origin).await?;
        if ip != was.ip() {
            joined.store(&self.config.joined()).context("cannot record the new address")?;
            tracing::warn!(before = %was, now = %joined.control_addr, "the address of this host has changed");
        } else if joined != before
            && let Err(error) = joined.store(&self.config.joined())
        {
            // A full disk must not keep the daemon from starting.
            tracing::warn!(%error, "cannot record the settings of this host's address");
        }
        Ok((joined, description))
    }

    /// Decides at a restart whether the advertised address is behind NAT. A missing address may also be lost, or on a link that
    /// is not up yet. So NAT is assumed only if it was used before, or if the settings name both addresses.
    async fn origin_at_restart(&self, advertised: IpAddr, before: &Joined) -> anyhow::Result<AddressOrigin> {
        let listening = self.listening(advertised);
        let local = match before.origin.and_then(|origin| origin.local) {
            Some(local) => {
                let is_here = local.is_ipv4() == advertised.is_ipv4() && UdpSocket::bind((local, 0)).is_ok();
                listening.or(is_here.then_some(local)).or(self.source_towards(advertised).await.ok())
            }
            None => listening.filter(|_| self.config.advertise_addr == Some(advertised)),
        };
        self.origin(advertised, local).await
    }

    /// `local` is the address at which packets arrive if no link has the advertised one.
    async fn origin(&self, advertised: IpAddr, local: Option<IpAddr>) -> anyhow::Result<AddressOrigin> {
        let local = self.host.kernel().locate(advertised, local).await.context("cannot read the host's network")?;
        Ok(AddressOrigin { local, configured: self.config.advertise_addr })
    }

    /// The single address at which the daemon listens, if NAT could map the advertised address to it.
    fn listening(&self, advertised: IpAddr) -> Option<IpAddr> {
        self.config.listens_only_at().filter(|ip| ip.is_ipv4() == advertised.is_ipv4())
    }

    pub(super) fn listen(&self) -> Result<TcpListener, Status> {
        incoming::listen(self.config.listen_addr)
            .map_err(|e| Status::failed_precondition(format!("cannot listen on {}: {}", e.addr, e.source)))
    }

    /// Chooses the address to advertise. The command line comes first, then the configuration, then the address from
    /// which this host reaches `manager`, and last that of the default route's link.
    pub(super) async fn control_addr(
        &self,
        given: &str,
        manager: Option<SocketAddr>,
    ) -> Result<(SocketAddr, AddressOrigin), Status> {
        let (port, manager) = (self.config.listen_addr.port(), manager.map(|manager| manager.ip()));
        let control_addr = match (given, self.config.advertise_addr, manager) {
            ("", Some(ip), _) => (ip, port).into(),
            ("", None, Some(manager)) => (self.source_towards(manager).await.map_err(failed)?, port).into(),
            ("", None, None) => (self.host.kernel().default_advertise_addr().await.map_err(failed)?, port).into(),
            (_, _, _) => self.named(given, manager).await?,
        };
        Ok((control_addr, self.origin_of_new(control_addr.ip(), manager).await?))
    }

    /// The address that `--advertise-addr` names. A link stands for its address in the family of `like`, or else in IPv4.
    pub(super) async fn named(&self, given: &str, like: Option<IpAddr>) -> Result<SocketAddr, Status> {
        let port = self.config.listen_addr.port();
        if let Ok(address) = given.parse().or_else(|_| given.parse().map(|ip| SocketAddr::new(ip, port))) {
            return Ok(address);
        }
        let with_port = given.split_once(':').and_then(|(link, port)| Some((link, port.parse().ok()?)));
        let (link, port) = with_port.unwrap_or((given, port));
        let candidates = self.host.kernel().candidates().await.map_err(failed)?;
        let expected = match &candidates.of_link(link, like.is_none_or(|ip| ip.is_ipv4()))[..] {
            [ip] => return Ok((*ip, port).into()),
            [] => format!(
                "an IP address of this host, or a link that has one ({}), with an optional :PORT",
                listed(candidates.links())
            ),
            several => format!("one of the addresses of {link}, because it has several: {}", listed(several)),
        };
        Err(Status::invalid_argument(Invalid::new("advertise-addr", given, expected).to_string()))
    }

    /// Decides whether an address that this host begins to advertise is behind NAT.
    pub(super) async fn origin_of_new(&self, ip: IpAddr, manager: Option<IpAddr>) -> Result<AddressOrigin, Status> {
        let towards = manager.filter(|manager| manager.is_ipv4() == ip.is_ipv4()).unwrap_or(ip);
        let local = self.listening(ip).or(self.source_towards(towards).await.ok());
        self.origin(ip, local).await.map_err(failed)
    }

    /// Warns if the first host of a cluster has chosen its address by itself, and has others.
    pub(super) async fn warning_of_choice(&self, given: &str, chosen: IpAddr) -> Option<String> {
        if !given.is_empty() || self.config.advertise_addr.is_some() {
            return None;
        }
        let candidates = self.host.kernel().candidates().await.ok()?;
        let others = candidates.besides(chosen);
        let (_, example) = others.first()?;
        Some(format!(
            "this host advertises {chosen}, but it also has {}. If the other hosts should use one of those, run 'shoal leave \
             --force', and repeat this command with a flag such as --advertise-addr {example}",
            listed(others.iter().map(|(link, ip)| format!("{ip} on {link}")))
        ))
    }

    /// Whether this host has a route to a manager's advertised address, and does not have that address itself.
    pub(super) async fn is_elsewhere(&self, manager: IpAddr) -> bool {
        self.source_towards(manager).await.is_ok_and(|source| source != manager && !source.is_loopback())
    }

    /// The lasting address from which this host reaches `other`.
    async fn source_towards(&self, other: IpAddr) -> anyhow::Result<IpAddr> {
        let source = preferred_source(other)?;
        Ok(self.host.kernel().candidates().await.context("cannot read the host's network")?.lasting(source))
    }
}

/// Joins the first [`LISTED_MAX`] items with commas.
fn listed(items: impl IntoIterator<Item = impl ToString>) -> String {
    let mut items = Vec::from_iter(items.into_iter().map(|item| item.to_string()));
    if items.len() > LISTED_MAX {
        items.splice(LISTED_MAX.., ["and others".to_owned()]);
    }
    items.join(", ")
}

/// The source address that the kernel chooses for packets to `other`. Nothing is sent.
fn preferred_source(other: IpAddr) -> anyhow::Result<IpAddr> {
    let any = if other.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).context("cannot open a socket")?;
    socket
        .connect((other, crate::config::DEFAULT_PORT))
        .with_context(|| format!("this host has no route to {other}"))?;
    Ok(socket.local_addr().context("cannot read the address of a socket")?.ip())
}
