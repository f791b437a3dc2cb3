//! Describes containers and images with the details that only their host knows.

use shoal_common::{WorkloadId, assignment::Assignment, health::Health, service::MountSource, task::TaskState};
use shoal_image::Images;
use shoal_proto::pb;
use shoal_runtime::{ContainerState, Error, Image};
use std::{collections::BTreeMap, path::Path};

use crate::{Host, containers};

pub(super) fn container(host: &Host, assignment: &Assignment, asked: pb::Asked) -> pb::Description {
    let runtime = host.runtime();
    let pb::Asked { container, image: reference, with_settings } = asked;
    let id = containers::id(WorkloadId(container));
    let made_from = match runtime.image_of(&id) {
        Err(Error::NoSuchContainer(_)) => runtime.images().inspect(&reference).ok(),
        found => found.ok(),
    };
    let image = made_from.map(|made_from| image(runtime.images(), made_from, reference));
    let volume_paths = volume_paths(host, assignment, WorkloadId(container));
    let wiring = host.wiring(WorkloadId(container));
    let Ok(status) = runtime.status(&id) else {
        return pb::Description { container, image, wiring, volume_paths, ..Default::default() };
    };
    let running = matches!(status.state, ContainerState::Running { .. });
    let task = assignment.tasks.get(&WorkloadId(container)).filter(|_| running && status.probe.is_some());
    let state = task.map(|task| host.task_state(WorkloadId(container)).unwrap_or(task.known));
    let settings = runtime.command(&id).ok().filter(|_| with_settings).map(|(args, env)| pb::StartedWith {
        labels: status.labels,
        hostname: status.hostname,
        args,
        env,
    });
    pb::Description {
        container,
        image,
        oom_killed: matches!(status.state, ContainerState::Exited(exit) if exit.oom),
        running,
        paused: running && runtime.is_paused(&id),
        started_at_ms: status.started_at_ms.unwrap_or(0),
        task_health: state.map(|state| health(state).to_string()).unwrap_or_default(),
        settings,
        wiring,
        file_warnings: Vec::new(),
        volume_paths,
    }
}

/// The paths of the volumes that the container's spec names, or that it has mounted.
fn volume_paths(host: &Host, assignment: &Assignment, id: WorkloadId) -> BTreeMap<String, String> {
    let of_task = assignment.tasks.get(&id).map(|task| &*task.container);
    let spec = of_task.or_else(|| assignment.containers.get(&id).map(|container| &container.spec.container));
    let made = host.runtime().status(&containers::id(id)).map(|status| status.options.mounts).unwrap_or_default();
    let made = made.into_iter().filter_map(|mount| {
        let shoal_runtime::MountSource::Volume(name) = mount.source else { return None };
        Some((mount.target, name))
    });
    let made = BTreeMap::from_iter(made);
    let named = spec.iter().flat_map(|spec| &spec.mounts).filter_map(|mount| match &mount.source {
        MountSource::Template(text) => Some((text.clone(), made.get(Path::new(&mount.target))?.clone())),
        // That of a task lies in its container's directory.
        MountSource::Anonymous(_) if of_task.is_some() => None,
        MountSource::Volume(name) | MountSource::Anonymous(name) => Some((name.to_string(), name.to_string())),
        MountSource::Bind(_) | MountSource::Tmpfs | MountSource::Sent(_) => None,
    });
    let all = named.chain(made.values().map(|name| (name.clone(), name.clone())));
    all.map(|(source, name)| (source, host.runtime().volume_path(&name).display().to_string())).collect()
}

/// Derives a task's health from its state. A task with a health check counts as running only after its first success.
fn health(known: TaskState) -> Health {
    if known < TaskState::Running {
        Health::Starting
    } else if known == TaskState::Unhealthy {
        Health::Unhealthy
    } else {
        Health::Healthy
    }
}

pub(super) fn image(images: &Images, image: Image, reference: String) -> pb::InspectImageReply {
    let is_loaded = images.is_loaded(&image);
    let repo_digest = images.repo_digest(&image).map(|name| name.to_string()).unwrap_or_default();
    let platform = image.config.platform().map(String::from).unwrap_or_default();
    let run = image.config.config;
    pb::InspectImageReply {
        image: Some(pb::Image { id: image.id, references: vec![reference], size_bytes: 0, created_ms: 0 }),
        exposed_ports: run.exposed_ports.unwrap_or_default().into_keys().collect(),
        entrypoint: run.entrypoint.unwrap_or_default(),
        cmd: run.cmd.unwrap_or_default(),
        env: run.env.unwrap_or_default(),
        user: run.user.unwrap_or_default(),
        workdir: run.working_dir.unwrap_or_default(),
        volumes: run.volumes.unwrap_or_default().into_keys().collect(),
        labels: run.labels.unwrap_or_default().into_iter().collect(),
        stop_signal: run.stop_signal.unwrap_or_default(),
        health: run.healthcheck.map(|check| check.read().into()),
        is_loaded,
        platform,
        repo_digest,
    }
}
