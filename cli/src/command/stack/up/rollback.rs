//! After a failed `up`, takes the services that it has changed back to what they were.
//!
//! Each service goes back by itself, so the stack's record still has the failed deploy as its present one. A following
//! `stack rollback` therefore ends on the last good release too.

use futures::future::join_all;
use shoal_client::{
    Client, projects, services,
    state::{ClaimExt as _, TaskExt as _},
    volumes,
    wait::tasks,
};
use shoal_common::{
    route::Route,
    service::{Mount, MountSource, ServiceSpec, UpdateState},
    task::TaskState,
};
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::{collections::BTreeSet, time::Duration};

use super::verify::{Answered, routes};
use crate::{
    command::stack::{converge::Accepted, copies},
    failure::{Exit, Failure},
    out,
    progress::follow::follow,
};

/// One service of the failed deploy.
#[derive(Debug, Clone, Copy)]
struct Facts<'a> {
    before: &'a pb::Service,
    /// Right after the deploy.
    deployed: &'a pb::Service,
    now: &'a pb::Service,
    tasks: &'a [pb::Task],
    has_data: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// Only its scale or its labels have changed, and these belong to no version.
    Nothing,
    /// The managers take it back already.
    Follow,
    /// To this version.
    Back(u64),
    Stay(&'static str),
}

/// What the project's file says about its services, by their names.
#[derive(Debug)]
pub(super) struct Choices {
    /// A failed update of these pauses or continues.
    pub(super) staying: BTreeSet<String>,
    pub(super) built: BTreeSet<String>,
    /// These get new volumes without a name.
    pub(super) renewed: Vec<String>,
}

/// Says what it has done and left. `present` are the services before the deploy.
pub(super) async fn go_back(
    client: &Client,
    stack: &str,
    accepted: &Accepted,
    present: &[pb::Service],
    Choices { staying, built, renewed }: &Choices,
    answered: &Answered,
    timeout: Option<Duration>,
) {
    let changed = Vec::from_iter(accepted.services.iter().filter(|(name, _)| accepted.changed.contains(name)));
    let before = |deployed: &pb::Service| present.iter().find(|was| was.id == deployed.id);
    let left = services::list(client, &[]).await.unwrap_or_else(|_| present.to_vec());
    let (kept, removed): (Vec<_>, Vec<_>) = present.iter().partition(|was| left.iter().any(|it| it.id == was.id));
    let earlier = kept.into_iter().filter_map(|it| it.spec.as_ref());
    let earlier =
        Vec::from_iter(earlier.filter(|it| !(staying.contains(&it.name) && accepted.changed.contains(&it.name))));
    for (name, new) in changed.iter().filter(|(_, deployed)| before(deployed).is_none()) {
        let new = left.iter().find(|now| now.id == new.id).unwrap_or(new);
        if let Err(failure) = make_way(client, name, new, &earlier, &accepted.pruned, answered).await {
            out::note(format!("warning: {name} keeps its routes and ports: {}", failure.message));
        }
    }
    // After a first deploy there is nothing to go back to.
    if accepted.pruned.is_empty() && accepted.services.iter().all(|(_, deployed)| before(deployed).is_none()) {
        return;
    }
    let removed = removed.into_iter().filter_map(|it| it.spec.as_ref()).map(|spec| &spec.name);
    for name in removed.filter(|name| accepted.pruned.contains(*name)) {
        out::note(format!("warning: this deploy has removed {name}; 'shoal stack rollback {stack}' brings it back"));
    }
    let wait = &Wait { detach: false, quiet: true, timeout };
    let of_sites = &copies_of_sites(client, accepted, staying).await;
    let each = changed.into_iter().map(|(name, deployed)| async move {
        let outcome = match before(deployed) {
            None => Ok(Step::Stay("it has no other")),
            Some(_) if staying.contains(name) => Ok(Step::Stay("its failure_action says so")),
            Some(before) => {
                let is_site = is_site(before, deployed, built.contains(name), of_sites);
                take_back(client, name, [before, deployed], is_site, wait).await
            }
        };
        match outcome {
            Ok(Step::Nothing) => {}
            Ok(Step::Follow | Step::Back(_)) if renewed.contains(name) => out::note(format!(
                "warning: {name} was rolled back to its previous version, but keeps the new volumes of -V; the old ones are in 'shoal volume ls'"
            )),
            Ok(Step::Follow | Step::Back(_)) => out::note(format!("{name} was rolled back to its previous version")),
            Ok(Step::Stay(why)) => out::note(format!("{name} keeps its new version, because {why}")),
            Err(failure) => out::note(format!("warning: {name} was not rolled back: {}", failure.message)),
        }
    });
    join_all(Vec::from_iter(each)).await;
    let had = accepted.services.iter().filter_map(|(_, deployed)| before(deployed)?.spec.as_ref());
    match copies::confirm(client, stack, &Vec::from_iter(had)).await {
        Ok(others) if others.is_empty() => {}
        Ok(_) => out::note(format!(
            "warning: writable directories keep the new files, because a service that mounts them keeps its new version; 'shoal \
             stack rollback {stack}' takes all back"
        )),
        Err(failure) => out::note(format!("warning: {}", failure.message)),
    }
    if accepted.services.iter().filter_map(|(_, deployed)| before(deployed)).any(is_unfinished) {
        out::note(
            "warning: the deploy before this one had not succeeded either, so some services may still run it; 'shoal stack rollback' brings back the last good release",
        );
    }
}

async fn take_back(
    client: &Client,
    name: &str,
    [before, deployed]: [&pb::Service; 2],
    is_site: bool,
    wait: &Wait,
) -> Result<Step, Failure> {
    let now = &services::one(client, name).await?;
    let tasks = tasks(client, name, "").await?;
    let has_data = now.may_convert_data() && !(is_site && has_no_database(client, now).await);
    let step = decide(Facts { before, deployed, now, tasks: &tasks, has_data });
    let version = match step {
        Step::Nothing | Step::Stay(_) => return Ok(step),
        Step::Follow => now.version,
        Step::Back(to) => {
            let back = |spec: &mut pb::ServiceSpec, found: &pb::Service| {
                if found.version != deployed.version {
                    return Err(Failure::new(Exit::General, "somebody has changed it since"));
                }
                let earlier = ServiceSpec::try_from(before.spec.clone().unwrap_or_default())?;
                projects::alter(spec, |spec| spec.scale_like(&earlier))?;
                Ok(services::roll_back(spec, &found.earlier, Some(to))?)
            };
            let intent = pb::UpdateServiceRequest { rollback: true, is_automatic: true, ..Default::default() };
            services::change_as(client, name, &intent, back).await?.1.version
        }
    };
    if now.next_run_ms == 0 {
        follow(client, name, now.id, version, wait).await?;
    }
    Ok(step)
}

/// The copies of the routed services that nothing keeps from going back.
async fn copies_of_sites(client: &Client, accepted: &Accepted, staying: &BTreeSet<String>) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for (_, service) in accepted.services.iter().filter(|(name, _)| !staying.contains(name)) {
        let own =
            Vec::from_iter(service.spec.iter().filter(|it| !it.routes.is_empty()).flat_map(copies::of).map(|it| it.0));
        if !own.is_empty() && has_no_database(client, service).await {
            all.extend(own);
        }
    }
    all
}

/// Whether the service is the project's own site, or a worker that shares one of the copies `of_sites`. Uploads and logs are no reason
/// to leave a site down.
fn is_site(before: &pb::Service, deployed: &pb::Service, is_built: bool, of_sites: &BTreeSet<String>) -> bool {
    let Some((before, spec)) = before.spec.as_ref().zip(deployed.spec.as_ref()) else { return false };
    let [old_image, image] = [before, spec].map(|it| it.container.as_ref().map(|it| &it.image));
    (is_built || old_image == image)
        && (!spec.routes.is_empty() || copies::of(spec).any(|(path, _)| of_sites.contains(&path)))
}

/// Whether the hosts report on all that the service writes to, and find no database there.
async fn has_no_database(client: &Client, service: &pb::Service) -> bool {
    let Ok(spec) = ServiceSpec::<String>::try_from(service.spec.clone().unwrap_or_default()) else { return false };
    let Ok(claims) = volumes::claims(client, "").await else { return false };
    let own = Vec::from_iter(claims.iter().filter(|it| it.used && it.service() == spec.name.as_str()));
    // No host reports on a directory, or on a network file system.
    let is_reported = |mount: &Mount| match &mount.source {
        _ if mount.read_only => true,
        MountSource::Volume(name) => own.iter().any(|claim| claim.volume == name.as_str()),
        MountSource::Template(_) => mount.kept_source().is_some(),
        MountSource::Bind(_) | MountSource::Tmpfs | MountSource::Anonymous(_) | MountSource::Sent(_) => {
            mount.directory().is_none()
        }
    };
    spec.mounts().all(is_reported) && volumes::have_no_database(client, &own).await
}

fn decide(Facts { before, deployed, now, tasks, has_data }: Facts<'_>) -> Step {
    let was_unfinished = is_unfinished(before);
    let has_other_tasks = was_unfinished || deployed.spec_version != before.spec_version;
    let is_new = |task: &&pb::Task| has_other_tasks && task.spec_version == deployed.spec_version;
    let has_run = |task: &pb::Task| task.node != 0 && task.state() != Some(TaskState::Rejected);
    let has_started = tasks.iter().filter(is_new).any(has_run);
    let is_job = now.next_run_ms == 0 && now.spec.as_ref().is_some_and(|spec| spec.job.is_some());
    match deployed.earlier.first() {
        _ if now.version != deployed.version && update(now).is_some_and(UpdateState::is_rollback) => Step::Follow,
        _ if now.version != deployed.version => Step::Stay("somebody has changed it since"),
        Some(earlier) if earlier.version > before.version => Step::Stay("somebody else has changed it too"),
        earlier if earlier.is_none_or(|it| it.version != before.version) && !was_unfinished => Step::Nothing,
        _ if has_data && has_started => Step::Stay("that has started on its data, and may have converted it"),
        _ if has_data && update(now).is_some_and(UpdateState::is_under_way) && now.waits_for.is_empty() => {
            Step::Stay("that is about to start on its data")
        }
        _ if is_job && tasks.iter().any(pb::Task::is_up) => Step::Stay("it still runs"),
        _ if is_job && now.completed >= now.wanted => Step::Stay("it has completed"),
        _ if is_job && before.completed < before.wanted && !before.has_completed_before => {
            Step::Stay("its previous version would run again")
        }
        _ if !was_unfinished => Step::Back(before.version),
        _ => match deployed.update.as_ref().map_or(0, |update| update.good_version) {
            0 => Step::Stay("no earlier one has worked"),
            good => Step::Back(good),
        },
    }
}

fn update(service: &pb::Service) -> Option<UpdateState> {
    service.update.as_ref()?.state.parse().ok()
}

/// Whether the service's version has yet to prove itself, or has failed to.
fn is_unfinished(service: &pb::Service) -> bool {
    matches!(update(service), Some(UpdateState::Updating | UpdateState::Paused))
}

/// Whether a new service has to give up a route: another service needs its address to go back, or has answered there
/// before the deploy.
fn is_in_the_way(route: &Route, earlier: &[Route], has_answered: bool) -> bool {
    earlier
        .iter()
        .filter(|it| it.weight.is_none())
        .any(|it| (route.weight.is_none() && it.has_address_of(route)) || (has_answered && it.covers(route)))
}

/// Takes from a new service the routes and ports that others have had.
///
/// A pending route gets no visitors, so it stays unless another service needs its address to go back. Without it, the
/// service's tasks would count as running, and the `pruned` services would be removed.
async fn make_way(
    client: &Client,
    name: &str,
    new: &pb::Service,
    earlier: &[&pb::ServiceSpec],
    pruned: &BTreeSet<String>,
    answered: &Answered,
) -> Result<(), Failure> {
    let all = Vec::from_iter(earlier.iter().flat_map(|spec| routes(spec)));
    let staying = earlier.iter().filter(|spec| !pruned.contains(&spec.name));
    let staying = Vec::from_iter(staying.flat_map(|spec| routes(spec)));
    let has_to_go = |route: Route| match new.pending_routes.contains(&route.address()) {
        true => is_in_the_way(&route, &staying, false),
        false => is_in_the_way(&route, &all, answered.has(&route)),
    };
    let port = |it: &pb::Publish| (it.published, it.protocol.clone());
    let ports =
        BTreeSet::from_iter(earlier.iter().flat_map(|spec| &spec.publish).filter(|it| it.published != 0).map(port));
    let give_up = |spec: &mut pb::ServiceSpec, _: &pb::Service| {
        spec.routes.retain(|route| !route.parse().is_ok_and(has_to_go));
        spec.publish.retain(|it| !ports.contains(&port(it)));
        Ok::<_, Failure>(())
    };
    let mut spec = new.spec.clone().unwrap_or_default();
    give_up(&mut spec, new)?;
    if Some(spec) != new.spec {
        services::change(client, name, false, give_up).await?;
        out::note(format!("{name} has given back the routes and ports that it took from other services"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(version: u64, earlier: u64, update: &str) -> pb::Service {
        pb::Service {
            version,
            spec_version: version,
            wanted: 1,
            earlier: vec![pb::EarlierSpec { version: earlier, ..Default::default() }],
            update: Some(pb::UpdateStatus { state: update.to_owned(), good_version: 3, ..Default::default() }),
            ..Default::default()
        }
    }

    fn failed() -> [pb::Task; 1] {
        let status = pb::TaskStatus { state: pb::TaskState::Failed.into(), ..Default::default() };
        [pb::Task { spec_version: 7, node: 1, status: Some(status), ..Default::default() }]
    }

    #[test]
    fn a_service_goes_back_unless_its_data_or_a_later_change_forbids_it() {
        let (before, deployed) = (&service(5, 3, "completed"), &service(7, 5, "updating"));
        let facts = Facts { before, deployed, now: &service(7, 5, "paused"), tasks: &failed(), has_data: false };
        assert_eq!(decide(facts), Step::Back(5));
        for unfinished in ["paused", "updating"] {
            assert_eq!(decide(Facts { before: &service(5, 3, unfinished), ..facts }), Step::Back(3));
        }
        assert_eq!(decide(Facts { now: &service(8, 7, "rollback_started"), ..facts }), Step::Follow);
        let waiting = &pb::Service { waits_for: "migrate".to_owned(), ..deployed.clone() };
        assert_eq!(decide(Facts { now: waiting, tasks: &[], has_data: true, ..facts }), Step::Back(5));
        for stays in [
            Facts { has_data: true, ..facts },
            Facts { has_data: true, before: &pb::Service { spec_version: 7, ..service(5, 3, "paused") }, ..facts },
            Facts { has_data: true, now: deployed, tasks: &[], ..facts },
            Facts { now: &service(9, 7, "updating"), ..facts },
            Facts { deployed: &service(7, 6, "updating"), ..facts },
        ] {
            assert!(matches!(decide(stays), Step::Stay(_)), "{stays:?}");
        }
    }

    #[test]
    fn a_new_service_gives_back_only_what_another_one_serves() {
        let earlier = ["a.test/shop:80".parse().unwrap()];
        for (route, if_answered, otherwise) in [
            ("a.test/shop:81", true, true),
            ("a.test/shop/api:80", true, false),
            ("host=a.test,path=/shop,port=80,weight=10", true, false),
            ("a.test/shopping:80", false, false),
            ("b.test/shop:80", false, false),
        ] {
            let found =
                [true, false].map(|has_answered| is_in_the_way(&route.parse().unwrap(), &earlier, has_answered));
            assert_eq!(found, [if_answered, otherwise], "{route}");
        }
    }

    #[test]
    fn no_migration_is_cut_off_or_run_again() {
        let job = |version, completed| pb::Service {
            completed,
            spec: Some(pb::ServiceSpec { job: Some(Default::default()), ..Default::default() }),
            ..service(version, 5, "")
        };
        let facts =
            Facts { before: &job(5, 1), deployed: &job(7, 0), now: &job(7, 0), tasks: &failed(), has_data: false };
        assert_eq!(decide(facts), Step::Back(5));
        let status = Some(pb::TaskStatus { state: pb::TaskState::Running.into(), ..Default::default() });
        let running = [pb::Task { status, ..failed()[0].clone() }];
        for stays in [
            Facts { before: &job(5, 0), ..facts },
            Facts { now: &job(7, 1), ..facts },
            Facts { tasks: &running, ..facts },
        ] {
            assert!(matches!(decide(stays), Step::Stay(_)), "{stays:?}");
        }
    }
}
