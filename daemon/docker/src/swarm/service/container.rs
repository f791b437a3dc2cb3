//! The container in Docker's spec of a service. See [`read`](super::read).

use shoal_common::{
    Invalid,
    file::{FileKind, FileMount},
    service::{ContainerSpec, LogPolicy, Mount, MountSource},
};
use shoal_proto::pb;

use super::KNOWS_ALL;
use crate::{id, swarm::sent::Sent};

pub(super) const UNCONFINED: &str = "unconfined";

pub(super) fn spec(task: Sent, present: &pb::ContainerSpec, minor: u16) -> Result<pb::ContainerSpec, Invalid> {
    let (sent, log) = (task.at("ContainerSpec")?, task.at("LogDriver")?);
    let (dns, privileges, health) = (sent.at("DNSConfig")?, sent.at("Privileges")?, sent.at("Healthcheck")?);
    sent.word("Isolation", &["default"])?;
    // Containers have no label.
    privileges.at("SELinuxContext")?.get::<bool>("Disable")?;
    let (log_driver, log_options): (String, _) = (log.get("Name")?, log.get("Options")?);
    LogPolicy::of_options(&log_driver, &log_options).map_err(|invalid| invalid.at("TaskTemplate.LogDriver"))?;
    let entrypoint: Vec<String> = sent.get("Command")?;
    // Go leaves out an empty list, so Docker's clients drop an entrypoint that is empty.
    let stays_empty = present.has_entrypoint && present.entrypoint.is_empty();
    // A name without a value sets nothing, as in a stack file.
    let env: Vec<String> = sent.consume("Env")?;
    let env = env.iter().filter_map(|entry| entry.split_once('='));
    let ulimit = |sent: Sent| {
        Ok(format!("{}={}:{}", sent.get::<String>("Name")?, sent.get::<i64>("Soft")?, sent.get::<i64>("Hard")?))
    };
    let usual = pb::ContainerSpec::from(ContainerSpec::new(String::new()));
    Ok(pb::ContainerSpec {
        image: sent.text("Image")?.ok_or_else(|| sent.refuse("Image", "the name of an image"))?,
        has_entrypoint: stays_empty || !entrypoint.is_empty(),
        entrypoint,
        args: sent.get("Args")?,
        env: env.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        hostname: sent.text("Hostname")?,
        workdir: sent.text("Dir")?,
        user: sent.text("User")?,
        groups: sent.get("Groups")?,
        labels: sent.consume("Labels")?,
        stop_grace_ms: sent.millis("StopGracePeriod")?.unwrap_or(usual.stop_grace_ms),
        stop_signal: sent.get("StopSignal")?,
        tty: sent.get("TTY")?,
        stdin: sent.get("OpenStdin")?,
        read_only: sent.get("ReadOnly")?,
        init: sent.get("Init")?,
        mounts: sent.each("Mounts", |sent| mount(sent, &present.mounts, minor))?,
        files: files(sent, &present.files)?,
        dns_servers: dns.get("Nameservers")?,
        dns_search: dns.get("Search")?,
        dns_options: dns.get("Options")?,
        extra_hosts: hosts(sent)?,
        health: Some(check(health)?),
        cap_add: sent.get("CapabilityAdd")?,
        cap_drop: sent.get("CapabilityDrop")?,
        no_new_privileges: privileges.get("NoNewPrivileges")?,
        unconfined: privileges.at("Seccomp")?.word("Mode", &["default", UNCONFINED])? == UNCONFINED,
        apparmor: match privileges.at("AppArmor")?.word("Mode", &["default", "disabled"])?.as_str() {
            "disabled" => UNCONFINED.to_owned(),
            // Docker cannot name a profile.
            "" if present.apparmor != UNCONFINED => present.apparmor.clone(),
            _ => String::new(),
        },
        ulimits: sent.each("Ulimits", ulimit)?,
        sysctls: sent.get("Sysctls")?,
        oom_score_adj: sent.get("OomScoreAdj")?,
        log_driver,
        log_options,
        ..present.clone()
    })
}

fn check(sent: Sent) -> Result<pb::HealthCheck, Invalid> {
    let millis = |key| sent.millis(key).map(Option::unwrap_or_default);
    Ok(pb::HealthCheck {
        test: sent.get("Test")?,
        interval_ms: millis("Interval")?,
        timeout_ms: millis("Timeout")?,
        start_period_ms: millis("StartPeriod")?,
        start_interval_ms: millis("StartInterval")?,
        retries: sent.get("Retries")?,
    })
}

/// Lines as in hosts(5).
fn hosts(sent: Sent) -> Result<Vec<pb::ExtraHost>, Invalid> {
    let mut all = Vec::new();
    for line in sent.get::<Vec<String>>("Hosts")? {
        let words: Vec<&str> = line.split_whitespace().collect();
        let [address, _, ..] = words[..] else { return Err(sent.refuse("Hosts", "lines of an address and names")) };
        all.extend(words[1..].iter().map(|name| pb::ExtraHost { name: (*name).into(), address: address.into() }));
    }
    Ok(all)
}

fn mount(sent: Sent, present: &[pb::Mount], minor: u16) -> Result<pb::Mount, Invalid> {
    let (bind, volume, tmpfs) = (sent.at("BindOptions")?, sent.at("VolumeOptions")?, sent.at("TmpfsOptions")?);
    let (r#type, target) = (sent.text_or("Type", "bind")?, sent.get::<String>("Target")?);
    sent.word("Type", &["bind", "volume", "tmpfs"])?;
    // It has an effect only on macOS.
    sent.word("Consistency", &["default", "consistent", "cached", "delegated"])?;
    // A mount is always read-only as a whole.
    bind.get::<bool>("ReadOnlyForceRecursive")?;
    let driver = volume.at("DriverConfig")?;
    driver.word("Name", &["local"])?;
    let (source, anonymous) = match (r#type.as_str(), sent.text("Source")?) {
        ("volume", None) => (pb::Mount::from(Mount::new(MountSource::of_each_task(), "/")).source, true),
        ("tmpfs", Some(_)) => return Err(sent.refuse("Source", "none for a tmpfs")),
        (_, source) => (source.unwrap_or_default(), false),
    };
    let is_same = |it: &&pb::Mount| it.r#type == r#type && it.target == target && (anonymous || it.source == source);
    let same = present.iter().find(is_same).filter(|it| it.anonymous == anonymous).cloned();
    let same = same.unwrap_or(pb::Mount { r#type, source, target, anonymous, ..Default::default() });
    let unknown_to_client = if minor < KNOWS_ALL { same.clone() } else { pb::Mount::default() };
    let options: Vec<Vec<String>> = tmpfs.get("Options")?;
    if options.iter().any(|option| *option != ["exec"] && *option != ["noexec"]) {
        return Err(tmpfs.refuse("Options", "exec or noexec"));
    }
    Ok(pb::Mount {
        read_only: sent.get("ReadOnly")?,
        propagation: bind.get("Propagation")?,
        create_source: bind.given("CreateMountpoint")?.unwrap_or(unknown_to_client.create_source),
        not_recursive: bind.given("NonRecursive")?.unwrap_or(minor < 40 && same.not_recursive),
        volume_options: driver.get("Options")?,
        volume_labels: volume.get("Labels")?,
        no_copy: volume.get("NoCopy")?,
        subpath: volume.given("Subpath")?.unwrap_or(unknown_to_client.subpath),
        tmpfs_size_bytes: tmpfs.number("SizeBytes")?.unwrap_or(0),
        tmpfs_mode: tmpfs.given("Mode")?.filter(|mode| *mode > 0).or(same.tmpfs_mode.filter(|mode| *mode == 0)),
        tmpfs_exec: options.last().map_or(unknown_to_client.tmpfs_exec, |option| *option == ["exec"]),
        ..same
    })
}

/// Docker has two lists, and Shoal one. It keeps its order if it can, because another one would replace all tasks.
fn files(sent: Sent, present: &[pb::FileMount]) -> Result<Vec<pb::FileMount>, Invalid> {
    let secrets = sent.each("Secrets", |sent| file(sent, FileKind::Secret, ["SecretID", "SecretName"], present))?;
    let configs = sent.each("Configs", |sent| file(sent, FileKind::Config, ["ConfigID", "ConfigName"], present))?;
    let is_same =
        |kind: FileKind, sent: &[pb::FileMount]| present.iter().filter(|it| it.kind == kind.to_string()).eq(sent);
    let are_same = is_same(FileKind::Secret, &secrets) && is_same(FileKind::Config, &configs);
    Ok(if are_same { present.to_vec() } else { [secrets, configs].concat() })
}

fn file(
    sent: Sent,
    kind: FileKind,
    [id_key, name_key]: [&'static str; 2],
    present: &[pb::FileMount],
) -> Result<pb::FileMount, Invalid> {
    let (id, file): (String, _) = (sent.consume(id_key)?, sent.at("File")?);
    let name = sent.text_or(name_key, id::file_name(kind, &id))?;
    if !id.is_empty() && id != name && !id::of_file(kind, &name).starts_with(&id) {
        return Err(sent.refuse(id_key, &format!("the id of {kind} {name}")));
    }
    if !file.is_there() {
        return Err(sent.refuse("File", "a file in the container"));
    }
    let owner = |key| file.text_or(key, "0")?.parse().map_err(|_| file.refuse(key, "a number"));
    let new = pb::FileMount::from(FileMount::new(kind, name.parse()?, file.text("Name")?.as_deref()));
    let mut others = present.iter().filter(|it| it.kind == new.kind && it.name == new.name);
    let same = others.clone().find(|it| it.target == new.target).or_else(|| others.next()).unwrap_or(&new);
    Ok(pb::FileMount {
        target: new.target.clone(),
        uid: owner("UID")?,
        gid: owner("GID")?,
        mode: file.given("Mode")?.unwrap_or(new.mode),
        ..same.clone()
    })
}
