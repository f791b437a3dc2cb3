//! The options with which a service, a container or a network can reach beyond its stack. Each needs its own grant.
//!
//! All specs are destructured without `..`, so a new field does not compile until it is classified here.

use shoal_common::{
    Level, NetworkId, WorkloadId,
    container::{Attachment, Networking, PortSpec, RunSpec},
    docker_socket::DockerSocket,
    file::FileMount,
    network::{Driver, NetworkSpec},
    route::{HostName, Route},
    service::{
        ContainerSpec, HostNamespaces, Mount, MountSource, NetworkAttachment, Privileges, Publish, ServiceSpec,
        Sidecar, Tuning, VolumeName, VolumeOptions,
    },
    user::{Access, Right},
};
use std::{net::IpAddr, ops::Bound};

use super::{Object, Rights};
use crate::{
    reply::Rejection,
    state::{Container, Network, Shared, Task},
};

type Checked = Result<(), Rejection>;

/// Clients name anonymous volumes with at least this many random hexadecimal digits. Any other name may belong to
/// somebody's volume.
const RANDOM_NAME_BYTES: usize = 20;

impl Rights<'_> {
    /// Checks the rights to run a program in a container or change its files. Either gives all the access that the container has.
    pub fn may_enter(self, id: WorkloadId) -> Checked {
        match self.workload(id) {
            (Some(container), _) => self.may_run(&container.spec),
            (None, Some(task)) => {
                let object = Object::from(task);
                self.need(Right::Deploy, object, &format_args!("service {}", task.service_name))?;
                let sidecars = task.spec.sidecars.iter().map(|sidecar| &sidecar.container);
                sidecars.chain([&*task.spec.container]).try_for_each(|spec| self.may_have(object, spec, true))?;
                if let Some(service) = self.state.services.get(&task.service).filter(|_| self.keeps_owners()) {
                    service.spec.routes.iter().try_for_each(|route| self.may_route(&route.host))?;
                    service.spec.publish.iter().try_for_each(|port| self.may_bind(port.host_ip))?;
                }
                task.networks.iter().try_for_each(|attachment| self.may_join(attachment.network))
            }
            (None, None) => self.need(Right::Admin, Object::All, &id),
        }
    }

    /// Checks `right` for the stack of a task, a sidecar or a standalone container.
    pub fn need_for_workload(self, right: Right, id: WorkloadId) -> Checked {
        match self.workload(id) {
            (Some(container), _) => self.need(right, container.into(), &id),
            (None, Some(task)) => self.need(right, task.into(), &id),
            (None, None) => self.need(right, Object::All, &id),
        }
    }

    /// The container or the task with this id. The refusal for one that the caller may not see is that for an unknown id.
    fn workload(&self, id: WorkloadId) -> (Option<&Container>, Option<&Task>) {
        let container = self.state.containers.get(&id).map(AsRef::as_ref).filter(|it| self.sees(*it));
        (container, self.state.task_with(id).filter(|it| self.sees(*it)))
    }

    pub(super) fn may_deploy_service(self, object: Object<'_>, spec: &ServiceSpec) -> Checked {
        let ServiceSpec {
            name,
            container,
            sidecars,
            networks,
            publish,
            routes,
            // The label of a stack is judged with the command, and resources by the quotas.
            labels: _,
            mode: _,
            resources: _,
            // Admins decide which generic resources a host offers.
            generic: _,
            // These settings affect only the service itself.
            endpoint_mode: _,
            restart: _,
            placement: _,
            update: _,
            rollback: _,
            forced: _,
            job: _,
            allowed: _,
            resolve_early: _,
            snapshots: _,
        } = spec;
        self.need(Right::Deploy, object, &format_args!("service {name}"))?;
        let sidecars = sidecars.iter().map(|Sidecar { container, name: _, resources: _, member: _ }| container);
        [container].into_iter().chain(sidecars).try_for_each(|container| self.may_have(object, container, true))?;
        // The effect of a command judges the names of routes.
        for (kind, name) in routes.iter().flat_map(Route::files) {
            self.need(Right::Use, Object::File(&(kind, name.clone())), &format_args!("{kind} {name}"))?;
        }
        // The effect of a command shows which aliases are new.
        networks.iter().try_for_each(|NetworkAttachment { network, aliases: _, fixed: _ }| self.may_join(*network))?;
        publish
            .iter()
            .try_for_each(|Publish { host_ip, published: _, target: _, protocol: _, mode: _ }| self.may_bind(*host_ip))
    }

    pub(super) fn may_run(self, spec: &RunSpec) -> Checked {
        let RunSpec {
            name,
            container,
            networking,
            ports,
            links,
            ipc_of,
            resources: _,
            exposed: _,
            restart: _,
            auto_remove: _,
            kind: _,
        } = spec;
        let object = Object::Named(name.as_str());
        self.need(Right::Deploy, object, &format_args!("container {name}"))?;
        self.may_have(object, container, false)?;
        for PortSpec { host_ip, host_port: _, host_port_last: _, container_port: _, protocol: _ } in ports {
            self.may_bind(*host_ip)?;
        }
        // A link shows the environment of the other container.
        let to_link = if self.state.level >= Level::V0_5 { Right::Deploy } else { Right::View };
        for link in links {
            self.need(to_link, Object::Named(link.container.as_str()), &format_args!("a link to {}", link.container))?;
        }
        ipc_of.map(|other| self.may_enter(other)).transpose()?;
        match networking {
            Networking::None => Ok(()),
            Networking::Host => self.need(Right::Host, object, &"the host's network"),
            Networking::Own(attachments) => attachments.iter().try_for_each(|attachment| {
                // An address that is in use is refused for everybody, and a link here is only an alias.
                let Attachment { network, aliases: _, v4: _, v6: _, mac: _, gw_priority: _, links: _ } = attachment;
                self.may_join(*network)
            }),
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

    /// Checks the right to give an alias or a hostname on a network. On another stack's network, `bank_db` is bank's.
    pub(super) fn may_name(self, network: NetworkId, name: &str) -> Checked {
        let is_foreign = |network: &Network| {
            !network.spec.driver.is_default_bridge() && !self.has(Right::Deploy, Object::Network(network))
        };
        let name = name.to_ascii_lowercase();
        if self.state.stack_with_prefix_of(&name).is_none()
            || !self.state.networks.get(&network).is_some_and(is_foreign)
        {
            return Ok(());
        }
        self.need(Right::Deploy, Object::Named(&name), &format_args!("the DNS name {name}"))
    }

    /// A name, with all its paths, belongs to the stack that has routed it first, or to which an admin has passed it.
    /// A new name takes requests from its wildcard, and a new wildcard keeps others from names beside their own.
    pub(super) fn may_route(self, host: &HostName) -> Checked {
        let Some(domain) =
            self.state.domains.get(host).map(AsRef::as_ref).or(self.state.wildcard_over(host).map(|it| it.1))
        else {
            let mut below = self.state.names_below(host);
            return match host.is_wildcard() && below.any(|name| self.may_route(name).is_err()) {
                true => Err(Rejection::NameNotGranted { caller: self.caller(), host: host.to_string() }),
                false => Ok(()),
            };
        };
        let stacks = || domain.stacks.iter().map(|stack| Object::Stack(stack.as_str()));
        if stacks().any(|stack| self.has(Right::Use, stack)) {
            return Ok(());
        }
        let known = stacks().find(|stack| self.sees(*stack));
        if known.is_none() && !domain.stacks.is_empty() && self.keeps_owners() {
            return Err(Rejection::NameNotGranted { caller: self.caller(), host: host.to_string() });
        }
        self.need(
            Right::Use,
            known.unwrap_or(Object::All),
            &format_args!("the name {host}, which another stack has routed"),
        )
    }

    /// Checks the right to publish a port at one address.
    fn may_bind(self, address: Option<IpAddr>) -> Checked {
        match address.filter(|address| self.state.owners.contains_key(&Shared::Address(*address))) {
            Some(address) => self.need(
                Right::Use,
                Object::Address(address),
                &format_args!("a port of another stack's address {address}"),
            ),
            None => Ok(()),
        }
    }

    pub(super) fn may_lay(self, object: Object<'_>, spec: &NetworkSpec) -> Checked {
        // The effect of a command shows which subnets the network has got.
        let NetworkSpec {
            name,
            driver,
            subnets: _,
            ipv6: _,
            allow_overlap: _,
            internal: _,
            attachable: _,
            mtu: _,
            labels: _,
            encrypted: _,
            ipv6_is_outgoing: _,
            hosts: _,
            spared: _,
            host_access,
        } = spec;
        self.need(Right::Deploy, object, &format_args!("network {name}"))?;
        if *host_access {
            self.need(Right::Admin, Object::All, &format_args!("host access to network {name}"))?;
        }
        match driver {
            Driver::Overlay => Ok(()),
            Driver::Bridge(_) | Driver::Macvlan(_) => {
                self.need(Right::Host, object, &format_args!("a network of driver {driver}"))
            }
        }
    }

    /// Checks a right for the data of a volume. A volume with options of mount(8) shows a part of its host or of the
    /// host's network, so it also needs `mounts` for `user`, whoever has created it.
    pub fn may_open(self, right: Right, volume: &str, user: Object<'_>) -> Checked {
        self.need(right, Object::Volume(volume), &format_args!("volume {volume}"))?;
        self.may_have_options(user, volume, |name| name == volume)
    }

    /// Checks `mounts` if any host has a volume with options whose name begins with `prefix`, and fits.
    fn may_have_options(self, object: Object<'_>, prefix: &str, fits: impl Fn(&str) -> bool) -> Checked {
        if !self.confines() || self.has(Right::Mounts, object) {
            return Ok(());
        }
        let start = prefix.parse().map_or(Bound::Unbounded, Bound::<VolumeName>::Included);
        let mut volumes = self.state.volumes.values().flat_map(|volumes| {
            volumes.range((start.as_ref(), Bound::Unbounded)).take_while(|(name, _)| name.as_str().starts_with(prefix))
        });
        match volumes.find(|(name, backing)| backing.is_some() && fits(name.as_str())) {
            Some((name, _)) => {
                self.need(Right::Mounts, object, &format_args!("the options with which volume {name} was created"))
            }
            None => Ok(()),
        }
    }

    /// Checks the rights for a container spec. `object` is the service or the container that has it.
    fn may_have(self, object: Object<'_>, spec: &ContainerSpec, is_task: bool) -> Checked {
        for (right, what) in privileges(spec, self.confines()) {
            self.need(right, object, &what)?;
        }
        if self.keeps_owners() {
            self.may_read_image(&spec.image)?;
        }
        for FileMount { kind, name, version: _, target: _, uid: _, gid: _, mode: _, on_change: _ } in &spec.files {
            self.need(Right::Use, Object::File(&(*kind, name.clone())), &format_args!("{kind} {name}"))?;
        }
        spec.mounts.iter().try_for_each(|mount| self.may_mount(object, spec, mount, is_task))
    }

    fn may_mount(self, object: Object<'_>, spec: &ContainerSpec, mount: &Mount, is_task: bool) -> Checked {
        let Mount { source, target, volume, read_only: _, bind: _, tmpfs: _ } = mount;
        let VolumeOptions { backing, labels: _, no_copy: _, subpath: _, anywhere: _ } = volume;
        if backing.is_some() {
            self.need(Right::Mounts, object, &format_args!("the volume options of {target}"))?;
        }
        mount.merged_upload().map_or(Ok(()), |upload| self.may_pull(upload))?;
        let is_random = |name: &str| name.len() >= RANDOM_NAME_BYTES && name.bytes().all(|b| b.is_ascii_hexdigit());
        match (source, DockerSocket::of(spec).filter(|_| DockerSocket::is_mounted_by(mount))) {
            (_, Some(DockerSocket::Own(Access::Read))) => self.need(Right::DockerApi, object, &"Docker's API"),
            (_, Some(DockerSocket::Own(Access::Write))) => self.need(Right::Admin, object, &"writing to Docker's API"),
            // Without the label that selects Shoal's own socket, the mount may expose the socket of a real Docker daemon.
            (MountSource::Bind(_), _) if DockerSocket::is_mounted_by(mount) => {
                self.need(Right::Mounts, object, &"a mount of Docker's socket without x-shoal-docker-api: read")
            }
            (MountSource::Bind(path), _) => self.need(Right::Mounts, object, &format_args!("the mount of {path:?}")),
            (MountSource::Tmpfs, _) => Ok(()),
            (MountSource::Sent(upload), _) => self.may_pull(upload),
            (MountSource::Anonymous(_), _) if is_task => Ok(()),
            (MountSource::Anonymous(name), _)
                if is_random(name.as_str()) && !self.state.owners.contains_key(&Shared::Volume(name.clone())) =>
            {
                self.may_have_options(object, name.as_str(), |other| other == name.as_str())
            }
            (MountSource::Anonymous(name) | MountSource::Volume(name), _) => {
                self.may_open(Right::Use, name.as_str(), object)
            }
            (MountSource::Template(template), _) => self.may_fill_in(object, template),
        }
    }

    /// A template can produce any volume name that begins with its fixed prefix.
    fn may_fill_in(self, object: Object<'_>, template: &str) -> Checked {
        let what = format!("volume {template:?}");
        let fixed = template.split("{{").next().unwrap_or_default();
        self.need(Right::Use, Object::Named(&format!("{fixed}*")), &what)?;
        // The refusal must not name what the template could reach.
        let need = |reached| {
            if self.confines() && !self.knows_of(reached) {
                self.need(Right::Use, Object::All, &what)
            } else {
                self.need(Right::Use, reached, &what)
            }
        };
        let mut stacks = self.state.name_owners().filter(|stack| format!("{stack}_").starts_with(fixed));
        stacks.try_for_each(|stack| need(Object::Stack(stack.as_str())))?;
        for shared in self.state.owners.keys() {
            if let Shared::Volume(name) = shared
                && name.as_str().starts_with(fixed)
            {
                need(Object::Volume(name.as_str()))?;
            }
        }
        self.may_have_options(object, fixed, |_| true)
    }
}

/// The container's access to its host, apart from mounts.
fn privileges(spec: &ContainerSpec, judges_ulimits: bool) -> impl Iterator<Item = (Right, &'static str)> {
    let ContainerSpec {
        privileges: Privileges { privileged, cap_add, cap_drop: _, read_only: _ },
        tuning,
        // `may_have` checks these options.
        mounts: _,
        files: _,
        labels: _,
        image: _,
        // These options affect only the container itself.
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
        has_no_network: _,
        unconfined,
        apparmor,
        oom_score_adj,
        ulimits,
        host: HostNamespaces { pid, ipc, network },
        // A sysctl of the host's own namespaces is refused for everybody.
        sysctls: _,
        init: _,
        shm_bytes: _,
        groups: _,
        no_new_privileges: _,
        log,
        cpuset: _,
        cpu_shares: _,
        memory_swap_bytes: _,
    } = tuning;
    // Both limits are 0 by default. Above that, a process can take the CPU from all others, as with CAP_SYS_NICE.
    let has_priority = ulimits.iter().any(|limit| matches!(limit.name.as_str(), "rtprio" | "nice") && limit.hard > 0);
    let all = [
        (*privileged, Right::Capabilities, "--privileged"),
        (*privileged, Right::Devices, "--privileged"),
        (!cap_add.is_empty(), Right::Capabilities, "--cap-add"),
        (*unconfined, Right::Capabilities, "seccomp=unconfined"),
        (apparmor.is_some(), Right::Capabilities, "another profile of AppArmor"),
        (*oom_score_adj < 0, Right::Capabilities, "a negative --oom-score-adj"),
        (judges_ulimits && has_priority, Right::Capabilities, "a --ulimit for rtprio or nice"),
        (!devices.is_empty(), Right::Devices, "--device"),
        (*pid, Right::Host, "--pid host"),
        (*ipc, Right::Host, "--ipc host"),
        (*network, Right::Host, "the host's network"),
        // The connection comes from the host's own address.
        (log.names_a_server(), Right::Host, "a syslog-address"),
    ];
    all.into_iter().filter_map(|(is_set, right, what)| is_set.then_some((right, what)))
}
