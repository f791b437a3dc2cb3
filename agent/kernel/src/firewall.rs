//! The firewalls of this host that were made with `iptables`. The nftables version of `iptables` keeps its rules in
//! nftables, so they are read over netlink. The legacy version has tables of its own, which only its program can read.

use nix::errno::Errno;
use shoal_plan::{Firewall, firewall};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Write},
    os::unix::fs::FileExt,
    process::{Command, Output, Stdio},
    sync::PoisonError,
};

use crate::{
    namespace::Namespace,
    netlink::{Refusal, nftables},
    nft,
};

/// How long to wait for another program that changes a legacy table.
const LOCK_SECONDS: &str = "1";
/// There are five tables: filter, nat, mangle, raw and security.
const LIST_BYTES: usize = 128;

/// The firewalls that drop forwarded packets by default or have rules of ours, and what these rules match.
pub(crate) fn observe(ns: &Namespace) -> Result<BTreeMap<Firewall, BTreeSet<String>>, Refusal> {
    let mut found = BTreeMap::new();
    for (firewall, family) in [(Firewall::V4, nftables::IPV4), (Firewall::V6, nftables::IPV6)] {
        let mut socket = ns.filter();
        let drops = match nftables::drops(&mut socket, family, "filter", Firewall::CHAIN) {
            Err(refusal) if refusal.errno == Errno::ENOENT => continue,
            drops => drops?,
        };
        let mut rules = BTreeSet::new();
        nftables::rules(&mut socket, family, "filter", Firewall::CHAIN, |rule| rules.extend(firewall::matches(rule)))?;
        found.extend(relevant(drops, rules).map(|rules| (firewall, rules)));
    }
    found.extend(legacy(ns));
    Ok(found)
}

/// Our rules in a firewall, unless it needs none and has none.
fn relevant(drops: bool, rules: BTreeSet<String>) -> Option<BTreeSet<String>> {
    (drops || !rules.is_empty()).then_some(rules)
}

/// The programs would create a table that does not exist, so they are only asked about existing ones.
fn legacy(ns: &Namespace) -> Vec<(Firewall, BTreeSet<String>)> {
    let mut lists = ns.firewalls.lock().unwrap_or_else(PoisonError::into_inner);
    for (firewall, name) in [(Firewall::LegacyV4, "ip_tables_names"), (Firewall::LegacyV6, "ip6_tables_names")] {
        // Either every namespace has the file or none: the kernel has loaded `ip_tables`, or not.
        if !lists.contains_key(&firewall) && fs::exists(format!("/proc/self/net/{name}")).unwrap_or(false) {
            let opened = ns.enter(|| fs::File::open(format!("/proc/thread-self/net/{name}")));
            lists.extend(opened.and_then(|file| file).ok().map(|file| (firewall, file)));
        }
    }
    let mut existing = Vec::new();
    lists.retain(|firewall, list| {
        let mut names = [0; LIST_BYTES];
        // A list can no longer be read after `ip_tables` was unloaded.
        let Ok(length) = list.read_at(&mut names, 0) else { return false };
        existing
            .extend(names[..length].split(|byte| *byte == b'\n').any(|name| name == b"filter").then_some(*firewall));
        true
    });
    if existing.is_empty() {
        return Vec::new();
    }
    let saved = || existing.into_iter().filter_map(|firewall| Some((firewall, saved(firewall)?))).collect();
    ns.enter(saved).unwrap_or_default()
}

/// Our rules in a legacy table, if they matter.
fn saved(firewall: Firewall) -> Option<BTreeSet<String>> {
    match Command::new(format!("{}-save", firewall.program())).args(["-t", "filter"]).output() {
        Ok(Output { status, stdout, .. }) if status.success() => {
            let drops = format!(":{} DROP ", Firewall::CHAIN);
            let lines = || stdout.split(|byte| *byte == b'\n');
            let is_dropping = lines().any(|line| line.starts_with(drops.as_bytes()));
            relevant(is_dropping, lines().filter_map(firewall::matches).collect())
        }
        // The attempt to change the table reports that the program is missing.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(BTreeSet::new()),
        failed => {
            tracing::debug!(?firewall, ?failed, "cannot read a table of iptables");
            None
        }
    }
}

/// Removes our rules that match `gone` and appends others, in one transaction.
pub(crate) fn change(ns: &Namespace, firewall: Firewall, gone: &[String], come: &[String]) -> io::Result<()> {
    let gone = gone.iter().map(|old| firewall::rule("-D", old));
    let lines: Vec<String> = gone.chain(come.iter().map(|new| firewall::rule("-A", new))).collect();
    let input = format!("*filter\n{}\nCOMMIT\n", lines.join("\n"));
    let program = format!("{}-restore", firewall.program());
    let run = || {
        let mut command = Command::new(&program);
        command.args(["--noflush", "--wait", LOCK_SECONDS]).stdin(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        // A program that ends early says why.
        let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()));
        child.wait_with_output().map(|ended| (ended, written))
    };
    match nft::beside(ns, || ns.enter(run))? {
        Ok((ended, written)) if ended.status.success() => written,
        Ok((ended, _)) => {
            Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&ended.stderr).trim())))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("this host has no program {program}: install iptables")))
        }
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot run {program}: {error}"))),
    }
}
