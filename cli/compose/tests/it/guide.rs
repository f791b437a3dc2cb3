//! The list of keys in the guide comes from the table that the loader works from.

#![allow(clippy::disallowed_methods, reason = "the test reads a file")]

use shoal_compose::{KEYS, Key, Verdict};
use std::{collections::BTreeMap, fmt::Write as _, fs};

const GUIDE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/compose.md");

const OF_A_SERVICE: &str = "services.*.";
const EXTENSION: &str = "x-shoal-";

/// What follows `x-shoal-` in each of Shoal's own keys, and what the key does.
const EXTENSIONS: [(&str, &str); 25] = [
    ("allow-from", "[the services that may connect to this one](../policy.md#rules)"),
    ("allow-to", "[the outside addresses to which this service may connect](../policy.md#rules)"),
    ("data", "[what the path holds](../data.md): `local`, `shared` or `none`"),
    ("disposable", "[the paths whose anonymous volumes end with each task](../data.md#anonymous-volumes)"),
    ("docker-api", "[what a mount of Docker's socket gives the container](../docker-api.md#from-a-container)"),
    ("exec", "whether programs on the tmpfs may be executed"),
    ("gid", "the group of the tmpfs"),
    (
        "gives-up",
        "[the volumes and directories that a deploy may take from the service](../data.md#change-the-data-of-a-service)",
    ),
    ("hosts", "[the network's names for machines outside](../networking.md#names-of-machines-outside)"),
    (
        "keep",
        "the paths whose files stay as they are under [a new image](../data.md#a-new-image), or in [a writable directory](../up.md#writable-directories)",
    ),
    ("on-change", "[the signal that announces new content, in place of a new task](../stacks.md#secrets-and-configs)"),
    ("policy", "[the mode of the network's policy](../policy.md)"),
    ("rebalance", "[whether tasks move to hosts that become available](../services.md#rebalance)"),
    (
        "replace-after",
        "[how long a host may be silent before its tasks are replaced](../availability.md#a-host-is-silent), or `never`",
    ),
    ("resolve-early", "[whether tasks have names before they are healthy](../services.md#clustered-applications)"),
    ("routes", "[the names under which every host serves it over HTTPS](../routes.md)"),
    ("schedule", "[when a job runs](../services.md#scheduled-jobs-cron)"),
    ("send", "[which files of a relative path `up` sends](../up.md#writable-directories): `tracked`, `all` or `none`"),
    ("snapshots", "[snapshots of its volumes](../snapshots.md#take-snapshots)"),
    ("snapshots.before", "a command that runs in the task before each snapshot"),
    ("snapshots.every", "the time between two snapshots"),
    ("snapshots.keep", "how long snapshots are kept"),
    (
        "snapshots.recover-after",
        "[how long a host may be down before its data is restored](../snapshots.md#restore-without-a-user)",
    ),
    ("timeout", "[how long a new task may take until it runs](../releases.md#what-counts-as-a-failure)"),
    ("uid", "the owner of the tmpfs"),
];

fn name(path: &str) -> String {
    path.strip_prefix(OF_A_SERVICE).map_or_else(|| format!("top-level `{path}`"), |key| format!("`{key}`"))
}

/// One row for each key for which `of` gives a text. The keys of a service come first, in the order of the alphabet.
fn rows(title: &str, of: impl Fn(&Key) -> Option<&'static str>) -> String {
    let mut keys = Vec::from_iter(KEYS.iter().filter_map(|key| Some((key.path, of(key)?))));
    keys.sort_by_key(|(path, _)| (!path.starts_with(OF_A_SERVICE), *path));
    let mut text = format!("\n## {title}\n\n| Key | |\n|---|---|\n");
    for (path, why) in keys {
        writeln!(text, "| {} | {why} |", name(path)).unwrap();
    }
    text
}

/// One row for each key of a service or of the top level, with the keys below it.
fn working_keys() -> String {
    let mut below: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let works = |key: &&Key| key.verdict == Verdict::Done && !key.path.contains(EXTENSION) && !key.path.ends_with('*');
    for Key { path, .. } in KEYS.iter().filter(works) {
        let start = if path.starts_with(OF_A_SERVICE) { OF_A_SERVICE.len() } else { 0 };
        let (first, rest) = path.split_at(path[start..].find('.').map_or(path.len(), |dot| start + dot));
        below.entry(name(first)).or_default().extend(rest.strip_prefix('.').map(|key| format!("`{key}`")));
    }
    let mut text = "\n## Works as in Docker\n\n| Key | Keys below it |\n|---|---|\n".to_owned();
    for (key, below) in below {
        writeln!(text, "| {key} | {} |", below.join(", ")).unwrap();
    }
    text
}

#[test]
fn the_guide_lists_the_verdict_of_every_key() {
    let mut text = "# Keys of stack files\n\n`shoal stack deploy` reads version 3 of Compose files and the current Compose \
                    Specification. A key is that of a service, unless it is\nmarked as top-level. `*` stands for a name \
                    that you choose. A test writes this page from the loader's table.\n"
        .to_owned();
    text += &rows("Shoal's own keys", |key| {
        let (_, suffix) = key.path.split_once(EXTENSION)?;
        Some(EXTENSIONS.iter().find(|(known, _)| *known == suffix).expect("EXTENSIONS explains each key").1)
    });
    text += &rows("Refused, and what to do instead", |key| {
        if let Verdict::Refused(why) = key.verdict { Some(why) } else { None }
    });
    text += &rows("Works differently", |key| if let Verdict::Differs(why) = key.verdict { Some(why) } else { None });
    text += &rows("Without effect", |key| match key.verdict {
        Verdict::Ignored(why) | Verdict::Silent(why) => Some(why),
        Verdict::Done | Verdict::Differs(_) | Verdict::Refused(_) => None,
    });
    text += &working_keys();
    if std::env::var_os("SHOAL_WRITE_GUIDE").is_some() {
        fs::write(GUIDE, &text).unwrap();
    }
    assert!(fs::read_to_string(GUIDE).unwrap() == text, "run this test with SHOAL_WRITE_GUIDE=1");
}
