//! Reads the nftables tables of other programs, as far as they filter packets.

mod extension;
mod rule;

use shoal_plan::{
    firewall::{Chain, Hook, Rule, Ruleset, Verdict},
    nft::Ip,
};
use std::collections::BTreeMap;

use super::{
    Refusal, Socket,
    attr::{attribute, text},
    nftables::{self, ANY, INET, IPV4, IPV6, absent_is_empty},
};

/// No further chain of a table is read after this many rules. Packets that get to such a chain count as accepted.
const RULES: usize = 20_000;

/// A table's family and name.
type Table<'a> = (u8, &'a str);

/// A base chain: one that the kernel calls from a hook.
struct Entry {
    family: u8,
    table: String,
    name: String,
    chain: Chain,
}

/// Reads the tables whose names `these` accepts, if they have chains that filter.
pub(crate) fn filters(socket: &mut Socket, these: impl Fn(&str) -> bool) -> Result<Vec<Ruleset>, Refusal> {
    let mut tables: BTreeMap<_, BTreeMap<String, Chain>> = BTreeMap::new();
    let mut found = Vec::new();
    nftables::chains(socket, ANY, |family, chain| found.extend(entry(family, chain)))?;
    for Entry { family, table, name, chain } in found.into_iter().filter(|entry| these(&entry.table)) {
        tables.entry((family, table)).or_default().insert(name, chain);
    }
    let mut rulesets = Vec::new();
    for ((family, name), entries) in tables {
        if nftables::is_awake(socket, family, &name)? {
            rulesets.push(read(socket, (family, &name), entries, |_| true)?);
        }
    }
    Ok(rulesets)
}

/// Reads one base chain, if it exists, and the chains that rules selected by `follow` lead to.
pub(crate) fn from_chain(
    socket: &mut Socket,
    family: u8,
    table: &str,
    chain: &str,
    follow: impl Fn(&Rule) -> bool,
) -> Result<Option<Ruleset>, Refusal> {
    let Some(found) = nftables::chain(socket, family, table, chain)?.and_then(|chain| entry(family, &chain)) else {
        return Ok(None);
    };
    read(socket, (family, table), [(found.name, found.chain)].into(), follow).map(Some)
}

fn entry(family: u8, chain: &[u8]) -> Option<Entry> {
    const NFTA_CHAIN_TABLE: u16 = 1;
    const NFTA_CHAIN_NAME: u16 = 3;
    const NFTA_CHAIN_HOOK: u16 = 4;
    const NFTA_CHAIN_POLICY: u16 = 5;
    const NFTA_CHAIN_TYPE: u16 = 7;
    const NFTA_HOOK_HOOKNUM: u16 = 1;
    const NFTA_HOOK_PRIORITY: u16 = 2;
    const NF_IP_PRI_NAT_DST: i32 = -100;
    const NF_INET_PRE_ROUTING: u32 = 0;
    const NF_INET_LOCAL_IN: u32 = 1;
    const NF_INET_FORWARD: u32 = 2;
    const NF_INET_LOCAL_OUT: u32 = 3;
    const NF_DROP: u32 = 0;
    let hook = attribute(chain, NFTA_CHAIN_HOOK)?;
    // Chains of the type `nat` may have thousands of rules, and do not filter.
    let filters = attribute(chain, NFTA_CHAIN_TYPE) == Some(b"filter\0");
    let hook = match number(hook, NFTA_HOOK_HOOKNUM)? {
        NF_INET_PRE_ROUTING if filters => {
            let is_early = number(hook, NFTA_HOOK_PRIORITY)?.cast_signed() < NF_IP_PRI_NAT_DST;
            if is_early { Hook::Arriving } else { Hook::Translated }
        }
        NF_INET_LOCAL_IN => Hook::Input,
        NF_INET_FORWARD => Hook::Forward,
        NF_INET_LOCAL_OUT if filters => Hook::Output,
        _ => return None,
    };
    let (table, name) = (text(attribute(chain, NFTA_CHAIN_TABLE)?), text(attribute(chain, NFTA_CHAIN_NAME)?));
    let chain = Chain { hook: Some(hook), drops: number(chain, NFTA_CHAIN_POLICY) == Some(NF_DROP), rules: Vec::new() };
    [INET, IPV4, IPV6].contains(&family).then_some(Entry { family, table, name, chain })
}

fn read(
    socket: &mut Socket,
    table: Table<'_>,
    entries: BTreeMap<String, Chain>,
    follow: impl Fn(&Rule) -> bool,
) -> Result<Ruleset, Refusal> {
    let (mut waiting, mut chains, mut count) = (Vec::from_iter(entries), BTreeMap::new(), 0);
    while let Some((name, mut chain)) = waiting.pop() {
        if chains.contains_key(&name) || (count > RULES && chain.hook.is_none()) {
            continue;
        }
        let mut rules = Vec::new();
        absent_is_empty(nftables::rules(socket, table.0, table.1, &name, |rule| rules.push(rule.to_vec())))?;
        count += rules.len();
        for (number, bytes) in (1..).zip(rules) {
            chain.rules.extend(rule::decode(socket, table, number, &bytes)?);
        }
        for rule in chain.rules.iter().filter(|rule| follow(rule)) {
            if let Verdict::Jump(to) | Verdict::Goto(to) = &rule.verdict {
                waiting.push((to.clone(), Chain::default()));
            }
        }
        chains.insert(name, chain);
    }
    let (family, word) = match table.0 {
        IPV4 => (Some(Ip::V4), "ip"),
        IPV6 => (Some(Ip::V6), "ip6"),
        _ => (None, "inet"),
    };
    Ok(Ruleset { name: format!("{word} {}", table.1), family, chains })
}

fn number(attributes: &[u8], kind: u16) -> Option<u32> {
    attribute(attributes, kind)?.try_into().ok().map(u32::from_be_bytes)
}
