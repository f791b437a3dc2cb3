//! The options with which a container can reach beyond its stack. Each needs its own grant.
//!
//! The options of a container are destructured without `..`, so a new one does not compile until it is classified here.

use shoal_common::{
    NetworkId, WorkloadId,
    container::{Networking, RunSpec},
    docker_socket::DockerSocket,
    network::{Driver, NetworkSpec},
    service::{ContainerSpec, HostNamespaces, Mount, MountSource, Privileges, ServiceSpec, Tuning},
    user::{Access, Right},
};

use super::{Object, Rights};
use crate::reply::Rejection;

type Checked = Result<(), Rejection>;

/// Clients name anonymous volumes with at least this many random hexadecimal digits. Any other name may belong to
/// somebody's volume.
const RANDOM_NAME_BYTES: usize = 20;

impl Rights<'_> {
    /// Checks the rights to run a program in a container or change its files. Either gives all the access that the container has.
    pub fn may_enter(self, id: WorkloadId) -> Checked {
        match (self.state.containers.get(&id), self.state.task_with(id)) {
            (Some(container), _) => self.may_run(&container.spec),
            (None, Some(task)) => {
                let object = Object::from(task);
                self.need(Right::Deploy, object, &format_args!("service {}", task.service_name))?;
                let sidecars = task.spec.sidecars.iter().map(|sidecar| &sidecar.container);
                sidecars.chain([&*task.spec.container]).try_for_each(|spec| self.may_have(object, spec, true))?;
                task.networks.iter().try_for_each(|attachment| self.may_join(attachment.network))
            }
            (None, None) => self.need(Right::Admin, Object::All, &id),
        }
    }

    /// Checks `right` for the stack of a task, a sidecar or a standalone container.
    pub fn need_for_workload(self, right: Right, id: WorkloadId) -> Checked {
        match (self.state.containers.get(&id), self.state.task_with(id)) {
            (Some(container), _) => self.need(right, Object::Named(container.spec.name.as_str()), &id),
            (None, Some(task)) => self.need(right, task.into(), &id),
            (None, None) => self.need(right, Object::All, &id),
        }
    }

    pub(super) fn may_deploy_service(self, object: Object<'_>, spec: &ServiceSpec) -> Checked {
        self.need(Right::Deploy, object, &format_args!("service {}", spec.name))?;
        spec.containers().try_for_each(|container| self.may_have(object, container, true))?;
        spec.networks.iter().try_for_each(|attachment| self.may_join(attachment.network))
    }

    pub(super) fn may_run(self, spec: &RunSpec) -> Checked {
        let object = Object::Named(spec.name.as_str());
        self.need(Right::Deploy, object, &format_args!("container {}", spec.name))?;
        self.may_have(object, &spec.container, false)?;
        // A link shows the environment of the other container.
        for link in &spec.links {
            self.need(
                Right::View,
                Object::Named(link.container.as_str()),
                &format_args!("a link to {}", link.container),
            )?;
        }
        spec.ipc_of.map(|other| self.may_enter(other)).transpose()?;
        match &spec.networking {
            Networking::None => Ok(()),
            Networking::Host => self.need(Right::Host, object, &"the host's network"),
            Networking::Own(attachments) => attachments.iter().try_for_each(|one| self.may_join(one.network)),
            // The other container has its own network, so the recursion ends.
            Networking::Of(other) => self.may_enter(*other),
        }
    }

    pub(super) fn may_join(self, network: NetworkId) -> Checked {
        let Some(network) = self.state.networks.get(&network) else { return Ok(()) };
        match &network.spec.driver {
            Driver::Bridge(bridge) if bridge.is_default => Ok(()),
            Driver::Overlay | Driver::Bridge(_) | Driver::Macvlan(_) => {
                self.need(Right::Use, Object::Network(network), &format_args!("network {}", network.name()))
            }
        }
    }

    pub(super) fn may_lay(self, object: Object<'_>, spec: &NetworkSpec) -> Checked {
        self.need(Right::Deploy, object, &format_args!("network {}", spec.name))?;
        match spec.driver {
            Driver::Overlay => Ok(()),
            Driver::Bridge(_) | Driver::Macvlan(_) => {
                self.need(Right::Host, object, &format_args!("a network of driver {}", spec.driver))
            }
        }
    }

    /// Checks the rights for a container spec. `object` is the service or the container that has it.
    fn may_have(self, object: Object<'_>, spec: &ContainerSpec, is_task: bool) -> Checked {
        for (right, what) in privileges(spec) {
            self.need(right, object, &what)?;
        }
        for file in &spec.files {
            let key = (file.kind, file.name.clone());
            self.need(Right::Use, Object::File(&key), &format_args!("{} {}", file.kind, file.name))?;
        }
        spec.mounts.iter().try_for_each(|mount| self.may_mount(object, spec, mount, is_task))
    }

    fn may_mount(self, object: Object<'_>, spec: &ContainerSpec, mount: &Mount, is_task: bool) -> Checked {
        if mount.volume.backing.is_some() {
            self.need(Right::Mounts, object, &format_args!("the volume options of {}", mount.target))?;
        }
        let is_random = |name: &str| name.len() >= RANDOM_NAME_BYTES && name.bytes().all(|b| b.is_ascii_hexdigit());
        match (&mount.source, DockerSocket::of(spec).filter(|_| DockerSocket::is_mounted_by(mount))) {
            (_, Some(DockerSocket::Own(Access::Read))) => self.need(Right::DockerApi, object, &"Docker's API"),
            (_, Some(DockerSocket::Own(Access::Write))) => self.need(Right::Admin, object, &"writing to Docker's API"),
            // Without the label that selects Shoal's own socket, the mount may expose the socket of a real Docker daemon.
            (MountSource::Bind(_), _) if DockerSocket::is_mounted_by(mount) => {
                self.need(Right::Mounts, object, &"a mount of Docker's socket without x-shoal-docker-api: read")
            }
            (MountSource::Bind(path), _) => self.need(Right::Mounts, object, &format_args!("the mount of {path:?}")),
            (MountSource::Tmpfs, _) => Ok(()),
            (MountSource::Anonymous(name), _) if is_task || is_random(name.as_str()) => Ok(()),
            (MountSource::Anonymous(name) | MountSource::Volume(name), _) => {
                self.need(Right::Use, Object::Named(name.as_str()), &format_args!("volume {name}"))
            }
            (MountSource::Template(template), _) => self.may_fill_in(template),
        }
    }

    /// A template can produce any volume name that begins with its fixed prefix.
    fn may_fill_in(self, template: &str) -> Checked {
        let what = format!("volume {template:?}");
        let fixed = template.split("{{").next().unwrap_or_default();
        self.need(Right::Use, Object::Named(&format!("{fixed}*")), &what)?;
        let mut reachable = self.state.name_owners().filter(|stack| format!("{stack}_").starts_with(fixed));
        reachable.try_for_each(|stack| self.need(Right::Use, Object::Stack(stack.as_str()), &what))
    }
}

/// The container's access to its host, apart from mounts.
fn privileges(spec: &ContainerSpec) -> impl Iterator<Item = (Right, &'static str)> {
    let ContainerSpec {
        privileges: Privileges { privileged, cap_add, cap_drop: _, read_only: _ },
        tuning,
        // `may_have` checks these options.
        mounts: _,
        files: _,
        labels: _,
        // These options affect only the container itself.
        image: _,
        entrypoint: _,
        args: _,
        env: _,
        hostname: _,
        workdir: _,
        user: _,
        stop_grace: _,
        ports: _,
        terminal: _,
        dns: _,
        extra_hosts: _,
        stop_signal: _,
        health: _,
    } = spec;
    let Tuning {
        devices,
        unconfined,
        apparmor,
        oom_score_adj,
        host: HostNamespaces { pid, ipc, network },
        // A sysctl of the host's own namespaces is refused for everybody.
        sysctls: _,
        init: _,
        ulimits: _,
        shm_bytes: _,
        groups: _,
        no_new_privileges: _,
        log,
        cpuset: _,
        cpu_shares: _,
        memory_swap_bytes: _,
    } = tuning;
    let all = [
        (*privileged, Right::Capabilities, "--privileged"),
        (*privileged, Right::Devices, "--privileged"),
        (!cap_add.is_empty(), Right::Capabilities, "--cap-add"),
        (*unconfined, Right::Capabilities, "seccomp=unconfined"),
        (apparmor.is_some(), Right::Capabilities, "another profile of AppArmor"),
        (*oom_score_adj < 0, Right::Capabilities, "a negative --oom-score-adj"),
        (!devices.is_empty(), Right::Devices, "--device"),
        (*pid, Right::Host, "--pid host"),
        (*ipc, Right::Host, "--ipc host"),
        (*network, Right::Host, "the host's network"),
        // The connection comes from the host's own address.
        (log.names_a_server(), Right::Host, "a syslog-address"),
    ];
    all.into_iter().filter_map(|(is_set, right, what)| is_set.then_some((right, what)))
}
