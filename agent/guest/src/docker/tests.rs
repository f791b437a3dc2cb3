//! The requests of Docker 20.10.24. They follow recordings, with other values.
#![allow(clippy::unwrap_used)]

use super::*;
use serde_json::json;

fn call(path: &str, body: &Value) -> Result<Call, Invalid> {
    read(path, body.to_string().as_bytes()).map(Option::unwrap)
}

#[test]
fn a_network_of_docker_stands_for_one_of_shoals() {
    let pool = json!({"AddressSpace": "shoal", "Pool": "10.99.0.0/24", "SubPool": "", "Options": {"network": "blue"}});
    let asked = call("/IpamDriver.RequestPool", &pool).unwrap();
    assert_eq!(asked, Call::RequestPool { pool: Pool::of("blue"), subnet: Some("10.99.0.0/24".into()) });
    let create = json!({
        "NetworkID": "a3b6", "IPv4Data": [{"Pool": "10.99.0.0/24", "Gateway": "10.99.0.1/24"}], "IPv6Data": [],
        "Options": {"com.docker.network.enable_ipv6": false, "com.docker.network.generic": {"network": "blue"}},
    });
    let asked = call("/NetworkDriver.CreateNetwork", &create).unwrap();
    assert_eq!(asked, Call::CreateNetwork { id: "a3b6".into(), network: "blue".into(), has_v6: false });
    for (path, body, field) in [
        ("/IpamDriver.RequestPool", json!({"Options": null}), "Options.network"),
        ("/NetworkDriver.CreateNetwork", json!({"NetworkID": "a/b"}), "Options.com.docker.network.generic.network"),
    ] {
        let refused = call(path, &body).unwrap_err();
        assert!(refused.field == field || refused.field == "NetworkID", "{refused}");
    }
}

#[test]
fn each_family_has_its_pool() {
    let body = json!({"V6": true, "Pool": "", "Options": {"network": "blue"}});
    let pool = Pool { network: "blue".into(), is_v6: true };
    assert_eq!(call("/IpamDriver.RequestPool", &body), Ok(Call::RequestPool { pool: pool.clone(), subnet: None }));
    let (subnet, gateway) = ("fd00::/64".parse().unwrap(), "fd00::1".parse().unwrap());
    let told: Value = serde_json::from_str(&Answer::Pool { pool: pool.clone(), subnet, gateway }.json()).unwrap();
    assert_eq!(Pool::of(told["PoolID"].as_str().unwrap()), pool);
    let joined = Answer::Joined { link: "shg7".into(), gateways: vec![[10, 99, 0, 1].into(), gateway] }.json();
    assert!(joined.contains(r#""Gateway":"10.99.0.1","GatewayIPv6":"fd00::1""#), "{joined}");
}

#[test]
fn an_address_is_asked_for_a_container_or_for_the_gateway() {
    let ask = |body: Value| call("/IpamDriver.RequestAddress", &body).unwrap();
    let wish = |address: Option<[u8; 4]>, is_gateway| Call::RequestAddress {
        pool: Pool::of("blue"),
        address: address.map(IpAddr::from),
        is_gateway,
    };
    assert_eq!(ask(json!({"PoolID": "blue", "Address": "", "Options": null})), wish(None, false));
    assert_eq!(ask(json!({"PoolID": "blue", "Address": "10.99.0.7"})), wish(Some([10, 99, 0, 7]), false));
    let gateway = json!({"RequestAddressType": "com.docker.network.gateway"});
    let asked = ask(json!({"PoolID": "blue", "Address": "10.99.0.1", "Options": gateway}));
    assert_eq!(asked, wish(Some([10, 99, 0, 1]), true));
    let released = call("/IpamDriver.ReleaseAddress", &json!({"PoolID": "blue", "Address": "10.99.0.7"})).unwrap();
    assert_eq!(released, Call::ReleaseAddress { network: "blue".into(), address: [10, 99, 0, 7].into() });
}

#[test]
fn an_endpoint_has_the_address_and_the_ports_that_docker_says() {
    let body = json!({
        "NetworkID": "a3b6", "EndpointID": "8d90",
        "Interface": {"Address": "10.99.0.77/24", "AddressIPv6": "fd00::4d/64", "MacAddress": "02:11:22:33:44:55"},
        "Options": {
            "com.docker.network.endpoint.exposedports": [{"Proto": 6, "Port": 80}],
            "com.docker.network.endpoint.macaddress": "AhEiM0RV",
            "com.docker.network.portmap":
                [{"Proto": 6, "IP": "", "Port": 80, "HostIP": "", "HostPort": 8082, "HostPortEnd": 8082}],
            "shoal.name": "web",
        },
    });
    let Call::CreateEndpoint(endpoint) = call("/NetworkDriver.CreateEndpoint", &body).unwrap() else { panic!() };
    let port = PortSpec {
        host_ip: None,
        host_port: Some(8082),
        container_port: 80,
        protocol: Protocol::Tcp,
        host_port_last: None,
    };
    let want = Endpoint {
        network: "a3b6".into(),
        id: "8d90".into(),
        v4: [10, 99, 0, 77].into(),
        v6: Some("fd00::4d".parse().unwrap()),
        mac: Some("02:11:22:33:44:55".parse().unwrap()),
        names: vec!["web".parse().unwrap()],
        ports: vec![port],
    };
    assert_eq!(*endpoint, want);
}

#[test]
fn an_unknown_call_is_no_error_and_a_refusal_has_both_keys() {
    assert_eq!(read("/NetworkDriver.AllocateNetwork", b"{}"), Ok(None));
    let told: Value = serde_json::from_str(&failure("no")).unwrap();
    assert_eq!(told, json!({"Err": "no", "Error": "no"}));
    let joined = Answer::Joined { link: "shg7".into(), gateways: vec![] }.json();
    assert_eq!(joined, r#"{"DisableGatewayService":true,"InterfaceName":{"DstPrefix":"eth","SrcName":"shg7"}}"#);
}
