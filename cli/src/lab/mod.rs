//! `shoal lab`: several hosts on this machine, for trying Shoal out and for its tests.
//!
//! Each host has its own network, mount, PID, host name and IPC namespaces, held by an init process ([`init`]). Its
//! eth0 is a veth cable to a switch: a bridge in one more network namespace ([`network`]). The machine's own namespace
//! has no link of a lab, and labs do not see each other, so all labs use the same addresses. A host's daemon is a
//! process inside the host ([`enter`]); its data and its socket are ordinary files outside ([`layout`]).
//!
//! Every process is recorded before it does anything, and only recorded processes are ended ([`process`]).
//!
//! Without root, a lab runs in its own user namespace, in which the user is root ([`privilege`]). Its hosts have no
//! cgroups.
//!
//! Limits: Hosts cannot reach anything outside the machine, so images come from files, not from registries. All hosts
//! share the machine's kernel, disks and clock. Power-off loses a host's memory, but not data that the kernel has not
//! yet written to disk.

mod cgroup;
mod cluster;
mod down;
pub(crate) mod enter;
mod host;
pub(crate) mod init;
mod layout;
mod ls;
mod name;
mod network;
mod prepare;
mod privilege;
mod process;
mod state;
mod up;

use std::{path::Path, process::ExitCode, thread};

use self::{
    host::{Condition, LabHost},
    layout::Layout,
    name::HostName,
    state::{Lock, State, no_lab},
};
use crate::{
    args::lab::{Lab, Verb},
    failure::{Exit, Failure},
    out,
};

/// Runs without an async runtime, because entering a host or a user namespace needs a process with a single thread.
pub(crate) fn run(lab: &Lab) -> Result<ExitCode, Failure> {
    let root = layout::root()?;
    let cgroups = cgroup::are_ours();
    let of = |name| Layout::new(root.clone(), name, cgroups);
    let layout = of(lab.name());
    // `ls` needs neither root nor a namespace.
    if !matches!(lab.verb, Verb::Ls(_)) {
        privilege::check_owner(&layout)?;
        if !matches!(lab.verb, Verb::Up(_)) && !layout.dir().exists() {
            return Err(no_lab(&layout));
        }
        privilege::become_root(&layout)?;
    }
    match &lab.verb {
        Verb::Exec(exec) => return self::exec(&layout, exec),
        Verb::Ls(format) => {
            let labs = match lab.named() {
                Some(_) => vec![layout],
                None => layout::labs(&root)?.into_iter().map(of).collect(),
            };
            ls::ls(&labs, format)
        }
        Verb::Up(wanted) => up::up(&layout, wanted),
        Verb::Down => down::down(&layout),
        Verb::Kill(hosts) => on(&layout, &hosts.hosts, |host, _| host.kill_daemon()),
        Verb::Stop(hosts) => on(&layout, &hosts.hosts, |host, _| host.stop_daemon()),
        Verb::PowerOff(hosts) => on(&layout, &hosts.hosts, |host, _| host.power_off()),
        Verb::Start(wanted) => {
            if let Some(program) = &wanted.daemon {
                install(&layout, &wanted.hosts.hosts, program)?;
            }
            on(&layout, &wanted.hosts.hosts, start)
        }
        Verb::Partition(hosts) => partition(&layout, &hosts.hosts),
        Verb::Heal => heal(&layout),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a command on a host. It does not lock the lab, because the command may run indefinitely.
fn exec(layout: &Layout, exec: &crate::args::lab::Exec) -> Result<ExitCode, Failure> {
    let hosts = State::load(layout)?.find(std::slice::from_ref(&exec.host))?;
    let host = hosts.first().copied().expect("a name that was found is a host of the lab");
    let off = || Failure::new(Exit::Conflict, format!("host {host} is off: 'shoal lab start {host}' switches it on"));
    let failed = |e| Failure::new(Exit::General, format!("cannot enter host {host}: {e}"));
    enter::run(&layout.host(host), &layout.socket(host), &exec.command).map_err(failed)?.ok_or_else(off)
}

/// Runs `act` for several hosts at the same time.
fn on(
    layout: &Layout,
    names: &[String],
    act: impl Fn(LabHost<'_>, &State) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let _lock = lock(layout)?;
    let state = State::load(layout)?;
    each(state.find(names)?, |name| act(LabHost { layout, name }, &state))
}

/// Sets the program that these hosts run as their daemon when they are next started.
fn install(layout: &Layout, names: &[String], program: &Path) -> Result<(), Failure> {
    let _lock = lock(layout)?;
    let mut state = State::load(layout)?;
    let program = up::program(program)?;
    for name in state.find(names)? {
        state.daemons.insert(name, program.clone());
    }
    state.save(layout)
}

fn start(host: LabHost<'_>, state: &State) -> Result<(), Failure> {
    match host.condition()? {
        Condition::Off => {
            host.power_on(state)?;
            host.start_daemon(state)
        }
        Condition::DaemonDown => host.start_daemon(state),
        Condition::Up => Ok(()),
    }
}

fn partition(layout: &Layout, names: &[String]) -> Result<(), Failure> {
    let _lock = lock(layout)?;
    let mut state = State::load(layout)?;
    let hosts = state.find(names)?;
    let bridge = state.cut_off(&hosts);
    network::cut_off(&host::switch(layout)?, &plugged(layout, hosts)?, bridge)?;
    state.save(layout)
}

fn heal(layout: &Layout) -> Result<(), Failure> {
    let _lock = lock(layout)?;
    let mut state = State::load(layout)?;
    let apart = state.heal();
    let bridges: std::collections::BTreeSet<u32> = apart.values().copied().collect();
    let bridges: Vec<u32> = bridges.into_iter().collect();
    network::heal(&host::switch(layout)?, &plugged(layout, apart.into_keys())?, &bridges)?;
    state.save(layout)
}

/// The hosts that are on. The others have no cable until they are switched on.
fn plugged(layout: &Layout, hosts: impl IntoIterator<Item = HostName>) -> Result<Vec<HostName>, Failure> {
    let mut plugged = Vec::new();
    for name in hosts {
        if (LabHost { layout, name }).init()?.is_some() {
            plugged.push(name);
        }
    }
    Ok(plugged)
}

/// Locks a lab that exists.
fn lock(layout: &Layout) -> Result<Lock, Failure> {
    // Check first: taking the lock creates a file, and a missing lab should leave none.
    if layout.dir().exists() { Lock::take(layout) } else { Err(no_lab(layout)) }
}

/// Runs `act` for all things at the same time. A failure does not stop the others.
fn each<T: Send>(
    things: impl IntoIterator<Item = T>,
    act: impl Fn(T) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    let act = &act;
    let done: Vec<Result<(), Failure>> = thread::scope(|scope| {
        let started: Vec<_> = things.into_iter().map(|thing| scope.spawn(move || act(thing))).collect();
        let end = |thread: thread::ScopedJoinHandle<'_, _>| {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        };
        started.into_iter().map(end).collect()
    });
    first_failure(done.into_iter().filter_map(Result::err))
}

/// Prints all failures but the first, and returns the first.
fn first_failure(failures: impl IntoIterator<Item = Failure>) -> Result<(), Failure> {
    let mut failures = failures.into_iter();
    let Some(first) = failures.next() else { return Ok(()) };
    for other in failures {
        out::error(&other.message);
    }
    Err(first)
}
