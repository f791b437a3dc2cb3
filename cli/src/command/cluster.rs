//! `init`, `join`, `join-token`, `leave`, `info`, `version`.

use serde::Serialize;
use shoal_client::Client;
use shoal_common::{NodeId, node::Role};
use shoal_docker::text::rfc3339;
use shoal_flags::args::{
    Format,
    cluster::{Init, Join, JoinToken, Leave, UnlockKey, Update},
};
use shoal_proto::{convert::enumerated, pb};
use std::io::{IsTerminal as _, stdin};
use tonic::Code;

use super::{certificates, show, transport};
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
};

pub(super) async fn init(client: &Client, a: &Init) -> Result<(), Failure> {
    if a.force_new_cluster {
        return continue_alone(client, a).await;
    }
    let request = pb::InitRequest {
        advertise_addr: a.advertise_addr.clone(),
        default_addr_pools: a.pools.default_addr_pool.iter().map(ToString::to_string).collect(),
        default_addr_pool_mask_length: a.pools.default_addr_pool_mask_length,
        data_path_port: a.data_path_port,
        availability: a.availability.to_string(),
        encrypted: Some(a.encrypted),
    };
    let r = client.local().init(request).await?.into_inner();
    out::line(format!("Cluster initialized: this host ({}) is now a manager.", NodeId(r.node)))?;
    invite(&r)?;
    warn_of_translation(client).await;
    if a.task_history_limit.is_some() {
        let request = pb::UpdateClusterRequest { task_history_limit: a.task_history_limit, ..Default::default() };
        client.control().update_cluster(request).await?;
    }
    if a.autolock { lock(client).await } else { Ok(()) }
}

/// Warns if the advertised address is in no subnet of this host. The first host cannot tell an address behind NAT from
/// a mistyped one; the addresses of other hosts are checked when they join.
async fn warn_of_translation(client: &Client) {
    // An error is ignored: the command has done its work.
    let Ok(listed) = client.control().list_nodes(pb::ListNodesRequest::default()).await else { return };
    for host in listed.into_inner().nodes.into_iter().filter_map(|node| node.description) {
        let Ok(ip) = host.vtep.parse::<std::net::IpAddr>() else { continue };
        let mut subnets = host.underlay.iter().filter_map(|subnet| shoal_common::parse::subnet(subnet).ok());
        if !ip.is_loopback() && !subnets.any(|subnet| subnet.contains(&ip)) {
            out::note(format!(
                "warning: {ip} is in no subnet of this host, so a router must bring its packets here; if it is \
                 mistyped, run 'shoal leave --force' and begin again"
            ));
        }
    }
}

/// Prints the daemon's warnings, and how other hosts join.
pub(super) fn invite(r: &pb::InitReply) -> Result<(), Failure> {
    out::warnings(&r.warnings);
    out::line(format!(
        "\nTo add a worker, run on another host:\n\n    shoal join --token {} {addr}\n\n\
         To add a manager, run on another host:\n\n    shoal join --token {} {addr}\n\n\
         'shoal join-token' prints new tokens when these have expired.\n",
        r.worker_token,
        r.manager_token,
        addr = r.manager_addr,
    ))
}

async fn continue_alone(client: &Client, a: &Init) -> Result<(), Failure> {
    let request = pb::ContinueAloneRequest { advertise_addr: a.advertise_addr.clone() };
    let r = client.local().continue_alone(request).await?.into_inner();
    let manager = r.manager.unwrap_or_default();
    out::line(format!("This host ({}) continues the cluster as its only manager.", NodeId(manager.node)))?;
    if !r.workers.is_empty() {
        out::line(format!("Workers now: {}", r.workers.join(", ")))?;
    }
    if !r.removed.is_empty() {
        out::line(format!(
            "Removed: {}\nIf one of them returns, run 'shoal leave --force' there, and join it again.",
            r.removed.join(", ")
        ))?;
    }
    invite(&manager)
}

pub(super) async fn join(client: &Client, a: &Join) -> Result<(), Failure> {
    let request = pb::JoinClusterRequest {
        token: a.token.clone(),
        remote: a.remote.clone(),
        advertise_addr: a.advertise_addr.clone(),
        availability: a.availability.to_string(),
    };
    let r = client.local().join_cluster(request).await?.into_inner();
    let role: Role = enumerated::<pb::Role, _>("role", r.role)?;
    out::line(match r.was_member {
        true => format!("This host is a {role} ({}), and knows the manager at {}.", NodeId(r.node), a.remote),
        false => format!("This host joined the cluster as a {role} ({}).", NodeId(r.node)),
    })?;
    r.warnings.iter().for_each(|warning| out::note(format!("warning: {warning}")));
    if role == Role::Manager && !r.was_member {
        warn_of_two_managers(client).await;
    }
    Ok(())
}

const TWO_MANAGERS: &str = "with two managers, neither may fail, because a majority needs both: promote a third one";

/// Warns if the cluster has exactly two managers. Commands call this after they have changed that number.
pub(super) async fn warn_of_two_managers(client: &Client) {
    // An error is ignored: the command has done its work, and `info` shows the warning too.
    if let Ok(cluster) = client.control().get_cluster(pb::GetClusterRequest {}).await
        && cluster.into_inner().managers == 2
    {
        out::note(format!("warning: {TWO_MANAGERS}"));
    }
}

pub(super) async fn join_token(client: &Client, a: &JoinToken) -> Result<(), Failure> {
    let ttl_ms = a.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
    let request = pb::GetJoinTokenRequest { role: pb::Role::from(a.role).into(), rotate: a.rotate, ttl_ms };
    let r = client.control().get_join_token(request).await?.into_inner();
    if ttl_ms.is_some_and(|ttl| ttl > 0) && r.expires_ms == 0 {
        return Err(Failure::new(Exit::Conflict, "this manager's tokens do not expire: upgrade all hosts first"));
    }
    if a.quiet {
        return out::line(r.token);
    }
    if a.rotate {
        out::line(format!("The {} token was rotated. Earlier tokens are no longer valid.\n", a.role))?;
    }
    let until = match r.expires_ms {
        0 => String::new(),
        end => format!(" before {}", rfc3339(end)),
    };
    out::line(format!(
        "To add a {}, run on another host{until}:\n\n    shoal join --token {} {}\n",
        a.role, r.token, r.manager_addr
    ))
}

pub(super) async fn update(client: &Client, a: &Update) -> Result<(), Failure> {
    let names = a.names.as_ref().map(ToString::to_string);
    let mut proxy = a.acme.change(&a.proxy_constraint, &a.proxy_trust)?;
    if a.proxy_protocol.is_some() {
        proxy.get_or_insert_default().proxy_protocol = a.proxy_protocol;
    }
    let request = pb::UpdateClusterRequest {
        names,
        encrypted: a.encrypted,
        autolock: None,
        task_history_limit: a.task_history_limit,
        pools: pools_change(a),
        proxy,
        notify_url: a.notify.as_deref().map(read_url).transpose()?,
        heartbeat_url: a.heartbeat_url.as_deref().map(read_url).transpose()?,
    };
    if request == pb::UpdateClusterRequest::default() && a.autolock.is_none() {
        return Err(Failure::usage("nothing to change: see 'shoal cluster update --help'"));
    }
    let reply = client.control().update_cluster(request).await?.into_inner();
    if !reply.address_pools.is_empty() {
        out::line(format!("New networks get their subnets from {}.", reply.address_pools.join(", ")))?;
    }
    certificates::show_answer(reply.ca);
    for (what, url) in [("Notifications", &a.notify), ("Heartbeats", &a.heartbeat_url)] {
        match url.as_deref() {
            None => {}
            Some("") => out::line(format!("{what} are off."))?,
            Some(_) => out::line(format!("{what} are on. The receiver has accepted a test."))?,
        }
    }
    match a.autolock {
        Some(true) => lock(client).await,
        Some(false) => {
            let request = pb::UpdateClusterRequest { autolock: Some(false), ..Default::default() };
            client.control().update_cluster(request).await?;
            out::line("Managers need no key any more.")
        }
        None => Ok(()),
    }?;
    if a.encrypted.is_some() { transport::await_switch(client).await } else { Ok(()) }
}

fn pools_change(a: &Update) -> Option<pb::PoolsChange> {
    let [replace, remove, add] = [&a.default_addr_pool, &a.default_addr_pool_rm, &a.default_addr_pool_add]
        .map(|pools| pools.iter().map(ToString::to_string).collect());
    Some(pb::PoolsChange { replace, remove, add }).filter(|change| *change != pb::PoolsChange::default())
}

fn read_url(given: &str) -> Result<String, Failure> {
    if given != "-" {
        return Ok(given.to_owned());
    }
    let line = stdin().lines().next().transpose()?.filter(|line| !line.trim().is_empty());
    line.ok_or_else(|| Failure::usage("standard input has no URL"))
}

async fn lock(client: &Client) -> Result<(), Failure> {
    let request = pb::UpdateClusterRequest { autolock: Some(true), ..Default::default() };
    client.control().update_cluster(request).await?;
    unlock_key(client, &UnlockKey { rotate: false, quiet: false }).await
}

pub(super) async fn unlock_key(client: &Client, a: &UnlockKey) -> Result<(), Failure> {
    let key = client.control().get_unlock_key(pb::GetUnlockKeyRequest { rotate: a.rotate }).await?.into_inner().key;
    if key.is_empty() {
        let message = "managers are not locked: 'shoal cluster update --autolock' locks them";
        return Err(Failure::new(Exit::Conflict, message));
    }
    if a.quiet {
        return out::line(key);
    }
    out::line(format!(
        "After its daemon has started, a manager needs this key. Run 'shoal unlock' there, and enter:\n\n    {key}\n\n\
         Keep the key in a safe place. If all managers are locked and nobody has it, the cluster is lost."
    ))
}

pub(super) async fn unlock(client: &Client) -> Result<(), Failure> {
    let key = match stdin().is_terminal() {
        true => rpassword::prompt_password("Unlock key: ")?,
        false => stdin().lines().next().transpose()?.unwrap_or_default(),
    };
    client.local().unlock(pb::UnlockRequest { key }).await?;
    out::line("This manager is unlocked. Other managers that are locked get the key from it within the next minute.")
}

pub(super) async fn leave(client: &Client, a: &Leave) -> Result<(), Failure> {
    if a.undo {
        client.local().undo_leave(pb::UndoLeaveRequest {}).await?;
        return out::line("This host is in its cluster again. If its managers are locked, run 'shoal unlock'.");
    }
    let request = pb::LeaveRequest { force: a.force };
    out::warnings(&client.local().describe_leave(request).await?.into_inner().warnings);
    out::warnings(&client.local().leave(request).await?.into_inner().warnings);
    out::line("This host left the cluster.")
}

pub(super) async fn info(client: &Client, format: &Format) -> Result<(), Failure> {
    let status = client.local().status(pb::StatusRequest {}).await?.into_inner();
    let is_manager = status.role() == pb::Role::Manager;
    let host = shoal_docker::cluster::HostStatus::from(status);
    let mut has_quorum = true;
    let cluster = if is_manager && host.message.is_empty() {
        match client.control().get_cluster(pb::GetClusterRequest {}).await {
            Ok(reply) => Some(shoal_docker::cluster::Cluster::from(reply.into_inner())),
            Err(status) => {
                has_quorum = status.code() != Code::Unavailable;
                // A manager without a quorum can still show its own state.
                out::error(&Failure::from(status).message);
                None
            }
        }
    } else {
        None
    };
    let info = shoal_docker::cluster::Info { host, cluster };
    show::one(format.format.as_ref(), &info.shown(), || words(&info, has_quorum))
}

fn words(info: &shoal_docker::cluster::Info, has_quorum: bool) -> Result<(), Failure> {
    let (h, c) = (&info.host, &info.cluster);
    let mut lines: Vec<(&str, String)> = vec![
        ("Host", h.hostname.clone()),
        ("Version", h.version.clone()),
        ("Cluster", if h.message.is_empty() { h.state.clone() } else { format!("{}: {}", h.state, h.message) }),
    ];
    if !h.warning.is_empty() {
        lines.push(("Warning", h.warning.clone()));
    }
    lines.extend(h.conditions.iter().map(|c| ("Condition", format!("{}: {}", c.code, c.message))));
    lines.extend(h.waiting_tasks.iter().map(|why| ("Waits for a manager", why.clone())));
    if c.as_ref().is_some_and(|c| c.managers == 2) {
        lines.push(("Warning", TWO_MANAGERS.to_owned()));
    }
    if !h.node.is_empty() {
        lines.push(("Node", h.node.clone()));
        lines.push(("Role", h.role.clone()));
        lines.push(("Address", h.advertise_addr.clone()));
        let reached = match (h.connected, has_quorum) {
            (false, _) if h.unconnected.is_empty() => "no".to_owned(),
            (false, _) => format!("no: {}", h.unconnected),
            (true, true) => "yes".to_owned(),
            (true, false) => "yes, but they have no quorum".to_owned(),
        };
        lines.push(("Managers reached", reached));
        let (reached, known) = (h.converged_generation, h.generation);
        let failed = if h.failed_operations == 0 {
            String::new()
        } else {
            format!(", {} operations failed", h.failed_operations)
        };
        lines.push(("Data plane", format!("at {reached} of {known}{failed}")));
        lines.push(("Certificate expires", h.certificate_expires.clone()));
    }
    lines.push(("Containers", format!("{} ({} running)", h.containers, h.containers_running)));
    lines.push(("Images", h.images.to_string()));
    lines.push(("Data directory", h.data_dir.clone()));
    if let Some(c) = c {
        lines.push(("Cluster id", c.id.clone()));
        lines.push(("Nodes", format!("{} ({} managers)", c.nodes, c.managers)));
        let leader = if c.leader.is_empty() { "none: no quorum" } else { &c.leader };
        lines.push(("Leader", format!("{leader} (term {}, index {})", c.term, c.applied)));
        lines.push(("Voters", c.voters.join(" ")));
        lines.extend(c.level.map(|level| ("Feature level", level.to_string())));
        lines.push(("Address pools", format!("{} cut into /{}", c.address_pools.join(" "), c.subnet_prefix_len)));
        lines.push(("IPv6 prefix", c.ula_prefix.clone()));
        lines.push(("VXLAN port", c.data_path_port.to_string()));
        let overlays = match c.encryption_awaits.as_str() {
            "" if c.encrypted => "encrypted (VXLAN inside WireGuard)".to_owned(),
            "" => "not encrypted (plain VXLAN)".to_owned(),
            awaited => format!("not encrypted yet: {awaited}"),
        };
        lines.push(("Overlays", overlays));
        lines.push(("Managers locked", if c.autolock { "after each start" } else { "no" }.to_owned()));
        if !c.names.is_empty() {
            lines.push(("Names also as", c.names.clone()));
        }
        let of_routes = [
            ("Certificates from", c.acme_directory.clone()),
            ("Proxies only on", c.proxy_constraints.join(", ")),
            ("Proxies trust", c.proxy_trusted.join(" ")),
            ("PROXY protocol", if c.proxy_protocol { "on" } else { "" }.to_owned()),
        ];
        lines.extend(of_routes.into_iter().filter(|(_, value)| !value.is_empty()));
        let urls = [("Notifications", c.has_notify_url), ("Heartbeat URL", c.has_heartbeat_url)];
        lines.extend(urls.into_iter().filter(|(_, is_set)| *is_set).map(|(what, _)| (what, "on".to_owned())));
        lines.push(("CA digest", c.ca_sha256.clone()));
    }
    lines.into_iter().try_for_each(|(what, value)| out::line(format!("{what}: {value}").trim_end()))
}

/// The output of `version`, in Docker's shape.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Versions {
    client: Version,
    /// `None` if no daemon answers.
    server: Option<Version>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    version: String,
    /// Distinguishes builds of the same version. Empty for a daemon of the first two releases.
    build: String,
    /// Empty for a build outside of a Git repository, and for a daemon before 0.3.
    commit: String,
    /// The highest feature level that the build knows. It is 0 for a daemon of the first two releases.
    feature_level: u32,
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { version, build, commit, feature_level } = self;
        let commit = if commit.is_empty() { String::new() } else { format!(", commit {commit}") };
        if build.is_empty() {
            f.pad(version)
        } else {
            write!(f, "{version} (build {build}, feature level {feature_level}{commit})")
        }
    }
}

pub(super) async fn version(daemon: &Connection, format: &Format) -> Result<(), Failure> {
    let client = Version {
        version: shoal_common::VERSION.to_owned(),
        build: crate::BUILD.digest.to_owned(),
        commit: crate::BUILD.commit.to_owned(),
        feature_level: shoal_common::Level::KNOWN.0,
    };
    let answer = async { Ok::<_, Failure>(daemon.client().await?.local().status(pb::StatusRequest {}).await?) };
    let (server, failed) = match answer.await.map(tonic::Response::into_inner) {
        Ok(pb::StatusReply { version, build, commit, level, .. }) => {
            (Some(Version { version, build, commit, feature_level: level }), None)
        }
        // As in Docker: print the client's version, but exit with an error so that scripts notice the missing daemon.
        Err(f) => (None, Some(Failure { exit: Exit::General, ..f })),
    };
    let versions = Versions { client, server };
    show::one(format.format.as_ref(), &versions, || {
        out::line(format!("Client: {}", versions.client))?;
        versions.server.as_ref().map_or(Ok(()), |s| out::line(format!("Daemon: {s}")))
    })?;
    failed.map_or(Ok(()), Err)
}
