use super::*;
use shoal_proto::pb::{self, DesiredState as D, SlotState, TaskState as S};

const T0: Timestamp = Timestamp(1_000_000);

fn task(id: u64, slot: u32, spec: u64, desired: D, state: S, message: &str) -> pb::Task {
    let slot_state = match (desired, state) {
        (D::Running, S::Running) => SlotState::Serving,
        (D::Running, S::Complete) => SlotState::Completed,
        (D::Running, _) => SlotState::Starting,
        _ => SlotState::Past,
    };
    pb::Task {
        slot_state: slot_state.into(),
        id,
        name: format!("web.{slot}"),
        slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Replica(slot)) }),
        desired: desired.into(),
        status: Some(pb::TaskStatus { state: state.into(), message: message.into(), ..Default::default() }),
        spec_version: spec,
        node_name: "n1".into(),
        ..Default::default()
    }
}

fn in_state(state: SlotState, task: pb::Task) -> pb::Task {
    pb::Task { slot_state: state.into(), ..task }
}

fn reply(version: u64, spec_version: u64, wanted: u32, restart: &str, tasks: Vec<pb::Task>) -> pb::WatchServiceReply {
    let restart = pb::RestartPolicy { condition: restart.into(), ..Default::default() };
    let spec = pb::ServiceSpec { name: "web".into(), restart: Some(restart), ..Default::default() };
    pb::WatchServiceReply {
        service: Some(pb::Service { id: 1, version, spec_version, wanted, spec: Some(spec), ..Default::default() }),
        tasks,
        ..Default::default()
    }
}

fn after(ms: u64) -> Timestamp {
    Timestamp(T0.0 + ms)
}

/// Feeds replies at their times (ms), and returns the verdict at `at`.
fn verdict_after(version: u64, replies: &[(u64, pb::WatchServiceReply)], at: u64) -> Verdict {
    let mut w = Watch::new(version, Some(Duration::from_secs(60)), T0);
    for (ms, r) in replies {
        w.observe(r, after(*ms));
    }
    w.verdict(after(at))
}

fn waits(v: &Verdict) -> bool {
    matches!(v, Verdict::Waiting { .. })
}

#[test]
fn a_service_has_converged_once_all_its_tasks_have_run_for_a_moment() {
    use D::Running as R;
    let starting = reply(5, 5, 2, "any", vec![task(1, 1, 5, R, S::Running, ""), task(2, 2, 5, R, S::Starting, "")]);
    let running = reply(5, 5, 2, "any", vec![task(1, 1, 5, R, S::Running, ""), task(2, 2, 5, R, S::Running, "")]);
    assert!(waits(&verdict_after(5, &[(0, starting.clone())], 5000)));
    assert!(waits(&verdict_after(5, &[(0, starting.clone()), (100, running.clone())], 100)));
    assert!(waits(&verdict_after(5, &[(0, starting.clone()), (100, running.clone())], 5099)), "they may still fail");
    assert_eq!(verdict_after(5, &[(0, starting), (100, running.clone())], 5100), Verdict::Converged);
    assert!(waits(&verdict_after(9, &[(0, running)], 5000)), "of before the change");
    assert_eq!(verdict_after(5, &[(0, reply(5, 5, 0, "any", vec![]))], 1000), Verdict::Converged);
}

#[test]
fn a_task_that_runs_only_for_a_moment_has_not_converged() {
    let up = reply(5, 5, 1, "any", vec![task(1, 1, 5, D::Running, S::Running, "")]);
    let down = reply(5, 5, 1, "any", vec![task(1, 1, 5, D::Running, S::Failed, "exit 1")]);
    assert!(waits(&verdict_after(5, &[(0, up.clone()), (500, down.clone())], 1500)));
    let again = reply(
        5,
        5,
        1,
        "any",
        vec![task(1, 1, 5, D::Shutdown, S::Failed, ""), task(2, 1, 5, D::Running, S::Running, "")],
    );
    assert!(waits(&verdict_after(5, &[(0, up), (500, down), (900, again)], 5100)));
}

#[test]
fn an_update_has_not_converged_while_an_old_task_lives() {
    let new = || task(9, 1, 7, D::Running, S::Running, "");
    for old in [
        task(1, 1, 5, D::Shutdown, S::Running, ""),
        task(1, 1, 5, D::Running, S::Running, ""),
        task(1, 2, 7, D::Shutdown, S::Running, ""),
    ] {
        assert!(waits(&verdict_after(7, &[(0, reply(7, 7, 1, "any", vec![new(), old]))], 5000)));
    }
    let ended = task(1, 1, 5, D::Shutdown, S::Shutdown, "");
    assert_eq!(verdict_after(7, &[(0, reply(7, 7, 1, "any", vec![new(), ended]))], 5000), Verdict::Converged);
}

/// An update that began at T0.
fn updating(mut said: pb::WatchServiceReply, state: &str) -> pb::WatchServiceReply {
    let service = said.service.as_mut().expect("there is one");
    service.updated_ms = T0.0;
    let message = "web.1 did not start".to_owned();
    service.update =
        Some(pb::UpdateStatus { state: state.into(), started_ms: T0.0, since_ms: T0.0, message, ..Default::default() });
    said
}

#[test]
fn the_managers_say_when_an_update_is_over_and_how() {
    let all = |version| reply(version, 7, 1, "any", vec![task(9, 1, 7, D::Running, S::Running, "")]);
    let why = || "web.1 did not start".to_owned();
    assert!(waits(&verdict_after(7, &[(0, updating(all(7), "updating"))], 30_000)));
    let done = [(0, updating(all(7), "updating")), (5000, updating(all(7), "completed"))];
    assert_eq!(verdict_after(7, &done, 6000), Verdict::Converged);
    assert_eq!(
        verdict_after(7, &[(0, updating(all(7), "paused"))], 0),
        Verdict::Paused { why: why(), is_rollback: false }
    );
    // The managers roll back by themselves.
    let back = [(0, updating(all(7), "updating")), (1, updating(all(8), "rollback_started"))];
    assert!(waits(&verdict_after(7, &back, 30_000)));
    let gone_back = [&back[..], &[(2, updating(all(8), "rollback_completed"))]].concat();
    assert_eq!(verdict_after(7, &gone_back, 2), Verdict::RolledBack { why: why() });
    // The user rolls back.
    let own = [(0, updating(all(7), "rollback_started")), (1, updating(all(7), "rollback_completed"))];
    assert_eq!(verdict_after(7, &own, 1001), Verdict::Converged);
}

#[test]
fn tasks_that_were_there_before_are_not_watched_again() {
    let mut said = reply(5, 3, 1, "any", vec![task(1, 1, 3, D::Running, S::Running, "")]);
    said.service.as_mut().expect("there is one").updated_ms = T0.0;
    assert_eq!(verdict_after(5, &[(0, said)], 1000), Verdict::Converged);
}

#[test]
fn a_completed_task_counts_unless_its_policy_restarts_it() {
    let complete =
        |restart, state| reply(5, 5, 1, restart, vec![in_state(state, task(1, 1, 5, D::Running, S::Complete, ""))]);
    assert_eq!(verdict_after(5, &[(0, complete("none", SlotState::Completed))], 1000), Verdict::Converged);
    assert_eq!(verdict_after(5, &[(0, complete("on-failure", SlotState::Completed))], 1000), Verdict::Converged);
    assert!(waits(&verdict_after(5, &[(0, complete("any", SlotState::Starting))], 1000)));
}

#[test]
fn a_job_has_converged_when_its_tasks_are_complete() {
    let job = |state| {
        let mut said = reply(5, 5, 1, "on-failure", vec![task(1, 1, 5, D::Running, state, "")]);
        said.service.as_mut().expect("there is one").spec.as_mut().expect("it has one").job = Some(pb::Job::default());
        said
    };
    assert!(waits(&verdict_after(5, &[(0, job(S::Running))], 30_000)));
    assert_eq!(verdict_after(5, &[(0, job(S::Running)), (30_000, job(S::Complete))], 31_000), Verdict::Converged);
}

#[test]
fn tasks_that_keep_failing_end_the_wait_with_their_reason() {
    let failed = |id: u64| reply(5, 5, 1, "any", vec![task(id, 1, 5, D::Shutdown, S::Failed, "no such image: nope")]);
    // The failures arrive one at a time, while the managers forget the earlier ones.
    assert!(waits(&verdict_after(5, &[(0, failed(1)), (1000, failed(2))], 1000)));
    let v = verdict_after(5, &[(0, failed(1)), (1000, failed(2)), (2000, failed(3))], 2000);
    assert_eq!(v, Verdict::Failing { task: "web.1".into(), failures: 3, why: "no such image: nope".into() });
    // Without restarts, one failure is enough.
    let once = reply(5, 5, 1, "none", vec![task(1, 1, 5, D::Running, S::Rejected, "no")]);
    assert!(matches!(verdict_after(5, &[(0, once)], 0), Verdict::Failing { failures: 1, .. }));
}

#[test]
fn failures_before_a_scaling_do_not_count() {
    let old = (1..=3).map(|i| task(i, 1, 5, D::Shutdown, S::Failed, "old"));
    let mut tasks: Vec<_> = old.collect();
    tasks.push(task(4, 1, 5, D::Running, S::Running, ""));
    assert_eq!(verdict_after(8, &[(0, reply(8, 5, 1, "any", tasks))], 5000), Verdict::Converged);
    let tasks = (1..=3).map(|i| task(i, 1, 5, D::Shutdown, S::Failed, "old")).collect();
    assert!(waits(&verdict_after(8, &[(0, reply(8, 5, 1, "any", tasks))], 1000)));
}

#[test]
fn a_slot_that_was_given_up_before_the_change_ends_the_wait() {
    let tasks = vec![task(1, 1, 5, D::Running, S::Failed, "exit code 1")];
    assert!(matches!(verdict_after(8, &[(0, reply(8, 5, 1, "none", tasks))], 0), Verdict::Failing { failures: 1, .. }));
}

#[test]
fn a_task_that_cannot_be_placed_ends_the_wait_with_its_reason() {
    let full = |left: u32| {
        let why = format!("no address left in net app ({left} s more)");
        reply(
            5,
            5,
            2,
            "any",
            vec![task(1, 1, 5, D::Running, S::Running, ""), task(2, 2, 5, D::Running, S::Pending, &why)],
        )
    };
    // The message counts down, which is no progress.
    let replies = [(0, full(9)), (4000, full(5)), (8000, full(1))];
    assert!(waits(&verdict_after(5, &replies, 9999)));
    assert_eq!(
        verdict_after(5, &replies, 10_000),
        Verdict::Stuck { why: vec!["web.2: no address left in net app (1 s more)".into()] }
    );
    // Another task may still start.
    let hope =
        vec![task(1, 1, 5, D::Running, S::Preparing, ""), task(2, 2, 5, D::Running, S::Pending, "no address left")];
    assert!(waits(&verdict_after(5, &[(0, reply(5, 5, 2, "any", hope))], 30_000)));
}

#[test]
fn the_summary_says_who_waits_and_why() {
    let mut w = Watch::new(5, None, T0);
    let why = "no address left in net app (254 of 254)";
    w.observe(
        &reply(
            5,
            5,
            2,
            "any",
            vec![task(1, 1, 5, D::Running, S::Running, ""), task(2, 2, 5, D::Running, S::Pending, why)],
        ),
        T0,
    );
    let s = w.summary();
    assert_eq!((s.name.as_str(), s.done, s.wanted), ("web", 1, 2));
    assert_eq!((s.tasks[1].name.as_str(), s.tasks[1].message.as_str()), ("web.2", why));
}

#[test]
fn a_timeout_and_a_removal_end_the_wait() {
    let starting = reply(5, 5, 1, "any", vec![task(1, 1, 5, D::Running, S::Starting, "")]);
    assert_eq!(verdict_after(5, &[(0, starting.clone())], 60_000), Verdict::TimedOut);
    assert_eq!(verdict_after(5, &[(0, starting), (1, pb::WatchServiceReply::default())], 1), Verdict::Removed);
}

#[test]
fn a_service_that_a_deploy_has_kept_counts_only_if_it_runs() {
    let verdict = |tasks| {
        let mut watch = Watch::new(9, None, T0).kept();
        watch.observe(&reply(9, 5, 1, "any", tasks), T0);
        watch.verdict(T0)
    };
    let failed = || (1..=3).map(|id| task(id, 1, 5, D::Running, S::Failed, "exit code 1"));
    let running = |since_ms| {
        let mut task = task(4, 1, 5, D::Running, S::Running, "");
        task.status.as_mut().unwrap().since_ms = since_ms;
        task
    };
    assert!(matches!(verdict(failed().collect()), Verdict::Failing { failures: 3, .. }));
    assert_eq!(verdict(failed().chain([running(T0.0 - 60_000)]).collect()), Verdict::Converged);
    // It may crash again.
    assert!(matches!(verdict(failed().chain([running(T0.0 - 1_500)]).collect()), Verdict::Waiting { .. }));
}

fn blocked(task: pb::Task) -> pb::Task {
    pb::Task { is_blocked: true, reason: "no host fits".into(), ..task }
}

#[test]
fn a_task_that_cannot_be_replaced_ends_the_wait_with_its_reason() {
    let stuck = Verdict::Stuck { why: vec!["web.1: no host fits".into()] };
    let old = || task(1, 1, 5, D::Running, S::Running, "");
    let outdated = updating(reply(7, 7, 1, "any", vec![blocked(old())]), "updating");
    let mut watch = Watch::new(7, None, T0);
    watch.observe(&outdated, T0);
    assert_eq!((watch.summary().leaving, &watch.summary().blocked["no host fits"]), (0, &vec!["web.1".to_owned()]));
    assert_eq!(watch.verdict(after(10_000)), stuck);
    assert!(waits(&verdict_after(7, &[(0, updating(reply(7, 7, 1, "any", vec![old()]), "updating"))], 30_000)));

    let mut said = reply(7, 5, 1, "any", vec![blocked(old())]);
    assert_eq!(verdict_after(7, &[(0, said.clone())], 10_000), Verdict::Converged, "a drain waits, not this change");
    said.service.as_mut().expect("there is one").is_rebalancing = true;
    assert_eq!(verdict_after(7, &[(0, said)], 10_000), stuck);
}

#[test]
fn a_task_of_a_silent_host_neither_counts_nor_holds_up_the_wait() {
    let unknown = |desired| pb::Task {
        is_unknown: true,
        ..in_state(SlotState::Starting, task(1, 1, 5, desired, S::Running, ""))
    };
    assert!(waits(&verdict_after(5, &[(0, reply(5, 5, 1, "any", vec![unknown(D::Running)]))], 30_000)));
    assert_eq!(verdict_after(5, &[(0, reply(5, 5, 0, "any", vec![unknown(D::Shutdown)]))], 1000), Verdict::Converged);
    let global = pb::Task { slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Node(2)) }), ..unknown(D::Running) };
    assert_eq!(verdict_after(5, &[(0, reply(5, 5, 0, "any", vec![blocked(global)]))], 1000), Verdict::Converged);
}

#[test]
fn a_release_does_without_a_host_on_which_the_service_already_failed() {
    let on = |node, it| pb::Task { slot: Some(pb::Slot { slot: Some(pb::slot::Slot::Node(node)) }), ..it };
    let mut tasks = Vec::from_iter((1..=3).map(|id| on(1, task(id, 1, 7, D::Running, S::Failed, "exit 1"))));
    tasks.push(on(2, task(4, 2, 7, D::Running, S::Running, "")));
    let mut said = updating(reply(7, 7, 2, "any", tasks), "completed");
    assert!(matches!(verdict_after(7, &[(0, said.clone())], 1000), Verdict::Failing { .. }));
    said.service.as_mut().and_then(|it| it.update.as_mut()).expect("there is one").excused_nodes = vec![1];
    assert_eq!(verdict_after(7, &[(0, said)], 1000), Verdict::Converged);
}

#[test]
fn only_a_release_does_without_a_replica_that_nothing_can_replace() {
    let lost = || {
        blocked(pb::Task {
            is_unknown: true,
            ..in_state(SlotState::Stranded, task(1, 1, 5, D::Running, S::Running, ""))
        })
    };
    let both = |version| reply(7, version, 2, "any", vec![lost(), task(2, 2, version, D::Running, S::Running, "")]);
    let mut watch = Watch::new(7, None, T0);
    watch.observe(&updating(both(7), "completed"), T0);
    assert_eq!(watch.verdict(after(1000)), Verdict::Converged);
    assert_eq!(watch.summary().stranded, ["web.1 does not serve: no host fits"]);
    for said in [both(5), updating(reply(7, 7, 1, "any", vec![lost()]), "updating")] {
        assert!(matches!(verdict_after(7, &[(0, said)], 10_000), Verdict::Stuck { .. }));
    }
}

#[test]
fn a_release_does_without_a_pending_replica_only_if_that_has_lost_its_host() {
    for (last, state, converges) in
        [(S::Orphaned, SlotState::Stranded, true), (S::Shutdown, SlotState::Starting, false)]
    {
        let tasks = vec![
            in_state(SlotState::Past, task(1, 1, 5, D::Running, last, "")),
            task(2, 2, 7, D::Running, S::Running, ""),
            in_state(state, task(3, 1, 7, D::Running, S::Pending, "no host fits")),
        ];
        let said = updating(reply(7, 7, 2, "any", tasks), "completed");
        assert_eq!(verdict_after(7, &[(0, said)], 10_000) == Verdict::Converged, converges);
    }
}

#[test]
fn a_rebalance_converges_during_a_paused_update() {
    let tasks = vec![task(1, 1, 7, D::Shutdown, S::Failed, "exit 1"), task(2, 1, 5, D::Running, S::Running, "")];
    let paused = updating(reply(7, 7, 1, "none", tasks), "paused");
    let mut watch = Watch::new(7, None, T0).moved();
    watch.observe(&paused, T0);
    assert_eq!(watch.verdict(after(10_000)), Verdict::Converged);
    assert!(matches!(verdict_after(7, &[(0, paused)], 10_000), Verdict::Paused { .. }));
}

#[test]
fn a_server_that_ends_with_0_fails_the_wait_unless_another_replica_goes_on() {
    let ended = || in_state(SlotState::Ended, task(1, 1, 5, D::Running, S::Complete, ""));
    let alone = reply(5, 5, 1, "on-failure", vec![ended()]);
    assert!(matches!(verdict_after(5, &[(0, alone)], 0), Verdict::Ended { .. }));

    assert!(
        waits(&verdict_after(5, &[(0, reply(5, 5, 2, "on-failure", vec![ended()]))], 0)),
        "a scaling has added a slot"
    );

    let other = in_state(SlotState::Serving, task(2, 2, 5, D::Running, S::Running, ""));
    let mut watch = Watch::new(5, None, T0);
    watch.observe(&reply(5, 5, 2, "on-failure", vec![ended(), other]), T0);
    assert_eq!(watch.verdict(after(5000)), Verdict::Converged);
    assert!(watch.summary().stranded[0].starts_with("web.1 has ended"));
}

#[test]
fn a_new_service_may_fail_for_two_minutes_while_its_dependency_starts() {
    let verdict = |seconds: &[u64], exit_code, at| {
        let failed = |(id, second): (u64, &u64)| {
            let mut task = task(id, 1, 5, D::Running, S::Failed, "no database");
            task.status.iter_mut().for_each(|it| (it.since_ms, it.exit_code) = (second * 1000, exit_code));
            task
        };
        let mut watch = Watch::new(5, Some(Duration::from_secs(60)), T0).patient();
        watch.observe(&reply(5, 5, 1, "on-failure", (1..).zip(seconds).map(failed).collect()), T0);
        watch.verdict(after(at))
    };
    assert!(waits(&verdict(&[0, 5, 10, 15, 25, 45, 85], Some(1), 0)));
    assert!(matches!(verdict(&[0, 5, 10], Some(1), 60_000), Verdict::Failing { .. }), "the timeout has passed");
    assert!(matches!(verdict(&[0, 5, 10, 15, 25, 45, 85, 145], Some(1), 0), Verdict::Failing { failures: 8, .. }));
    assert!(matches!(verdict(&[0, 5, 10], None, 0), Verdict::Failing { .. }), "its program has never started");
}
