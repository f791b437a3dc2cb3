//! Without its feature `host`, the program is a client that needs no Linux.

use std::{collections::BTreeSet, process::Command};

use super::{assert_none, files_with};

/// The crates of this workspace that the client consists of.
const PORTABLE: &str = "shoal shoal-archive shoal-client shoal-common shoal-compose shoal-docker shoal-flags \
    shoal-json shoal-proto shoal-rt shoal-swarm shoal-template";

/// Where their sources are.
const SOURCES: [&str; 7] =
    ["cli/src", "cli/flags", "cli/compose", "cli/swarm", "common", "daemon/client", "daemon/docker"];
/// The modules among them that only the feature `host` compiles.
const OF_HOSTS: [&str; 2] = ["cli/src/host", "cli/src/lab/"];

#[test]
fn the_client_has_no_crate_of_the_daemon() {
    // Not `cargo metadata`, which resolves the features of the whole workspace together.
    let line = "tree --offline --package shoal --no-default-features --edges normal --prefix none";
    let tree =
        Command::new(env!("CARGO")).args(line.split(' ')).current_dir(env!("CARGO_MANIFEST_DIR")).output().unwrap();
    assert!(tree.status.success(), "{}", String::from_utf8_lossy(&tree.stderr));
    let tree = String::from_utf8(tree.stdout).unwrap();
    let crates = tree.lines().filter_map(|line| line.split(' ').next());
    let own: BTreeSet<&str> = crates.filter(|name| name.starts_with("shoal")).collect();
    assert_eq!(own, PORTABLE.split(' ').collect());
}

#[test]
fn the_client_names_nothing_that_only_linux_has() {
    let linux = ["/proc/self", "os::linux", "nix::sched", "nix::mount", "rustix::mount", "pidfd", "prctl", "memfd"];
    let mut files = files_with(&SOURCES, &linux);
    assert!(!files.is_empty(), "the lab has them, or this test sees nothing");
    files.retain(|file| !OF_HOSTS.iter().any(|module| file.starts_with(module)));
    assert_none(files);
}
