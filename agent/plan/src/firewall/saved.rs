//! Reads what `iptables-save` prints for one table.

use ipnet::IpNet;

use super::{
    Chain, Field, Hook, Rule, Ruleset, Test, Verdict, matches, number_of,
    rules::{DNAT, ESTABLISHED, LINK_NAME_BYTES, NEW, UNTRACKED_OF_IPTABLES, octets},
};
use crate::nft::{Ip, Protocol};

impl Ruleset {
    pub fn of_saved(name: String, family: Ip, saved: &str) -> Self {
        let mut table = Ruleset { name, family: Some(family), chains: Default::default() };
        for line in saved.lines() {
            match &words(line)[..] {
                ["-A", name, words @ ..] => {
                    let (tests, verdict) = table.rule(family, words);
                    let rules = &mut table.chains.entry((*name).to_owned()).or_default().rules;
                    rules.push(Rule { number: rules.len() + 1, tests, verdict, ours: matches(line.as_bytes()) });
                }
                [name, policy, ..] if name.starts_with(':') => {
                    let hook = match *name {
                        ":INPUT" => Some(Hook::Input),
                        ":FORWARD" => Some(Hook::Forward),
                        ":OUTPUT" => Some(Hook::Output),
                        _ => None,
                    };
                    table.chains.insert(name[1..].to_owned(), Chain { hook, drops: *policy == "DROP", rules: vec![] });
                }
                _ => {}
            }
        }
        table
    }

    fn rule(&self, family: Ip, mut words: &[&str]) -> (Vec<Test>, Verdict) {
        let mut tests = Vec::new();
        loop {
            let negated = words.first() == Some(&"!");
            match &words[usize::from(negated)..] {
                [] => return (tests, Verdict::Continue),
                ["-g", to, ..] => return (tests, Verdict::Goto((*to).to_owned())),
                ["-j", to, ..] if self.chains.contains_key(*to) => return (tests, Verdict::Jump((*to).to_owned())),
                ["-j", target, ..] => return (tests, Verdict::of_target(target)),
                [
                    "-m",
                    "addrtype" | "comment" | "conntrack" | "multiport" | "owner" | "rt" | "state" | "tcp" | "udp",
                    rest @ ..,
                ]
                | ["--comment", _, rest @ ..] => {
                    words = rest;
                }
                [option, rest @ ..] => {
                    let known = rest.first().and_then(|value| test(family, option, value, negated));
                    words = &rest[usize::from(known.is_some())..];
                    tests.push(known.unwrap_or(Test::Unknown));
                }
            }
        }
    }
}

impl Verdict {
    /// What a target of `iptables` does.
    pub fn of_target(target: &str) -> Self {
        match target {
            "DROP" | "REJECT" => Verdict::Refuse,
            "RETURN" => Verdict::Return,
            "LOG" | "NFLOG" | "MARK" | "CONNMARK" | "TCPMSS" | "CHECKSUM" | "AUDIT" => Verdict::Continue,
            _ => Verdict::Accept,
        }
    }
}

/// The words of a line. A quoted text is one word.
fn words(line: &str) -> Vec<&str> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let ends_word = |letter| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter == ' ' && !is_quoted
    };
    line.split(ends_word).filter(|word| !word.is_empty()).collect()
}

fn test(family: Ip, option: &str, value: &str, negated: bool) -> Option<Test> {
    let exactly = |field, value: Vec<u8>| Test::equals(field, vec![0xff; value.len()], value, negated);
    let link = || {
        let whole = || value.bytes().chain([0]).take(LINK_NAME_BYTES).collect();
        value.strip_suffix('+').map_or_else(whole, |prefix| prefix.bytes().collect())
    };
    let net = |offset| {
        let net: IpNet = value.parse().ok()?;
        Some(Test::equals(Field::Network(offset), octets(net.netmask()), octets(net.network()), negated))
    };
    let ports = |field| {
        let range = |text: &str| {
            let (first, last) = text.split_once(':').unwrap_or((text, text));
            Some([first.parse().ok()?, last.parse().ok()?])
        };
        Some(Test::of_ports(field, value.split(',').map(range).collect::<Option<Vec<_>>>()?, negated))
    };
    let [_, source, destination] = Field::offsets(family);
    match option {
        "-i" => Some(exactly(Field::In, link())),
        "-o" => Some(exactly(Field::Out, link())),
        "-s" => net(source),
        "-d" => net(destination),
        "-p" => {
            let number = match value {
                "tcp" => number_of(Protocol::Tcp),
                "udp" => number_of(Protocol::Udp),
                "icmp" => 1,
                "ipv6-icmp" => 58,
                _ => return None,
            };
            Some(exactly(Field::Transport, vec![number]))
        }
        "--dport" | "--dports" => ports(Field::DestinationPort),
        "--dst-type" => Some(Test::is_local(negated == value.split(',').any(|kind| kind == "LOCAL"))),
        // No packet that is tried has a socket.
        "--uid-owner" | "--gid-owner" => {
            Some(Test::Among { field: Field::Family, mask: vec![0xff], spans: vec![], negated })
        }
        "--rt-type" => Some(Test::never()),
        "--ctorigdstport" => ports(Field::AskedPort),
        "--state" | "--ctstate" => {
            let known =
                [("NEW", NEW), ("ESTABLISHED", ESTABLISHED), ("DNAT", DNAT), ("UNTRACKED", UNTRACKED_OF_IPTABLES)];
            let named = known.iter().filter(|(name, _)| value.split(',').any(|state| state == *name));
            Some(Test::has_state(named.map(|(_, bit)| bit).sum(), negated))
        }
        _ => None,
    }
}
