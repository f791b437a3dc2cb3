//! What Podman 5 sends and gets. The inputs follow plugin-API.md of containers/netavark.

use serde_json::{Value, json};
use shoal_common::{
    Invalid,
    port::{PortSpec, Protocol},
    subnet::SubnetSpec,
};
use shoal_guest::{
    Address, Attached, Wish,
    netavark::{Call, Request, failure, info, success},
};

const NETNS: &str = "/run/netns/netns-05a6";

fn read(arguments: &[&str], stdin: &Value) -> Result<Call, Invalid> {
    let arguments: Vec<String> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
    Call::read(&arguments, stdin.to_string().as_bytes())
}

fn network() -> Value {
    json!({"name": "blue", "id": "2f25", "driver": "shoal", "network_interface": "", "subnets": null, "routes": [],
        "ipv6_enabled": false, "internal": false, "dns_enabled": true, "ipam_options": {}, "options": {}})
}

fn container() -> Value {
    let ports = json!([{"container_port": 80, "host_ip": "", "host_port": 8080, "protocol": "tcp,udp", "range": 1}]);
    let options = json!({"aliases": ["752947ff91f9"], "interface_name": "eth0", "static_ips": ["10.0.1.7", "fd00::7"],
        "static_mac": "aa:bb:cc:dd:aa:00"});
    json!({"container_id": "752947ff91f961eb", "container_name": "Web.1", "port_mappings": ports,
        "network": network(), "network_options": options})
}

fn wish() -> Wish {
    let port = |protocol| PortSpec {
        host_ip: None,
        host_port: Some(8080),
        container_port: 80,
        protocol,
        host_port_last: None,
    };
    Wish {
        network: "blue".to_owned(),
        container: "752947ff91f961eb".to_owned(),
        link: "eth0".parse().unwrap(),
        netns: NETNS.to_owned(),
        names: ["web-1", "752947ff91f9"].map(|name| name.parse().unwrap()).into(),
        v4: Some([10, 0, 1, 7].into()),
        v6: Some("fd00::7".parse().unwrap()),
        mac: Some("aa:bb:cc:dd:aa:00".parse().unwrap()),
        ports: [Protocol::Tcp, Protocol::Udp].map(port).into(),
        only_addresses: false,
        after: None,
        is_only_try: false,
    }
}

#[test]
fn a_setup_is_a_wish() {
    let call = read(&["setup", NETNS], &container()).unwrap();
    assert_eq!(call, Call { socket: None, request: Request::Setup(Box::new(wish())) });
    let mut other = container();
    other["network"]["options"] = json!({"network": "red", "socket": "/run/other.sock"});
    let call = read(&["setup", NETNS], &other).unwrap();
    let wish = Wish { network: "red".to_owned(), ..wish() };
    assert_eq!(call, Call { socket: Some("/run/other.sock".into()), request: Request::Setup(Box::new(wish)) });
}

#[test]
fn a_teardown_needs_no_more_than_the_id_and_the_link() {
    let teardown = |netns: Option<&str>| Request::Teardown {
        container: "752947ff91f961eb".to_owned(),
        link: "eth0".parse().unwrap(),
        netns: netns.map(str::to_owned),
    };
    assert_eq!(read(&["teardown", NETNS], &container()).unwrap().request, teardown(Some(NETNS)));
    let least =
        json!({"container_id": "752947ff91f961eb", "network_options": {"interface_name": "eth0"}, "network": 7});
    assert_eq!(read(&["teardown"], &least).unwrap(), Call { socket: None, request: teardown(None) });
    assert_eq!(read(&["teardown"], &json!({"container_id": "a"})).unwrap().request, Request::Nothing);
    assert_eq!(read(&["teardown"], &json!({})).unwrap_err().field, "container_id");
}

#[test]
fn a_network_of_podman_gets_the_subnets_of_shoals_network() {
    let call = read(&["create"], &network()).unwrap();
    let Request::Create(creation) = call.request else { panic!("{call:?}") };
    assert_eq!(creation.network, "blue");
    let subnet = |net: &str| {
        SubnetSpec { net: net.parse().unwrap(), gateway: None, ip_range: None, aux: Default::default() }
            .settle()
            .unwrap()
    };
    let answer: Value = serde_json::from_str(&creation.answer(&[subnet("10.0.1.0/24"), subnet("fd00::/64")])).unwrap();
    let mut expected = network();
    expected["subnets"] =
        json!([{"subnet": "10.0.1.0/24", "gateway": "10.0.1.1"}, {"subnet": "fd00::/64", "gateway": "fd00::1"}]);
    expected["ipam_options"] = json!({"driver": "none"});
    expected["ipv6_enabled"] = true.into();
    expected["dns_enabled"] = false.into();
    assert_eq!(answer, expected);
}

#[test]
fn what_would_have_no_effect_is_refused() {
    for (key, value, field) in [
        ("subnets", json!([{"subnet": "10.0.2.0/24"}]), "subnets"),
        ("routes", json!([{"destination": "10.0.2.0/24"}]), "routes"),
        ("internal", json!(true), "internal"),
        ("ipv6_enabled", json!(true), "ipv6_enabled"),
        ("network_interface", json!("br7"), "network_interface"),
        ("network_dns_servers", json!(["9.9.9.9"]), "network_dns_servers"),
        ("ipam_options", json!({"driver": "host-local"}), "ipam_options.driver"),
        ("options", json!({"mtu": "9000"}), "options"),
        ("options", json!({"network": 7}), "options.network"),
        ("name", json!(null), "name"),
    ] {
        let mut network = network();
        network[key] = value;
        assert_eq!(read(&["create"], &network).unwrap_err().field, field);
    }
    let mut network = network();
    network["ipam_options"] = json!({"driver": "none"});
    network["options"] = json!({"network": "red"});
    assert!(matches!(read(&["create"], &network).unwrap().request, Request::Create(c) if c.network == "red"));
}

#[test]
fn an_error_names_the_field() {
    for (arguments, pointer, field) in [
        (&["frob"][..], "", "verb"),
        (&["setup"], "", "setup"),
        (&["setup", "netns"], "", "setup"),
        (&["setup", NETNS], "container_id", "container_id"),
        (&["setup", NETNS], "network_options", "network_options"),
        (&["setup", NETNS], "network", "network"),
        (&["setup", NETNS], "port_mappings", "port_mappings"),
    ] {
        let mut stdin = container();
        stdin[pointer] = 7.into();
        assert_eq!(read(arguments, &stdin).unwrap_err().field, field);
    }
    for (option, field) in [("interface_name", "a/b"), ("static_mac", "x")] {
        let mut stdin = container();
        stdin["network_options"][option] = field.into();
        assert_eq!(read(&["setup", NETNS], &stdin).unwrap_err().field, format!("network_options.{option}"));
    }
    assert_eq!(Call::read(&["setup".to_owned()], b"{").unwrap_err().field, "stdin");
}

#[test]
fn podman_gets_its_own_forms() {
    for arguments in [&[][..], &["info"]] {
        assert_eq!(read(arguments, &json!(7)).unwrap().request, Request::Info);
    }
    let value = |text: String| serde_json::from_str::<Value>(&text).unwrap();
    assert_eq!(value(info()), json!({"version": shoal_common::VERSION, "api_version": "1.0.0"}));
    assert_eq!(value(failure("no manager answers")), json!({"error": "no manager answers"}));
    let address = |net: &str, gateway: &str| Address { net: net.parse().unwrap(), gateway: gateway.parse().ok() };
    let attached = Attached {
        host_link: "shp1-0".to_owned(),
        mac: wish().mac.unwrap(),
        mtu: 1450,
        addresses: vec![address("10.0.1.7/24", "10.0.1.1"), address("fd00::7/64", "")],
        default_route: true,
        nameservers: vec![[127, 0, 0, 11].into()],
        search: vec!["example.com".to_owned()],
    };
    let subnets = json!([{"ipnet": "10.0.1.7/24", "gateway": "10.0.1.1"}, {"ipnet": "fd00::7/64"}]);
    let expected = json!({
        "dns_search_domains": ["example.com"],
        "dns_server_ips": ["127.0.0.11"],
        "interfaces": {"eth0": {"mac_address": "aa:bb:cc:dd:aa:00", "subnets": subnets}},
    });
    assert_eq!(value(success(&wish(), &attached)), expected);
}
