//! Finds the published ports that the host's input rules close to an unknown client, and the line that opens them. The kernel
//! decides about real clients ([`crate::admission`]), so this mostly serves messages.

use ipnet::IpNet;
use shoal_common::LinkName;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::IpAddr,
    ops::{Bound, RangeInclusive},
};

use super::{
    Field, Hook, Port, Ruleset, Test, number_of,
    probe::outside_address,
    rules::{Packet, RuleLocation},
};
use crate::nft::{Ip, Protocol};

/// Links on which other machines reach the host, with their addresses.
pub type Inlets = BTreeMap<LinkName, BTreeSet<IpNet>>;

/// Consecutive ports that one firewall closes on the same links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPorts {
    pub transport: Protocol,
    pub ports: RangeInclusive<u16>,
    pub closure: Closure,
    opener: Opener,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Closure {
    pub links: BTreeSet<LinkName>,
    /// The address families in which the refusal depends on no match that is unknown.
    pub certain: BTreeSet<Ip>,
}

/// The program that opens a port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Opener {
    /// A new rule of ufw comes last, so it would not overrule one that denies the port.
    Ufw {
        has_rule: bool,
    },
    Firewalld,
    Iptables(String),
    /// The table and its base chain.
    Nft(String),
}

impl Opener {
    fn of(table: &Ruleset, place: RuleLocation<'_>) -> Self {
        let is_iptables = place.entry == "INPUT" && ["ip filter", "ip6 filter"].contains(&table.name.as_str());
        if table.chains.keys().any(|chain| chain.starts_with("ufw")) {
            Self::Ufw { has_rule: place.chain.contains("-user-") }
        } else if table.name == "inet firewalld" {
            Self::Firewalld
        } else if let Some(program) = table.name.strip_prefix("filter of ") {
            Self::Iptables(program.to_owned())
        } else if is_iptables {
            Self::Iptables(if table.family == Some(Ip::V6) { "ip6tables" } else { "iptables" }.to_owned())
        } else {
            Self::Nft(format!("{} {}", table.name.escape_debug(), place.entry.escape_debug()))
        }
    }
}

impl ClosedPorts {
    fn range(&self, separator: char) -> String {
        let (first, last) = (self.ports.start(), self.ports.end());
        if first == last { first.to_string() } else { format!("{first}{separator}{last}") }
    }

    /// The command that opens these ports to everybody.
    pub fn opening(&self) -> String {
        let (transport, dashed, with_colon) = (self.transport, self.range('-'), self.range(':'));
        match &self.opener {
            Opener::Ufw { has_rule: false } => format!("ufw allow {with_colon}/{transport}"),
            Opener::Ufw { has_rule: true } => {
                format!(
                    "ufw allow {with_colon}/{transport} (first delete the rule that denies it: see ufw status numbered)"
                )
            }
            Opener::Firewalld => {
                let add = format!("--add-port={dashed}/{transport}");
                format!("firewall-cmd {add} && firewall-cmd --permanent {add}")
            }
            Opener::Iptables(program) => format!("{program} -I INPUT -p {transport} --dport {with_colon} -j ACCEPT"),
            Opener::Nft(chain) => format!("nft insert rule {chain} {transport} dport {dashed} accept"),
        }
    }
}

/// As a forecast: `port 6379/tcp will close on eth0; to keep it open: ufw allow 6379/tcp`.
impl fmt::Display for ClosedPorts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.closure.certain.is_empty() { "may close to some clients" } else { "will close" };
        let links = Vec::from_iter(self.closure.links.iter().map(LinkName::as_str)).join(", ");
        write!(f, "port {}/{} {verb} on {links}; to keep it open: {}", self.range('-'), self.transport, self.opening())
    }
}

/// Those of these ports that the input rules refuse, or may refuse, on one of these links.
pub fn closed_ports(tables: &[Ruleset], ports: impl IntoIterator<Item = Port>, inlets: &Inlets) -> Vec<ClosedPorts> {
    let mut each: BTreeMap<(Protocol, Opener, u16), Closure> = BTreeMap::new();
    for (family, transport, at, port) in ports {
        for (link, to) in arrivals(inlets, family, at) {
            let packet = Packet {
                hook: Hook::Input,
                input: link.to_string(),
                output: String::new(),
                family,
                transport,
                from: Some(outside_address(family)),
                to: Some(to),
                port: Some(port),
                asked_port: Some(port),
                is_answer: false,
                is_translated: false,
            };
            for table in tables {
                for (place, is_certain) in table.refusals(&packet) {
                    let closure = each.entry((transport, Opener::of(table, place), port)).or_default();
                    closure.links.insert(link.clone());
                    closure.certain.extend(is_certain.then_some(family));
                }
            }
        }
    }
    let mut all: Vec<ClosedPorts> = Vec::new();
    for ((transport, opener, port), closure) in each {
        match all.last_mut().filter(|it| (it.transport, &it.opener, &it.closure) == (transport, &opener, &closure)) {
            Some(last) if *last.ports.end() + 1 == port => last.ports = *last.ports.start()..=port,
            Some(_) | None => all.push(ClosedPorts { transport, ports: port..=port, closure, opener }),
        }
    }
    all
}

/// The links on which clients of a port arrive, each with the address that they ask. A floating address may be on no link yet.
fn arrivals(inlets: &Inlets, family: Ip, at: Option<IpAddr>) -> impl Iterator<Item = (&LinkName, IpAddr)> {
    let near = at.filter(|at| inlets.values().flatten().any(|net| net.contains(at)));
    inlets.iter().filter_map(move |(link, nets)| {
        let own = nets.iter().find(|net| Ip::of(net.addr()) == family && near.is_none_or(|at| net.contains(&at)))?;
        Some((link, at.unwrap_or(own.addr())))
    })
}

/// The ports that the chain `pre` of a host's table translates for other machines, as it is read back from the kernel.
pub fn translated_ports(table: &Ruleset) -> BTreeSet<Port> {
    let mut all = BTreeSet::new();
    for rule in table.chains.values().flat_map(|chain| &chain.rules) {
        let values = |of: Field| rule.tests.iter().flat_map(move |test| test.values(of));
        // A rule for one link is that of the routing mesh.
        if values(Field::In).next().is_some() {
            continue;
        }
        let family = if values(Field::Family).next() == Some(&[super::rules::NFPROTO_IPV6]) { Ip::V6 } else { Ip::V4 };
        let at = values(Field::Network(Field::offsets(family)[2])).find_map(|bytes| {
            <[u8; 4]>::try_from(bytes).map(IpAddr::from).or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
        });
        let single = values(Field::Transport).zip(values(Field::DestinationPort));
        let mapped = values(Field::TransportAndPort).filter_map(|key| key.split_at_checked(4));
        all.extend(single.chain(mapped).filter_map(|(transport, port)| {
            let mut known = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
            let transport = known.find(|it| transport.first() == Some(&number_of(*it)))?;
            Some((family, transport, at, u16::from_be_bytes(*port.first_chunk()?)))
        }));
    }
    all
}

impl Test {
    /// The values of this field that pass the test, if it lists them.
    fn values(&self, of: Field) -> Vec<&[u8]> {
        match self {
            Test::Among { field, spans, negated: false, .. } if *field == of => {
                let values = spans.iter().map(|(first, _)| first.as_ref());
                values.filter_map(|it| if let Bound::Included(value) = it { Some(&value[..]) } else { None }).collect()
            }
            Test::Among { .. } | Test::Unknown => Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_closed_port_is_listed_with_its_links_and_the_line_that_opens_it() {
        let inlets = [("eth0", "192.0.2.1/24"), ("eth1", "10.0.0.1/24")];
        let inlets = Inlets::from(inlets.map(|(link, net)| (link.parse().unwrap(), [net.parse().unwrap()].into())));
        let ports = [(None, 80), (None, 8080), (None, 8081), (Some([10, 0, 0, 1].into()), 9000)];
        let open = |ports| format!("to keep it open: iptables-legacy -I INPUT -p tcp --dport {ports} -j ACCEPT");
        for (policy, rules, expected) in [
            ("ACCEPT", "", vec![]),
            (
                "DROP",
                "-A INPUT -p tcp -m multiport --dports 80,8000:8999 -j ACCEPT",
                vec![format!("port 9000/tcp will close on eth1; {}", open("9000"))],
            ),
            (
                "DROP",
                "-A INPUT -i eth1 -j ACCEPT\n-A INPUT -s 10.0.0.0/8 -j ACCEPT\n-A INPUT -p tcp -m tcp --dport 80 -j ACCEPT",
                vec![format!("port 8080-8081/tcp will close on eth0; {}", open("8080:8081"))],
            ),
            (
                "ACCEPT",
                "-A INPUT -p tcp -m tcp --dport 80 -m set ! --match-set friends src -j DROP",
                vec![format!("port 80/tcp may close to some clients on eth0, eth1; {}", open("80"))],
            ),
        ] {
            let saved = format!("*filter\n:INPUT {policy} [0:0]\n{rules}\nCOMMIT\n");
            let tables = [Ruleset::of_saved("filter of iptables-legacy".to_owned(), Ip::V4, &saved)];
            let found = closed_ports(&tables, ports.map(|(at, port)| (Ip::V4, Protocol::Tcp, at, port)), &inlets);
            assert_eq!(Vec::from_iter(found.iter().map(ToString::to_string)), expected, "{rules}");
        }
    }
}
