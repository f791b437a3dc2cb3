use shoal_common::{
    NodeId, Timestamp,
    finding::Code,
    node::Availability,
    service::{Job, Mode, RestartCondition, UpdateState},
    task::{Slot, TaskState},
    user::Principal,
};
use shoal_proto::pb;
use shoal_state::{
    Command, Founder, State, TaskChange,
    command::{Hook, NotifyChange, SecretUrl},
    state::Notifications,
};
use std::{sync::Arc, time::Duration};

use super::{
    Watch,
    message::{Event, text},
};
use crate::{
    ClusterSnapshot,
    fixture::{apply, create, report, spec, start},
};

fn set(hook: Hook) -> Command {
    NotifyChange::SetUrl { hook, url: Some(SecretUrl("https://chat.test/hidden".to_owned())) }.into()
}

fn cluster() -> State {
    let mut state = crate::fixture::cluster();
    apply(&mut state, set(Hook::Notify));
    state
}

fn deliver(state: &mut State) -> Vec<Event> {
    let events = state.notifications.queue.values().map(|notice| Event::of(&notice.incident)).collect();
    apply(state, NotifyChange::Deliver { through: u64::MAX }.into());
    events
}

fn finding(code: Code, host: &str, object: &str) -> [pb::Finding; 1] {
    [pb::Finding::new(code.as_str(), host, object, "the output of a task".to_owned())]
}

struct Leader {
    it: ClusterSnapshot,
    watch: Watch,
    now: Duration,
}

impl Leader {
    fn new() -> Self {
        let heard = pb::HeardCheckup { checkup: Some(Default::default()), ..Default::default() };
        let it = ClusterSnapshot {
            state: cluster().into(),
            now: Timestamp(0),
            here: NodeId(1),
            leader: Some(NodeId(1)),
            voters: [NodeId(1)].into(),
            has_quorum: true,
            missing: Default::default(),
            health_reports: [1, 2].map(|node| (NodeId(node), heard.clone())).into(),
            silent: Default::default(),
            apart: Default::default(),
            without_session: Default::default(),
            lost_hosts: Vec::new(),
            log_faults: Default::default(),
            is_stalled: false,
            runs_due: Default::default(),
        };
        Self { it, watch: Watch::default(), now: Duration::ZERO }
    }

    /// What the webhook gets after the leader has seen these findings for a while.
    fn events(&mut self, findings: &[pb::Finding], seconds: u64) -> Vec<Event> {
        for _ in 0..seconds / 5 {
            self.now += Duration::from_secs(5);
            if let Some(change) = self.watch.decide(&self.it, findings, self.now) {
                apply(Arc::make_mut(&mut self.it.state), change.into());
            }
        }
        deliver(Arc::make_mut(&mut self.it.state))
    }

    fn sees(&mut self, findings: &[pb::Finding], seconds: u64) -> String {
        self.events(findings, seconds).iter().map(|it| format!("{} {};", it.kind, it.code)).collect()
    }
}

#[test]
fn a_brief_finding_is_not_posted_and_one_that_flaps_is_posted_twice() {
    let (mut leader, lossy) = (Leader::new(), finding(Code::PathLossy, "w2", ""));
    assert_eq!(leader.sees(&lossy, 10) + &leader.sees(&[], 60), "");
    let posted: String = (0..30).map(|_| leader.sees(&lossy, 60) + &leader.sees(&[], 120)).collect();
    assert_eq!(posted, "began PathLossy;ended PathLossy;began PathLossy;");
    assert_eq!(leader.sees(&[], 900), "ended PathLossy;");
}

#[test]
fn a_new_leader_repeats_nothing_and_ends_nothing_of_a_host_that_it_has_not_heard() {
    let (mut leader, disk) = (Leader::new(), finding(Code::DiskFilling, "w2", ""));
    assert_eq!(leader.sees(&disk, 20), "began DiskFilling;");
    leader.watch = Watch::default();
    let reports = std::mem::take(&mut leader.it.health_reports);
    assert_eq!(leader.sees(&[], 3600), "");
    leader.it.health_reports = reports;
    assert_eq!(leader.sees(&[], 10) + &leader.sees(&disk, 60), "");
    assert_eq!(leader.sees(&[], 40), "ended DiskFilling;");
}

#[test]
fn a_fault_that_moves_or_gets_worse_has_not_ended() {
    let mut leader = Leader::new();
    assert_eq!(leader.sees(&finding(Code::TaskFailed, "w2", "web"), 60), "began TaskFailed;");
    assert_eq!(leader.sees(&finding(Code::CrashLoop, "w2", "web"), 60), "began CrashLoop;");
    assert_eq!(leader.sees(&finding(Code::CrashLoop, "m1", "web"), 60), "");
}

#[test]
fn a_message_that_may_quote_a_task_stays_in_the_cluster() {
    for code in [Code::CrashLoop, Code::TaskStuck, Code::Unhealthy, Code::UpdatePaused, Code::SnapshotFailing] {
        let events = Leader::new().events(&finding(code, "w2", "web"), 20);
        assert!(code.meaning().starts_with(&events[0].message), "{events:?}");
    }
}

#[test]
fn a_flood_of_warnings_arrives_in_parts_and_leaves_room_for_an_error() {
    let mut leader = Leader::new();
    let mut all = Vec::from_iter((0..1100).flat_map(|n| finding(Code::Paused, "w2", &format!("c{n}"))));
    assert_eq!([(); 4].map(|()| leader.events(&all, 20).len()), [250, 250, 250, 0]);
    all.splice(..0, finding(Code::HostDown, "m1", ""));
    assert_eq!(leader.sees(&all, 20), "began HostDown;");
}

#[test]
fn each_failed_run_of_a_job_is_posted_once_and_a_full_queue_counts_the_rest() {
    let (mut state, mut job) = (cluster(), spec(Mode::Replicated { replicas: 2 }));
    (job.job, job.restart.condition) = (Some(Job { max_concurrent: 0, schedule: None }), RestartCondition::None);
    let service = create(&mut state, job);
    for _ in 0..Notifications::MAX_QUEUED + 3 {
        apply(&mut state, Command::RunJob { service, due: Timestamp(0) });
        for slot in [1, 2] {
            let task = start(&mut state, service, Slot::Replica(slot), 2);
            report(&mut state, 2, task, TaskState::Failed);
            apply(&mut state, Command::Orchestrate { changes: vec![TaskChange::Forget { task }] });
        }
    }
    assert_eq!(deliver(&mut state).iter().filter(|it| it.code == "JobFailed").count(), Notifications::MAX_QUEUED);
    assert!(deliver(&mut state)[0].message.ends_with(": 3"));
}

#[test]
fn only_an_update_that_fails_is_posted() {
    for (to, posted) in [(UpdateState::Completed, 0), (UpdateState::Paused, 1), (UpdateState::RollbackStarted, 1)] {
        let (mut state, mut web) = (cluster(), spec(Mode::Global));
        let service = create(&mut state, web.clone());
        web.container.image = "other".into();
        let version = state.services[&service].version;
        apply(&mut state, Command::UpdateService { service, version, spec: web.into(), rollback: false });
        let version = state.services[&service].version;
        let step = TaskChange::StepUpdate { service, version, to, why: "output".to_owned() };
        apply(&mut state, Command::Orchestrate { changes: vec![step] });
        let events = deliver(&mut state);
        assert!(events.len() == posted && !format!("{events:?}").contains("output"), "{events:?}");
    }
}

#[test]
fn a_restored_cluster_calls_nobody_and_says_so() {
    let mut state = cluster();
    apply(&mut state, set(Hook::Heartbeat));
    assert!(!format!("{:?}", state.notifications).contains("hidden"));
    let description = state.nodes[&NodeId(1)].description.clone().into();
    let founder = Founder::Newcomer { description, availability: Availability::Active };
    let (state, _) = state.in_next_epoch(Timestamp(1_800_000_000_000), &founder).unwrap();
    assert!(state.notifications.urls.is_empty());
    assert_eq!(super::findings(&state, state.rights(Principal::Root)).len(), 2);
}

#[test]
fn the_text_of_users_stays_text_and_a_long_list_is_split_between_lines() {
    let message = "`\n@channel <!here> &lt; [a](http://a.test) *b*".to_owned();
    let (text, count) = text("c1", "m1", &vec![Event { message, ..Event::test() }; 200]);
    assert_eq!(text.lines().last(), Some("TEST `Test`: `' ＠channel ‹!here› ＆lt; [a](http:\u{200b}//a.test) *b*`"));
    assert!(text.len() < 4000 && text.lines().count() == count + 1 && count > 20, "{text}");
}
