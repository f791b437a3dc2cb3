use shoal_common::{
    NodeId, ServiceId, Timestamp,
    directory::{DataKind, HostPath},
    lan::LanReport,
    node::{Availability, Liveness, NodeDescription, Role},
    service::{Mode, Mount, MountSource, ReplaceAfter, ServiceSpec},
    task::TaskState,
    user::Principal,
};
use shoal_proto::pb;
use shoal_state::{Command, PathsReport, State, Task};
use std::time::Duration;

use crate::{
    ClusterSnapshot,
    findings::findings,
    fixture::{apply, cluster, create, report, spec},
    overview,
};

const W2: NodeId = NodeId(2);
const PATH: &str = "/srv/db";

/// A cluster of m1 and w2 with one service, whose tasks have all started on w2.
struct Cluster {
    state: State,
    service: ServiceId,
}

impl Cluster {
    fn new(replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        Self::unplaced(replicas, change).placed()
    }

    /// Like [`Self::new`], for one task that writes to a directory of this kind.
    fn with_directory(kind: DataKind, replace_after: Option<ReplaceAfter>) -> Self {
        let mut it = Self::unplaced(1, |spec| {
            spec.container.mounts.push(Mount::new(MountSource::Bind(PATH.to_owned()), "/data"));
            spec.placement.replace_after = replace_after;
        });
        let report = |node| PathsReport { node, paths: [(PATH.to_owned(), HostPath { exists: true, kind })].into() };
        apply(&mut it.state, Command::ReportPaths { reports: vec![report(NodeId(1)), report(W2)] });
        it.placed()
    }

    fn unplaced(replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> Self {
        let (mut state, mut spec) = (cluster(), spec(Mode::Replicated { replicas }));
        spec.restart.delay = Duration::ZERO;
        change(&mut spec);
        let service = create(&mut state, spec);
        Self { state, service }
    }

    fn placed(mut self) -> Self {
        self.set(NodeId(1), Availability::Pause);
        self.set(NodeId(1), Availability::Active);
        self
    }

    fn now(&self) -> Timestamp {
        Timestamp(self.state.applied.0 * 1000)
    }

    /// Applies the command, and then all decisions. Each task that gets a host which is up starts.
    fn run(&mut self, command: Command) {
        apply(&mut self.state, command);
        self.settle();
    }

    fn settle(&mut self) {
        for _ in 0..20 {
            let is_due = |task: &&Task| task.is_live() && task.status.state == TaskState::Assigned;
            let due = self.state.tasks_of_service(self.service).filter(is_due);
            for (node, task) in Vec::from_iter(due.map(|task| (task.node.unwrap(), task.id))) {
                report(&mut self.state, node.0, task, TaskState::Running);
            }
            let released = shoal_state::assignment(&self.state, W2).and_then(|it| it.node).map(|it| it.given_up);
            let is_ready = |_: &_| self.state.nodes[&W2].liveness == Liveness::Ready;
            if let Some(released) = released.filter(|it| !it.is_empty()).filter(is_ready) {
                let report = LanReport { released, ..LanReport::default() };
                apply(&mut self.state, Command::ReportLan { node: W2, report });
            }
            let commands = shoal_control::decide(&self.state, self.now()).commands;
            if commands.is_empty() {
                return;
            }
            for command in commands {
                apply(&mut self.state, command);
            }
        }
        panic!("the decisions do not end");
    }

    fn set(&mut self, node: NodeId, availability: Availability) {
        let (labels_add, labels_remove) = Default::default();
        self.run(Command::UpdateNode { node, availability: Some(availability), role: None, labels_add, labels_remove });
    }

    fn silence(&mut self, nodes: &[NodeId]) {
        self.run(Command::SetLiveness { nodes: nodes.iter().map(|node| (*node, Liveness::Down)).collect() });
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        let service = &self.state.services[&self.service];
        let (version, mut spec) = (service.version, Box::new(service.spec.clone()));
        change(&mut spec);
        self.run(Command::UpdateService { service: self.service, version, spec, rollback: false });
    }

    fn end_task(&mut self, end: TaskState) {
        let task = self.state.tasks_of_service(self.service).find(|task| task.is_live()).unwrap();
        let (node, task) = (task.node.unwrap(), task.id);
        report(&mut self.state, node.0, task, end);
        self.settle();
    }

    fn snapshot_after(&self, seconds: u64) -> ClusterSnapshot {
        ClusterSnapshot {
            state: self.state.clone().into(),
            now: Timestamp(self.now().0 + seconds * 1000),
            here: NodeId(1),
            leader: Some(NodeId(1)),
            voters: [NodeId(1)].into(),
            has_quorum: true,
            missing: Default::default(),
            health_reports: Default::default(),
            log_faults: Default::default(),
            is_stalled: false,
            runs_due: Default::default(),
            apart: Default::default(),
            without_session: Default::default(),
            lost_hosts: Vec::new(),
            silent: Default::default(),
        }
    }

    fn findings_after(&self, seconds: u64) -> Vec<pb::Finding> {
        let it = self.snapshot_after(seconds);
        findings(&it, it.state.rights(Principal::Root))
    }

    /// Checks that these are all findings, each as `CODE HOST`, and returns the first.
    #[track_caller]
    fn finds(&self, expected: &[&str]) -> pb::Finding {
        let found = self.findings_after(0);
        let said = Vec::from_iter(found.iter().map(|it| format!("{} {}", it.code, it.host).trim().to_owned()));
        assert_eq!(said, expected, "{found:#?}");
        found.into_iter().next().unwrap_or_default()
    }
}

#[test]
fn a_slot_without_its_data_is_a_finding_until_the_data_is_back_or_abandoned() {
    let mut it = Cluster::with_directory(DataKind::Local, None);
    it.finds(&[]);
    it.silence(&[W2]);
    let first = it.finds(&["DataUnavailable w2", "HostDown w2"]);
    assert_eq!(first.message, "web.1 needs directory /srv/db on w2, which is down");
    assert!(first.remedy.find("volume import").unwrap() < first.remedy.find("volume abandon").unwrap());
    let description = it.state.nodes[&W2].description.clone();
    it.run(Command::RemoveNode { node: W2, force: true });
    assert!(it.finds(&["DataUnavailable w2"]).message.ends_with("is not in the cluster"));
    it.run(Command::RegisterNode { description, role: Role::Worker, public_key_sha256: "new".into() });
    let findings = it.findings_after(600);
    assert!(findings.iter().any(|it| it.message.ends_with("was replaced by a new node of that name")), "{findings:?}");
}

#[test]
fn data_on_a_drained_host_needs_only_that_host_to_be_active() {
    let mut it = Cluster::with_directory(DataKind::Local, None);
    let task = it.state.tasks_of_service(it.service).next().unwrap().id;
    it.set(W2, Availability::Drain);
    report(&mut it.state, W2.0, task, TaskState::Shutdown);
    it.settle();
    let remedy = it.finds(&["DataUnavailable w2"]).remedy;
    assert!(remedy.contains("--availability active w2") && !remedy.contains("abandon"), "{remedy}");
}

#[test]
fn a_task_on_a_silent_host_is_a_finding_only_if_it_is_not_replaced() {
    let mut it = Cluster::new(1, |_| {});
    it.silence(&[W2]);
    it.finds(&["HostDown w2"]);

    let mut it = Cluster::new(1, |spec| spec.placement.replace_after = Some(ReplaceAfter::Never));
    it.silence(&[W2]);
    it.finds(&["HostDown w2", "TaskUnknown w2"]);
    assert!(it.findings_after(0)[1].message.contains("--replace-after never"));
    let row = overview::of_service(&it.snapshot_after(0), it.service).tasks.remove(0);
    assert!(row.state == "unknown" && row.message.contains("--replace-after never"), "{row:?}");

    let mut it = Cluster::new(1, |spec| spec.mode = Mode::Global);
    it.silence(&[W2]);
    it.finds(&["HostDown w2"]);
}

#[test]
fn one_finding_covers_all_tasks_while_most_hosts_are_silent() {
    let mut it = Cluster::new(1, |_| {});
    let description = NodeDescription { hostname: "w3".into(), ..it.state.nodes[&W2].description.clone() };
    it.run(Command::RegisterNode { role: Role::Worker, description, public_key_sha256: "key of w3".into() });
    let w3 = it.state.find_node("w3").unwrap().id;
    it.silence(&[W2, w3]);
    it.finds(&["MostHostsSilent", "HostDown w2", "HostDown w3"]);
}

#[test]
fn a_drain_that_waits_is_one_finding_for_all_slots() {
    let mut it = Cluster::new(2, |_| {});
    it.set(NodeId(1), Availability::Pause);
    it.set(W2, Availability::Drain);
    let message = it.finds(&["TaskBlocked w2"]).message;
    assert!(message.contains("w2 is drained") && message.ends_with("(and 1 more slot)"), "{message}");
    it.set(W2, Availability::Active);
    it.finds(&[]);
}

#[test]
fn replicas_on_one_host_are_a_finding_only_if_another_host_would_take_one() {
    let first = Cluster::new(2, |_| {}).finds(&["OnOneHost w2"]);
    assert_eq!(first.message, "all 2 replicas run on w2, although m1 would take one");
    assert_eq!(first.remedy, "shoal service rebalance web");
    Cluster::new(1, |_| {}).finds(&[]);
    Cluster::new(2, |spec| spec.placement.constraints = vec!["node.role==worker".parse().unwrap()]).finds(&[]);
}

#[test]
fn a_single_writer_lacks_a_lease_only_if_its_service_would_give_it_one() {
    Cluster::with_directory(DataKind::Shared, None).finds(&[]);
    let mut it = Cluster::with_directory(DataKind::Shared, Some(ReplaceAfter::Never));
    it.finds(&[]);
    it.update(|spec| spec.placement.replace_after = None);
    assert!(it.finds(&["LeaseMissing w2"]).remedy.contains("shoal service update --force web"));
    it.end_task(TaskState::Complete);
    it.finds(&[]);
}

#[test]
fn a_slot_that_is_given_up_is_no_crash_loop() {
    let mut it = Cluster::new(1, |spec| {
        spec.restart.max_attempts = 3;
        spec.placement.constraints = vec!["node.role==worker".parse().unwrap()];
    });
    (0..3).for_each(|_| it.end_task(TaskState::Failed));
    it.finds(&["CrashLoop w2"]);
    it.end_task(TaskState::Failed);
    assert_eq!(it.finds(&["TaskGivenUp w2"]).message, "web.1 has failed 4 times in a row, and is not restarted");
    assert_eq!(it.findings_after(3600).len(), 1);
}

#[test]
fn an_exit_with_0_is_a_finding_only_for_a_server() {
    for (routes, expected) in [(vec![], &[][..]), (vec!["a.test:80".parse().unwrap()], &["TaskGivenUp"][..])] {
        let mut it = Cluster::new(1, |spec| {
            (spec.routes, spec.restart.condition) = (routes, shoal_common::service::RestartCondition::OnFailure);
        });
        it.end_task(TaskState::Complete);
        let found =
            Vec::from_iter(it.findings_after(0).into_iter().map(|it| it.code).filter(|it| it.starts_with("Task")));
        assert_eq!(found, expected);
    }
}

#[test]
fn a_run_that_holds_up_the_next_is_a_finding() {
    let it = Cluster::new(1, |spec| {
        (spec.job, spec.restart.condition) = (Some(Default::default()), shoal_common::service::RestartCondition::None);
    });
    let runs_due = || it.state.services.values().map(|job| (job.id, it.now())).collect();
    for (seconds, expected) in [(299, 0), (300, 1)] {
        let late = ClusterSnapshot { runs_due: runs_due(), ..it.snapshot_after(seconds) };
        let found = findings(&late, late.state.rights(Principal::Root));
        assert_eq!(found.iter().filter(|it| it.code == "TaskStuck").count(), expected, "{found:?}");
    }
}

#[test]
fn a_paused_update_is_one_finding_and_hides_no_failure_of_the_good_version() {
    let mut it = Cluster::new(1, |spec| {
        spec.update.monitor = Duration::from_secs(60);
        spec.placement.constraints = vec!["node.role==worker".parse().unwrap()];
    });
    it.update(|spec| spec.forced += 1);
    let old = it.state.tasks_of_service(it.service).find(|task| task.is_stopping()).unwrap().id;
    report(&mut it.state, W2.0, old, TaskState::Shutdown);
    it.settle();
    it.end_task(TaskState::Failed);
    it.finds(&["UpdatePaused"]);
    it.end_task(TaskState::Failed);
    it.finds(&["TaskFailed w2", "UpdatePaused"]);
}

#[test]
fn neither_a_reboot_nor_silence_revives_old_failures() {
    let mut it = Cluster::new(1, |spec| {
        spec.restart.max_attempts = 9;
        spec.placement.constraints = vec!["node.role==worker".parse().unwrap()];
    });
    (0..3).for_each(|_| it.end_task(TaskState::Failed));
    let mut silent = Cluster { state: it.state.clone(), ..it };
    silent.silence(&[W2]);
    assert_eq!(Vec::from_iter(silent.findings_after(3600).into_iter().map(|it| it.code)), ["HostDown", "TaskUnknown"]);
    it.end_task(TaskState::Shutdown);
    it.finds(&["TaskFailed w2"]);
    assert_eq!(it.findings_after(3600), []);
}
