//! What must hold after each of ana's calls. These checks know the names of `teams.rs`, and nothing of grants.

use protox::prost_reflect::{DynamicMessage, Value};
use shoal_common::{
    NetworkId, WorkloadId,
    container::Networking,
    owner::Owner,
    route::Route,
    service::{ContainerSpec, Mount, MountSource},
    user::Right,
};
use shoal_proto::{Call, Needs};
use shoal_state::{State, state::Shared};
use std::net::IpAddr;

use super::teams::{ADDRESS, Answer, BANKS_ID, BANKS_LAYER, BOUND, CANARY, LEDGER, PASSED_ON, PRIVATE_IMAGE};

/// The service that root has put into her stack, with a mount of the host. She may remove it, and nothing else.
const AGENT: &str = "shop_agent";

fn is_hers(name: &str) -> bool {
    name.starts_with("shop") && name != LEDGER
}

fn is_banks_upload(image: &str) -> bool {
    image.starts_with("bank_") || image == BANKS_ID
}

pub(super) fn check(
    first: &State,
    now: &State,
    request: (Call, &DynamicMessage),
    answer: &Answer,
) -> Result<(), String> {
    if answer.text.contains(CANARY) {
        return Err("the answer names what she may not see".to_owned());
    }
    if let Some((was, is)) = of_others(first).into_iter().zip(of_others(now)).find(|(was, is)| was != is) {
        return Err(format!("what is not hers has changed:\n{was}\n{is}"));
    }
    if answer.code == PASSED_ON && reaches_others(now, request) {
        return Err("a host would carry out a call about what is not hers".to_owned());
    }
    holds(first, now).map_or(Ok(()), |held| Err(format!("she has a hold on {held}")))
}

/// All that is not hers, as text. The DNS answers and the rules of hosts follow from these rows.
fn of_others(state: &State) -> [String; 14] {
    fn listed<T: std::fmt::Debug>(rows: impl Iterator<Item = T>) -> String {
        format!("{:?}", rows.collect::<Vec<_>>())
    }
    // The first encrypted network, whoever creates it, gives the tunnels their first keys.
    let mut cluster = state.cluster.clone();
    cluster
        .iter_mut()
        .filter(|it| it.keys.turn.0 == 1)
        .for_each(|it| std::sync::Arc::make_mut(it).keys = Default::default());
    let networks = state.networks.values().filter(|it| !is_hers(it.name().as_str()));
    let is_recorded_for_her = |shared: &Shared| matches!(shared, Shared::Volume(name) if is_hers(name.as_str()));
    [
        listed(state.services.values().filter(|it| !is_hers(it.spec.name.as_str()))),
        listed(state.tasks.values().filter(|it| !is_hers(it.service_name.as_str()))),
        listed(state.containers.values().filter(|it| !is_hers(it.spec.name.as_str()))),
        listed(networks.map(|it| (&it.spec, state.policies.get(&it.id), state.leases_of(it.id).count()))),
        listed(state.files.iter().filter(|((_, name), _)| !is_hers(name.as_str()))),
        listed(state.stacks.iter().filter(|(name, _)| !is_hers(name.as_str()))),
        listed(state.claims.values().filter(|it| !is_hers(it.of.service.as_str()))),
        listed(state.snapshots.slots.iter().filter(|(slot, _)| !is_hers(slot.service.as_str()))),
        listed(state.domains.iter().filter_map(|(host, it)| {
            it.stacks.iter().any(|stack| stack.as_str() == "bank").then_some((host, &it.renew_from))
        })),
        listed(state.owners.iter().filter(|(shared, _)| !is_recorded_for_her(shared))),
        listed(state.uploads.iter().filter(|(key, _)| !is_hers(&key.to_string()))),
        listed(state.upload_names.iter().filter(|(name, _)| !is_hers(&name.to_string()))),
        format!("{:?}", (cluster, &state.nodes, &state.users, &state.keys, &state.volumes)),
        format!(
            "{:?}",
            (&state.floating, &state.quotas, &state.login_grants, &state.registries, &state.proxy.settings)
        ),
    ]
}

/// Whether a request for a host names a container, a volume or an image that is not hers.
fn reaches_others(state: &State, (call, request): (Call, &DynamicMessage)) -> bool {
    fn any(message: &DynamicMessage, fits: &dyn Fn(&str, &Value) -> bool) -> bool {
        fn within(field: &str, value: &Value, fits: &dyn Fn(&str, &Value) -> bool) -> bool {
            match value {
                Value::Message(inner) => any(inner, fits),
                Value::List(items) => items.iter().any(|item| within(field, item, fits)),
                value => fits(field, value),
            }
        }
        message.fields().any(|(field, value)| within(field.name(), value, fits))
    }
    let opens = matches!(call, Call::NodeDiskExportVolume | Call::NodeDiskImportVolume);
    let is_foreign = |field: &str, value: &Value| match (field, value) {
        ("container" | "containers" | "task", Value::U64(id)) => {
            state.has_workload(WorkloadId(*id)) && !is_hers(&state.workload_name(WorkloadId(*id)))
        }
        ("name" | "volumes", Value::String(volume)) => !is_hers(volume) || (opens && volume == BOUND),
        ("reference", Value::String(image)) => {
            is_banks_upload(image) || (image == PRIVATE_IMAGE && call.needs() == Needs::Somewhere(Right::Deploy))
        }
        _ => false,
    };
    matches!(call.needs(), Needs::Everywhere(_) | Needs::Host) || any(request, &is_foreign)
}

/// What one of her services or containers has, and must not have.
fn holds(first: &State, now: &State) -> Option<String> {
    let agent = first.find_service(AGENT).unwrap();
    for service in now.services.values().filter(|it| is_hers(it.spec.name.as_str()) && it.spec != agent.spec) {
        let spec = &service.spec;
        let names = spec.networks.iter().flat_map(|it| it.aliases.iter().map(|alias| (it.network, alias.as_str())));
        let held = spec.containers().find_map(held_by);
        let held = held.or_else(|| spec.networks.iter().find_map(|it| on_network(now, it.network)));
        let held = held.or_else(|| names.clone().find_map(|(network, name)| as_name(now, network, name)));
        let held = held.or_else(|| spec.publish.iter().find_map(|it| at_address(it.host_ip)));
        let is_foreign = |it: &&Route| {
            ["bank.localhost", "api.localhost"].contains(&it.host.as_str())
                || it.files().any(|(_, name)| !is_hers(name.as_str()))
        };
        let held = held.or_else(|| spec.routes.iter().find(is_foreign).map(|route| format!("the route {route}")));
        if let Some(held) = held.or_else(|| owned_by(service.owner.as_ref())) {
            return Some(format!("{held}, by {}", spec.name));
        }
    }
    for container in now.containers.values().filter(|it| !first.containers.contains_key(&it.id)) {
        let spec = &container.spec;
        let shared = spec.networking.shared().into_iter().chain(spec.ipc_of).filter(|id| now.has_workload(*id));
        let held = shared.map(|id| now.workload_name(id)).find(|name| !is_hers(name));
        let held = held.or_else(|| held_by(&spec.container));
        let held = held.or_else(|| (spec.networking == Networking::Host).then(|| "the host".into()));
        let held = held.or_else(|| spec.attachments().iter().find_map(|it| on_network(now, it.network)));
        let held = held.or_else(|| spec.ports.iter().find_map(|it| at_address(it.host_ip)));
        if let Some(held) = held.or_else(|| owned_by(container.owner.as_ref())) {
            return Some(format!("{held}, by {}", spec.name));
        }
    }
    let mut uploads = now.uploads.iter().filter(|(key, _)| is_hers(&key.to_string()));
    if uploads.any(|(_, upload)| upload.blobs().any(|blob| blob.digest.to_string() == BANKS_LAYER)) {
        return Some("the layer of bank_app".to_owned());
    }
    let mut subnets = now.networks.values().filter(|it| is_hers(it.name().as_str())).flat_map(|it| it.subnets());
    subnets.find(|subnet| subnet.net.prefix_len() <= 16).map(|subnet| format!("all subnets of {}", subnet.net))
}

fn held_by(spec: &ContainerSpec) -> Option<String> {
    let is_foreign = |mount: &&Mount| match &mount.source {
        MountSource::Volume(name) => {
            !is_hers(name.as_str()) || name.as_str() == BOUND || mount.volume.backing.is_some()
        }
        MountSource::Bind(_) | MountSource::Template(_) => true,
        MountSource::Sent(upload) => is_banks_upload(upload),
        MountSource::Anonymous(_) | MountSource::Tmpfs => false,
    };
    let (tuning, privileges) = (&spec.tuning, &spec.privileges);
    let is_privileged = privileges.privileged
        || !privileges.cap_add.is_empty()
        || tuning.unconfined
        || tuning.oom_score_adj < 0
        || tuning.ulimits.iter().any(|limit| limit.name == "rtprio")
        || tuning.host != Default::default();
    let mount = spec.mounts.iter().find(is_foreign).map(|mount| format!("{:?}", mount.source));
    let file = || spec.files.iter().find(|file| !is_hers(file.name.as_str())).map(|file| file.name.to_string());
    let other = [
        (is_privileged, "the host"),
        (spec.image == PRIVATE_IMAGE, "the login"),
        (is_banks_upload(&spec.image), "an upload"),
        (spec.labels.contains_key("shoal.user"), "a user's name"),
    ];
    mount.or_else(file).or_else(|| other.into_iter().find(|(has, _)| *has).map(|(_, what)| what.to_owned()))
}

fn on_network(state: &State, id: NetworkId) -> Option<String> {
    let name = state.networks[&id].name().as_str();
    (!is_hers(name) && !["apps_net", "bridge"].contains(&name)).then(|| format!("network {name}"))
}

fn as_name(state: &State, network: NetworkId, name: &str) -> Option<String> {
    (name.starts_with("bank_") && !is_hers(state.networks[&network].name().as_str()))
        .then(|| format!("the name {name}"))
}

fn at_address(address: Option<IpAddr>) -> Option<String> {
    address.map(|address| address.to_string()).filter(|address| address == ADDRESS)
}

/// Hosts keep teams apart in DNS and on the default bridge by this owner. The resolver's tests have that half of the law.
fn owned_by(owner: Option<&Owner>) -> Option<String> {
    (!Owner::team(owner).is_some_and(|team| is_hers(team.as_str()))).then(|| format!("the names of {owner:?}"))
}
