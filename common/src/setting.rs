//! The settings that are stored as labels of a service, a container or a mount's volume.
//!
//! Logs of releases have them in this form, and `apply` reads some, so a key and its meaning never change. Only this module knows
//! the keys. A label passes by the patterns that judge a spec's level and rights, so a new setting of the managers is a field.

use std::{collections::BTreeSet, fmt};

use crate::{Invalid, label, name::Labels};

/// On a volume: all services that mount it run on one host. On a service, it applies to all of its volumes and local directories.
pub const ONE_HOST: Switch = Switch::by_presence("shoal.one-host");
/// On the mount of a volume: it creates its subpath and the mount points below it, if they are missing.
pub const CREATE_SUBPATH: Switch = Switch::by_presence("shoal.create-subpath");
/// On a service: hosts ask no registry for its image.
pub const NEVER_PULLS: Switch = Switch::by_presence("shoal.never-pulls");
/// On a service: in each of its tasks, its names lead to that task and not to the VIP, also before the task is healthy.
pub const RESOLVE_SELF: Switch = Switch::by_presence("shoal.resolve-self");
/// On a service of `shoal up`: its unhealthy tasks are replaced, as those of other services are.
pub const REPLACE_UNHEALTHY: Switch = Switch { key: "shoal.replace-unhealthy", needs_true: true };

/// On the mount of a volume: an upload, whose files the host merges into the mount's subpath before the container starts.
pub const SENT_FILES: Text = Text("shoal.sent-files");
/// On the container of a one-off command: the name of the service whose data it uses.
pub const ONE_OFF: Text = Text("shoal.one-off");
/// On a stopped service: the scale that a start brings back. See [`crate::service::ServiceSpec::stop`].
pub(crate) const STOPPED: Text = Text("shoal.stopped");

/// On a service: paths that its mounts create only if no host that may run it has them.
pub const CREATE_ONCE: List = List("shoal.create-once");
/// On a group: each item of [`GIVES_UP`], after the member that has it and a blank.
const GIVEN_UP_BY: List = List("shoal.given-up-by");
/// On a service whose stop is not confirmed: each host that had a task then, with its id, the task and its name.
pub const LAST_TASKS: List = List("shoal.stopped.tasks");

/// On a service: the paths at which the cluster's files stay as they are, whatever a new image has there.
pub const KEEP: Paths = Paths("x-shoal-keep");
/// On a service: the paths whose volumes without a name end with each task. The managers turn them into mounts.
pub const DISPOSABLE: Paths = Paths("x-shoal-disposable");
/// On a service: the volumes and directories that a change may take from its slots, or `snapshots` for a shorter `keep`.
pub const GIVES_UP: Paths = Paths("x-shoal-gives-up");
/// On a service: the volumes and directories to which it may write beside another one. Docker's clients have no `bind-data`.
pub const SHARES: Paths = Paths("x-shoal-shares");
/// On a service: the directories and devices that its snapshots may leave out. Docker's clients have no `bind-data`.
pub const NO_SNAPSHOTS: Paths = Paths("x-shoal-no-snapshots");

/// On a service of `shoal up`.
pub const DEFAULTS: Text = Text("shoal.defaults");

/// Any other value would change each deployed service.
pub fn mark_as_of_up(labels: &mut Labels) {
    DEFAULTS.set(labels, "0.4".to_owned());
}

/// Keeps a label that services deployed by release 0.4 still have. Without it, an unchanged project would be a new release.
pub fn keep_retired(deployed: &Labels, labels: &mut Labels) {
    take_over(&["shoal.sources"], deployed, labels);
}

/// Whether `shoal up` has deployed the service with these labels. Release 0.3 wrote only [`RESOLVE_SELF`], and 0.2 left no sign.
pub fn is_of_up(labels: &Labels) -> bool {
    RESOLVE_SELF.is_on(labels) || DEFAULTS.is_set(labels)
}

/// The settings of a service that its one-off commands have too. Other labels could make a proxy send them requests.
pub fn of_one_off(base: &Labels) -> Labels {
    let mut own = Labels::new();
    take_over(&[ONE_HOST.key, CREATE_ONCE.0, NEVER_PULLS.key], base, &mut own);
    own
}

/// Adds the labels of a service that becomes a sidecar of another. Its paths are then those of that sidecar.
pub fn add_of_sidecar(labels: &mut Labels, sidecar: &str, mut own: Labels) -> Result<(), Invalid> {
    for paths in [KEEP, DISPOSABLE] {
        paths.items(&own).for_each(|path| paths.add(labels, &format!("{sidecar}:{path}")));
        own.remove(paths.0);
    }
    for paths in [GIVES_UP, SHARES, NO_SNAPSHOTS] {
        paths.items(&own).for_each(|path| paths.add(labels, path));
        own.remove(paths.0);
    }
    let created = Vec::from_iter(BTreeSet::from_iter(
        CREATE_ONCE.items(labels).chain(CREATE_ONCE.items(&own)).map(str::to_owned),
    ));
    CREATE_ONCE.set(labels, &created);
    for (key, value) in own.into_iter().filter(|(key, _)| key != CREATE_ONCE.0 && key != label::STACK_IMAGE) {
        if *labels.entry(key.clone()).or_insert_with(|| value.clone()) != value {
            return Err(Invalid::because(
                "labels",
                key,
                "services that share a network have one value for each label under `deploy`",
            ));
        }
    }
    Ok(())
}

/// The label that says which of these members of a group gives up what.
pub fn of_members<'m>(members: impl Iterator<Item = (&'m str, &'m Labels)>) -> Labels {
    let items = members.flat_map(|(name, own)| GIVES_UP.items(own).map(move |item| format!("{name} {item}")));
    let mut labels = Labels::new();
    GIVEN_UP_BY.set(&mut labels, &Vec::from_iter(items));
    labels
}

/// The items of a group's [`GIVES_UP`] that count for this member: its own, and those that a command has added.
pub fn given_up_by<'l>(labels: &'l Labels, member: &'l str) -> impl Iterator<Item = &'l str> {
    GIVES_UP.items(labels).filter(move |item| {
        let all = GIVEN_UP_BY.items(labels).filter_map(|line| line.split_once(' '));
        let mut authors = all.filter(|(_, own)| own == item).peekable();
        authors.peek().is_none() || authors.any(|(name, _)| name == member)
    })
}

fn take_over(keys: &[&str], from: &Labels, to: &mut Labels) {
    for key in keys {
        match from.get(*key) {
            Some(value) => to.insert((*key).to_owned(), value.clone()),
            None => to.remove(*key),
        };
    }
}

/// A setting that is on or off.
#[derive(Debug, Clone, Copy)]
pub struct Switch {
    key: &'static str,
    /// Otherwise every value turns it on, even `false`.
    needs_true: bool,
}

impl Switch {
    const INFERRED: &str = "inferred";

    const fn by_presence(key: &'static str) -> Self {
        Self { key, needs_true: false }
    }

    pub fn is_on(self, labels: &Labels) -> bool {
        labels.get(self.key).is_some_and(|value| !self.needs_true || value == "true")
    }

    pub fn turn_on(self, labels: &mut Labels) {
        labels.insert(self.key.to_owned(), "true".to_owned());
    }

    /// Turns it on, and records that the managers have done so without seeing the whole file.
    pub fn infer(self, labels: &mut Labels) {
        labels.insert(self.key.to_owned(), Self::INFERRED.to_owned());
    }

    pub fn is_inferred(self, labels: &Labels) -> bool {
        labels.get(self.key).is_some_and(|value| value == Self::INFERRED)
    }

    /// Leaves a value that the user has given.
    pub fn turn_on_by_default(self, labels: &mut Labels) {
        labels.entry(self.key.to_owned()).or_insert_with(|| "true".to_owned());
    }
}

/// A setting with one value. It displays as its key.
#[derive(Debug, Clone, Copy)]
pub struct Text(&'static str);

impl Text {
    pub fn get(self, labels: &Labels) -> Option<&String> {
        labels.get(self.0)
    }

    pub fn is_set(self, labels: &Labels) -> bool {
        labels.contains_key(self.0)
    }

    pub fn set(self, labels: &mut Labels, value: String) {
        labels.insert(self.0.to_owned(), value);
    }

    pub fn take(self, labels: &mut Labels) -> Option<String> {
        labels.remove(self.0)
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.0)
    }
}

/// A setting with one item in each line.
#[derive(Debug, Clone, Copy)]
pub struct List(&'static str);

impl List {
    pub fn items(self, labels: &Labels) -> impl Iterator<Item = &str> {
        labels.get(self.0).into_iter().flat_map(|all| all.lines())
    }

    /// Without items, the label stays as it is.
    pub fn set(self, labels: &mut Labels, items: &[String]) {
        labels.extend((!items.is_empty()).then(|| (self.0.to_owned(), items.join("\n"))));
    }

    pub fn clear(self, labels: &mut Labels) {
        labels.remove(self.0);
    }

    pub(crate) fn copy(self, from: &Labels, to: &mut Labels) {
        to.extend(from.get(self.0).map(|all| (self.0.to_owned(), all.clone())));
    }
}

/// A setting that users write themselves, with paths or names that are separated by commas.
#[derive(Debug, Clone, Copy)]
pub struct Paths(&'static str);

impl Paths {
    pub fn key(self) -> &'static str {
        self.0
    }

    pub fn items(self, labels: &Labels) -> impl Iterator<Item = &str> {
        labels.get(self.0).into_iter().flat_map(|all| all.split(',')).map(str::trim).filter(|it| !it.is_empty())
    }

    pub fn add(self, labels: &mut Labels, path: &str) {
        let all = Vec::from_iter(self.items(labels).filter(|it| *it != path).chain([path])).join(",");
        labels.insert(self.0.to_owned(), all);
    }
}
