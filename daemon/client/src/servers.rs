//! Turns servers into hosts of a cluster, over ssh.
//!
//! All servers are checked before one is changed. Each step looks at what is there first, so a second run continues the
//! first.

mod address;
mod packages;
pub mod probe;
mod server;
mod settings;
mod trial;

use futures::{StreamExt as _, stream};
use ipnet::IpNet;
use shoal_common::{Name, node::Role};
use shoal_proto::pb;
use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    path::PathBuf,
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

pub use crate::endpoint::ssh::{SSH_LABEL, destination};
use crate::{
    Client,
    context::{
        Context,
        store::{self, Store},
    },
    endpoint::{self, Attendance, Endpoint, ssh::Destination},
    nodes, request_id,
    state::NodeExt as _,
};

pub use server::Server;
pub use settings::Settings;

/// How many servers install their package at a time.
const AT_ONCE: usize = 8;
/// How long a host may take from its join until it is ready.
const READY_TIMEOUT: Duration = Duration::from_secs(120);
const READY_POLL: Duration = Duration::from_millis(250);

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0} {1}")]
    Server(Destination, String),
    #[error("no server was changed\n{}", Vec::from_iter(.0.iter().map(ToString::to_string)).join("\n"))]
    Unfit(Vec<Error>),
    #[error("{0}")]
    Unreached(String),
    #[error(
        "context {0} already exists, and leads to other servers: choose another name, or run 'shoal context rm {0}'"
    )]
    OtherContext(Name),
    #[error("cannot use {}: {}", .0.display(), .1)]
    Package(PathBuf, io::Error),
    #[error("cannot run ssh: {0}")]
    Ssh(io::Error),
    #[error(transparent)]
    Dial(#[from] endpoint::Error),
    #[error("{}", .0.message())]
    Call(#[from] Status),
    #[error(transparent)]
    Store(#[from] store::Error),
}

/// Examines one server after the other, because ssh may have questions for the user. If one is unfit, the packages are
/// deleted again.
pub async fn examine(
    all: Vec<Destination>,
    packages: &[PathBuf],
    attendance: Attendance,
) -> Result<Vec<Server>, Error> {
    let files = files(packages)?;
    let (mut servers, mut problems) = (Vec::<Server>::new(), Vec::new());
    for to in all {
        attendance.note(&format!("checking {to}"));
        match Server::examine(to, &files, attendance).await {
            Ok(server) => servers.push(server),
            Err(problem) => problems.push(problem),
        }
    }
    refuse(&servers, problems).await.map(|()| servers)
}

fn files(packages: &[PathBuf]) -> Result<Vec<PathBuf>, Error> {
    let mut files = Vec::new();
    for path in packages {
        files.extend(packages::at(path).map_err(|error| Error::Package(path.clone(), error))?);
    }
    Ok(files)
}

/// Of hosts that are down, those that answer ssh and have one of the packages installed.
pub async fn with_package(down: Vec<Destination>, packages: &[PathBuf]) -> Result<Vec<Destination>, Error> {
    let files = &files(packages)?;
    let ask = async |to: Destination| Server::has_package(to.clone(), files).await.then_some(to);
    Ok(stream::iter(down).map(ask).buffered(AT_ONCE).collect::<Vec<_>>().await.into_iter().flatten().collect())
}

/// Fails if there are problems, and deletes the packages that were sent.
pub async fn refuse(servers: &[Server], problems: Vec<Error>) -> Result<(), Error> {
    if problems.is_empty() {
        return Ok(());
    }
    for server in servers.iter().filter(|server| server.needs_package) {
        server.clean().await;
    }
    Err(Error::Unfit(problems))
}

/// The first three servers become managers. Of two, only one does, because two managers are less available than one.
fn role(index: usize, servers: usize) -> Role {
    if index < if servers < 3 { 1 } else { 3 } { Role::Manager } else { Role::Worker }
}

/// Makes a cluster of the servers, and stores it as a context. Returns a connection to its first manager. With a `subnet`, the
/// servers advertise their addresses in it.
///
/// It also returns what the CA of `proxy` has answered.
pub async fn create(
    store: &Store,
    name: &Name,
    mut servers: Vec<Server>,
    subnet: Option<IpNet>,
    settings: &Settings,
    proxy: Option<pb::ProxyChange>,
    attendance: Attendance,
) -> Result<(Client, Option<pb::CaAnswer>), Error> {
    let stored = store.check_free(name).is_err().then(|| store.get(name)).transpose()?;
    let nodes = match resumed(&servers, name, stored.as_ref(), settings).await {
        Ok(nodes) => nodes,
        Err(problem) => refuse(&servers, vec![problem]).await.map(|()| Vec::new())?,
    };
    let planned = || servers.iter().enumerate().map(|(index, server)| (server, role(index, servers.len())));
    // With one of the three left as a worker, the cluster would get two managers.
    if !nodes.is_empty() && planned().any(|(server, role)| server.member.is_none() && role == Role::Manager) {
        refuse(&servers, planned().filter_map(|(server, role)| lacks_role(server, role)).collect()).await?;
    }
    prepare(&mut servers, &nodes, subnet).await?;
    let (first, client) = (&servers[0], servers[0].daemon().await?);
    let addresses = if first.member.is_some() {
        let advice = ". Or run 'shoal leave --force' on the hosts of that cluster, which ends it; this command then chooses \
                      another address";
        joining_addresses(&client, &servers, subnet, advice, attendance).await?
    } else {
        let addresses = trial::of_new_cluster(&Vec::from_iter(&servers), subnet, attendance).await?;
        let request = pb::InitRequest { advertise_addr: text(addresses[0]), ..settings.request() };
        let reply = client
            .local()
            .init(request)
            .await
            .map_err(|it| first.refused(format!("cannot create the cluster: {}", it.message())))?;
        attendance.note(&format!("{}: the first manager, at {}", first.facts.hostname, reply.get_ref().manager_addr));
        addresses
    };
    let count = servers.len();
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner().id;
    let mut context = stored.filter(|context| context.cluster == cluster).unwrap_or_else(|| {
        let managers = servers.iter().enumerate().filter(|(index, _)| role(*index, count) == Role::Manager);
        Context { cluster, endpoints: managers.map(|(_, it)| Endpoint::Ssh(it.to.clone())).collect() }
    });
    // A second run needs it, if one of the joins fails.
    store.write(name, &context)?;
    for (index, (server, address)) in servers.iter().zip(addresses).enumerate() {
        join(&client, server, role(index, count), address, attendance).await?;
    }
    context.learn(&nodes::list(&client, &[]).await?);
    store.write(name, &context)?;
    if proxy.is_none() {
        return Ok((client, None));
    }
    let reply = client.control().update_cluster(pb::UpdateClusterRequest { proxy, ..Default::default() }).await?;
    Ok((client, reply.into_inner().ca))
}

/// The hosts of the cluster that an earlier run has begun with the first server. Any other cluster is refused, and so is a
/// context that may still lead to one.
async fn resumed(
    servers: &[Server],
    name: &Name,
    stored: Option<&Context>,
    settings: &Settings,
) -> Result<Vec<pb::Node>, Error> {
    let first = &servers[0];
    let in_another =
        || first.refused("is in another cluster: run 'shoal leave' there, or reach it with 'shoal context create'");
    // The first server's cluster is compared with the context below.
    let free = servers.iter().filter(|it| it.member.is_none() || it.to == first.to);
    let free = Vec::from_iter(free.map(|it| Endpoint::Ssh(it.to.clone())));
    let is_name_free = stored.is_none_or(|context| context.endpoints.iter().all(|it| free.contains(it)));
    match &first.member {
        None if is_name_free => return Ok(Vec::new()),
        None => return Err(Error::OtherContext(name.clone())),
        Some(member) if member.role() != pb::Role::Manager => return Err(in_another()),
        Some(_) => {}
    }
    let client = first.daemon().await?;
    let cluster = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner();
    let nodes = nodes::list(&client, &[]).await?;
    let services = client.control().list_services(pb::ListServicesRequest::default()).await?.into_inner().services;
    // The earlier run may have ended before it stored the context.
    let is_new = is_name_free && nodes.len() == 1 && services.is_empty();
    if !is_new && stored.is_none_or(|context| context.cluster != cluster.id) {
        return Err(in_another());
    }
    settings.conflict(&cluster).map_or(Ok(nodes), |why| Err(first.refused(why)))
}

/// Joins the servers to the client's cluster. With a `subnet`, they advertise their addresses in it.
pub async fn add(
    client: &Client,
    mut servers: Vec<Server>,
    role: Role,
    subnet: Option<IpNet>,
    attendance: Attendance,
) -> Result<(), Error> {
    let level = client.control().get_cluster(pb::GetClusterRequest {}).await?.into_inner().level.unwrap_or_default();
    let nodes = nodes::list(client, &[]).await?;
    let problem = |server: &Server| match nodes.iter().any(|node| is_node(server, node)) {
        true => lacks_role(server, role),
        false => server.too_old_for(level),
    };
    refuse(&servers, servers.iter().filter_map(problem).collect()).await?;
    prepare(&mut servers, &nodes, subnet).await?;
    for (server, address) in servers.iter().zip(joining_addresses(client, &servers, subnet, "", attendance).await?) {
        join(client, server, role, address, attendance).await?;
    }
    Ok(())
}

/// A join does not make a manager of a host that is a worker already.
fn lacks_role(server: &Server, role: Role) -> Option<Error> {
    server.member.as_ref().filter(|member| role == Role::Manager && member.role() == pb::Role::Worker)?;
    Some(server.refused(format!("is a worker already: run 'shoal node promote {}'", server.facts.hostname)))
}

/// The address that each server advertises in the client's cluster. A member has none, because it keeps its own.
async fn joining_addresses(
    client: &Client,
    servers: &[Server],
    subnet: Option<IpNet>,
    advice: &str,
    attendance: Attendance,
) -> Result<Vec<Option<IpAddr>>, Error> {
    let request = pb::GetJoinTokenRequest { role: pb::Role::Worker.into(), rotate: false, ttl_ms: None };
    let manager = client.control().get_join_token(request).await?.into_inner().manager_addr;
    let manager = manager.parse().map_err(|_| Status::internal(format!("the manager's address is {manager:?}")))?;
    let joining = Vec::from_iter(servers.iter().filter(|server| server.member.is_none()));
    let mut addresses = trial::of_joining(&joining, manager, subnet, advice, attendance).await?.into_iter();
    Ok(servers.iter().map(|it| if it.member.is_none() { addresses.next().flatten() } else { None }).collect())
}

/// An address in a request, where the empty text leaves the choice to the daemon.
fn text(address: Option<IpAddr>) -> String {
    address.map(|ip| ip.to_string()).unwrap_or_default()
}

pub fn is_node(server: &Server, node: &pb::Node) -> bool {
    server.member.as_ref().is_some_and(|status| is_status_of(status, node))
}

/// Another cluster has the same ids, so the address must agree too.
fn is_status_of(status: &pb::StatusReply, node: &pb::Node) -> bool {
    status.node == node.id && node.description.as_ref().is_some_and(|it| it.control_addr == status.advertise_addr)
}

/// Why the server cannot advertise an address in the subnet. One whose settings name an address keeps that.
fn outside(server: &Server, subnet: IpNet) -> Option<Error> {
    let advertised = server.member.as_ref().and_then(|it| it.advertise_addr.parse::<SocketAddr>().ok());
    let why = match advertised.map(|at| at.ip()) {
        _ if server.facts.advertises => return None,
        Some(ip) if subnet.contains(&ip) => return None,
        Some(ip) => format!(
            "is in the cluster as {ip}, which is not in {subnet}: move it with advertise-addr in its daemon.toml, or run \
             'shoal leave --force' there"
        ),
        None if address::of_other(&server.facts, None, Some(subnet)).is_some() => return None,
        None => {
            let own = Vec::from_iter(server.facts.addresses.iter().map(|it| it.net.addr().to_string()));
            format!("has no address in {subnet}, only these: {}", own.join(", "))
        }
    };
    Some(server.refused(why))
}

/// Checks that the servers can join these nodes, and then installs Shoal on them.
async fn prepare(servers: &mut [Server], nodes: &[pb::Node], subnet: Option<IpNet>) -> Result<(), Error> {
    let mut names =
        BTreeSet::from_iter(nodes.iter().filter_map(|node| Some(node.description.as_ref()?.hostname.clone())));
    let problems =
        servers.iter().filter(|server| !nodes.iter().any(|node| is_node(server, node))).filter_map(|server| {
            let name = &server.facts.hostname;
            match server.member {
                Some(_) => Some(server.refused("is in another cluster: run 'shoal leave' there")),
                None if names.insert(name.clone()) => None,
                None => {
                    Some(server.refused(format!("has the name {name}, like another host: change it with hostnamectl")))
                }
            }
        });
    let problems = problems.chain(servers.iter().filter_map(|server| outside(server, subnet?))).collect();
    refuse(servers, problems).await?;
    let mut installations = Vec::new();
    for server in servers {
        installations.push(async move {
            // A member changes its version only in the order of an upgrade.
            if server.member.is_none() {
                server.install().await?;
            } else if server.needs_package {
                server.keep_version().await;
            }
            server.admit_user().await
        });
    }
    // No installation is cut off because another one has failed.
    stream::iter(installations).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await.into_iter().collect()
}

/// Returns once the server is a ready host of the client's cluster, and has its label.
async fn join(
    client: &Client,
    server: &Server,
    role: Role,
    address: Option<IpAddr>,
    attendance: Attendance,
) -> Result<(), Error> {
    let own = server.daemon().await?;
    let status = own.local().status(pb::StatusRequest {}).await?.into_inner();
    let mut id = status.node;
    // Its daemon may not have run when the server was examined.
    if id != 0 && !nodes::list(client, &[]).await?.iter().any(|node| is_status_of(&status, node)) {
        return Err(server.refused("is in another cluster: run 'shoal leave' there"));
    }
    if id == 0 {
        let request = pb::GetJoinTokenRequest { role: pb::Role::from(role).into(), rotate: false, ttl_ms: None };
        let pb::GetJoinTokenReply { token, manager_addr, .. } =
            client.control().get_join_token(request).await?.into_inner();
        let request =
            pb::JoinClusterRequest { token, remote: manager_addr, advertise_addr: text(address), ..Default::default() };
        let joined = own
            .local()
            .join_cluster(request)
            .await
            .map_err(|it| server.refused(format!("cannot join: {}", it.message())))?;
        let pb::JoinClusterReply { node, warnings, .. } = joined.into_inner();
        let at = address.map(|ip| format!(", at {ip}")).unwrap_or_default();
        attendance.note(&format!("{}: joined as a {role}{at}", server.facts.hostname));
        warnings.iter().for_each(|warning| attendance.note(&format!("warning: {warning}")));
        id = node;
    }
    let (node, end) = (shoal_common::NodeId(id).to_string(), Instant::now() + READY_TIMEOUT);
    let labels_add = [(SSH_LABEL.to_owned(), server.to.to_string())].into();
    let label =
        pb::UpdateNodeRequest { node: node.clone(), labels_add, request_id: request_id(), ..Default::default() };
    let is_ready =
        |it: &pb::Node| it.liveness() == pb::Liveness::Ready && (it.role() == pb::Role::Worker || it.is_voter());
    while !nodes::list(client, std::slice::from_ref(&node)).await.is_ok_and(|found| found.iter().all(is_ready)) {
        if Instant::now() >= end {
            return Err(server.refused("has joined, but does not become ready: see 'shoal doctor'"));
        }
        sleep(READY_POLL).await;
    }
    Ok(client.control().update_node(label).await.map(drop)?)
}
