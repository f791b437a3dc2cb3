//! Converts the container settings of a stack's service.

use shoal_common::{
    docker_socket::{self, DockerSocket},
    file::{FileKind, FileMount},
    health::{HealthCheck, HealthTest},
    port::NamedPort,
    service::{
        self, Backing, BindOptions, ContainerSpec, Dns, HostNamespaces, LogPolicy, Privileges, Terminal, TmpfsOptions,
        Tuning, VolumeOptions,
    },
    unnamed::TaskPath,
};
use std::collections::BTreeMap;

use super::parsed;
use crate::{
    Device, Diagnostic, Grant, Healthcheck, Logging, Mount, MountSource, Port, Project, Service, Spanned, Ulimit,
    diagnostic::{Report, error, refusal},
};

pub(super) fn spec(service: &Service, project: &Project, report: &mut Report) -> Result<ContainerSpec, Diagnostic> {
    let files = [(FileKind::Secret, &service.secrets), (FileKind::Config, &service.configs)];
    let files = files.into_iter().flat_map(|(kind, grants)| grants.iter().map(move |grant| granted(kind, grant)));
    let usual = ContainerSpec::new(service.image.value.clone());
    Ok(ContainerSpec {
        entrypoint: service.entrypoint.clone(),
        args: service.command.clone().unwrap_or_default(),
        env: values(&service.environment)
            .into_iter()
            .map(|(name, value)| (name, variable(value, service.up.keeps_braces)))
            .collect(),
        hostname: text(&service.hostname),
        workdir: text(&service.working_dir),
        user: text(&service.user),
        labels: labels(service)?,
        stop_grace: service.stop_grace_period.unwrap_or(usual.stop_grace),
        ports: service.ports.iter().filter_map(|port| named(port)).collect::<Result<_, _>>()?,
        terminal: Terminal { tty: service.tty, stdin: service.stdin_open },
        mounts: mounts(service, project)?,
        dns: Dns { servers: all(&service.dns), search: all(&service.dns_search), options: all(&service.dns_opt) },
        extra_hosts: service.extra_hosts.iter().map(|host| (host.name.clone(), host.address)).collect(),
        privileges: Privileges {
            privileged: service.privileged,
            cap_add: all(&service.cap_add),
            cap_drop: all(&service.cap_drop),
            read_only: service.read_only,
        },
        stop_signal: text(&service.stop_signal),
        health: service.healthcheck.as_ref().map(health).transpose()?.unwrap_or_default(),
        files: files.collect::<Result<_, _>>()?,
        tuning: tuning(service, report)?,
        ..usual
    })
}

fn text(value: &Option<Spanned<String>>) -> Option<String> {
    value.as_ref().map(|value| value.value.clone())
}

fn labels(service: &Service) -> Result<BTreeMap<String, String>, Diagnostic> {
    let mut labels = service.labels.clone();
    if let Some(choice) = &service.docker_api {
        choice.parse::<DockerSocket>().map_err(|invalid| refusal(&choice.at, invalid.at("x-shoal-docker-api")))?;
        labels.insert(docker_socket::LABEL.to_owned(), choice.value.clone());
    }
    Ok(labels)
}

fn all<T: Clone>(values: &[Spanned<T>]) -> Vec<T> {
    values.iter().map(|value| value.value.clone()).collect()
}

fn values(map: &BTreeMap<String, Spanned<String>>) -> BTreeMap<String, String> {
    map.iter().map(|(key, value)| (key.clone(), value.value.clone())).collect()
}

fn tuning(service: &Service, report: &mut Report) -> Result<Tuning, Diagnostic> {
    let ulimit = |(name, limit): (&String, &Spanned<Ulimit>)| {
        parsed(&format!("{name}={}:{}", limit.soft, limit.hard), &limit.at)
    };
    let mut tuning = Tuning {
        init: service.init.unwrap_or_default(),
        ulimits: service.ulimits.iter().map(ulimit).collect::<Result<_, _>>()?,
        sysctls: values(&service.sysctls),
        devices: service.devices.iter().map(device).collect::<Result<_, _>>()?,
        shm_bytes: service.shm_size.as_ref().map_or(0, |size| size.value.0),
        groups: all(&service.group_add),
        oom_score_adj: service.oom_score_adj.as_ref().map_or(0, |score| score.value),
        log: service.logging.as_ref().map(|logging| log(logging, report)).transpose()?.unwrap_or_default(),
        cpuset: text(&service.cpuset),
        cpu_shares: service.cpu_shares,
        memory_swap_bytes: service.memswap_limit.map(|limit| limit.0),
        host: HostNamespaces {
            pid: is_hosts(&service.pid, report),
            ipc: is_hosts(&service.ipc, report),
            network: false,
        },
        ..Tuning::default()
    };
    for option in &service.security_opt {
        tuning.secure(option).map_err(|invalid| refusal(&option.at, invalid))?;
    }
    Ok(tuning)
}

/// Whether `pid` or `ipc` selects the host's namespace. Another container's namespace gets only a note, because Swarm
/// ignores both keys.
fn is_hosts(namespace: &Option<Spanned<String>>, report: &mut Report) -> bool {
    let Some(namespace) = namespace else { return false };
    HostNamespaces::is_hosts(namespace).unwrap_or_else(|invalid| {
        report.note(&namespace.at, format!("{} has no effect", namespace.value), invalid.reason);
        false
    })
}

fn device(device: &Spanned<Device>) -> Result<service::Device, Diagnostic> {
    let target = device.target.as_deref().unwrap_or(&device.source);
    parsed(&format!("{}:{target}:{}", device.source, device.permissions.as_deref().unwrap_or("rwm")), &device.at)
}

/// Refuses a receiver that would get no logs. Any other option that Shoal lacks gets only a note.
fn log(logging: &Spanned<Logging>, report: &mut Report) -> Result<LogPolicy, Diagnostic> {
    let advice = "hosts keep the output, and 'shoal service logs' shows it";
    let driver = logging.driver.as_ref().map_or("json-file", |driver| driver.value.as_str());
    if LogPolicy::of_options(driver, &BTreeMap::new()).is_err() {
        let remedy = format!("write `driver: syslog` or `driver: journald`, or remove `logging`; {advice}");
        return Err(error(&logging.at, format!("the log driver {driver} is not supported"), remedy));
    }
    let is_known = |(key, value): &(String, String)| {
        let is_taken = || LogPolicy::of_options(driver, &[(key.clone(), value.clone())].into()).is_ok();
        driver != "none" && (["max-size", "max-file"].contains(&key.as_str()) || is_taken())
    };
    let (known, other): (BTreeMap<_, _>, BTreeMap<_, _>) = logging.options.clone().into_iter().partition(is_known);
    if driver == "syslog" && other.contains_key("syslog-address") {
        let problem = "the log driver syslog is supported only over udp://, tcp:// and /dev/log";
        let remedy = format!("write `syslog-address: tcp://HOST:PORT`, or remove `logging`; {advice}");
        return Err(error(&logging.at, problem, remedy));
    }
    if !other.is_empty() && driver != "none" {
        let names = Vec::from_iter(other.into_keys()).join(", ");
        report.note(&logging.at, format!("these options of logs have no effect: {names}"), advice);
    }
    LogPolicy::of_options(driver, &known).map_err(|invalid| refusal(&logging.at, invalid))
}

fn named(port: &Port) -> Option<Result<NamedPort, Diagnostic>> {
    let name = port.name.as_ref()?;
    Some(parsed(name, &name.at).map(|name| NamedPort { name, port: port.target, protocol: port.protocol }))
}

fn granted(kind: FileKind, grant: &Spanned<Grant>) -> Result<FileMount, Diagnostic> {
    let usual = FileMount::new(kind, parsed(&grant.source, &grant.at)?, text(&grant.target).as_deref());
    Ok(FileMount {
        uid: grant.uid.unwrap_or(usual.uid),
        gid: grant.gid.unwrap_or(usual.gid),
        mode: grant.mode.map_or(usual.mode, |mode| mode.0),
        on_change: grant.on_change.as_ref().map_or(usual.on_change, |what| what.value.clone()),
        ..usual
    })
}

fn health(check: &Spanned<Healthcheck>) -> Result<HealthCheck, Diagnostic> {
    let test = HealthTest::of_words(check.test.as_deref().unwrap_or_default());
    Ok(HealthCheck {
        test: if check.disable { Some(HealthTest::Off) } else { test.map_err(|invalid| refusal(&check.at, invalid))? },
        interval: check.interval,
        timeout: check.timeout,
        start_period: check.start_period,
        start_interval: check.start_interval,
        retries: check.retries,
    })
}

/// A disposable path is a volume without a name that ties no task to a host. It also takes the place of an image's `VOLUME`.
fn mounts(service: &Service, project: &Project) -> Result<Vec<service::Mount>, Diagnostic> {
    let mut all = service.volumes.iter().map(|mount| mounted(mount, project)).collect::<Result<Vec<_>, _>>()?;
    for path in &service.disposable {
        let at = TaskPath::new(None, path);
        if !path.starts_with('/') || at.path() == "/" {
            return Err(error(
                &path.at,
                format!("`{}` is no path for a volume", path.value),
                "write one such as /app/cache",
            ));
        }
        if !all.iter().any(|mount| at.is_at(&mount.target)) {
            all.push(service::Mount::new(service::MountSource::of_each_task(), at.path()));
        }
        for mount in all.iter_mut().filter(|mount| at.is_at(&mount.target)) {
            if !matches!(mount.source, service::MountSource::Anonymous(_)) {
                let advice = "only an anonymous volume is disposable: remove the mount, or this path";
                return Err(error(&path.at, format!("{} has a mount with a source", at.path()), advice));
            }
            mount.volume.anywhere = true;
        }
    }
    Ok(all)
}

fn mounted(mount: &Spanned<Mount>, project: &Project) -> Result<service::Mount, Diagnostic> {
    let from = |source| service::Mount { read_only: mount.read_only, ..service::Mount::new(source, &*mount.target) };
    Ok(match &mount.source {
        MountSource::Bind { path, options } => {
            let bind = BindOptions {
                propagation: options
                    .propagation
                    .as_ref()
                    .map(|how| parsed(how, &how.at))
                    .transpose()?
                    .unwrap_or_default(),
                create_source: options.create_host_path.unwrap_or_default(),
                not_recursive: match options.recursive.as_ref().map(|given| (given.value.as_str(), &given.at)) {
                    None | Some(("enabled" | "readonly", _)) => false,
                    Some(("disabled", _)) => true,
                    Some((other, at)) => {
                        let advice = "write enabled, disabled or readonly";
                        return Err(error(at, format!("`recursive: {other}` is not supported"), advice));
                    }
                },
                data: options.data,
            };
            service::Mount { bind, ..from(service::MountSource::Bind(path.value.clone())) }
        }
        MountSource::Volume { name, options } => {
            let declared = name.as_ref().and_then(|name| project.volumes.get(&name.value));
            if let Some(driver) = declared.and_then(|volume| volume.driver.as_ref()).filter(|d| d.value != "local") {
                let advice = "leave out `driver`; for NFS and CIFS, see `driver_opts` with `type`, `o` and `device`";
                return Err(error(&driver.at, "volume plugins are not supported", advice));
            }
            let backing =
                declared.map(|it| Backing::of_options(&values(&it.driver_opts)).map_err(|why| refusal(&it.at, why)));
            let volume = VolumeOptions {
                backing: backing.transpose()?.flatten(),
                labels: declared.map(|volume| volume.labels.clone()).unwrap_or_default(),
                no_copy: options.nocopy,
                subpath: text(&options.subpath).unwrap_or_default(),
                anywhere: false,
            };
            let source =
                name.as_ref().map(|name| service::MountSource::volume(name).map_err(|why| refusal(&name.at, why)));
            service::Mount { volume, ..from(source.transpose()?.unwrap_or_else(service::MountSource::of_each_task)) }
        }
        MountSource::Tmpfs(options) => {
            let tmpfs = TmpfsOptions {
                size_bytes: options.size.as_ref().map(|size| size.value.0),
                mode: options.mode.map(|mode| mode.0),
                exec: options.exec,
                uid: options.uid,
                gid: options.gid,
            };
            service::Mount { tmpfs, ..from(service::MountSource::Tmpfs) }
        }
    })
}

/// Compose has no templates, so a password may have braces. A value that is written for Shoal stays as it is.
fn variable(value: String, keeps_braces: bool) -> String {
    const ESCAPED: &str = r#"{{"{{"}}"#;
    let is_template = [".Node", ".Service", ".Task", ESCAPED].iter().any(|it| value.contains(it));
    if keeps_braces && !is_template { value.replace("{{", ESCAPED) } else { value }
}
