//! resolv.conf(5): the host's, and that of a container.

use shoal_common::service::Dns;
use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6},
};

pub(crate) const DNS_PORT: u16 = 53;

/// The address of the resolver in every container. An upstream server with this address would be ourselves.
pub const RESOLVER_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));

/// The settings of a resolv.conf. Prints as that file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResolvConf {
    servers: Vec<String>,
    search: Vec<String>,
    options: Vec<String>,
}

impl ResolvConf {
    /// Skips lines that it does not know, as libc does.
    pub fn parse(text: &str) -> Self {
        let mut conf = Self::default();
        for line in text.lines() {
            let mut words = line.split_whitespace().take_while(|word| !word.starts_with(['#', ';'])).map(str::to_owned);
            match words.next().as_deref() {
                Some("nameserver") => conf.servers.extend(words.next()),
                // Of several such lines the last one counts.
                Some("search" | "domain") => conf.search = words.collect(),
                Some("options") => words.for_each(|option| conf.set(option)),
                _ => {}
            }
        }
        conf
    }

    /// Applies a container's DNS settings. Its servers and search list replace the existing ones, and its options are merged.
    pub fn with(mut self, own: &Dns) -> Self {
        if !own.servers.is_empty() {
            self.servers = own.servers.iter().map(IpAddr::to_string).collect();
        }
        if !own.search.is_empty() {
            self.search.clone_from(&own.search);
        }
        own.options.iter().flat_map(|given| given.split_whitespace()).for_each(|option| self.set(option.to_owned()));
        self
    }

    /// Replaces the servers with our resolver, which forwards to them.
    pub fn through_resolver(mut self) -> Self {
        self.servers = vec![RESOLVER_ADDRESS.to_string()];
        // `ndots:0` makes libc ask for `web` as it is, before a domain of the search list can answer for it.
        if !self.options.iter().any(|option| name_of(option) == "ndots") {
            self.set("ndots:0".to_owned());
        }
        self
    }

    fn set(&mut self, option: String) {
        self.options.retain(|earlier| name_of(earlier) != name_of(&option));
        self.options.push(option);
    }
}

fn name_of(option: &str) -> &str {
    option.split_once(':').map_or(option, |(name, _)| name)
}

impl fmt::Display for ResolvConf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.servers.iter().try_for_each(|server| writeln!(f, "nameserver {server}"))?;
        for (keyword, words) in [("search", &self.search), ("options", &self.options)] {
            // `search .` means none.
            if !words.is_empty() && *words != ["."] {
                writeln!(f, "{keyword} {}", words.join(" "))?;
            }
        }
        Ok(())
    }
}

/// The name servers in a resolv.conf, in order and without duplicates. Skips those that it cannot parse. `index_of`
/// looks up the link that a link-local server is on (`fe80::1%eth0`).
pub fn upstream_servers(resolv_conf: &str, index_of: impl Fn(&str) -> Option<u32>) -> Vec<SocketAddr> {
    let mut servers = Vec::new();
    for server in ResolvConf::parse(resolv_conf).servers.iter().filter_map(|word| server(word, &index_of)) {
        if !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

fn server(word: &str, index_of: impl Fn(&str) -> Option<u32>) -> Option<SocketAddr> {
    if let Some((ip, zone)) = word.split_once('%') {
        let ip: Ipv6Addr = ip.parse().ok()?;
        return Some(SocketAddrV6::new(ip, DNS_PORT, 0, index_of(zone).or_else(|| zone.parse().ok())?).into());
    }
    let ip: IpAddr = word.parse().ok()?;
    Some((ip, DNS_PORT).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nameserver_lines_give_servers() {
        let text = "# nameserver 9.9.9.9\n; nameserver 8.8.8.8\nsearch example.com\n\tnameserver 10.0.0.2 # mine\n\
                    nameserver fd00::53\nnameserver 10.0.0.2\nnameserver\nnameserver dns.example\n\
                    nameserver fe80::1%3\nnameserver fe80::1%eth0\nnameserver fe80::1%gone\n\
                    nameservers 1.1.1.1\noptions edns0\r\n";
        let index_of = |link: &str| (link == "eth0").then_some(7);
        let got: Vec<String> = upstream_servers(text, index_of).iter().map(ToString::to_string).collect();
        assert_eq!(got, ["10.0.0.2:53", "[fd00::53]:53", "[fe80::1%3]:53", "[fe80::1%7]:53"]);
        assert!(upstream_servers("", index_of).is_empty());
    }

    fn own(search: &[&str], options: &[&str]) -> Dns {
        let list = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        Dns { servers: Vec::new(), search: list(search), options: list(options) }
    }

    #[test]
    fn a_container_has_the_settings_of_its_host_and_its_own() {
        let searching = "domain old.example\nsearch a.example b.example # ours\nnameserver 10.0.0.2\n";
        let tuned = "options ndots:2 timeout:1\noptions edns0\n";
        for (host, own, expected) in [
            ("nameserver 10.0.0.2\nsearch .\n", own(&[], &[]), "options ndots:0\n"),
            (searching, own(&[], &[]), "search a.example b.example\noptions ndots:0\n"),
            (searching, own(&["c.example"], &["timeout:2"]), "search c.example\noptions timeout:2 ndots:0\n"),
            (searching, own(&["."], &["rotate ndots:5"]), "options rotate ndots:5\n"),
            (tuned, own(&[], &[]), "options ndots:2 timeout:1 edns0\n"),
            (tuned, own(&[], &["timeout:3", "edns0"]), "options ndots:2 timeout:3 edns0\n"),
        ] {
            let written = ResolvConf::parse(host).with(&own).through_resolver().to_string();
            assert_eq!(written, format!("nameserver 127.0.0.11\n{expected}"));
        }
    }

    #[test]
    fn a_container_in_the_hosts_network_keeps_what_it_does_not_replace() {
        let host = || ResolvConf::parse("nameserver fe80::1%eth0\nsearch a.example\n");
        let written = host().with(&own(&[], &["rotate"])).to_string();
        assert_eq!(written, "nameserver fe80::1%eth0\nsearch a.example\noptions rotate\n");
        let written = host().with(&Dns { servers: vec![[192, 0, 2, 53].into()], ..Dns::default() }).to_string();
        assert_eq!(written, "nameserver 192.0.2.53\nsearch a.example\n");
    }
}
