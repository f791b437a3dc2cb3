//! Computes what the deploy of a stack would do. `apply` and the orchestrator are pure, so both are run on a clone of
//! the state.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use shoal_common::{
    LogIndex, Timestamp,
    directory::{DataKind, HostPath, HostPaths},
    policy::Allowed,
    service::{Mount, ServiceSpec},
};
use shoal_control::{BATCH_CHANGES, Survey};
use shoal_proto::pb;
use shoal_state::{Command, PathsReport, Proposal, Reply, StackChange, State, state::Service};

use super::{
    caller::{Caller, CallerState},
    view,
};
use crate::refusal::Refusal;

/// The most batches that a plan simulates, so that it always ends. They cover 100,000 tasks.
const BATCHES: usize = 100_000 / BATCH_CHANGES;
/// How the detail begins that says where new tasks start.
const TASKS: &str = "tasks: ";

/// The changes, with the addresses, ports and hosts that would be chosen, and what differs in a service.
pub(super) fn plan(
    known: &CallerState,
    caller: Caller,
    command: Command,
    now: Timestamp,
) -> Result<Vec<pb::StackChange>, Refusal> {
    let state = known.whole();
    let (mut after, reply) = try_for(known, caller, command, now)?;
    let assumed = assume_paths(&mut after, now)?;
    let mut survey = Survey::default();
    for _ in 0..BATCHES {
        let commands = survey.decide(&after, now).commands;
        // The leader would try a refused command again later.
        if commands.is_empty() || commands.into_iter().any(|command| try_on(&mut after, command, now).is_err()) {
            break;
        }
    }
    let explained = |change: pb::StackChange| {
        let [old, new] = [state, &after].map(|state| state.find_service(&change.name));
        match (&*change.kind, old, new) {
            ("service", old, Some(new)) => pb::StackChange {
                details: [differences(old, new), chosen(old, new, state, &after), unchecked(old, new, &assumed)]
                    .concat(),
                version: old.map_or(0, |old| old.version.0),
                ..change
            },
            ("network", ..) if change.did != "kept" => {
                let network = after.find_network(&change.name, None);
                let subnets = network.into_iter().flat_map(|network| network.subnets());
                let sides = state.find_network(&change.name, None).zip(network);
                let changes = sides.into_iter().flat_map(|(old, new)| old.changes_to(&new.spec));
                let mode = |state: &State| state.find_network(&change.name, None).map(|it| state.policy_of(it.id));
                let mode = mode(&after).filter(|new| *new != mode(state).unwrap_or_default());
                let subnets = subnets.map(|subnet| format!("subnet {}", subnet.net));
                pb::StackChange {
                    details: subnets.chain(changes).chain(mode.map(|mode| format!("policy {mode}"))).collect(),
                    ..change
                }
            }
            _ => change,
        }
    };
    let mut changes: Vec<_> = changes(reply).unwrap_or_default().changes.into_iter().map(explained).collect();
    // Only the scheduler's reasons name other stacks. The other details repeat the caller's own words.
    known.redact(changes.iter_mut().flat_map(|change| &mut change.details).filter(|it| it.starts_with(TASKS)));
    Ok(changes)
}

/// Applies the caller's command to a copy of the state, so that it is judged as if it were carried out.
pub(super) fn try_for(
    state: &CallerState,
    caller: Caller,
    command: Command,
    at: Timestamp,
) -> Result<(State, Reply), Refusal> {
    let mut after = state.whole().clone();
    let proposal = Proposal { by: Some(caller.actor), at, request: None, command };
    match after.apply(LogIndex(after.applied.0 + 1), &proposal) {
        Ok(reply) => Ok((after, reply)),
        Err(why) if why.is_denial() => Err(Refusal::denied(state.whole(), &proposal.command, why)),
        Err(why) => Err(state.redact_rejection(why).into()),
    }
}

pub(super) fn try_on(state: &mut State, command: Command, at: Timestamp) -> Result<shoal_state::Reply, Refusal> {
    let next = LogIndex(state.applied.0 + 1);
    Ok(state.apply(next, &Proposal { by: None, at, request: None, command })?)
}

/// Hosts check a path only once a service mounts it, and get no task until then. So the plan assumes that each host has
/// the paths that it has not checked. Returns those that no host has checked.
fn assume_paths(state: &mut State, now: Timestamp) -> Result<BTreeSet<String>, Refusal> {
    let mounts = state.services.values().flat_map(|service| service.spec.mounts());
    let mut mounted: BTreeSet<String> = mounts.filter_map(Mount::checked_path).map(str::to_owned).collect();
    if mounted.is_empty() {
        return Ok(BTreeSet::new());
    }
    let reports = state.nodes.values().filter_map(|node| {
        let known = state.paths.get(&node.id);
        let new = mounted.iter().filter(|path| known.is_none_or(|known| !known.contains_key(*path)));
        let mut paths: HostPaths =
            new.map(|path| (path.clone(), HostPath { exists: true, kind: DataKind::None })).collect();
        (!paths.is_empty()).then(|| {
            paths.extend(known.into_iter().flat_map(|known| HostPaths::clone(known)));
            PathsReport { node: node.id, paths }
        })
    });
    let reports = reports.collect();
    mounted.retain(|path| state.paths.values().all(|known| !known.contains_key(path)));
    try_on(state, Command::ReportPaths { reports }, now)?;
    Ok(mounted)
}

/// Names the new paths of a service for which the plan cannot know the hosts.
fn unchecked(old: Option<&Service>, new: &Service, assumed: &BTreeSet<String>) -> Vec<String> {
    let is_new = |mount: &&Mount| old.is_none_or(|old| old.spec.mounts().all(|had| had != *mount));
    let needed = new.spec.mounts().filter(is_new).filter(|mount| !mount.bind.create_source);
    let paths: BTreeSet<&str> = needed.filter_map(Mount::checked_path).filter(|path| assumed.contains(*path)).collect();
    paths
        .into_iter()
        .map(|path| format!("only hosts that have {path} get tasks; they check that at the deploy"))
        .collect()
}

/// What the managers would choose for the new version of a service.
fn chosen(old: Option<&Service>, new: &Service, before: &State, after: &State) -> Vec<String> {
    let vips = new.vips.iter().filter(|(network, vip)| old.is_none_or(|old| old.vips.get(network) != Some(vip)));
    let vips = vips.flat_map(|(network, vip)| {
        let addresses = vip.v4.map(|v4| v4.to_string()).into_iter().chain(vip.v6.map(|v6| v6.to_string()));
        addresses.map(|address| format!("VIP {address} on {}", view::attached(after, *network).name))
    });
    let ports = new.ingress.iter().filter(|port| old.is_none_or(|old| !old.ingress.contains(port)));
    let ports = ports.map(|port| format!("port {port}"));
    vips.chain(ports).chain(tasks(new, before, after)).collect()
}

/// How many tasks are replaced, or where new ones start.
fn tasks(new: &Service, before: &State, after: &State) -> Option<String> {
    let replaced =
        before.tasks_of_service(new.id).filter(|task| task.is_live() && task.spec_version != new.spec_version);
    match replaced.count() {
        0 => {}
        1 => return Some("1 task is replaced".to_owned()),
        many => return Some(format!("{many} tasks are replaced")),
    }
    let added = || after.tasks_of_service(new.id).filter(|task| task.is_live() && !before.tasks.contains_key(&task.id));
    let mut hosts: BTreeMap<String, usize> = BTreeMap::new();
    for task in added().filter(|task| task.node.is_some()) {
        *hosts.entry(view::host_name(after, task.node)).or_default() += 1;
    }
    let placed = hosts.iter().map(|(host, count)| format!("{count} on {host}"));
    let pending = added().find(|task| task.node.is_none());
    let pending = pending.map(|task| format!("{} is pending: {}", task.name(), task.status.message));
    let said: Vec<String> = placed.chain(pending).collect();
    (!said.is_empty()).then(|| format!("{TASKS}{}", said.join(", ")))
}

/// The fields that differ. Environment variables may contain passwords, so only their names are shown.
fn differences(old: Option<&Service>, new: &Service) -> Vec<String> {
    let mut found = Vec::new();
    let Some(old) = old else { return found };
    let without_rules =
        |of: &Service| serde_json::to_value(ServiceSpec { allowed: Allowed::default(), ..of.spec.clone() });
    if let (Ok(old), Ok(new)) = (without_rules(old), without_rules(new)) {
        compare("", &old, &new, &mut found);
    }
    let (old, new) = (&old.spec.allowed, &new.spec.allowed);
    [found, changed_rules("allow-from", &old.from, &new.from), changed_rules("allow-to", &old.to, &new.to)].concat()
}

fn changed_rules<T: Ord + std::fmt::Display>(kind: &str, old: &BTreeSet<T>, new: &BTreeSet<T>) -> Vec<String> {
    let did = |rule| if new.contains(rule) { "added" } else { "removed" };
    old.symmetric_difference(new).map(|rule| format!("{kind} {rule} is {}", did(rule))).collect()
}

fn compare(path: &str, old: &Value, new: &Value, found: &mut Vec<String>) {
    match (parts(old), parts(new)) {
        _ if old == new => {}
        (Some(a), Some(b)) => {
            for key in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
                let path = if path.is_empty() { (*key).to_owned() } else { format!("{path}.{key}") };
                match (a.get(key), b.get(key)) {
                    (Some(old), Some(new)) => compare(&path, old, new, found),
                    (None, _) => found.push(format!("{path} is added")),
                    (_, None) => found.push(format!("{path} is removed")),
                }
            }
        }
        _ if path.contains("env.") => found.push(format!("{path} changes")),
        _ => found.push(format!("{path}: {old} becomes {new}")),
    }
}

/// The fields of an object, or the items of a list by name if their names are unique.
fn parts(value: &Value) -> Option<BTreeMap<&str, &Value>> {
    match value {
        Value::Object(fields) => Some(fields.iter().map(|(key, value)| (&**key, value)).collect()),
        Value::Array(items) => {
            let named = items.iter().map(|item| Some((item.get("name")?.as_str()?, item)));
            named.collect::<Option<BTreeMap<_, _>>>().filter(|named| named.len() == items.len())
        }
        _ => None,
    }
}

pub(super) fn changes(reply: Reply) -> Option<pb::StackReply> {
    let Reply::Stack(changes) = reply else { return None };
    let change =
        |c: StackChange| pb::StackChange { kind: c.kind, name: c.name, did: c.did.to_string(), ..Default::default() };
    Some(pb::StackReply { changes: changes.into_iter().map(change).collect(), ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_difference_is_as_small_as_possible_and_shows_no_password() {
        let file = |version| json!({ "name": "key", "version": version });
        let old = json!({ "env": { "A": "secret", "B": "secret" }, "files": [file(1)], "mode": 3, "args": ["a"] });
        let side = json!({ "name": "side", "env": { "A": "secret" } });
        let new = json!({ "env": { "A": "other" }, "files": [file(2), side], "mode": 4, "args": ["a", "b"] });
        let mut found = Vec::new();
        // A secret and a config may have the same name.
        compare("files", &json!([file(1), file(1)]), &json!([file(2), file(1)]), &mut found);
        assert_eq!(std::mem::take(&mut found).len(), 1);
        compare("", &old, &new, &mut found);
        let expected = [
            r#"args: ["a"] becomes ["a","b"]"#,
            "env.A changes",
            "env.B is removed",
            "files.key.version: 1 becomes 2",
            "files.side is added",
            "mode: 3 becomes 4",
        ];
        assert_eq!(found, expected);
    }
}
