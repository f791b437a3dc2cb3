//! Ordinary failures that last, and after which a service has to serve all the same.

use std::time::Duration;

use shoal_common::{
    NodeId, ServiceId, Timestamp,
    condition::Condition,
    finding::Code,
    node::{Availability, Liveness, Transport},
    policy::PolicyMode,
    service::{FailureAction, Job, Mode, RestartCondition, ServiceSpec, UpdateOrder, UpdateState},
    task::TaskState,
};
use shoal_control::{Consequences, deadlines::Deadlines, may_run_again};
use shoal_state::{Command, Task, assignment};

use crate::{data::mount, lab::Lab};

const SECOND: Duration = Duration::from_secs(1);

/// Lets time pass, while the programs of the tasks that `fails` names exit at their start.
fn live(lab: &mut Lab, seconds: u32, fails: impl Fn(&Task) -> bool) {
    for _ in 0..seconds {
        while lab.lead() | lab.agents_with(|task| if fails(task) { TaskState::Failed } else { TaskState::Running }) {}
        lab.pass(SECOND);
    }
}

/// The nodes and the images of the tasks that serve.
fn serving(lab: &Lab, service: ServiceId) -> Vec<(u64, &str)> {
    let mut all = Vec::from_iter(lab.running(service).iter().map(|it| (it.node.unwrap().0, &*it.spec.container.image)));
    all.sort_unstable();
    all
}

#[test]
fn a_slot_returns_from_a_bad_host_to_where_it_has_served_also_in_a_rollback() {
    let mut lab = Lab::new(1);
    lab.create("others", 3, |spec| spec.container.image = "other".to_owned());
    let web = lab.create("web", 1, |spec| spec.update.failure_action = FailureAction::Rollback);
    let is_misplaced = |task: &Task| task.node != Some(NodeId(1));
    live(&mut lab, 70, is_misplaced);
    (2..=9).for_each(|n| _ = lab.add_node(n));
    lab.ready();
    lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    live(&mut lab, 12, is_misplaced);
    assert_eq!(serving(&lab, web), [(1, "busybox")]);

    live(&mut lab, 10, is_misplaced);
    lab.update(web, |spec| spec.container.args = vec!["new".to_owned()]);
    live(&mut lab, 12, is_misplaced);
    assert_eq!((serving(&lab, web), lab.update_status(web).0), (vec![(1, "busybox")], UpdateState::RollbackCompleted));
}

#[test]
fn a_slot_leaves_a_host_on_which_its_program_takes_minutes_to_fail() {
    let mut lab = Lab::new(2);
    lab.create("others", 3, |spec| spec.placement.constraints = vec!["node.id==node-2".parse().unwrap()]);
    live(&mut lab, 1, |_| false);
    let web = lab.create("web", 1, |_| {});
    for _ in 0..2 {
        live(&mut lab, 80, |_| false);
        assert_eq!(serving(&lab, web), [(1, "busybox")]);
        lab.report(lab.in_slot(web, 1).id, TaskState::Failed);
    }
    live(&mut lab, 20, |_| false);
    assert_eq!(serving(&lab, web), [(2, "busybox")]);
}

#[test]
fn a_slot_that_has_never_served_tries_each_host_once() {
    let mut lab = Lab::new(4);
    lab.create("others", 3, |spec| spec.placement.constraints = vec!["node.id==node-4".parse().unwrap()]);
    let web = lab.create("web", 1, |_| {});
    live(&mut lab, 30, |task| task.node != Some(NodeId(4)));
    assert_eq!((serving(&lab, web), lab.tasks(web).len()), (vec![(4, "busybox")], 4));
    lab.propose(Command::RemoveService { service: web }).unwrap();
    live(&mut lab, 1, |_| false);
    assert!(lab.state.tried.is_empty());
}

#[test]
fn stateless_tasks_wait_two_minutes_for_most_hosts_and_keep_their_old_tasks() {
    let mut lab = Lab::new(4);
    lab.availability(1, Availability::Pause);
    let web = lab.create("web", 2, |_| {});
    live(&mut lab, 10, |_| false);
    let before = serving(&lab, web).iter().map(|it| it.0).collect::<Vec<_>>();
    lab.availability(1, Availability::Active);
    lab.propose(Command::SetLiveness { nodes: (2..=4).map(|n| (NodeId(n), Liveness::Down)).collect() }).unwrap();
    live(&mut lab, 119, |_| false);
    assert_eq!(serving(&lab, web), []);
    live(&mut lab, 60, |_| false);
    assert_eq!((serving(&lab, web), lab.live(web).len()), (vec![(1, "busybox"); 2], 4));
    lab.ready();
    live(&mut lab, 1, |_| false);
    assert_eq!(serving(&lab, web).iter().map(|it| it.0).collect::<Vec<_>>(), before);
}

/// Loses the last of these replicas, each on its own host, and then releases a new image.
fn released_beside_a_dead_host(replicas: u32, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId) {
    let mut lab = Lab::new(replicas.into());
    lab.add_node(9);
    lab.ready();
    lab.availability(u64::from(replicas) + 1, Availability::Pause);
    let web = lab.create("web", replicas, |spec| {
        spec.placement.max_replicas_per_node = 1;
        change(spec);
    });
    live(&mut lab, 10, |_| false);
    lab.liveness(replicas.into(), Liveness::Down);
    lab.update(web, |spec| spec.container.image = "new".to_owned());
    for _ in 0..30 {
        live(&mut lab, 1, |_| false);
        assert_ne!(serving(&lab, web), []);
    }
    (lab, web)
}

#[test]
fn a_dead_host_blocks_no_release_of_stateless_replicas() {
    let (mut lab, web) = released_beside_a_dead_host(3, |_| {});
    assert_eq!((serving(&lab, web), lab.update_status(web).0), (vec![(1, "new"), (2, "new")], UpdateState::Completed));
    lab.ready();
    live(&mut lab, 10, |_| false);
    assert_eq!(serving(&lab, web), [(1, "new"), (2, "new"), (3, "new")]);
}

#[test]
fn a_release_stops_neither_the_last_replica_nor_a_second_one_with_data() {
    let last = released_beside_a_dead_host(2, |_| {});
    let with_data = released_beside_a_dead_host(3, |spec| spec.container.mounts = vec![mount("data")]);
    for (lab, web) in [last, with_data] {
        assert!(serving(&lab, web).iter().all(|(_, image)| *image == "busybox"));
        assert!(lab.reasons(web).concat().contains("'--update-parallelism 2' allows that"), "{:?}", lab.reasons(web));
    }
    let (lab, web) = released_beside_a_dead_host(3, |spec| {
        (spec.container.mounts, spec.update.order) = (vec![mount("data")], UpdateOrder::StartFirst);
        spec.placement.max_replicas_per_node = 0;
    });
    assert_eq!(serving(&lab, web), [(1, "new"), (2, "new")]);
}

#[test]
fn a_host_that_dies_during_a_global_job_holds_up_no_other_host() {
    let mut lab = Lab::new(3);
    let job = lab.create("job", 0, |spec| {
        (spec.mode, spec.job) = (Mode::Global, Some(Job { max_concurrent: 1, schedule: None }));
        spec.restart.condition = RestartCondition::OnFailure;
    });
    lab.settle();
    lab.liveness(lab.running(job)[0].node.unwrap().0, Liveness::Down);
    for _ in 0..2 {
        lab.settle();
        assert!(!may_run_again(lab.service(job), &lab.state, lab.now));
        lab.report(lab.running(job)[0].id, TaskState::Complete);
    }
    lab.settle();
    assert!(may_run_again(lab.service(job), &lab.state, lab.now));
}

#[test]
fn a_global_service_leaves_its_host_only_for_a_version_that_works_on_the_new_one() {
    let mut lab = Lab::new(2);
    let at = |host: &str, image: &str, spec: &mut ServiceSpec| {
        spec.placement.constraints = vec![format!("node.hostname=={host}").parse().unwrap()];
        (spec.mode, spec.container.image) = (Mode::Global, image.to_owned());
    };
    let is_broken = |task: &Task| task.spec.container.image == "broken";
    let edge = lab.create("edge", 0, |spec| at("host-1", "old", spec));
    live(&mut lab, 10, is_broken);
    lab.update(edge, |spec| at("host-2", "broken", spec));
    live(&mut lab, 30, is_broken);
    assert_eq!((serving(&lab, edge), lab.update_status(edge).0), (vec![(1, "old")], UpdateState::Paused));
    lab.report(lab.running(edge)[0].id, TaskState::Failed);
    live(&mut lab, 10, is_broken);
    assert_eq!(serving(&lab, edge), [(1, "old")]);
    lab.update(edge, |spec| at("host-2", "new", spec));
    live(&mut lab, 2, is_broken);
    assert_eq!(serving(&lab, edge), [(1, "old"), (2, "new")]);
    assert!(lab.reasons(edge).concat().contains("the update is not complete"));
    live(&mut lab, 10, is_broken);
    assert_eq!(serving(&lab, edge), [(2, "new")]);

    let before = lab.state.clone();
    lab.update(edge, |spec| at("mistyped", "new", spec));
    assert!(Consequences::of(&before, &lab.state).warnings.concat().contains("runs nowhere"));
}

#[test]
fn a_paused_host_restarts_what_fits_nowhere_else() {
    let mut lab = Lab::new(1);
    let services = [
        lab.create("db", 1, |spec| spec.container.mounts = vec![mount("data")]),
        lab.create("web", 1, |_| {}),
        lab.create("agent", 0, |spec| spec.mode = Mode::Global),
    ];
    live(&mut lab, 1, |_| false);
    lab.availability(1, Availability::Pause);
    services.iter().for_each(|it| lab.report(lab.running(*it)[0].id, TaskState::Failed));
    lab.scale(services[1], 2);
    live(&mut lab, 10, |_| false);
    assert_eq!(services.map(|it| serving(&lab, it).len()), [1, 1, 1]);
}

#[test]
fn a_stateless_task_that_its_host_does_not_start_goes_elsewhere() {
    let mut lab = Lab::new(2);
    lab.availability(2, Availability::Pause);
    let [web, db] = [vec![], vec![mount("data")]].map(|mounts| {
        lab.create(if mounts.is_empty() { "web" } else { "db" }, 1, |spec| spec.container.mounts = mounts)
    });
    lab.lead_on();
    lab.availability(2, Availability::Active);
    let mut deadlines = Deadlines::default();
    for (second, hosts) in [(0, [1, 1]), (59, [1, 1]), (60, [2, 1])] {
        for command in deadlines.overdue(&lab.state, lab.state.applied, Timestamp(second * 1000)) {
            lab.propose(command).unwrap();
        }
        lab.lead_on();
        assert_eq!([web, db].map(|it| lab.where_live(it)[0].1), hosts);
    }
}

/// The second at which a task is given up. `lags` says, for each 5 s, how many of the entries up to the task's are not sent yet.
fn given_up_with(lags: impl Fn(u64) -> u64) -> Option<u64> {
    let (mut lab, mut deadlines) = (Lab::new(2), Deadlines::default());
    lab.create("web", 1, |_| {});
    lab.lead_on();
    let created = lab.state.applied.0;
    (0..600).step_by(5).find(|second| {
        let sent = shoal_common::LogIndex(created - lags(*second));
        let given_up = deadlines.overdue(&lab.state, sent, Timestamp(second * 1000));
        lab.describe(2, |it| it.capacity.memory_bytes += 1);
        !given_up.is_empty()
    })
}

#[test]
fn a_host_has_its_whole_time_once_slow_managers_have_sent_the_task_although_later_changes_wait() {
    assert_eq!(given_up_with(|_| 0), Some(60));
    // A host that connects later sets the managers' progress back.
    assert_eq!(given_up_with(|second| u64::from(second > 0)), Some(60));
    assert_eq!(given_up_with(|second| u64::from(second < 200)), Some(260));
}

#[test]
fn a_manager_that_does_not_advance_keeps_no_stuck_task() {
    assert_eq!(given_up_with(|_| 1), Some(300));
}

#[test]
fn a_replica_with_data_keeps_the_name_of_its_slot_while_its_host_is_silent() {
    let mut lab = Lab::new(3);
    let blue = lab.network("blue", "10.0.1.0/24");
    let pg =
        lab.create("pg", 2, |spec| (spec.container.mounts, spec.networks) = (vec![mount("data")], vec![blue.clone()]));
    live(&mut lab, 10, |_| false);
    let [primary, standby] = [1, 2].map(|slot| lab.in_slot(pg, slot).clone());
    lab.liveness(primary.node.unwrap().0, Liveness::Down);
    live(&mut lab, 10, |_| false);
    let row = &assignment(&lab.state, standby.node.unwrap()).unwrap().endpoints[&blue.network][&primary.id];
    assert_eq!((row.has_own_names(), row.is_named()), (true, false));
}

#[test]
fn no_task_goes_to_a_host_that_its_peers_do_not_reach_and_stateless_ones_leave_it() {
    let mut lab = Lab::new(3);
    let blue = lab.network("blue", "10.1.0.0/24");
    let web = lab.create("web", 3, |spec| (spec.networks, spec.update.order) = (vec![blue], UpdateOrder::StartFirst));
    live(&mut lab, 10, |_| false);
    for (node, unreached) in [(1, &[3][..]), (2, &[3]), (3, &[1, 2])] {
        lab.describe(node, |it| it.unreached = unreached.iter().copied().map(NodeId).collect());
    }
    let avoids_it = |lab: &Lab, image| {
        let serving = serving(lab, web);
        serving.len() == 3 && serving.iter().all(|(node, has)| *node != 3 && *has == image)
    };
    live(&mut lab, 20, |_| false);
    assert!(avoids_it(&lab, "busybox"));
    lab.update(web, |spec| spec.container.image = "second".to_owned());
    live(&mut lab, 30, |_| false);
    assert!(avoids_it(&lab, "second"));

    lab.update(web, |spec| {
        (spec.container.image, spec.placement.constraints) =
            ("third".to_owned(), vec!["node.id==node-3".parse().unwrap()]);
    });
    live(&mut lab, 30, |_| false);
    assert!(avoids_it(&lab, "second"), "the old tasks stay if only that host fits");
}

#[test]
fn blame_moves_a_task_only_if_its_own_transport_is_broken() {
    use Transport::{Vxlan, WireGuard};
    for (only, moves) in
        [([Some(WireGuard); 3], false), ([Some(Vxlan); 3], true), ([Some(WireGuard), None, Some(WireGuard)], true)]
    {
        let mut lab = Lab::new(3);
        let plain = lab.network("plain", "10.1.0.0/24");
        let site = lab.create("site", 1, |spec| spec.networks = vec![plain]);
        live(&mut lab, 10, |_| false);
        let own = serving(&lab, site)[0].0;
        for (node, only) in (1..=3).zip(only) {
            let unreached = (1..=3).filter(|other| (*other == own) != (node == own)).map(NodeId);
            lab.describe(node, |it| {
                it.unreached = unreached.collect();
                it.unreached_only = it.unreached.iter().filter_map(|node| Some((*node, only?))).collect();
            });
        }
        live(&mut lab, 20, |_| false);
        assert_eq!(serving(&lab, site)[0].0 != own, moves, "{only:?}");
    }
}

#[test]
fn a_start_that_makes_no_progress_is_given_up() {
    for (state, is_stalled, minutes) in [
        (TaskState::Preparing, false, Some(15)),
        (TaskState::Starting, true, Some(1)),
        (TaskState::Starting, false, None),
    ] {
        let (mut lab, mut deadlines) = (Lab::new(1), Deadlines::default());
        let web = lab.create("web", 1, |_| {});
        lab.lead_on();
        lab.report(lab.in_slot(web, 1).id, state);
        lab.describe(1, |it| it.conditions.extend(is_stalled.then(|| Condition::warning(Code::Stalled, ""))));
        assert_eq!(
            (0..60).find(|n| !deadlines.overdue(&lab.state, lab.state.applied, Timestamp(n * 60_000)).is_empty()),
            minutes
        );
    }
}

#[test]
fn a_task_stays_on_an_unreached_host_for_as_long_as_its_database_does() {
    let mut lab = Lab::new(3);
    let blue = lab.network("blue", "10.1.0.0/24");
    let app = lab.create("app", 1, |spec| spec.networks = vec![blue.clone()]);
    live(&mut lab, 10, |_| false);
    let own = serving(&lab, app)[0].0;
    let shared = blue.clone();
    let db = lab.create("db", 1, |spec| {
        (spec.networks, spec.placement.constraints) =
            (vec![blue], vec![format!("node.id==node-{own}").parse().unwrap()]);
    });
    lab.create("logs", 1, |spec| {
        (spec.mode, spec.networks, spec.container.mounts) = (Mode::Global, vec![shared], vec![mount("positions")]);
    });
    live(&mut lab, 10, |_| false);
    for node in 1..=3 {
        let unreached = (1..=3).filter(|other| (*other == own) != (node == own));
        lab.describe(node, |it| it.unreached = unreached.map(NodeId).collect());
    }
    live(&mut lab, 20, |_| false);
    assert_eq!(serving(&lab, app)[0].0, own);
    lab.scale(db, 0);
    live(&mut lab, 20, |_| false);
    assert_ne!(serving(&lab, app)[0].0, own);
}

#[test]
fn a_host_on_which_a_global_service_already_fails_does_not_pause_its_update() {
    for (bad_hosts, image, outcome, updated) in [
        (1, "new", UpdateState::Completed, 2),
        (1, "broken", UpdateState::Paused, 0),
        (2, "new", UpdateState::Paused, 0),
    ] {
        let mut lab = Lab::new(3);
        let fails = |task: &Task| task.node <= Some(NodeId(bad_hosts)) || task.spec.container.image == "broken";
        let edge = lab.create("edge", 0, |spec| spec.mode = Mode::Global);
        live(&mut lab, 30, fails);
        lab.update(edge, |spec| spec.container.image = image.to_owned());
        live(&mut lab, 90, fails);
        let (state, message) = lab.update_status(edge);
        assert_eq!((state, serving(&lab, edge).iter().filter(|it| it.1 == image).count()), (outcome, updated));
        assert!(message.contains("did not start") || message.contains("failed"), "{message}");
    }
}

#[test]
fn a_host_that_hangs_or_always_fails_holds_up_no_next_run_of_a_global_job() {
    for hangs in [true, false] {
        let mut lab = Lab::new(2);
        let job = lab.create("job", 0, |spec| {
            (spec.mode, spec.job) = (Mode::Global, Some(Job { max_concurrent: 0, schedule: None }));
            spec.restart.condition = RestartCondition::OnFailure;
        });
        let fails = |task: &Task| !hangs && task.node == Some(NodeId(2));
        live(&mut lab, 1, fails);
        lab.report(lab.running(job)[0].id, TaskState::Complete);
        assert!(!may_run_again(lab.service(job), &lab.state, lab.now));
        lab.describe(2, |it| it.conditions.extend(hangs.then(|| Condition::warning(Code::Stalled, ""))));
        live(&mut lab, 20, fails);
        assert!(may_run_again(lab.service(job), &lab.state, lab.now), "{hangs}");
    }
}

#[test]
fn a_new_policy_names_a_silent_host_also_after_its_task_was_given_up() {
    let mut lab = Lab::new(3);
    let blue = lab.network("blue", "10.1.0.0/24");
    let network = blue.network;
    let web = lab.create("web", 2, |spec| spec.networks = vec![blue]);
    lab.settle();
    let warnings = |lab: &mut Lab, mode| {
        let before = lab.state.clone();
        lab.propose(Command::SetPolicy { network, mode }).unwrap();
        Consequences::of(&before, &lab.state).warnings
    };
    let used = [1, 2].map(|slot| lab.in_slot(web, slot).node.unwrap().0);
    let unused = (1..=3).find(|node| !used.contains(node)).unwrap();
    lab.liveness(unused, Liveness::Down);
    assert_eq!(warnings(&mut lab, PolicyMode::Learn), [""; 0]);
    lab.liveness(unused, Liveness::Ready);

    let lost = lab.in_slot(web, 2).id;
    lab.liveness(used[1], Liveness::Down);
    let named = format!("on blue keep the old settings: {}", lab.state.nodes[&NodeId(used[1])].description.hostname);
    assert!(warnings(&mut lab, PolicyMode::Enforce).concat().ends_with(&named));
    live(&mut lab, 70, |_| false);
    assert_eq!(lab.state.tasks[&lost].status.state, TaskState::Orphaned);
    assert!(warnings(&mut lab, PolicyMode::Open).concat().ends_with(&named));
}
