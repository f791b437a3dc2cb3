//! Maps a query to its answer.

use hickory_proto::{
    op::{Edns, Query, ResponseCode},
    rr::{
        DNSClass, Name, RecordType,
        rdata::{A, AAAA, SRV},
    },
};
use std::net::{Ipv4Addr, Ipv6Addr};

use crate::{
    chance::Chance,
    instance::Instance,
    labels::Labels,
    network::{Entry, Offer},
    query::{Asked, Parsed, Transport, parse},
    reply::{Addressee, Body, Content, Owner, Record, start_of_authority},
    reverse,
    scope::Scope,
    view::Viewed,
    zone::{Found, FoundAddress, Zone},
};

/// What to do with a query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Reply(Vec<u8>),
    /// The name is external: an upstream server must answer.
    Forward,
    /// The message gets no reply.
    Drop,
}

/// Decides about one query. `seed` shuffles the answers; the same seed gives the same reply.
pub fn answer(query: &[u8], transport: Transport, scope: &Scope, zone: &Zone, seed: u64) -> Outcome {
    let asked = match parse(query) {
        Parsed::Asked(asked) => asked,
        Parsed::Wrong(metadata, question, code) => {
            let to = Addressee { metadata, question: question.as_ref(), edns: None, transport };
            return to.reply(code, &Body::default()).map_or(Outcome::Drop, Outcome::Reply);
        }
        Parsed::Noise => return Outcome::Drop,
    };
    let Asked { metadata, question, edns } = *asked;
    let to = Addressee { metadata, question: Some(&question), edns: edns.as_ref(), transport };
    let viewed;
    let (code, body) = match verdict(&question, edns.as_ref(), scope, zone, seed) {
        Verdict::Records(body) => (ResponseCode::NoError, body),
        Verdict::NoData => (ResponseCode::NoError, denial(0, zone)),
        Verdict::NoSuchName => (ResponseCode::NXDomain, denial(enclosing(&question), zone)),
        Verdict::Viewed(found) => {
            viewed = found;
            match viewed.body(question.query_type()) {
                None => (ResponseCode::NXDomain, denial(viewed.apex, zone)),
                Some(body) if body.answers.is_empty() => (ResponseCode::NoError, denial(viewed.apex, zone)),
                Some(body) => (ResponseCode::NoError, body),
            }
        }
        Verdict::Foreign | Verdict::Unowned if zone.reaches_outside(scope) => return Outcome::Forward,
        Verdict::Unowned => (ResponseCode::NXDomain, denial(enclosing(&question), zone)),
        Verdict::Foreign | Verdict::OtherClass => (ResponseCode::Refused, Body::default()),
        Verdict::UnknownVersion => (ResponseCode::BADVERS, Body::default()),
    };
    to.reply(code, &body).map_or(Outcome::Drop, Outcome::Reply)
}

enum Verdict<'z> {
    Records(Body<'z>),
    /// The name exists, but has no record of this type.
    NoData,
    NoSuchName,
    /// No container here has the name, but it may be a public name.
    Unowned,
    Foreign,
    /// The name belongs to a view: the DNS schema of Kubernetes or Mesos.
    Viewed(Box<Viewed>),
    /// The query is not of class IN, for example `CH TXT version.bind`.
    OtherClass,
    /// The query has an unknown EDNS version (RFC 6891 §6.1.3).
    UnknownVersion,
}

fn verdict<'z>(question: &Query, edns: Option<&Edns>, scope: &'z Scope, zone: &'z Zone, seed: u64) -> Verdict<'z> {
    if edns.is_some_and(|e| e.version() != 0) {
        return Verdict::UnknownVersion;
    }
    if question.query_class() != DNSClass::IN {
        return Verdict::OtherClass;
    }
    let name = Labels::of(question.name());
    let count = name.count();
    if count == 0 {
        return Verdict::Foreign;
    }
    let (wanted, mut chance) = (question.query_type(), Chance(seed));
    if name.label(count - 1) == b"localhost" {
        // `localhost` always resolves to the loopback addresses (RFC 6761 §6.3).
        let loopback = (vec![Ipv4Addr::LOCALHOST], vec![Ipv6Addr::LOCALHOST]);
        return addresses(wanted, loopback.0, loopback.1, &mut chance);
    }
    if let Some(ip) = reverse::address(&name) {
        if let Some(viewed) = Viewed::pointer(zone, scope, ip) {
            return Verdict::Viewed(Box::new(viewed));
        }
        return match zone.find_address(scope, ip) {
            FoundAddress::Pointer(target) => pointer(wanted, target),
            FoundAddress::Nothing => Verdict::NoSuchName,
            FoundAddress::Foreign => Verdict::Foreign,
        };
    }
    let underscored = (0..count).take_while(|n| name.label(*n).starts_with(b"_")).count();
    let has_wanted = |entry: &Entry<'_>| underscored > 0 || has(entry, wanted);
    let own = match zone.find(scope, &name, underscored, has_wanted) {
        Found::Nothing => Verdict::NoSuchName,
        Found::Unowned => Verdict::Unowned,
        Found::Foreign => Verdict::Foreign,
        Found::Entry(entry) => match underscored {
            0 => return addresses(wanted, entry.v4, entry.v6, &mut chance),
            2 => services(wanted, &entry.offers, name.label(0), name.label(1), &mut chance),
            _ => Verdict::NoSuchName,
        },
    };
    match own {
        // The names of containers take precedence, so that turning on a view hides none of them.
        Verdict::NoSuchName | Verdict::Unowned | Verdict::Foreign => {
            Viewed::of(zone, scope, &name, wanted, &mut chance).map_or(own, |viewed| Verdict::Viewed(Box::new(viewed)))
        }
        Verdict::Records(_) | Verdict::NoData | Verdict::Viewed(_) | Verdict::OtherClass | Verdict::UnknownVersion => {
            own
        }
    }
}

/// Whether an entry can answer a query for the record type `wanted`.
fn has(entry: &Entry<'_>, wanted: RecordType) -> bool {
    match wanted {
        RecordType::A => !entry.v4.is_empty(),
        RecordType::AAAA => !entry.v6.is_empty(),
        _ => !entry.v4.is_empty() || !entry.v6.is_empty(),
    }
}

fn addresses<'z>(wanted: RecordType, mut v4: Vec<Ipv4Addr>, mut v6: Vec<Ipv6Addr>, chance: &mut Chance) -> Verdict<'z> {
    match wanted {
        RecordType::A => v6.clear(),
        RecordType::AAAA => v4.clear(),
        // ANY may be answered with a single RRset (RFC 8482 §4.1).
        RecordType::ANY if v4.is_empty() => {}
        RecordType::ANY => v6.clear(),
        _ => return Verdict::NoData,
    }
    chance.shuffle(&mut v4);
    chance.shuffle(&mut v6);
    let v4 = v4.into_iter().map(|ip| Content::A(A(ip)));
    let v6 = v6.into_iter().map(|ip| Content::Aaaa(AAAA(ip)));
    records(v4.chain(v6).map(|content| Record { owner: Owner::Question(0), content }).collect())
}

fn pointer(wanted: RecordType, target: &Name) -> Verdict<'_> {
    match wanted {
        RecordType::PTR | RecordType::ANY => {
            records(vec![Record { owner: Owner::Question(0), content: Content::Ptr(target) }])
        }
        _ => Verdict::NoData,
    }
}

fn services<'z>(
    wanted: RecordType,
    offers: &[Offer<'z>],
    port_name: &[u8],
    protocol: &[u8],
    chance: &mut Chance,
) -> Verdict<'z> {
    let mut found: Vec<(u16, &Instance)> = Vec::new();
    let mut named = false;
    for offer in offers {
        if let Some(port) = offer.port(port_name, protocol) {
            named = true;
            found.extend(offer.instances().map(|i| (port, i)));
        }
    }
    if !named {
        return Verdict::NoSuchName;
    }
    if !matches!(wanted, RecordType::SRV | RecordType::ANY) {
        return Verdict::NoData;
    }
    chance.shuffle(&mut found);
    let mut body = Body::default();
    for (port, instance) in found {
        // All are equal: priority 0, weight 0 (RFC 2782: "when there isn't any server selection to do").
        let srv = SRV::new(0, 0, port, instance.target.clone());
        body.answers.push(Record { owner: Owner::Question(0), content: Content::Srv(srv) });
        let v4 = instance.v4.map(|ip| Content::A(A(ip)));
        let v6 = instance.v6.map(|ip| Content::Aaaa(AAAA(ip)));
        let glue = v4.into_iter().chain(v6);
        body.additionals.extend(glue.map(|content| Record { owner: Owner::Name(&instance.target), content }));
    }
    if body.answers.is_empty() { Verdict::NoData } else { Verdict::Records(body) }
}

fn records(answers: Vec<Record<'_>>) -> Verdict<'_> {
    if answers.is_empty() { Verdict::NoData } else { Verdict::Records(Body { answers, ..Body::default() }) }
}

/// The SOA record of a negative answer: it says how long a client may cache the answer.
fn denial<'z>(owner: u8, zone: &Zone) -> Body<'z> {
    let content = Content::Soa(start_of_authority(zone.generation()));
    Body { authorities: vec![Record { owner: Owner::Question(owner), content }], ..Body::default() }
}

/// The offset in the question's name at which the zone of a negative answer starts: at `blue` in `x.blue`.
fn enclosing(question: &Query) -> u8 {
    let name = Labels::of(question.name());
    let labels = if reverse::address(&name).is_some() { 2 } else { 1 };
    name.start(name.count().saturating_sub(labels))
}

#[cfg(test)]
mod early_tests;
#[cfg(test)]
mod slot_tests;
#[cfg(test)]
mod team_tests;
#[cfg(test)]
mod tests;
