//! `lab up`.

use std::{
    env, fs,
    path::{Path, PathBuf},
};

use super::{
    cluster, down,
    host::{self, LabHost},
    layout::{Layout, cannot},
    name::HostName,
    network,
    state::{Lock, State},
};
use crate::{
    args::lab::Up,
    failure::{Exit, Failure},
    out,
};

pub(super) fn up(layout: &Layout, wanted: &Up) -> Result<(), Failure> {
    if wanted.managers == 0 && !wanted.no_cluster {
        return Err(Failure::usage("a cluster needs a manager: give --managers 1 or more, or --no-cluster"));
    }
    if wanted.managers == 0 && wanted.workers == 0 {
        return Err(Failure::usage("a lab needs a host: give --managers or --workers"));
    }
    network::check_programs()?;
    shoal_agent::load_br_netfilter().map_err(|why| {
        let message = format!("the kernel module br_netfilter, which overlays need, cannot be loaded: {why}");
        Failure::new(Exit::General, format!("{message}; as root: modprobe br_netfilter"))
    })?;
    let hosts = HostName::all(wanted.managers, wanted.workers);
    let state = State { ipv6_only: wanted.ipv6_only, ..State::new(hosts, daemon(wanted)?) };
    for host in state.hosts.keys() {
        layout.check_socket(*host)?;
    }
    layout.make_root()?;
    let lock = Lock::take(layout)?;
    let (dir, lab) = (layout.dir(), layout.lab());
    if dir.exists() {
        let message = format!("lab {lab} exists: 'shoal lab ls' shows it, 'shoal lab down --name {lab}' removes it");
        return Err(Failure::new(Exit::Conflict, message));
    }
    if let Err(mut failure) = build(layout, &state, wanted.no_cluster) {
        if wanted.keep {
            failure.message += &format!("\nthe lab stays as it is: 'shoal lab down --name {lab}' removes it");
        } else if let Err(also) = down::remove(layout, lock) {
            failure.message += &format!("\nand the lab could not be removed: {also}");
        }
        return Err(failure);
    }
    let hosts: Vec<String> = state.hosts.keys().map(ToString::to_string).collect();
    let of_name = if lab.to_string() == "lab" { String::new() } else { format!(" --name {lab}") };
    out::line(format!("Lab {lab} is up: {}.", hosts.join(" ")))?;
    let command = if wanted.no_cluster { "init" } else { "node ls" };
    out::line(format!("Try: shoal lab{of_name} exec {} -- shoal {command}", hosts[0]))
}

fn build(layout: &Layout, state: &State, no_cluster: bool) -> Result<(), Failure> {
    let dir = layout.hosts();
    fs::create_dir_all(&dir).map_err(|e| cannot("create", &dir, &e))?;
    state.save(layout)?;
    host::power_on_switch(layout)?;
    super::each(state.hosts.keys().copied(), |name| {
        let host = LabHost { layout, name };
        host.power_on(state)?;
        host.start_daemon(state)
    })?;
    if no_cluster { Ok(()) } else { cluster::form(layout, state) }
}

/// The program that the hosts run as their daemon. Its path must be valid inside the hosts too.
fn daemon(wanted: &Up) -> Result<PathBuf, Failure> {
    match &wanted.daemon {
        None => Ok(env::current_exe()?),
        Some(program) => self::program(program),
    }
}

pub(super) fn program(program: &Path) -> Result<PathBuf, Failure> {
    fs::canonicalize(program).map_err(|e| cannot("find", program, &e))
}
