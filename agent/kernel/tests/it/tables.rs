//! Compares our tables in the kernel with those that `nft` writes from the same text: `nft` lists both alike.

use crate::fixture::Host;
use shoal_common::{MacAddr, Vni};
use shoal_plan::routing::others::{OtherRouting, OtherRule, Selects};
use shoal_plan::{
    Backend, Namespace, Ns, Op, Set, Table, World, mesh,
    nft::{self, Admission, Family, Protocol, Vip},
    plan,
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

fn v4(n: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(0x0a00_0900 + n)
}

fn v6(n: u32) -> Ipv6Addr {
    Ipv6Addr::from_bits((0xfd00_0009_u128 << 96) + u128::from(n))
}

/// A service with its VIPs at `vip`, and this many backends from `first` on.
fn service(vip: u32, first: u32, backends: u32) -> [Vip; 2] {
    let all = first..first + backends;
    let of = |ip: IpAddr, kind, backends| Vip { ip, chain: format!("svc{vip}_{kind}"), backends };
    [
        of(v4(vip).into(), 4, all.clone().map(|n| v4(n).into()).collect()),
        of(v6(vip).into(), 6, all.map(|n| v6(n).into()).collect()),
    ]
}

/// All backends are on this host.
fn written(of: nft::Sandbox) -> Table {
    let here: BTreeSet<IpAddr> = of.vips.iter().flat_map(|vip| vip.backends.iter()).collect();
    let leads = here.iter().map(|ip| Backend { ip: *ip, port: None }).collect();
    nft::sandbox(&nft::Sandbox { here, leads, ..of }, |name, these| nft::one_of(name, these).into())
}

fn sandbox(services: &[[Vip; 2]], masquerade: bool) -> Table {
    written(nft::Sandbox { vips: services.concat(), masquerade, ..Default::default() })
}

fn bridges(these: &[(&str, nft::Bridge)]) -> nft::HostRules {
    nft::HostRules {
        bridges: these.iter().map(|(name, b)| ((*name).to_owned(), b.clone())).collect(),
        ..Default::default()
    }
}

fn host(peers: &[&str], port: u16, these: &[(&str, nft::Bridge)]) -> Table {
    nft::host(&nft::HostRules { vxlan: Some(vxlan(peers, port)), ..bridges(these) })
}

fn guard(ports: &[nft::Port]) -> Option<Table> {
    nft::ports(ports, |port| nft::port(port).into())
}

/// Each peer is on its own network.
fn vxlan(peers: &[&str], port: u16) -> nft::Vxlan {
    let vni = |n: u32| Vni::try_from(0x1005 + n).unwrap();
    let peers = (0..).zip(peers).map(|(n, ip)| (ip.parse::<IpAddr>().unwrap(), vni(n))).collect();
    nft::Vxlan { port, peers, overlays: true, untracked: None, tunnel_from: None }
}

async fn write(host: &Host, family: Family, table: &Table) {
    let (chains, digest) = (table.chains.clone(), table.digest.clone());
    let op = Op::ReplaceTable { ns: Ns::Host, family, chains, digest, leads: Set::new() };
    host.kernel.apply(&op).await.unwrap();
}

/// The rule set as `nft` lists it, one statement per line. Sorts the elements of sets, which come in the order of a
/// hash table.
fn listed(host: &Host) -> Vec<String> {
    let text = host.run(Ns::Host, "nft -nn list ruleset").replace(",\n", ", ");
    let sorted = |line: &str| match (line.find('{'), line.rfind('}')) {
        (Some(from), Some(to)) if line.contains("@th,96,16") => {
            let number = |text: &str| {
                text.strip_prefix("0x").map_or(text.to_owned(), |hex| u16::from_str_radix(hex, 16).unwrap().to_string())
            };
            let element = |text: &str| Vec::from_iter(text.trim().split(" . ").map(number)).join(" . ");
            let mut elements = Vec::from_iter(line[from + 1..to].split(',').map(element));
            elements.sort_unstable();
            format!("{}{{ {} }}{}", &line[..from], elements.join(", "), &line[to + 1..])
        }
        // nft prints its own values in hex, and ours as addresses.
        (Some(from), Some(to)) if line.contains("@th,64,128") => {
            let hex = |ip: Ipv6Addr| format!("{:#x}", ip.to_bits());
            let number = |text: &str| text.parse().map_or_else(|_| text.to_owned(), hex);
            let mut elements: Vec<_> = line[from + 1..to]
                .split(',')
                .filter_map(|element| element.trim().split_once(" . "))
                .map(|(link, target)| format!("{link} . {}", number(target)))
                .collect();
            elements.sort_unstable();
            format!("{}{{ {} }}{}", &line[..from], elements.join(", "), &line[to + 1..])
        }
        (Some(from), Some(to)) => {
            let mut elements: Vec<_> = line[from + 1..to].split(',').map(str::trim).collect();
            elements.sort_unstable();
            format!("{}{{ {} }}{}", &line[..from], elements.join(", "), &line[to + 1..])
        }
        _ => line.trim().to_owned(),
    };
    text.lines().map(|line| sorted(line.trim())).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nft_lists_our_tables_like_its_own_and_loads_those_of_a_host_again() {
    let (ours, nfts) = (Host::new(), Host::new());
    let open = nft::Bridge {
        subnets: ["172.20.7.0/24", "172.20.128.0/18", "fd00:70::/60"].iter().map(|s| s.parse().unwrap()).collect(),
        internal: false,
        icc: true,
        masquerade: true,
        teams: [["172.20.7.2", "fd00:70::2"], ["172.20.7.3", "172.20.7.4"], ["172.20.7.5", "fd00:70::5"]]
            .map(|team| team.iter().map(|ip| ip.parse().unwrap()).collect())
            .into(),
    };
    let shut = nft::Bridge { icc: false, masquerade: false, ..open.clone() };
    let quiet = nft::Bridge { internal: true, ..open.clone() };
    let publication = |host_ip: &str, transport, port, to: &str| nft::Publication {
        host_ip: (!host_ip.is_empty()).then(|| host_ip.parse().unwrap()),
        transport,
        port,
        to: to.parse().unwrap(),
    };
    let ports = vec![
        publication("", Protocol::Tcp, 8080, "10.0.9.11:80"),
        publication("", Protocol::Udp, 53, "10.0.9.11:5353"),
        publication("", Protocol::Sctp, 99, "10.0.9.12:99"),
        publication("192.0.2.1", Protocol::Tcp, 8081, "10.0.9.12:80"),
        publication("127.0.0.1", Protocol::Tcp, 8082, "10.0.9.12:80"),
        publication("", Protocol::Tcp, 8080, "[fd00:9::b]:80"),
        publication("", Protocol::Udp, 53, "[fd00:9::b]:5353"),
        publication("2001:db8::1", Protocol::Tcp, 8081, "[fd00:9::c]:80"),
    ];
    let loopback = |these: &[&str]| these.iter().map(|name| (*name).to_owned()).collect();
    let balanced = |transport, port, to: &[&str], elsewhere| {
        let to = to.iter().map(|to| to.parse().unwrap()).collect();
        nft::Balanced { transport, port, to, elsewhere, access: nft::Access::Open }
    };
    let ingress = vec![
        balanced(Protocol::Tcp, 80, &["10.0.9.11:80"], false),
        balanced(Protocol::Tcp, 81, &["10.0.9.11:80", "10.0.9.12:81"], false),
        balanced(Protocol::Udp, 53, &["[fd00:9::b]:53", "[fd00:9::c]:53", "[fd00:9::b]:54"], false),
        balanced(Protocol::Tcp, 82, &["192.0.2.2:82", "192.0.2.2:82", "192.0.2.3:82"], true),
        balanced(Protocol::Tcp, 82, &["[2001:db8::2]:82"], true),
    ];
    let meshed = |to, ip| nft::Balanced {
        access: nft::Access::Mesh(mesh::block(ip, true)),
        ..balanced(Protocol::Tcp, 83, to, false)
    };
    let both = |to: [&str; 2]| to.map(|to| to.parse().unwrap()).into();
    let theirs = ["192.0.2.2", "192.0.2.3", "2001:db8::2"].map(|ip| ip.parse().unwrap()).into();
    let tables = [
        nft::host(&nft::HostRules {
            ingress: vec![meshed(&["10.0.9.11:80"], nft::Ip::V4), meshed(&["[fd00:9::b]:80"], nft::Ip::V6)].into(),
            mesh: Some(nft::Mesh { vtep: [192, 0, 2, 1].into(), room: 1450, theirs, serves: true }),
            held: Some(["172.20.7.0/24", "240.0.0.0/7"].map(|block| block.parse().unwrap()).into()),
            has_access: true,
            kept_from_link_local: [v4(11).into(), v4(12).into(), v6(11).into()].into(),
            out_of_reach: ["10.8.0.0/24", "fd00:8::/64"].map(|block| block.parse().unwrap()).into(),
            vxlan: Some(nft::Vxlan { untracked: Some([192, 0, 2, 1].into()), ..vxlan(&["192.0.2.2"], 4789) }),
            ..bridges(&[("shoal0", open.clone())])
        }),
        nft::host(&nft::HostRules { ingress: ingress.clone().into(), ..Default::default() }),
        nft::host(&nft::HostRules {
            ports: ports.clone().into(),
            ingress: ingress.clone().into(),
            admission: Admission::ByInputRules,
            ..bridges(&[("shb1", open.clone()), ("shb2", shut.clone())])
        }),
        nft::host(&nft::HostRules {
            ports: ports.clone().into(),
            ingress: ingress.into(),
            detours: nft::Detours::from([
                ("172.20.9.0/24".parse().unwrap(), both(["10.0.9.11:80", "10.0.9.12:81"])),
                ("fd00:72::/64".parse().unwrap(), both(["[fd00:9::b]:5353", "[fd00:9::c]:53"])),
            ])
            .into(),
            source_tables: OtherRouting::of(&[OtherRule {
                priority: 100,
                selects: Selects::From("192.0.2.13/32".parse().unwrap()),
                table: 100,
            }])
            .source_tables,
            vxlan: Some(vxlan(&["192.0.2.1"], 4789)),
            ..bridges(&[("shoal0", open.clone())])
        }),
        nft::host(&nft::HostRules {
            ports: ports.clone().into(),
            loopback: loopback(&["shoal0"]),
            ..bridges(&[("shoal0", open.clone()), ("shb2", shut.clone())])
        }),
        nft::host(&nft::HostRules {
            ports: ports[..1].to_vec().into(),
            vxlan: Some(vxlan(&["192.0.2.1"], 4789)),
            loopback: loopback(&["shoal0", "shx1005"]),
            ..bridges(&[("shoal0", open.clone())])
        }),
        written(nft::Sandbox { ports: ports[3..].to_vec(), vips: service(2, 10, 3).to_vec(), ..Default::default() }),
        Table::clone(&nft::task(false)),
        Table::clone(&nft::task(true)),
        Table::clone(&nft::guest()),
        host(&["192.0.2.1"], 4789, &[]),
        host(&["192.0.2.1", "192.0.2.2", "2001:db8::1"], 4790, &[]),
        host(&["192.0.2.1", "2001:db8::1", "2001:db8::2"], 4790, &[]),
        host(&[], 4789, &[]),
        nft::host(&nft::HostRules {
            vxlan: Some(nft::Vxlan { tunnel_from: Some([192, 0, 2, 1].into()), ..vxlan(&[], 4789) }),
            ..Default::default()
        }),
        nft::host(&nft::HostRules {
            keeps_idle: true,
            ports: ports.clone().into(),
            vxlan: Some(nft::Vxlan { overlays: false, ..vxlan(&[], 4789) }),
            ..bridges(&[("shoal0", open.clone()), ("shb3", quiet.clone())])
        }),
        host(&["192.0.2.1"], 4789, &[("shoal0", open.clone())]),
        nft::host(&nft::HostRules {
            vxlan: None,
            ..bridges(&[("shb1", open.clone()), ("shb2", shut.clone()), ("shb3", quiet.clone())])
        }),
        host(&["192.0.2.1"], 4789, &[("shb2", shut.clone()), ("shb3", quiet.clone())]),
        sandbox(&[], false),
        sandbox(&[], true),
        sandbox(&[service(2, 10, 1)], true),
        sandbox(&[service(2, 10, 3), service(3, 20, 1), service(4, 0, 0)], true),
        sandbox(&[service(2, 0, 0), service(3, 0, 0)], false),
        written(nft::Sandbox { vips: service(2, 10, 2)[..1].to_vec(), ..Default::default() }),
        written(nft::Sandbox { vips: service(2, 10, 2)[1..].to_vec(), ..Default::default() }),
        sandbox(&[service(2, 100, 300), service(3, 400, 2)], true),
    ];
    let port = |link: &str, last: u8, has_v6: bool, alone| nft::Port {
        link: link.to_owned(),
        mac: MacAddr([2, 0x42, 10, 0, 9, last]),
        v4: (last != 13).then(|| v4(last.into())),
        v6: has_v6.then_some(v6(last.into())),
        alone,
        team: (last < 13).then(|| "shop".parse().unwrap()),
        bridge: Some(MacAddr([2, 0x42, 10, 0, 9, last % 2])),
        published: BTreeSet::new(),
    };
    let published =
        |port: nft::Port, these: &[(Protocol, u16)]| nft::Port { published: these.iter().copied().collect(), ..port };
    let ports = [
        vec![port("t11", 11, true, false)],
        vec![
            published(port("shpv-0", 11, true, false), &[(Protocol::Tcp, 80), (Protocol::Sctp, 99)]),
            published(port("shpw-0", 12, true, false), &[(Protocol::Tcp, 80)]),
            published(port("shpx-0", 14, true, false), &[(Protocol::Udp, 53)]),
        ],
        vec![port("shpv-0", 11, true, false), port("shpw-0", 12, false, true), port("shpx-1", 13, true, true)],
    ];
    let of_bridges = ports.iter().filter_map(|ports| guard(ports)).map(|table| (Family::Bridge, table));
    let names = |name: &str| BTreeSet::from([name.to_owned()]);
    let (bridges, foreign_bridges, links) = (names("shoal0"), names("virbr0"), names("eth0"));
    let forward = nft::forward(&nft::Forward { bridges, has_mesh_ports: true, foreign_bridges, links, has_v6: true });
    let of_host = [(Family::Idle, nft::idle()), (Family::Forward, forward.unwrap())];
    let inlets = [("eth0".parse().unwrap(), 2), ("gone0".parse().unwrap(), 70_000)].into();
    let admitting = nft::Ip::BOTH.map(|ip| (Family::Admit(ip), nft::readmit(ip, &inlets, true)));
    let admitting = admitting.into_iter().chain([(Family::Loopback, nft::allow_fragments())]);
    let tables = tables.into_iter().map(|table| (Family::Inet, table)).chain(of_host).chain(admitting);
    // `nft` 1.0.6 lists the ports of a policy wrongly, also its own.
    let peers = ["10.0.9.11/32", "10.0.9.12/32", "10.1.0.0/20", "10.2.0.0/20", "fd00:9::b/128"]
        .map(|net| (net.parse().unwrap(), None));
    let permitted = |name: &str, end| {
        let chain = shoal_plan::Shared::from(nft::permitted(name.to_owned(), end, &peers.into()));
        [v4(11).into(), v4(12).into(), v6(11).into()].map(|ip: IpAddr| (ip, chain.clone())).into()
    };
    let (clients, servers) = (permitted("clients", nft::End::Client), permitted("servers", nft::End::Server));
    let policy = nft::policy(&nft::Permits { clients, servers, ..Default::default() });
    let mac = MacAddr([2, 0x53, 0, 0, 32, 0]);
    let narrowing = nft::narrowing(&nft::mesh(mac, true), mac, &["fd00:9::/64".parse().unwrap()].into());
    let others = [(Family::Policy, policy), (Family::Bridge, nft::only_ip(&narrowing))];
    for (family, table) in tables.chain(of_bridges).chain(others) {
        // Only one table at a time, of whichever family.
        ours.run(Ns::Host, "nft flush ruleset");
        write(&ours, family, &table).await;
        let text = nft::text(family, &table.chains);
        let file = nfts.run_dir().join("table");
        std::fs::write(&file, format!("flush ruleset\n{text}")).unwrap();
        nfts.run(Ns::Host, &format!("nft -f {}", file.display()));
        let written = listed(&ours);
        assert!(written.len() > 3, "{written:?}");
        assert_eq!(written, listed(&nfts), "of {text}");
        // The tables of sandboxes and of the mesh's bridge are in no host's rule set.
        if family != Family::Policy && !text.contains("svc") && !text.contains("@ll,16,32") {
            let saved = ours.run(Ns::Host, "nft list ruleset");
            std::fs::write(&file, format!("flush ruleset\n{saved}")).unwrap();
            nfts.run(Ns::Host, &format!("nft -f {}", file.display()));
            assert_eq!(written, listed(&nfts), "of {saved}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_for_ten_thousand_backends_is_one_transaction_too() {
    let host = Host::new();
    write(&host, Family::Inet, &sandbox(&[service(2, 300, 10_000)], true)).await;
    assert_eq!(host.run(Ns::Host, "nft list ruleset").matches(&format!(": {}", v4(10_299))).count(), 1);
    write(&host, Family::Inet, &sandbox(&[service(2, 300, 1)], true)).await;
    assert!(listed(&host).iter().any(|line| line == &format!("dnat ip to {}", v4(300))));
}

fn world(family: Family, table: &Table) -> World {
    let tables = [(family, table.clone().into())].into();
    let host = Namespace { loopback_up: true, tables, ..Namespace::default() };
    World { namespaces: [(Ns::Host, host.into())].into() }
}

fn assert_same_rules(here: &Host, there: &Host) {
    let [mut here, mut there] = [here, there].map(listed);
    here.sort_unstable();
    there.sort_unstable();
    assert_eq!(here, there);
}

/// One of a thousand backends leaves, another one comes, and a service comes and goes. Only what differs is written.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_more_or_less_changes_one_block() {
    let (changed, written) = (Host::new(), Host::new());
    let mut before = sandbox(&[service(2, 1000, 1000), service(3, 10, 1)], true);
    write(&changed, Family::Inet, &before).await;
    let host = [Ns::Host].into();
    changed.kernel.observe(&host).await.unwrap();
    for (services, written_chains) in [
        (vec![service(2, 1000, 1001), service(3, 10, 1)], 5),
        (vec![service(2, 1000, 999), service(3, 10, 1)], 5),
        (vec![service(2, 1000, 999), service(3, 10, 1), service(4, 20, 2)], 3),
        (vec![service(2, 1000, 999)], 1),
        (vec![service(2, 1000, 3)], 3),
    ] {
        let after = sandbox(&services, true);
        write(&written, Family::Inet, &after).await;
        let ops = plan(&world(Family::Inet, &after), &world(Family::Inet, &before), &host);
        for op in &ops {
            let Op::ChangeTable { come, .. } = op else { panic!("{op}") };
            assert!(come.len() <= written_chains, "{op}");
            changed.kernel.apply(op).await.unwrap();
        }
        assert!(!ops.is_empty());
        assert_same_rules(&changed, &written);
        before = after;
    }
    // Somebody else has written the table since.
    changed.run(Ns::Host, "nft flush chain inet shoal post");
    changed.kernel.observe(&host).await.unwrap();
    let after = sandbox(&[], true);
    let ops = plan(&world(Family::Inet, &after), &world(Family::Inet, &before), &host);
    assert_eq!(changed.kernel.apply_all(&ops).await.len(), ops.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_among_five_hundred_is_one_element_of_each_map() {
    let table = |services: &[[Vip; 2]]| {
        nft::sandbox(&nft::Sandbox { vips: services.concat(), ..Default::default() }, |name, these| {
            nft::one_of(name, these).into()
        })
    };
    let mut services: Vec<_> = (2..502).map(|vip| service(vip, 1000 + vip, 1)).collect();
    let before = table(&services);
    // Another service takes over the VIPs of the first.
    services[0].iter_mut().for_each(|vip| vip.chain.insert_str(0, "new_"));
    let after = table(&services);
    let (changed, written, host) = (Host::new(), Host::new(), [Ns::Host].into());
    write(&changed, Family::Inet, &before).await;
    write(&written, Family::Inet, &after).await;
    changed.kernel.observe(&host).await.unwrap();

    let ops = plan(&world(Family::Inet, &after), &world(Family::Inet, &before), &host);
    let [Op::ChangeTable { gone, come, .. }] = &ops[..] else { panic!("{ops:?}") };
    let names: Vec<&str> = gone.iter().chain(come).map(|chain| chain.name.as_str()).collect();
    assert_eq!(names, ["svc2_4", "svc2_6", "new_svc2_4", "new_svc2_6"]);
    assert!(changed.kernel.apply_all(&ops).await.is_empty());
    assert_same_rules(&changed, &written);
}

/// Containers come and go one by one, and a host may have hundreds of ports.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_table_equals_one_that_was_written_whole() {
    let port = |last: u8, published: &[u16]| nft::Port {
        link: format!("t{last}"),
        mac: MacAddr([2, 0x42, 10, 0, 9, last]),
        v4: Some(v4(last.into())),
        v6: None,
        alone: false,
        team: None,
        bridge: Some(MacAddr([2, 0x42, 10, 0, 9, 1])),
        published: published.iter().map(|port| (Protocol::Tcp, *port)).collect(),
    };
    let before = guard(&[port(11, &[]), port(12, &[]), port(13, &[])]).unwrap();
    let after = guard(&[port(12, &[80]), port(13, &[]), port(14, &[])]).unwrap();
    let world = |table: &Table| world(Family::Bridge, table);
    let (changed, written) = (Host::new(), Host::new());
    write(&changed, Family::Bridge, &before).await;
    write(&written, Family::Bridge, &after).await;
    let host = [Ns::Host].into();
    let ops = plan(&world(&after), &world(&before), &host);
    assert!(matches!(&ops[..], [Op::ChangeTable { gone, come, .. }] if gone.len() == 2 && come.len() == 3), "{ops:#?}");
    // Before the first observation we cannot know that nobody else has changed the table.
    changed.kernel.observe(&host).await.unwrap();
    assert!(changed.kernel.apply_all(&ops).await.is_empty());
    assert_same_rules(&changed, &written);
    // The table is recognised until somebody else writes to the rule set, and could have changed it.
    let seen = |host: &Host| {
        let kernel = host.kernel.clone();
        async move {
            kernel.observe(&[Ns::Host].into()).await.unwrap().namespaces[&Ns::Host].tables[&Family::Bridge]
                .digest
                .clone()
        }
    };
    assert_eq!(seen(&changed).await, after.digest);
    changed.run(Ns::Host, "nft delete element bridge shoal links { t14 }");
    assert_eq!(seen(&changed).await, "");
}
