//! **Law I.** A milder failure is never worse than a total one. A history that has settled goes on in two ways, and each client that
//! is answered after the total failure is answered after the milder one too.
//!
//! | Milder | Total |
//! |---|---|
//! | the faults of the history stay | the managers stop too |
//! | a task crashes while the leader cannot write | it crashes while the managers are off |
//! | a host shuts down in good order, and boots while no manager answers | its power is cut instead |
//!
//! Only a version that lasts counts for the total failure, because a restart policy delays or ends the others.

use std::collections::BTreeSet;

use shoal_common::TaskId;

use super::{World, alone::BOUND_SECONDS, host::Host, ways::Way};

/// Longer than any history goes on.
const LASTING_SECONDS: u64 = 10_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Client {
    /// A client of `web` on the host with this number.
    Web(u64, Way),
    /// A client of another service, which needs only one of its processes.
    Of(String),
}

impl World {
    pub(super) fn compare_with_total_failures(&mut self) -> Result<(), String> {
        let (index, seconds) = (self.random.below(self.hosts.len()), [1, 3, 30][self.random.below(3)]);
        let (mut milder, mut total) = (self.fork(), self.fork());
        let mut moved = BTreeSet::new();
        let what = match self.random.below(3) {
            0 => "the managers run on",
            1 => {
                milder.stall_log(LASTING_SECONDS);
                [&mut milder, &mut total].into_iter().for_each(|world| world.hosts[index].crash());
                "the leader cannot write"
            }
            _ if !self.hosts[index].has_power => return Ok(()),
            _ => {
                milder.hosts[index].shut_down(self.clock, seconds);
                total.hosts[index].power_off();
                while milder.hosts[index].has_power {
                    milder.pass(1)?;
                    total.pass(1)?;
                }
                milder.elected_at = self.clock + LASTING_SECONDS;
                (milder.hosts[index].has_power, total.hosts[index].has_power) = (true, true);
                moved = milder.moved_from(&self.hosts[index]);
                "a host has shut down in good order"
            }
        };
        total.elected_at = self.clock + LASTING_SECONDS;
        total.pass(BOUND_SECONDS)?;
        let mut waiting = total.answered(|task| total.lasts(task));
        waiting.retain(|client| !moved.contains(client));
        for _ in 0..=BOUND_SECONDS / 5 {
            waiting = &waiting - &milder.answered(|_| true);
            if waiting.is_empty() {
                return Ok(());
            }
            milder.pass(5)?;
        }
        self.note(|| format!("{what}, with host {}:\n{}", index + 1, milder.steps.unwrap_or_default().join("\n")));
        Err(format!("law I: {what}, and {waiting:?} get no answer"))
    }

    /// The exception.
    fn moved_from(&self, _before: &Host) -> BTreeSet<Client> {
        BTreeSet::new()
    }

    fn lasts(&self, task: TaskId) -> bool {
        let process = self.host_of(task).map(|host| &host.processes[&task]);
        process.is_some_and(|it| !it.is_doomed && it.task.spec.container.image.starts_with("good"))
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
