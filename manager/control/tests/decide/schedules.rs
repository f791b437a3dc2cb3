//! A schedule of snapshots saves the data of its service, or is refused.

use shoal_common::{
    directory::DataKind,
    file::Content,
    service::{Mount, ServiceSpec},
    snapshot::{Access, PASSWORD, RepositoryName},
};
use shoal_control::snapshots::coverage::{gap, lacks_volume};
use shoal_state::{Command, SnapshotChange, Upkeep};
use std::time::Duration;

use crate::{
    data::{bind, mount},
    lab::Lab,
    stacks::{change, deploy, has, id, rollback, service, up},
};

pub(crate) fn with_repository(nodes: u64) -> Lab {
    let mut lab = Lab::new(nodes);
    let access = Access::new("/backup".to_owned(), [(PASSWORD.to_owned(), "x".repeat(16))].into()).unwrap();
    lab.propose(SnapshotChange::SetUp { access, seed: Content(vec![1]), location: None }.into()).unwrap();
    lab
}

fn db(hours: u64, other: Option<Mount>) -> ServiceSpec {
    let mut spec = service("shop_db", 1, [mount("rows")].into_iter().chain(other).collect());
    spec.snapshots.every = Some(Duration::from_secs(hours * 3600));
    spec
}

#[test]
fn a_new_schedule_needs_a_repository_under_every_command() {
    let (mut lab, spec) = (Lab::new(1), Box::new(db(1, None)));
    for command in [deploy(&[&db(1, None)], true), Command::CreateService { spec: spec.clone() }] {
        has(&change(&mut lab, command).unwrap_err(), "{every: 0}");
    }
    up(&mut lab, &[&db(0, None)]);
    let old = lab.service(id(&lab, "shop_db"));
    let update = Command::UpdateService { service: old.id, version: old.version, spec, rollback: false };
    has(&change(&mut lab, update).unwrap_err(), "shoal snapshot setup");
    up(&mut with_repository(1), &[&db(1, None)]);
}

#[test]
fn a_new_schedule_leaves_out_a_directory_only_if_the_user_says_so() {
    let mut lab = with_repository(1);
    let mut spec = db(1, Some(bind("/srv/files", None)));
    let refusal = change(&mut lab, deploy(&[&spec], true)).unwrap_err();
    has(&refusal, "leave out /srv/files");
    let (key, value) = refusal.rsplit(' ').next().unwrap().split_once('=').unwrap();
    spec.labels.insert(key.to_owned(), value.to_owned());
    change(&mut lab, deploy(&[&spec], true)).unwrap();

    for accepted in [
        bind("/srv/files", Some(DataKind::Local)),
        bind("/srv/files", Some(DataKind::Shared)),
        bind("/srv/files", Some(DataKind::None)),
        Mount { read_only: true, ..bind("/srv/files", None) },
        bind("/var/log/db", None),
        bind("/run/db.sock", None),
        bind("/etc/localtime", None),
    ] {
        change(&mut with_repository(1), deploy(&[&db(1, Some(accepted))], true)).unwrap();
    }
}

#[test]
fn a_single_file_is_no_gap_once_its_host_has_found_it() {
    let (mut lab, spec) = (with_repository(1), db(0, Some(bind("/srv/db.conf", None))));
    up(&mut lab, &[&spec]);
    lab.has_path(1, "/srv/db.conf", Some(DataKind::None));
    assert_eq!(gap(&lab.state, &spec), None);
}

#[test]
fn a_deployed_schedule_keeps_deploying_and_a_rollback_brings_it_back() {
    let (mut lab, directory) = (Lab::new(1), || Some(bind("/srv/files", None)));
    lab.propose(deploy(&[&db(1, directory())], true)).unwrap();
    up(&mut lab, &[&db(2, directory())]);
    up(&mut lab, &[&service("shop_web", 1, Vec::new())]);
    change(&mut lab, rollback()).unwrap();
    assert!(lab.service(id(&lab, "shop_db")).spec.snapshots.interval().is_some());
}

#[test]
fn a_scheduled_service_gets_no_further_directory_that_its_snapshots_leave_out() {
    let (mut lab, mut spec) = (with_repository(1), db(1, Some(bind("/srv/files", None))));
    up(&mut lab, &[&db(1, None)]);
    let refusal = change(&mut lab, deploy(&[&spec], true)).unwrap_err();
    assert!(refusal.contains("leave out /srv/files") && !refusal.contains("x-shoal-data"), "{refusal}");
    let (key, value) = refusal.rsplit(' ').next().unwrap().split_once('=').unwrap();
    spec.labels.insert(key.to_owned(), value.to_owned());
    change(&mut lab, deploy(&[&spec], true)).unwrap();
}

#[test]
fn a_schedule_needs_a_volume_in_one_of_the_services_that_share_it() {
    let mut web = service("shop_web", 1, Vec::new());
    web.container.labels.insert(shoal_common::label::STACK.to_owned(), "shop".to_owned());
    web.snapshots = db(1, None).snapshots;
    for (hours, lacks) in [(1, false), (0, true)] {
        let mut lab = with_repository(1);
        up(&mut lab, &[&web, &db(hours, None)]);
        assert_eq!(lacks_volume(&lab.state, lab.service(id(&lab, "shop_web"))).is_some(), lacks);
    }
}

#[test]
fn a_shorter_keep_expires_snapshots_only_if_the_user_gives_them_up() {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let kept = |days: u32| {
        let mut spec = db(1, None);
        spec.snapshots.keep = Some(DAY * days);
        spec
    };
    let mut lab = with_repository(1);
    up(&mut lab, &[&kept(365)]);
    // The second attempt follows a setup with new keys.
    for _ in 0..2 {
        let (repository, begun) = (RepositoryName::Service("shop_db".parse().unwrap()), lab.state.applied);
        lab.propose(SnapshotChange::Finish { repository, step: Upkeep::Create, begun, error: None }.into()).unwrap();
        lab.pass(DAY * 5);
    }
    change(&mut lab, deploy(&[&kept(30)], true)).unwrap();
    let mut short = kept(7);
    let refusal = change(&mut lab, deploy(&[&short], true)).unwrap_err();
    let (key, value) = refusal.rsplit(' ').next().unwrap().split_once('=').unwrap();
    short.labels.insert(key.to_owned(), value.to_owned());
    change(&mut lab, deploy(&[&short], true)).unwrap();
    change(&mut lab, deploy(&[&kept(7)], true)).unwrap();
}
