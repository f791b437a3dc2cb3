//! The cluster as a whole, and its join tokens.

use data_encoding::HEXLOWER;
use ipnet::Ipv4Net;
use shoal_common::{Invalid, Timestamp, UnlockKey, node::Role, proxy::ProxySettings};
use shoal_proto::{convert::enumerated, pb};
use shoal_rt::{JoinToken, clock, token::CaDigest};
use shoal_state::{
    CaStep, ClusterSettings, Command, Node, Rejection, RouteChange, State,
    command::{Hook, NotifyChange, PoolsChange},
};
use std::time::Duration;

use super::{
    caller::Caller,
    certificates, find,
    view::count,
    write::{new_request, write},
};
use crate::{Manager, ca, refusal::Refusal, routes, webhook};

pub(super) async fn get(manager: &Manager) -> Result<pb::GetClusterReply, Refusal> {
    let state = manager.consensus.read().await?;
    let leadership = manager.consensus.leadership().borrow().clone();
    let cluster = state.cluster.as_ref().ok_or(Rejection::NotInitialised)?;
    let settings = &cluster.settings;
    Ok(pb::GetClusterReply {
        id: settings.id.clone(),
        created_ms: cluster.created.0,
        this_node: manager.node.0,
        leader: leadership.leader.map_or(0, |n| n.0),
        term: leadership.term,
        applied: state.applied.0,
        address_pools: settings.address_pools.iter().map(ToString::to_string).collect(),
        subnet_prefix_len: settings.subnet_prefix_len.into(),
        ula_prefix: settings.ula_prefix.to_string(),
        data_path_port: settings.data_path_port.into(),
        nodes: count(state.nodes.len()),
        managers: count(state.managers().count()),
        voters: leadership.voters.iter().map(|n| n.0).collect(),
        ca_sha256: HEXLOWER.encode(&ca_digest(settings)?.0),
        level: Some(state.level.0),
        encrypted: state.is_encrypted(),
        encryption_awaits: state.transport_awaits().unwrap_or_default(),
        names: cluster.views.to_string(),
        autolock: cluster.unlock_key.is_some(),
        ca_rotation: match cluster.rotation.as_ref().map(|rotation| rotation.issues) {
            None => "",
            Some(false) => "trusting",
            Some(true) => "issuing",
        }
        .to_owned(),
        ca_behind: state.behind_in_trust().map(|node| node.id.0).collect(),
        acme_directory: state.proxy.settings.directory().unwrap_or_default().to_owned(),
        proxy_constraints: state.proxy.settings.constraints.iter().map(ToString::to_string).collect(),
        proxy_trusted: state.proxy.settings.trusted.iter().map(ToString::to_string).collect(),
        proxy_protocol: state.proxy.settings.proxy_protocol,
        has_notify_url: state.notifications.urls.contains_key(&Hook::Notify),
        has_heartbeat_url: state.notifications.urls.contains_key(&Hook::Heartbeat),
        task_history_limit: cluster.history_limit.unwrap_or(count(shoal_control::HISTORY_PER_SLOT)),
    })
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateClusterRequest,
) -> Result<pb::UpdateClusterReply, Refusal> {
    let pools = asked.pools.as_ref().map(pools_change).transpose()?;
    let urls = tested_urls(manager, &asked).await?;
    let mut reply = pb::UpdateClusterReply::default();
    if let Some(change) = pools {
        write(manager, caller, new_request(), Command::ChangePools { change }).await?;
        reply.address_pools = get(manager).await?.address_pools;
    }
    if let Some(is_on) = asked.encrypted {
        write(manager, caller, new_request(), Command::SetEncrypted { is_on }).await?;
    }
    if let Some(change) = asked.proxy {
        let state = manager.consensus.read().await?;
        let settings = change.applied_to(ProxySettings::clone(&state.proxy.settings))?;
        let fits = |node: &Node| !node.left && settings.constraints.iter().all(|constraint| node.meets(constraint));
        if let Some(given) =
            change.constraints.as_ref().filter(|_| state.has_routes() && !state.nodes.values().any(fits))
        {
            let why = "no host meets this, so no route would be served: label a host first";
            return Err(Invalid::because("proxy-constraint", given.texts.join(", "), why).into());
        }
        if let Some(pem) = &settings.acme_ca {
            routes::pem::roots(pem).map_err(|why| Invalid::because("acme-ca", "(its content)", why))?;
        }
        let (answer, account) = certificates::register(&state, &change, &settings).await?;
        reply.ca = answer;
        // Another command may have changed other settings while the CA was asked.
        let settings = change.applied_to(ProxySettings::clone(&manager.consensus.read().await?.proxy.settings))?;
        write(manager, caller, new_request(), RouteChange::Configure { settings, account }.into()).await?;
    }
    if let Some(names) = asked.names {
        write(manager, caller, new_request(), Command::ShowNames { views: names.parse()? }).await?;
    }
    if let Some(tasks) = asked.task_history_limit {
        write(manager, caller, new_request(), Command::LimitHistory { tasks }).await?;
    }
    if let Some(autolock) = asked.autolock {
        let is_locked = unlock_key(manager).await?.is_some();
        if autolock != is_locked {
            write(manager, caller, new_request(), Command::LockManagers { with: autolock.then(new_key) }).await?;
        }
    }
    for change in urls {
        write(manager, caller, new_request(), change.into()).await?;
    }
    Ok(reply)
}

fn pools_change(pb::PoolsChange { replace, remove, add }: &pb::PoolsChange) -> Result<PoolsChange, Invalid> {
    let named = replace.len() + remove.len() + add.len();
    if named > PoolsChange::MAX_POOLS {
        return Err(Invalid::new("number of address pools", named, format!("at most {}", PoolsChange::MAX_POOLS)));
    }
    let read = |pools: &[String]| -> Result<Vec<Ipv4Net>, Invalid> {
        let invalid = |pool| Invalid::new("address pool", pool, "an IPv4 subnet, like 10.0.0.0/8");
        pools.iter().map(|pool| pool.parse().map_err(|_| invalid(pool))).collect()
    };
    Ok(PoolsChange { replace: read(replace)?, remove: read(remove)?, add: read(add)? })
}

async fn tested_urls(manager: &Manager, asked: &pb::UpdateClusterRequest) -> Result<Vec<NotifyChange>, Refusal> {
    let mut urls = Vec::new();
    // The webhook is tested last, because its test tells people that it is in use.
    for (hook, given) in [(Hook::Heartbeat, &asked.heartbeat_url), (Hook::Notify, &asked.notify_url)] {
        if let Some(given) = given {
            urls.push((hook, webhook::parse(hook, given)?));
        }
    }
    for (hook, url) in &urls {
        if let Some(url) = url {
            webhook::test(&*manager.consensus.read().await?, manager.node, *hook, url).await?;
        }
    }
    Ok(urls.into_iter().map(|(hook, url)| NotifyChange::SetUrl { hook, url }).collect())
}

pub(super) async fn get_unlock_key(
    manager: &Manager,
    caller: Caller,
    asked: pb::GetUnlockKeyRequest,
) -> Result<pb::GetUnlockKeyReply, Refusal> {
    if asked.rotate && unlock_key(manager).await?.is_some() {
        write(manager, caller, new_request(), Command::LockManagers { with: Some(new_key()) }).await?;
    }
    let key = unlock_key(manager).await?;
    Ok(pb::GetUnlockKeyReply { key: key.map(|key| key.to_string()).unwrap_or_default() })
}

async fn unlock_key(manager: &Manager) -> Result<Option<UnlockKey>, Refusal> {
    let state = manager.consensus.read().await?;
    Ok(state.cluster.as_ref().ok_or(Rejection::NotInitialised)?.unlock_key.clone())
}

fn new_key() -> UnlockKey {
    UnlockKey(rand::random())
}

pub(super) async fn join_token(
    manager: &Manager,
    caller: Caller,
    asked: pb::GetJoinTokenRequest,
) -> Result<pb::GetJoinTokenReply, Refusal> {
    let role = enumerated::<pb::Role, Role>("role", asked.role)?;
    let end = token_end(asked.ttl_ms.map(Duration::from_millis), clock::now())?;
    if asked.rotate {
        let secret = JoinToken::new_secret();
        write(manager, caller, new_request(), Command::RotateJoinToken { role, secret }).await?;
    }
    let state = manager.consensus.read().await?;
    let settings = settings(&state)?;
    let secret = match role {
        Role::Worker => &settings.worker_join_secret,
        Role::Manager => &settings.manager_join_secret,
    };
    let logged = find::node(&state, &manager.node.to_string())?.description.control_addr;
    // After a start at a new address, the log has the old one for some seconds.
    let address = manager.credentials.introduction().machine.map_or(logged, |it| it.address);
    let token = JoinToken::issue(pinned_ca(&state)?, secret, end);
    Ok(pb::GetJoinTokenReply {
        token: token.to_string(),
        manager_addr: address.to_string(),
        expires_ms: token.end().map_or(0, |end| end.0),
    })
}

/// When a new join token ends.
fn token_end(ttl: Option<Duration>, now: Timestamp) -> Result<Option<Timestamp>, Invalid> {
    const TTL_MAX: Duration = Duration::from_hours(10 * 365 * 24);
    match ttl {
        None => Ok(Some(JoinToken::default_end(now))),
        Some(Duration::ZERO) => Ok(None),
        Some(ttl) if ttl > TTL_MAX => Err(Invalid::new("ttl", format!("{ttl:?}"), "at most ten years, or 0 for ever")),
        Some(ttl) => Ok(Some(now + ttl)),
    }
}

pub(super) async fn rotate_ca(
    manager: &Manager,
    caller: Caller,
    asked: pb::RotateCaRequest,
) -> Result<pb::RotateCaReply, Refusal> {
    let state = manager.consensus.read().await?;
    let cluster = state.cluster.as_ref().ok_or(Rejection::NotInitialised)?;
    if cluster.rotation.is_none() {
        let step = ca::rotation::begin(cluster).map_err(|e| Refusal::BadCertificate(e.to_string()))?;
        write(manager, caller, new_request(), Command::RotateCa { step }).await?;
    }
    if asked.force {
        write(manager, caller, new_request(), Command::RotateCa { step: CaStep::Force }).await?;
    }
    Ok(pb::RotateCaReply {})
}

/// The digest of the CA that join tokens contain. During a rotation this is the old CA: it has signed the new CA, and
/// some managers still have certificates from it.
pub(super) fn pinned_ca(state: &State) -> Result<CaDigest, Refusal> {
    let cluster = state.cluster.as_ref().ok_or(Rejection::NotInitialised)?;
    match (&cluster.rotation, cluster.trust.roots.last()) {
        (Some(rotation), Some(old)) if rotation.issues => Ok(CaDigest::of(&old.0)),
        _ => ca_digest(&cluster.settings),
    }
}

/// The certificates of the CAs under which managers may have their own, as an ordinary TLS client reads them.
pub(super) fn trusted_pem(state: &State) -> Result<String, Refusal> {
    let cluster = state.cluster.as_ref().ok_or(Rejection::NotInitialised)?;
    let mut roots = Vec::from_iter(cluster.trust.roots.iter().map(|root| root.0.clone()));
    if roots.is_empty() {
        let der = ca::certificate_der(&cluster.settings).map_err(|e| Refusal::BadCertificate(e.to_string()))?;
        roots.push(der);
    }
    Ok(roots.iter().map(|der| routes::pem::encode_certificate(der)).collect())
}

fn settings(state: &State) -> Result<&ClusterSettings, Rejection> {
    state.cluster.as_ref().map(|c| &c.settings).ok_or(Rejection::NotInitialised)
}

fn ca_digest(settings: &ClusterSettings) -> Result<CaDigest, Refusal> {
    let der = ca::certificate_der(settings).map_err(|e| Refusal::BadCertificate(e.to_string()))?;
    Ok(CaDigest::of(&der))
}
