//! Volumes without a name: those that an image declares with `VOLUME`, and anonymous mounts.
//!
//! Each task begins with its own copy of the image's files there. A copy that has been written to becomes a named volume, which
//! the slot claims. A copy that has not goes with its container. [`SwarmSlot`] has the exceptions for Swarm's commands.

use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

use crate::{
    Invalid, Name, WorkloadId,
    data::SlotName,
    label,
    name::Labels,
    service::{ContainerSpec, EndpointMode, Mode, Mount, MountSource, ServiceSpec, Sidecar, VolumeName},
    setting::{DISPOSABLE, KEEP, Paths},
    task::Slot,
};

/// The beginning of a claim's source for a volume without a name. No volume and no directory begins like this.
const SOURCE_MARK: &str = "unnamed:";
/// Directories for scratch files, sockets, caches and logs.
const SCRATCH: [&str; 6] = ["/run", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp"];
/// How many bytes of its path the name of a volume shows.
const PATH_IN_NAME_BYTES: usize = 60;
const DIGEST_DIGITS: usize = 8;

/// What a deploy decides about the volumes without a name of its services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnnamedVolumes {
    /// They belong to their slots, as under Docker Compose.
    Keep,
    /// Below level 9, they end with each task, as in Docker Swarm. From then on, each slot is a [`SwarmSlot`].
    Discard,
}

/// A slot of a service that `stack deploy`, `service create` or Docker's API has deployed. Their users expect a cache to fail
/// over, so such a slot does not claim a volume that holds only a [`Holds::Dump`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SwarmSlot {
    Distinct,
    /// One of several replicas that nothing tells apart. Each task gets a new volume in place of one with mere [`Holds::Files`].
    Interchangeable,
}

/// What a host has found in a volume or a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Holds {
    /// Nothing but Redis's `dump.rdb`.
    Dump,
    /// No database. It may be data, or code that the image has copied there.
    Files,
    /// It may have a database: the search did not finish, or found a binary file that only has the name of one.
    Unknown,
    /// No database but SQLite's, which two programs may open at once.
    Sqlite,
    Database,
}

impl SwarmSlot {
    pub const ALL: [Self; 2] = [Self::Distinct, Self::Interchangeable];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Distinct => "distinct",
            Self::Interchangeable => "interchangeable",
        }
    }
}

impl Holds {
    pub const ALL: [Self; 5] = [Self::Dump, Self::Files, Self::Unknown, Self::Sqlite, Self::Database];

    pub fn is_database(self) -> bool {
        self == Self::Sqlite || self.needs_one_writer()
    }

    /// Whether a second program on these files would lose rows.
    pub fn needs_one_writer(self) -> bool {
        match self {
            Self::Dump | Self::Database => true,
            Self::Files | Self::Unknown | Self::Sqlite => false,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Dump => "dump",
            Self::Files => "files",
            Self::Unknown => "unknown",
            Self::Sqlite => "sqlite",
            Self::Database => "database",
        }
    }
}

/// A path in the container of a task, or in one of its sidecars.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TaskPath {
    pub sidecar: Option<Name>,
    /// Absolute, without empty parts.
    path: String,
}

impl TaskPath {
    pub fn new(sidecar: Option<Name>, path: &str) -> Self {
        Self { sidecar, path: format!("/{}", Vec::from_iter(parts(path)).join("/")) }
    }

    pub fn path(&self) -> &str {
        &self.path
    }

    /// Whether a mount's target names this path.
    pub fn is_at(&self, target: &str) -> bool {
        parts(target).eq(parts(&self.path))
    }

    /// The source under which a slot claims the volume without a name at this path.
    pub fn source(&self) -> String {
        format!("{SOURCE_MARK}{self}")
    }

    pub fn of_source(source: &str) -> Option<Self> {
        source.strip_prefix(SOURCE_MARK)?.parse().ok()
    }

    /// The path in [`Self::source`], without the sidecar.
    pub fn path_of_source(source: &str) -> Option<&str> {
        let rest = source.strip_prefix(SOURCE_MARK)?;
        Some(&rest[rest.find('/')?..])
    }

    pub fn is_scratch(&self) -> bool {
        SCRATCH.iter().any(|it| self.path.strip_prefix(it).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    }

    /// Whether a volume without a name at this path of the container is worth keeping. It is not if the path is for
    /// scratch files, if the user has called it disposable, or if another mount takes its place.
    pub fn is_kept_in(&self, container: &ContainerSpec) -> bool {
        let mount = container.mounts.iter().find(|mount| self.is_at(&mount.target));
        !self.is_scratch()
            && mount.is_none_or(|it| matches!(it.source, MountSource::Anonymous(_)) && !it.volume.anywhere)
    }

    /// The labels of the slot's volume at this path, from those of the task's container.
    pub fn labels(&self, of_container: &Labels) -> Labels {
        let stack = of_container.get_key_value(label::STACK).map(|(key, stack)| (key.clone(), stack.clone()));
        stack.into_iter().chain([(label::UNNAMED.to_owned(), self.to_string())]).collect()
    }

    /// The name of the slot's volume at this path, such as `shop_db.1-var-lib-mysql-6d1e22f0`. Hosts of all versions must
    /// find the same name, so the rule never changes.
    pub fn volume(&self, slot: &SlotName) -> VolumeName {
        let text = self.to_string();
        let shown = text.trim_start_matches('/').replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        // FNV-1a tells apart the paths that look the same in a name.
        let digest = text.bytes().fold(0x811c_9dc5_u32, |sum, byte| (sum ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        let name = format!("{}{}-{digest:08x}", prefix(slot), &shown[..shown.len().min(PATH_IN_NAME_BYTES)]);
        name.parse().expect("a service's name, a slot and letters make a volume's name")
    }
}

fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !matches!(*part, "" | "."))
}

/// A slot of a global service is known by its host, whose node id changes when it joins again.
fn prefix(slot: &SlotName) -> String {
    match slot.slot {
        Slot::Replica(n) => format!("{}.{n}-", slot.service),
        Slot::Node(_) => format!("{}.global-", slot.service),
    }
}

/// The replica of this service for which [`TaskPath::volume`] gives the name.
pub fn replica_of(volume: &VolumeName, service: &Name) -> Option<Slot> {
    let (number, rest) = volume.as_str().strip_prefix(service.as_str())?.strip_prefix('.')?.split_once('-')?;
    let (path, digest) = rest.rsplit_once('-')?;
    let fits = digest.len() == DIGEST_DIGITS && !path.contains('.');
    number.parse().ok().filter(|_| fits).map(Slot::Replica)
}

/// Splits the name of a volume that a task has set aside into the name of its slot's volume and the id of its container.
pub fn split_set_aside(volume: &str) -> Option<(&str, &str)> {
    volume.rsplit_once('.').filter(|(_, container)| container.parse::<WorkloadId>().is_ok())
}

/// Whether the tasks with this container keep their volumes without a name, unless a deploy has decided otherwise. A host
/// must know that without a manager of its own version, so it follows from the label that every stack gives its containers.
pub fn is_kept_by_default(container: &ContainerSpec) -> bool {
    container.labels.contains_key(label::STACK)
}

impl fmt::Display for TaskPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.sidecar {
            Some(sidecar) => write!(f, "{sidecar}:{}", self.path),
            None => f.pad(&self.path),
        }
    }
}

impl FromStr for TaskPath {
    type Err = Invalid;

    fn from_str(s: &str) -> Result<Self, Invalid> {
        match s.split_once(":/").filter(|_| !s.starts_with('/')) {
            Some((sidecar, path)) => Ok(Self::new(Some(sidecar.parse()?), path)),
            None if s.starts_with('/') => Ok(Self::new(None, s)),
            None => Err(Invalid::new("path", s, "an absolute path in a container")),
        }
    }
}

impl TryFrom<String> for TaskPath {
    type Error = Invalid;
    fn try_from(s: String) -> Result<Self, Invalid> {
        s.parse()
    }
}

impl From<TaskPath> for String {
    fn from(path: TaskPath) -> Self {
        path.to_string()
    }
}

impl Sidecar {
    /// Among a task's own container and its sidecars, the one that has this path.
    pub fn container_of<'a>(own: &'a ContainerSpec, sidecars: &'a [Self], at: &TaskPath) -> Option<&'a ContainerSpec> {
        let Some(name) = &at.sidecar else { return Some(own) };
        sidecars.iter().find(|sidecar| sidecar.name == *name).map(|sidecar| &sidecar.container)
    }
}

impl<N> ServiceSpec<N> {
    /// The member that has this path. `None` for a sidecar that a command has added.
    pub fn member_at(&self, at: &TaskPath) -> Option<String> {
        self.members().find(|(_, sidecar)| *sidecar == at.sidecar.as_ref()).map(|(member, _)| member)
    }

    /// This path in the container of a member.
    pub fn path_of_member(&self, name: &str, path: &str) -> Option<TaskPath> {
        self.members().find(|(member, _)| member == name).map(|(_, sidecar)| TaskPath::new(sidecar.cloned(), path))
    }

    /// The container of a task that has this path.
    pub fn container_of(&self, at: &TaskPath) -> Option<&ContainerSpec> {
        Sidecar::container_of(&self.container, &self.sidecars, at)
    }

    /// Whether the service has several replicas, and gives none of them a way to be known by itself.
    pub fn has_interchangeable_replicas(&self) -> bool {
        matches!(self.mode, Mode::Replicated { replicas: 2.. }) && !self.tells_replicas_apart()
    }

    pub fn tells_replicas_apart(&self) -> bool {
        self.endpoint_mode == EndpointMode::DnsRr || self.resolve_early || self.has_slot_template()
    }

    /// Gives each path in the label [`DISPOSABLE`] the mount that the key of the same name gives it, and checks both labels.
    pub fn follow_path_labels(&mut self) -> Result<(), Invalid> {
        for at in DISPOSABLE.checked(&self.labels)? {
            let refuse = |why: &str| Invalid::because(DISPOSABLE.key(), &at, why);
            self.container_mut(&at)
                .ok_or_else(|| refuse("there is no such sidecar"))?
                .dispose_of(&at)
                .map_err(refuse)?;
        }
        for at in KEEP.checked(&self.labels)? {
            let container = self.container_of(&at);
            let is_disposable = |it: &Mount| at.is_at(&it.target) && it.volume.anywhere;
            let why = match container {
                None => "there is no such sidecar",
                Some(_) if at.is_scratch() => "this path is always disposable; mount a named volume there",
                Some(it) if it.mounts.iter().any(is_disposable) => "this path is also disposable; choose one",
                Some(_) => continue,
            };
            return Err(Invalid::because(KEEP.key(), &at, why));
        }
        Ok(())
    }

    /// Ends the effect of the paths that have left the label [`DISPOSABLE`]. An update sends back the mounts that they got.
    pub fn take_back_disposable(&mut self, before: &Labels) {
        let listed = Vec::from_iter(DISPOSABLE.paths(&self.labels));
        for at in DISPOSABLE.paths(before).filter(|at| !listed.contains(at)) {
            let mounts = self.container_mut(&at).into_iter().flat_map(|it| &mut it.mounts);
            let own = mounts.filter(|it| at.is_at(&it.target) && matches!(it.source, MountSource::Anonymous(_)));
            own.for_each(|mount| mount.volume.anywhere = false);
        }
    }

    fn container_mut(&mut self, at: &TaskPath) -> Option<&mut ContainerSpec> {
        let Some(name) = &at.sidecar else { return Some(&mut self.container) };
        self.sidecars.iter_mut().find(|sidecar| sidecar.name == *name).map(|sidecar| &mut sidecar.container)
    }
}

impl Paths {
    pub fn paths(self, labels: &Labels) -> impl Iterator<Item = TaskPath> {
        self.items(labels).flat_map(str::parse)
    }

    fn checked(self, labels: &Labels) -> Result<Vec<TaskPath>, Invalid> {
        let parsed = |text: &str| {
            let at = text.parse::<TaskPath>().ok().filter(|at| at.path() != "/");
            at.ok_or_else(|| Invalid::new(self.key(), text, "paths in the container, such as /data,/app/cache"))
        };
        self.items(labels).map(parsed).collect()
    }
}

impl ContainerSpec {
    /// A disposable path is a volume without a name that ties no task to a host. It also takes the place of an image's `VOLUME`.
    fn dispose_of(&mut self, at: &TaskPath) -> Result<(), &'static str> {
        if !self.mounts.iter().any(|mount| at.is_at(&mount.target)) {
            self.mounts.push(Mount::new(MountSource::of_each_task(), at.path()));
        }
        for mount in self.mounts.iter_mut().filter(|mount| at.is_at(&mount.target)) {
            if !matches!(mount.source, MountSource::Anonymous(_)) {
                return Err("only an anonymous volume is disposable: remove the mount, or this path");
            }
            mount.volume.anywhere = true;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{data::VolumeInstanceId, snapshot::replaced_name};

    fn at(text: &str) -> TaskPath {
        text.parse().unwrap()
    }

    #[test]
    fn each_path_of_each_slot_has_a_volume_of_its_own() {
        let slot: SlotName = "shop_db.12".parse().unwrap();
        assert_eq!(at("/a").volume(&slot).as_str(), "shop_db.12-a-70d2182d");
        assert_eq!(at("//a/./").volume(&slot), at("/a").volume(&slot));
        let long = format!("/{}", "ä".repeat(2000));
        let paths = ["/a/b", "/a-b", "/a:/b", "a:/b", &long, &format!("{long}x")];
        let names = std::collections::BTreeSet::from_iter(paths.map(|path| at(path).volume(&slot)));
        assert_eq!(names.len(), paths.len());
        for (path, name) in paths.iter().zip(&names) {
            assert_eq!(TaskPath::of_source(&at(path).source()), Some(at(path)));
            assert_eq!(replica_of(name, &slot.service), Some(slot.slot));
            assert_eq!(replica_of(name, &"shop".parse().unwrap()), None);
            assert_eq!(replica_of(&replaced_name(name, VolumeInstanceId(1)), &slot.service), None);
        }
    }

    #[test]
    fn the_label_makes_a_path_disposable_while_it_is_there() {
        let mut spec = ServiceSpec::new("web".parse().unwrap(), "web".to_owned(), Mode::Global, false);
        spec.labels.insert(DISPOSABLE.key().to_owned(), "/a, /b/".to_owned());
        spec.follow_path_labels().unwrap();
        let once = spec.clone();
        spec.follow_path_labels().unwrap();
        assert!(spec == once && !at("/a").is_kept_in(&spec.container) && !at("/b").is_kept_in(&spec.container));
        spec.labels.insert(DISPOSABLE.key().to_owned(), "/b".to_owned());
        spec.take_back_disposable(&once.labels);
        assert!(at("/a").is_kept_in(&spec.container) && !at("/b").is_kept_in(&spec.container));
        for (value, is_valid) in
            [("/a", true), ("a", false), ("/", false), ("/b", false), ("/tmp/a", false), ("no:/a", false)]
        {
            spec.labels.insert(KEEP.key().to_owned(), value.to_owned());
            assert_eq!(spec.follow_path_labels().is_ok(), is_valid, "{value}");
        }
    }

    #[test]
    fn a_path_is_kept_unless_it_is_scratch_disposable_or_covered() {
        let mut disposable = Mount::new(MountSource::of_each_task(), "/cache/");
        disposable.volume.anywhere = true;
        let mounts =
            vec![disposable, Mount::new(MountSource::of_each_task(), "/rows"), Mount::new(MountSource::Tmpfs, "/m")];
        let container = ContainerSpec { mounts, ..ContainerSpec::default() };
        for path in ["/rows", "/m/below", "/tmpl", "/var/lib/mysql", "/usr/share/elasticsearch/data"] {
            assert!(at(path).is_kept_in(&container), "{path}");
        }
        for path in ["/cache", "/m", "/tmp", "/var/log/nginx"] {
            assert!(!at(path).is_kept_in(&container), "{path}");
        }
    }
}
