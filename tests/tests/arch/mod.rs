//! Which crate may import which: the column "May import" of ARCHITECTURE.md, checked with `cargo metadata`. A new
//! dependency between crates is a design decision, which is made by changing these tables.

mod affected;
mod campaigns;
mod client;
mod cycles;
mod docs;
mod workflows;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

use cargo_metadata::{DependencyKind, Metadata, MetadataCommand, Package, PackageId};

/// Every crate of the workspace, and the crates of the workspace that it may import. This includes its tests and
/// benches.
const MAY_IMPORT: &[(&str, &[&str])] = &[
    ("shoal-common", &[]),
    ("shoal-proto", &["shoal-common"]),
    ("shoal-archive", &[]),
    ("shoal-rt", &["shoal-common"]),
    ("shoal-restic", &["shoal-common", "shoal-rt"]),
    ("shoal-state", &["shoal-common"]),
    ("shoal-control", &["shoal-common", "shoal-state", "shoal-template"]),
    ("shoal-diagnosis", &["shoal-common", "shoal-proto", "shoal-state", "shoal-control"]),
    ("shoal-raft", &["shoal-common", "shoal-rt", "shoal-proto", "shoal-state"]),
    (
        "shoal-manager",
        &[
            "shoal-common",
            "shoal-archive",
            "shoal-rt",
            "shoal-proto",
            "shoal-state",
            "shoal-control",
            "shoal-diagnosis",
            "shoal-raft",
            "shoal-restic",
        ],
    ),
    ("shoal-plan", &["shoal-common"]),
    ("shoal-tunnel", &["shoal-common", "shoal-plan"]),
    ("shoal-kernel", &["shoal-common", "shoal-plan", "shoal-tunnel"]),
    // rt for durable files: a container's record needs the same care as a host's identity.
    ("shoal-runtime", &["shoal-common", "shoal-rt", "shoal-image"]),
    ("shoal-image", &["shoal-common", "shoal-archive", "shoal-rt"]),
    ("shoal-dns", &["shoal-common"]),
    ("shoal-proxy", &["shoal-common", "shoal-rt"]),
    ("shoal-guest", &["shoal-common"]),
    ("shoal-compose", &["shoal-common"]),
    ("shoal-json", &["shoal-common"]),
    ("shoal-swarm", &["shoal-common", "shoal-json"]),
    ("shoal-template", &["shoal-common"]),
    (
        "shoal-agent",
        // shoal-tunnel for tests alone.
        &[
            "shoal-common",
            "shoal-rt",
            "shoal-proto",
            "shoal-plan",
            "shoal-tunnel",
            "shoal-kernel",
            "shoal-image",
            "shoal-runtime",
            "shoal-dns",
            "shoal-proxy",
            "shoal-restic",
            "shoal-template",
        ],
    ),
    ("shoal-docker", &["shoal-common", "shoal-json", "shoal-proto"]),
    // rt for the files of contexts, and the task that attends to ssh.
    ("shoal-client", &["shoal-common", "shoal-archive", "shoal-rt", "shoal-proto", "shoal-docker"]),
    (
        "shoal-daemon",
        &[
            "shoal-common",
            "shoal-archive",
            "shoal-rt",
            "shoal-proto",
            "shoal-manager",
            "shoal-agent",
            "shoal-guest",
            "shoal-image",
            "shoal-runtime",
            "shoal-client",
            "shoal-docker",
        ],
    ),
    ("shoal-flags", &["shoal-common", "shoal-proto", "shoal-template", "shoal-compose", "shoal-docker"]),
    // shoal-runtime and shoal-tunnel, because this binary is also the supervisor of each container, and the process of a
    // WireGuard link.
    (
        "shoal",
        &[
            "shoal-swarm",
            "shoal-common",
            "shoal-archive",
            "shoal-rt",
            "shoal-proto",
            "shoal-client",
            "shoal-daemon",
            "shoal-docker",
            "shoal-flags",
            "shoal-image",
            "shoal-manager",
            "shoal-agent",
            "shoal-guest",
            "shoal-compose",
            "shoal-template",
            "shoal-runtime",
            "shoal-tunnel",
        ],
    ),
    ("shoal-fuzz", &[]),
    // rt for the identities and mutual TLS of simulated hosts (tests/bench).
    ("shoal-tests", &["shoal-common", "shoal-rt", "shoal-state", "shoal-control", "shoal-plan", "shoal-proto"]),
];

/// The crates that only decide: no I/O, no clock, no randomness.
const PURE: &[&str] = &[
    "shoal-common",
    "shoal-state",
    "shoal-control",
    "shoal-diagnosis",
    "shoal-plan",
    "shoal-guest",
    "shoal-compose",
    "shoal-json",
    "shoal-swarm",
    "shoal-template",
];

/// Crates that a pure crate may not reach through any chain of dependencies, because they wait, communicate, store or
/// use randomness. `getrandom` is missing here: imbl can seed its generator with it on request, but does not by
/// default.
const IMPURE: &[&str] = &[
    "async-std",
    "chrono",
    "futures",
    "libcontainer",
    "mio",
    "nix",
    "openraft",
    "prost",
    "rand",
    "rtnetlink",
    "rustix",
    "rustls",
    "sled",
    "socket2",
    "time",
    "tokio",
    "tonic",
];

/// External crates that only these crates may import, so that the others can be read without knowing them.
const ONLY_IN: &[(&str, &[&str])] = &[
    ("openraft", &["shoal-raft"]),
    ("crc32c", &["shoal-proxy", "shoal-raft"]),
    ("sled", &["shoal-agent", "shoal-raft"]),
    ("rtnetlink", &["shoal-kernel"]),
    ("boringtun", &["shoal-tunnel"]),
    ("libcontainer", &["shoal-runtime"]),
    ("reqwest", &["shoal-image", "shoal-manager"]),
    ("axum", &["shoal", "shoal-daemon"]),
    ("hickory-proto", &["shoal-dns"]),
    ("clap", &["shoal", "shoal-daemon", "shoal-flags"]),
    ("anyhow", &["shoal-daemon", "shoal-tests"]),
];

#[test]
fn every_crate_imports_only_what_it_may() {
    let metadata = metadata();
    let members = names(&metadata);
    let may: BTreeMap<&str, &[&str]> = MAY_IMPORT.iter().copied().collect();
    let mut wrong = Vec::new();
    for package in metadata.workspace_packages() {
        let name = package.name.as_str();
        let Some(may) = may.get(name) else {
            wrong.push(format!("{name} is not in MAY_IMPORT"));
            continue;
        };
        // The tests of any crate may use the fuzzer.
        let ships = |name| package.dependencies.iter().any(|d| d.name == name && d.kind != DependencyKind::Development);
        let is_allowed = |import| may.contains(&import) || (import == "shoal-fuzz" && !ships(import));
        for import in imports(package).intersection(&members).filter(|import| !is_allowed(**import)) {
            wrong.push(format!("{name} may not import {import}"));
        }
    }
    assert_none(wrong);
}

#[test]
fn every_crate_in_the_tables_is_there() {
    let metadata = metadata();
    let members = names(&metadata);
    let mut wrong = Vec::new();
    let tabled = MAY_IMPORT.iter().flat_map(|(name, may)| [name].into_iter().chain(*may));
    let sole = ONLY_IN.iter().flat_map(|(_, users)| *users);
    for name in tabled.chain(PURE).chain(sole).filter(|n| !members.contains(*n)) {
        wrong.push(format!("the tables name {name}, which is not a crate of this workspace"));
    }
    for (name, users) in ONLY_IN {
        for user in
            metadata.workspace_packages().iter().filter(|p| p.name != "shoal-tests" && users.contains(&p.name.as_str()))
        {
            if !imports(user).contains(name) {
                wrong.push(format!("{} may import {name}, but does not", user.name));
            }
        }
    }
    assert_none(wrong);
}

#[test]
fn no_pure_crate_reaches_io_clocks_or_chance() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for package in metadata.workspace_packages().into_iter().filter(|p| PURE.contains(&p.name.as_str())) {
        let reached = reached(&metadata, &package.id);
        assert!(
            reached.contains_key("serde_core"),
            "{} must reach serde_core, or this test sees no dependencies",
            package.name
        );
        for name in IMPURE {
            if let Some(through) = reached.get(*name) {
                wrong.push(format!("{} reaches {name}: {}", package.name, through.join(" → ")));
            }
        }
    }
    assert_none(wrong);
}

#[test]
fn crates_reserved_for_some_are_imported_by_no_others() {
    let metadata = metadata();
    let mut wrong = Vec::new();
    for package in metadata.workspace_packages() {
        let imports = imports(package);
        for (name, users) in ONLY_IN {
            if imports.contains(name) && !users.contains(&package.name.as_str()) {
                wrong.push(format!("{} may not import {name}: only {} may", package.name, users.join(", ")));
            }
        }
    }
    assert_none(wrong);
}

/// Clippy takes the nearest `.clippy.toml` and does not merge it with those above.
#[test]
fn every_pure_crate_has_the_bans_of_the_root_and_of_the_pure() {
    let metadata = metadata();
    let root = bans(metadata.workspace_root.as_std_path());
    assert!(!root.is_empty(), "the root bans something");
    let mut wrong = Vec::new();
    let mut own = BTreeMap::new();
    for package in metadata.workspace_packages() {
        let dir = package.manifest_path.parent().unwrap().as_std_path();
        let bans = nearest(dir, metadata.workspace_root.as_std_path());
        for missing in root.difference(&bans) {
            wrong.push(format!("{} does not ban what the root bans: {missing}", package.name));
        }
        let more: BTreeSet<String> = bans.difference(&root).cloned().collect();
        match PURE.contains(&package.name.as_str()) {
            true => drop(own.insert(package.name.to_string(), more)),
            false if more.is_empty() => {}
            false => wrong.push(format!("{} inherits the bans of a pure crate from a folder above it", package.name)),
        }
    }
    for what in ["Instant::now", "SystemTime::now", "HashMap", "HashSet", "std::env::", "std::fs::", "std::thread::"] {
        for (name, _) in own.iter().filter(|(_, bans)| !bans.iter().any(|b| b.contains(what))) {
            wrong.push(format!("{name} does not ban {what}"));
        }
    }
    assert!(own.values().collect::<BTreeSet<_>>().len() == 1, "the pure crates ban the same: {own:#?}");
    assert_none(wrong);
}

#[test]
fn every_crate_takes_the_lints_of_the_workspace() {
    let metadata = metadata();
    let lacking = metadata
        .workspace_packages()
        .into_iter()
        .filter(|package| !fs::read_to_string(&package.manifest_path).unwrap().contains("[lints]\nworkspace = true\n"));
    assert_none(lacking.map(|p| format!("{} has no `[lints] workspace = true`", p.name)).collect());
}

/// The workspace's metadata, read offline. Only for this platform, because the packages of others are not downloaded.
fn metadata() -> Metadata {
    let platform = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    MetadataCommand::new()
        .manifest_path(Path::new(env!("CARGO_MANIFEST_DIR")).join("../Cargo.toml"))
        .other_options(["--offline".to_owned(), format!("--filter-platform={platform}")])
        .exec()
        .unwrap()
}

fn names(metadata: &Metadata) -> BTreeSet<&str> {
    metadata.workspace_packages().into_iter().map(|p| p.name.as_str()).collect()
}

/// The dependencies in a crate's manifest: of its code, build script, tests and benches.
fn imports(package: &Package) -> BTreeSet<&str> {
    package.dependencies.iter().map(|d| d.name.as_str()).collect()
}

/// The crates that are compiled into a crate, each with the path that leads to it. Without proc-macros, which run only
/// at build time, and without dev-dependencies. The walk ends at `shoal-proto`: its messages are plain values, and its
/// clients cannot be used without tonic, which a pure crate may not import itself.
fn reached<'a>(metadata: &'a Metadata, from: &'a PackageId) -> BTreeMap<&'a str, Vec<&'a str>> {
    let nodes: BTreeMap<_, _> = metadata.resolve.as_ref().unwrap().nodes.iter().map(|n| (&n.id, n)).collect();
    let mut reached = BTreeMap::new();
    let mut todo = vec![(from, Vec::new())];
    while let Some((id, mut way)) = todo.pop() {
        let package = &metadata[id];
        way.push(package.name.as_str());
        let is_macro = package.targets.iter().any(|t| t.is_proc_macro());
        if is_macro || reached.insert(package.name.as_str(), way.clone()).is_some() || package.name == "shoal-proto" {
            continue;
        }
        let normal = |d: &&cargo_metadata::NodeDep| d.dep_kinds.iter().any(|k| k.kind == DependencyKind::Normal);
        todo.extend(nodes[id].deps.iter().filter(normal).map(|d| (&d.pkg, way.clone())));
    }
    reached
}

/// The bans in the `.clippy.toml` that clippy would use for this directory.
fn nearest(dir: &Path, root: &Path) -> BTreeSet<String> {
    let holder = dir.ancestors().take_while(|d| d.starts_with(root)).find(|d| d.join(".clippy.toml").exists());
    bans(holder.expect("the root has one"))
}

/// The entries of a `.clippy.toml`, one per line.
fn bans(dir: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(dir.join(".clippy.toml")).unwrap();
    text.lines().map(str::trim).filter(|l| l.starts_with("{ path = ")).map(str::to_owned).collect()
}

fn assert_none(wrong: Vec<String>) {
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Files that start a task without `shoal_rt::tasks`, and why no owner is needed there.
const MAY_SPAWN: &[(&str, &str)] = &[
    ("agent/dns/src/server.rs", "the resolver's process: one container, served again after a panic"),
    ("agent/kernel/src/monitor.rs", "notifications from one namespace: the periodic checks remain"),
    ("agent/proxy/src/answer.rs", "the proxy's process: one WebSocket"),
    ("agent/proxy/src/connection.rs", "the proxy's process: one client"),
    ("agent/proxy/src/download/read_ahead.rs", "the proxy's process: one answer, which ends it"),
    ("agent/proxy/src/task.rs", "the proxy's process: the connections to one task"),
    ("agent/proxy/src/upload.rs", "the proxy's process: the rest of one body"),
    ("agent/src/proxy/server.rs", "the proxy's process: one daemon, which replaces a process that does not answer"),
    ("agent/runtime/src/log/reader.rs", "one reader of a log: the stream ends with it"),
    ("agent/runtime/src/runtime.rs", "one container's start, and the noticing of ends, whose panic ends the daemon"),
    ("agent/runtime/src/runtime/notice.rs", "one container's end: the periodic checks remain"),
    ("agent/runtime/src/runtime/sessions.rs", "one start, awaited at once"),
    ("agent/runtime/src/runtime/start.rs", "one start, awaited at once"),
    ("agent/runtime/src/session.rs", "one attached client: the session ends with it"),
    ("agent/src/resolver/ports/mod.rs", "the resolver's process: one published port"),
    ("agent/src/resolver/ports/proxy.rs", "the resolver's process: one connection"),
    ("agent/src/resolver/server.rs", "the resolver's process: one client"),
    ("agent/src/api/containers/process.rs", "one session of one client"),
    ("common/rt/src/incoming.rs", "the stream of connections ends with it, and so does the server, which has an owner"),
    ("common/rt/src/tasks.rs", "the owner"),
    ("manager/raft/src/failure.rs", "the owner in this crate: `Failure::own` reports a panic"),
    ("manager/raft/src/rt.rs", "a simulation can replace it"),
    ("manager/raft/src/store/writer.rs", "the queue ends with it, and so do the log and Raft"),
];

const SPAWNS: [&str; 6] =
    ["tokio::spawn(", "task::spawn(", "rt::spawn(", "rt::spawn_apart(", "Runtime::spawn(", "runtime.spawn("];

/// The source files below a directory, each with its lines of code, without tests.
fn sources(dir: &str) -> BTreeMap<String, Vec<String>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let (mut found, mut dirs) = (BTreeMap::new(), vec![root.join(dir)]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()) {
            let name = entry.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            if entry.is_dir() && !["tests", "benches", "examples", "sim"].contains(&name) {
                dirs.push(entry);
            } else if name.ends_with(".rs") && name != "tests.rs" {
                let text = fs::read_to_string(&entry).unwrap();
                let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
                let lines = code.lines().filter(|line| !line.trim_start().starts_with("//")).map(str::to_owned);
                found.insert(entry.strip_prefix(root).unwrap().display().to_string(), lines.collect());
            }
        }
    }
    assert!(!found.is_empty(), "{dir} has sources");
    found
}

/// The files below these directories whose code has one of the texts.
fn files_with(dirs: &[&str], texts: &[&str]) -> Vec<String> {
    let has_one = |lines: &[String]| lines.iter().any(|line| texts.iter().any(|text| line.contains(text)));
    dirs.iter().flat_map(|dir| sources(dir)).filter(|(_, lines)| has_one(lines)).map(|(file, _)| file).collect()
}

/// A bare `tokio::spawn` hides a panic in a handle that nobody reads, and the daemon continues without that loop.
#[test]
fn no_loop_of_the_daemon_runs_without_an_owner() {
    let found = BTreeSet::from_iter(files_with(&["agent", "daemon", "common", "manager"], &SPAWNS));
    let may: BTreeSet<String> = MAY_SPAWN.iter().map(|(file, _)| (*file).to_owned()).collect();
    assert_eq!(found, may, "run loops with shoal_rt::Tasks::forever, and the tasks of one client with tasks::detached");
}

/// Every other handler reads a `CallerState`, which has only what its caller may see.
#[test]
fn only_handlers_for_admins_and_hosts_read_the_whole_state() {
    let may = "backup caller cluster diagnosis/snapshot host/events host/guest host/task node registry users";
    let may: BTreeSet<String> = may.split(' ').map(|file| format!("manager/src/api/{file}.rs")).collect();
    assert_eq!(BTreeSet::from_iter(files_with(&["manager/src/api"], &["consensus.read()"])), may);
}

#[test]
fn the_objects_of_docker_are_types() {
    assert_none(files_with(&["daemon/docker", "daemon/src/http/docker"], &["json!("]));
}

#[test]
fn libraries_of_the_commands_print_nothing() {
    let prints = ["print!(", "println!(", "stdout()", "stderr()"];
    assert_none(files_with(&["daemon/client", "daemon/docker", "cli/flags"], &prints));
}
