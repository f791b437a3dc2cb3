//! The spec that all tasks of one version of a service have in common. They share it in memory, and a snapshot contains
//! it once: a service may have 50,000 tasks that differ in little more than their addresses.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use shoal_common::{LogIndex, ServiceId, TaskId, service::ServiceSpec, setting::NEVER_PULLS};
use std::{collections::BTreeMap, sync::Arc};

use super::{Service, State, Task, TaskSpec};
use crate::{migration, table::Table};

impl State {
    /// The spec for a new task of this service. Tasks of the same version share it. Before level 6, only the newest
    /// task is compared.
    pub(crate) fn task_spec(&self, service: ServiceId, version: LogIndex, spec: &ServiceSpec) -> Arc<TaskSpec> {
        let tasks = self.tasks_by_service.range((service, TaskId(0))..=(service, TaskId(u64::MAX)));
        let newest = tasks.rev().take(if self.level >= migration::KEEPS_VERSIONS { usize::MAX } else { 1 });
        let same = newest.filter_map(|(_, task)| self.tasks.get(task)).find(|task| task.spec_version == version);
        same.map_or_else(|| Arc::new(TaskSpec::of(spec, !self.has_first_rules())), |task| Arc::clone(&task.spec))
    }

    /// The label belongs to no version, so setting it replaces no task.
    pub(crate) fn never_pulls(&self, service: &Service) -> bool {
        self.level >= migration::FOLLOWS_COMPOSE && NEVER_PULLS.is_on(&service.spec.labels)
    }
}

type Version = (ServiceId, LogIndex);

#[derive(Serialize)]
struct Written<'a> {
    specs: BTreeMap<Version, &'a TaskSpec>,
    tasks: &'a Table<TaskId, Arc<Task>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Read {
    specs: BTreeMap<Version, Arc<TaskSpec>>,
    /// The tasks, without their specs.
    tasks: BTreeMap<TaskId, Task>,
}

pub(crate) fn serialize<S: Serializer>(tasks: &Table<TaskId, Arc<Task>>, to: S) -> Result<S::Ok, S::Error> {
    let specs = tasks.values().map(|task| ((task.service, task.spec_version), &*task.spec)).collect();
    Written { specs, tasks }.serialize(to)
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Table<TaskId, Arc<Task>>, D::Error> {
    let Read { specs, tasks } = Read::deserialize(from)?;
    let with_spec = |(id, task): (TaskId, Task)| {
        let spec = specs.get(&(task.service, task.spec_version));
        let spec = spec.ok_or_else(|| D::Error::custom(format!("the spec of {id} is missing")))?;
        Ok((id, Arc::new(Task { spec: Arc::clone(spec), ..task })))
    };
    tasks.into_iter().map(with_spec).collect()
}
