//! The plugin server that Docker Engine calls, so that its containers can be on Shoal's networks.
//!
//! Docker retries an unanswered call to a plugin for 15 s, which would block `docker stop` while the daemon is down. So
//! the server is a process of its own. The daemon starts it, and a new daemon replaces it.
//!
//! Docker never names the container, and moves the link itself. So a guest whose link stays on the host for a minute is
//! released.

use axum::{
    Router,
    body::Bytes,
    http::{StatusCode, Uri},
};
use ipnet::IpNet;
use shoal_common::{
    Invalid,
    guest::Wiring,
    port::{PortSpec, Protocol},
};
use shoal_guest::docker::{self, Answer, Call, Endpoint, Pool};
use shoal_proto::pb;
use shoal_rt::durable;
use std::{
    ffi::OsString,
    fs, io,
    net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tokio::time::{sleep, timeout};

use super::call::{CallError, Daemon, ErrorKind};
use crate::http;

pub const VERB: &str = "docker-plugin";

/// How long a request may wait for a daemon that starts again.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the managers may take to release the address of a container that was never connected.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long an address stays reserved. Docker prepares the container between requesting the address and creating the
/// endpoint.
const LEASE: Duration = Duration::from_secs(120);
/// Distinguishes the leases of this plugin from others.
const LEASE_PREFIX: &str = "docker-";
/// The name that Shoal records for the link of an endpoint. Docker chooses the real name in the container.
const LINK: &str = "eth0";
/// The time in which the daemon reports a port that it has opened.
const PORT_REPORT: Duration = Duration::from_millis(500);
/// How often a plugin server checks whether another one has replaced it.
const LEASE_CHECK: Duration = Duration::from_secs(1);

/// A file that says which plugin server answers Docker on this host: the last one that wrote it.
#[derive(Debug)]
pub(crate) struct PluginLease(PathBuf);

impl PluginLease {
    pub(crate) fn of(run_dir: &Path) -> Self {
        Self(run_dir.join("docker-plugin"))
    }

    /// Makes the current plugin server exit.
    pub(crate) fn clear(&self) {
        if let Err(error) = fs::remove_file(&self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "cannot stop the plugin server for Docker");
        }
    }

    /// Returns when another plugin has taken the lease, or a daemon has cleared it.
    async fn until_lost(&self) {
        let name = format!("{:016x}", rand::random::<u64>());
        while let Err(error) = fs::write(&self.0, &name) {
            tracing::warn!(%error, "cannot tell earlier plugin servers for Docker to stop");
            sleep(LEASE_CHECK).await;
        }
        while fs::read_to_string(&self.0).is_ok_and(|holder| holder == name) {
            sleep(LEASE_CHECK).await;
        }
    }
}

/// Answers Docker until another plugin takes the lease.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut next = || args.next().map(PathBuf::from);
    let (Some(daemon), Some(socket), Some(run_dir), Some(data_dir), None) = (next(), next(), next(), next(), next())
    else {
        return super::fail(format!("{VERB} is an internal command: only the daemon runs it"));
    };
    shoal_rt::telemetry::init();
    let plugin = Plugin { daemon: Daemon::at(Some(daemon)).patiently(TIMEOUT), networks: data_dir.join("docker") };
    super::finish(async move {
        let answer = async move |uri: Uri, body: Bytes| {
            let (status, json) = plugin.answer(uri.path(), &body).await;
            http::json_text(status, json)
        };
        let listener = http::listen("Docker", || http::unix(&socket)).await;
        let file = identity(&socket);
        let lease = PluginLease::of(&run_dir);
        // Docker repeats a request whose connection broke, but without its body (`callWithRetry` in moby's pkg/plugins).
        http::serve_until("Docker", listener, Router::new().fallback(answer), lease.until_lost()).await;
        if identity(&socket) == file {
            let _ = fs::remove_file(&socket);
        }
        ExitCode::SUCCESS
    })
}

fn identity(file: &Path) -> Option<(u64, u64)> {
    fs::metadata(file).ok().map(|found| (found.dev(), found.ino()))
}

#[derive(Debug, Clone)]
struct Plugin {
    daemon: Daemon,
    /// A directory with one file for each of Docker's networks, which holds the name of Shoal's network. Docker sends
    /// that name only when it creates the network.
    networks: PathBuf,
}

impl Plugin {
    async fn answer(&self, path: &str, body: &[u8]) -> (StatusCode, String) {
        let call = match docker::read(path, body) {
            Ok(Some(call)) => call,
            Ok(None) => return (StatusCode::NOT_FOUND, docker::failure(&format!("there is no call {path}"))),
            Err(invalid) => return (StatusCode::BAD_REQUEST, docker::failure(&invalid.to_string())),
        };
        match self.carry_out(call).await {
            Ok(answer) => (StatusCode::OK, answer.json()),
            Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, docker::failure(&error.why)),
        }
    }

    async fn carry_out(&self, call: Call) -> Result<Answer, CallError> {
        match call {
            Call::Fixed(answer) => return Ok(answer),
            Call::RequestPool { pool, subnet } => {
                let (has, gateway) = self.subnet(&pool).await?;
                if let Some(other) = subnet.filter(|subnet| *subnet != has.to_string()) {
                    return Err(refused(format!("network {} has the subnet {has}, not {other}", pool.network)));
                }
                return Ok(Answer::Pool { pool, subnet: has, gateway });
            }
            Call::RequestAddress { pool, address, is_gateway } => {
                return self.address(pool, address, is_gateway).await;
            }
            Call::ReleaseAddress { network, address } => {
                match timeout(RELEASE_TIMEOUT, self.release(network, address)).await {
                    Ok(Err(error)) if error.kind != ErrorKind::Transient => return Err(error),
                    // Other failures do no harm: an unused lease expires, and an endpoint's address is freed with the endpoint.
                    Ok(_) | Err(_) => {}
                }
            }
            Call::CreateNetwork { id, network, has_v6 } => {
                let subnets = self.daemon.subnets(&network).await?;
                if !has_v6 && subnets.iter().any(|subnet| subnet.net.addr().is_ipv6()) {
                    return Err(refused(format!(
                        "network {network} has IPv6 addresses too: use the command that 'shoal network export docker \
                         {network}' prints"
                    )));
                }
                fs::create_dir_all(&self.networks)?;
                durable::replace(&self.networks.join(id), network.as_bytes()).map_err(durable::Error::into_io)?;
            }
            Call::DeleteNetwork { id } => match fs::remove_file(self.networks.join(id)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
                Ok(()) | Err(_) => {}
            },
            Call::CreateEndpoint(endpoint) => return self.create(*endpoint).await,
            Call::Join { endpoint } => {
                let found = self.daemon.check(&endpoint, &LINK.parse()?).await?;
                let (guest, _) = found.ok_or_else(|| refused(format!("there is no endpoint {endpoint}")))?;
                let gateways = guest.addresses.iter().filter_map(|address| address.gateway).collect();
                return Ok(Answer::Joined { link: guest.host_link, gateways });
            }
            // A container must be able to stop without managers. Its ports end with its endpoint at the latest.
            Call::Publish { endpoint, ports } if ports.is_empty() => {
                let _ =
                    timeout(RELEASE_TIMEOUT, publish(&self.daemon.clone().patiently(Duration::ZERO), endpoint, &[]))
                        .await;
            }
            Call::Publish { endpoint, ports } => {
                publish(&self.daemon, endpoint.clone(), &ports).await?;
                self.refuse_taken(&endpoint, &ports).await?;
            }
            Call::DeleteEndpoint { endpoint } => self.daemon.detach(&endpoint, &LINK.parse()?).await?,
        }
        Ok(Answer::Done)
    }

    /// Fails if another program has one of the ports, as Docker's own networks do.
    ///
    /// The daemon's word alone is not enough. When a container's ports move here from another network, Docker has
    /// closed them only a moment ago, and the daemon has not tried them again yet.
    async fn refuse_taken(&self, endpoint: &str, ports: &[PortSpec]) -> Result<(), CallError> {
        let link = LINK.parse()?;
        if self.daemon.closed_port(endpoint, &link).await?.is_none() || !ports.iter().any(is_taken) {
            return Ok(());
        }
        // It may be Shoal that has opened the port meanwhile.
        sleep(PORT_REPORT).await;
        self.daemon.closed_port(endpoint, &link).await?.map_or(Ok(()), |why| Err(refused(why)))
    }

    /// Frees a leased address. It fails at once if the daemon does not run.
    async fn release(&self, network: String, address: IpAddr) -> Result<(), CallError> {
        let now = Self { daemon: self.daemon.clone().patiently(Duration::ZERO), networks: self.networks.clone() };
        if let Some(key) = now.lease(&network, address).await? {
            now.daemon.managers().await?.release_address(pb::ReleaseAddressRequest { network, key }).await?;
        }
        Ok(())
    }

    async fn create(&self, endpoint: Endpoint) -> Result<Answer, CallError> {
        let file = self.networks.join(&endpoint.network);
        let network = fs::read_to_string(&file).map_err(|error| {
            refused(format!("this Docker network was not created through Shoal's plugin ({}: {error})", file.display()))
        })?;
        let mut leases = Vec::new();
        for address in [Some(endpoint.v4.into()), endpoint.v6.map(IpAddr::V6)].into_iter().flatten() {
            leases.extend(self.lease(&network, address).await?);
        }
        let attachment = pb::Attachment {
            network,
            aliases: endpoint.names.iter().map(ToString::to_string).collect(),
            v4: endpoint.v4.to_string(),
            v6: endpoint.v6.map(|ip| ip.to_string()).unwrap_or_default(),
            mac: endpoint.mac.map(|mac| mac.to_string()).unwrap_or_default(),
            ..Default::default()
        };
        let spec = pb::GuestSpec {
            container: endpoint.id,
            link: LINK.to_owned(),
            attachment: Some(attachment),
            ports: endpoint.ports.iter().copied().map(Into::into).collect(),
            wiring: Wiring::Moved.to_string(),
            leases,
            ..Default::default()
        };
        let guest = self.daemon.attach(spec).await?;
        Ok(Answer::Endpoint { mac: endpoint.mac.is_none().then_some(guest.mac) })
    }

    /// Leases an address for Docker. A lease has one address of each family, and Docker gets one of them. The other is freed when
    /// the endpoint takes over the lease.
    async fn address(&self, pool: Pool, wish: Option<IpAddr>, is_gateway: bool) -> Result<Answer, CallError> {
        let (subnet, gateway) = self.subnet(&pool).await?;
        let (network, prefix_len) = (pool.network.clone(), subnet.prefix_len());
        if is_gateway {
            return match wish.filter(|wish| *wish != gateway) {
                Some(other) => {
                    Err(refused(format!("expected {gateway}, the gateway of network {network}, but got {other}")))
                }
                None => Ok(Answer::Address { address: gateway, prefix_len }),
            };
        }
        // The request for an IPv4 address may have reserved this one too.
        if let Some(address) = wish.filter(|_| pool.is_v6)
            && self.lease(&network, address).await?.is_some()
        {
            return Ok(Answer::Address { address, prefix_len });
        }
        let wish = wish.map(|ip| ip.to_string()).unwrap_or_default();
        let (v4, v6) = if pool.is_v6 { (String::new(), wish) } else { (wish, String::new()) };
        let key = format!("{LEASE_PREFIX}{:016x}", rand::random::<u64>());
        let life_ms = u64::try_from(LEASE.as_millis()).unwrap_or(u64::MAX);
        let request = pb::ReserveAddressRequest { network, key, v4, v6, life_ms, ..Default::default() };
        let lease = self.daemon.managers().await?.reserve_address(request).await?.into_inner();
        let given = if pool.is_v6 { &lease.v6 } else { &lease.v4 };
        let address = bare(given).ok_or_else(|| Invalid::new("address", given, "an IP address"))?;
        Ok(Answer::Address { address, prefix_len })
    }

    /// The key of the lease that this plugin has for an address.
    async fn lease(&self, network: &str, address: IpAddr) -> Result<Option<String>, CallError> {
        let request = pb::ListLeasesRequest { network: network.to_owned() };
        let leases = self.daemon.managers().await?.list_leases(request).await?.into_inner().leases;
        let has_it = |lease: &pb::Lease| [&lease.v4, &lease.v6].into_iter().any(|ip| bare(ip) == Some(address));
        let found = leases.into_iter().find(|lease| lease.key.starts_with(LEASE_PREFIX) && has_it(lease));
        Ok(found.map(|lease| lease.key))
    }

    /// The subnet of a pool, and its gateway.
    async fn subnet(&self, pool: &Pool) -> Result<(IpNet, IpAddr), CallError> {
        let found = self.daemon.subnets(&pool.network).await?;
        let found = found.into_iter().find(|subnet| subnet.net.addr().is_ipv6() == pool.is_v6);
        let family = if pool.is_v6 { "IPv6" } else { "IPv4" };
        let none = || refused(format!("network {} has no {family} subnet", pool.network));
        found.map(|subnet| (subnet.net, subnet.gateway)).ok_or_else(none)
    }
}

async fn publish(daemon: &Daemon, endpoint: String, ports: &[PortSpec]) -> Result<(), CallError> {
    let ports = ports.iter().copied().map(Into::into).collect();
    let spec = pb::GuestSpec { container: endpoint, link: LINK.to_owned(), ports, ..Default::default() };
    daemon.managers().await?.take_guest(pb::TakeGuestRequest { spec: Some(spec), only_ports: true }).await?;
    Ok(())
}

/// Whether the host cannot open this port now.
fn is_taken(port: &PortSpec) -> bool {
    let at = (port.host_ip.unwrap_or(Ipv4Addr::UNSPECIFIED.into()), port.host_port.unwrap_or(0));
    match port.protocol {
        Protocol::Tcp => TcpListener::bind(at).is_err(),
        Protocol::Udp => UdpSocket::bind(at).is_err(),
        Protocol::Sctp => false,
    }
}

fn refused(why: String) -> CallError {
    CallError { why, kind: ErrorKind::Refused }
}

/// An address without the length of its prefix.
fn bare(address: &str) -> Option<IpAddr> {
    address.split('/').next()?.parse().ok()
}
