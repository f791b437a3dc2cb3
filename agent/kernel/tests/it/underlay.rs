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
