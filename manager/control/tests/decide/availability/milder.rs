//! **Law I.** A milder failure is never worse than a total one. A history that has settled goes on in two ways, and each client that
//! is answered after the total failure is answered after the milder one too.
//!
//! | Milder | Total |
//! |---|---|
//! | the faults of the history stay | the managers stop too |
//! | a task crashes while the leader cannot write | it crashes while the managers are off |
//! | a host shuts down in good order, and boots while no manager answers | its power is cut instead |
//!
//! Only a version that lasts counts for the total failure: a restart policy delays or ends the others, and so does a complete
//! update. There are two exceptions:
//!
//! - After a power cut a slot may run twice: on the host, and where the managers have replaced it. After an orderly shutdown it runs
//!   once. So the host does not have the replicas that it has handed over ([`World::has_lost_a_slot`]), and those that it has kept are
//!   no use to a client without a path to it. It could keep them only by running what may run elsewhere already.
//! - A host that has a manager takes no reports of other hosts, so it does not learn what has become of the tasks of a host which only
//!   the managers do not hear. Such a host has an old assignment: its word would give clients to tasks that the managers have replaced.
//!   A probe cannot tell either whether a task has become healthy.

use std::{collections::BTreeSet, time::Duration};

use shoal_common::TaskId;
use shoal_state::Task;

use super::{World, alone::BOUND_SECONDS, host::Host, ways::Way};

/// Longer than any history goes on.
const LASTING_SECONDS: u64 = 10_000;
/// A service has settled if none of its tasks has changed for this long.
const SETTLED_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    /// A client of `web` on the host with this number.
    Web(u64, Way),
    /// A client of another service, which needs only one of its processes.
    Of(String),
}

impl World {
    pub(super) fn compare_with_total_failures(&mut self) -> Result<(), String> {
        let since = self.clock;
        while !self.has_settled("web") && self.clock < since + BOUND_SECONDS {
            self.pass(5)?;
        }
        let (index, seconds) = (self.random.below(self.hosts.len()), [1, 3, 30][self.random.below(3)]);
        let (mut milder, mut total) = (self.fork(), self.fork());
        let what = match self.random.below(3) {
            0 => {
                total.has_fewer_reports = true;
                "the managers run on"
            }
            1 => {
                milder.stall_log(LASTING_SECONDS);
                [&mut milder, &mut total].into_iter().for_each(|world| world.hosts[index].crash());
                "the leader cannot write"
            }
            _ if !self.hosts[index].has_power || self.hosts[index].is_hung => return Ok(()),
            _ => {
                milder.hosts[index].shut_down(self.clock, seconds);
                total.hosts[index].power_off();
                while milder.hosts[index].has_power {
                    milder.pass(1)?;
                    total.pass(1)?;
                }
                milder.elected_at = self.clock + LASTING_SECONDS;
                (milder.hosts[index].has_power, total.hosts[index].has_power) = (true, true);
                "a host has shut down in good order"
            }
        };
        let has_shut_down = milder.hosts[index].boots > self.hosts[index].boots && self.hosts[index].off_at.is_none();
        total.elected_at = self.clock + LASTING_SECONDS;
        total.pass(BOUND_SECONDS)?;
        let mut waiting = total.answered(|task| total.lasts(task));
        waiting.retain(|client| match client {
            Client::Web(..) => self.has_settled("web"),
            Client::Of(service) => !self.is_updated(service),
        });
        if has_shut_down {
            let by_old_tasks = total.answered(|task| total.lasts(task) && self.lab.state.tasks.contains_key(&task));
            waiting.retain(|client| match client {
                Client::Web(number, _) if !self.has_path(&self.hosts[*number as usize - 1], &self.hosts[index]) => {
                    by_old_tasks.contains(client)
                }
                Client::Web(..) | Client::Of(_) => true,
            });
        }
        for _ in 0..=BOUND_SECONDS / 5 {
            waiting = &waiting - &milder.answered(|_| true);
            // The client of a name is a task itself. One that was given up on a hung host has left the overlay.
            let has_client = |host: &Host| {
                let is_attached = host.assignment().is_some_and(|it| it.endpoints.contains_key(&self.overlay.network));
                milder.has_client_on_overlay(host) && (is_attached || !host.is_hung)
            };
            waiting.retain(|client| match client {
                Client::Web(number, Way::Name) => has_client(&milder.hosts[*number as usize - 1]),
                Client::Web(..) | Client::Of(_) => true,
            });
            if waiting.is_empty() {
                return Ok(());
            }
            milder.pass(5)?;
        }
        waiting.retain(|client| !(has_shut_down && milder.has_lost_a_slot(&self.hosts[index], client)));
        if waiting.is_empty() {
            return Ok(());
        }
        let ways = |world: &Self| Vec::from_iter(world.hosts.iter().map(|host| world.ways(host)));
        self.note(|| format!("the ways are {:?}, and without managers {:?}", ways(&milder), ways(&total)));
        self.note(|| format!("{what}, with host {}:\n{}", index + 1, milder.steps.unwrap_or_default().join("\n")));
        Err(format!("law I: {what}, and {waiting:?} get no answer"))
    }

    /// The ways to a service that never settles depend on the second in which the managers stop.
    fn has_settled(&self, service: &str) -> bool {
        let mut tasks = self.lab.state.tasks.values().filter(|task| task.service_name.as_str() == service);
        tasks.all(|task| self.lab.now.since(task.status.since) >= SETTLED_AFTER) && !self.is_updated(service)
    }

    /// During an update, a slot whose task ends gets the new version, which may not work.
    fn is_updated(&self, service: &str) -> bool {
        let update = self.lab.state.services.named(service).and_then(|it| it.update.as_ref());
        update.is_some_and(|update| update.state.is_under_way())
    }

    /// Whether the client depends on a slot that the managers have taken from the host during its shutdown, and that has no
    /// successor which the client's host knows of and reaches. `before` is the host at the beginning. A host that the
    /// managers do not reach also misses that a successor on the same host does not work.
    fn has_lost_a_slot(&self, before: &Host, client: &Client) -> bool {
        let (service, asking) = match client {
            Client::Web(number, _) => ("web", self.hosts.iter().find(|host| host.number == *number)),
            Client::Of(service) => (service.as_str(), None),
        };
        let after = self.hosts.iter().find(|host| host.number == before.number).unwrap();
        let is_heard = asking.is_none_or(Host::is_connected);
        let is_kept = |old: &Task| {
            let mut kept = after.assigned.values().filter(|new| new.slot == old.slot && new.service == old.service);
            kept.any(|new| is_heard || self.works(new.id))
        };
        let mut left = before.assigned.values().filter(|old| old.service_name.as_str() == service && !is_kept(old));
        left.any(|old| {
            let is_successor =
                |new: &&Task| new.slot == old.slot && new.id > old.id && !before.seen.tasks.contains_key(&new.id);
            !asking.is_some_and(|host| {
                let mut successors = host.seen.tasks_of_service(old.service).filter(is_successor);
                successors
                    .any(|new| self.answers(host, new.id) && (host.number != before.number || new.started.is_some()))
            })
        })
    }

    fn lasts(&self, task: TaskId) -> bool {
        let process = self.host_of(task).map(|host| &host.processes[&task]);
        let is_replaced = |task: &Task| {
            let service = self.lab.state.services.get(&task.service).filter(|it| it.spec_version != task.spec_version);
            service
                .and_then(|it| it.update.as_ref())
                .is_some_and(|it| !it.state.is_under_way() && !it.state.is_paused())
        };
        process.is_some_and(|it| {
            !it.is_doomed && it.task.spec.container.image.starts_with("good") && !is_replaced(&it.task)
        })
    }

    /// The clients of which every request reaches a task that answers and `counts`.
    fn answered(&self, counts: impl Fn(TaskId) -> bool) -> BTreeSet<Client> {
        let mut clients = BTreeSet::new();
        for host in self.hosts.iter().filter(|host| host.has_power) {
            let others = host.processes.iter().filter(|(id, _)| self.works(**id) && counts(**id));
            let names = others.map(|(_, process)| process.task.service_name.to_string());
            clients.extend(names.filter(|name| !matches!(name.as_str(), "web" | "job" | "cron")).map(Client::Of));
            let ways = self.ways(host).into_iter().filter(|(_, tasks)| !tasks.is_empty());
            let answered = ways.filter(|(_, tasks)| tasks.iter().all(|id| self.answers(host, *id) && counts(*id)));
            clients.extend(answered.map(|(way, _)| Client::Web(host.number, way)));
        }
        clients
    }
}
