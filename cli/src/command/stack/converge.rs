//! Waits for all services of a deploy at once.

use futures::{StreamExt as _, stream};
use shoal_client::{Client, convergence::Watch, projects::is_stopped, services, state::Outcome};
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

use crate::{
    command::{report_all, service::note_paths},
    failure::{Exit, Failure},
    out,
    progress::follow::{Remedy, Unconverged, WATCHED_MAX, watched},
};

/// The tasks with which each changed service has converged.
pub(super) type Converged = BTreeMap<String, BTreeSet<u64>>;

/// A deploy that the managers have accepted.
#[derive(Debug)]
pub(super) struct Accepted {
    /// Its services, as they were right after it. Each comes after those that it depends on.
    pub(super) services: Vec<(String, pb::Service)>,
    /// The services that it has created or changed.
    pub(super) changed: BTreeSet<String>,
    /// The services that it removes, at once or when the others run.
    pub(super) pruned: BTreeSet<String>,
    dependencies: Vec<pb::Dependency>,
    /// The new services that may fail at first, because one that they need starts with them.
    patient: BTreeSet<String>,
}

/// Says what has changed, and waits until all services of the deploy run, also those that have not changed. Returns the
/// specs of those that it has waited for.
pub(super) async fn converge(
    client: &Client,
    stack: &str,
    reply: pb::StackReply,
    wait: &Wait,
) -> Result<Vec<pb::ServiceSpec>, Failure> {
    Accepted::announce(client, reply).await?.converge(client, stack, wait).await
}

/// The services of a deploy. Each comes after those that it depends on.
pub(super) fn names(reply: &pb::StackReply) -> Vec<String> {
    in_order(services_with(reply, &[Outcome::Created, Outcome::Changed, Outcome::Kept]), &reply.dependencies)
}

fn services_with(reply: &pb::StackReply, outcomes: &[Outcome]) -> BTreeSet<String> {
    let has_it =
        |it: &&pb::StackChange| it.kind == "service" && Outcome::of(it).is_some_and(|did| outcomes.contains(&did));
    reply.changes.iter().filter(has_it).map(|change| change.name.clone()).collect()
}

impl Accepted {
    pub(super) async fn announce(client: &Client, reply: pb::StackReply) -> Result<Self, Failure> {
        out::warnings(&reply.warnings);
        said(&reply.changes)?;
        let changed = services_with(&reply, &[Outcome::Created, Outcome::Changed]);
        let pruned = services_with(&reply, &[Outcome::Removed, Outcome::Leaving]);
        let (names, dependencies) = (names(&reply), reply.dependencies);
        let found = services::named(client, &names).await?;
        for (name, service) in names.iter().zip(&found) {
            if service.has_completed_before && changed.contains(name) {
                out::note(format!(
                    "{name} had completed, so it does not run again; 'shoal service update --force {name}' repeats it"
                ));
            }
            if service.wanted == 0 && service.spec.as_ref().is_some_and(is_stopped) {
                out::note(format!("{name} stays stopped; 'shoal compose start' starts it with this version"));
            }
        }
        Ok(Self {
            services: names.into_iter().zip(found).collect(),
            changed,
            pruned,
            dependencies,
            patient: BTreeSet::new(),
        })
    }

    pub(super) fn names(&self) -> Vec<String> {
        self.services.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Waits until all services run, and returns the specs of those that it has waited for.
    pub(super) async fn converge(
        &self,
        client: &Client,
        stack: &str,
        wait: &Wait,
    ) -> Result<Vec<pb::ServiceSpec>, Failure> {
        let (_, failures) = self.wait(client, [wait; 2], Remedy::OfStack(stack), &|_, _| false).await;
        report_all(failures.into_iter().map(|(_, it)| it.failure).collect())?;
        let specs = self.services.iter().filter_map(|(_, service)| service.spec.as_ref()).filter(|_| !wait.detach);
        Ok(Vec::from_iter(specs.cloned()))
    }

    /// Compose lets a service fail and restart until what it needs is ready. `present` are the services before the deploy.
    pub(super) fn allow_for_dependencies(&mut self, present: &[pb::Service]) {
        let find = |name: &str| self.services.iter().find(|(it, _)| it == name).map(|(_, service)| service);
        let before = |now: &pb::Service| present.iter().find(|was| was.id == now.id);
        let is_job = |it: &pb::Service| it.spec.as_ref().is_some_and(|spec| spec.job.is_some());
        let starts =
            |now: &pb::Service| before(now).is_none_or(|was| was.spec_version != now.spec_version || was.running == 0);
        let is_early = |it: &&pb::Dependency| {
            let both = find(&it.service).zip(find(&it.on));
            both.is_some_and(|(own, other)| before(own).is_none() && starts(other) && !is_job(other))
        };
        self.patient = self.dependencies.iter().filter(is_early).map(|it| it.service.clone()).collect();
    }

    /// Also returns the services that have not converged. The second [`Wait`] is for those that have not changed. The wait
    /// ends early after a failure that `is_decisive`.
    pub(super) async fn wait(
        &self,
        client: &Client,
        waits: [&Wait; 2],
        remedy: Remedy<'_>,
        is_decisive: &(dyn Fn(&str, &Unconverged) -> bool + Sync),
    ) -> (Converged, Vec<(String, Unconverged)>) {
        let mut converged = Converged::new();
        let (results, mut failures) = (watch::Sender::new(BTreeMap::new()), Vec::new());
        let followed = self.services.iter().filter(|_| !waits[0].detach);
        let followed = Vec::from_iter(followed.map(|it| self.follow(client, it, waits, remedy, results.subscribe())));
        let mut followed = stream::iter(followed).buffer_unordered(WATCHED_MAX);
        while let Some((name, ended)) = followed.next().await {
            results.send_modify(|results| _ = results.insert(name, ended.is_ok()));
            let unconverged = match ended {
                Ok(running) => {
                    converged.extend(self.changed.get(name).cloned().zip(Some(running)));
                    continue;
                }
                Err(unconverged) => unconverged,
            };
            let is_last = is_decisive(name, &unconverged);
            failures.push((name.to_owned(), unconverged));
            if is_last {
                break;
            }
        }
        drop(followed);
        note_paths(client, Vec::from_iter(self.changed.clone())).await;
        (converged, failures)
    }

    /// `results` says for each service whose wait has ended whether it has converged.
    async fn follow<'s>(
        &'s self,
        client: &Client,
        (name, service): &'s (String, pb::Service),
        [wait, of_kept]: [&Wait; 2],
        remedy: Remedy<'_>,
        mut results: watch::Receiver<BTreeMap<&'s str, bool>>,
    ) -> (&'s str, Result<BTreeSet<u64>, Unconverged>) {
        let is_changed = self.changed.contains(name);
        if service.next_run_ms > 0 {
            if is_changed && service.running > 0 {
                out::note(format!("the present run of {name} goes on with its old version"));
            }
            return (name, Ok(BTreeSet::new()));
        }
        let (wait, began) = (if is_changed { wait } else { of_kept }, now());
        let watch = Watch::new(service.version, wait.timeout, began);
        let watch = if is_changed { watch } else { watch.kept() };
        let follow = |watch| Box::pin(watched(client, (name, service.id), watch, wait, remedy));
        let at_first = if self.patient.contains(name) { watch.clone().patient() } else { watch.clone() };
        // Only earlier services count, so that a cycle in an edited plan blocks nothing.
        let earlier = self.services.iter().map(|(other, _)| other.as_str()).take_while(|other| other != name);
        let named = BTreeSet::from_iter(self.dependencies.iter().filter(|it| it.service == *name).map(|it| &*it.on));
        let needed = Vec::from_iter(earlier.filter(|on| named.contains(on)));
        let first_failed = async {
            let failed =
                |results: &BTreeMap<&str, bool>| needed.iter().copied().find(|on| results.get(on) == Some(&false));
            let known = results.wait_for(|all| failed(all).is_some() || needed.iter().all(|on| all.contains_key(on)));
            known.await.ok().and_then(|results| failed(&results))
        };
        let (mut first_failed, mut first) = (std::pin::pin!(first_failed), follow(at_first));
        // A service may fail until those that it needs run, so an earlier failure is judged again.
        let (failed, ended) = tokio::select! {
            biased;
            failed = &mut first_failed => (failed, None),
            ended = &mut first => match ended {
                Err(Unconverged { is_of_service: true, .. }) => (first_failed.await, Some(follow(watch))),
                ended => return (name, ended),
            },
        };
        match failed {
            Some(on) => {
                // An error is ignored: it only leaves the message that is true in both cases.
                let present = services::named(client, std::slice::from_ref(name)).await.unwrap_or_default();
                let failure = Failure::new(Exit::NotConverged, behind_failed(name, on, present.first()));
                (name, Err(Unconverged { failure, is_of_service: false }))
            }
            None => (name, ended.unwrap_or(first).await),
        }
    }
}

/// Describes a service whose dependency `on` has failed. It may have started before that.
fn behind_failed(name: &str, on: &str, present: Option<&pb::Service>) -> String {
    match present.is_some_and(|it| it.waits_for.split(' ').any(|word| word == on)) {
        true => format!("service {name} waits for {on}"),
        false => format!("service {name} was not checked, because it depends on {on}, which has not converged"),
    }
}

/// Sorts services so that each comes after those that it depends on.
pub(super) fn in_order(mut names: BTreeSet<String>, dependencies: &[pb::Dependency]) -> Vec<String> {
    let mut ordered = Vec::new();
    while !names.is_empty() {
        let waits = |name: &&String| dependencies.iter().any(|d| d.service == **name && names.contains(&d.on));
        let (later, next): (BTreeSet<String>, BTreeSet<String>) = names.iter().cloned().partition(|name| waits(&name));
        // The loader refuses dependency cycles in a stack file, but an edited plan may still contain one.
        if next.is_empty() {
            ordered.extend(later);
            break;
        }
        ordered.extend(next);
        names = later;
    }
    ordered
}

pub(super) fn said(changes: &[pb::StackChange]) -> Result<(), Failure> {
    for change in changes.iter().filter(|change| Outcome::of(change) != Some(Outcome::Kept)) {
        let more = match Outcome::of(change) {
            Some(Outcome::Left) => ", though it is not in the file: remove it with --prune",
            Some(Outcome::Leaving) => ": it is removed once the others run",
            _ => "",
        };
        out::line(format!("{} {} {}{more}", change.kind, change.name, change.did))?;
        change.details.iter().try_for_each(|detail| out::row(format!("    {detail}")))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_said_to_wait_only_while_the_managers_hold_it_back() {
        let said = |waits_for: &str| {
            behind_failed("app", "db", Some(&pb::Service { waits_for: waits_for.to_owned(), ..Default::default() }))
        };
        assert_eq!(said("waits for db to be healthy"), "service app waits for db");
        for other in ["", "waits for db2 to start"] {
            assert!(said(other).starts_with("service app was not checked, because it depends on db"), "{other}");
        }
    }
}
