//! Converts the body of `POST /containers/create` to the spec of a container.

use shoal_common::{
    Invalid,
    container::{Kind, RestartMode},
    service::ContainerSpec,
};
use shoal_json::Object;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{mounts, network, tuning};
use crate::container::client_config::ClientConfig;

/// One year. It stands for Docker's stop timeout of -1, which means that SIGKILL is never sent.
const MAX_GRACE_MS: u64 = 365 * 24 * 3_600_000;

/// A parsed request. To become a spec, it still needs its image and the containers that it refers to.
#[derive(Debug)]
pub struct Creation {
    spec: pb::RunSpec,
    sent: ClientConfig,
    /// The entrypoint is an empty list: it drops the image's entrypoint, and keeps its command.
    keeps_command: bool,
}

/// The spec, and warnings for the client.
#[derive(Debug)]
pub struct Completed {
    pub spec: pb::RunSpec,
    pub warnings: Vec<String>,
}

impl Creation {
    pub fn parse(body: &[u8]) -> Result<Self, Invalid> {
        let (config, mut sent) = (Object::parse_optional(body)?, ClientConfig::default());
        let host = config.object("HostConfig")?;
        let mut container = process(&config, &mut sent)?;
        let keeps_command = container.has_entrypoint && container.entrypoint.is_empty();
        if container.entrypoint == [""] {
            container.entrypoint.clear();
        }
        container.mounts = mounts::read(&config, &host, &mut sent)?;
        tuning::read(&host, &mut container, &mut sent)?;
        network::resolving(&host, &mut container)?;
        let spec = pb::RunSpec {
            container: Some(container),
            resources: Some(tuning::resources(&host)?),
            restart: restart(&host.object("RestartPolicy")?)?.to_string(),
            auto_remove: host.get("AutoRemove")?,
            kind: Kind::Container.to_string(),
            ipc_of: sent.ipc_mode.strip_prefix("container:").map(crate::id::own).unwrap_or_default(),
            ..network::read(&config, &host, &mut sent)?
        };
        if spec.auto_remove && spec.restart != RestartMode::No.to_string() {
            return Err(Invalid::new(
                host.path_of("RestartPolicy"),
                spec.restart,
                "no policy for a container with AutoRemove",
            ));
        }
        // Python's client sends `Runtime` outside of `HostConfig` too, where Docker ignores it.
        config.one_of("Runtime", &["runc"])?;
        // The client writes this file itself.
        host.ignore(&["ContainerIDFile"]);
        // Portainer repeats the query's `name` in the body. Only Windows uses `ArgsEscaped`.
        config.ignore(&["Name", "ArgsEscaped"]);
        config.refuse_unread()?;
        Ok(Self { spec, sent, keeps_command })
    }

    pub fn image(&self) -> &str {
        self.spec.container.as_ref().map_or("", |container| &container.image)
    }

    /// Returns the containers in `VolumesFrom`, each with whether its volumes are mounted read-only.
    pub fn volumes_from(&self) -> Result<Vec<(String, bool)>, Invalid> {
        let read = |text: &String| match text.split_once(':') {
            None => Ok((text.clone(), false)),
            Some((name, mode @ ("ro" | "rw"))) => Ok((name.to_owned(), mode == "ro")),
            Some(_) => Err(Invalid::new("HostConfig.VolumesFrom", text, "CONTAINER[:ro|rw]")),
        };
        self.sent.volumes_from.iter().map(read).collect()
    }

    /// Adds the volumes of one container of [`Self::volumes_from`]. `image` is that container's image.
    pub fn mount_volumes_of(
        &mut self,
        other: pb::RunSpec,
        image: &pb::InspectImageReply,
        read_only: bool,
    ) -> Result<(), Invalid> {
        mounts::share(&mut self.spec.container.get_or_insert_default().mounts, other, image, read_only)
    }

    pub fn name_it(&mut self, name: &str) {
        self.spec.name = crate::id::stored_name(name);
        if self.spec.name != name {
            name.clone_into(&mut self.sent.long_name);
        }
    }

    /// Completes the spec with the settings of its image. The names of anonymous volumes are derived from `random`.
    pub fn complete(self, image: &pb::InspectImageReply, random: u64) -> Result<Completed, Invalid> {
        let Self { mut spec, sent, keeps_command } = self;
        let container = spec.container.get_or_insert_default();
        if keeps_command && container.args.is_empty() {
            container.args.clone_from(&image.cmd);
        }
        let of_image = image.entrypoint.iter().chain(&image.cmd).filter(|_| !container.has_entrypoint);
        if container.entrypoint.iter().chain(&container.args).chain(of_image).next().is_none() {
            return Err(Invalid::because("Cmd", "", "no command specified, and the image has none"));
        }
        refuse_unset(&sent.unset_env, &image.env)?;
        // Compose finds the volumes of an image in `Mounts`, and hands them to the container that replaces this one.
        mounts::add_anonymous(&mut container.mounts, &image.volumes);
        for (n, mount) in container.mounts.iter_mut().filter(|mount| mount.anonymous).enumerate() {
            mount.source = format!("{random:016x}{n:04x}");
        }
        sent.store(&mut container.labels);
        if sent.publish_all_ports {
            network::publish_all(&mut spec, image)?;
        }
        let mut warnings = Vec::new();
        if matches!(spec.stack.as_str(), "host" | "none") && !std::mem::take(&mut spec.ports).is_empty() {
            warnings.push(format!("Published ports are discarded when using {} network mode", spec.stack));
        }
        Ok(Completed { spec, warnings })
    }
}

/// Converts Docker's stop timeout, the time between the stop signal and SIGKILL, to milliseconds.
pub fn grace_ms(seconds: i64) -> u64 {
    u64::try_from(seconds).map_or(MAX_GRACE_MS, |seconds| seconds.saturating_mul(1000).min(MAX_GRACE_MS))
}

fn process(config: &Object, sent: &mut ClientConfig) -> Result<pb::ContainerSpec, Invalid> {
    let image = config.text("Image")?.ok_or_else(|| config.invalid("Image", "the name or id of an image"))?;
    let env;
    (env, sent.unset_env) = environment(config)?;
    sent.attach_stdin = config.get("AttachStdin")?;
    sent.attach_stdout = config.get("AttachStdout")?;
    sent.attach_stderr = config.get("AttachStderr")?;
    sent.stdin_once = config.get("StdinOnce")?;
    let entrypoint = config.words("Entrypoint")?;
    let usual_grace = ContainerSpec::DEFAULT_STOP_GRACE.as_secs().cast_signed();
    Ok(pb::ContainerSpec {
        image,
        has_entrypoint: entrypoint.is_some(),
        entrypoint: entrypoint.unwrap_or_default(),
        args: config.words("Cmd")?.unwrap_or_default(),
        env,
        hostname: config.text("Hostname")?,
        workdir: config.text("WorkingDir")?,
        user: config.text("User")?,
        labels: config.get("Labels")?,
        tty: config.get("Tty")?,
        stdin: config.get("OpenStdin")?,
        stop_signal: config.get("StopSignal")?,
        stop_grace_ms: Some(grace_ms(config.optional("StopTimeout")?.unwrap_or(usual_grace))),
        health: health(&config.object("Healthcheck")?)?,
        ..Default::default()
    })
}

/// The variables of `Env`, and the names without a value, which Docker unsets.
pub(super) fn environment(of: &Object) -> Result<(BTreeMap<String, String>, Vec<String>), Invalid> {
    let (mut set, mut unset) = (BTreeMap::new(), Vec::new());
    for entry in of.get::<Vec<String>>("Env")? {
        match entry.split_once('=') {
            Some((name, value)) => drop(set.insert(name.to_owned(), value.to_owned())),
            None => {
                set.remove(&entry);
                unset.push(entry);
            }
        }
    }
    Ok((set, unset))
}

/// Refuses an `Env` entry without a value if it would unset an inherited variable, which Shoal cannot do. Other such entries are
/// accepted, because `docker run -e NAME` sends one whenever the user's shell lacks the variable.
pub(super) fn refuse_unset(names: &[String], inherited: &[String]) -> Result<(), Invalid> {
    match inherited.iter().filter_map(|entry| entry.split_once('=')).find(|(name, _)| names.iter().any(|n| n == name)) {
        Some((name, _)) => {
            Err(Invalid::new("Env", name, "NAME=VALUE: Shoal cannot unset a variable that is inherited"))
        }
        None => Ok(()),
    }
}

fn health(check: &Object) -> Result<Option<pb::HealthCheck>, Invalid> {
    let millis = |name| check.get::<u64>(name).map(|nanos| nanos.div_ceil(1_000_000));
    let read = pb::HealthCheck {
        interval_ms: millis("Interval")?,
        timeout_ms: millis("Timeout")?,
        start_period_ms: millis("StartPeriod")?,
        start_interval_ms: millis("StartInterval")?,
        test: check.get("Test")?,
        retries: check.get("Retries")?,
    };
    Ok(Some(read).filter(|read| *read != pb::HealthCheck::default()))
}

fn restart(policy: &Object) -> Result<RestartMode, Invalid> {
    let name = policy.one_of("Name", &["no", "always", "unless-stopped", "on-failure"])?;
    match (name.parse()?, policy.get("MaximumRetryCount")?) {
        (RestartMode::OnFailure { .. }, most) => Ok(RestartMode::OnFailure { most }),
        (mode, 0) => Ok(mode),
        (_, _) => Err(policy.invalid("MaximumRetryCount", "0, unless the policy is on-failure")),
    }
}

#[cfg(test)]
mod tests;
