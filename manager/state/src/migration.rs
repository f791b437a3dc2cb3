//! The feature levels of earlier releases, which no other crate knows.
//!
//! A log is replayed by the rules of the level at which each entry was written, and these names say from which level a rule holds.
//! No check of one may go, however harmless it looks: later entries name the ids that earlier ones gave out, and managers that
//! replay from different snapshots compare their digests.

use shoal_common::Level;

// Release 65deef2 had no levels yet.
pub(crate) const FIRST: Level = Level(0);

// Release ba15643.
pub(crate) const HAS_GUESTS: Level = Level(3);
pub(crate) const STARTS_QUIETLY: Level = Level(4);

// Release bc1714e.
pub(crate) const KEEPS_DATA: Level = Level(5);
pub(crate) const HAS_OWNERS: Level = Level(5);
pub(crate) const KNOWS_FAILURES: Level = Level(5);
pub(crate) const RESUMES_TASKS: Level = Level(5);
pub(crate) const HAS_USERS: Level = Level(5);
pub(crate) const PROBES_PATHS: Level = Level(5);
pub(crate) const ROUTING_MESH: Level = Level(5);

// Release 0.2.
pub(crate) const KEEPS_VERSIONS: Level = Level(6);
pub(crate) const PREPARES_TASKS: Level = Level(6);
pub(crate) const KNOWS_SILENCE: Level = Level(6);
pub(crate) const KNOWS_DIRECTORIES: Level = Level(6);
pub(crate) const CONFINES_TEAMS: Level = Level(6);

// Release 0.3.
pub(crate) const KNOWS_HISTORIES: Level = Level(7);
pub(crate) const KEEPS_OWNERS: Level = Level(7);
pub(crate) const KNOWS_MOUNTS: Level = Level(7);
pub(crate) const GUARDS_RESTORES: Level = Level(7);
pub(crate) const TAKES_OVER: Level = Level(7);
pub(crate) const KNOWS_LANS: Level = Level(7);
pub(crate) const KNOWS_WAYS: Level = Level(7);
pub(crate) const PROVES_RELEASES: Level = Level(7);
pub(crate) const LIMITS_ANSWERS: Level = Level(7);
pub(crate) const JUDGES_HOSTS: Level = Level(7);
pub(crate) const HAS_TIMELINES: Level = Level(7);
pub(crate) const KNOWS_MACHINES: Level = Level(7);
pub(crate) const KEEPS_LOGS: Level = Level(7);
pub(crate) const LISTS_RELEASES: Level = Level(7);
pub(crate) const RUNS_ONE_OFFS: Level = Level(7);
pub(crate) const GUARDS_CERTIFICATES: Level = Level(7);
pub(crate) const FOLLOWS_COMPOSE: Level = Level(7);
pub(crate) const HAS_ROUTE_OPTIONS: Level = Level(7);

// Release 0.4.
pub(crate) const WATCHES_SIDECARS: Level = Level(8);
pub(crate) const COMPLETES_WITH_CHECK: Level = Level(8);
pub(crate) const AVOIDS_SURROUNDINGS: Level = Level(8);
pub(crate) const CHANGES_NETWORKS: Level = Level(8);
pub(crate) const KEEPS_ADDRESSES: Level = Level(8);
pub(crate) const KNOWS_MOVES: Level = Level(8);
pub(crate) const HAS_BARRIERS: Level = Level(8);
pub(crate) const NAMES_COPIES: Level = Level(8);
pub(crate) const MARKS_RESTARTS: Level = Level(8);
pub(crate) const KEEPS_DUTIES: Level = Level(8);
pub(crate) const KEEPS_PORTS: Level = Level(8);
pub(crate) const SKIPS_PASSES: Level = Level(8);
