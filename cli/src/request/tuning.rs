//! Turns less common options of containers and services into their spec.

use shoal_common::service::{Device, Ulimit};
use shoal_proto::pb;

use super::map;
use crate::{
    args::tuning::{Changes, Single, Tuning},
    failure::Failure,
};

pub(super) fn set(c: &mut pb::ContainerSpec, t: &Tuning, groups: &[String]) -> Result<(), Failure> {
    c.ulimits = t.ulimit.iter().map(ToString::to_string).collect();
    c.sysctls = map(&t.sysctl);
    c.devices = t.device.iter().map(ToString::to_string).collect();
    c.groups = groups.to_vec();
    single(c, &t.single)
}

pub(super) fn change(c: &mut pb::ContainerSpec, t: &Changes) -> Result<(), Failure> {
    let missing = |flag: &str, what: &str| Failure::usage(format!("{flag}: the service has no {what}"));
    let has_name = |text: &str, name: &str| text.parse::<Ulimit>().is_ok_and(|limit| limit.name == name);
    for name in &t.ulimit_rm {
        without(&mut c.ulimits, |text| has_name(text, name)).ok_or_else(|| missing("ulimit-rm", name))?;
    }
    for new in &t.ulimit_add {
        without(&mut c.ulimits, |text| has_name(text, &new.name));
        c.ulimits.push(new.to_string());
    }
    for name in &t.sysctl_rm {
        c.sysctls.remove(name).ok_or_else(|| missing("sysctl-rm", name))?;
    }
    c.sysctls.extend(map(&t.sysctl_add));
    let is_at = |text: &str, target: &str| text.parse::<Device>().is_ok_and(|device| device.target == target);
    for target in &t.device_rm {
        without(&mut c.devices, |text| is_at(text, target)).ok_or_else(|| missing("device-rm", target))?;
    }
    for new in &t.device_add {
        without(&mut c.devices, |text| is_at(text, &new.target));
        c.devices.push(new.to_string());
    }
    for group in &t.group_rm {
        without(&mut c.groups, |text| text == group).ok_or_else(|| missing("group-rm", &format!("group {group}")))?;
    }
    for group in &t.group_add {
        without(&mut c.groups, |text| text == group);
        c.groups.push(group.clone());
    }
    single(c, &t.single)
}

/// Removes what fits. `None` if nothing does.
fn without(list: &mut Vec<String>, fits: impl Fn(&str) -> bool) -> Option<()> {
    let before = list.len();
    list.retain(|text| !fits(text));
    (list.len() < before).then_some(())
}

fn single(c: &mut pb::ContainerSpec, s: &Single) -> Result<(), Failure> {
    c.init = s.init.unwrap_or(c.init);
    c.shm_bytes = s.shm_size.unwrap_or(c.shm_bytes);
    c.oom_score_adj = s.oom_score_adj.unwrap_or(c.oom_score_adj);
    for option in &s.security_opt {
        security(c, option)?;
    }
    if let Some(driver) = &s.log_driver {
        c.log_driver = if driver == "none" { driver.clone() } else { String::new() };
        c.log_options.clear();
        if !matches!(driver.as_str(), "none" | "json-file" | "local") {
            // The conversion says what is possible.
            c.log_driver.clone_from(driver);
        }
    }
    c.log_options.extend(map(&s.log_opt));
    Ok(())
}

pub(super) fn security(c: &mut pb::ContainerSpec, option: &str) -> Result<(), Failure> {
    let bad = |why: &str| Err(Failure::usage(format!("security-opt: {option:?} is not accepted: {why}")));
    // Docker takes a colon, too.
    match option.split_once(['=', ':']).unwrap_or((option, "")) {
        ("no-new-privileges", "" | "true") => c.no_new_privileges = true,
        ("no-new-privileges", "false") => c.no_new_privileges = false,
        ("seccomp", "unconfined") => c.unconfined = true,
        ("seccomp", "builtin") => c.unconfined = false,
        ("seccomp", _) => return bad("profiles of your own are not supported: expected unconfined or builtin"),
        ("apparmor", "") => return bad("expected unconfined, or the name of a profile"),
        // Shoal's own profile takes its place.
        ("apparmor", "docker-default") => c.apparmor.clear(),
        ("apparmor", profile) => c.apparmor = profile.to_owned(),
        // Containers have no label.
        ("label", "disable") => {}
        ("label", _) => return bad("Shoal sets no SELinux labels: leave it out"),
        _ => return bad("expected no-new-privileges, seccomp=unconfined or apparmor=PROFILE"),
    }
    Ok(())
}
