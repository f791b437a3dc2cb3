//! The filter rules of other programs as values, and what they do to a packet.
//!
//! Only common matches are known. A rule with another one may or may not match. A packet counts as refused only if it is
//! refused either way, so an unusual firewall causes no false alarm.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    ops::{Bound, RangeBounds},
};

use crate::nft::{Ip, Protocol};

/// The most rules that are tried for one packet. Chains that jump to each other could otherwise take very long.
const STEPS: usize = 100_000;
/// The kernel's limit of nested jumps (`NFT_JUMP_STACK_SIZE`).
const DEPTH: usize = 16;

/// The size of a link's name in the kernel (`IFNAMSIZ`).
pub(super) const LINK_NAME_BYTES: usize = 16;

/// Bits of [`Field::State`] and [`Field::StateOfIptables`].
pub(super) const ESTABLISHED: u16 = 1 << 1;
pub(super) const NEW: u16 = 1 << 3;
/// The bit for `--ctstate DNAT` (`XT_CONNTRACK_STATE_DNAT`).
pub(super) const DNAT: u16 = 1 << 7;

/// One table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruleset {
    /// The name by which the operator knows the table, for example `inet filter`.
    pub name: String,
    /// The table's address family. `None` means both.
    pub family: Option<Ip>,
    pub chains: BTreeMap<String, Chain>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Chain {
    /// The hook from which the kernel calls this chain, if any.
    pub hook: Option<Hook>,
    /// Whether the chain's policy is to drop.
    pub drops: bool,
    pub rules: Vec<Rule>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hook {
    /// `prerouting`, before the destination is translated.
    Arriving,
    /// `prerouting`, after that.
    Translated,
    Input,
    Forward,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rule {
    /// The rule's position in its chain, from 1. A verdict map becomes several rules with the same number.
    pub number: usize,
    pub tests: Vec<Test>,
    pub verdict: Verdict,
    /// If the rule is ours, the text of its matches ([`super::matches`]).
    pub ours: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Continue,
    /// Accepts, or does something unknown.
    Accept,
    /// Drops or rejects.
    Refuse,
    Jump(String),
    Goto(String),
    Return,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Test {
    Unknown,
    /// The field, cut to the length of `mask` and ANDed with it, lies in one of the spans.
    Among {
        field: Field,
        mask: Vec<u8>,
        spans: Vec<Span>,
        negated: bool,
    },
}

pub type Span = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// What a test reads. The bytes are those that nftables has in its registers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    In,
    Out,
    /// The address family (`NFPROTO_*`).
    Family,
    /// The transport protocol (`IPPROTO_*`).
    Transport,
    /// The bytes at this offset of the IP header.
    Network(usize),
    DestinationPort,
    /// The destination port before any translation.
    AskedPort,
    State,
    Status,
    /// `--ctstate`, which combines the connection's state and its status.
    StateOfIptables,
}

/// A hypothetical packet. A field that is `None` may have any value.
#[derive(Debug, Clone)]
pub(super) struct Packet {
    pub(super) hook: Hook,
    pub(super) input: String,
    pub(super) output: String,
    pub(super) family: Ip,
    pub(super) transport: Protocol,
    pub(super) from: Option<IpAddr>,
    pub(super) to: Option<IpAddr>,
    pub(super) port: Option<u16>,
    pub(super) asked_port: Option<u16>,
    pub(super) is_answer: bool,
    pub(super) is_translated: bool,
}

/// Where a packet is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RuleLocation<'a> {
    pub(super) chain: &'a str,
    /// The number of the rule. `None` if the chain's policy refuses the packet.
    pub(super) rule: Option<usize>,
}

impl RuleLocation<'_> {
    /// The place as an operator finds it: `rule 3 of chain forward in table inet filter`.
    pub(super) fn within(self, table: &Ruleset) -> String {
        let rule = self.rule.map_or_else(|| "the policy".to_owned(), |number| format!("rule {number}"));
        format!("{rule} of chain {} in table {}", self.chain.escape_debug(), table.name.escape_debug())
    }
}

enum Outcome<'a> {
    MayPass,
    Refused(RuleLocation<'a>),
    Undecided,
}

impl Ruleset {
    /// Where this table refuses the packet for certain.
    pub(super) fn refuses(&self, packet: &Packet) -> Option<RuleLocation<'_>> {
        if self.family.is_some_and(|family| family != packet.family) {
            return None;
        }
        let mut entries = self.chains.iter().filter(|(_, chain)| chain.hook == Some(packet.hook));
        entries.find_map(|(name, chain)| match self.run(name, packet, DEPTH, &mut { STEPS }) {
            Outcome::MayPass => None,
            Outcome::Refused(location) => Some(location),
            Outcome::Undecided => chain.drops.then_some(RuleLocation { chain: name, rule: None }),
        })
    }

    fn run(&self, name: &str, packet: &Packet, depth: usize, steps: &mut usize) -> Outcome<'_> {
        let Some((name, chain)) = self.chains.get_key_value(name).filter(|_| depth > 0) else {
            return Outcome::MayPass;
        };
        let mut may_have_left = false;
        for rule in &chain.rules {
            let Some(left) = steps.checked_sub(1) else { return Outcome::MayPass };
            *steps = left;
            let results = || rule.tests.iter().map(|test| test.holds(packet));
            if results().any(|holds| holds == Some(false)) {
                continue;
            }
            let is_certain = results().all(|holds| holds.is_some());
            let outcome = match &rule.verdict {
                Verdict::Continue | Verdict::Return => Outcome::Undecided,
                Verdict::Accept => Outcome::MayPass,
                Verdict::Refuse => Outcome::Refused(RuleLocation { chain: name, rule: Some(rule.number) }),
                Verdict::Jump(to) | Verdict::Goto(to) => self.run(to, packet, depth - 1, steps),
            };
            let leaves = matches!(rule.verdict, Verdict::Return | Verdict::Goto(_));
            match outcome {
                Outcome::MayPass => return outcome,
                Outcome::Refused(_) if is_certain => return if may_have_left { Outcome::Undecided } else { outcome },
                Outcome::Undecided if leaves && is_certain => return outcome,
                Outcome::Undecided => may_have_left |= leaves,
                Outcome::Refused(_) => {}
            }
        }
        Outcome::Undecided
    }

    /// The first rule of a chain that refuses every packet, either itself or through the chain that it jumps to.
    pub(super) fn final_rule<'a>(&self, chain: &'a Chain) -> Option<&'a Rule> {
        chain.rules.iter().find(|rule| self.refuses_all(rule, DEPTH))
    }

    fn refuses_all(&self, rule: &Rule, depth: usize) -> bool {
        // A chain that decides about some packets itself has rules of the operator, which must come before ours.
        let decides = |to: &String| self.chains.get(to)?.rules.iter().find(|rule| rule.verdict != Verdict::Continue);
        rule.tests.is_empty()
            && match &rule.verdict {
                Verdict::Refuse => true,
                Verdict::Jump(to) | Verdict::Goto(to) => {
                    depth > 0 && decides(to).is_some_and(|rule| self.refuses_all(rule, depth - 1))
                }
                Verdict::Continue | Verdict::Accept | Verdict::Return => false,
            }
    }
}

impl Test {
    /// A test of whether the masked field has this value, or does not if `negated`.
    pub fn equals(field: Field, mask: Vec<u8>, value: Vec<u8>, negated: bool) -> Self {
        Test::Among { field, mask, spans: vec![(Bound::Included(value.clone()), Bound::Included(value))], negated }
    }

    /// A test of whether the field is one of these ports.
    pub fn of_ports(field: Field, first: u16, last: u16, negated: bool) -> Self {
        let span = (Bound::Included(first.to_be_bytes().into()), Bound::Included(last.to_be_bytes().into()));
        Test::Among { field, mask: vec![0xff; 2], spans: vec![span], negated }
    }

    /// The connection has one of these states, as `iptables` numbers them.
    pub fn has_state(states: u16, negated: bool) -> Self {
        Test::equals(Field::StateOfIptables, states.to_ne_bytes().into(), vec![0; 2], !negated)
    }

    /// Whether the packet passes the test. `None` if that cannot be known.
    fn holds(&self, packet: &Packet) -> Option<bool> {
        let Test::Among { field, mask, spans, negated } = self else { return None };
        let value = field.of(packet)?;
        let value: Vec<u8> = value.get(..mask.len())?.iter().zip(mask).map(|(byte, mask)| byte & mask).collect();
        Some(spans.iter().any(|span| span.contains(&value)) != *negated)
    }
}

impl Field {
    /// The offsets of the protocol, the source and the destination in an IP header.
    pub(super) fn offsets(family: Ip) -> [usize; 3] {
        match family {
            Ip::V4 => [9, 12, 16],
            Ip::V6 => [6, 8, 24],
        }
    }

    fn of(self, packet: &Packet) -> Option<Vec<u8>> {
        const IPS_DST_NAT: u32 = 1 << 5;
        let link = |name: &str| name.bytes().chain(std::iter::repeat(0)).take(LINK_NAME_BYTES).collect();
        let state = if packet.is_answer { ESTABLISHED } else { NEW };
        Some(match self {
            Field::In => link(&packet.input),
            Field::Out => link(&packet.output),
            Field::Family => vec![if packet.family == Ip::V4 { 2 } else { 10 }],
            Field::Transport => vec![super::number_of(packet.transport)],
            Field::Network(offset) => {
                let values = [Field::Transport.of(packet), packet.from.map(octets), packet.to.map(octets)];
                let (start, value) =
                    Field::offsets(packet.family).into_iter().zip(values).rfind(|(at, _)| *at <= offset)?;
                value?.get(offset - start..)?.to_vec()
            }
            Field::DestinationPort => packet.port?.to_be_bytes().into(),
            Field::AskedPort => packet.asked_port?.to_be_bytes().into(),
            Field::State => u32::from(state).to_ne_bytes().into(),
            Field::Status => (if packet.is_translated { IPS_DST_NAT } else { 0 }).to_ne_bytes().into(),
            Field::StateOfIptables => (state | if packet.is_translated { DNAT } else { 0 }).to_ne_bytes().into(),
        })
    }
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}
