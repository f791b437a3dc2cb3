//! Finds the published ports that the host's input rules close to an unknown client, and the line that opens them. The kernel
//! decides about real clients (`crate::admission`), so this mostly serves messages.

use ipnet::IpNet;
use shoal_common::LinkName;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    ops::RangeInclusive,
};

use super::{
    Hook, Port, Ruleset,
    probe::outside_address,
    rules::{Packet, RuleLocation},
};
use crate::{
    Listener,
    nft::{Ip, Protocol},
};

/// The tables of `iptables` whose chain `INPUT` can refuse a packet.
pub const INPUT_TABLES: [&str; 3] = ["filter", "mangle", "security"];
/// The source port of the unknown client.
const CLIENT_PORT: u16 = 54321;

/// Links on which other machines reach the host, with their addresses.
pub type Inlets = BTreeMap<LinkName, BTreeSet<IpNet>>;

impl Listener {
    /// The port as other machines see it. `None` if only this host reaches it.
    pub fn port_for_others(&self) -> Option<Port> {
        let at = Some(self.at.ip()).filter(|ip| !ip.is_unspecified());
        (!self.at.ip().is_loopback()).then_some((Ip::of(self.at.ip()), self.transport, at, self.at.port()))
    }
}

/// Consecutive ports that one firewall closes on the same links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClosedPorts {
    pub transport: Protocol,
    pub ports: RangeInclusive<u16>,
    pub closure: Closure,
    opener: Opener,
    /// Whether an output rule refuses the copy of an admitted packet.
    is_of_copy: bool,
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
    /// The program, with the table unless that is `filter`.
    Iptables(String),
    /// The table and its base chain.
    Nft(String),
}

impl Opener {
    fn of(table: &Ruleset, place: RuleLocation<'_>) -> Self {
        let of_nft = table.name.split_once(' ').filter(|_| ["INPUT", "OUTPUT"].contains(&place.entry));
        let of_nft = of_nft.and_then(|(family, name)| match family {
            "ip" => Some((name, "iptables")),
            "ip6" => Some((name, "ip6tables")),
            _ => None,
        });
        let of_iptables = table.name.split_once(" of ").or(of_nft);
        if place.entry != "OUTPUT" && table.chains.keys().any(|chain| chain.starts_with("ufw")) {
            Self::Ufw { has_rule: place.chain.contains("-user-") }
        } else if table.name == "inet firewalld" && place.entry != "filter_OUTPUT" {
            Self::Firewalld
        } else if let Some((name, program)) = of_iptables.filter(|(name, _)| INPUT_TABLES.contains(name)) {
            Self::Iptables(if name == "filter" { program.to_owned() } else { format!("{program} -t {name}") })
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
            Opener::Iptables(program) if self.is_of_copy => format!("{program} -I OUTPUT -o lo -j ACCEPT"),
            Opener::Nft(chain) if self.is_of_copy => format!("nft insert rule {chain} oifname lo accept"),
            Opener::Ufw { has_rule: false } => format!("ufw allow {with_colon}/{transport}"),
            // ufw prepends no rule that differs from another only in its verdict. `allow` replaces that one.
            Opener::Ufw { has_rule: true } => {
                format!("ufw prepend allow {with_colon}/{transport} && ufw allow {with_colon}/{transport}")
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

/// Whether the first packet of a client has to pass these tables before it is translated. After the translation, a rule of
/// `prerouting` would not see the published port either.
pub fn judges_clients(tables: &[Ruleset]) -> bool {
    tables.iter().any(|table| table.filters_at(Hook::Input) || table.filters_at(Hook::Translated))
}

/// Those of these ports that the input rules refuse, or may refuse, on one of these links. On a host that `readmits` packets, also
/// those whose copies the output rules refuse for certain.
pub fn closed_ports(
    tables: &[Ruleset],
    ports: impl IntoIterator<Item = Port>,
    inlets: &Inlets,
    readmits: bool,
) -> Vec<ClosedPorts> {
    let mut each: BTreeMap<(Protocol, Opener, bool, u16), Closure> = BTreeMap::new();
    for asked @ (family, transport, _, port) in ports {
        for (link, packet) in first_packets(inlets, asked) {
            let copy = readmits.then(|| packet.copy());
            for table in tables {
                let of_copy = copy.as_ref().and_then(|copy| table.refuses(copy)).map(|place| ((place, true), true));
                for ((place, is_certain), is_of_copy) in table.refusals(&packet).map(|it| (it, false)).chain(of_copy) {
                    let closure = each.entry((transport, Opener::of(table, place), is_of_copy, port)).or_default();
                    closure.links.insert(link.clone());
                    closure.certain.extend(is_certain.then_some(family));
                }
            }
        }
    }
    let mut all: Vec<ClosedPorts> = Vec::new();
    for ((transport, opener, is_of_copy, port), closure) in each {
        let next = ClosedPorts { transport, ports: port..=port, closure, opener, is_of_copy };
        match all.last_mut().filter(|it| **it == ClosedPorts { ports: it.ports.clone(), ..next.clone() }) {
            Some(last) if *last.ports.end() + 1 == port => last.ports = *last.ports.start()..=port,
            Some(_) | None => all.push(next),
        }
    }
    all
}

/// For each link, those of these ports at which the input rules may refuse an unknown client.
pub fn restricted_ports(
    tables: &[Ruleset],
    ports: impl IntoIterator<Item = Port>,
    inlets: &Inlets,
) -> BTreeMap<LinkName, BTreeSet<(Ip, Protocol, u16)>> {
    let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for port @ (family, transport, _, number) in ports {
        for (link, packet) in first_packets(inlets, port) {
            if tables.iter().any(|table| table.refusals(&packet).next().is_some()) {
                all.entry(link.clone()).or_default().insert((family, transport, number));
            }
        }
    }
    all
}

/// The first packet of an unknown client, on each link.
fn first_packets(inlets: &Inlets, (family, transport, at, port): Port) -> impl Iterator<Item = (&LinkName, Packet)> {
    arrivals(inlets, family, at).map(move |(link, to)| {
        let packet = Packet {
            hook: Hook::Input,
            input: link.to_string(),
            output: String::new(),
            family,
            transport,
            from: Some(outside_address(family)),
            to: Some(to),
            source_port: Some(CLIENT_PORT),
            port: Some(port),
            asked_port: Some(port),
            is_answer: false,
            is_translated: false,
        };
        (link, packet)
    })
}

/// The links on which clients of a port arrive, each with the address that they ask. A floating address may be on no link yet.
fn arrivals(inlets: &Inlets, family: Ip, at: Option<IpAddr>) -> impl Iterator<Item = (&LinkName, IpAddr)> {
    let near = at.filter(|at| inlets.values().flatten().any(|net| net.contains(at)));
    inlets.iter().filter_map(move |(link, nets)| {
        let own = nets.iter().find(|net| Ip::of(net.addr()) == family && near.is_none_or(|at| net.contains(&at)))?;
        Some((link, at.unwrap_or(own.addr())))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_restricted_on_each_link_where_a_rule_may_refuse_it() {
        let inlets = [("eth0", "192.0.2.1/24"), ("eth1", "10.0.0.1/24")];
        let inlets = Inlets::from(inlets.map(|(link, net)| (link.parse().unwrap(), [net.parse().unwrap()].into())));
        let saved = "*filter\n:INPUT ACCEPT [0:0]\n-A INPUT -i eth1 -p tcp --dport 80 -m set ! --match-set friends src -j DROP\n";
        let tables = [Ruleset::of_saved("filter of iptables-legacy".to_owned(), Ip::V4, saved)];
        let found = restricted_ports(&tables, [80, 81].map(|port| (Ip::V4, Protocol::Tcp, None, port)), &inlets);
        assert_eq!(found, [("eth1".parse().unwrap(), [(Ip::V4, Protocol::Tcp, 80)].into())].into());
    }

    fn shown(closed: &ClosedPorts) -> String {
        let verb = if closed.closure.certain.is_empty() { "may close to some clients" } else { "will close" };
        let links = Vec::from_iter(closed.closure.links.iter().map(LinkName::as_str)).join(", ");
        let (ports, opening) = (closed.range('-'), closed.opening());
        format!("port {ports}/{} {verb} on {links}; to keep it open: {opening}", closed.transport)
    }

    #[test]
    fn each_closed_port_is_listed_with_its_links_and_the_line_that_opens_it() {
        let inlets = [("eth0", "192.0.2.1/24"), ("eth1", "10.0.0.1/24")];
        let inlets = Inlets::from(inlets.map(|(link, net)| (link.parse().unwrap(), [net.parse().unwrap()].into())));
        let ports = [(None, 80), (None, 8080), (None, 8081), (Some([10, 0, 0, 1].into()), 9000)];
        let open = |ports| format!("to keep it open: iptables-legacy -I INPUT -p tcp --dport {ports} -j ACCEPT");
        for (policy, rules, expected) in [
            ("ACCEPT", "", vec![]),
            ("ACCEPT", "-A OUTPUT -m owner --uid-owner 7 -j REJECT", vec![]),
            (
                "ACCEPT",
                "-A OUTPUT -p tcp -m tcp --dport 80 -j REJECT",
                vec![
                    "port 80/tcp will close on eth0, eth1; to keep it open: iptables-legacy -I OUTPUT -o lo -j ACCEPT"
                        .to_owned(),
                ],
            ),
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
            let saved = format!("*filter\n:INPUT {policy} [0:0]\n:OUTPUT ACCEPT [0:0]\n{rules}\nCOMMIT\n");
            let tables = [Ruleset::of_saved("filter of iptables-legacy".to_owned(), Ip::V4, &saved)];
            let found = closed_ports(&tables, ports.map(|(at, port)| (Ip::V4, Protocol::Tcp, at, port)), &inlets, true);
            assert_eq!(Vec::from_iter(found.iter().map(shown)), expected, "{rules}");
        }
    }
}
