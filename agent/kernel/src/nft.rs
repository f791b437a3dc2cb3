//! Writes and checks nftables tables. Each write or change is one transaction.
//!
//! We remember what each table was built from, and must notice when somebody else changes it. Every transaction
//! increments the namespace's generation number. If it has changed without us, we compare the table's fingerprint with
//! the one taken after our last write.

use nix::errno::Errno;
use shoal_plan::{
    Backend, Ns, Set, Shared, differences,
    nft::{Chain, Family, Ip},
};
use std::{collections::BTreeMap, time::Duration};

use crate::{
    flows,
    namespace::Namespace,
    netlink::{Refusal, nftables, table},
    ours::{FAMILIES, is_our_table},
    tables::{Key, Made},
};

/// How long a table must be unchanged before we read its fingerprint, if we have none yet. The fingerprint proves that
/// our table is intact after another program has changed the rule set.
const AT_REST: Duration = Duration::from_secs(5);

/// What we know about a table. Empty if somebody else changed it.
#[derive(Debug, Default)]
pub(crate) struct ObservedTable {
    pub(crate) digest: Option<String>,
    pub(crate) leads: Option<Set<Backend>>,
}

/// Our tables in a namespace.
pub(crate) fn observe(ns: &Namespace) -> Result<BTreeMap<Key, ObservedTable>, Refusal> {
    let mut memory = ns.tables.lock();
    let mut socket = ns.filter();
    let generation = nftables::generation(&mut socket)?;
    let same = generation.is_some() && generation == memory.generation;
    let mut tables = BTreeMap::new();
    let (mut all_same, mut read) = (true, Vec::new());
    for key in nftables::tables(&mut socket)?.into_iter().filter(|(_, name)| is_our_table(name)) {
        let made = memory.made.get_mut(&key);
        let mut print = || match nftables::fingerprint(&mut socket, key.0, &key.1) {
            // An interrupted read does not mean that the table has changed.
            Err(refusal) if refusal.is_torn() => Err(refusal),
            print => Ok(print.ok()),
        };
        let intact = match &made {
            None => false,
            Some(Made { print: Some(_), .. }) if same => true,
            Some(Made { print: Some(known), .. }) => print()? == Some(*known),
            Some(Made { print: None, .. }) => same,
        };
        if let Some(made) = made.filter(|made| intact && made.print.is_none() && made.changed.elapsed() > AT_REST) {
            made.print = print()?;
            read.push(key.clone());
        }
        all_same &= intact;
        if !intact {
            memory.made.remove(&key);
        }
        let known = memory.made.get(&key);
        let seen = known.map(|made| ObservedTable { digest: Some(made.digest.clone()), leads: made.leads.clone() });
        tables.insert(key, seen.unwrap_or_default());
    }
    // Remember the rule set's generation number only if no table changed during the comparison.
    memory.generation = generation.filter(|g| all_same && nftables::generation(&mut socket).ok().flatten() == Some(*g));
    if !read.is_empty() {
        // Keep the fingerprint only if nobody else can have changed a table while it was read.
        let alone = memory.generation.is_some();
        memory.made.retain(|key, _| alone || !read.contains(key));
        memory.store();
    }
    Ok(tables)
}

/// Writes a table with these chains, in place of the existing one.
pub(crate) fn replace(
    ns: &Namespace,
    family: Family,
    digest: &str,
    chains: &[Shared<Chain>],
    leads: &Set<Backend>,
) -> Result<(), Refusal> {
    let key = (number(family), family.table().to_owned());
    let made = Made::now(digest, leads.clone());
    let was_missing =
        ns.ns == Ns::Host && family == Family::Inet && !nftables::tables(&mut ns.filter())?.contains(&key);
    apply(ns, table::replace(key.0, family.table(), Some(chains)), Some((key, made)), true)?;
    if was_missing && let Err(why) = flows::forget_untranslated(ns) {
        tracing::warn!(%why, "cannot delete the connections that began while this host had no table");
    }
    Ok(())
}

/// An edit that turns one table into another.
pub(crate) struct Change<'a> {
    pub(crate) gone: &'a [Shared<Chain>],
    pub(crate) come: &'a [Shared<Chain>],
    /// The digests of the table before and after.
    pub(crate) before: &'a str,
    pub(crate) digest: &'a str,
    pub(crate) leads: &'a Set<Backend>,
}

/// Removes some chains from a table, and adds others. After a failure the table counts as unknown, so it is written
/// whole the next time.
pub(crate) fn change(ns: &Namespace, family: Family, change: &Change<'_>) -> Result<(), Refusal> {
    let key = (number(family), family.table().to_owned());
    let memory = || ns.tables.lock();
    let Some(led) = memory().made.get(&key).filter(|made| made.digest == change.before).map(|made| made.leads.clone())
    else {
        return Err(Refusal {
            errno: Errno::ESTALE,
            message: Some("the nftables table was changed by another program".to_owned()),
        });
    };
    let made = Made::now(change.digest, change.leads.clone());
    let transaction = table::change(key.0, family.table(), change.gone, change.come);
    apply(ns, transaction, Some((key.clone(), made)), false).inspect_err(|_| drop(memory().made.remove(&key)))?;
    if let Some(led) = led.filter(|_| family == Family::Inet) {
        let (lost, _) = differences(&led, change.leads);
        flows::follow(ns, [change.before, change.digest], [change.gone, change.come], lost.into_iter());
    }
    Ok(())
}

/// Deletes a table if it exists.
pub(crate) fn delete(ns: &Namespace, family: Family) -> Result<(), Refusal> {
    apply(ns, table::replace(number(family), family.table(), None), None, false)
}

/// NFPROTO_*.
fn number(family: Family) -> u8 {
    match family {
        Family::Inet | Family::Idle | Family::Forward | Family::Hops | Family::Policy => nftables::INET,
        Family::Admit(Ip::V4) => nftables::IPV4,
        Family::Admit(Ip::V6) => nftables::IPV6,
        Family::Loopback => 5,
        Family::Bridge => 7,
    }
}

pub(crate) fn family(of: &Key) -> Option<Family> {
    FAMILIES.into_iter().find(|family| number(*family) == of.0 && family.table() == of.1)
}

/// Checks that the kernel supports everything in these chains.
pub(crate) fn can(ns: &Namespace, family: Family, chains: &[Shared<Chain>]) -> Result<(), Refusal> {
    ns.filter().transaction(table::attempt(number(family), "shoal_attempt", chains))
}

/// Runs one transaction. Then records the table that was `made`, and forgets tables that no longer exist. With
/// `fingerprint_now`, it reads the new table's fingerprint at once instead of in a later observation.
fn apply(
    ns: &Namespace,
    transaction: Vec<Vec<u8>>,
    made: Option<(Key, Made)>,
    fingerprint_now: bool,
) -> Result<(), Refusal> {
    let mut memory = ns.tables.lock();
    let mut socket = ns.filter();
    let before = nftables::generation(&mut socket).ok().flatten();
    socket.transaction(transaction)?;
    let key = made.map(|(key, mut made)| {
        made.print = fingerprint_now.then(|| nftables::fingerprint(&mut socket, key.0, &key.1).ok()).flatten();
        memory.made.insert(key.clone(), made);
        key
    });
    if let Ok(there) = nftables::tables(&mut socket) {
        memory.made.retain(|key, _| there.contains(key));
    }
    let after = nftables::generation(&mut socket).ok().flatten();
    let alone = before.zip(after).is_some_and(|(before, after)| before.wrapping_add(1) == after);
    let kept = memory.generation == before && before.is_some();
    // If this is our only table in the namespace, no other table of ours needs to be verified.
    let is_first = fingerprint_now && memory.made.keys().all(|of| Some(of) == key.as_ref());
    memory.generation = after.filter(|_| alone && (kept || is_first));
    // Forget the table if another program may have changed it: during this call, or before our partial update.
    let is_known = |made: &Made| alone && (made.print.is_some() || (!fingerprint_now && kept));
    memory.made.retain(|of, made| key.as_ref() != Some(of) || is_known(made));
    memory.store();
    Ok(())
}

/// Runs one transaction on a table of which we keep no record. Records the new generation number, so that
/// our own tables need not be read again.
pub(crate) fn beside<T>(ns: &Namespace, run: impl FnOnce() -> T) -> T {
    let mut memory = ns.tables.lock();
    let generation = || nftables::generation(&mut ns.filter()).ok().flatten();
    let before = generation();
    let result = run();
    if let (Some(before), Some(after)) = (before, generation())
        && memory.generation == Some(before)
        && after == before.wrapping_add(1)
    {
        memory.generation = Some(after);
    }
    result
}
