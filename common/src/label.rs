//! The labels that say what an object is. Users cannot set those that say who a container is, or who has caused an event.
//! [`crate::setting`] has the labels that change a behaviour.

use crate::{Invalid, name::Labels};

pub const TASK: &str = "shoal.task";
pub const TASK_NAME: &str = "shoal.task.name";
pub const SERVICE: &str = "shoal.service";
pub const SERVICE_NAME: &str = "shoal.service.name";
/// On the container of a sidecar, beside [`SERVICE`]: the name of its task.
pub const SIDECAR_OF: &str = "shoal.sidecar.of";
/// The name of a standalone container.
pub const CONTAINER_NAME: &str = "shoal.container.name";
/// The sequence number of the user's `start` that created a standalone container, or of a task's restart.
pub const START: &str = "shoal.start";
/// On the container of a task: the paths whose volumes without a name end with it, one in each line.
pub const DISPOSABLE: &str = "shoal.task.disposable";
/// A line of [`DISPOSABLE`]. On a task's container, the slot gets no volume once the task is no longer assigned. On a
/// standalone container, the user has asked to remove its volumes with it.
pub const ALL_PATHS: &str = "*";
/// The attribute of an event that names the user who has caused it.
pub const USER: &str = "shoal.user";

/// The stack of a service, of its containers and of its volumes, as in Docker.
pub const STACK: &str = "com.docker.stack.namespace";
/// On a service: its image as its stack file names it. Only the clients that read such a file set it.
pub const STACK_IMAGE: &str = "com.docker.stack.image";
/// On a volume that its user has not named, and that no slot can claim.
pub const ANONYMOUS: &str = "shoal.volume.anonymous";
/// On a volume that had no name: its path in the container.
pub const UNNAMED: &str = "shoal.volume.path";

const RESERVED: [&str; 7] = [TASK, TASK_NAME, SERVICE, SERVICE_NAME, CONTAINER_NAME, START, USER];

/// The labels without the reserved ones, which a spec from an earlier release may have.
pub fn without_reserved(labels: &Labels) -> Labels {
    labels.iter().filter(|(key, _)| !RESERVED.contains(&key.as_str())).map(|(k, v)| (k.clone(), v.clone())).collect()
}

/// Refuses a reserved label, unless the container has it already in `before`.
pub fn refuse_reserved(labels: &Labels, before: &[&Labels]) -> Result<(), Invalid> {
    let is_new = |key: &&str| labels.contains_key(*key) && !before.iter().any(|had| had.contains_key(*key));
    match RESERVED.into_iter().find(is_new) {
        Some(key) => Err(Invalid::because("label", key, "Shoal sets this label itself; choose another key")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_label_is_refused_when_it_is_new_and_ignored_when_it_is_old() {
        let labels: Labels = [USER, "shoal.docker-api"].map(|key| (key.to_owned(), "bob".to_owned())).into();
        assert_eq!(refuse_reserved(&labels, &[]).unwrap_err().value, USER);
        assert_eq!(refuse_reserved(&labels, &[&labels]), Ok(()));
        assert_eq!(Vec::from_iter(without_reserved(&labels).into_keys()), ["shoal.docker-api"]);
    }
}
