//! Creates, lists, changes and removes networks.

use ipnet::Ipv4Net;
use shoal_common::{Invalid, NetworkId, name::Labels, network::NetworkSpec, node::Role, task::Endpoint, user::Right};
use shoal_diagnosis::policy::warnings;
use shoal_proto::{
    Call,
    convert::{network_spec, static_names},
    pb,
};
use shoal_state::{
    Command, Network, Object, Rejection, Reply, State,
    command::{MtuChoice, NetworkChange},
};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::timeout;

use super::{
    caller::{Caller, CallerState},
    consequences, find, policy, view,
    write::{new_request, request, reused, write, write_on},
};
use crate::{Manager, refusal::Refusal};

/// How many local networks a worker may create itself. Every manager keeps each of them in memory.
const NETWORKS: usize = 500;
/// The size to which updates may let the labels of a network grow. Every manager keeps them in memory.
const LABELS_MAX_BYTES: usize = 64 << 10;
/// How long the removal of a network waits for containers that are ending: a little longer than the default stop grace.
const ENDING_LIMIT: Duration = Duration::from_secs(20);

pub(super) async fn create(
    manager: &Manager,
    caller: Caller,
    asked: pb::CreateNetworkRequest,
) -> Result<pb::CreateNetworkReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlCreateNetwork, &asked)?;
    let spec = asked.spec.ok_or_else(|| Invalid::new("spec", "", "the spec of a network"))?;
    let make = |state: &CallerState| {
        let spec: NetworkSpec = network_spec(spec.clone(), |name| caller.node(state, name))?;
        match spec.driver.node() {
            Some(node) => caller.may(node)?,
            None if caller.role == Role::Manager => {}
            None => return Err(Refusal::ManagersOnly(format!("a network of driver {}", spec.driver))),
        }
        let own = state.networks.local_to(caller.node).count();
        if caller.role == Role::Worker && own >= NETWORKS {
            let node = caller.node;
            let node = state.node_name(node);
            let message = format!("{node} already has {NETWORKS} networks, the most that a worker may create");
            return Err(Refusal::TooMuch(message));
        }
        let warnings = shoal_control::network_warnings(&spec);
        Ok((Command::CreateNetwork { spec }, warnings))
    };
    let names_a_host = spec.macvlan.is_some() || spec.bridge.as_ref().is_some_and(|bridge| !bridge.node.is_empty());
    let first = (!names_a_host).then_some(caller.read_here(manager));
    let (Reply::Network(id), warnings) = write_on(manager, caller, request, first, 1, make).await? else {
        return Err(reused(request));
    };
    Ok(pb::CreateNetworkReply { id: id.0, warnings })
}

pub(super) async fn list(
    manager: &Manager,
    caller: Caller,
    asked: pb::ListNetworksRequest,
) -> Result<pb::ListNetworksReply, Refusal> {
    let state = caller.read(manager).await?;
    let node = caller.node(&state, &asked.node)?;
    let rights = state.rights();
    // The state also has the networks that the caller's services are on, and that the caller may not use.
    let knows =
        |network: &Network| network.spec.driver.is_default_bridge() || rights.knows_of(Object::Network(network));
    let here = state.networks.values().filter(|n| n.spec.driver.node().is_none_or(|on| on == node) && knows(n));
    let networks = find::each_or_all(&asked.networks, here, |name| {
        Some(find::network(&state, name, node)?).filter(|n| knows(n)).ok_or_else(|| find::unknown("network", name))
    })?;
    let seen = networks.iter().filter(|network| rights.sees(Object::Network(network)));
    let ids: BTreeSet<_> = seen.map(|n| n.id).filter(|id| sees_users(&state, caller, *id)).collect();
    let shown = |network: &Network| match ids.contains(&network.id) {
        true => pb::Network {
            reservations: view::reservations(&state, network.id),
            ..view::network(&state, network, view::users(&state, network.id))
        },
        false => view::network(&state, network, Vec::new()),
    };
    Ok(pb::ListNetworksReply { networks: networks.into_iter().map(shown).collect() })
}

/// Names and addresses on a network are visible to managers and to hosts that are on it, whose assignments contain them
/// anyway. Other workers see only that the network exists.
fn sees_users(state: &State, caller: Caller, network: NetworkId) -> bool {
    let is_here = |endpoints: &[Endpoint]| endpoints.iter().any(|e| e.network == network);
    match caller.role {
        Role::Manager => true,
        Role::Worker => {
            state.tasks_of_node(caller.node).any(|t| is_here(&t.endpoints))
                || state.containers_of_node(caller.node).any(|c| is_here(&c.endpoints))
                || state.guests_of_node(caller.node).any(|guest| guest.assigned.endpoint.network == network)
        }
    }
}

pub(super) async fn update(
    manager: &Manager,
    caller: Caller,
    asked: pb::UpdateNetworkRequest,
) -> Result<pb::UpdateNetworkReply, Refusal> {
    let request = request(&asked.request_id, caller, Call::ControlUpdateNetwork, &asked)?;
    let state = caller.read(manager).await?;
    let found = policy::known(&state, caller, &asked.network)?;
    let network = found.id;
    let (command, mut warnings) = match (asked.policy.as_str(), asked.host_access, asked.change) {
        (mode, None, None) => {
            let mode = mode.parse()?;
            (Command::SetPolicy { network, mode }, warnings::of_network(state.whole(), state.rights(), found, mode))
        }
        ("", Some(is_on), None) => {
            let cut_off = warnings::of_hosts(found, state.policy_of(network)).filter(|_| is_on);
            (Command::SetHostAccess { network, is_on }, Vec::from_iter(cut_off))
        }
        ("", None, Some(change)) => (Command::UpdateNetwork { network, change: change_of(found, change)? }, Vec::new()),
        _ => return Err(Invalid::new("request", &asked.network, "only one of policy, host_access and change").into()),
    };
    if matches!(command, Command::UpdateNetwork { .. }) {
        warnings.extend(consequences::check(&state, caller, &command)?);
    } else {
        // A user may repeat the command to learn whether all hosts have the setting.
        warnings.extend(shoal_control::silent_hosts_warning(state.whole(), found));
    }
    write(manager, caller, request, command).await?;
    Ok(pb::UpdateNetworkReply { warnings })
}

fn change_of(network: &Network, asked: pb::NetworkChange) -> Result<NetworkChange, Invalid> {
    let pb::NetworkChange { labels_add, labels_remove, attachable, mtu, encrypted, subnet, hosts_add, hosts_remove } =
        asked;
    if let Some(value) = labels_add.get("") {
        return Err(Invalid::new("label", format!("={value}"), "a label that has a key"));
    }
    let mtu =
        mtu.map(|bytes| if bytes == 0 { Ok(MtuChoice::Automatic) } else { bytes.try_into().map(MtuChoice::Bytes) });
    let base = |net: &Ipv4Net| net.trunc() == *net;
    let wrong = || Invalid::new("subnet", &subnet, "an IPv4 subnet that contains the present one, such as 10.0.0.0/22");
    let subnet = (!subnet.is_empty()).then(|| subnet.parse().ok().filter(base).ok_or_else(wrong)).transpose()?;
    let known = |name: &String| {
        let found = network.spec.hosts.iter().find(|(own, _)| own.as_str().eq_ignore_ascii_case(name));
        found.map(|(own, _)| own.clone()).ok_or_else(|| Invalid::new("host", name, "a static name of the network"))
    };
    let (hosts_add, hosts_remove) =
        (static_names(&hosts_add)?, hosts_remove.iter().map(known).collect::<Result<_, _>>()?);
    let change = NetworkChange {
        labels_add,
        labels_remove,
        attachable,
        mtu: mtu.transpose()?,
        encrypted,
        subnet,
        hosts_add,
        hosts_remove,
    };
    let size = |labels: &Labels| labels.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
    let bytes = size(&change.applied_to(&network.spec).labels);
    if bytes > LABELS_MAX_BYTES.max(size(&network.spec.labels)) {
        let expected = format!("at most {LABELS_MAX_BYTES} bytes in all");
        return Err(Invalid::new("labels", format!("{bytes} bytes"), expected));
    }
    Ok(change)
}

pub(super) async fn remove(
    manager: &Manager,
    caller: Caller,
    asked: pb::RemoveNetworkRequest,
) -> Result<pb::RemoveNetworkReply, Refusal> {
    find::refuse_stack(&asked.network, |network| Rejection::PredefinedNetwork { network }.into())?;
    let find = |state: &CallerState| {
        let network = state.network_for(Right::Deploy, &asked.network, caller.node(state, &asked.node)?)?;
        match network.spec.driver.node() {
            Some(node) => caller.may(node)?,
            None if caller.role == Role::Manager => {}
            None => return Err(Refusal::ManagersOnly(format!("network {}", network.name()))),
        }
        Ok(network.id)
    };
    let remove = async |network| match write(manager, caller, new_request(), Command::RemoveNetwork { network }).await {
        Ok(_) => Ok(pb::RemoveNetworkReply { id: network.0 }),
        Err(refusal) => Err(refusal),
    };
    // Usually the network is unused and this member knows it, so try without a read first.
    let here = asked.node.is_empty().then_some(caller.read_here(manager));
    if let Some(network) = here.and_then(|state| find(&state).ok()) {
        match remove(network).await {
            Err(Refusal::Rejected(_)) => {}
            answer => return answer,
        }
    }
    let network = find(&caller.read(manager).await?)?;
    // `service rm web && network rm blue` has to work, so wait for tasks that are ending. The refusal names those that
    // take too long.
    let mut states = manager.consensus.state();
    let _ = timeout(ENDING_LIMIT, states.wait_for(|state| !state.is_only_ended_on(network))).await;
    remove(network).await
}
