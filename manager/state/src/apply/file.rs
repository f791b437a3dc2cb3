//! Secrets and configs. Each new content is a version, which is kept for as long as a service may need it.
//!
//! The spec of a service names a version. So new content updates exactly the services that use it, and a rollback finds
//! the old content. Assignments omit the content, because hosts write them to disk (`agent/src/files.rs`).

use shoal_common::{
    Invalid, Name, ServiceId, TaskId,
    file::{Content, FileKind, FileMount, FileName},
    name::Labels,
    service::ServiceSpec,
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use super::{Entry, not_found};
use crate::{
    migration,
    reply::{Outcome, Rejection, Reply},
    state::{File, FileVersion, Service, ServiceKey, State, Task, TaskSpec},
};

type Key = (FileKind, FileName);

impl State {
    pub(super) fn create_file(
        &mut self,
        entry: Entry,
        key: Key,
        labels: &Labels,
        content: &Content,
        template: bool,
    ) -> Outcome {
        if self.files.contains_key(&key) {
            return Err(Rejection::FileExists { kind: key.0, name: key.1 });
        }
        let first = version(entry, key.0, content, template)?;
        let file = File { labels: labels.clone(), versions: [(1, first)].into(), created: entry.at, updated: entry.at };
        self.removed_files.remove(&key);
        if key.0 == FileKind::Secret {
            self.read_secret_again(&key.1);
        }
        self.files.insert(key, Arc::new(file));
        Ok(Reply::File { version: 1, services: Vec::new() })
    }

    /// Updates a file, and gives the newest version to the services that use it. The version is a template if the
    /// previous one was.
    pub(super) fn update_file(
        &mut self,
        entry: Entry,
        key: Key,
        labels: (&Labels, &[String]),
        content: Option<&Content>,
    ) -> Outcome {
        let newest = self.files.get(&key).and_then(|file| file.versions.values().next_back());
        let template = newest.is_some_and(|newest| newest.template);
        self.change_file(entry, &key, labels, content.map(|content| (content, template)))?;
        let services = self.renew_file(entry, &key)?;
        Ok(Reply::File { version: self.files.get(&key).map_or(0, |file| file.newest()), services })
    }

    /// Unchanged content does not create a version.
    pub(super) fn change_file(
        &mut self,
        entry: Entry,
        key: &Key,
        (labels_add, labels_remove): (&Labels, &[String]),
        content: Option<(&Content, bool)>,
    ) -> Result<(), Rejection> {
        let mut file = self.files.get(key).map(|file| File::clone(file)).ok_or_else(|| unknown(key))?;
        for label in labels_remove {
            file.labels.remove(label);
        }
        file.labels.extend(labels_add.clone());
        if let Some((content, template)) = content.filter(|(content, template)| !file.has(content, *template)) {
            file.versions.insert(file.newest() + 1, version(entry, key.0, content, template)?);
        }
        file.updated = entry.at;
        self.files.insert(key.clone(), Arc::new(file));
        Ok(())
    }

    /// Gives the newest version to all services that use the file, and returns those that had an older one.
    pub(super) fn renew_file(&mut self, entry: Entry, key: &Key) -> Result<Vec<Name>, Rejection> {
        let newest = self.files.get(key).map_or(0, |file| file.newest());
        let mut services = Vec::new();
        for (id, name) in self.users_of_file(key) {
            let Some(service) = self.services.get(&id).filter(|it| it.spec.one_off_of().is_none()) else { continue };
            let (mut spec, version) = (service.spec.clone(), service.version);
            for mount in spec.files_mut().filter(|mount| (mount.kind, &mount.name) == (key.0, &key.1)) {
                mount.version = newest;
            }
            if *self.with_versions(&spec)? != service.spec {
                self.update_service(entry, id, version, &spec, false)?;
                services.push(name);
            }
        }
        Ok(services)
    }

    /// Gives running tasks the new versions of those files that need no restart, so that all tasks of one version keep
    /// an equal spec.
    pub(super) fn renew_live_files(&mut self, id: ServiceId) {
        let Some(service) = self.services.get(&id).filter(|s| s.spec.files().any(FileMount::is_live)) else { return };
        let (container, sidecars) = (Arc::new(service.spec.container.clone()), service.spec.sidecars.clone());
        let version = service.spec_version;
        let tasks: Vec<TaskId> =
            self.tasks_of_service(id).filter(|task| task.spec_version == version).map(|task| task.id).collect();
        let mut new: Option<Arc<TaskSpec>> = None;
        for task in tasks.iter().filter_map(|id| self.tasks.get(id).cloned()).collect::<Vec<_>>() {
            let has_it = |spec: &TaskSpec| spec.container == container && spec.sidecars == sidecars;
            if !has_it(&task.spec) {
                let make = || TaskSpec {
                    container: container.clone(),
                    sidecars: sidecars.clone(),
                    ..TaskSpec::clone(&task.spec)
                };
                let spec = Arc::clone(new.get_or_insert_with(|| Arc::new(make())));
                self.tasks.insert(task.id, Arc::new(Task { spec, ..Task::clone(&task) }));
            }
        }
    }

    pub(super) fn remove_files(&mut self, entry: Entry, kind: FileKind, names: &[FileName]) -> Outcome {
        for name in names {
            let key = (kind, name.clone());
            self.remove_ended_one_offs(entry, &|spec| mounts(spec, &key))?;
            let is_needed = |service: &&Service| {
                let former = self.wanted_versions(service).into_iter().filter_map(|version| service.spec_at(version));
                let mut of_routes = service.spec.routes.iter().flat_map(|route| route.files());
                former.chain([&service.spec]).any(|spec| mounts(spec, &key))
                    || of_routes.any(|file| file == (kind, name))
            };
            let users: Vec<&str> = self.services.values().filter(is_needed).map(|it| it.spec.name.as_str()).collect();
            if !users.is_empty() {
                return Err(Rejection::FileInUse { kind, name: name.clone(), users: users.join(", ") });
            }
            let file = self.files.remove(&key).ok_or_else(|| unknown(&key))?;
            if self.level >= migration::KEEPS_VERSIONS && self.rollbacks_with(&key).next().is_some() {
                self.removed_files.insert(key.clone(), file);
            }
            self.disown_file(&key);
        }
        Ok(Reply::Done)
    }

    /// The services that would have the file after a rollback.
    pub fn rollbacks_with<'s>(&'s self, key: &'s Key) -> impl Iterator<Item = &'s Service> {
        self.services.values().filter(|service| service.rollback_spec().is_some_and(|spec| mounts(spec, key)))
    }

    /// Brings back the removed files that were kept for a rollback to this spec.
    pub(super) fn restore_files(&mut self, spec: &ServiceSpec) {
        for key in spec.files().map(|mount| (mount.kind, mount.name.clone())) {
            if let Some(file) = self.removed_files.remove(&key) {
                self.files.insert(key, file);
            }
        }
    }

    /// The services whose tasks have the file.
    pub fn users_of_file(&self, (kind, name): &Key) -> Vec<(ServiceId, Name)> {
        let users = self.services.with(ServiceKey::File(*kind, name.clone()));
        users.map(|service| (service.id, service.spec.name.clone())).collect()
    }

    /// Returns the spec with a version for each of its files: the newest, if the user has named none. If the service's
    /// tasks have the same content under another number, that number is used, so that they need no restart.
    pub(super) fn with_versions<'s>(&self, spec: &'s ServiceSpec) -> Result<Cow<'s, ServiceSpec>, Rejection> {
        let mut spec = Cow::Borrowed(spec);
        if spec.files().next().is_none() {
            return Ok(spec);
        }
        let service = self.services.named(spec.name.as_str()).filter(|_| self.level >= migration::KEEPS_VERSIONS);
        for mount in spec.to_mut().files_mut() {
            let key = (mount.kind, mount.name.clone());
            let file = self.files.get(&key).ok_or_else(|| unknown(&key))?;
            if mount.version == 0 {
                mount.version = file.newest();
            } else if !file.versions.contains_key(&mount.version) {
                let expected = format!("a version of {} {} that the managers still have", key.0, key.1);
                return Err(Invalid::new("version", mount.version, expected).into());
            }
            let content = |number| file.versions.get(&number).map(|version| (&version.content, version.template));
            let mut had = service.into_iter().flat_map(Service::specs).flat_map(ServiceSpec::files);
            let is_same = |old: &&FileMount| {
                (old.kind, &old.name) == (key.0, &key.1) && content(old.version) == content(mount.version)
            };
            mount.version = had.find(is_same).map_or(mount.version, |old| old.version);
        }
        Ok(spec)
    }

    /// Forgets versions that no service has, and that none would have after a rollback.
    pub(super) fn collect_files(&mut self) {
        let unneeded = self.removed_files.keys().filter(|key| self.rollbacks_with(key).next().is_none());
        for key in unneeded.cloned().collect::<Vec<_>>() {
            self.removed_files.remove(&key);
        }
        if self.files.values().all(|file| file.versions.len() == 1) {
            return;
        }
        let earlier = |service: &Service| -> Vec<(Key, u64)> {
            let specs = service.earlier.iter().map(|earlier| &earlier.spec).chain(service.specs());
            specs.flat_map(ServiceSpec::files).map(|f| ((f.kind, f.name.clone()), f.version)).collect()
        };
        let needed: BTreeSet<(Key, u64)> = self.services.values().flat_map(earlier).collect();
        let stale = self.files.iter().filter_map(|(key, file)| {
            let newest = file.newest();
            let kept = |number: &u64| *number == newest || needed.contains(&(key.clone(), *number));
            let versions = file.versions.iter().filter(|(number, _)| kept(number));
            let versions: BTreeMap<_, _> = versions.map(|(n, v)| (*n, Arc::clone(v))).collect();
            (versions.len() < file.versions.len()).then(|| (key.clone(), File { versions, ..File::clone(file) }))
        });
        for (key, file) in stale.collect::<Vec<_>>() {
            self.files.insert(key, Arc::new(file));
        }
    }
}

fn version(entry: Entry, kind: FileKind, content: &Content, template: bool) -> Result<Arc<FileVersion>, Invalid> {
    let (size, most) = (content.0.len(), kind.max_bytes());
    if size == 0 || size > most {
        return Err(Invalid::new("content", format!("{size} bytes"), format!("1 to {most} bytes")));
    }
    Ok(Arc::new(FileVersion { content: content.clone(), template, created: entry.at }))
}

fn mounts(spec: &ServiceSpec, (kind, name): &Key) -> bool {
    spec.files().any(|mount| (mount.kind, &mount.name) == (*kind, name))
}

fn unknown((kind, name): &Key) -> Rejection {
    not_found(&kind.to_string(), name)
}
