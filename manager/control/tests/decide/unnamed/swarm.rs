//! Volumes without a name under `stack deploy`, `service create` and Docker's API.

use shoal_common::{
    Level,
    service::{EndpointMode, Mode, UpdateState},
    setting::{DISPOSABLE, KEEP},
    unnamed::{Holds, SwarmSlot},
};
use shoal_control::image_refusals;
use shoal_state::TaskChange;

use super::*;

const SWARM: Option<UnnamedVolumes> = Some(UnnamedVolumes::Discard);

fn finds(lab: &mut Lab, task: TaskId, holds: Holds) -> VolumeName {
    let volume = at().volume(&lab.state.tasks[&task].slot_name());
    reports(
        lab,
        task,
        WritableMount { volume: Some(volume.clone()), holds: Some(holds), ..made(MountKind::Unnamed) },
        None,
    );
    volume
}

/// A single replica that has written.
fn written(holds: Holds, change: impl FnOnce(&mut ServiceSpec)) -> (Lab, ServiceId, Task) {
    let mut lab = Lab::new(3);
    let db = deploy(&mut lab, SWARM, change);
    lab.settle();
    let task = only(&lab, db);
    finds(&mut lab, task.id, holds);
    (lab, db, task)
}

fn refusal(lab: &mut Lab, change: impl FnOnce(&mut ServiceSpec)) -> Option<String> {
    let before = lab.state.clone();
    deploy(lab, SWARM, |spec| {
        change(spec);
        spec.follow_path_labels().unwrap();
    });
    image_refusals(&before, &lab.state).map(|it| it.reason)
}

#[test]
fn a_claim_outlasts_a_change_of_the_command_and_a_service_by_itself_claims_too() {
    let mut lab = Lab::new(2);
    let db = deploy(&mut lab, None, |_| {});
    lab.settle();
    let task = only(&lab, db).id;
    writes(&mut lab, task);
    for (decision, is_of_swarm) in [(SWARM, true), (None, true), (Some(UnnamedVolumes::Keep), false)] {
        deploy(&mut lab, decision, |_| {});
        lab.settle();
        let now = only(&lab, db);
        assert_eq!((now.id, now.data.swarm.is_some(), lab.state.claims.len()), (task, is_of_swarm, 1));
    }
    let own = lab.create("own", 1, |_| {});
    lab.settle();
    let task = only(&lab, own).id;
    finds(&mut lab, task, Holds::Files);
    assert_eq!(lab.state.claims_of_service(&"own".parse().unwrap()).count(), 1);
}

#[test]
fn a_running_task_is_protected_when_the_level_rises() {
    let mut lab = Lab::at(Level(8), 1);
    let db = deploy(&mut lab, SWARM, |_| {});
    lab.settle();
    let old = only(&lab, db);
    assert!(old.data.discards_unnamed);
    lab.describe(1, |it| it.level = Level::V0_5);
    lab.settle();
    let now = only(&lab, db);
    assert_eq!((now.id, now.data.discards_unnamed, now.data.swarm), (old.id, false, Some(SwarmSlot::Distinct)));
}

#[test]
fn only_a_dump_fails_over_and_all_data_outlasts_an_update_and_a_crash() {
    for (holds, is_kept, is_drained) in
        Holds::ALL.into_iter().flat_map(|it| [(it, false, false), (it, false, true), (it, true, true)])
    {
        let label =
            |spec: &mut ServiceSpec| spec.labels.extend(is_kept.then(|| (KEEP.key().to_owned(), "/data".to_owned())));
        let (mut lab, db, old) = written(holds, label);
        let home = old.node.unwrap();
        lab.create("busy", 3, |spec| spec.placement.constraints = vec![format!("node.id=={home}").parse().unwrap()]);
        deploy(&mut lab, SWARM, |spec| {
            label(spec);
            spec.container.args = vec!["other".to_owned()];
        });
        lab.settle_in_time();
        lab.report(only(&lab, db).id, TaskState::Failed);
        lab.settle_in_time();
        assert!(only(&lab, db).is_serving() && only(&lab, db).node == old.node, "{holds:?}");
        match is_drained {
            true => lab.availability(home.0, Availability::Drain),
            false => lab.liveness(home.0, Liveness::Down),
        }
        lab.settle_in_time();
        let has_moved = lab.live(db).iter().any(|task| task.is_serving() && task.node != old.node);
        assert_eq!(has_moved, holds == Holds::Dump && !is_kept, "{holds:?} {is_kept} {is_drained}");
    }
}

#[test]
fn replicas_are_interchangeable_unless_something_tells_them_apart() {
    type Change = fn(&mut ServiceSpec);
    let cases: [(Change, SwarmSlot); 4] = [
        (|_| {}, SwarmSlot::Interchangeable),
        (|spec| spec.endpoint_mode = EndpointMode::DnsRr, SwarmSlot::Distinct),
        (|spec| spec.resolve_early = true, SwarmSlot::Distinct),
        (|spec| spec.container.hostname = Some("n{{.Task.Slot}}".to_owned()), SwarmSlot::Distinct),
    ];
    for (change, expected) in cases {
        let mut lab = Lab::new(3);
        let web = lab.create("web", 2, |spec| {
            spec.endpoint_mode = EndpointMode::Vip;
            change(spec);
        });
        lab.settle();
        assert_eq!(Vec::from_iter(lab.live(web).iter().map(|task| task.data.swarm)), [Some(expected); 2]);
    }
}

#[test]
fn replicas_that_are_scaled_away_claim_nothing_and_the_last_one_does() {
    let scale = |spec: &mut ServiceSpec, replicas| {
        (spec.mode, spec.endpoint_mode) = (Mode::Replicated { replicas }, EndpointMode::Vip);
    };
    for (replicas, first) in [(0, SwarmSlot::Interchangeable), (1, SwarmSlot::Distinct)] {
        let mut lab = Lab::new(3);
        let web = deploy(&mut lab, SWARM, |spec| scale(spec, 2));
        lab.settle();
        deploy(&mut lab, SWARM, |spec| scale(spec, replicas));
        let slots = [1, 2].map(|slot| lab.in_slot(web, slot).data.swarm);
        assert_eq!(slots, [Some(first), Some(SwarmSlot::Interchangeable)]);
    }
}

#[test]
fn a_new_image_needs_a_decision_unless_the_volume_has_a_database() {
    let image = |spec: &mut ServiceSpec| spec.container.image = "new".to_owned();
    for (holds, is_removed) in Holds::ALL.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let prepared = || {
            let (mut lab, ..) = written(holds, |_| {});
            if is_removed {
                lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
                lab.settle_in_time();
            }
            lab
        };
        assert_eq!(refusal(&mut prepared(), |spec| spec.container.args = vec!["other".to_owned()]), None);
        let refused = refusal(&mut prepared(), image);
        assert_eq!(refused.is_some(), matches!(holds, Holds::Files | Holds::Unknown), "{holds:?} {is_removed}");
        for (label, why) in refused.iter().flat_map(|why| [(KEEP, why), (DISPOSABLE, why)]) {
            assert!(why.contains(&format!("'{}: [/data]'", label.key())), "{why}");
            let decided = refusal(&mut prepared(), |spec| {
                image(spec);
                label.add(&mut spec.labels, "/data");
            });
            assert_eq!(decided, None);
        }
    }
}

#[test]
fn the_host_compares_the_images_of_a_release_but_not_those_of_a_rollback() {
    for (holds, is_kept, is_compared) in
        [(Holds::Files, false, true), (Holds::Files, true, false), (Holds::Database, false, false)]
    {
        let mut lab = Lab::new(1);
        let db = deploy(&mut lab, None, |_| {});
        lab.settle();
        let old = only(&lab, db);
        finds(&mut lab, old.id, holds);
        deploy(&mut lab, None, |spec| {
            spec.container.image = "new".to_owned();
            spec.labels.extend(is_kept.then(|| (KEEP.key().to_owned(), "/data".to_owned())));
        });
        lab.lead();
        let prepared = lab.state.preparations[&(db, old.slot)].assigned.task.as_ref();
        let earlier = prepared.and_then(|task| task.data.earlier_images.get(&at()));
        assert_eq!(earlier, is_compared.then_some(&old.spec.container.image));
        lab.settle_in_time();
        let new = only(&lab, db);
        assert_eq!(new.data.earlier_images.contains_key(&at()), is_compared);
        finds(&mut lab, new.id, holds);

        let (version, spec) = (lab.service(db).version, Box::new(lab.service(db).earlier[0].spec.clone()));
        lab.propose(Command::UpdateService { service: db, version, spec, rollback: true }).unwrap();
        lab.settle_in_time();
        assert!(only(&lab, db).id > new.id && only(&lab, db).data.earlier_images.is_empty());
    }
}

#[test]
fn a_database_is_renamed_only_without_other_changes() {
    for (args, gives_up) in [(vec![], false), (vec!["-c".to_owned()], false), (vec!["-c".to_owned()], true)] {
        let (mut lab, db, _) = written(Holds::Database, |_| {});
        let (before, mut spec) = (lab.state.clone(), lab.service(db).spec.clone());
        (spec.name, spec.container.args) = ("shop_pg".parse().unwrap(), args.clone());
        spec.labels.extend(gives_up.then(|| ("x-shoal-gives-up".to_owned(), "/data".to_owned())));
        lab.propose(crate::stacks::deploy(&[&spec], true)).unwrap();
        let refusals = Consequences::of(&before, &lab.state).refusals;
        let is_refused = refusals.iter().any(|it| it.reason.contains("'x-shoal-gives-up: [/data]'"));
        assert_eq!(is_refused, !args.is_empty() && !gives_up, "{refusals:?}");
    }
}

#[test]
fn a_kept_path_resumes_the_update_that_a_hidden_file_has_paused() {
    for (key, expected) in [("note", UpdateState::Paused), (KEEP.key(), UpdateState::Updating)] {
        let (mut lab, db, _) = written(Holds::Files, |_| {});
        deploy(&mut lab, SWARM, |spec| spec.container.image = "new".to_owned());
        let (version, why) = (lab.service(db).version, "hidden".to_owned());
        let changes = vec![TaskChange::StepUpdate { service: db, version, to: UpdateState::Paused, why }];
        lab.propose(Command::Orchestrate { changes }).unwrap();
        lab.update(db, |spec| spec.labels.extend([(key.to_owned(), "/data".to_owned())]));
        assert_eq!(lab.update_status(db).0, expected);
    }
}
