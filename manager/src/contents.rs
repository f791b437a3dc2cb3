//! Who sees what may hold passwords: environments, command lines, configs, the options of mounts, and the output of health checks and of
//! the commands of snapshots.
//!
//! Specs are destructured without `..`, so a new field does not compile until it is judged here.

use shoal_common::{
    health::{CHECK_AWAITED, CHECK_FAILED},
    snapshot::COMMAND_FAILED,
    user::{Access, Principal},
};
use shoal_proto::pb;
use std::collections::BTreeMap;

/// Stands for a command. An empty one would mean that the image's applies.
const HIDDEN: &str = "(hidden)";

/// How much of an object's contents a caller sees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sight {
    Contents,
    /// The names of variables.
    Names,
    /// Programs such as nginx-proxy would take an empty variable for a setting.
    Nothing,
}

impl Sight {
    /// Contents are for whoever may deploy the object's stack. Whoever can open a socket of the host is root there.
    pub(crate) fn of(principal: Principal, may_deploy: impl FnOnce() -> bool) -> Self {
        match principal {
            Principal::Root | Principal::DockerApi(_) | Principal::Container(_, Access::Write) => Self::Contents,
            Principal::User(_) if may_deploy() => Self::Contents,
            Principal::User(_) => Self::Names,
            Principal::Container(_, Access::Read) | Principal::Stranger => Self::Nothing,
        }
    }

    pub(crate) fn narrow_service(self, service: &mut pb::Service) {
        let earlier = service.earlier.iter_mut().filter_map(|earlier| earlier.spec.as_mut());
        service.spec.iter_mut().chain(earlier).for_each(|spec| self.narrow_service_spec(spec));
        service.update.iter_mut().for_each(|update| self.narrow_message(&mut update.message));
        self.narrow_message(&mut service.waits_for);
    }

    pub(crate) fn narrow_container(self, container: &mut pb::Container) {
        container.spec.iter_mut().flat_map(|spec| &mut spec.container).for_each(|spec| self.narrow_spec(spec));
        container.status.iter_mut().for_each(|status| self.narrow_message(&mut status.message));
    }

    pub(crate) fn narrow_description(self, described: &mut pb::Description) {
        if let Some(pb::StartedWith { args, env, labels: _, hostname: _ }) = &mut described.settings {
            self.narrow_words(args);
            self.narrow_variables(env);
        }
        described.image.iter_mut().for_each(|image| self.narrow_image(image));
    }

    pub(crate) fn narrow_image(self, image: &mut pb::InspectImageReply) {
        self.narrow_variables(&mut image.env);
        self.narrow_words(&mut image.entrypoint);
        self.narrow_words(&mut image.cmd);
        image.health.iter_mut().for_each(|check| self.narrow_check(check));
    }

    pub(crate) fn narrow_processes(self, stats: &mut pb::ContainerStats) {
        stats.processes.iter_mut().for_each(|process| self.narrow_line(&mut process.command));
    }

    fn narrow_service_spec(self, spec: &mut pb::ServiceSpec) {
        let pb::ServiceSpec {
            container,
            sidecars,
            snapshots,
            // Proxies are configured by labels, and a route only names the secrets of its guard and its certificate.
            labels: _,
            routes: _,
            // These are names, numbers and addresses.
            name: _,
            mode: _,
            endpoint_mode: _,
            networks: _,
            resources: _,
            restart: _,
            placement: _,
            update: _,
            publish: _,
            forced: _,
            rollback: _,
            job: _,
            generic: _,
            allow_from: _,
            allow_to: _,
            resolve_early: _,
        } = spec;
        let sidecars = sidecars
            .iter_mut()
            .filter_map(|pb::Sidecar { container, name: _, resources: _, member: _ }| container.as_mut());
        container.iter_mut().chain(sidecars).for_each(|container| self.narrow_spec(container));
        if let Some(pb::SnapshotPolicy { before, every_ms: _, keep_ms: _, recover_after_ms: _ }) = snapshots {
            self.narrow_line(before);
        }
    }

    fn narrow_spec(self, spec: &mut pb::ContainerSpec) {
        let pb::ContainerSpec {
            env,
            entrypoint,
            args,
            health,
            mounts,
            // Proxies are configured by labels.
            labels: _,
            // No option of a log takes a credential.
            log_driver: _,
            log_options: _,
            // These are names, paths, numbers and switches.
            image: _,
            has_entrypoint: _,
            hostname: _,
            workdir: _,
            user: _,
            stop_grace_ms: _,
            ports: _,
            tty: _,
            stdin: _,
            dns_servers: _,
            dns_search: _,
            dns_options: _,
            extra_hosts: _,
            privileged: _,
            cap_add: _,
            cap_drop: _,
            read_only: _,
            stop_signal: _,
            init: _,
            ulimits: _,
            sysctls: _,
            devices: _,
            shm_bytes: _,
            groups: _,
            no_new_privileges: _,
            unconfined: _,
            oom_score_adj: _,
            files: _,
            apparmor: _,
            cpuset: _,
            cpu_shares: _,
            memory_swap_bytes: _,
            host_pid: _,
            host_ipc: _,
            host_network: _,
        } = spec;
        match self {
            Self::Contents => {}
            Self::Names => env.values_mut().for_each(String::clear),
            Self::Nothing => env.clear(),
        }
        self.narrow_words(entrypoint);
        self.narrow_words(args);
        health.iter_mut().for_each(|check| self.narrow_check(check));
        mounts.iter_mut().for_each(|mount| self.narrow_options(&mut mount.volume_options));
    }

    /// Even the first word may be a password, as in `PASSWORD=x program`.
    fn narrow_words(self, words: &mut Vec<String>) {
        if self != Self::Contents && !words.is_empty() {
            *words = vec![HIDDEN.to_owned()];
        }
    }

    fn narrow_line(self, line: &mut String) {
        if self != Self::Contents && !line.is_empty() {
            HIDDEN.clone_into(line);
        }
    }

    /// The first word is the kind of the check. Clients read from it whether there is one.
    fn narrow_check(self, check: &mut pb::HealthCheck) {
        let mut command = check.test.split_off(check.test.len().min(1));
        self.narrow_words(&mut command);
        check.test.append(&mut command);
    }

    /// Each variable is `KEY=VALUE`.
    fn narrow_variables(self, variables: &mut Vec<String>) {
        match self {
            Self::Contents => {}
            Self::Names => variables.iter_mut().for_each(|it| it.truncate(it.find('=').map_or(it.len(), |at| at + 1))),
            Self::Nothing => variables.clear(),
        }
    }

    /// `o` has the options of mount(8), such as the password of a share.
    pub(crate) fn narrow_options(self, options: &mut BTreeMap<String, String>) {
        if self != Self::Contents {
            options.remove("o");
        }
    }

    /// The message of a starting or unhealthy task ends with the output of its check, which often repeats its variables.
    pub(crate) fn narrow_message(self, message: &mut String) {
        for start in [CHECK_FAILED, CHECK_AWAITED, COMMAND_FAILED].into_iter().filter(|_| self != Self::Contents) {
            message.truncate(message.find(start).map_or(message.len(), |at| at + start.len()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_viewer_gets_names_and_a_container_not_even_those() {
        let pair = |key: &str, value: &str| BTreeMap::from([(key.to_owned(), value.to_owned())]);
        for (sight, has_names, has_values) in
            [(Sight::Contents, true, true), (Sight::Names, true, false), (Sight::Nothing, false, false)]
        {
            let mount = pb::Mount { volume_options: pair("o", "pass=hunter2"), ..Default::default() };
            let spec = pb::ContainerSpec { env: pair("KEY", "hunter2"), mounts: vec![mount], ..Default::default() };
            let mut container = pb::Container {
                spec: Some(pb::RunSpec { container: Some(spec), ..Default::default() }),
                status: Some(pb::RunStatus { message: format!("{CHECK_FAILED}: hunter2"), ..Default::default() }),
                ..Default::default()
            };
            let mut error = format!("{COMMAND_FAILED}: hunter2");
            sight.narrow_message(&mut error);
            assert_eq!(error.contains("hunter2"), has_values);
            let mut variables = vec!["KEY=hunter2=a".to_owned()];
            sight.narrow_container(&mut container);
            sight.narrow_variables(&mut variables);
            let shown = format!("{container:?} {variables:?}");
            assert_eq!(shown.matches("KEY").count(), if has_names { 2 } else { 0 }, "{shown}");
            assert_eq!(shown.matches("hunter2").count(), if has_values { 4 } else { 0 }, "{shown}");
        }
    }

    #[test]
    fn commands_are_contents() {
        let words = |line: &str| Vec::from_iter(line.split(' ').map(str::to_owned));
        let check = |line: &str| Some(pb::HealthCheck { test: words(line), ..Default::default() });
        let (line, health) = (words("redis --requirepass hunter2"), check("CMD redis-cli -a hunter2"));
        let container = Some(pb::ContainerSpec {
            entrypoint: line.clone(),
            args: line.clone(),
            health: health.clone(),
            ..Default::default()
        });
        let spec = Some(pb::ServiceSpec {
            container: container.clone(),
            sidecars: vec![pb::Sidecar { container, ..Default::default() }],
            snapshots: Some(pb::SnapshotPolicy { before: "dump -p hunter2".into(), ..Default::default() }),
            ..Default::default()
        });
        for (sight, count) in [(Sight::Contents, 19), (Sight::Names, 0), (Sight::Nothing, 0)] {
            let earlier = vec![pb::EarlierSpec { spec: spec.clone(), ..Default::default() }];
            let mut service = pb::Service { spec: spec.clone(), earlier, ..Default::default() };
            let (entrypoint, cmd, health) = (line.clone(), line.clone(), health.clone());
            let mut described = pb::Description {
                image: Some(pb::InspectImageReply { entrypoint, cmd, health, ..Default::default() }),
                settings: Some(pb::StartedWith { args: line.clone(), ..Default::default() }),
                ..Default::default()
            };
            let processes = vec![pb::Process { pid: 1, command: line.join(" ") }];
            let mut stats = pb::ContainerStats { processes, ..Default::default() };
            sight.narrow_service(&mut service);
            sight.narrow_description(&mut described);
            sight.narrow_processes(&mut stats);
            let shown = format!("{service:?} {described:?} {stats:?}");
            assert_eq!(shown.matches("hunter2").count(), count, "{shown}");
        }
        for (given, shown) in [("NONE", "NONE"), ("CMD a b", "CMD (hidden)"), ("CMD-SHELL a", "CMD-SHELL (hidden)")] {
            let mut spec = pb::ContainerSpec { health: check(given), ..Default::default() };
            Sight::Names.narrow_spec(&mut spec);
            assert_eq!(spec, pb::ContainerSpec { health: check(shown), ..Default::default() });
        }
    }
}
