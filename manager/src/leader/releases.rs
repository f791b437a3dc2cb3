//! Fetches the evidence that updates need from the hosts. [`shoal_control::release`] makes the decisions.
//!
//! Only the conclusions are logged, so a new leader begins its comparison of requests again.

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use shoal_common::{
    LogIndex, ServiceId, TaskId, Timestamp,
    route::{RouteCheck, is_page_found},
};
use shoal_control::release::{self, Answers, Comparison, OLD_TASK_TIMEOUT};
use shoal_diagnosis::trace::url::Url;
use shoal_proto::pb;
use shoal_rt::{Channels, clock};
use shoal_state::{Command, Node, Service, State, Task, TaskChange};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::{PAUSE, propose};
use crate::{
    Manager,
    probes::{Probes, answer, connect, within},
    routes::proxies,
};

/// How many old tasks are asked for their answers. One that passes is enough.
const OLD_TASKS_ASKED: usize = 2;
/// The part of that time which is left for a proxy, if the task's host does not answer.
const PROXY_TIMEOUT: Duration = Duration::from_millis(1500);
/// How many health checks of one service are asked for at a time, and how long one may take.
const CHECKS_AT_ONCE: usize = 32;
const CHECK_TIMEOUT: Duration = Duration::from_secs(35);
const SAMPLE_EVERY: Duration = Duration::from_millis(500);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);

/// One update, or the creation of a service with pending routes: the service, its version and the beginning.
type Key = (ServiceId, LogIndex, Timestamp);

fn key(service: &Service) -> Option<Key> {
    if release::lacks_precedents(service) {
        return Some((service.id, service.spec_version, service.created));
    }
    let update = service.update.as_ref().filter(|_| release::is_followed(service))?;
    Some((service.id, service.spec_version, update.started))
}

pub(super) async fn run(manager: Manager) {
    let (mut states, mut followed, mut work) = (manager.consensus.state(), BTreeSet::new(), FuturesUnordered::new());
    loop {
        let state = states.borrow_and_update().clone();
        for key in state.services.values().filter_map(key) {
            if followed.insert(key) {
                work.push(Followed { manager: &manager, key }.run());
            }
        }
        drop(state);
        let changed = async {
            sleep(PAUSE).await;
            states.changed().await
        };
        tokio::select! {
            changed = changed => if changed.is_err() { return },
            Some(key) = work.next() => followed.retain(|other| *other != key),
        }
    }
}

#[derive(Clone, Copy)]
struct Followed<'m> {
    manager: &'m Manager,
    key: Key,
}

impl Followed<'_> {
    /// Ends with the update.
    async fn run(self) -> Key {
        tokio::join!(self.ask_old_version(), self.ask_for_pages(), self.prove_tasks(), self.compare_versions());
        self.key
    }

    /// The newest state, while the update is under way.
    fn now(self) -> Option<(State, Service)> {
        let state = State::clone(&self.manager.consensus.state().borrow());
        let service = state.services.get(&self.key.0).filter(|service| key(service) == Some(self.key))?.clone();
        Some((state, service))
    }

    async fn propose(self, changes: Vec<TaskChange>) -> bool {
        changes.is_empty() || propose(self.manager, Command::Orchestrate { changes }).await
    }

    async fn ask_old_version(self) {
        while let Some((state, service)) = self.now() {
            let (state, service) = (&state, &service);
            let old = release::old_tasks_to_ask(service, state).take(OLD_TASKS_ASKED);
            let asked = Vec::from_iter(old.map(|task| self.answered_by(state, service, task)));
            let answers: Vec<(String, bool)> = match (release::lacks_precedents(service), asked.is_empty()) {
                (true, _) => answered_by_others(state, service).await,
                (false, false) => join_all(asked).await.into_iter().flatten().collect(),
                (false, true) => return,
            };
            let found = answers.iter().filter(|it| it.1).map(|it| it.0.clone()).collect();
            let routes = answers.into_iter().map(|it| it.0).collect();
            let noted = TaskChange::NoteAnswered { service: service.id, started: self.key.2, routes, found };
            if self.propose(vec![noted]).await {
                return;
            }
            sleep(PAUSE).await;
        }
    }

    /// The addresses of the routes that an old task answers, each with whether it does so below 400.
    async fn answered_by(self, state: &State, service: &Service, old: &Task) -> Vec<(String, bool)> {
        let (addresses, checks): (Vec<_>, Vec<_>) = release::requests_for(service, old).into_iter().unzip();
        let routes = checks.iter().cloned().map(Into::into).collect();
        let asked = Instant::now();
        let pb::CheckTaskReply { mut passed, mut statuses } =
            self.check(old, routes, OLD_TASK_TIMEOUT - PROXY_TIMEOUT).await;
        if passed.is_empty() {
            // The task may still serve, although its host's daemon does not answer.
            let each = checks.iter().map(|check| status_through_another(state, old, check, asked + OLD_TASK_TIMEOUT));
            for (address, status) in addresses.iter().zip(join_all(Vec::from_iter(each)).await) {
                passed.push(status.is_some_and(|status| status < 500));
                // The check of a route with a path may lie outside of that path, where another service answers.
                statuses.push(status.filter(|_| !address.contains('/')).map_or(0, u32::from));
            }
        }
        let is_found = |nth: usize| statuses.get(nth).copied().is_some_and(is_page_found);
        let answered = addresses.into_iter().zip(passed).enumerate().filter(|(_, (_, has_passed))| *has_passed);
        answered.map(|(nth, (address, _))| (address, is_found(nth))).collect()
    }

    /// Asks the tasks that were not held to the pages of the old version when they started.
    async fn ask_for_pages(self) {
        let mut passed: BTreeSet<TaskId> = BTreeSet::new();
        while let Some((state, service)) = self.now() {
            let routes: Vec<pb::RouteCheck> =
                service.found_routes().filter_map(|it| it.request()).map(Into::into).collect();
            let due: Vec<&Task> = release::tasks_to_ask_for_pages(&service, &state, clock::now())
                .filter(|task| !passed.contains(&task.id))
                .take(CHECKS_AT_ONCE)
                .collect();
            let checks = Vec::from_iter(due.iter().map(|task| self.check(task, routes.clone(), OLD_TASK_TIMEOUT)));
            let (replies, mut pause) = (join_all(checks).await, None);
            for (task, reply) in due.iter().zip(replies) {
                match release::pause_for_lost_page(&service, task, &reply.statuses) {
                    Some(step) => pause = Some(step),
                    None if reply.statuses.is_empty() || reply.statuses.contains(&0) => {}
                    None => _ = passed.insert(task.id),
                }
            }
            self.propose(Vec::from_iter(pause)).await;
            sleep(SAMPLE_EVERY).await;
        }
    }

    /// Asks for one health check of each new task. Without a success, the task is only watched for longer.
    async fn prove_tasks(self) {
        let mut asked: BTreeSet<TaskId> = BTreeSet::new();
        while let Some((state, service)) = self.now() {
            let due = release::tasks_to_prove(&service, &state, clock::now()).filter(|task| !asked.contains(&task.id));
            let due = Vec::from_iter(due.take(CHECKS_AT_ONCE));
            asked.extend(due.iter().map(|task| task.id));
            let checks = Vec::from_iter(due.iter().map(|task| self.check(task, Vec::new(), CHECK_TIMEOUT)));
            let results = join_all(checks).await;
            // A task that has ended meanwhile proves nothing.
            let Some((after, _)) = self.now() else { return };
            let mut proofs = Vec::new();
            for (task, reply) in due.iter().zip(results) {
                let serves = after.tasks.get(&task.id).is_some_and(|task| task.is_serving());
                proofs.extend((serves && reply.passed == [true]).then_some(TaskChange::Prove { task: task.id }));
            }
            self.propose(proofs).await;
            sleep(PAUSE).await;
        }
    }

    /// The results of `CheckTask`. There are none if the host does not answer.
    async fn check(self, task: &Task, routes: Vec<pb::RouteCheck>, limit: Duration) -> pb::CheckTaskReply {
        let Some(node) = task.node else { return pb::CheckTaskReply::default() };
        let request = pb::CheckTaskRequest { task: task.id.0, routes };
        let call = async { answer(connect(self.manager, node).await?.check_task(request)).await };
        let reply = within(limit, call).await;
        reply.inspect_err(|why| tracing::info!(task = %task.id, "cannot check a task: {why}")).unwrap_or_default()
    }

    async fn compare_versions(self) {
        let (mut comparison, channels) = (Comparison::default(), Channels::default());
        while let Some((state, service)) = self.now() {
            if !release::has_both_versions(&service, &state) {
                sleep(PAUSE).await;
                continue;
            }
            let asked = Vec::from_iter(proxies::asked(&state).map(|node| self.samples(&channels, node)));
            for sample in join_all(asked).await.into_iter().flatten() {
                note(&mut comparison, &sample, &service, &state);
            }
            let serving = state.tasks_of_service(service.id).filter(|task| task.is_serving());
            let faults =
                serving.filter_map(|task| Some(TaskChange::Reject { task: task.id, why: comparison.fault(task.id)? }));
            let faults = faults.take(shoal_control::ENTRY_CHANGES).collect();
            if self.now().is_some() {
                self.propose(faults).await;
            }
            sleep(SAMPLE_EVERY).await;
        }
    }

    /// The connection stays, because a busy host would not finish a handshake for each sample in time.
    async fn samples(self, channels: &Channels, node: &Node) -> Vec<pb::AnswerSample> {
        let (id, addr, lines) = (node.id, node.description.control_addr, self.manager.lines.clone());
        let connecting = channels.get(id, addr, || async move { lines.connect(id).await });
        let request = pb::SampleAnswersRequest { service: self.key.0.0 };
        let call = async { answer(Probes::new(connecting.await?).sample_answers(request)).await };
        let reply = within(SAMPLE_TIMEOUT, call).await;
        reply
            .inspect_err(|why| tracing::info!(node = %id, "cannot get a proxy's counts: {why}"))
            .unwrap_or_default()
            .samples
    }
}

/// The addresses of the service's pending routes at which visitors get an answer now, each with whether they find its page.
async fn answered_by_others(state: &State, service: &Service) -> Vec<(String, bool)> {
    let (precedents, deadline) = (release::precedents(service, state), Instant::now() + OLD_TASK_TIMEOUT);
    let proxies = || proxies::asked(state).take(OLD_TASKS_ASKED);
    let pairs = Vec::from_iter(precedents.iter().flat_map(|it| proxies().map(move |node| (it, node))));
    let asked = Vec::from_iter(pairs.iter().map(|(it, node)| status_through(state, node, &it.request, deadline)));
    let answers = pairs.iter().zip(join_all(asked).await);
    let set = answers.filter(|((it, _), status)| status.is_some_and(|status| it.is_set_by(status)));
    set.map(|((it, _), status)| (it.address.clone(), it.is_same_page && is_page_found(status.map_or(0, u32::from))))
        .collect()
}

/// What a task answers through the proxy of another host than that of `old`.
async fn status_through_another(state: &State, old: &Task, check: &RouteCheck, deadline: Instant) -> Option<u16> {
    let node = proxies::asked(state).find(|node| Some(node.id) != old.node)?;
    status_through(state, node, check, deadline).await
}

/// What a task answers through this host's proxy.
async fn status_through(state: &State, node: &Node, check: &RouteCheck, deadline: Instant) -> Option<u16> {
    let url = Url { is_tls: true, host: check.host.clone(), path: check.path.clone() };
    let answer = timeout_at(deadline, proxies::ask(state, node, &url)).await.ok()?.ok()?;
    answer.task.map(|_| answer.status)
}

/// Adds a sample, in which tasks are known by their hosts and ports.
fn note(comparison: &mut Comparison, sample: &pb::AnswerSample, service: &Service, state: &State) {
    let counted: BTreeMap<(u64, u32), Answers> = (sample.tasks.iter())
        .map(|it| ((it.node, it.port), Answers { requests: it.requests, failures: it.failures.min(it.requests) }))
        .collect();
    let (mut old, mut new) = (Vec::new(), BTreeMap::new());
    for task in state.tasks_of_service(service.id) {
        let answers = task.route_ports.values().find_map(|port| counted.get(&(task.node?.0, u32::from(*port))));
        match answers {
            Some(answers) if task.spec_version == service.spec_version => _ = new.insert(task.id, *answers),
            answers => old.extend(answers),
        }
    }
    comparison.note(sample.id, old, new);
}
