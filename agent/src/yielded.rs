//! The ports that this host leaves to other programs.
//!
//! A program that had a port first keeps it, also while it restarts, and after a boot at which it starts later than Shoal. So the
//! host stores each port that it has found taken, and tries it again only at a user's command.

use serde::{Deserialize, Serialize};
use shoal_common::{
    LogIndex, ServiceId, WorkloadId,
    assignment::Assignment,
    chain,
    container::Wanted,
    port::{Protocol, PublishedPort},
    route::{HTTP_PORT, HTTPS_PORT},
};
use shoal_plan::Listener;
use shoal_rt::durable;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

/// The file in the data directory.
const FILE: &str = "yielded-ports.json";
const FORMAT: u32 = 1;
/// The most entries in the file: all TCP and UDP ports in both families, about 40 MB. Further ones last until the daemon ends.
const MAX_STORED: usize = 4 << 16;
/// The pause after a failed write.
const WRITE_AGAIN: Duration = Duration::from_secs(10);

/// What wants a port. A new holder has yielded nothing, so the command that creates it tries its ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Holder {
    /// The ingress ports of a service.
    Service(ServiceId),
    /// The ports in host mode of all tasks of one version of a service. So a replacement inherits what its predecessor has yielded.
    Tasks(ServiceId, LogIndex),
    /// A standalone container or a guest, with the number of the user's start. A restart policy does not change that number.
    Container(WorkloadId, u64),
    Proxy,
}

pub(crate) type Claim = (Holder, Listener);

/// Each yielded port, with the program that had it at the last try.
pub(crate) type Yields = BTreeMap<Claim, String>;

/// The workloads that publish ports on this host only.
pub(crate) fn holders(assignment: &Assignment) -> impl Iterator<Item = (WorkloadId, Holder, &[PublishedPort])> {
    let tasks = assignment.tasks.iter().map(|(id, it)| (*id, Holder::Tasks(it.service, it.spec_version), &*it.ports));
    let running = assignment.containers.iter().filter(|(_, it)| it.wanted == Wanted::Running);
    let containers = running.map(|(id, it)| (*id, Holder::Container(*id, it.start), &*it.ports));
    let guests = assignment.guests.iter().map(|(id, it)| (*id, Holder::Container(*id, 0), &*it.ports));
    tasks.chain(containers).chain(guests).filter(|(.., ports)| !ports.is_empty())
}

/// The sockets that a port needs.
pub(crate) fn listeners(port: &PublishedPort) -> impl Iterator<Item = Listener> + use<> {
    let PublishedPort { host_ip, host_port, protocol, container_port: _ } = *port;
    let all: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let ips = host_ip.into_iter().chain(all.into_iter().filter(move |_| host_ip.is_none()));
    ips.map(move |ip| Listener { transport: protocol, at: (ip, host_port).into() })
}

pub(crate) fn proxy_listeners() -> impl Iterator<Item = Listener> {
    let port =
        |number| PublishedPort { host_ip: None, host_port: number, container_port: number, protocol: Protocol::Tcp };
    [HTTP_PORT, HTTPS_PORT].into_iter().flat_map(move |number| listeners(&port(number)))
}

/// All ports that the assignment publishes here, even if no task serves them at the moment.
pub(crate) fn published(assignment: &Assignment) -> BTreeSet<Claim> {
    let mut all = BTreeSet::new();
    for (id, row) in &assignment.ingress {
        let own = row.all_ports().into_iter().flat_map(|port| listeners(&port.for_clients()));
        all.extend(own.map(|listener| (Holder::Service(*id), listener)));
    }
    for (_, holder, ports) in holders(assignment) {
        all.extend(ports.iter().flat_map(listeners).map(|listener| (holder, listener)));
    }
    if assignment.node.as_ref().is_some_and(|node| node.proxy.is_some()) {
        all.extend(proxy_listeners().map(|listener| (Holder::Proxy, listener)));
    }
    all
}

/// Forgets the ports that nothing publishes any more.
pub(crate) fn forget_unpublished(yields: &mut Yields, assignment: &Assignment) {
    let Some(node) = assignment.node.as_ref().filter(|_| !yields.is_empty()) else { return };
    let published = published(assignment);
    let present = BTreeSet::from_iter(assignment.tasks.values().map(|task| task.service));
    yields.retain(|claim, _| match claim.0 {
        // Between a failed task and its replacement, only the kept log shows that the service still exists.
        Holder::Tasks(service, _) if !present.contains(&service) => node.keeps_logs.contains(&service),
        Holder::Tasks(..) | Holder::Service(_) | Holder::Container(..) | Holder::Proxy => published.contains(claim),
    });
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    ports: Vec<(Claim, String)>,
}

/// The yielded ports of this host. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Yielded {
    file: PathBuf,
    yields: watch::Sender<Yields>,
}

impl Yielded {
    /// A file that cannot be read is set aside, and each port is tried once more.
    pub(crate) fn open(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        let yields = read(&file).unwrap_or_else(|why| {
            let kept = durable::set_aside(&file).ok();
            tracing::error!(why, ?kept, "cannot read which ports this host has left to other programs");
            Yields::new()
        });
        Self { file, yields: watch::Sender::new(yields) }
    }

    pub(crate) fn now(&self) -> watch::Ref<'_, Yields> {
        self.yields.borrow()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Yields> {
        self.yields.subscribe()
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Yields)) {
        self.yields.send_if_modified(|yields| {
            let before = yields.clone();
            change(yields);
            *yields != before
        });
    }

    /// Writes each change to the disk. Never returns.
    pub(crate) async fn store(self) {
        let mut changes = self.changes();
        loop {
            let (file, yields) = (self.file.clone(), changes.borrow_and_update().clone());
            let written = spawn_blocking(move || write(&file, yields)).await;
            match written.unwrap_or_else(|panic| Err(panic.to_string())) {
                // `self` has the sender, so this cannot fail.
                Ok(()) => drop(changes.changed().await),
                Err(why) => {
                    tracing::error!(why, "cannot store which ports this host has left to other programs");
                    sleep(WRITE_AGAIN).await;
                }
            }
        }
    }

    /// Forgets all ports, because another cluster uses the same ids for other things.
    pub(crate) fn clear(&self) -> Result<(), durable::Error> {
        self.change(Yields::clear);
        durable::remove(&self.file)
    }
}

fn read(file: &Path) -> Result<Yields, String> {
    let Some(bytes) = durable::read(file).map_err(|error| chain(&error))? else { return Ok(Yields::new()) };
    match serde_json::from_slice(&bytes).map_err(|error| error.to_string())? {
        Stored { format: FORMAT, ports } => Ok(ports.into_iter().collect()),
        Stored { format, .. } => Err(format!("it has format {format}, and this version reads format {FORMAT}")),
    }
}

fn write(file: &Path, yields: Yields) -> Result<(), String> {
    if yields.is_empty() {
        return durable::remove(file).map_err(|error| chain(&error));
    }
    let stored = Stored { format: FORMAT, ports: yields.into_iter().take(MAX_STORED).collect() };
    let bytes = serde_json::to_vec(&stored).map_err(|error| error.to_string())?;
    durable::replace(file, &bytes).map_err(|error| chain(&error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{self, SERVICE};
    use shoal_common::{assignment::IngressAssignment, port::IngressPort};
    use std::{fs, sync::Arc};

    const SSH: PublishedPort =
        PublishedPort { host_ip: None, host_port: 22, container_port: 22, protocol: Protocol::Tcp };

    fn yields(holder: Holder) -> Yields {
        listeners(&SSH).map(|listener| ((holder, listener), "sshd (pid 7)".to_owned())).collect()
    }

    fn keeps(holder: Holder, assignment: &Assignment) -> bool {
        let mut left = yields(holder);
        forget_unpublished(&mut left, assignment);
        left == yields(holder)
    }

    #[test]
    fn an_ingress_port_stays_yielded_without_a_task_until_it_is_unpublished() {
        let mut assignment = fixture::assignment(1, &[]);
        for (port, stays) in [(22, true), (23, false)] {
            let ports = vec![IngressPort { port, target: 22, protocol: Protocol::Tcp, binding: None }];
            assignment.ingress.insert(SERVICE, Arc::new(IngressAssignment { ports, ..Default::default() }));
            assert_eq!(keeps(Holder::Service(SERVICE), &assignment), stays);
        }
        assert!(keeps(Holder::Service(SERVICE), &Assignment::default()), "a host without an assignment knows nothing");
    }

    #[test]
    fn a_replacement_inherits_a_yielded_port_and_a_new_version_does_not() {
        let task = |id, version| {
            let mut task = fixture::task(id);
            (task.ports, task.spec_version) = (vec![SSH], LogIndex(version));
            [(WorkloadId(id), Arc::new(task))].into()
        };
        let (holder, mut assignment) = (Holder::Tasks(SERVICE, LogIndex(5)), fixture::assignment(1, &[]));
        assert!(!keeps(holder, &assignment), "the service is gone");
        assignment.node.as_mut().unwrap().keeps_logs.insert(SERVICE);
        assert!(keeps(holder, &assignment), "the slot waits for its restart");
        assignment.tasks = task(2, 5);
        assert!(keeps(holder, &assignment));
        assignment.tasks = task(3, 6);
        assert!(!keeps(holder, &assignment));
    }

    #[test]
    fn a_container_yields_its_port_until_the_user_starts_it_again() {
        let (id, mut assignment) = (WorkloadId(9), fixture::assignment(1, &[]));
        for (start, stays) in [(1, true), (2, false)] {
            let mut container = fixture::container(9);
            (container.ports, container.start, container.wanted) = (vec![SSH], start, Wanted::Running);
            assignment.containers.insert(id, Arc::new(container));
            assert_eq!(keeps(Holder::Container(id, 1), &assignment), stays);
        }
    }

    #[test]
    fn the_file_keeps_its_format_and_another_one_is_set_aside() {
        let dir = tempfile::tempdir().unwrap();
        let (file, mut one) = (dir.path().join(FILE), yields(Holder::Tasks(SERVICE, LogIndex(5))));
        one.pop_last();
        write(&file, one.clone()).unwrap();
        let text = r#"{"format":1,"ports":[[[{"Tasks":[3,5]},{"transport":"Tcp","at":"0.0.0.0:22"}],"sshd (pid 7)"]]}"#;
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
        assert_eq!(*Yielded::open(dir.path()).now(), one);
        fs::write(&file, text.replace(":1,", ":2,")).unwrap();
        assert!(Yielded::open(dir.path()).now().is_empty() && !file.exists());
    }
}
