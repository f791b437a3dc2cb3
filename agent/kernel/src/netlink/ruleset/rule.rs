//! Turns the expressions of a rule (`linux/netfilter/nf_tables.h`) back into its tests and its verdict.

use shoal_plan::firewall::{self, Field, Rule, Span, Test, Verdict};
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::{Table, extension, number};
use crate::netlink::{
    Refusal, Socket,
    attr::{attribute, attributes, text},
    nftables::{self, absent_is_empty},
};

/// NFT_REG_VERDICT, and NFT_REG_1, with which a test of one field begins.
const VERDICT: u32 = 0;
const FIRST: u32 = 1;
/// NFT_REG32_01, which follows a field of up to four bytes in a concatenation.
const SECOND: u32 = 9;
const NFT_META_IIF: u32 = 4;
const NFT_META_OIF: u32 = 5;
/// NFTA_DATA_VALUE.
const VALUE: u16 = 1;

/// The content of the first register: a field, and a mask if one was applied. `None` stands for anything else.
type Loaded = Option<(Field, Option<Vec<u8>>)>;

/// Decodes a rule. One with a verdict map becomes a rule for each element.
pub(super) fn decode(socket: &mut Socket, table: Table<'_>, nth: usize, bytes: &[u8]) -> Result<Vec<Rule>, Refusal> {
    const NFTA_RULE_EXPRESSIONS: u16 = 4;
    let mut rule = Rule { number: nth, tests: Vec::new(), verdict: Verdict::Continue, ours: firewall::matches(bytes) };
    let mut loaded: Loaded = None;
    // Whether the register has the index of a link, and not its name.
    let mut is_index = false;
    for (_, expression) in attributes(attribute(bytes, NFTA_RULE_EXPRESSIONS).unwrap_or_default()) {
        // NFTA_EXPR_NAME and NFTA_EXPR_DATA. The numbers below are those of each expression's attributes.
        let (name, data) = (attribute(expression, 1).map(text), attribute(expression, 2).unwrap_or_default());
        match name.as_deref().unwrap_or_default() {
            "counter" | "log" => {}
            // NFTA_META_SREG: a statement that sets something.
            "meta" if attribute(data, 3).is_some() => {}
            // NFT_META_{SKUID,SKGID}: the rule ends for a packet without a socket, and no packet that is tried has one.
            "meta" if matches!(number(data, 2), Some(10 | 11)) => {
                loaded = None;
                rule.tests.push(Test::never());
            }
            kind @ ("meta" | "ct" | "payload" | "fib") => {
                is_index = kind == "meta" && matches!(number(data, 2), Some(NFT_META_IIF | NFT_META_OIF));
                loaded = load(loaded, field(kind, data), number(data, 1));
            }
            "bitwise" => loaded = masked(loaded, data),
            "cmp" if is_index => rule.tests.push(is_loopback(&loaded, data).unwrap_or(Test::Unknown)),
            "lookup" if is_index => {
                rule.tests.push(Test::Unknown);
                rule.verdict = if number(data, 3) == Some(VERDICT) { Verdict::Accept } else { rule.verdict };
            }
            "cmp" => rule.tests.push(comparison(&loaded, data).unwrap_or(Test::Unknown)),
            "range" => rule.tests.push(range(&loaded, data).unwrap_or(Test::Unknown)),
            "lookup" => {
                let elements = elements(socket, table, &loaded, data)?;
                match (number(data, 3), elements) {
                    (Some(VERDICT), Some(elements)) => {
                        let one = |(span, verdict)| {
                            let test = among(&loaded, vec![span], false).unwrap_or(Test::Unknown);
                            Rule { tests: [&rule.tests[..], &[test]].concat(), verdict, ..rule.clone() }
                        };
                        return Ok(elements.into_iter().map(one).collect());
                    }
                    (Some(VERDICT), None) => rule.verdict = Verdict::Accept,
                    (result, elements) => {
                        let spans = elements.map(|all| all.into_iter().map(|(span, _)| span).collect());
                        let test = spans.and_then(|spans| among(&loaded, spans, number(data, 5) == Some(1)));
                        rule.tests.push(test.unwrap_or(Test::Unknown));
                        loaded = loaded.filter(|_| result.is_none());
                    }
                }
            }
            "immediate" if number(data, 1) == Some(VERDICT) => rule.verdict = verdict(attribute(data, 2)),
            "immediate" => loaded = None,
            "reject" => rule.verdict = Verdict::Refuse,
            "queue" => rule.verdict = Verdict::Accept,
            // The extensions of `iptables`.
            "target" => rule.verdict = Verdict::of_target(&attribute(data, 1).map(text).unwrap_or_default()),
            "match" if attribute(data, 1) == Some(b"comment\0") => {}
            "match" => rule.tests.extend(extension::tests(data).unwrap_or(vec![Test::Unknown])),
            _ => {
                loaded = None;
                rule.tests.push(Test::Unknown);
            }
        }
    }
    Ok(vec![rule])
}

/// A load into a later register makes a concatenation.
fn load(before: Loaded, field: Option<Field>, register: Option<u32>) -> Loaded {
    match (before, field?, register?) {
        (_, field, FIRST) => Some((field, None)),
        (Some((Field::Transport, None)), Field::DestinationPort, SECOND) => Some((Field::TransportAndPort, None)),
        _ => None,
    }
}

fn field(kind: &str, data: &[u8]) -> Option<Field> {
    Some(match (kind, number(data, 2)?) {
        // NFT_META_*
        ("meta", NFT_META_IIF | 6) => Field::In,
        ("meta", NFT_META_OIF | 7) => Field::Out,
        ("meta", 15) => Field::Family,
        ("meta", 16) => Field::Transport,
        // NFT_CT_*
        ("ct", 0) => Field::State,
        ("ct", 2) => Field::Status,
        ("ct", 10) => Field::Transport,
        // NFTA_CT_DIRECTION is IP_CT_DIR_ORIGINAL.
        ("ct", 12) if attribute(data, 3) == Some(&[0]) => Field::AskedPort,
        // NFT_PAYLOAD_{NETWORK,TRANSPORT}_HEADER
        ("payload", 1) => Field::Network(number(data, 3)?.try_into().ok()?),
        ("payload", 2) if number(data, 3) == Some(0) => Field::Ports,
        ("payload", 2) if number(data, 3) == Some(2) => Field::DestinationPort,
        ("payload", 2) if number(data, 3) == Some(13) => Field::TcpFlags,
        // NFT_FIB_RESULT_ADDRTYPE, and NFTA_FIB_F_DADDR
        ("fib", 3) if number(data, 3) == Some(2) => Field::DestinationType,
        _ => return None,
    })
}

fn value(data: &[u8], kind: u16) -> Option<Vec<u8>> {
    attribute(attribute(data, kind)?, VALUE).map(<[u8]>::to_vec)
}

fn masked(loaded: Loaded, data: &[u8]) -> Loaded {
    let (Some((field, None)), Some(mask), Some(flipped)) = (loaded, value(data, 4), value(data, 5)) else {
        return None;
    };
    flipped.iter().all(|byte| *byte == 0).then_some((field, Some(mask)))
}

fn comparison(loaded: &Loaded, data: &[u8]) -> Option<Test> {
    let value = value(data, 3)?;
    // NFT_CMP_{EQ,NEQ,LT,LTE,GT,GTE}
    let (span, negated) = match number(data, 2)? {
        how @ (0 | 1) => ((Included(value.clone()), Included(value)), how == 1),
        2 => ((Unbounded, Excluded(value)), false),
        3 => ((Unbounded, Included(value)), false),
        4 => ((Excluded(value), Unbounded), false),
        _ => ((Included(value), Unbounded), false),
    };
    among(loaded, vec![span], negated)
}

/// A comparison with the index of a link. Only that of the loopback link is the same everywhere.
fn is_loopback(loaded: &Loaded, data: &[u8]) -> Option<Test> {
    let (Some((field, None)), how @ (0 | 1)) = (loaded, number(data, 2)?) else { return None };
    (value(data, 3)? == 1u32.to_ne_bytes()).then(|| Test::equals(*field, vec![0xff; 3], b"lo\0".into(), how == 1))
}

/// Older versions of `nft` write a range as two comparisons, unless it is negated.
fn range(loaded: &Loaded, data: &[u8]) -> Option<Test> {
    const NFT_RANGE_NEQ: u32 = 1;
    among(loaded, vec![(Included(value(data, 3)?), Included(value(data, 4)?))], number(data, 2)? == NFT_RANGE_NEQ)
}

fn among(loaded: &Loaded, spans: Vec<Span>, negated: bool) -> Option<Test> {
    let (field, mask) = loaded.clone()?;
    let ((Included(value) | Excluded(value), _) | (_, Included(value) | Excluded(value))) = spans.first()? else {
        return None;
    };
    let mask = mask.unwrap_or_else(|| vec![0xff; value.len()]);
    (mask.len() == value.len()).then_some(Test::Among { field, mask, spans, negated })
}

/// The keys of the set that a lookup uses, with their verdicts if it is a verdict map. Returns `None` for a named set
/// of anything but ports, because a block list may have a million elements.
fn elements(
    socket: &mut Socket,
    table: Table<'_>,
    loaded: &Loaded,
    lookup: &[u8],
) -> Result<Option<Vec<(Span, Verdict)>>, Refusal> {
    const NFT_SET_ELEM_INTERVAL_END: u32 = 1;
    const NFTA_SET_ELEM_KEY_END: u16 = 10;
    let has_ports = matches!(loaded, Some((Field::DestinationPort | Field::TransportAndPort, _)));
    let Some(set) = attribute(lookup, 1).map(text).filter(|set| has_ports || set.starts_with("__")) else {
        return Ok(None);
    };
    let Some(has_ranges) = nftables::has_ranges(socket, table.0, table.1, &set)? else { return Ok(None) };
    let mut keys = Vec::new();
    absent_is_empty(nftables::elements(socket, table.0, table.1, &set, |element| {
        // NFTA_SET_ELEM_{KEY,DATA,FLAGS}
        let begins = number(element, 3).is_none_or(|flags| flags & NFT_SET_ELEM_INTERVAL_END == 0);
        let last = value(element, NFTA_SET_ELEM_KEY_END);
        keys.extend(value(element, 1).map(|key| (key, begins, verdict(attribute(element, 2)), last)));
    }))?;
    // A range ends where the next key is, which may begin another range too.
    keys.sort_by(|a, b| (&a.0, a.1).cmp(&(&b.0, b.1)));
    let beginnings = keys.iter().enumerate().filter(|(_, (_, begins, ..))| *begins);
    let spans = beginnings.map(|(nth, (key, _, verdict, last))| {
        let next = || keys.get(nth + 1).map_or(Unbounded, |(next, ..)| Excluded(next.clone()));
        // An element of a concatenation has its own end.
        let is_open = has_ranges && !matches!(loaded, Some((Field::TransportAndPort, _)));
        let end = if is_open { next() } else { Included(last.as_ref().unwrap_or(key).clone()) };
        ((Included(key.clone()), end), verdict.clone())
    });
    Ok(Some(spans.collect()))
}

fn verdict(data: Option<&[u8]>) -> Verdict {
    const NFTA_DATA_VERDICT: u16 = 2;
    let verdict = data.and_then(|data| attribute(data, NFTA_DATA_VERDICT)).unwrap_or_default();
    // NF_DROP and NFT_{CONTINUE,JUMP,GOTO,RETURN}
    match (number(verdict, 1).map(u32::cast_signed), attribute(verdict, 2).map(text)) {
        (Some(0), _) => Verdict::Refuse,
        (Some(-1), _) => Verdict::Continue,
        (Some(-3), Some(chain)) => Verdict::Jump(chain),
        (Some(-4), Some(chain)) => Verdict::Goto(chain),
        (Some(-5), _) => Verdict::Return,
        _ => Verdict::Accept,
    }
}
