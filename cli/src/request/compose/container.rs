//! The containers of a stack's services.

use shoal_common::{
    file::{FileKind, FileMount},
    health::HealthTest,
    service::ContainerSpec,
};
use shoal_compose::{
    Device, Diagnostic, Grant, Healthcheck, Logging, Mount, MountSource, Port, Project, Service, Severity, Spanned,
};
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::{refused, texts};
use crate::request::{field::millis, file, tuning};

/// Each task has its own volume of this name.
const NAMELESS: &str = "volume";

pub(super) fn spec(
    service: &Spanned<Service>,
    project: &Project,
    notes: &mut Vec<Diagnostic>,
) -> Result<pb::ContainerSpec, Diagnostic> {
    let files = [(FileKind::Secret, &service.secrets), (FileKind::Config, &service.configs)];
    let files = files.into_iter().flat_map(|(kind, grants)| grants.iter().map(move |grant| granted(kind, grant)));
    let mut spec = pb::ContainerSpec {
        image: service.image.value.clone(),
        has_entrypoint: service.entrypoint.is_some(),
        entrypoint: service.entrypoint.clone().unwrap_or_default(),
        args: service.command.clone().unwrap_or_default(),
        env: super::values(&service.environment),
        hostname: service.hostname.as_ref().map(|name| name.value.clone()),
        workdir: service.working_dir.as_ref().map(|dir| dir.value.clone()),
        user: service.user.as_ref().map(|user| user.value.clone()),
        labels: service.labels.clone(),
        stop_grace_ms: millis(service.stop_grace_period.unwrap_or(ContainerSpec::DEFAULT_STOP_GRACE)),
        stop_signal: service.stop_signal.as_ref().map(|signal| signal.value.clone()).unwrap_or_default(),
        tty: service.tty,
        stdin: service.stdin_open,
        mounts: service.volumes.iter().map(|mount| mounted(mount, project)).collect::<Result<_, _>>()?,
        dns_servers: service.dns.iter().map(|server| server.value.to_string()).collect(),
        dns_search: texts(&service.dns_search),
        dns_options: texts(&service.dns_opt),
        extra_hosts: service
            .extra_hosts
            .iter()
            .map(|host| pb::ExtraHost { name: host.name.clone(), address: host.address.to_string() })
            .collect(),
        privileged: service.privileged,
        cap_add: texts(&service.cap_add),
        cap_drop: texts(&service.cap_drop),
        read_only: service.read_only,
        health: service.healthcheck.as_ref().map(health),
        ports: service.ports.iter().filter_map(|port| named(port)).collect(),
        files: files.collect(),
        init: service.init.unwrap_or_default(),
        ulimits: service.ulimits.iter().map(|(name, limit)| format!("{name}={}:{}", limit.soft, limit.hard)).collect(),
        sysctls: super::values(&service.sysctls),
        devices: service.devices.iter().map(|device| path(device)).collect(),
        shm_bytes: service.shm_size.as_ref().map_or(0, |size| size.value.0),
        groups: texts(&service.group_add),
        oom_score_adj: service.oom_score_adj.as_ref().map_or(0, |score| score.value),
        ..Default::default()
    };
    for option in &service.security_opt {
        tuning::security(&mut spec, option)
            .map_err(|why| refused(&option.at, why.message, "remove it, or change it"))?;
    }
    if let Some(logging) = &service.logging {
        log(&mut spec, logging, notes);
    }
    Ok(spec)
}

/// `SOURCE:TARGET:PERMISSIONS`
fn path(device: &Device) -> String {
    let target = device.target.as_deref().unwrap_or(&device.source);
    let permissions = device.permissions.as_deref().unwrap_or("rwm");
    format!("{}:{target}:{permissions}", device.source)
}

/// Other drivers would take the output away from 'service logs'. A stack works without them.
fn log(spec: &mut pb::ContainerSpec, logging: &Spanned<Logging>, notes: &mut Vec<Diagnostic>) {
    const OPTIONS: [&str; 2] = ["max-size", "max-file"];
    let mut note = |problem: String| {
        let advice = "hosts keep the output, and 'shoal service logs' shows it";
        notes.push(Diagnostic { severity: Severity::Note, ..refused(&logging.at, problem, advice) });
    };
    let driver = logging.driver.as_ref().map_or("json-file", |driver| driver.value.as_str());
    match driver {
        "none" => spec.log_driver = driver.to_owned(),
        "json-file" | "local" => {
            let (known, other) = logging.options.clone().into_iter().partition(|(key, _)| OPTIONS.contains(&&**key));
            spec.log_options = known;
            let other: BTreeMap<String, String> = other;
            if !other.is_empty() {
                note(format!("these options of logs have no effect: {}", Vec::from_iter(other.into_keys()).join(", ")));
            }
        }
        _ => note(format!("the log driver {driver} is not supported")),
    }
}

fn named(port: &Port) -> Option<pb::NamedPort> {
    let name = port.name.as_ref()?.value.clone();
    Some(pb::NamedPort { name, port: port.target.into(), protocol: port.protocol.to_string() })
}

fn granted(kind: FileKind, grant: &Spanned<Grant>) -> pb::FileMount {
    pb::FileMount {
        kind: kind.to_string(),
        name: grant.source.value.clone(),
        version: 0,
        target: grant.target.as_ref().map(|target| file::target(kind, target)).unwrap_or_default(),
        uid: grant.uid.unwrap_or_default(),
        gid: grant.gid.unwrap_or_default(),
        mode: grant.mode.map_or(FileMount::DEFAULT_MODE, |mode| mode.0),
        on_change: grant.on_change.as_ref().map(|what| what.value.to_string()).unwrap_or_default(),
    }
}

fn health(check: &Spanned<Healthcheck>) -> pb::HealthCheck {
    let time = |time: Option<std::time::Duration>| time.map_or(0, millis);
    pb::HealthCheck {
        test: if check.disable { HealthTest::Off.words() } else { check.test.clone().unwrap_or_default() },
        interval_ms: time(check.interval),
        timeout_ms: time(check.timeout),
        start_period_ms: time(check.start_period),
        start_interval_ms: time(check.start_interval),
        retries: check.retries.unwrap_or_default(),
    }
}

/// A volume without a name belongs to one task, and goes with it.
fn mounted(mount: &Spanned<Mount>, project: &Project) -> Result<pb::Mount, Diagnostic> {
    let same = pb::Mount { target: mount.target.value.clone(), read_only: mount.read_only, ..Default::default() };
    Ok(match &mount.source {
        MountSource::Bind { path, options } => pb::Mount {
            r#type: "bind".to_owned(),
            source: path.value.clone(),
            propagation: options.propagation.as_ref().map(|given| given.value.clone()).unwrap_or_default(),
            not_recursive: match options.recursive.as_ref().map(|given| (given.value.as_str(), &given.at)) {
                None | Some(("enabled" | "readonly", _)) => false,
                Some(("disabled", _)) => true,
                Some((other, at)) => {
                    return Err(refused(
                        at,
                        format!("`recursive: {other}` is not supported"),
                        "write enabled, disabled or readonly",
                    ));
                }
            },
            create_source: options.create_host_path.unwrap_or_default(),
            ..same
        },
        MountSource::Volume { name, options } => {
            let volume = name.as_ref().and_then(|name| project.volumes.get(&name.value));
            if let Some(driver) = volume.and_then(|volume| volume.driver.as_ref()).filter(|d| d.value != "local") {
                let advice = "leave out `driver`; for NFS and CIFS, see `driver_opts` with `type`, `o` and `device`";
                return Err(refused(&driver.at, "volume plugins are not supported", advice));
            }
            pb::Mount {
                r#type: "volume".to_owned(),
                source: name.as_ref().map_or_else(|| NAMELESS.to_owned(), |name| name.value.clone()),
                anonymous: name.is_none(),
                volume_options: volume.map(|volume| super::values(&volume.driver_opts)).unwrap_or_default(),
                volume_labels: volume.map(|volume| volume.labels.clone()).unwrap_or_default(),
                no_copy: options.nocopy,
                subpath: options.subpath.as_ref().map(|path| path.value.clone()).unwrap_or_default(),
                ..same
            }
        }
        MountSource::Tmpfs(options) => pb::Mount {
            r#type: "tmpfs".to_owned(),
            tmpfs_size_bytes: options.size.as_ref().map_or(0, |size| size.value.0),
            tmpfs_mode: options.mode.map(|mode| mode.0),
            ..same
        },
    })
}
