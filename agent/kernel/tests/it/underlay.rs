//! What a host finds out about its own links and routes.

use crate::fixture::Host;
use shoal_plan::Ns;
use std::net::IpAddr;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_underlay_is_the_link_with_the_advertised_address() {
    let [a, _b] = Host::pair();
    let kernel = &a.kernel;
    assert_eq!(kernel.default_advertise_addr().await.unwrap(), IpAddr::from([192, 0, 2, 1]));
    let facts = kernel.host_facts([192, 0, 2, 1].into()).await.unwrap();
    assert_eq!((facts.link.as_str(), facts.mtu.get()), ("wire0", 1500));
    assert_eq!(facts.subnets, ["192.0.2.0/24".parse().unwrap()].into());
    let error = kernel.host_facts([192, 0, 2, 9].into()).await.unwrap_err().to_string();
    assert!(error.contains("no link of this host has the address 192.0.2.9"), "{error}");
    a.run(Ns::Host, "ip link add other0 type bridge; ip addr add 198.51.100.1/24 dev other0; ip link set other0 up");
    assert!(kernel.default_advertise_addr().await.is_err());
    a.run(Ns::Host, "ip route add default via 198.51.100.9 metric 50; ip route add default via 192.0.2.9 metric 10");
    assert_eq!(kernel.default_advertise_addr().await.unwrap(), IpAddr::from([192, 0, 2, 1]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_has_a_choice_only_among_links_that_lead_to_other_machines() {
    let [a, _b] = Host::pair();
    let (chosen, ip) = (IpAddr::from([192, 0, 2, 1]), |text: &str| text.parse::<IpAddr>().unwrap());
    a.run(Ns::Host, "ip addr add 2001:db8:7::1/64 dev wire0 nodad");
    a.run(Ns::Host, "ip link add docker0 up type bridge; ip addr add 172.17.0.1/16 dev docker0");
    a.run(Ns::Host, "ip link add port0 up master docker0 type veth peer name end0; ip link set end0 up");
    a.run(Ns::Host, "ip link add unplugged0 up type veth peer name end1; ip addr add 10.9.0.1/24 dev unplugged0");
    assert_eq!(a.kernel.candidates().await.unwrap().besides(chosen), []);

    a.run(Ns::Host, "ip link add private0 link wire0 up type macvlan; ip addr add 10.0.0.2/24 dev private0");
    a.run(Ns::Host, "ip addr add fd00:7::2/64 dev private0 nodad");
    a.run(Ns::Host, "timeout 5 /bin/sh -c 'until ip link show private0 | grep -q \"state UP\"; do sleep 0.01; done'");
    let candidates = a.kernel.candidates().await.unwrap();
    assert_eq!(candidates.besides(chosen), [("private0", ip("10.0.0.2"))]);
    assert_eq!([true, false].map(|v4| candidates.of_link("private0", v4)), [[ip("10.0.0.2")], [ip("fd00:7::2")]]);
    assert_eq!(candidates.of_link("docker0", false), [ip("172.17.0.1")]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_temporary_address_is_never_advertised() {
    let [a, _b] = Host::pair();
    let lasting: IpAddr = "2001:db8:7::1".parse().unwrap();
    a.run(Ns::Host, "echo 2 >/proc/sys/net/ipv6/conf/wire0/use_tempaddr");
    a.run(Ns::Host, "ip addr add 2001:db8:7::1/64 dev wire0 nodad mngtmpaddr; ip route add default via 2001:db8:7::9");
    let temporary = a.run(Ns::Host, "ip -6 -o addr show temporary | sed 's,.*inet6 ,,; s,/.*,,'");
    assert_eq!(a.kernel.candidates().await.unwrap().lasting(temporary.trim().parse().unwrap()), lasting);
    assert_eq!(a.kernel.default_advertise_addr().await.unwrap(), lasting);
    assert_eq!(a.kernel.host_facts([192, 0, 2, 1].into()).await.unwrap().addresses[1], lasting);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_knows_where_its_routes_lead_except_for_very_wide_ones() {
    let [a, _b] = Host::pair();
    let facts = async || a.kernel.host_facts([192, 0, 2, 1].into()).await.unwrap();
    let add = |routes: &[String]| {
        let lines: String = routes.iter().map(|route| format!("route add {route}\n")).collect();
        a.run(Ns::Host, &format!("printf '{lines}' | ip -batch -"))
    };
    a.run(Ns::Host, "ip link add shb7 up type bridge; ip addr add 172.30.0.1/16 dev shb7");
    assert_eq!((facts().await.routes.len(), facts().await.way_out), (0, None));
    let via = ["default", "0.0.0.0/1", "10.0.0.0/8", "10.0.0.0/16", "10.0.1.0/24", "10.8.0.6", "10.9.0.0/24 table 52"];
    add(&via.map(|to| format!("{to} via 192.0.2.9")));
    add(&["172.18.0.0/16 metric 50", "fd00:7::/48", "fc00::/7"].map(|to| format!("{to} dev wire0")));
    let routes: Vec<String> = facts().await.routes.iter().map(ToString::to_string).collect();
    assert_eq!(routes, ["10.0.0.0/16", "10.8.0.0/24", "10.9.0.0/24", "172.18.0.0/16", "fd00:7::/48"]);
    assert_eq!(facts().await.way_out.unwrap().as_str(), "wire0");

    add(&(0..300).map(|n| format!("100.{}.{}.0/24 dev wire0", 64 + n / 100, n % 100 * 2)).collect::<Vec<_>>());
    let many = facts().await.routes;
    assert_eq!(many.len(), shoal_kernel::underlay::ROUTES);
    assert!(routes.iter().all(|private| many.contains(&private.parse().unwrap())));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_translated_address_stands_for_a_local_one_unless_it_is_in_a_subnet_of_the_host() {
    let [a, _b] = Host::pair();
    let (kernel, ip) = (&a.kernel, |text: &str| text.parse::<IpAddr>().unwrap());
    let (public, local) = (ip("203.0.113.7"), ip("192.0.2.1"));
    assert_eq!(kernel.locate(local, Some(local)).await.unwrap(), None);
    assert_eq!(kernel.locate(public, Some(local)).await.unwrap(), Some(local));
    for wrong in ["192.0.2.9", "127.0.0.9", "0.0.0.0", "224.0.0.9"] {
        assert!(kernel.locate(ip(wrong), Some(local)).await.is_err(), "{wrong}");
    }
    for wrong in [None, Some(ip("127.0.0.1")), Some(ip("192.0.2.9"))] {
        assert!(kernel.locate(public, wrong).await.is_err(), "{wrong:?}");
    }
    kernel.translate(public, Some(local));
    let facts = kernel.host_facts(public).await.unwrap();
    assert_eq!((facts.link.as_str(), facts.addresses[0], &facts.own[..2]), ("wire0", public, &[public, local][..]));
    assert_eq!(kernel.underlay_mtu(public).await.unwrap().get(), 1500);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floating_addresses_are_no_facts_of_the_host() {
    let [a, _b] = Host::pair();
    let facts = async || a.kernel.host_facts([192, 0, 2, 1].into()).await.unwrap();
    // The first address is like one from the DHCP server of a cloud.
    a.run(Ns::Host, "ip addr add 198.51.100.1/32 dev wire0 valid_lft 600 preferred_lft 600");
    a.run(Ns::Host, "ip link add shb7 up type bridge; ip addr add 172.30.0.1/16 dev shb7");
    let before = facts().await;
    let has = |ip: [u8; 4]| before.own.contains(&ip.into());
    assert!(has([198, 51, 100, 1]) && !has([172, 30, 0, 1]) && !has([127, 0, 0, 1]), "{before:?}");
    let floating = ["192.0.2.50", "2001:db8:7::50"];
    let add = floating.map(|ip| format!("ip addr add {ip} dev wire0 valid_lft 10 preferred_lft 0 noprefixroute"));
    a.run(Ns::Host, &add.join("; "));
    assert_eq!(a.kernel.floating().await.unwrap(), floating.map(|ip| ip.parse::<IpAddr>().unwrap()));
    assert_eq!(facts().await, before);
    a.kernel.release_floating().await.unwrap();
    assert!(a.kernel.floating().await.unwrap().is_empty());
    assert_eq!(facts().await, before);
}
