//! What the rollback of a stack does to stopped services and completed jobs.

use super::*;

/// Stops a service as `compose stop` does.
fn stop(lab: &mut Lab, name: &str) {
    lab.update(id(lab, name), ServiceSpec::stop);
    lab.settle_in_time();
}

fn go_back(lab: &mut Lab, to: Option<u64>) {
    assert_eq!(change(lab, Command::RollBackStack { name: "shop".parse().unwrap(), to }).unwrap(), "");
    lab.settle_in_time();
}

fn images(lab: &Lab, name: &str) -> Vec<String> {
    lab.running(id(lab, name)).iter().map(|task| task.spec.container.image.clone()).collect()
}

/// Deploys `first`, and `shop_web` with the same image, which waits for it.
fn up_before_web(lab: &mut Lab, first: &ServiceSpec, until: Milestone) {
    let mut command = deploy(&[first, &with_image(&first.container.image, spec("shop_web", 1))], true);
    if let Command::DeployStack { spec, .. } = &mut command {
        spec.services[1].after.push((first.name.clone(), until));
    }
    change(lab, command).unwrap();
    lab.settle_in_time();
}

fn migration(image: &str, is_job: bool) -> ServiceSpec {
    let mut spec = with_image(image, spec("shop_migrate", 1));
    (spec.job, spec.restart.condition) = (is_job.then(Default::default), RestartCondition::None);
    spec
}

fn end_migration(lab: &mut Lab, state: TaskState) {
    lab.report(lab.in_slot(id(lab, "shop_migrate"), 1).id, state);
    lab.settle_in_time();
}

#[test]
fn a_rollback_keeps_a_service_stopped_and_a_start_gives_the_old_version() {
    for (mode, label, to) in [(Mode::Replicated { replicas: 2 }, "2", None), (Mode::Global, "global", Some(1))] {
        let mut lab = Lab::new(2);
        let mailer = |image| ServiceSpec { mode, ..with_image(image, spec("shop_mailer", 1)) };
        for image in ["old", "new"] {
            up_before_web(&mut lab, &mailer(image), Milestone::Started);
        }
        stop(&mut lab, "shop_mailer");
        go_back(&mut lab, to);
        assert_eq!([images(&lab, "shop_mailer"), images(&lab, "shop_web")].concat(), ["old"]);
        lab.update(id(&lab, "shop_mailer"), |spec| {
            assert_eq!(spec.labels.remove("shoal.stopped").unwrap(), label);
            (spec.mode, spec.placement.constraints) = (mode, vec![]);
        });
        lab.settle_in_time();
        assert_eq!(images(&lab, "shop_mailer"), ["old"; 2]);
        // The stop is no part of the release that the rollback has made.
        up_before_web(&mut lab, &mailer("next"), Milestone::Started);
        go_back(&mut lab, None);
        assert_eq!(images(&lab, "shop_mailer"), ["old"; 2]);
    }
}

#[test]
fn a_rollback_repeats_a_pruned_job_only_if_that_version_had_not_completed() {
    for is_job in [true, false] {
        let mut lab = Lab::new(1);
        for (image, end) in [("a", TaskState::Complete), ("b", TaskState::Failed), ("c", TaskState::Complete)] {
            up_before_web(&mut lab, &migration(image, is_job), Milestone::Completed);
            end_migration(&mut lab, end);
        }
        up(&mut lab, &[&with_image("d", spec("shop_web", 1))]);
        assert!(lab.state.find_service("shop_migrate").is_none());
        for (to, running) in [(None, &["c"][..]), (Some(1), &["a"]), (Some(2), &["b", "a"])] {
            go_back(&mut lab, to);
            assert_eq!([images(&lab, "shop_migrate"), images(&lab, "shop_web")].concat(), running, "{is_job} {to:?}");
        }
    }
}

#[test]
fn a_migration_that_inherits_a_health_check_completes_and_no_rollback_repeats_it() {
    let mut lab = Lab::new(1);
    for image in ["old", "new"] {
        let mut migration = migration(image, false);
        migration.container.health.test = Some(shoal_common::health::HealthTest::Shell("true".to_owned()));
        up(&mut lab, &[&migration]);
        assert_eq!(images(&lab, "shop_migrate"), [image]);
        end_migration(&mut lab, TaskState::Complete);
    }
    go_back(&mut lab, None);
    assert_eq!(images(&lab, "shop_migrate"), [""; 0]);
}

#[test]
fn a_completion_outlasts_a_stop_but_not_a_new_start_as_a_worker() {
    for runs_again in [false, true] {
        let mut lab = Lab::new(1);
        up(&mut lab, &[&migration("old", false)]);
        end_migration(&mut lab, TaskState::Complete);
        if runs_again {
            lab.update(id(&lab, "shop_migrate"), |spec| spec.forced += 1);
            lab.settle_in_time();
        }
        stop(&mut lab, "shop_migrate");
        up(&mut lab, &[&migration("new", false)]);
        go_back(&mut lab, None);
        assert_eq!(images(&lab, "shop_migrate").len(), usize::from(runs_again));
    }
}

#[test]
fn a_stopped_job_does_not_count_as_completed() {
    let mut lab = Lab::new(1);
    up_before_web(&mut lab, &migration("new", true), Milestone::Completed);
    stop(&mut lab, "shop_migrate");
    assert_eq!([images(&lab, "shop_migrate"), images(&lab, "shop_web")].concat(), [""; 0]);
}
