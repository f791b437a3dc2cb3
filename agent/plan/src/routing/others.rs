//! What the routing rules of other programs mean for published ports.
//!
//! VPN clients capture all traffic with a rule, and wg-quick puts its rules before whichever is first. So Shoal's own
//! rules move ahead of all others. They match only Shoal's marks and addresses, and so change nothing for other packets.
//!
//! A host with several links often has a table for each, chosen by the source address. The answer of a published port is
//! routed while it still has the container's address, so it gets a mark that leads to the same table.

use ipnet::IpNet;
use shoal_common::{LinkName, condition::Condition, finding::Code};
use std::collections::{BTreeMap, BTreeSet};

use super::{Routing, SOURCE_TABLE};
use crate::ip::Ip;

/// The kernel's own rule for local addresses has the priority 0, and Shoal needs at least two after it.
const EARLIEST: u32 = 1;
/// The priorities and tables of the kernel's other two rules.
const KERNEL_RULES: [(u32, u32); 2] = [(32_766, 254), (32_767, 253)];
const LOCAL_TABLE: u32 = 255;
const MARK_SHIFT: u32 = SOURCE_TABLE.trailing_zeros();
const SOURCE_TABLES_MAX: u32 = SOURCE_TABLE >> MARK_SHIFT;

/// A rule of another program, other than the kernel's rule for local addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherRule {
    pub priority: u32,
    pub selects: Selects,
    pub table: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selects {
    /// All packets, or all that lack the program's own mark.
    All,
    /// The packets with a source address in this block.
    From(IpNet),
    Some,
}

/// A table that routes the packets from some of the host's addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTable {
    pub sources: Vec<IpNet>,
    pub mark: u32,
    priority: u32,
    table: u32,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherRouting {
    /// The priority of Shoal's first rule. The others have the next two.
    pub priority: u32,
    pub source_tables: Vec<SourceTable>,
    /// Whether another program has a rule, which may lead away from the main table.
    pub has_rules: bool,
    /// Whether the rule for the host's own addresses has been moved, as for VRFs. Ours for a link's addresses would hide them.
    pub has_late_local: bool,
    /// Why some published ports cannot work, if that follows from the rules alone.
    obstacle: Option<String>,
}

impl Default for OtherRouting {
    fn default() -> Self {
        Self::of(&[])
    }
}

impl OtherRouting {
    pub fn of(rules: &[OtherRule]) -> Self {
        let first = rules.iter().map(|rule| rule.priority).min().unwrap_or(u32::MAX);
        let priority = first.saturating_sub(3).clamp(EARLIEST, Routing::ARRIVING);
        let mut tables: BTreeMap<u32, (u32, Vec<IpNet>)> = BTreeMap::new();
        for rule in rules {
            if let Selects::From(block) = rule.selects {
                let (priority, sources) = tables.entry(rule.table).or_insert((rule.priority, Vec::new()));
                *priority = rule.priority.min(*priority);
                sources.push(block);
            }
        }
        let mut tables = Vec::from_iter(tables);
        tables.sort_by_key(|(_, (priority, _))| *priority);
        let is_earlier = |rule: &&OtherRule| rule.selects == Selects::All && rule.priority <= priority + 1;
        let earlier = rules.iter().find(is_earlier).map(|OtherRule { priority, table, .. }| {
            format!(
                "the routing rule with priority {priority} (table {table}) takes the answers that must return through \
                 another host: give it a priority above 2"
            )
        });
        let surplus = tables.get(SOURCE_TABLES_MAX as usize).map(|(table, _)| {
            format!(
                "published ports follow {SOURCE_TABLES_MAX} routing tables for source addresses, and not table {table}"
            )
        });
        let source_tables = (1..=SOURCE_TABLES_MAX).zip(tables).map(|(number, (table, (priority, sources)))| {
            SourceTable { sources, mark: number << MARK_SHIFT, priority, table }
        });
        let has_rules = rules.iter().any(|rule| !KERNEL_RULES.contains(&(rule.priority, rule.table)));
        let has_late_local = rules.iter().any(|rule| rule.table == LOCAL_TABLE && rule.selects == Selects::All);
        Self {
            priority,
            source_tables: source_tables.collect(),
            has_rules,
            has_late_local,
            obstacle: earlier.or(surplus),
        }
    }

    /// The rules that lead marked answers to the source tables.
    pub(crate) fn rules(&self) -> impl Iterator<Item = Routing> {
        self.source_tables.iter().flat_map(|&SourceTable { ref sources, mark, priority, table }| {
            sources.iter().map(move |block| Routing::Answering { ip: Ip::of(block.addr()), priority, mark, table })
        })
    }

    /// What keeps published ports from working. `strict` has the links with a strict reverse path filter, each with its
    /// addresses, except the link of the default route.
    pub fn condition(&self, strict: &BTreeMap<LinkName, BTreeSet<IpNet>>) -> Option<Condition> {
        let has_table = |own: &IpNet| {
            own.addr().is_ipv4()
                && self.source_tables.iter().flat_map(|it| &it.sources).any(|it| it.contains(&own.addr()))
        };
        // The filter checks a client's packet after its translation, when no rule for the link's address applies.
        let filtered = strict.iter().find(|(_, own)| own.iter().any(has_table)).map(|(link, _)| {
            format!(
                "link {link} has a routing table of its own and a strict reverse path filter, which drops connections to \
                 published ports: sysctl -w net/ipv4/conf/{link}/rp_filter=2"
            )
        });
        self.obstacle.clone().or(filtered).map(|why| Condition::warning(Code::RoutingBlocks, &why))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(priority: u32, selects: Selects, table: u32) -> OtherRule {
        OtherRule { priority, selects, table }
    }

    fn from(priority: u32, block: &str, table: u32) -> OtherRule {
        rule(priority, Selects::From(block.parse().unwrap()), table)
    }

    #[test]
    fn our_rules_come_before_any_other_or_a_condition_names_it() {
        for first in 1..40_000 {
            let routing = OtherRouting::of(&[rule(32_766, Selects::All, 254), rule(first, Selects::All, 51_820)]);
            let is_ahead = routing.priority >= EARLIEST && routing.priority + 1 < first;
            assert_eq!(routing.condition(&BTreeMap::new()).is_none(), is_ahead, "{first}");
            assert_eq!(is_ahead, first > 2);
        }
        assert_eq!(OtherRouting::of(&[rule(32_766, Selects::All, 254)]), OtherRouting::default());
        assert_eq!(OtherRouting::of(&[rule(5210, Selects::Some, 254)]).priority, Routing::ARRIVING);
        assert_eq!(OtherRouting::of(&[rule(1, Selects::Some, 9)]).condition(&BTreeMap::new()), None);
    }

    #[test]
    fn only_a_rule_for_all_packets_can_stand_for_the_local_one() {
        let has_late_local = |selects| OtherRouting::of(&[rule(100, selects, LOCAL_TABLE)]).has_late_local;
        assert_eq!([Selects::All, Selects::Some].map(has_late_local), [true, false]);
    }

    #[test]
    fn each_table_for_source_addresses_gets_one_mark() {
        let rules = [from(101, "192.0.2.13/32", 7), from(100, "192.0.2.14/32", 7), from(200, "2001:db8::/64", 5)];
        let routing = OtherRouting::of(&rules);
        let answering = |ip, priority, mark, table| Routing::Answering { ip, priority, mark, table };
        assert_eq!(
            BTreeSet::from_iter(routing.rules()),
            [answering(Ip::V4, 100, 1 << 24, 7), answering(Ip::V6, 200, 2 << 24, 5)].into()
        );
        let strict = |own: &str| BTreeMap::from([("eth1".parse().unwrap(), [own.parse().unwrap()].into())]);
        assert!(routing.condition(&strict("192.0.2.13/24")).unwrap().message().contains("eth1/rp_filter=2"));
        assert_eq!(routing.condition(&strict("192.0.2.99/24")), None);
        let many = Vec::from_iter((1..=8).map(|n| from(100 + n, &format!("192.0.2.{n}/32"), n)));
        assert!(OtherRouting::of(&many).condition(&BTreeMap::new()).unwrap().message().ends_with("not table 8"));
    }
}
