//! The user and group IDs that exist for this process: all of them, or those of its user namespace. Without root on the host,
//! only the ID 0 exists. It stands for the user who started the process.

use std::{fs, io, ops::RangeInclusive};

const ROOT: RangeInclusive<u32> = 0..=0;

/// The range of all IDs. 4,294,967,295 is not a valid ID.
const ALL: RangeInclusive<u32> = 0..=u32::MAX - 1;

/// The highest group ID that the kernel accepts in `net.ipv4.ping_group_range`.
const LAST_PINGING_GROUP: u32 = i32::MAX as u32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ids {
    users: Vec<RangeInclusive<u32>>,
    groups: Vec<RangeInclusive<u32>>,
    setgroups: bool,
}

impl Ids {
    /// Reads the IDs that exist for the calling process.
    pub fn read() -> io::Result<Self> {
        let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}"));
        let garbled = || io::Error::new(io::ErrorKind::InvalidData, "cannot parse /proc/self/uid_map");
        Self::parse(&read("uid_map")?, &read("gid_map")?, &read("setgroups")?).ok_or_else(garbled)
    }

    /// user_namespaces(7): each line has the first ID inside, the first ID outside, and the number of IDs.
    fn parse(uid_map: &str, gid_map: &str, setgroups: &str) -> Option<Self> {
        let extent = |line: &str| {
            let numbers: Option<Vec<u32>> = line.split_whitespace().map(|n| n.parse().ok()).collect();
            let [inside, _, count] = numbers?[..] else { return None };
            Some(inside..=inside.checked_add(count.checked_sub(1)?)?)
        };
        let extents = |map: &str| map.lines().map(extent).collect::<Option<Vec<_>>>();
        Some(Self { users: extents(uid_map)?, groups: extents(gid_map)?, setgroups: setgroups.trim() == "allow" })
    }

    pub fn all() -> Self {
        Self { users: vec![ALL], groups: vec![ALL], setgroups: true }
    }

    pub fn roots_alone() -> Self {
        Self { users: vec![ROOT], groups: vec![ROOT], setgroups: false }
    }

    /// Whether all IDs exist, which means that root here is root on the host.
    pub fn are_all(&self) -> bool {
        self.users == [ALL] && self.groups == [ALL]
    }

    /// The full name of an attribute of overlayfs. `trusted` attributes need root on the host. In a user namespace, overlayfs
    /// uses `user` attributes if a mount option says so.
    pub fn overlay_attribute(&self, name: &str) -> String {
        format!("{}.overlay.{name}", if self.are_all() { "trusted" } else { "user" })
    }

    /// Whether root is the only user. Then all files belong to root.
    pub fn are_roots_alone(&self) -> bool {
        self.users == [ROOT]
    }

    pub fn have_user(&self, id: u32) -> bool {
        self.users.iter().any(|extent| extent.contains(&id))
    }

    pub fn have_group(&self, id: u32) -> bool {
        self.groups.iter().any(|extent| extent.contains(&id))
    }

    /// Whether a process may have supplementary groups.
    pub fn allow_setgroups(&self) -> bool {
        self.setgroups
    }

    /// The end of the range of groups, starting at 0, that may send pings.
    pub fn last_pinging_group(&self) -> u32 {
        let first = self.groups.iter().find(|extent| extent.contains(&0));
        first.map_or(0, |extent| *extent.end()).min(LAST_PINGING_GROUP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_id_maps_are_parsed() {
        let all = "         0          0 4294967295\n";
        let machine = Ids::parse(all, all, "allow\n").unwrap();
        assert_eq!(machine, Ids::all());
        assert!(machine.are_all() && machine.allow_setgroups() && machine.have_user(u32::MAX - 1));
        assert_eq!(machine.last_pinging_group(), 2_147_483_647);

        let alone = Ids::parse("         0      65534          1\n", "0 65534 1\n", "deny\n").unwrap();
        assert_eq!(alone, Ids::roots_alone());
        assert!(!alone.are_all() && alone.are_roots_alone() && !alone.allow_setgroups());
        assert!(alone.have_user(0) && !alone.have_user(1) && !alone.have_group(5));
        assert_eq!(alone.last_pinging_group(), 0);

        let many = Ids::parse("0 1000 1\n1 100000 65536\n", "0 100000 65536\n", "allow\n").unwrap();
        assert!(!many.are_all() && !many.are_roots_alone());
        assert!(many.have_user(65536) && !many.have_user(65537) && many.have_group(5));
        assert_eq!(many.last_pinging_group(), 65535);

        for damaged in ["0 0", "0 0 0", "4294967295 0 2", "a b c"] {
            assert_eq!(Ids::parse(damaged, all, "allow"), None, "{damaged}");
        }
    }
}
