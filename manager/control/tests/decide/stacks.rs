//! What deploys do to data: services that share files, renamed services, and schedules of snapshots.

mod one_offs;
mod rollbacks;

use shoal_common::{
    NodeId, ServiceId,
    data::SlotName,
    directory::DataKind,
    label::STACK,
    node::Liveness,
    service::{Milestone, Mode, Mount, Protocol, Publish, PublishMode, RestartCondition, ServiceSpec, UpdateOrder},
    setting::{CREATE_ONCE, GIVES_UP, ONE_HOST},
    task::{Slot, TaskState},
};
use shoal_control::{Consequences, Intent, Rollback};
use shoal_state::{Command, DataChange, StackService, StackSpec, violations};
use std::time::Duration;

use crate::{
    data::{bind, mount},
    lab::{Lab, spec},
    schedules::with_repository,
};

const HOUR: Duration = Duration::from_secs(3600);

/// A service as `up` deploys it.
pub(crate) fn service(name: &str, replicas: u32, mounts: Vec<Mount>) -> ServiceSpec {
    let mut spec = spec(name, replicas);
    spec.container.mounts = mounts;
    ONE_HOST.turn_on(&mut spec.labels);
    spec
}

pub(crate) fn deploy(services: &[&ServiceSpec], prune: bool) -> Command {
    let services = services.iter().map(|&spec| StackService {
        spec: spec.clone(),
        networks: vec![],
        after: vec![],
        fixed: Default::default(),
    });
    let spec = Box::new(StackSpec { services: services.collect(), ..StackSpec::default() });
    Command::DeployStack { name: "shop".parse().unwrap(), spec, prune, unnamed: None, commit: None }
}

pub(crate) fn rollback() -> Command {
    Command::RollBackStack { name: "shop".parse().unwrap(), to: None }
}

/// Proposes the command as the API does. Returns the warnings, or the refusal.
pub(crate) fn change(lab: &mut Lab, command: Command) -> Result<String, String> {
    let rollback = matches!(command, Command::RollBackStack { .. }).then_some(Rollback::Manual);
    change_with(lab, command, &Intent { rollback, ..Intent::default() })
}

pub(crate) fn change_with(lab: &mut Lab, command: Command, intent: &Intent) -> Result<String, String> {
    let before = lab.state.clone();
    lab.propose(command).map_err(|why| why.to_string())?;
    assert_eq!(violations(&lab.state), [""; 0]);
    let Consequences { refusals, warnings } = Consequences::with(&before, &lab.state, intent);
    let Some(refusal) = refusals.first() else { return Ok(warnings.join("\n")) };
    lab.state = before;
    Err(refusal.reason.clone())
}

pub(crate) fn up(lab: &mut Lab, services: &[&ServiceSpec]) -> String {
    let said = change(lab, deploy(services, true)).unwrap();
    lab.settle_in_time();
    said
}

pub(crate) fn id(lab: &Lab, name: &str) -> ServiceId {
    lab.state.find_service(name).unwrap().id
}

pub(crate) fn hosts(lab: &Lab, name: &str) -> Vec<u64> {
    lab.where_live(id(lab, name)).into_iter().map(|(_, node)| node).collect()
}

pub(crate) fn on(node: u64, mut spec: ServiceSpec) -> ServiceSpec {
    spec.placement.constraints = vec![format!("node.id==node-{node}").parse().unwrap()];
    spec
}

#[track_caller]
pub(crate) fn has(text: &str, part: &str) {
    assert!(text.contains(part), "expected {part:?} in {text:?}");
}

#[test]
fn a_failed_first_migration_is_not_repeated_although_the_last_release_has_asked_for_that() {
    let mut job = spec("shop_migrate", 1);
    (job.job, job.restart.condition) = (Some(Default::default()), RestartCondition::None);
    let (mut lab, cache) = (Lab::new(1), service("shop_cache", 1, Vec::new()));
    let mut command = deploy(&[&cache, &job], false);
    let Command::DeployStack { spec, .. } = &mut command else { unreachable!() };
    spec.services[1].after = vec![(cache.name.clone(), Milestone::Started)];
    spec.retried.insert(job.name.clone());
    lab.propose(command).unwrap();
    lab.settle_in_time();
    lab.report(lab.running(id(&lab, "shop_migrate"))[0].id, TaskState::Failed);
    lab.settle_in_time();
    assert_eq!(lab.tasks(id(&lab, "shop_migrate")).len(), 1);
}

#[test]
fn replicas_and_a_later_reader_run_where_the_volume_is() {
    let mut lab = Lab::new(3);
    let mut db = on(3, service("shop_db", 1, vec![mount("tables")]));
    db.labels.clear();
    let web = service("shop_web", 3, vec![mount("uploads")]);
    up(&mut lab, &[&db, &web]);
    assert!(hosts(&lab, "shop_web").iter().all(|it| *it != 0 && *it == hosts(&lab, "shop_web")[0]));
    let task = lab.in_slot(id(&lab, "shop_db"), 1).id;
    let copy = service("shop_copy", 2, vec![Mount { read_only: true, ..mount("tables") }]);
    assert_eq!(up(&mut lab, &[&db, &web, &copy]), "");
    assert_eq!((hosts(&lab, "shop_copy"), lab.in_slot(id(&lab, "shop_db"), 1).id), (vec![3, 3], task));
}

#[test]
fn a_service_of_an_inactive_profile_has_not_left_the_file() {
    let [tool, web] = ["shop_tool", "shop_web"].map(|name| service(name, 1, vec![mount("uploads")]));
    let mut lab = Lab::new(1);
    up(&mut lab, &[&tool]);
    let before = lab.state.clone();
    lab.propose(deploy(&[&web], false)).unwrap();
    assert_eq!(Consequences::of(&before, &lab.state).refusals.len(), 1);
    let intent = Intent { omitted: ["shop_tool".to_owned()].into(), ..Intent::default() };
    assert_eq!(Consequences::with(&before, &lab.state, &intent), Consequences::default());
}

#[test]
fn services_that_share_nothing_are_spread() {
    let mut lab = Lab::new(2);
    up(&mut lab, &[&service("shop_a", 1, vec![mount("a")]), &service("shop_b", 1, vec![mount("b")])]);
    assert_ne!(hosts(&lab, "shop_a"), hosts(&lab, "shop_b"));
}

#[test]
fn a_path_is_created_only_once_all_hosts_have_said_that_they_lack_it() {
    for on_last in [None, Some(DataKind::None), Some(DataKind::Shared)] {
        let (mut lab, mut app) = (Lab::new(2), service("shop_app", 1, vec![bind("/srv/app", None)]));
        app.container.mounts[0].bind.create_source = true;
        CREATE_ONCE.set(&mut app.labels, &["/srv/app".to_owned()]);
        lab.propose(deploy(&[&app], false)).unwrap();
        lab.has_path(1, "/srv/app", None);
        lab.settle();
        assert_eq!(hosts(&lab, "shop_app"), [0]);
        lab.has_path(2, "/srv/app", on_last);
        lab.settle();
        assert!(matches!((hosts(&lab, "shop_app")[0], on_last), (2, _) | (1, None)), "{on_last:?}");
    }
}

#[test]
fn a_directory_ties_its_readers_only_if_it_is_local() {
    for kind in [DataKind::Local, DataKind::Shared] {
        let mut lab = Lab::new(3);
        for (node, path) in (1..=3).flat_map(|node| ["/srv/assets", "/srv/assets/css"].map(|path| (node, path))) {
            lab.has_path(node, path, Some(kind));
        }
        let reader = service("shop_web", 2, vec![Mount { read_only: true, ..bind("/srv/assets/css", None) }]);
        up(&mut lab, &[&reader, &service("shop_app", 1, vec![bind("/srv/assets", None)])]);
        let app = hosts(&lab, "shop_app")[0];
        assert_eq!(app != 0 && hosts(&lab, "shop_web") == [app, app], kind == DataKind::Local);
    }
}

#[test]
fn sharing_that_no_host_can_give_is_refused_with_its_remedy() {
    let mut lab = Lab::new(2);
    let (db, app) = (service("shop_db", 1, vec![mount("tables")]), service("shop_app", 1, vec![mount("photos")]));
    up(&mut lab, &[&on(1, db.clone()), &on(2, app.clone())]);
    let mut crowded = service("shop_copy", 2, vec![mount("new")]);
    crowded.placement.max_replicas_per_node = 1;
    for (copy, remedy) in [
        (service("shop_copy", 1, vec![mount("tables"), mount("photos")]), "run 'shoal volume move photos --to host-1'"),
        (on(2, service("shop_copy", 1, vec![mount("tables")])), "run 'shoal volume move tables --to host-2'"),
        (crowded, "max_replicas_per_node"),
    ] {
        has(&change(&mut lab, deploy(&[&db, &app, &copy], false)).unwrap_err(), remedy);
    }
}

#[test]
fn no_task_gets_an_empty_namesake_of_a_volume_in_silence() {
    let mut lab = Lab::new(2);
    let (db, app) = (service("shop_db", 1, vec![mount("tables")]), service("shop_app", 1, vec![mount("photos")]));
    up(&mut lab, &[&on(1, db), &on(2, app)]);
    for name in ["shop_db", "shop_new"] {
        let both = service(name, 1, vec![mount("tables"), mount("photos")]);
        let others = [spec("shop_app", 1), spec("shop_db", 1)].map(|mut it| {
            GIVES_UP.add(&mut it.labels, "tables,photos");
            it
        });
        let command = deploy(&Vec::from_iter(others.iter().filter(|it| it.name != both.name).chain([&both])), false);
        has(&change(&mut lab, command).unwrap_err(), "run 'shoal volume move photos --to host-1'");
    }
}

#[test]
fn replicas_that_are_deployed_apart_stay_and_get_no_reader() {
    let mut lab = Lab::new(2);
    let mut web = service("shop_web", 2, vec![mount("uploads")]);
    web.labels.clear();
    up(&mut lab, &[&web]);
    let copy = service("shop_copy", 1, vec![mount("uploads")]);
    has(&change(&mut lab, deploy(&[&web, &copy], false)).unwrap_err(), "each volume uploads has its own files");
    // A rename, and a pause at no replicas, leave each slot its own copy.
    let before = hosts(&lab, "shop_web");
    for replicas in [2, 0, 2] {
        up(&mut lab, &[&service("shop_site", replicas, vec![mount("uploads")])]);
    }
    assert_eq!((hosts(&lab, "shop_site"), before[0] != before[1]), (before, true));
}

fn database(name: &str) -> ServiceSpec {
    let mut spec = service(name, 1, vec![mount("book")]);
    spec.update.order = UpdateOrder::StartFirst;
    let port = |published, target| Publish {
        published,
        target,
        protocol: Protocol::Tcp,
        mode: PublishMode::Ingress,
        host_ip: None,
    };
    spec.publish = vec![port(Some(5432), 5432), port(None, 9187)];
    spec
}

/// The task of the first slot has no host, and says this.
#[track_caller]
fn waits(lab: &Lab, name: &str, why: &str) {
    let task = lab.in_slot(id(lab, name), 1);
    assert_eq!(task.node, None);
    has(&task.status.message, why);
}

#[test]
fn a_renamed_service_takes_over_and_so_does_its_rollback() {
    let mut lab = with_repository(3);
    let mut old = database("shop_db");
    old.snapshots.every = Some(HOUR);
    let first = lab.create("first", 0, |spec| spec.publish = old.publish[1..].to_vec());
    up(&mut lab, &[&old]);
    // The lowest free port is now another one than that of the database.
    lab.propose(Command::RemoveService { service: first }).unwrap();
    let had = |lab: &Lab, name: &str| {
        let service = lab.service(id(lab, name));
        let data = Vec::from_iter(lab.state.claims_of_service(&service.spec.name).map(|it| it.data.clone()));
        (data, service.ingress.clone(), service.spec.snapshots.clone())
    };
    let (before, host) = (had(&lab, "shop_db"), hosts(&lab, "shop_db"));
    for (command, name) in [(deploy(&[&database("shop_pg")], true), "shop_pg"), (rollback(), "shop_db")] {
        has(&change(&mut lab, command).unwrap(), "it takes over volume book");
        assert_eq!((had(&lab, name), lab.state.services.len(), lab.state.claims.len()), (before.clone(), 1, 1));
        lab.lead_on();
        waits(&lab, name, "waits for the end of");
        assert!(lab.state.awaited_takeover(lab.service(id(&lab, name))).is_some());
        lab.settle_in_time();
        assert_eq!((hosts(&lab, name), lab.running(id(&lab, name)).len()), (host.clone(), 1));
    }
}

#[test]
fn a_renamed_service_waits_for_the_task_on_a_silent_host_until_its_data_is_given_up() {
    for returns in [true, false] {
        let mut lab = Lab::new(3);
        up(&mut lab, &[&on(2, database("shop_db"))]);
        let old = lab.in_slot(id(&lab, "shop_db"), 1).id;
        lab.liveness(2, Liveness::Down);
        up(&mut lab, &[&database("shop_pg")]);
        up(&mut lab, &[&database("shop_main")]);
        waits(&lab, "shop_main", "'shoal volume abandon shop_main.1'");
        assert_eq!(lab.state.awaited_takeover(lab.service(id(&lab, "shop_main"))), None);
        if returns {
            lab.liveness(2, Liveness::Ready);
            lab.lead_on();
            waits(&lab, "shop_main", &format!("waits for the end of {old}"));
            lab.report(old, TaskState::Shutdown);
        } else {
            let slot = SlotName { service: "shop_main".parse().unwrap(), slot: Slot::Replica(1) };
            lab.propose(Command::ChangeData { change: DataChange::Abandon { slot, volume: None } }).unwrap();
        }
        lab.settle_in_time();
        assert_eq!(lab.running(id(&lab, "shop_main"))[0].node == Some(NodeId(2)), returns);
    }
}

#[test]
fn no_deploy_adds_a_second_writer_in_silence() {
    let mut lab = Lab::new(1);
    let writer = |name| service(name, 1, vec![mount("book")]);
    up(&mut lab, &[&writer("shop_db")]);
    has(&change(&mut lab, deploy(&[&writer("shop_pg")], false)).unwrap_err(), "deploy with --prune");
    // Neither of two new services is the clear successor, but both wait for the old writer.
    let said = change(&mut lab, deploy(&[&writer("shop_a"), &writer("shop_b")], true)).unwrap();
    assert!(said.contains("shop_b replaces shop_db") && !said.contains("takes over"), "{said}");
    lab.lead_on();
    ["shop_a", "shop_b"].into_iter().for_each(|name| waits(&lab, name, "waits for the end of"));
    lab.settle_in_time();
    let mut other = writer("shop_other");
    other.container.image = "other".to_owned();
    has(&change(&mut lab, deploy(&[&other], false)).unwrap_err(), "shop_other would write to book beside shop_a");
}

#[test]
fn a_volume_passes_from_a_running_service_to_a_new_one_in_two_deploys() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&service("shop_db", 1, vec![mount("book")])]);
    let (mut db, old) = (service("shop_db", 1, vec![mount("next")]), service("shop_old", 1, vec![mount("book")]));
    GIVES_UP.add(&mut db.labels, "book");
    has(&change(&mut lab, deploy(&[&db, &old], false)).unwrap_err(), "deploy the change of shop_db first");
    up(&mut lab, &[&db]);
    assert_eq!(up(&mut lab, &[&db, &old]), "");
}

#[test]
fn services_that_are_renamed_together_stay_with_their_directory() {
    for have_own_commands in [false, true] {
        let mut lab = Lab::new(2);
        (1..=2).for_each(|node| lab.has_path(node, "/srv/shop", Some(DataKind::Local)));
        let writer = |name: &str| {
            let mut spec = service(name, 1, vec![bind("/srv/shop", None)]);
            spec.container.args.extend(have_own_commands.then(|| name.trim_end_matches('2').to_owned()));
            spec
        };
        up(&mut lab, &[&on(2, writer("shop_web")), &on(2, writer("shop_job"))]);
        let said = up(&mut lab, &[&writer("shop_web2"), &writer("shop_job2")]);
        assert_eq!((hosts(&lab, "shop_web2"), hosts(&lab, "shop_job2")), (vec![2], vec![2]));
        assert_eq!(said.contains("it takes over"), have_own_commands, "{said}");
    }
}

#[test]
fn a_renamed_service_without_data_or_ports_serves_until_the_new_one_runs() {
    let mut lab = Lab::new(1);
    up(&mut lab, &[&spec("shop_web", 1)]);
    assert_eq!(change(&mut lab, deploy(&[&spec("shop_site", 1)], true)).unwrap(), "");
    assert_eq!(lab.running(id(&lab, "shop_web")).len(), 1);
}

#[test]
fn a_deploy_says_once_that_a_port_closes_for_one_family() {
    let mut lab = Lab::new(1);
    let mut db = database("shop_db");
    up(&mut lab, &[&db]);
    db.publish[0].host_ip = "0.0.0.0".parse().ok();
    has(&up(&mut lab, &[&db]), "at 0.0.0.0 close for IPv6");
    assert_eq!(up(&mut lab, &[&db]), "");
}

#[test]
fn no_port_closes_if_it_gets_both_families() {
    let mut lab = Lab::new(1);
    let mut db = database("shop_db");
    up(&mut lab, &[&db]);
    db.publish.push(db.publish[0]);
    (db.publish[0].host_ip, db.publish[2].host_ip) = ("0.0.0.0".parse().ok(), "::".parse().ok());
    assert_eq!(up(&mut lab, &[&db]), "");
}

#[test]
fn a_schedule_is_kept_or_its_loss_is_named() {
    let mut lab = with_repository(1);
    let db = |every: Option<u32>, keep_days: Option<u32>| {
        let mut spec = service("shop_db", 1, vec![mount("book")]);
        (spec.snapshots.every, spec.snapshots.keep) = (every.map(|it| HOUR * it), keep_days.map(|it| HOUR * 24 * it));
        spec
    };
    let policy = |lab: &Lab| lab.service(id(lab, "shop_db")).spec.snapshots.clone();
    let long = db(Some(1), Some(365));
    up(&mut lab, &[&db(Some(1), Some(2))]);
    assert_eq!(up(&mut lab, &[&long]), "");
    for command in [rollback(), deploy(&[&db(None, None)], true)] {
        has(&change(&mut lab, command).unwrap(), "shop_db keeps its snapshots (every 1h, kept for 365d)");
        assert_eq!(policy(&lab), long.snapshots);
    }
    for (weaker, said) in [
        (db(Some(1), None), "kept for 14d instead of for 365d"),
        (db(Some(6), Some(365)), "every 6h instead of every 1h"),
        (db(Some(0), None), "no longer gets a snapshot every 1h"),
        (spec("shop_web", 1), "shop_db is removed, so its volumes get no more snapshots"),
    ] {
        up(&mut lab, &[&long]);
        has(&up(&mut lab, &[&weaker]), said);
    }
    let mut careful = long.clone();
    careful.snapshots.before = Some("sync".to_owned());
    up(&mut lab, &[&careful]);
    has(&up(&mut lab, &[&long]), "no longer runs a command");
    lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    lab.settle_in_time();
    let removed = lab.state.clone();
    has(&change(&mut lab, deploy(&[&db(None, None)], true)).unwrap(), "no longer gets a snapshot every 1h");
    lab.state = removed;
    has(&up(&mut lab, &[&db(Some(1), None)]), "kept for 14d instead of for 365d");
}

fn with_image(image: &str, mut spec: ServiceSpec) -> ServiceSpec {
    image.clone_into(&mut spec.container.image);
    spec
}

#[test]
fn a_release_that_went_back_stays_a_failure_after_a_restart() {
    let (mut lab, web) = (Lab::new(1), |image| with_image(image, service("shop_web", 1, vec![])));
    up(&mut lab, &[&web("good")]);
    lab.pass(HOUR);
    up(&mut lab, &[&web("bad")]);
    lab.roll_back(id(&lab, "shop_web"));
    lab.settle_in_time();
    lab.update(id(&lab, "shop_web"), |spec| spec.forced += 1);
    lab.settle_in_time();
    up(&mut lab, &[&web("next")]);
    change(&mut lab, rollback()).unwrap();
    assert_eq!(lab.service(id(&lab, "shop_web")).spec.container.image, "good");
}

#[test]
fn a_service_that_has_done_its_work_holds_up_no_prune_and_no_rollback_repeats_it() {
    let (mut lab, mailer) = (Lab::new(1), service("shop_mailer", 1, vec![]));
    let migrate = |image| {
        let mut spec = with_image(image, service("shop_migrate", 1, vec![]));
        spec.restart.condition = RestartCondition::OnFailure;
        spec
    };
    for image in ["first", "second"] {
        up(&mut lab, &[&migrate(image), &mailer]);
        lab.report(lab.in_slot(id(&lab, "shop_migrate"), 1).id, TaskState::Complete);
        lab.settle_in_time();
    }
    change(&mut lab, rollback()).unwrap();
    lab.settle_in_time();
    assert_eq!((lab.live(id(&lab, "shop_migrate")).len(), violations(&lab.state)), (0, vec![]));

    up(&mut lab, &[&migrate("third"), &mailer]);
    lab.report(lab.in_slot(id(&lab, "shop_migrate"), 1).id, TaskState::Complete);
    up(&mut lab, &[&migrate("third")]);
    assert!(lab.state.find_service("shop_mailer").is_none());
}

#[test]
fn a_one_off_gets_no_empty_volume_in_the_place_of_one_on_another_host() {
    let mut lab = Lab::new(2);
    let (db, web) = (service("shop_db", 1, vec![mount("rows")]), service("shop_web", 1, vec![mount("photos")]));
    up(&mut lab, &[&on(1, db), &on(2, web)]);
    lab.propose(Command::RemoveStack { name: "shop".parse().unwrap() }).unwrap();
    lab.settle_in_time();
    let photos = Mount { target: "/photos".to_owned(), ..mount("photos") };
    let mut backup = service("shop_backup-run-000001", 1, vec![mount("rows"), photos]);
    (backup.job, backup.restart.condition) = (Some(Default::default()), RestartCondition::None);
    backup.labels.remove(STACK);
    shoal_common::setting::ONE_OFF.set(&mut backup.container.labels, "shop_backup".to_owned());
    has(&change(&mut lab, Command::CreateService { spec: Box::new(backup) }).unwrap_err(), "needs one host");
}
