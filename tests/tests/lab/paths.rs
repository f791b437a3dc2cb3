//! Which paths are open, and which container has which address. The judges are packets: each server answers with its name.

mod addresses;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use shoal_common::port::{BoundTo, PublishMode};
use shoal_tests::{Lab, Shape, eventually, in_lab};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const LAN: &str = "-d macvlan -o parent=eth0 --subnet 172.31.0.0/24 --gateway 172.31.0.1";
/// Asks all URLs at once, and prints each with its answer.
const ASK: &str = r#"for url; do echo "$url $(curl -gs --max-time 3 "$url")" & done; wait"#;

fn sh(lab: &Lab, host: &str, line: &str) -> anyhow::Result<String> {
    lab.exec(host, ["sh", "-ec", &format!("exec 2>&1; {line}")])?.success()
}

fn id(lab: &Lab, name: &str) -> anyhow::Result<String> {
    Ok(sh(lab, "m1", &format!("shoal inspect -f '{{{{.Id}}}}' {name}"))?.trim().to_owned())
}

/// The addresses in the output of `ip -j address`.
fn addresses_in(links: Vec<Value>) -> Vec<IpAddr> {
    let all = links.iter().flat_map(|link| link["addr_info"].as_array().into_iter().flatten());
    all.filter_map(|it| it["local"].as_str()?.parse().ok()).collect()
}

fn of_link(lab: &Lab, host: &str, scope: &str) -> anyhow::Result<Vec<IpAddr>> {
    Ok(addresses_in(lab.exec(host, ["ip", "-j", "address", "show", "eth0", "scope", scope])?.json()?))
}

/// Where a question comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Asker {
    /// A container on this network.
    On(&'static str),
    Host,
    /// A machine of the LAN, with routes to all inner addresses.
    Neighbour,
}

const ASKERS: [Asker; 4] = [Asker::On("near"), Asker::On("far"), Asker::Host, Asker::Neighbour];

/// A container or a service on m1, with a port of each form.
struct Server {
    name: &'static str,
    /// The first has the default route.
    networks: &'static [&'static str],
    /// `None` for a container.
    mode: Option<PublishMode>,
}

const fn server(name: &'static str, networks: &'static [&'static str], mode: Option<PublishMode>) -> Server {
    Server { name, networks, mode }
}

/// `near` is a bridge, `far` an overlay, and `lan` a macvlan.
const SERVERS: [Server; 8] = [
    server("bridged", &["near"], None),
    server("overlaid", &["far"], None),
    server("beside", &["lan", "near"], None),
    server("outside", &["lan"], None),
    server("meshed", &["far"], Some(PublishMode::Ingress)),
    server("direct", &["far"], Some(PublishMode::Host)),
    server("detour", &["lan", "far"], Some(PublishMode::Ingress)),
    server("plain", &[], Some(PublishMode::Ingress)),
];

/// What may stand before the ports in `-p`.
fn bindings(own: &[IpAddr]) -> Vec<Option<IpAddr>> {
    let examples = |kind| match kind {
        BoundTo::Everything => vec![None],
        BoundTo::Family => vec!["0.0.0.0".parse().ok(), "::".parse().ok()],
        BoundTo::Loopback => vec!["127.0.0.1".parse().ok(), "::1".parse().ok()],
        BoundTo::Address => own.iter().copied().map(Some).collect(),
    };
    BoundTo::ALL.into_iter().flat_map(examples).collect()
}

/// The name with which each URL answers each asker. It is empty if nothing may answer.
#[derive(Default)]
struct Table(BTreeMap<Asker, BTreeMap<String, &'static str>>);

impl Table {
    fn expect(&mut self, asker: Asker, to: SocketAddr, server: &Server, answers: bool) {
        let url = match to.ip() {
            IpAddr::V6(ip) if ip.is_unicast_link_local() => format!("http://[{ip}%25br0]:{}/", to.port()),
            IpAddr::V4(_) | IpAddr::V6(_) => format!("http://{to}/"),
        };
        self.0.entry(asker).or_default().insert(url, if answers { server.name } else { "" });
    }

    fn check(&self, lab: &Lab) -> anyhow::Result<()> {
        for (asker, expected) in &self.0 {
            let mut open = expected.clone();
            eventually(&format!("{asker:?} gets the right answers"), SETTLE_TIMEOUT, || {
                let words = ["sh", "-c", ASK, "sh"].into_iter().chain(open.keys().map(String::as_str));
                let said = match asker {
                    Asker::On(network) => lab.inside("m1", &id(lab, &format!("on-{network}"))?, words),
                    Asker::Host => lab.exec("m1", words),
                    Asker::Neighbour => lab.at_switch(words),
                };
                for (url, answer) in said?.success()?.lines().filter_map(|line| line.split_once(' ')) {
                    if open.get(url) == Some(&answer) {
                        open.remove(url);
                    }
                }
                ensure!(open.is_empty(), "these should answer otherwise: {open:#?}");
                Ok(())
            })?;
        }
        Ok(())
    }
}

fn start(lab: &Lab, server: &Server, ports: &[(Option<IpAddr>, u16)]) -> anyhow::Result<String> {
    let Server { name, networks, mode } = server;
    let publish = |(ip, port): &(Option<IpAddr>, u16)| {
        let ip = ip.map(|ip| format!(",host_ip={ip}")).unwrap_or_default();
        format!(" -p published={port},target=80,mode={}{ip}", mode.unwrap_or(PublishMode::Host))
    };
    let verb = match mode {
        Some(_) => "service create -q --update-monitor 0s --no-resolve-image --constraint node.role==manager",
        None => "run -d",
    };
    let flags =
        String::from_iter(networks.iter().map(|it| format!(" --network {it}")).chain(ports.iter().map(publish)));
    sh(lab, "m1", &format!("shoal {verb} --name {name} --hostname {name}{flags} page serve"))?;
    id(lab, &mode.map_or((*name).to_owned(), |_| format!("{name}.1")))
}

/// The addresses and ports of uplinks to which m1 translates.
fn entrances(lab: &Lab) -> anyhow::Result<BTreeSet<SocketAddr>> {
    let target = regex::Regex::new(r"(240\.[0-9.]+|fd73:686f:616c::[0-9a-f]+) \. (\d+)")?;
    let rules = sh(lab, "m1", "nft list chain inet shoal out")?;
    target.captures_iter(&rules).map(|it| Ok(SocketAddr::new(it[1].parse()?, it[2].parse()?))).collect()
}

#[test]
fn a_port_answers_where_its_user_has_asked_and_nothing_else_enters_a_network() -> anyhow::Result<()> {
    in_lab(Shape { managers: 1, workers: 1 }, |lab| {
        lab.import("page")?;
        let (own, other, link_local) =
            (of_link(lab, "m1", "global")?, of_link(lab, "w1", "global")?, of_link(lab, "m1", "link")?);
        let lan6 = "--subnet fd5a:10ab::/64 --gateway fd5a:10ab::1 --ip-range fd5a:10ab::f000/116";
        sh(lab, "m1", &format!("shoal network create {LAN} --ip-range 172.31.0.192/27 {lan6} lan"))?;
        sh(lab, "m1", "shoal network create --ipv6 near; shoal network create -d overlay --attachable --ipv6 far")?;
        sh(lab, "m1", "for on in near far; do shoal run -d --name on-$on --network $on page idle; done")?;
        // The host's owner has made it a router, with a stateful firewall.
        sh(lab, "m1", "sysctl -w net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")?;
        sh(
            lab,
            "m1",
            "nft 'table inet own { chain wall { type filter hook forward priority 0; ct state invalid drop; }; }'",
        )?;

        let (mut table, mut inner) = (Table::default(), BTreeSet::new());
        for (server, first) in SERVERS.iter().zip((8000..).step_by(100)) {
            let ports = Vec::from_iter(bindings(&own).into_iter().zip(first..));
            let netns = start(lab, server, &ports)?;
            for (bound, port) in ports {
                let mut expect = |asker, at: &IpAddr, has_it: bool| {
                    let is_bound =
                        bound.is_none_or(|it| it == *at || (it.is_unspecified() && it.is_ipv4() == at.is_ipv4()));
                    table.expect(
                        asker,
                        SocketAddr::new(*at, port),
                        server,
                        has_it && is_bound && server.networks != ["lan"],
                    );
                };
                ASKERS.into_iter().for_each(|asker| own.iter().for_each(|at| expect(asker, at, true)));
                ["127.0.0.1", "::1"].iter().flat_map(|it| it.parse()).for_each(|at| expect(Asker::Host, &at, true));
                link_local.iter().for_each(|at| expect(Asker::Neighbour, at, true));
                other.iter().for_each(|at| expect(Asker::Neighbour, at, server.mode == Some(PublishMode::Ingress)));
            }
            for (n, network) in server.networks.iter().enumerate() {
                let shown =
                    lab.inside("m1", &netns, ["ip", "-j", "address", "show", &format!("eth{n}"), "scope", "global"]);
                for ip in addresses_in(shown?.json()?) {
                    let to = SocketAddr::new(ip, 80);
                    table.expect(Asker::Neighbour, to, server, *network == "lan");
                    for on in ["near", "far"].into_iter().filter(|_| *network != "lan") {
                        table.expect(Asker::On(on), to, server, on == *network);
                        inner.insert(ip);
                    }
                }
            }
        }
        let entrances = entrances(lab)?;
        ensure!(
            entrances.iter().any(SocketAddr::is_ipv4) && entrances.iter().any(SocketAddr::is_ipv6),
            "{entrances:?}"
        );
        for (to, asker) in entrances.iter().flat_map(|to| [Asker::Neighbour, Asker::On("near")].map(|it| (*to, it))) {
            table.expect(asker, to, &SERVERS[0], false);
            inner.insert(to.ip());
        }
        for ip in inner {
            let via = own.iter().find(|it| it.is_ipv4() == ip.is_ipv4()).context("an address of m1")?;
            lab.at_switch(["ip", "route", "add", &ip.to_string(), "via", &via.to_string()])?.success()?;
        }
        // What another program translates may enter.
        let bridged = sh(lab, "m1", "shoal inspect -f '{{.NetworkSettings.Networks.near.IPAddress}}' bridged")?;
        let (bridged, nat) = (bridged.trim(), "type nat hook prerouting priority dstnat");
        sh(
            lab,
            "m1",
            &format!("nft 'table ip own {{ chain pre {{ {nat}; tcp dport 9999 dnat to {bridged}:80; }}; }}'"),
        )?;
        table.expect(Asker::Neighbour, SocketAddr::new(own[0], 9999), &SERVERS[0], true);
        table.check(lab)?;

        let low = ["curl", "-sS", "--max-time", "10", "--local-port", "20000-20100", bridged];
        ensure!(lab.inside("m1", &id(lab, "on-near")?, low)?.success()? == "bridged\n");
        Ok(())
    })
}
