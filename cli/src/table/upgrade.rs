//! The output of `cluster upgrade --check`: which host is to be upgraded next, and whether that may happen now.
//!
//! Managers come first, because protobuf ignores unknown fields: an older manager would ignore a part of what the users
//! of a newer host ask for. The leader is the last of them, so that there is one election. The order does not matter to
//! assignments: they have no new field before every host knows the new feature level.

use serde::Serialize;
use shoal_client::state::NodeExt as _;
use shoal_common::build::NodeVersion;
use shoal_docker::text::some_id;
use shoal_proto::pb;

/// A manager that lacks more entries of the log than this is still catching up.
const BEHIND: u64 = 1_000;

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Check {
    /// Whether `next` may be upgraded now.
    pub(crate) ready: bool,
    /// The host to upgrade next; empty if all run the same version.
    pub(crate) next: String,
    /// Why `next` has to wait.
    pub(crate) reasons: Vec<String>,
    /// Remarks that the user should read before the next step.
    pub(crate) notes: Vec<String>,
    /// The cluster's feature level.
    pub(crate) level: u32,
    pub(crate) nodes: Vec<UpgradeRow>,
}

impl Check {
    /// The host whose turn it is, of those that wait. One that is too old for the cluster comes first: if it is a manager, it
    /// does not vote, so no other may restart before it.
    pub(crate) fn first_of(&self, waits: impl Fn(&UpgradeRow) -> bool) -> Option<&UpgradeRow> {
        self.nodes.iter().filter(|host| waits(host)).min_by_key(|host| host.level >= self.level)
    }

    /// Whether the cluster's feature level rises once this host knows `level`.
    pub(crate) fn rises_with(&self, host: &UpgradeRow, level: u32) -> bool {
        let holds_back = |other: &UpgradeRow| other.level <= self.level;
        level > self.level && holds_back(host) && !self.nodes.iter().any(|it| it.id != host.id && holds_back(it))
    }
}

/// The roles of hosts, in the order in which they are upgraded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Turn {
    Manager,
    Leader,
    Worker,
}

impl Turn {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Manager => "manager",
            Self::Leader => "leader",
            Self::Worker => "worker",
        }
    }
}

/// A host, in the order of the upgrade.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct UpgradeRow {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) hostname: String,
    pub(crate) role: Turn,
    pub(crate) engine_version: String,
    /// The digest of its sources.
    pub(crate) build: String,
    #[serde(skip)]
    build_time: u64,
    /// The feature level that this version knows.
    pub(crate) level: u32,
    /// Whether no other host runs a newer version.
    pub(crate) newest: bool,
    /// What is wrong with the host; empty if nothing is.
    pub(crate) problem: String,
}

impl UpgradeRow {
    fn of(n: &pb::Node, furthest: u64, cluster: u32) -> Self {
        let description = n.description.clone().unwrap_or_default();
        // A worker has no log.
        let behind = if n.log_index == 0 { 0 } else { furthest.saturating_sub(n.log_index) };
        let problem = match n.liveness() {
            pb::Liveness::Down => "is down".to_owned(),
            pb::Liveness::Unknown | pb::Liveness::Unspecified => "has not been heard from yet".to_owned(),
            // This host only lacks a newer version, so there is nothing to wait for.
            pb::Liveness::Ready if description.level < cluster => String::new(),
            pb::Liveness::Ready if !n.raft_fault.is_empty() => format!("does not take part: {}", n.raft_fault),
            pb::Liveness::Ready if n.role() == pb::Role::Manager && !n.is_voter() => "does not vote yet".to_owned(),
            pb::Liveness::Ready if behind > BEHIND => format!("still lacks {behind} entries of the log"),
            pb::Liveness::Ready => String::new(),
        };
        let version = NodeVersion::parse(&description.version);
        Self {
            id: some_id("node", n.id),
            hostname: description.hostname,
            role: match n.role() {
                _ if n.is_leader() => Turn::Leader,
                pb::Role::Worker => Turn::Worker,
                pb::Role::Manager | pb::Role::Unspecified => Turn::Manager,
            },
            engine_version: version.number.to_owned(),
            build: version.digest.to_owned(),
            build_time: version.time,
            level: description.level,
            newest: false,
            problem,
        }
    }

    pub(crate) fn is_manager(&self) -> bool {
        self.role != Turn::Worker
    }

    /// A sort key in which later versions compare as greater.
    fn age(&self) -> (u32, Vec<u64>, &str, u64, &str) {
        let numbers = self.engine_version.split(|c: char| !c.is_ascii_digit());
        (
            self.level,
            numbers.filter_map(|number| number.parse().ok()).collect(),
            &self.engine_version,
            self.build_time,
            &self.build,
        )
    }
}

/// Decides which host is upgraded next. `level` is the cluster's feature level.
pub(crate) fn check(nodes: &[pb::Node], level: u32) -> Check {
    let furthest = nodes.iter().map(|n| n.log_index).max().unwrap_or_default();
    let mut hosts: Vec<UpgradeRow> = nodes.iter().map(|n| UpgradeRow::of(n, furthest, level)).collect();
    hosts.sort_by_key(|host| host.role);
    let newest = hosts
        .iter()
        .map(UpgradeRow::age)
        .max()
        .map(|(level, _, text, _, build)| (level, text.to_owned(), build.to_owned()));
    let Some((known, version, build)) = newest else {
        return Check { ready: false, next: String::new(), reasons: vec![], notes: vec![], level: 0, nodes: vec![] };
    };
    for host in &mut hosts {
        host.newest = host.engine_version == version && host.build == build && host.level == known;
    }

    let all_equal = hosts.iter().all(|host| host.newest);
    let too_old = hosts.iter().find(|host| host.level < level && host.problem.is_empty());
    // Skip a worker that is down: it cannot be upgraded now, and need not hold up the other hosts.
    let next = too_old.or_else(|| {
        hosts.iter().find(|host| all_equal || !host.newest && (host.is_manager() || host.problem.is_empty()))
    });
    let reasons: Vec<String> = hosts
        .iter()
        .filter(|host| !host.problem.is_empty() && (host.is_manager() || host.newest && !all_equal))
        .map(|host| format!("{} {}", host.hostname, host.problem))
        .collect();

    let mut notes = Vec::new();
    let managers = hosts.iter().filter(|host| host.is_manager()).count();
    if managers < 3 && next.is_some_and(UpgradeRow::is_manager) {
        notes.push(format!(
            "The cluster has {managers} of the 3 managers that it needs to go on while one restarts: until the daemon \
             is back, nothing can be changed. Containers run on."
        ));
    }
    let names = |behind: &dyn Fn(&UpgradeRow) -> bool| {
        let names = hosts.iter().filter(|host| behind(host)).map(|host| match host.problem.as_str() {
            "" => host.hostname.clone(),
            problem => format!("{} (which {problem})", host.hostname),
        });
        names.collect::<Vec<_>>().join(", ")
    };
    if known > level {
        let old = names(&|host| host.level < known);
        notes.push(match old.as_str() {
            "" => format!("All hosts know feature level {known}, so the leader raises it now."),
            old => format!(
                "The cluster stays at feature level {level} until these hosts know level {known}: {old}. Until then, \
                 every host can go back to a version that knows level {level}. Then the level rises by itself, and none can."
            ),
        });
    } else {
        let old = names(&|host| host.level < level);
        if !old.is_empty() {
            notes.push(format!(
                "The cluster is at feature level {level}, which the version on these hosts does not know: {old}. They \
                 get no assignments until a newer version is installed."
            ));
        }
    }
    Check {
        ready: reasons.is_empty(),
        next: next.filter(|_| !all_equal).map(|host| host.hostname.clone()).unwrap_or_default(),
        reasons,
        notes,
        level,
        nodes: hosts,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `m1`: a manager, `w1`: a worker; the first manager leads.
    fn node(id: u64, name: &str, level: u32) -> pb::Node {
        let version = format!("0.{level}.0");
        let description = pb::NodeDescription { hostname: name.into(), version, level, ..Default::default() };
        let is_manager = name.starts_with('m');
        pb::Node {
            id,
            description: Some(description),
            role: if is_manager { pb::Role::Manager } else { pb::Role::Worker }.into(),
            liveness: pb::Liveness::Ready.into(),
            raft: if name == "m1" {
                "leader"
            } else if is_manager {
                "voter"
            } else {
                ""
            }
            .into(),
            log_index: if is_manager { 50_000 } else { 0 },
            ..Default::default()
        }
    }

    fn cluster(levels: [u32; 5]) -> Vec<pb::Node> {
        (1..).zip(["m1", "m2", "m3", "w1", "w2"].into_iter().zip(levels)).map(|(id, (n, l))| node(id, n, l)).collect()
    }

    #[test]
    fn builds_of_one_version_differ_by_their_sources_and_the_later_one_is_the_goal() {
        for (builds, next) in [
            ([("9", "f"), ("10", "a"), ("9", "f")], "m3"),
            ([("9", "f"), ("10", "a"), ("10", "a")], "m1"),
            ([("9", "a"), ("10", "a"), ("11", "a")], ""),
        ] {
            let mut nodes = cluster([7; 5]);
            for (node, (time, digest)) in nodes.iter_mut().zip(builds) {
                node.description.as_mut().unwrap().version =
                    shoal_common::build::Build { digest, commit: "", time }.node_version();
            }
            let check = check(&nodes[..3], 7);
            assert_eq!((&*check.next, &*check.nodes[0].engine_version), (next, shoal_common::VERSION));
        }
    }

    #[test]
    fn managers_come_first_and_the_leader_last_of_them_then_workers() {
        for (levels, next) in [
            ([1, 1, 1, 1, 1], ""),
            ([1, 2, 1, 1, 1], "m3"),
            ([1, 2, 2, 1, 1], "m1"),
            ([2, 2, 2, 1, 1], "w1"),
            ([2, 2, 2, 2, 1], "w2"),
            ([2, 2, 2, 2, 2], ""),
        ] {
            let check = check(&cluster(levels), 1);
            assert_eq!((check.next.as_str(), check.ready), (next, true), "{levels:?}");
        }
    }

    #[test]
    fn of_the_hosts_that_wait_one_below_the_level_comes_first_and_then_the_usual_order_holds() {
        for (levels, waiting, first) in [
            ([2; 5], "m1 m3 w1", Some("m3")),
            ([2; 5], "m1 w1", Some("m1")),
            ([1, 2, 2, 2, 2], "m1 m2 m3", Some("m1")),
            ([1, 2, 2, 2, 2], "", None),
        ] {
            let check = check(&cluster(levels), 2);
            let found = check.first_of(|host| waiting.contains(&host.hostname));
            assert_eq!(found.map(|host| host.hostname.as_str()), first, "{levels:?} {waiting}");
        }
    }

    #[test]
    fn the_level_rises_with_the_last_host_that_holds_it_back() {
        for (levels, package, rises) in
            [([2, 1, 2, 2, 2], 2, true), ([2, 1, 2, 2, 1], 2, false), ([2, 1, 2, 2, 2], 1, false), ([2; 5], 3, false)]
        {
            let check = check(&cluster(levels), 1);
            let m2 = check.nodes.iter().find(|host| host.hostname == "m2").unwrap();
            assert_eq!(check.rises_with(m2, package), rises, "{levels:?} {package}");
        }
    }

    #[test]
    fn a_version_of_the_same_level_is_older_by_its_numbers() {
        let mut nodes = cluster([2; 5]);
        for (node, version) in nodes.iter_mut().zip(["0.10.0", "0.9.0", "0.10.0", "0.10.0", "0.10.0"]) {
            node.description.as_mut().unwrap().version = version.to_owned();
        }
        assert_eq!(check(&nodes, 2).next, "m2");
    }

    #[test]
    fn the_next_host_waits_until_the_managers_and_the_upgraded_hosts_are_back() {
        let with = |nth: usize, change: fn(&mut pb::Node)| {
            let mut nodes = cluster([1, 2, 1, 2, 1]);
            change(&mut nodes[nth]);
            check(&nodes, 1).reasons
        };
        let down: fn(&mut pb::Node) = |n| n.liveness = pb::Liveness::Down.into();
        assert_eq!(with(1, down), ["m2 is down"]);
        assert_eq!(with(2, down), ["m3 is down"]);
        assert_eq!(with(1, |n| n.raft = "learner".into()), ["m2 does not vote yet"]);
        assert_eq!(with(1, |n| n.log_index = 40_000), ["m2 still lacks 10000 entries of the log"]);
        assert_eq!(with(1, |n| n.log_index = 49_900), [""; 0]);
        assert_eq!(with(1, |n| n.raft_fault = "no answer".into()), ["m2 does not take part: no answer"]);
        assert_eq!(with(3, down), ["w1 is down"], "it was upgraded, and has not come back");
        assert_eq!(with(4, down), [""; 0], "a worker that was down before stops nobody");
    }

    #[test]
    fn it_says_what_holds_the_level_back_and_who_is_too_old_for_it() {
        let mut nodes = cluster([2, 2, 2, 2, 1]);
        nodes[4].liveness = pb::Liveness::Down.into();
        let notes = check(&nodes, 1).notes;
        assert!(notes[0].contains("until these hosts know level 2: w2 (which is down)"), "{notes:?}");
        let notes = check(&cluster([2, 2, 2, 2, 1]), 2).notes;
        assert!(notes[0].contains("does not know: w2. They get no assignments"), "{notes:?}");
        assert_eq!(check(&cluster([2; 5]), 2).notes, [""; 0]);
        // A manager that went back to a version that is too old is itself the next one.
        let mut nodes = cluster([2, 2, 1, 1, 2]);
        nodes[2].raft_fault = "E-LEVEL: install the newer version again".into();
        let back = check(&nodes, 2);
        assert_eq!((back.next.as_str(), back.ready), ("m3", true), "{:?}", back.reasons);
        let notes = check(&[node(1, "m1", 1)], 1).notes;
        assert!(notes[0].contains("1 of the 3 managers"), "{notes:?}");
    }
}
