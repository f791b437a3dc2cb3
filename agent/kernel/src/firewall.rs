//! The firewalls of other programs. Those in nftables are read over netlink. The legacy version of `iptables` has tables
//! of its own, which only its program can read. Each firewall is changed by its own program.

use nix::libc::NETLINK_ROUTE;
use shoal_plan::{
    Firewall, FirewallAccess, Ns,
    firewall::{self, Inlets, Rule, Ruleset},
    names,
    nft::{Family, Ip, allow_fragments, readmit},
};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    os::unix::fs::FileExt,
    process::{Command, Output, Stdio},
};

use crate::{
    namespace::Namespace,
    netlink::{Refusal, Socket, nftables, reentry, route, ruleset},
    netns, nft,
    ours::{FIREWALLD, address_of, is_our_table, is_ours},
};

/// How long to wait for another program that changes a legacy table.
const LOCK_SECONDS: &str = "1";
/// This is enough for the names of all five tables: filter, nat, mangle, raw and security.
const LIST_BYTES: usize = 128;

/// The firewalls that refuse forwarded packets by default or have rules of ours.
pub(crate) fn observe(ns: &Namespace) -> Result<BTreeMap<Firewall, FirewallAccess>, Refusal> {
    let mut found = BTreeMap::new();
    // Follow only the chains that all forwarded packets pass. There may be thousands of others.
    let for_all = |rule: &Rule| rule.tests.is_empty();
    for (firewall, family, table, chain) in [
        (Firewall::V4, nftables::IPV4, "filter", Firewall::CHAIN),
        (Firewall::V6, nftables::IPV6, "filter", Firewall::CHAIN),
        (Firewall::Firewalld, nftables::INET, FIREWALLD, "filter_FORWARD"),
    ] {
        let Some(table) = ruleset::from_chain(&mut ns.filter(), family, table, chain, for_all)? else { continue };
        let is_firewalld = firewall == Firewall::Firewalld;
        let access =
            if is_firewalld { Some(FirewallAccess::of_firewalld(&table)) } else { FirewallAccess::of_iptables(&table) };
        found.extend(access.map(|access| (firewall, access)));
    }
    for (firewall, _, table) in legacy(ns, &["filter"]) {
        let access = match table {
            Ok(table) => FirewallAccess::of_iptables(&table),
            // If `iptables` is missing, assume no rules. The attempt to add ours then reports the missing program.
            Err(error) => (error.kind() == io::ErrorKind::NotFound).then(FirewallAccess::default),
        };
        found.extend(access.map(|access| (firewall, access)));
    }
    Ok(found)
}

/// All tables of other programs that filter packets.
pub(crate) fn foreign(ns: &Namespace) -> Result<Vec<Ruleset>, Refusal> {
    let mut tables = ruleset::filters(&mut ns.filter(), |table| !is_our_table(table))?;
    for (firewall, name, table) in legacy(ns, &firewall::INPUT_TABLES) {
        tables.push(table.unwrap_or_else(|_| Ruleset::unread(name, family_of(firewall))));
    }
    Ok(tables)
}

/// The host's own links to other machines.
pub(crate) fn inlets(ns: &Namespace) -> Result<Inlets, Refusal> {
    let mut links = route::links(&mut ns.route())?;
    links.retain(|link| !is_ours(link));
    let addresses = route::addresses(&mut ns.route())?;
    let inlet = |index| {
        let name = route::name(links.iter().find(|link| link.header.index == index)?)?.parse().ok()?;
        let own = addresses.iter().filter(|address| address.header.index == index);
        Some((name, own.filter_map(|address| address_of(Ns::Host, address)).collect()))
    };
    Ok(route::inlets(&links).filter_map(inlet).collect())
}

/// Checks that the kernel can send a packet through the input rules and back.
pub(crate) fn readmits(ns: &Namespace) -> Result<(), Refusal> {
    let links = [(names::uplink(), 1)].into();
    let has_ipv6 = fs::exists("/proc/sys/net/ipv6")?;
    for ip in Ip::BOTH.into_iter().filter(|ip| *ip == Ip::V4 || has_ipv6) {
        nft::can(ns, Family::Admit(ip), &readmit(ip, &links, true).chains)?;
    }
    nft::can(ns, Family::Loopback, &allow_fragments().chains)?;
    netns::in_scratch(|| reentry::attempt(&mut Socket::open(NETLINK_ROUTE)?))?
}

/// Reads these tables of legacy `iptables`, each with the name that messages give it. Only existing tables are read, because
/// the program would create a missing one.
fn legacy(ns: &Namespace, wanted: &[&'static str]) -> Vec<(Firewall, String, io::Result<Ruleset>)> {
    let mut lists = ns.firewalls.lock();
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
        let exists = |table: &&&str| names[..length].split(|byte| *byte == b'\n').any(|name| name == table.as_bytes());
        existing.extend(wanted.iter().filter(exists).map(|table| (*firewall, *table)));
        true
    });
    if existing.is_empty() {
        return Vec::new();
    }
    let read = |(firewall, table): (Firewall, &str)| {
        let name = format!("{table} of {}", firewall.program());
        let text = saved(firewall, table).inspect_err(|error| tracing::debug!(name, %error, "cannot read a table"));
        (firewall, name.clone(), text.map(|text| Ruleset::of_saved(name, family_of(firewall), &text)))
    };
    ns.enter(|| existing.into_iter().map(read).collect()).unwrap_or_default()
}

fn family_of(legacy: Firewall) -> Ip {
    if legacy == Firewall::LegacyV4 { Ip::V4 } else { Ip::V6 }
}

fn saved(firewall: Firewall, table: &str) -> io::Result<String> {
    let Output { status, stdout, stderr } =
        Command::new(format!("{}-save", firewall.program())).args(["-t", table]).output()?;
    match status.success() {
        true => Ok(String::from_utf8_lossy(&stdout).into_owned()),
        false => Err(io::Error::other(String::from_utf8_lossy(&stderr))),
    }
}

/// Removes our rules that match `gone` and adds others.
pub(crate) fn change(
    ns: &Namespace,
    firewall: Firewall,
    gone: &[String],
    come: &[String],
    at: Option<usize>,
) -> io::Result<()> {
    let (package, program, arguments, input) = if firewall == Firewall::Firewalld {
        (FIREWALLD, firewall.program().to_owned(), Firewall::zone_arguments(gone, come), String::new())
    } else {
        let arguments = ["--noflush", "--wait", LOCK_SECONDS].map(str::to_owned).into();
        ("iptables", format!("{}-restore", firewall.program()), arguments, firewall::script(gone, come, at))
    };
    let run = || {
        let mut command = Command::new(&program);
        command.args(&arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn()?;
        // If the program ends early, its own error is more useful than that of this write.
        let written = child.stdin.take().map_or(Ok(()), |mut stdin| stdin.write_all(input.as_bytes()));
        child.wait_with_output().map(|ended| (ended, written))
    };
    match nft::beside(ns, || ns.enter(run))? {
        Ok((ended, written)) if ended.status.success() => written,
        Ok((ended, _)) => {
            Err(io::Error::other(format!("{program}: {}", String::from_utf8_lossy(&ended.stderr).trim())))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Err(io::Error::new(error.kind(), format!("this host has no program {program}: install {package}")))
        }
        Err(error) => Err(io::Error::new(error.kind(), format!("cannot run {program}: {error}"))),
    }
}
