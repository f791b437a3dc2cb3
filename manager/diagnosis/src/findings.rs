//! The findings of `shoal doctor`: what is wrong in a cluster, or soon will be.

use shoal_common::{
    NodeId, ServiceId, Timestamp, WorkloadId,
    condition::Condition,
    container::{Phase, Wanted},
    finding::Code,
    health::Health,
    node::{Liveness, Role},
    policy::PolicyMode,
    service::{Amount, UpdateState},
    task::SIDECARS_RUN_AGAIN,
};
use shoal_proto::pb;
use shoal_state::{Node, Object, Rights, Service, State, Task};
use std::{collections::BTreeSet, time::Duration};

use crate::{
    ClusterSnapshot, causes, floating, names, paths,
    policy::{drops, warnings::unmatched},
    routes,
    show::host_name,
    silence,
    slots::{self, CRASH_LOOP_FAILURES, STEADY},
};
pub use crate::{paths::unprobed_networks, slots::failing_slots};

const DISK_PERCENT: u64 = 85;
/// A disk with this much free space is not reported, whatever the percentage.
const ENOUGH_FREE_BYTES: u64 = 20 << 30;
/// Clocks may differ by this much. It is more than a heartbeat can be delayed.
const MAX_SKEW: Duration = Duration::from_secs(10);
const CERTIFICATE_NOTICE: Duration = Duration::from_secs(7 * 24 * 3600);
const ADDRESSES_PERCENT: u128 = 90;
/// How long a new floating address may lack a holder. A host first checks that no other machine uses the address.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a manager that has just joined may take to copy the uploads.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);

/// These stand first among the findings of their severity: they concern the whole cluster, or cost requests now.
const URGENT: &[Code] = &[
    Code::LogUnwritable,
    Code::NoQuorum,
    Code::ClusterSplit,
    Code::HistoryLost,
    Code::MostHostsSilent,
    Code::ManagerMissing,
    Code::PathLossy,
    Code::PolicyDrops,
    Code::PortDark,
    Code::OutOfMemory,
];

/// Returns all findings, errors first. Every caller sees the findings about hosts, just as every caller may list the
/// nodes.
pub fn findings(it: &ClusterSnapshot, rights: Rights<'_>) -> Vec<pb::Finding> {
    findings_and_notes(it, rights).0
}

pub fn findings_and_notes(it: &ClusterSnapshot, rights: Rights<'_>) -> (Vec<pb::Finding>, Vec<pb::Finding>) {
    let are_most_silent = it.state.census().are_most_silent();
    let mut found = Findings { it, rights, are_most_silent, all: Vec::new() };
    found.managers();
    found.outage();
    it.state.nodes.values().for_each(|node| found.host(node));
    found.all.extend(crate::members::findings(it));
    found.all.extend(paths::of_transport(&it.state));
    found.networks();
    found.addresses();
    it.state.services.values().filter(|service| rights.sees(*service)).for_each(|service| found.service(service));
    found.containers();
    found.uploads();
    found.all.extend(routes::findings(&it.state, rights, it.now));
    found.all.extend(crate::snapshots::findings(&it.state, rights, it.now));
    found.all.extend(crate::snapshots::empty::findings(it, rights));
    found.all.extend(crate::snapshots::room::findings(it, rights));
    found.all.extend(crate::mounts::findings(&it.state, rights));
    found.all.extend(crate::addresses::findings(&it.state, rights));
    found.all.extend(crate::notify::findings(&it.state, rights));
    found.all.extend(drops::findings(it, rights));
    crate::project::reword(&it.state, rights, &mut found.all);
    found.all.iter_mut().for_each(|finding| demote_first(&it.state, finding));
    if !it.has_quorum {
        // These commands need a leader.
        let of_shoal = found.all.iter_mut().filter(|it| it.command.starts_with("shoal ") && !it.is(Code::NoQuorum));
        of_shoal.for_each(|it| it.command.clear());
    }
    found.all.sort_by_cached_key(|it| {
        let urgency = URGENT.iter().position(|code| it.is(*code)).unwrap_or(URGENT.len());
        (it.severity.clone(), urgency, it.code.clone(), it.host.clone(), it.object.clone())
    });
    let (notes, mut findings): (Vec<_>, Vec<_>) = found.all.into_iter().partition(pb::Finding::is_note);
    causes::link(it, &mut findings);
    (findings, notes)
}

/// `node rm` refuses a manager, so advice to remove one also names the step before.
fn demote_first(state: &State, finding: &mut pb::Finding) {
    if !finding.remedy.contains("shoal node rm") && !finding.message.contains("shoal node rm") {
        return;
    }
    // A host that was installed again has the hostname of the node that it replaces.
    let is_meant = |node: &&Node| match finding.is(Code::HostReplaced) {
        true => node.id.to_string() == finding.object,
        false => node.liveness == Liveness::Down && node.description.hostname == finding.host,
    };
    if let Some(name) = state.managers().find(is_meant).map(|node| state.node_name(node.id)) {
        finding.remedy += &format!("; {name} is a manager, so before 'node rm' run: shoal node demote {name}");
    }
}

/// The hosts that are up, but have sent no health report lately.
pub fn hosts_without_report(it: &ClusterSnapshot) -> Vec<String> {
    let nodes = it.state.nodes.values().filter(|node| it.is_up(node.id) && it.health_report(node.id).is_none());
    nodes.map(|node| node.description.hostname.clone()).collect()
}

/// Warns a deploy about hosts that run tasks of the service and have a broken path to another host.
pub fn path_warnings(state: &State, service: ServiceId) -> Vec<String> {
    const MAX_NAMED: usize = 8;
    let nodes: BTreeSet<NodeId> =
        state.tasks_of_service(service).filter(|task| task.is_live()).filter_map(|task| task.node).collect();
    let conditions = nodes.iter().filter_map(|node| state.nodes.get(node)).flat_map(|node| {
        let of_paths = node.description.conditions.iter().filter(|it| is_of_a_path(it));
        of_paths.map(|it| {
            format!(
                "{}: {}; see 'shoal doctor'",
                node.description.hostname,
                with_hostnames(state, it.message(), state.nodes.keys().copied())
            )
        })
    });
    conditions.take(MAX_NAMED).collect()
}

fn is_of_a_path(condition: &Condition) -> bool {
    condition.code().parse().is_ok_and(Code::is_of_a_path)
}

/// Replaces the ids of these nodes with their names. The host that has written the message knows only their ids.
fn with_hostnames(state: &State, message: &str, nodes: impl Iterator<Item = NodeId>) -> String {
    let rename = |text: String, node| text.replace(&format!("{node} "), &format!("{} ", state.hostname(node)));
    nodes.fold(format!("{message} "), rename).trim_end().to_owned()
}

/// The command that doubles the limit which a task has reached.
fn higher_limit(code: Code, task: &Task) -> Option<String> {
    let Amount { nano_cpus, memory_bytes } = task.spec.resources.limits;
    let flag = match [Code::MemoryNearLimit, Code::OutOfMemory].contains(&code) {
        true => (memory_bytes > 0).then(|| format!("--limit-memory {}m", memory_bytes.div_ceil(1 << 20) * 2)),
        false => {
            (code == Code::CpuThrottled && nano_cpus > 0).then(|| format!("--limit-cpu {}", nano_cpus as f64 / 5e8))
        }
    };
    Some(format!("shoal service update {} {}", flag?, task.service_name))
}

struct Findings<'a> {
    it: &'a ClusterSnapshot,
    rights: Rights<'a>,
    are_most_silent: bool,
    all: Vec<pb::Finding>,
}

impl Findings<'_> {
    fn add(&mut self, code: Code, node: Option<NodeId>, object: &str, message: String) {
        self.all.push(pb::Finding::new(code.as_str(), &host_name(&self.it.state, node), object, message));
    }

    /// Changes the finding that was added last.
    fn amend(&mut self, change: impl FnOnce(&mut pb::Finding)) {
        if let Some(last) = self.all.last_mut() {
            change(last);
        }
    }

    fn managers(&mut self) {
        let ClusterSnapshot { state, missing, voters, .. } = self.it;
        let all = state.managers().count();
        if !self.it.has_quorum {
            let mut names: Vec<String> = missing.keys().map(|node| host_name(state, Some(*node))).collect();
            // Sort by name: the ids follow the order of joining, which means nothing to users.
            names.sort();
            let names = if names.is_empty() {
                "they answer, but have not elected a leader".to_owned()
            } else {
                format!("missing: {}", names.join(", "))
            };
            let message = format!(
                "{} of {all} managers are needed; {names}. The other findings describe the state at log entry {}",
                all / 2 + 1,
                state.applied
            );
            self.add(Code::NoQuorum, None, "", message);
        }
        let margin = voters.iter().filter(|node| !missing.contains_key(node)).count().checked_sub(voters.len() / 2 + 1);
        let stall = if self.it.is_stalled { "; the leader cannot log, so hosts restart their own tasks" } else { "" };
        let margin = match margin {
            None => stall.to_owned(),
            Some(0) => "; if one more manager fails, the quorum is lost".to_owned(),
            Some(more) => format!("; {more} more may fail without a loss of the quorum"),
        };
        for (node, why) in missing {
            let why = with_hostnames(state, why, [*node].into_iter());
            self.add(Code::ManagerMissing, Some(*node), "", format!("{why}{margin}"));
        }
        if all.is_multiple_of(2) && all > 0 {
            let failures = ["no failure".to_owned(), "1 failure".to_owned()].into_iter().nth(all / 2 - 1);
            let failures = failures.unwrap_or_else(|| format!("{} failures", all / 2 - 1));
            self.add(
                Code::EvenManagers,
                None,
                "",
                format!("its {all} managers survive {failures}, just like {}", all - 1),
            );
            let is_fit = |node: &&Node| node.role == Role::Worker && node.is_schedulable();
            let worker = state.nodes.values().find(is_fit).map(|node| node.id.to_string());
            self.amend(|it| it.command = worker.map(|id| format!("shoal node promote {id}")).unwrap_or_default());
        }
        for (node, why) in &self.it.log_faults {
            self.add(Code::LogUnwritable, Some(*node), "", format!("{why}{stall}"));
        }
    }

    fn uploads(&mut self) {
        let state = &self.it.state;
        let all = state.managers().count();
        let is_new = |node: &&Node| self.it.is_up(node.id) && self.it.now.since(node.joined) < COPY_TIMEOUT;
        let new = Vec::from_iter(state.managers().filter(is_new));
        for (key, upload) in state.uploads.iter().filter(|(_, upload)| upload.unused_since.is_none()) {
            let holders: Vec<&str> =
                state.upload_holders(upload).map(|node| node.description.hostname.as_str()).collect();
            if holders.len() * 2 > all || !self.rights.knows_upload(key) {
                continue;
            }
            let name = state.names_of_upload(key).next().unwrap_or(key).to_string();
            if holders.is_empty() {
                // A version that only a rollback would bring back cannot be uploaded again, and is no fault of today.
                let is_it = |image: &String| {
                    image.parse().is_ok_and(|image| state.find_upload(&image).is_some_and(|(it, _)| it == key))
                };
                if state.names_of_upload(key).next().is_some()
                    || state.services.values().any(|it| it.spec.images().any(is_it))
                {
                    self.add(Code::UploadLost, None, &name, format!("no manager has the layers of {name}"));
                }
            } else if new.iter().all(|node| holders.contains(&node.description.hostname.as_str())) {
                let message = format!("of {all} managers, only {} has {name}", holders.join(" and "));
                self.add(Code::UploadAtRisk, None, &name, message);
            }
        }
    }

    fn outage(&mut self) {
        if self.are_most_silent {
            let census = self.it.state.census();
            let (silent, all) = (census.silent_with_latest(), census.silent_with_latest() + census.heard);
            let message = format!("{silent} of {all} hosts send no heartbeats, so their tasks are not replaced");
            self.add(Code::MostHostsSilent, None, "", message);
        }
    }

    fn host(&mut self, node: &Node) {
        let (state, here) = (&self.it.state, Some(node.id));
        self.all.extend(silence::findings(self.it, node));
        if node.liveness == Liveness::Down {
            return;
        }
        if let Err(why) = state.admits(&node.description) {
            self.add(Code::HostOutdated, here, "", why.to_string());
        }
        node.description.conditions.iter().for_each(|condition| self.host_condition(node.id, condition));
        if let Some(report) = self.it.health_report(node.id) {
            self.figures(node, report);
            let rights = self.rights;
            for (volume, why) in report.rename_failures.iter().filter(|(it, _)| rights.knows_of(Object::Volume(it))) {
                self.add(Code::RestoreStuck, here, volume, format!("the host cannot rename it: {why}"));
            }
            self.all.extend(paths::lossy(self.it, node.id));
            report.symptoms.iter().for_each(|condition| self.workload_condition(node.id, condition));
            self.all.extend(report.notes.iter().filter_map(|note| paths::of_note(state, node.id, note)));
        }
    }

    fn host_condition(&mut self, node: NodeId, condition: &Condition) {
        let (state, report) = (&self.it.state, self.it.health_report(node));
        let paths = report.into_iter().flat_map(|report| &report.paths).filter(|path| path.code == condition.code());
        let peers: BTreeSet<NodeId> = paths.map(|path| NodeId(path.peer)).collect();
        // A path to a host that is down always fails, and that host has a finding of its own.
        if is_of_a_path(condition) && report.is_some() && !peers.iter().any(|peer| self.it.is_up(*peer)) {
            return;
        }
        let remedy = paths::between_routers(state, node, &peers);
        let message =
            with_hostnames(state, condition.message(), peers.into_iter().chain(self.it.voters.iter().copied()));
        self.all.push(pb::Finding::new(condition.code(), &state.hostname(node), "", message));
        if let Some(remedy) = remedy {
            self.amend(|it| it.remedy = remedy);
        }
    }

    fn figures(&mut self, node: &Node, report: &pb::Checkup) {
        let pb::Checkup { disk_total_bytes: total, disk_free_bytes: free, .. } = *report;
        let percent = total.saturating_sub(free).saturating_mul(100).checked_div(total).unwrap_or(0);
        let is_low = node.description.conditions.iter().any(|it| it.is(Code::DiskLow));
        if percent >= DISK_PERCENT && free < ENOUGH_FREE_BYTES && !is_low {
            let message = format!("the disk of its data directory is {percent} % full; {} MiB are free", free >> 20);
            self.add(Code::DiskFilling, Some(node.id), "", message);
        }
        let heard_ms = self.it.health_reports.get(&node.id).map_or(report.time_ms, |heard| heard.heard_ms);
        let skew = Duration::from_millis(heard_ms.abs_diff(report.time_ms));
        if skew > MAX_SKEW {
            let way = if report.time_ms > heard_ms { "ahead of" } else { "behind" };
            self.add(
                Code::ClockSkew,
                Some(node.id),
                "",
                format!("its clock is {} s {way} that of its manager", skew.as_secs()),
            );
        }
        let left = Timestamp(report.certificate_expires_ms).since(self.it.now);
        if left < CERTIFICATE_NOTICE {
            let message = format!("its certificate expires in {} hours", left.as_secs() / 3600);
            self.add(Code::CertificateExpiring, Some(node.id), "", message);
        }
    }

    /// Ignores a condition of a workload that is not on this host, or that the caller may not see.
    fn workload_condition(&mut self, node: NodeId, condition: &pb::Symptom) {
        let (state, id) = (&self.it.state, WorkloadId(condition.workload));
        let Ok(code) = condition.code.parse() else { return };
        let container = || state.containers.get(&id).filter(|it| it.node == node).map(|it| it.spec.name.as_str());
        let task =
            || state.tasks_of_node(node).find(|task| (task.id == id || task.sidecars.contains(&id)) && task.is_live());
        let object = match (condition.service, condition.workload) {
            (0, 0) => Some(String::new()),
            (0, _) => match container() {
                Some(name) => self.rights.sees(Object::Named(name)).then(|| name.to_owned()),
                None => task().filter(|task| self.rights.sees(*task)).map(Task::name),
            },
            (service, _) => state
                .services
                .get(&ServiceId(service))
                .filter(|it| self.rights.sees(*it))
                .map(|it| it.spec.name.to_string()),
        };
        if let Some(object) = object {
            self.add(code, Some(node), &object, condition.message.clone());
            if let Some(command) = task().filter(|task| task.id == id).and_then(|task| higher_limit(code, task)) {
                self.amend(|it| it.command = command);
            }
            if code == Code::PortTaken && condition.service == 0 {
                let of_task = task().and_then(|task| code.command_for("", task.service_name.as_str()));
                self.amend(|it| it.command = of_task.unwrap_or_else(|| format!("shoal restart {object}")));
            }
            // Clients show the last lines of this task.
            let mut tasks = state.tasks_of_service(ServiceId(condition.service));
            if let Some(task) = tasks.find(|task| code == Code::RouteFailing && task.is_serving()) {
                self.amend(|it| it.workload = task.id.to_string());
            }
        }
    }

    fn networks(&mut self) {
        for network in self.it.state.networks.values() {
            for message in names::of_network(&self.it.state, self.rights, network) {
                self.add(Code::NameShared, network.spec.driver.node(), network.name().as_str(), message);
            }
            let is_low = |pool: &&shoal_state::pool::Pool| {
                let used = u128::from(pool.used_in_range());
                used > 0 && used * 100 >= pool.free().saturating_add(used).saturating_mul(ADDRESSES_PERCENT)
            };
            if let Some(pool) =
                network.pools.iter().find(is_low).filter(|_| self.rights.knows_of(Object::Network(network)))
            {
                let message = format!("{} addresses of {} are left", pool.free(), pool.subnet().net);
                self.add(Code::AddressesLow, network.spec.driver.node(), network.name().as_str(), message);
            }
        }
    }

    fn addresses(&mut self) {
        let ClusterSnapshot { state, now, .. } = self.it;
        let mut unheld = floating::unheld(state);
        for (address, wanted) in state.floating.iter().filter(|(_, it)| now.since(it.created) >= HOLDER_TIMEOUT) {
            if let Some(holder) = state.holders(*address).find(|node| self.it.is_up(node.id)) {
                if let Some(why) = floating::held_twice(state, *address) {
                    self.add(Code::AddressHeldTwice, Some(holder.id), &address.to_string(), why);
                } else if let Some(why) = floating::why_no_standby(state, *address, wanted, holder) {
                    self.add(Code::StandbyMissing, Some(holder.id), &address.to_string(), why);
                }
                continue;
            }
            let meant = wanted.hosts.first().copied();
            let why = unheld.remove(address).unwrap_or_else(|| {
                "its holder is silent, and no other host has taken it; it may still answer".to_owned()
            });
            self.add(Code::AddressUnheld, meant, &address.to_string(), why);
        }
    }

    fn service(&mut self, service: &Service) {
        let ClusterSnapshot { state, now, .. } = self.it;
        let name = service.spec.name.as_str();
        let ports: BTreeSet<String> = service
            .all_ingress()
            .filter(|port| port.host_ip().is_some_and(|ip| floating::is_nowhere(state, ip)))
            .map(ToString::to_string)
            .collect();
        for port in ports {
            self.add(Code::AddressUnheld, None, name, format!("no host has the address of its port {port}"));
        }
        self.all.extend(slots::findings(state, service, *now, self.are_most_silent));
        self.all.extend(crate::notes::of_service(state, service));
        self.all.extend(self.it.runs_due.get(&service.id).and_then(|due| slots::overdue(state, service, *due, *now)));
        let has_failing_sidecar = |task: &&Task| {
            let is_fine =
                ["", SIDECARS_RUN_AGAIN].contains(&&*task.status.message) || task.status.host_note().is_some();
            task.is_serving() && !task.sidecars.is_empty() && !is_fine
        };
        // Nothing replaces such a task of a Compose project.
        let runs_on = service.spec.update.waits_for_health;
        if (runs_on || service.specs().any(|spec| !spec.sidecars.is_empty()))
            && let Some(task) =
                state.tasks_of_service(service.id).find(|it| (runs_on && it.may_recover) || has_failing_sidecar(it))
        {
            self.add(Code::Unhealthy, task.node, name, format!("{}: {}", task.name(), task.status.message));
        }
        if let Some(update) =
            service.update.as_ref().filter(|it| matches!(it.state, UpdateState::Paused | UpdateState::RollbackPaused))
        {
            self.add(Code::UpdatePaused, None, name, update.message.clone());
        }
        if service.spec.networks.iter().any(|it| state.policy_of(it.network) == PolicyMode::Enforce)
            && let Some(message) = unmatched(state, self.rights, &service.spec, &[])
        {
            self.add(Code::RuleUnmatched, None, name, message);
        }
    }

    fn containers(&mut self) {
        for container in self.it.state.containers.values() {
            let (status, name) = (&container.status, container.spec.name.as_str());
            let is_brief = status.phase == Phase::Running && self.it.now.since(status.since) < STEADY;
            let loops = container.wanted == Wanted::Running
                && status.restarts >= CRASH_LOOP_FAILURES
                && (status.phase == Phase::Restarting || is_brief);
            if container.is_serving()
                && status.health == Some(Health::Unhealthy)
                && self.rights.sees(Object::Named(name))
            {
                self.add(Code::Unhealthy, Some(container.node), name, status.message.clone());
            }
            if loops && self.rights.sees(Object::Named(name)) {
                let code = status.exit_code.map(|code| format!(", last after exit code {code}")).unwrap_or_default();
                let message = format!("it was restarted {} times{code}", status.restarts);
                self.add(Code::CrashLoop, Some(container.node), name, message);
                let id = container.id.to_string();
                self.amend(|it| (it.command, it.workload) = (format!("shoal logs --tail 50 {id}"), id));
            }
        }
    }
}
