//! The operations that turn the nftables tables of a namespace into the wanted ones.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::Steps;
use crate::{
    nft::{self, Backend, Family, Flow, Table},
    ns::Ns,
    op::Op,
    shared::{self, Set, Shared},
    world::Namespace,
};

pub(super) fn tables(ns: Ns, want: &Namespace, have: &Namespace, steps: &mut Steps) {
    let is_surplus = |family: &Family| !family.follows_links() && !want.tables.contains_key(family);
    for (family, table) in have.tables.iter().filter(|(family, _)| is_surplus(family)) {
        let leads = table.leads.as_ref().is_none_or(|leads| !leads.is_empty());
        let step = if leads { &mut steps.lead_away } else { &mut steps.del_tables };
        step.push(Op::DelTable { ns, family: *family });
    }
    for (family, table) in &want.tables {
        let before = have.tables.get(family);
        if before.is_none_or(|b| b.digest != table.digest) {
            replace(ns, *family, table, before.map(|before| &**before), steps);
        }
        let flows: BTreeSet<Flow> =
            have.flows.iter().filter(|flow| table.is_stray(flow, before.map(|it| &**it))).copied().collect();
        if *family == Family::Inet && !flows.is_empty() {
            steps.forget_flows.push(Op::ForgetFlows { ns, flows });
        }
    }
}

/// The operation that edits one table into the other, chain by chain. `None` if the chains of the first are unknown, or
/// if the tables differ in more than chains.
fn change(ns: Ns, family: Family, before: &Table, table: &Table) -> Option<Op> {
    let others = |table: &Table| (nft::maps(&table.chains), nft::has_policy(&table.chains));
    if before.chains.is_empty() || others(before) != others(table) {
        return None;
    }
    let by_name = |table: &'_ Table| -> BTreeMap<String, Shared<nft::Chain>> {
        table.chains.iter().map(|chain| (chain.name.clone(), chain.clone())).collect()
    };
    let (old, new) = (by_name(before), by_name(table));
    let differs = |name: &String| old.get(name) != new.get(name);
    let differing = |chains: &BTreeMap<String, Shared<nft::Chain>>| {
        chains.iter().filter(|(name, _)| differs(name)).map(|(_, chain)| chain.clone()).collect()
    };
    let (gone, come): (Vec<Shared<nft::Chain>>, Vec<Shared<nft::Chain>>) = (differing(&old), differing(&new));
    // A chain keeps its hook or its key while its rules change.
    let keeps_entry = |chain: &Shared<nft::Chain>| old.get(&chain.name).is_none_or(|old| old.entry == chain.entry);
    let (before, digest) = (before.digest.clone(), table.digest.clone());
    let leads = table.leads.clone().unwrap_or_default();
    come.iter().all(keeps_entry).then_some(Op::ChangeTable { ns, family, gone, come, before, digest, leads })
}

/// Replaces a table in phases, so that no rule leads to a backend that cannot answer. Rules for old backends are removed
/// first, and rules for new ones are added last. Rules that isolate links exist before the links and outlive them.
fn replace(ns: Ns, family: Family, table: &Table, before: Option<&Table>, steps: &mut Steps) {
    let op = |before: Option<&Table>, table: &Table| {
        let whole = || Op::ReplaceTable {
            ns,
            family,
            chains: table.chains.clone(),
            digest: table.digest.clone(),
            leads: table.leads.clone().unwrap_or_default(),
        };
        before.and_then(|before| change(ns, family, before, table)).unwrap_or_else(whole)
    };
    let new = table.leads.clone().unwrap_or_default();
    // If the old targets are unknown, assume that they are the new ones.
    let old = before.map_or_else(|| Some(Set::new()), |before| before.leads.clone()).unwrap_or_else(|| new.clone());
    let (lost, gained) = shared::differences(&old, &new);
    let is_alive = |lead: &Backend| table.flows.alive.contains(lead) || holds_all(table, lead);
    let loses = !lost.iter().all(is_alive);
    let gains = !gained.is_empty();
    let is_guard = !(matches!(ns, Ns::Sandbox(_)) && family == Family::Inet);
    let has_two_steps = loses || (is_guard && steps.brings_links(ns));
    let in_between = match before.filter(|before| !before.chains.is_empty()) {
        _ if !gains || !has_two_steps => Cow::Borrowed(table),
        // A port or a VIP may be changing from one target to another. The old one serves until the new one can.
        Some(before) if lost.iter().any(is_alive) => {
            let answering = old.iter().filter(|lead| new.contains(*lead) || is_alive(lead)).copied().collect();
            let earlier = nft::leading_to(before, &answering);
            Cow::Owned(if is_guard { nft::translating_as(table, &earlier) } else { earlier })
        }
        Some(_) | None => Cow::Owned(nft::leading_to(table, &old)),
    };
    let differs = before.is_none_or(|before| before.digest != in_between.digest);
    let is_first = loses || (is_guard && (!gains || steps.brings_links(ns)) && differs);
    if loses {
        steps.lead_away.push(op(before, &in_between));
    } else if is_first {
        steps.add_guards.push(op(before, &in_between));
    }
    if gains || !(loses || is_guard) {
        let step = if ns == Ns::Host { &mut steps.lead_there } else { &mut steps.add_tables };
        step.push(op(if is_first { Some(&in_between) } else { before }, table));
    }
}

/// Whether established connections may go on at every port of this backend's address.
fn holds_all(table: &Table, lead: &Backend) -> bool {
    table.flows.alive.contains(&Backend { port: None, ..*lead })
}
