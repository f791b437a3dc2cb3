//! Tables of the kernel that containers fill, and that have one limit for the whole machine.

use shoal_common::{condition::Condition, finding::Code};
use std::collections::BTreeMap;

use crate::{ns::Ns, op::Op};

/// The minimum limits of the neighbour tables, as in Docker. All namespaces share the kernel's default of 1,024
/// entries, and 40 containers with 30 peers each need more.
pub const NEIGHBOUR_LIMITS: [(&str, u64); 4] = [
    ("net/ipv4/neigh/default/gc_thresh3", 65_536),
    ("net/ipv4/neigh/default/gc_thresh2", 49_152),
    ("net/ipv6/neigh/default/gc_thresh3", 65_536),
    ("net/ipv6/neigh/default/gc_thresh2", 49_152),
];

/// A table counts as nearly full from this percentage on.
const FULL_PERCENT: u64 = 90;
/// A table stays nearly full down to this percentage, so that the warning does not flap.
const RELIEVED_PERCENT: u64 = 80;

/// The limits and the usage of the kernel's tables.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capacity {
    /// The current values of [`NEIGHBOUR_LIMITS`]. Only the machine's first network namespace has these sysctls.
    pub limits: BTreeMap<&'static str, u64>,
    pub tables: Vec<Fill>,
}

/// How full one table is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fill {
    pub code: Code,
    /// The sysctl that sets the table's limit.
    pub sysctl: &'static str,
    pub entries: u64,
    pub limit: u64,
}

impl Capacity {
    /// The operations that raise the limits that are too low. No limit is ever lowered.
    pub fn raise(&self) -> Vec<Op> {
        let low = NEIGHBOUR_LIMITS.iter().filter(|(path, least)| self.limits.get(path).is_some_and(|now| now < least));
        low.map(|(path, least)| Op::SetSysctl { ns: Ns::Host, path: (*path).to_owned(), value: least.to_string() })
            .collect()
    }

    /// At most one condition for each code. `before` is the result of the last reading.
    pub fn conditions(&self, before: &[Condition]) -> Vec<Condition> {
        let mut found: Vec<Condition> = self.tables.iter().filter_map(|fill| fill.condition(before)).collect();
        found.sort();
        found.dedup_by(|a, b| a.code() == b.code());
        found
    }
}

impl Fill {
    fn condition(&self, before: &[Condition]) -> Option<Condition> {
        let (sysctl, limit) = (self.sysctl.replace('/', "."), self.limit);
        let message = format!(
            "the kernel's table of {limit} entries is nearly full, and a full one loses packets: raise the sysctl {sysctl}"
        );
        let condition = Condition::warning(self.code, &message);
        let percent = if before.contains(&condition) { RELIEVED_PERCENT } else { FULL_PERCENT };
        // A limit of 0 means unlimited.
        (limit > 0 && self.entries * 100 >= limit * percent).then_some(condition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_raised_and_never_lowered() {
        let raised = |now: &[u64]| {
            let limits = NEIGHBOUR_LIMITS.iter().map(|(path, _)| *path).zip(now.iter().copied()).collect();
            Capacity { limits, tables: Vec::new() }.raise().iter().map(Op::to_string).collect::<Vec<_>>()
        };
        let host = "ip netns exec host sysctl net";
        let expected = [".ipv4.neigh.default.gc_thresh3=65536", ".ipv6.neigh.default.gc_thresh2=49152"];
        assert_eq!(raised(&[1024, 131_072, 65_536, 512]), expected.map(|rest| format!("{host}{rest}")));
        assert!(raised(&[]).is_empty());
    }

    #[test]
    fn a_table_that_is_nearly_full_is_one_condition_until_it_is_relieved() {
        let mut conditions = Vec::new();
        let mut said = Vec::new();
        for entries in [899, 900, 1000, 800, 799, 850] {
            let sysctl = "net/netfilter/nf_conntrack_max";
            let fill = Fill { code: Code::ConntrackFull, sysctl, entries, limit: 1000 };
            conditions = Capacity { tables: vec![fill, fill], ..Capacity::default() }.conditions(&conditions);
            said.push(conditions.clone());
        }
        assert_eq!(said.iter().map(Vec::len).collect::<Vec<_>>(), [0, 1, 1, 1, 0, 0]);
        assert!(said[1][0].is(Code::ConntrackFull));
        assert!(said[1] == said[3] && said[1][0].message().ends_with("net.netfilter.nf_conntrack_max"));
    }
}
