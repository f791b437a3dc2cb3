//! Calls to the daemon of this host.

use shoal_client::{Client, DEFAULT_SOCKET};
use shoal_common::{
    Invalid, LinkName, Subnet,
    guest::{GuestKey, Wiring},
};
use shoal_guest::{Address, Attached, Wish};
use shoal_proto::pb::{self, host_control_client::HostControlClient};
use std::{collections::BTreeMap, io, net::IpAddr, path::PathBuf, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use super::journal::Journal;

/// How long the daemon may take to release a guest. After that, the release goes to the journal, because the runtime is
/// waiting.
const DETACH_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two attempts to reach a daemon that does not run.
const RETRY: Duration = Duration::from_millis(50);

/// Why a request failed, for the user of the runtime.
#[derive(Debug)]
pub(super) struct CallError {
    pub(super) why: String,
    pub(super) kind: ErrorKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorKind {
    /// The same request may succeed later.
    Transient,
    /// Something else has the port or the address.
    Taken,
    Refused,
}

impl From<shoal_client::Error> for CallError {
    fn from(failure: shoal_client::Error) -> Self {
        Self { why: failure.to_string(), kind: ErrorKind::Transient }
    }
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        // A broken connection shows as various codes, so only these count as a final refusal.
        let kind = match status.code() {
            Code::AlreadyExists => ErrorKind::Taken,
            Code::InvalidArgument | Code::NotFound | Code::FailedPrecondition | Code::OutOfRange => ErrorKind::Refused,
            _ => ErrorKind::Transient,
        };
        Self { why: status.message().to_owned(), kind }
    }
}

impl From<Invalid> for CallError {
    fn from(invalid: Invalid) -> Self {
        Self { why: format!("the answer of Shoal's daemon cannot be read: {invalid}"), kind: ErrorKind::Refused }
    }
}

impl From<io::Error> for CallError {
    fn from(error: io::Error) -> Self {
        Self { why: error.to_string(), kind: ErrorKind::Transient }
    }
}

/// The daemon that the plugin's configuration names, or the default one.
#[derive(Debug, Clone)]
pub(super) struct Daemon {
    socket: PathBuf,
    /// How long to wait for a daemon that does not run, except to release a guest.
    connect_timeout: Duration,
}

impl Daemon {
    pub(super) fn at(socket: Option<PathBuf>) -> Self {
        Self { socket: socket.unwrap_or_else(|| DEFAULT_SOCKET.into()), connect_timeout: Duration::ZERO }
    }

    pub(super) fn patiently(self, connect_timeout: Duration) -> Self {
        Self { connect_timeout, ..self }
    }

    pub(super) async fn attach(&self, spec: pb::GuestSpec) -> Result<Attached, CallError> {
        let request = pb::AttachGuestRequest { spec: Some(spec) };
        attached(self.client().await?.guests().attach(request).await?.into_inner())
    }

    /// Releases a guest. If the daemon or the managers cannot be reached, it records the release in the journal and
    /// succeeds.
    pub(super) async fn detach(&self, container: &str, link: &LinkName) -> Result<(), CallError> {
        let request = pb::DetachGuestRequest { container: container.to_owned(), link: link.to_string() };
        let telling = async {
            let client = Client::connect(&self.socket).await?;
            Ok::<_, CallError>(client.guests().detach(request).await?)
        };
        match timeout(DETACH_TIMEOUT, telling).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) if error.kind != ErrorKind::Transient => Err(error),
            Ok(Err(_)) | Err(_) => {
                let Ok(container) = container.parse() else { return Ok(()) };
                Ok(Journal::beside(&self.socket).add(&GuestKey { container, link: link.clone() })?)
            }
        }
    }

    /// Returns the connection of a container, if it has one, and the commands that would repair it.
    pub(super) async fn check(
        &self,
        container: &str,
        link: &LinkName,
    ) -> Result<Option<(Attached, Vec<String>)>, CallError> {
        let request = pb::CheckGuestRequest { container: container.to_owned(), link: link.to_string() };
        let answer = self.client().await?.guests().check(request).await?.into_inner();
        answer.guest.map(|guest| Ok((attached(guest)?, answer.differences))).transpose()
    }

    /// Why the host cannot publish one of a container's ports.
    pub(super) async fn closed_port(&self, container: &str, link: &LinkName) -> Result<Option<String>, CallError> {
        let request = pb::CheckGuestRequest { container: container.to_owned(), link: link.to_string() };
        let why = self.client().await?.guests().check(request).await?.into_inner().closed_port;
        Ok(Some(why).filter(|why| !why.is_empty()))
    }

    /// The subnets of a network, if containers can be connected to it now.
    pub(super) async fn subnets(&self, network: &str) -> Result<Vec<Subnet>, CallError> {
        let request = pb::GetReadinessRequest { network: network.to_owned() };
        let answer = self.client().await?.guests().get_readiness(request).await?.into_inner();
        let subnet = |s: pb::GuestAddress| {
            let net = s.net.parse().map_err(|_| Invalid::new("subnet", &s.net, "a subnet"))?;
            Ok(Subnet { net, gateway: ip("gateway", &s.gateway)?, ip_range: None, aux: BTreeMap::new() })
        };
        answer.subnets.into_iter().map(subnet).collect()
    }

    /// Returns a client that reaches the managers through this host's daemon.
    pub(super) async fn managers(&self) -> Result<HostControlClient<shoal_client::Checked>, CallError> {
        Ok(self.client().await?.hosts())
    }

    async fn client(&self) -> Result<Client, shoal_client::Error> {
        let end = Instant::now() + self.connect_timeout;
        loop {
            match Client::connect(&self.socket).await {
                Err(_) if Instant::now() < end => sleep(RETRY).await,
                done => return done,
            }
        }
    }
}

/// Builds the spec of a guest whose runtime has already created its network namespace.
pub(super) fn spec(wish: &Wish) -> pb::GuestSpec {
    let text = |value: Option<String>| value.unwrap_or_default();
    let attachment = pb::Attachment {
        network: wish.network.clone(),
        aliases: wish.names.iter().map(ToString::to_string).collect(),
        v4: text(wish.v4.map(|ip| ip.to_string())),
        v6: text(wish.v6.map(|ip| ip.to_string())),
        mac: text(wish.mac.map(|mac| mac.to_string())),
        gw_priority: 0,
        links: Vec::new(),
    };
    pb::GuestSpec {
        container: wish.container.clone(),
        link: wish.link.to_string(),
        netns: wish.netns.clone(),
        inode: 0,
        wiring: if wish.only_addresses { Wiring::Theirs } else { Wiring::Ours }.to_string(),
        leases: Vec::new(),
        boot: String::new(),
        attachment: Some(attachment),
        ports: wish.ports.iter().copied().map(Into::into).collect(),
    }
}

fn ip(field: &str, text: &str) -> Result<IpAddr, Invalid> {
    text.parse().map_err(|_| Invalid::new(field, text, "an address"))
}

fn attached(reply: pb::AttachGuestReply) -> Result<Attached, CallError> {
    let address = |a: pb::GuestAddress| {
        let net = a.net.parse().map_err(|_| Invalid::new("net", &a.net, "an address with a prefix length"))?;
        let gateway = if a.gateway.is_empty() { None } else { Some(ip("gateway", &a.gateway)?) };
        Ok::<_, Invalid>(Address { net, gateway })
    };
    Ok(Attached {
        host_link: reply.host_link,
        mac: reply.mac.parse()?,
        mtu: reply.mtu,
        addresses: reply.addresses.into_iter().map(address).collect::<Result<_, _>>()?,
        default_route: reply.default_route,
        nameservers: reply.nameservers.iter().map(|server| ip("nameservers", server)).collect::<Result<_, _>>()?,
        search: Vec::new(),
    })
}
