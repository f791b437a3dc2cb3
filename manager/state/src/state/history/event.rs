//! One event: its object, and what became of it, in Docker's words.

use shoal_common::{
    NetworkId, NodeId, ServiceId, TaskId, WorkloadId,
    container::{Kind, Phase, Wanted},
    file::{FileKind, FileName},
    health::Health,
    service::Mode,
    task::{OVER_MEMORY_LIMIT, TaskState},
};
use std::{
    fmt::{self, Display},
    sync::Arc,
};

use super::Row;
use crate::state::{Container, File, Network, Node, Service, Task};

#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    pub subject: Subject,
    pub name: String,
    /// The host, if the event concerns only one.
    pub host: Option<NodeId>,
    pub action: &'static str,
    pub attributes: Vec<(&'static str, String)>,
    /// For the event of a container: what ran in it at that time.
    pub workload: Option<Workload>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Workload {
    Task(Arc<Task>),
    Standalone(Arc<Container>),
}

/// The object of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    Node(NodeId),
    Network(NetworkId),
    Service(ServiceId),
    Task(TaskId),
    /// A standalone container, or the container of a task, which has the task's id.
    Container(WorkloadId),
    Pod(WorkloadId),
    File(FileKind, FileName),
}

impl Subject {
    /// One of `node`, `network`, `service`, `task`, `container`, `pod`, `secret` and `config`.
    pub fn kind(&self) -> String {
        match self {
            Self::Node(_) => "node".to_owned(),
            Self::Network(_) => "network".to_owned(),
            Self::Service(_) => "service".to_owned(),
            Self::Task(_) => "task".to_owned(),
            Self::Container(_) => "container".to_owned(),
            Self::Pod(_) => "pod".to_owned(),
            Self::File(kind, _) => kind.to_string(),
        }
    }
}

/// Prints the id.
impl Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => id.fmt(f),
            Self::Network(id) => id.fmt(f),
            Self::Service(id) => id.fmt(f),
            Self::Task(id) | Self::Container(id) | Self::Pod(id) => id.fmt(f),
            Self::File(_, name) => name.fmt(f),
        }
    }
}

/// What happened to a row: `create`, `update` or `remove`.
fn fate<T>([old, new]: &Row<T>) -> &'static str {
    match (old, new) {
        (None, _) => "create",
        (Some(_), Some(_)) => "update",
        (Some(_), None) => "remove",
    }
}

/// The last known value.
fn last<T: Clone>([old, new]: &Row<T>) -> Option<T> {
    new.clone().or_else(|| old.clone())
}

impl Event {
    fn new(subject: Subject, name: String, action: &'static str, attributes: Vec<(&'static str, String)>) -> Self {
        Self { subject, name, host: None, action, attributes, workload: None }
    }
}

/// What an update has changed.
struct Changes(Vec<(&'static str, String)>);

impl Changes {
    fn note<V: Display + PartialEq>(&mut self, names: [&'static str; 2], [old, new]: [V; 2]) {
        if old != new {
            self.0.extend([(names[0], old.to_string()), (names[1], new.to_string())]);
        }
    }
}

pub(super) fn node(row: Row<&Node>) -> Option<Event> {
    let node = last(&row)?;
    let mut changes = Changes(Vec::new());
    if let [Some(old), Some(new)] = row {
        changes.note(["role.old", "role.new"], [old.role, new.role]);
        changes.note(["availability.old", "availability.new"], [old.availability, new.availability]);
        changes.note(["state.old", "state.new"], [old.liveness, new.liveness]);
        let codes = |node: &Node| node.description.conditions.iter().map(|c| c.code()).collect::<Vec<_>>().join(",");
        changes.note(["conditions.old", "conditions.new"], [old, new].map(codes));
        if changes.0.is_empty() && old.labels == new.labels {
            return None;
        }
    }
    let name = node.description.hostname.clone();
    Some(Event::new(Subject::Node(node.id), name, fate(&row), changes.0))
}

pub(super) fn network(row: Row<&Network>) -> Option<Event> {
    // A network's row also changes with every address that is taken, which is not an event.
    let network = match row {
        [Some(old), Some(new)] if old.spec == new.spec => return None,
        row => last(&row)?,
    };
    let host = network.spec.driver.node();
    let action = match fate(&row) {
        "remove" if host.is_some() => "destroy",
        action => action,
    };
    let attributes = vec![("type", network.spec.driver.to_string())];
    Some(Event { host, ..Event::new(Subject::Network(network.id), network.name().to_string(), action, attributes) })
}

pub(super) fn service(row: Row<&Service>) -> Option<Event> {
    let service = last(&row)?;
    let mut changes = Changes(Vec::new());
    if let [Some(old), Some(new)] = row {
        if old.version == new.version {
            return None;
        }
        changes.note(["image.old", "image.new"], [&old.spec.container.image, &new.spec.container.image]);
        let replicas = |service: &Service| match service.spec.mode {
            Mode::Replicated { replicas } => replicas.to_string(),
            Mode::Global => "global".to_owned(),
        };
        changes.note(["replicas.old", "replicas.new"], [replicas(old), replicas(new)]);
    }
    let name = service.spec.name.to_string();
    Some(Event::new(Subject::Service(service.id), name, fate(&row), changes.0))
}

/// `content` is never part of an event.
pub(super) fn file((kind, name): &(FileKind, FileName), row: Row<&File>) -> Option<Event> {
    // The row also changes when unused versions are dropped, which is not an event.
    if let [Some(old), Some(new)] = row
        && (&old.labels, old.newest()) == (&new.labels, new.newest())
    {
        return None;
    }
    let subject = Subject::File(*kind, name.clone());
    Some(Event::new(subject, name.to_string(), fate(&row), Vec::new()))
}

/// Whether a change of a task has events.
pub(super) fn tells_of_task(row: Row<&Task>) -> bool {
    let [old, new] = row.map(|task| task.map(|task| (task.status.state, task.desired, task.status.host_note())));
    old != new
}

pub(super) fn task(row: &Row<Arc<Task>>, events: &mut Vec<Event>) {
    let Some(task) = last(row) else { return };
    let mut changes = Changes(Vec::new());
    if let [Some(old), Some(new)] = row {
        let state = |task: &Task| task.status.state.to_string().to_lowercase();
        changes.note(["state.old", "state.new"], [state(old), state(new)]);
        changes.note(["desired.old", "desired.new"], [old, new].map(|t| t.desired.to_string().to_lowercase()));
    }
    changes.0.extend(task.status.host_note().map(|note| ("message", note.to_owned())));
    changes.0.push(("service", task.service_name.to_string()));
    changes.0.push(("image", task.spec.container.image.clone()));
    if task.status.state.is_terminal() {
        changes.0.extend(task.status.exit_code.map(|code| ("exitCode", code.to_string())));
    }
    let (subject, name) = (Subject::Task(task.id), task.name());
    events.push(Event { host: task.node, ..Event::new(subject, name, fate(row), changes.0) });
    let of = Of {
        subject: Subject::Container(task.id),
        name: format!("{}.{}", task.name(), task.id),
        host: task.node,
        image: &task.spec.container.image,
        workload: Workload::Task(Arc::clone(&task)),
    };
    let [old, mut new] = row.each_ref().map(|task| task.as_deref().and_then(Run::of_task));
    if let Some(new) = new.as_mut().filter(|_| old.is_some_and(|old| old.health.is_some())) {
        new.health = Some(Health::Healthy);
    }
    of.happened([old, new], events);
}

pub(super) fn container(row: &Row<Arc<Container>>, events: &mut Vec<Event>) {
    let Some(container) = last(row) else { return };
    let subject = match container.spec.kind {
        Kind::Container | Kind::Sidecar => Subject::Container(container.id),
        Kind::Pod => Subject::Pod(container.id),
    };
    let of = Of {
        subject,
        name: container.spec.name.to_string(),
        host: Some(container.node),
        image: &container.spec.container.image,
        workload: Workload::Standalone(Arc::clone(&container)),
    };
    if let [Some(old), Some(new)] = row
        && old.spec.name != new.spec.name
    {
        events.push(of.event("rename", Some(("oldName", old.spec.name.to_string()))));
    }
    of.happened(row.each_ref().map(|container| container.as_deref().map(Run::of_container)), events);
}

/// The events of the networks that a running container has only after (`connect`) or only before (`disconnect`) a change.
pub(super) fn connections<'a>(
    row: Row<&Container>,
    network: impl Fn(NetworkId) -> Option<&'a Network>,
) -> [Vec<Event>; 2] {
    let [old, new] = row.map(|container| container.filter(|it| it.status.phase == Phase::Running));
    let only = |own: Option<&Container>, other: Option<&Container>, action| {
        let Some(own) = own else { return Vec::new() };
        let is_shared = |id| other.is_some_and(|other| other.endpoints.iter().any(|it| it.network == id));
        let event = |network: &Network| {
            let attributes = vec![("container", own.id.to_string()), ("type", network.spec.driver.to_string())];
            let event = Event::new(Subject::Network(network.id), network.name().to_string(), action, attributes);
            Event { host: Some(own.node), ..event }
        };
        own.endpoints.iter().map(|it| it.network).filter(|id| !is_shared(*id)).filter_map(&network).map(event).collect()
    };
    [only(new, old, "connect"), only(old, new, "disconnect")]
}

/// The container whose events are being derived.
struct Of<'a> {
    subject: Subject,
    name: String,
    host: Option<NodeId>,
    image: &'a str,
    workload: Workload,
}

impl Of<'_> {
    fn event(&self, action: &'static str, more: impl IntoIterator<Item = (&'static str, String)>) -> Event {
        let image = Some(("image", self.image.to_owned())).filter(|(_, image)| !image.is_empty());
        let attributes = image.into_iter().chain(more).collect();
        let event = Event::new(self.subject.clone(), self.name.clone(), action, attributes);
        Event { host: self.host, workload: Some(self.workload.clone()), ..event }
    }

    fn happened(&self, run: [Option<Run>; 2], events: &mut Vec<Event>) {
        let is_killed = run.iter().flatten().any(|run| run.ending == Some(Ending::Kill));
        // A host reports no exit code for a container that it removes.
        let exit_code = run[1].map_or(is_killed.then_some(128 + SIGKILL), |run| run.exit_code);
        for action in actions(run) {
            let more = match action {
                DIE => exit_code.map(|code| ("exitCode", code.to_string())),
                KILL => is_killed.then(|| ("signal", SIGKILL.to_string())),
                _ => None,
            };
            events.push(self.event(action, more));
        }
    }
}

/// What Docker's events say about a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Run {
    is_up: bool,
    /// Identifies a run: it differs between any two runs of the container.
    number: (u64, u32),
    health: Option<Health>,
    exit_code: Option<i32>,
    /// Whether the kernel has ended this run at its memory limit.
    is_oom: bool,
    /// How a user has asked this run to end.
    ending: Option<Ending>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    Stop,
    Kill,
    Restart,
}

impl Run {
    /// Returns `None` while the task has no host that could have its container.
    fn of_task(task: &Task) -> Option<Self> {
        let state = task.status.state;
        task.node.map(|_| Self {
            is_up: matches!(state, TaskState::Running | TaskState::Unhealthy),
            number: (1, 0),
            health: (state == TaskState::Unhealthy).then_some(Health::Unhealthy),
            exit_code: task.status.exit_code,
            is_oom: state.is_terminal() && task.status.message.contains(OVER_MEMORY_LIMIT),
            ending: None,
        })
    }

    fn of_container(container: &Container) -> Self {
        let status = &container.status;
        Self {
            is_up: status.phase == Phase::Running,
            number: (status.start, status.restarts),
            health: status.health,
            exit_code: status.exit_code,
            is_oom: status.phase != Phase::Running && status.message.contains(OVER_MEMORY_LIMIT),
            ending: match container.wanted {
                _ if status.phase != Phase::Running => None,
                Wanted::Running | Wanted::Created => (container.start > status.start).then_some(Ending::Restart),
                _ if container.stop_grace.is_some_and(|grace| grace.is_zero()) => Some(Ending::Kill),
                Wanted::Stopped | Wanted::Removed => Some(Ending::Stop),
            },
        }
    }
}

const DIE: &str = "die";
const KILL: &str = "kill";
const SIGKILL: i32 = 9;

fn actions([old, new]: [Option<Run>; 2]) -> Vec<&'static str> {
    let is_up = |run: Option<Run>| run.filter(|run| run.is_up);
    let same_run = match (is_up(old), is_up(new)) {
        (Some(old), Some(new)) => old.number == new.number,
        (_, _) => false,
    };
    let mut actions = Vec::new();
    let mut add = |action, is_so: bool| actions.extend(is_so.then_some(action));
    add("create", old.is_none() && new.is_some());
    let [was_ending, is_ending] = [old, new].map(|run| run.and_then(|run| run.ending));
    add(KILL, same_run && is_ending.is_some() && is_ending != was_ending);
    let oom = |run: Option<Run>| run.filter(|run| run.is_oom).map(|run| run.number);
    add("oom", oom(new).is_some() && oom(new) != oom(old));
    add(DIE, is_up(old).is_some() && !same_run);
    add("stop", !same_run && matches!(was_ending, Some(Ending::Stop | Ending::Restart)));
    add("start", is_up(new).is_some() && !same_run);
    add("restart", is_up(new).is_some() && !same_run && was_ending == Some(Ending::Restart));
    let health = |run: Option<Run>| is_up(run).and_then(|run| run.health);
    add("health_status: healthy", health(new) == Some(Health::Healthy) && health(old) != health(new));
    add("health_status: unhealthy", health(new) == Some(Health::Unhealthy) && health(old) != health(new));
    add("destroy", old.is_some() && new.is_none());
    actions
}

#[cfg(test)]
pub(super) fn sample() -> Event {
    let subject = Subject::Node(NodeId(1));
    Event::new(subject, "m1".to_owned(), "update", Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_containers_life_has_dockers_words() {
        let run = |is_up, restarts, health| {
            Some(Run { is_up, number: (1, restarts), health, exit_code: None, is_oom: false, ending: None })
        };
        let (well, sick) = (Some(Health::Healthy), Some(Health::Unhealthy));
        let (off, up) = (run(false, 0, None), run(true, 0, None));
        let oom = off.map(|off| Run { is_oom: true, ..off });
        let [stops, is_killed, restarts] =
            [Ending::Stop, Ending::Kill, Ending::Restart].map(|ending| up.map(|up| Run { ending: Some(ending), ..up }));
        for (old, new, want) in [
            (None, off, &["create"][..]),
            (None, up, &["create", "start"]),
            (off, up, &["start"]),
            (up, up, &[]),
            (up, oom, &["oom", "die"]),
            (oom, oom, &[]),
            (up, run(true, 1, None), &["die", "start"]),
            (up, run(true, 0, Some(Health::Starting)), &[]),
            (up, run(true, 0, well), &["health_status: healthy"]),
            (run(true, 0, well), run(true, 0, sick), &["health_status: unhealthy"]),
            (run(true, 0, sick), off, &["die"]),
            (off, None, &["destroy"]),
            (up, None, &["die", "destroy"]),
            (None, None, &[]),
            (up, stops, &["kill"]),
            (stops, stops, &[]),
            (stops, is_killed, &["kill"]),
            (stops, off, &["die", "stop"]),
            (is_killed, None, &["die", "destroy"]),
            (restarts, run(true, 1, None), &["die", "stop", "start", "restart"]),
        ] {
            assert_eq!(actions([old, new]), want, "{old:?} {new:?}");
        }
    }
}
