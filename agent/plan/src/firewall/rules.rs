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
/// The bits of an untracked packet in [`Field::State`] and in [`Field::StateOfIptables`].
const UNTRACKED: u16 = 1 << 6;
pub(super) const UNTRACKED_OF_IPTABLES: u16 = 1 << 8;
/// The bit for `--ctstate DNAT` (`XT_CONNTRACK_STATE_DNAT`).
pub(super) const DNAT: u16 = 1 << 7;

const NFPROTO_IPV4: u8 = 2;
pub(super) const NFPROTO_IPV6: u8 = 10;
const RTN_LOCAL: u32 = 2;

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
    /// Only the copy of an admitted packet is tried there.
    Output,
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
    /// The type of the destination address (`RTN_*`).
    DestinationType,
    /// The source port, and then the destination port.
    Ports,
    DestinationPort,
    /// [`Field::Transport`] and [`Field::DestinationPort`], in four bytes each.
    TransportAndPort,
    TcpFlags,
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
    pub(super) source_port: Option<u16>,
    pub(super) port: Option<u16>,
    pub(super) asked_port: Option<u16>,
    pub(super) is_answer: bool,
    pub(super) is_translated: bool,
}

impl Packet {
    /// The copy that leaves on the loopback link once the input rules have admitted this packet.
    pub(super) fn copy(&self) -> Self {
        Self { hook: Hook::Output, input: String::new(), output: "lo".to_owned(), ..self.clone() }
    }
}

/// Where a packet is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RuleLocation<'a> {
    /// The base chain through which the packet came.
    pub(super) entry: &'a str,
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

/// What a chain may do with a packet.
#[derive(Default)]
struct Outcomes<'a> {
    may_pass: bool,
    may_return: bool,
    /// The chain and the number of the last rule that may refuse the packet.
    refusal: Option<(&'a str, usize)>,
}

impl Ruleset {
    /// Stands for a table that exists and cannot be read. It may have any input rule.
    pub fn unread(name: String, family: Ip) -> Self {
        let rule = Rule { number: 1, tests: vec![Test::Unknown], verdict: Verdict::Continue, ours: None };
        let input = Chain { hook: Some(Hook::Input), drops: false, rules: vec![rule] };
        Self { name, family: Some(family), chains: [("INPUT".to_owned(), input)].into() }
    }

    /// Whether this table may do anything but accept at this hook.
    pub fn filters_at(&self, hook: Hook) -> bool {
        self.chains.values().any(|chain| chain.hook == Some(hook) && (chain.drops || !chain.rules.is_empty()))
    }

    /// Where this table refuses the packet for certain.
    pub(super) fn refuses(&self, packet: &Packet) -> Option<RuleLocation<'_>> {
        self.refusals(packet).find_map(|(place, is_certain)| is_certain.then_some(place))
    }

    /// For each base chain that may refuse the packet: where, and whether that is certain.
    pub(super) fn refusals(&self, packet: &Packet) -> impl Iterator<Item = (RuleLocation<'_>, bool)> {
        let applies = self.family.is_none_or(|family| family == packet.family);
        let entries = self.chains.iter().filter(move |(_, chain)| applies && chain.hook == Some(packet.hook));
        entries.filter_map(move |(entry, chain)| {
            let Outcomes { may_pass, may_return, refusal } = self.run(entry, packet, DEPTH, &mut { STEPS });
            let by_policy = (may_return && chain.drops).then_some(RuleLocation { entry, chain: entry, rule: None });
            let by_rule = refusal.map(|(chain, number)| RuleLocation { entry, chain, rule: Some(number) });
            Some((by_policy.or(by_rule)?, !may_pass && (chain.drops || !may_return)))
        })
    }

    fn run(&self, name: &str, packet: &Packet, depth: usize, steps: &mut usize) -> Outcomes<'_> {
        let mut all = Outcomes::default();
        let Some((name, chain)) = self.chains.get_key_value(name).filter(|_| depth > 0) else {
            return Outcomes { may_pass: true, ..all };
        };
        for rule in &chain.rules {
            let Some(left) = steps.checked_sub(1) else { return Outcomes { may_pass: true, ..all } };
            *steps = left;
            let results = || rule.tests.iter().map(|test| test.holds(packet));
            if results().any(|holds| holds == Some(false)) {
                continue;
            }
            let none = Outcomes::default();
            let of_rule = match &rule.verdict {
                Verdict::Continue => continue,
                Verdict::Accept => Outcomes { may_pass: true, ..none },
                Verdict::Return => Outcomes { may_return: true, ..none },
                Verdict::Refuse => Outcomes { refusal: Some((name, rule.number)), ..none },
                Verdict::Jump(to) | Verdict::Goto(to) => self.run(to, packet, depth - 1, steps),
            };
            let comes_back = of_rule.may_return && matches!(rule.verdict, Verdict::Jump(_));
            all.may_pass |= of_rule.may_pass;
            all.may_return |= of_rule.may_return && !comes_back;
            all.refusal = of_rule.refusal.or(all.refusal);
            if !comes_back && results().all(|holds| holds.is_some()) {
                return all;
            }
        }
        Outcomes { may_return: true, ..all }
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

    /// A test of whether the field is in one of these ranges of ports.
    pub fn of_ports(field: Field, ranges: impl IntoIterator<Item = [u16; 2]>, negated: bool) -> Self {
        let span = |ends: [u16; 2]| ends.map(|end| Bound::Included(end.to_be_bytes().into())).into();
        Test::Among { field, mask: vec![0xff; 2], spans: ranges.into_iter().map(span).collect(), negated }
    }

    /// A test of whether the destination is an address of this host.
    pub fn is_local(negated: bool) -> Self {
        Test::equals(Field::DestinationType, vec![0xff; 4], RTN_LOCAL.to_ne_bytes().into(), negated)
    }

    /// A test that no ordinary packet passes, such as one for IPv6's routing header.
    pub fn never() -> Self {
        Test::Among { field: Field::Family, mask: vec![0xff], spans: Vec::new(), negated: false }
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
        const SYN: u8 = 2;
        let (state, state_of_iptables) = match packet.hook {
            Hook::Output => (UNTRACKED, UNTRACKED_OF_IPTABLES),
            _ if packet.is_answer => (ESTABLISHED, ESTABLISHED),
            _ => (NEW, NEW),
        };
        Some(match self {
            Field::In => link(&packet.input),
            Field::Out => link(&packet.output),
            Field::Family => vec![if packet.family == Ip::V4 { NFPROTO_IPV4 } else { NFPROTO_IPV6 }],
            Field::Transport => vec![super::number_of(packet.transport)],
            Field::Network(offset) => {
                let values = [Field::Transport.of(packet), packet.from.map(octets), packet.to.map(octets)];
                let (start, value) =
                    Field::offsets(packet.family).into_iter().zip(values).rfind(|(at, _)| *at <= offset)?;
                value?.get(offset - start..)?.to_vec()
            }
            Field::Ports => [packet.source_port?, packet.port?].map(u16::to_be_bytes).concat(),
            Field::DestinationPort => packet.port?.to_be_bytes().into(),
            Field::DestinationType => (packet.hook == Hook::Input).then(|| RTN_LOCAL.to_ne_bytes().into())?,
            Field::TransportAndPort => {
                let [high, low] = packet.port?.to_be_bytes();
                vec![super::number_of(packet.transport), 0, 0, 0, high, low, 0, 0]
            }
            Field::TcpFlags => (!packet.is_answer).then(|| vec![SYN])?,
            Field::AskedPort => packet.asked_port?.to_be_bytes().into(),
            Field::State => u32::from(state).to_ne_bytes().into(),
            Field::Status => (if packet.is_translated { IPS_DST_NAT } else { 0 }).to_ne_bytes().into(),
            Field::StateOfIptables => {
                (state_of_iptables | if packet.is_translated { DNAT } else { 0 }).to_ne_bytes().into()
            }
        })
    }
}

pub(super) fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().into(),
        IpAddr::V6(ip) => ip.octets().into(),
    }
}
