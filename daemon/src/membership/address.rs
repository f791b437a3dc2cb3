//! The address by which the other hosts know this one.

use anyhow::Context;
use shoal_common::{Invalid, node::NodeDescription};
use shoal_rt::incoming;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use tokio::net::TcpListener;
use tonic::Status;

use super::{Cluster, failed, joined::Joined};

impl Cluster {
    pub(super) async fn describe(&self, control_addr: SocketAddr) -> anyhow::Result<NodeDescription> {
        let hostname = nix::unistd::gethostname().context("cannot read the host's name")?;
        let described = self.host.describe(hostname.to_string_lossy().into_owned(), control_addr, control_addr.ip());
        let (default_bridge, generic) = (self.config.default_bridge.clone(), self.config.generic.clone());
        Ok(NodeDescription { default_bridge, generic, ..described.await? })
    }

    /// Describes this host, which is in a cluster. If it does not have its address any more, takes the configured one. It
    /// takes no other by itself: links may still come up, and there may be several.
    pub(super) async fn located(&self, mut joined: Joined) -> anyhow::Result<(Joined, NodeDescription)> {
        let before = joined.control_addr;
        let gone = match self.describe(before).await {
            Ok(description) => return Ok((joined, description)),
            Err(gone) => gone,
        };
        let Some(ip) = self.config.advertise_addr.filter(|ip| *ip != before.ip()) else {
            return Err(
                gone.context("if the address of this host has changed, set advertise-addr in its configuration")
            );
        };
        joined.control_addr.set_ip(ip);
        let description = self.describe(joined.control_addr).await?;
        joined.store(&self.config.joined()).context("cannot record the new address")?;
        tracing::warn!(%before, now = %joined.control_addr, "the address of this host has changed");
        Ok((joined, description))
    }

    pub(super) fn listen(&self) -> Result<TcpListener, Status> {
        incoming::listen(self.config.listen_addr)
            .map_err(|e| Status::failed_precondition(format!("cannot listen on {}: {}", e.addr, e.source)))
    }

    /// Taken from the command line, else from the configuration. Else it is the address from which this host reaches
    /// `manager`, or that of the default route's link.
    pub(super) async fn control_addr(&self, given: &str, manager: Option<SocketAddr>) -> Result<SocketAddr, Status> {
        let port = self.config.listen_addr.port();
        if !given.is_empty() {
            return given
                .parse::<SocketAddr>()
                .or_else(|_| given.parse::<IpAddr>().map(|ip| (ip, port).into()))
                .map_err(|_| {
                    let expected = "an IP address of this host, or IP:PORT";
                    Status::invalid_argument(Invalid::new("advertise-addr", given, expected).to_string())
                });
        }
        let ip = match (self.config.advertise_addr, manager) {
            (Some(ip), _) => ip,
            (None, Some(manager)) => source_towards(manager).map_err(failed)?,
            (None, None) => self.host.kernel().default_advertise_addr().await.map_err(failed)?,
        };
        Ok((ip, port).into())
    }
}

/// The address that the kernel gives to packets for `manager`. Sends nothing.
fn source_towards(manager: SocketAddr) -> anyhow::Result<IpAddr> {
    let any = if manager.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { IpAddr::from(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind((any, 0)).context("cannot open a socket")?;
    socket.connect(manager).with_context(|| format!("this host has no route to {manager}"))?;
    Ok(socket.local_addr().context("cannot read the address of a socket")?.ip())
}
