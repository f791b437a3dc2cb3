//! The stored state of a lab: its hosts, and the bridge of the switch to which each host is connected.

use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use super::{
    layout::{Layout, cannot},
    name::HostName,
};
use crate::failure::{Exit, Failure};

/// Connects all hosts that are not partitioned off. Only this bridge has addresses.
pub(super) const MAIN_BRIDGE: u32 = 0;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct State {
    pub(super) hosts: BTreeMap<HostName, Port>,
    /// The program that the hosts run as their daemon.
    pub(super) daemon: PathBuf,
    /// The hosts that run another program as their daemon (`lab start --daemon`).
    #[serde(default)]
    pub(super) daemons: BTreeMap<HostName, PathBuf>,
    /// The hosts have no IPv4 addresses.
    #[serde(default)]
    pub(super) ipv6_only: bool,
}

/// The switch's end of a host's cable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Port {
    pub(super) bridge: u32,
}

impl State {
    pub(super) fn new(hosts: impl Iterator<Item = HostName>, daemon: PathBuf) -> Self {
        Self {
            hosts: hosts.map(|h| (h, Port { bridge: MAIN_BRIDGE })).collect(),
            daemon,
            daemons: BTreeMap::new(),
            ipv6_only: false,
        }
    }

    pub(super) fn daemon_of(&self, host: HostName) -> &Path {
        self.daemons.get(&host).unwrap_or(&self.daemon)
    }

    /// The address at which other hosts reach this one.
    pub(super) fn address(&self, host: HostName) -> IpAddr {
        if self.ipv6_only { host.v6().into() } else { host.v4().into() }
    }

    pub(super) fn bridge(&self, host: HostName) -> u32 {
        self.hosts.get(&host).map_or(MAIN_BRIDGE, |port| port.bridge)
    }

    /// Connects these hosts to an unused bridge, and returns its number.
    pub(super) fn cut_off(&mut self, hosts: &BTreeSet<HostName>) -> u32 {
        let taken: BTreeSet<u32> = self.hosts.values().map(|port| port.bridge).collect();
        let bridge = (MAIN_BRIDGE + 1..).find(|b| !taken.contains(b)).expect("fewer bridges than numbers");
        for (host, port) in &mut self.hosts {
            if hosts.contains(host) {
                port.bridge = bridge;
            }
        }
        bridge
    }

    /// Connects all hosts to the main bridge, and returns those that were on another one.
    pub(super) fn heal(&mut self) -> BTreeMap<HostName, u32> {
        let apart = self.hosts.iter().filter(|(_, port)| port.bridge != MAIN_BRIDGE);
        let apart = apart.map(|(host, port)| (*host, port.bridge)).collect();
        for port in self.hosts.values_mut() {
            port.bridge = MAIN_BRIDGE;
        }
        apart
    }

    /// The hosts with these names, sorted and without duplicates.
    pub(super) fn find(&self, names: &[String]) -> Result<BTreeSet<HostName>, Failure> {
        let known = || self.hosts.keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let find = |name: &String| {
            let host = name.parse().ok().filter(|h| self.hosts.contains_key(h));
            host.ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no host {name}: there are {}", known())))
        };
        names.iter().map(find).collect()
    }

    pub(super) fn load(layout: &Layout) -> Result<Self, Failure> {
        let path = layout.state();
        let text = fs::read_to_string(&path).map_err(|e| match e.kind() {
            io::ErrorKind::NotFound if !layout.dir().exists() => no_lab(layout),
            _ => cannot("read", &path, &e),
        })?;
        let bad =
            |e| Failure::new(Exit::General, format!("{} is damaged ({e}): 'lab down' removes the lab", path.display()));
        serde_json::from_str(&text).map_err(bad)
    }

    pub(super) fn save(&self, layout: &Layout) -> Result<(), Failure> {
        let (path, draft) = (layout.state(), layout.state().with_extension("new"));
        let text = serde_json::to_string_pretty(self).map_err(io::Error::from)?;
        fs::write(&draft, text).and_then(|()| fs::rename(&draft, &path)).map_err(|e| cannot("write", &path, &e))
    }
}

pub(super) fn no_lab(layout: &Layout) -> Failure {
    let message = format!("there is no lab {}: 'shoal lab up --name {}' starts one", layout.lab(), layout.lab());
    Failure::new(Exit::NotFound, message)
}

/// Taken by every command that changes a lab, so that only one runs at a time.
#[derive(Debug)]
pub(super) struct Lock {
    path: PathBuf,
    _held: Flock<fs::File>,
}

impl Lock {
    /// Waits until no other command holds the lock.
    pub(super) fn take(layout: &Layout) -> Result<Self, Failure> {
        let path = layout.lock();
        loop {
            let file = fs::OpenOptions::new().create(true).append(true).open(&path);
            let file = file.map_err(|e| cannot("open", &path, &e))?;
            let held = Flock::lock(file, FlockArg::LockExclusive).map_err(|(_, e)| cannot("lock", &path, &e.into()))?;
            // The previous holder may have removed the file together with the lab. Then lock the new file.
            let same = |there: fs::Metadata, ours: fs::Metadata| (there.dev(), there.ino()) == (ours.dev(), ours.ino());
            if let (Ok(there), Ok(ours)) = (fs::metadata(&path), held.metadata())
                && same(there, ours)
            {
                return Ok(Self { path, _held: held });
            }
        }
    }

    /// Removes the lock file, once the lab is gone.
    pub(super) fn remove(self) -> Result<(), Failure> {
        match fs::remove_file(&self.path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(cannot("remove", &self.path, &e)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridges(state: &State) -> Vec<u32> {
        state.hosts.values().map(|port| port.bridge).collect()
    }

    #[test]
    fn partitions_nest_and_heal_at_once() {
        let mut state = State::new(HostName::all(3, 2), "/bin/shoal".into());
        let hosts = |names: &[&str]| names.iter().map(|n| n.parse().unwrap()).collect::<BTreeSet<HostName>>();
        assert_eq!(state.cut_off(&hosts(&["m1", "w1"])), 1);
        assert_eq!(bridges(&state), [1, 0, 0, 1, 0]);
        assert_eq!(state.cut_off(&hosts(&["w1"])), 2);
        assert_eq!(bridges(&state), [1, 0, 0, 2, 0]);
        let read: State = serde_json::from_str(&serde_json::to_string(&state).unwrap()).unwrap();
        assert_eq!(read, state);
        assert_eq!(state.heal().into_values().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(bridges(&state), [0; 5]);
    }

    #[test]
    fn an_unknown_host_is_refused_with_a_list_of_the_hosts() {
        let state = State::new(HostName::all(1, 1), "/bin/shoal".into());
        let f = state.find(&["m1".into(), "w7".into()]).unwrap_err();
        assert_eq!((f.exit, f.message.as_str()), (Exit::NotFound, "there is no host w7: there are m1, w1"));
    }
}
