//! A project's file together with what the cluster has of it.

use shoal_client::{Client, projects, services, state::TaskExt as _, wait::tasks};
use shoal_common::service::service_name;
use shoal_common::{Name, setting::ONE_OFF};
use shoal_compose::{Group, Stack};
use shoal_docker::task::row;
use shoal_flags::args::stack;
use shoal_proto::pb;
use std::collections::BTreeSet;
use tonic::Code;

use crate::{
    command::stack::{converge::in_order, find},
    connection::Connection,
    failure::{Exit, Failure},
};

pub(super) struct Project {
    pub(super) client: Client,
    pub(super) name: Name,
    /// `None` if the command has only the project's name.
    pub(super) file: Option<Stack>,
    /// The keys of the file's services, in all profiles.
    pub(super) keys: Vec<String>,
    /// The services of the stack. `None` if the cluster has no such stack.
    pub(super) deployed: Option<BTreeSet<String>>,
}

/// Some or all slots of a service.
pub(super) struct Slots {
    pub(super) service: String,
    /// Such as `shop_db.1`. Empty: all.
    pub(super) named: BTreeSet<String>,
}

impl Slots {
    pub(super) fn has(&self, task: &pb::Task) -> bool {
        self.named.is_empty() || self.named.contains(&task.name)
    }

    /// The names of the slots, or that of the service.
    pub(super) fn names(self) -> Vec<String> {
        if self.named.is_empty() { vec![self.service] } else { self.named.into_iter().collect() }
    }
}

impl Project {
    pub(super) async fn open(daemon: &Connection, flags: &stack::Project) -> Result<Self, Failure> {
        let (name, file, keys) = match (find::project(flags), &flags.project_name) {
            (Err(_), Some(name)) if flags.file.is_empty() => (name.clone(), None, Vec::new()),
            (files, _) => {
                let (loaded, stack) = files?.named()?;
                let keys = loaded.project.services.into_keys().chain(loaded.inactive).collect();
                (stack.name.parse()?, Some(stack), keys)
            }
        };
        let client = daemon.client().await?;
        let deployed = match projects::services(&client, &name).await {
            Err(status) if status.code() == Code::NotFound => None,
            found => Some(found?.into_iter().collect()),
        };
        if deployed.is_none() {
            crate::out::note(format!("the cluster has no stack {name}"));
        }
        Ok(Self { client, name, file, keys, deployed })
    }

    fn groups(&self) -> &[Group] {
        self.file.as_ref().map_or(&[], |file| &file.groups)
    }

    /// The service of the cluster that runs this service of the file.
    fn service(&self, key: &str) -> String {
        Group::service_of(self.groups(), &service_name(self.name.as_str(), key)).to_owned()
    }

    /// The containers of a service's tasks that these words select, or all without words. Each has its key, and its name if it is
    /// a sidecar.
    pub(super) fn parts(&self, service: &str, words: &[String]) -> Vec<(String, Option<String>)> {
        let Some(group) = Group::with(self.groups(), service) else {
            return vec![(self.key(service).to_owned(), None)];
        };
        let named =
            group.members.iter().filter(|it| words.is_empty() || words.iter().any(|word| self.split(word).0 == it.key));
        named.map(|it| (it.key.clone(), (it != group.main()).then(|| it.sidecar()))).collect()
    }

    /// The name of the sidecar that this word selects.
    pub(super) fn sidecar(&self, word: &str) -> Option<String> {
        self.parts(&self.service(self.split(word).0), &[word.to_owned()]).pop()?.1
    }

    /// Says which other services a command for these words acts on too.
    pub(super) fn note_groups(&self, words: &[String]) {
        for group in self.groups() {
            let keys = Vec::from_iter(group.members.iter().map(|it| it.key.as_str()));
            let named = keys.iter().filter(|key| words.iter().any(|word| self.split(word).0 == **key)).count();
            if (1..keys.len()).contains(&named) {
                crate::out::note(format!("{} share a network, so this acts on all of them", keys.join(", ")));
            }
        }
    }

    /// The key of a service in the file.
    pub(super) fn key<'a>(&'a self, service: &'a str) -> &'a str {
        let key = self.keys.iter().find(|key| service_name(self.name.as_str(), key) == service).map(String::as_str);
        key.or_else(|| service.strip_prefix(self.name.as_str())?.strip_prefix('_')).unwrap_or(service)
    }

    /// The key and the slot of `db.1`. A word that is a key of the file has no slot.
    pub(super) fn split<'w>(&self, word: &'w str) -> (&'w str, Option<&'w str>) {
        let is_key = |key: &str| self.keys.iter().any(|it| it == key);
        let is_deployed = |key| self.deployed.iter().any(|all| all.contains(&service_name(self.name.as_str(), key)));
        let slot = find::split_slot(word).filter(|(key, _)| !is_key(word) && (is_key(key) || is_deployed(key)));
        slot.map_or((word, None), |(key, slot)| (key, Some(slot)))
    }

    /// Like [`Self::services`], but a word may be `KEY.SLOT`.
    pub(super) fn slots(&self, words: &[String]) -> Result<Vec<Slots>, Failure> {
        let words = Vec::from_iter(words.iter().map(|word| self.split(word)));
        let services = self.services(&Vec::from_iter(words.iter().map(|(key, _)| (*key).to_owned())))?;
        let with_slots = |service: String| {
            let own = words.iter().filter(|(key, _)| self.service(key) == service);
            let named: Option<_> = own.map(|(_, slot)| slot.map(|slot| format!("{service}.{slot}"))).collect();
            Slots { named: named.unwrap_or_default(), service }
        };
        Ok(services.into_iter().map(with_slots).collect())
    }

    /// The deployed services with these keys, or all if there are no keys. Each comes after those that it depends on.
    pub(super) fn services(&self, keys: &[String]) -> Result<Vec<String>, Failure> {
        let mut names = self.deployed.clone().unwrap_or_default();
        let name = |key: &String| self.service(key);
        let is_unknown = |key: &&String| !names.contains(&name(key)) && !self.keys.contains(key);
        if let Some(key) = keys.iter().find(|key| is_unknown(key) || self.split(key).1.is_some()) {
            return Err(match self.split(key) {
                (service, Some(_)) => {
                    Failure::usage(format!("this command acts on all slots: name {service}, not {key}"))
                }
                (_, None) => Failure::new(Exit::NotFound, format!("the project {} has no service {key}", self.name)),
            });
        }
        names.retain(|it| keys.is_empty() || keys.iter().any(|key| name(key) == *it));
        let services = self.file.iter().flat_map(|stack| stack.project.services.keys());
        let dependencies = services.filter(|name| Group::service_of(self.groups(), name) == *name).flat_map(|name| {
            self.dependencies(name).map(|on| pb::Dependency {
                service: name.clone(),
                on: on.to_owned(),
                until: String::new(),
            })
        });
        Ok(in_order(names, &Vec::from_iter(dependencies)))
    }

    /// The services on which this one depends, as far as the file is known.
    pub(super) fn dependencies(&self, service: &str) -> impl Iterator<Item = &str> {
        let whole = Group::service_of(self.groups(), service).to_owned();
        let members =
            Group::with(self.groups(), service).map(|it| Vec::from_iter(it.members.iter().map(|it| it.name.clone())));
        let own = members
            .unwrap_or_else(|| vec![whole.clone()])
            .into_iter()
            .filter_map(|name| self.file.as_ref()?.project.services.get(&name));
        own.flat_map(|it| it.depends_on.keys())
            .map(|on| Group::service_of(self.groups(), on))
            .filter(move |on| *on != whole)
    }

    /// These keys, and those of all that they need.
    pub(super) fn with_dependencies(&self, keys: &[String]) -> Vec<String> {
        let (mut open, mut all) = (keys.to_vec(), BTreeSet::new());
        while let Some(key) = open.pop() {
            let name = service_name(self.name.as_str(), &key);
            if all.insert(key) {
                open.extend(self.dependencies(&name).map(|it| self.key(it).to_owned()));
            }
        }
        all.into_iter().collect()
    }

    /// The project's jobs that have a task, also those of `compose run`.
    pub(super) async fn running_jobs(&self) -> Result<Vec<pb::ServiceSpec>, Failure> {
        let is_own = |name: &String| {
            self.deployed.iter().any(|all| all.contains(name))
                || self.keys.iter().any(|key| service_name(self.name.as_str(), key) == *name)
        };
        let mut running = Vec::new();
        for spec in services::list(&self.client, &[]).await?.into_iter().filter_map(|it| it.spec) {
            let base = spec.container.as_ref().and_then(|it| ONE_OFF.get(&it.labels));
            // A one-off may have been removed meanwhile.
            if spec.job.is_some()
                && is_own(base.unwrap_or(&spec.name))
                && tasks(&self.client, &spec.name, "").await.unwrap_or_default().iter().any(pb::Task::is_up)
            {
                running.push(spec);
            }
        }
        Ok(running)
    }

    /// The ids of the service's containers, or that of one replica. There is at least one, and those that serve come first.
    pub(super) async fn containers(&self, key: &str, index: Option<u32>) -> Result<Vec<String>, Failure> {
        let mut all = Vec::new();
        for slots in self.slots(&[key.to_owned()])? {
            all.extend(tasks(&self.client, &slots.service, "").await?.into_iter().filter(|task| slots.has(task)));
        }
        all.retain(|task| task.runs() && index.is_none_or(|it| row(task, 0).slot == it.to_string()));
        all.sort_by_cached_key(|task| (!task.serves(), row(task, 0).order));
        if all.is_empty() {
            let which = index.map_or_else(|| "no task".to_owned(), |index| format!("no replica {index}"));
            return Err(Failure::new(Exit::Conflict, format!("{which} of {key} runs: see 'shoal compose ps --all'")));
        }
        Ok(all.iter().map(|task| task.id().to_string()).collect())
    }
}
