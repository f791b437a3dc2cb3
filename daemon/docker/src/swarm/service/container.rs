//! Reads the container in Docker's spec of a service, by the rules of [`read`](super::read).

use shoal_common::{
    Invalid,
    file::{FileKind, FileMount},
    health::{HealthCheck, HealthTest},
    service::{
        Backing, BindOptions, ContainerSpec, Dns, HostAddress, LogPolicy, Mount, MountSource, Privileges, Terminal,
        TmpfsOptions, Tuning, VolumeOptions,
    },
};
use shoal_json::Object;
use std::time::Duration;

use super::number::{duration, unsigned};
use crate::{id, tuning::capability};

pub(super) const UNCONFINED: &str = "unconfined";
/// A client knows all fields from this minor API version on.
pub(super) const LATEST_MINOR: u16 = 44;

pub(super) fn spec(task: &Object, present: &ContainerSpec, minor: u16) -> Result<ContainerSpec, Invalid> {
    let sent = &task.object("ContainerSpec")?;
    sent.one_of("Isolation", &["default"])?;
    let entrypoint: Vec<String> = sent.get("Command")?;
    // Go leaves out an empty list, so Docker's clients cannot repeat an empty entrypoint.
    let stays_empty = present.entrypoint.as_ref().is_some_and(Vec::is_empty);
    // A name without a value sets nothing, as in a stack file.
    let env: Vec<String> = sent.get_unrecorded("Env")?;
    let env = env.iter().filter_map(|entry| entry.split_once('='));
    let capabilities = |key| sent.get(key).map(|names: Vec<String>| names.iter().map(|it| capability(it)).collect());
    Ok(ContainerSpec {
        image: sent.text("Image")?.ok_or_else(|| sent.invalid("Image", "the name of an image"))?,
        entrypoint: (stays_empty || !entrypoint.is_empty()).then_some(entrypoint),
        args: sent.get("Args")?,
        env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        hostname: sent.text("Hostname")?,
        workdir: sent.text("Dir")?,
        user: sent.text("User")?,
        labels: sent.get_unrecorded("Labels")?,
        stop_grace: duration(sent, "StopGracePeriod")?.unwrap_or(ContainerSpec::DEFAULT_STOP_GRACE),
        stop_signal: sent.text("StopSignal")?,
        terminal: Terminal { tty: sent.get("TTY")?, stdin: sent.get("OpenStdin")? },
        mounts: sent.each("Mounts", |sent| mount(sent, &present.mounts, minor))?,
        files: files(sent, &present.files)?,
        dns: dns(&sent.object("DNSConfig")?)?,
        extra_hosts: hosts(sent)?,
        health: health(&sent.object("Healthcheck")?)?,
        privileges: Privileges {
            cap_add: capabilities("CapabilityAdd")?,
            cap_drop: capabilities("CapabilityDrop")?,
            read_only: sent.get("ReadOnly")?,
            ..present.privileges
        },
        tuning: tuning(sent, &task.object("LogDriver")?, &present.tuning)?,
        ..present.clone()
    })
}

fn tuning(sent: &Object, log: &Object, present: &Tuning) -> Result<Tuning, Invalid> {
    let privileges = sent.object("Privileges")?;
    // Shoal gives containers no SELinux label, so there is none to disable.
    privileges.object("SELinuxContext")?.get::<bool>("Disable")?;
    let ulimit = |limit: &Object| {
        let (name, soft, hard): (String, i64, i64) = (limit.get("Name")?, limit.get("Soft")?, limit.get("Hard")?);
        sent.parse_as("Ulimits", &format!("{name}={soft}:{hard}"))
    };
    Ok(Tuning {
        init: sent.get("Init")?,
        ulimits: sent.each("Ulimits", ulimit)?,
        sysctls: sent.get("Sysctls")?,
        groups: sent.get("Groups")?,
        oom_score_adj: sent.get("OomScoreAdj")?,
        no_new_privileges: privileges.get("NoNewPrivileges")?,
        unconfined: privileges.object("Seccomp")?.one_of("Mode", &["default", UNCONFINED])? == UNCONFINED,
        apparmor: match privileges.object("AppArmor")?.one_of("Mode", &["default", "disabled"])?.as_str() {
            "disabled" => Some(UNCONFINED.to_owned()),
            // Docker's API cannot name an AppArmor profile, so the service keeps the named profile that it has.
            "" => present.apparmor.clone().filter(|profile| profile != UNCONFINED),
            _ => None,
        },
        log: LogPolicy::of_options(&log.get::<String>("Name")?, &log.get("Options")?)
            .map_err(|invalid| invalid.at("TaskTemplate.LogDriver"))?,
        ..present.clone()
    })
}

fn dns(sent: &Object) -> Result<Dns, Invalid> {
    let address =
        |text: &String| text.parse().map_err(|_| Invalid::new(sent.path_of("Nameservers"), text, "an IP address"));
    let servers = sent.get::<Vec<String>>("Nameservers")?.iter().map(address).collect::<Result<_, _>>()?;
    Ok(Dns { servers, search: sent.get("Search")?, options: sent.get("Options")? })
}

/// 0 means the image's own value.
fn health(sent: &Object) -> Result<HealthCheck, Invalid> {
    let time = |key| duration(sent, key).map(|time| time.filter(|time| *time > Duration::ZERO));
    Ok(HealthCheck {
        test: HealthTest::of_words(&sent.get::<Vec<String>>("Test")?).map_err(|e| e.at(sent.path_of("Test")))?,
        interval: time("Interval")?,
        timeout: time("Timeout")?,
        start_period: time("StartPeriod")?,
        start_interval: time("StartInterval")?,
        retries: sent.optional("Retries")?.filter(|retries| *retries > 0),
    })
}

/// Docker sends lines as in hosts(5).
fn hosts(sent: &Object) -> Result<Vec<(String, HostAddress)>, Invalid> {
    let mut all = Vec::new();
    for line in sent.get::<Vec<String>>("Hosts")? {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [address, _, ..] = words[..] else { return Err(sent.invalid("Hosts", "lines of an address and names")) };
        let address: HostAddress = sent.parse_as("Hosts", address)?;
        all.extend(words[1..].iter().map(|name| ((*name).to_owned(), address)));
    }
    Ok(all)
}

fn mount(sent: &Object, present: &[Mount], minor: u16) -> Result<Mount, Invalid> {
    let new = Mount::new(mount_source(sent)?, sent.get::<String>("Target")?);
    let is_anonymous = |mount: &Mount| matches!(mount.source, MountSource::Anonymous(_));
    let has_same_source = |it: &Mount| it.source == new.source || is_anonymous(it) && is_anonymous(&new);
    let same = present.iter().find(|it| it.target == new.target && has_same_source(it)).unwrap_or(&new);
    // An old client drops the options that it does not know, so take those from the present mount.
    let unless_sent = if minor < LATEST_MINOR { same } else { &new };
    let (bind, volume) = (sent.object("BindOptions")?, sent.object("VolumeOptions")?);
    let (driver, tmpfs) = (volume.object("DriverConfig")?, sent.object("TmpfsOptions")?);
    // This field has an effect only on macOS.
    sent.one_of("Consistency", &["default", "consistent", "cached", "delegated"])?;
    // A read-only mount is always read-only recursively.
    bind.get::<bool>("ReadOnlyForceRecursive")?;
    driver.one_of("Name", &["local"])?;
    let options: Vec<Vec<String>> = tmpfs.get("Options")?;
    if options.iter().any(|option| *option != ["exec"] && *option != ["noexec"]) {
        return Err(tmpfs.invalid("Options", "exec or noexec"));
    }
    Ok(Mount {
        read_only: sent.get("ReadOnly")?,
        bind: BindOptions {
            propagation: bind.parsed("Propagation")?.unwrap_or_default(),
            create_source: bind.optional("CreateMountpoint")?.unwrap_or(unless_sent.bind.create_source),
            not_recursive: bind.optional("NonRecursive")?.unwrap_or(minor < 40 && same.bind.not_recursive),
            ..same.bind
        },
        volume: VolumeOptions {
            backing: Backing::of_options(&driver.get("Options")?).map_err(|e| e.at(driver.path_of("Options")))?,
            labels: volume.get("Labels")?,
            no_copy: volume.get("NoCopy")?,
            subpath: volume.optional("Subpath")?.unwrap_or_else(|| unless_sent.volume.subpath.clone()),
            ..same.volume
        },
        tmpfs: TmpfsOptions {
            size_bytes: unsigned(&tmpfs, "SizeBytes")?.filter(|bytes| *bytes > 0),
            mode: tmpfs.optional("Mode")?.filter(|mode| *mode > 0).or(same.tmpfs.mode.filter(|mode| *mode == 0)),
            exec: options.last().map_or(unless_sent.tmpfs.exec, |option| *option == ["exec"]),
            ..same.tmpfs
        },
        ..same.clone()
    })
}

fn mount_source(sent: &Object) -> Result<MountSource, Invalid> {
    // Docker has no such type, but its clients send back the mounts that they have read.
    if sent.text("Type")?.is_some_and(|kind| kind == "sent") {
        return Ok(MountSource::Sent(sent.text("Source")?.unwrap_or_default()));
    }
    match (sent.one_of("Type", &["bind", "volume", "tmpfs"])?.as_str(), sent.text("Source")?) {
        ("volume", Some(name)) => MountSource::volume(&name).map_err(|e| e.at(sent.path_of("Source"))),
        ("volume", None) => Ok(MountSource::of_each_task()),
        ("tmpfs", Some(_)) => Err(sent.invalid("Source", "no source for a tmpfs")),
        ("tmpfs", None) => Ok(MountSource::Tmpfs),
        (_, path) => Ok(MountSource::Bind(path.unwrap_or_default())),
    }
}

/// Merges Docker's lists of secrets and configs into one. The present order is kept, because a new one would replace all tasks.
fn files(sent: &Object, present: &[FileMount]) -> Result<Vec<FileMount>, Invalid> {
    let secrets = sent.each("Secrets", |sent| file(sent, FileKind::Secret, ["SecretID", "SecretName"], present))?;
    let configs = sent.each("Configs", |sent| file(sent, FileKind::Config, ["ConfigID", "ConfigName"], present))?;
    let is_same = |kind: FileKind, sent: &[FileMount]| present.iter().filter(|it| it.kind == kind).eq(sent);
    let are_same = is_same(FileKind::Secret, &secrets) && is_same(FileKind::Config, &configs);
    Ok(if are_same { present.to_vec() } else { [secrets, configs].concat() })
}

fn file(
    sent: &Object,
    kind: FileKind,
    [id_key, name_key]: [&str; 2],
    present: &[FileMount],
) -> Result<FileMount, Invalid> {
    let (id, file): (String, _) = (sent.get_unrecorded(id_key)?, sent.object("File")?);
    let name = sent.text_or(name_key, id::file_name(kind, &id))?;
    if !id.is_empty() && id != name && !id::of_file(kind, &name).starts_with(&id) {
        return Err(sent.invalid(id_key, &format!("the id of {kind} {name}")));
    }
    if !file.exists() {
        return Err(sent.invalid("File", "a file in the container"));
    }
    let owner = |key| file.text_or(key, "0")?.parse().map_err(|_| file.invalid(key, "a number"));
    let new = FileMount::new(kind, name.parse()?, file.text("Name")?.as_deref());
    let mut others = present.iter().filter(|it| it.kind == kind && it.name == new.name);
    let same = others.clone().find(|it| it.target == new.target).or_else(|| others.next()).unwrap_or(&new);
    Ok(FileMount {
        target: new.target.clone(),
        uid: owner("UID")?,
        gid: owner("GID")?,
        mode: file.optional("Mode")?.unwrap_or(new.mode),
        ..same.clone()
    })
}
