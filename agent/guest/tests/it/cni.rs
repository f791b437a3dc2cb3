//! What runtimes send, and what they get. The inputs of containerd 1.6.20 and Podman 4.3.1 follow recordings, with other
//! values; those of Mesos and nerdctl follow their source code.

use serde_json::{Value, json};
use shoal_common::port::{PortSpec, Protocol};
use shoal_guest::{
    Address, Attached, Wish,
    cni::{Call, Code, Environment, Failure, Previous, Request, Version, conflist, success},
};

const ADD: &[(&str, &str)] = &[
    ("CNI_COMMAND", "ADD"),
    ("CNI_CONTAINERID", "5c24"),
    ("CNI_IFNAME", "eth0"),
    ("CNI_NETNS", "/var/run/netns/cni-0dec"),
    ("CNI_PATH", "/usr/lib/cni"),
];

/// Reads a call with the variables of [`ADD`]. Those in `changes` replace them; an empty value removes one.
fn call(changes: &[(&str, &str)], stdin: &Value) -> Call {
    Call::read(&Environment::of(ADD.iter().chain(changes).copied()), stdin.to_string().as_bytes())
}

fn add(changes: &[(&str, &str)], stdin: &Value) -> Result<Wish, Failure> {
    match call(changes, stdin).request? {
        Request::Add(wish) => Ok(*wish),
        other => panic!("{other:?}"),
    }
}

/// The configuration of an ADD with these keys in addition.
fn config(more: Value) -> Value {
    let mut config = json!({"cniVersion": "1.0.0", "name": "blue", "type": "shoal"});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    config
}

/// An ADD without any wish except for the network.
fn plain() -> Wish {
    Wish {
        network: "blue".to_owned(),
        container: "5c24".to_owned(),
        link: "eth0".parse().unwrap(),
        netns: "/var/run/netns/cni-0dec".to_owned(),
        names: Vec::new(),
        v4: None,
        v6: None,
        mac: None,
        ports: Vec::new(),
        only_addresses: false,
        after: None,
        is_only_try: false,
    }
}

fn port(host_ip: &str, host_port: u16, container_port: u16, protocol: Protocol) -> PortSpec {
    PortSpec {
        host_ip: host_ip.parse().ok(),
        host_port: Some(host_port),
        container_port,
        protocol,
        host_port_last: None,
    }
}

#[test]
fn containerd_capitalises_the_keys_of_port_mappings() {
    let args = "K8S_POD_NAME=p1;K8S_POD_INFRA_CONTAINER_ID=5c24;K8S_POD_UID=u-1;IgnoreUnknown=1;K8S_POD_NAMESPACE=ns1";
    let stdin = json!({
        "capabilities": {"dns": true, "portMappings": true}, "cniVersion": "1.0.0", "name": "k8s", "network": "blue",
        "runtimeConfig": {
            "bandwidth": {"IngressRate": 0, "IngressBurst": 4_294_967_295u32, "EgressRate": 0},
            "dns": {"Servers": ["10.96.0.10"], "Searches": ["ns1.svc.cluster.local"], "Options": ["ndots:5"]},
            "io.kubernetes.cri.pod-annotations": {"example.com/a": "b"},
            "portMappings": [{"HostPort": 8080, "ContainerPort": 80, "Protocol": "tcp", "HostIP": "127.0.0.1"}],
        },
        "type": "shoal",
    });
    let expected =
        Wish { names: vec!["p1".parse().unwrap()], ports: vec![port("127.0.0.1", 8080, 80, Protocol::Tcp)], ..plain() };
    assert_eq!(add(&[("CNI_ARGS", args)], &stdin), Ok(expected));
}

#[test]
fn podman_sends_a_map_of_aliases_and_the_mac_address_in_cni_args() {
    let args = "IgnoreUnknown=1;K8S_POD_NAME=web1;MAC=02:11:22:33:44:55;IP=10.0.1.7";
    let stdin = config(json!({"runtimeConfig": {
        "aliases": {"blue": ["db", "8c82e9bf18b8", "web1"], "red": ["other"]},
        "portMappings": [
            {"hostPort": 8080, "containerPort": 80, "protocol": "tcp"},
            {"hostPort": 9000, "containerPort": 90, "protocol": "udp", "hostIP": "127.0.0.1"},
            {"hostPort": 8080, "containerPort": 80, "protocol": "tcp"},
        ],
    }}));
    let expected = Wish {
        names: ["web1", "db", "8c82e9bf18b8"].map(|name| name.parse().unwrap()).into(),
        mac: Some("02:11:22:33:44:55".parse().unwrap()),
        v4: Some([10, 0, 1, 7].into()),
        ports: vec![port("", 8080, 80, Protocol::Tcp), port("127.0.0.1", 9000, 90, Protocol::Udp)],
        ..plain()
    };
    assert_eq!(add(&[("CNI_ARGS", args)], &stdin), Ok(expected));
}

#[test]
fn mesos_sends_no_version_and_reads_the_old_form() {
    let labels = json!([{"key": "tier", "value": "1"}, {"key": "shoal.name", "value": "Chronos.1"}]);
    let stdin = json!({"name": "blue", "type": "shoal",
        "args": {"org.apache.mesos": {"network_info": {"name": "blue", "labels": {"labels": labels}}}}});
    assert_eq!(call(&[], &stdin).version, Version::V0_1_0);
    assert_eq!(add(&[], &stdin), Ok(Wish { names: vec!["chronos-1".parse().unwrap()], is_only_try: true, ..plain() }));
}

#[test]
fn a_task_of_mesos_gets_its_address_and_its_ports_or_a_refusal() {
    let of = |info: Value| config(json!({"args": {"org.apache.mesos": {"network_info": info}}}));
    let info = json!({"ip_addresses": [{"protocol": "IPv4", "ip_address": "10.20.0.77"}, {"protocol": "IPv6"}],
        "port_mappings": [{"host_port": 8080, "container_port": 80, "protocol": "udp"}], "groups": []});
    let wish = add(&[("CNI_IFNAME", "eth1")], &of(info)).unwrap();
    assert_eq!((wish.v4, wish.after), ("10.20.0.77".parse().ok(), "eth0".parse().ok()));
    assert_eq!(wish.ports, [port("", 8080, 80, Protocol::Udp)]);
    for (config, field) in [
        (of(json!({"groups": ["secret"]})), "network_info.groups"),
        (of(json!({"ip_addresses": [{}, {}]})), "network_info.ip_addresses"),
        (config(json!({"runtimeConfig": {"deviceID": "0000:04:00.5"}})), "runtimeConfig.deviceID"),
        (config(json!({"args": {"cni": {"mtu": 9000}}})), "args.cni.mtu"),
    ] {
        let said = add(&[], &config).unwrap_err().json(Version::LATEST);
        assert!(said.contains(field), "{said}");
    }
}

#[test]
fn the_first_place_that_has_an_address_counts() {
    let args = ("CNI_ARGS", "IP=10.0.1.1,fd00::1;MAC=02:00:00:00:00:01");
    let from_args = json!({"cni": {"ips": ["10.0.1.2/24"], "mac": "02:00:00:00:00:02"}});
    let from_runtime = json!({"ips": ["10.0.1.3"], "mac": "02:00:00:00:00:03"});
    for (last, more) in [
        (1, json!({})),
        (2, json!({"args": from_args})),
        (3, json!({"args": from_args, "runtimeConfig": from_runtime})),
    ] {
        let wish = add(&[args], &config(more)).unwrap();
        assert_eq!(wish.v4, Some([10, 0, 1, last].into()));
        assert_eq!(wish.v6, Some("fd00::1".parse().unwrap()), "nerdctl sends each family in another place");
        assert_eq!(wish.mac.unwrap().0[5], last);
    }
}

#[test]
fn settings_that_shoal_does_not_know_are_ignored() {
    let more = json!({"ipMasq": true, "ipam": {"type": "host-local"}, "prevResult": null, "plugins": "text",
        "runtimeConfig": {"aliases": ["db"], "cgroupPath": "/a", "portMappings": null, "bandwidth": {}}});
    let wish = add(&[("CNI_ARGS", "NERDCTL_CNI_DHCP_HOSTNAME=x;odd")], &config(more));
    assert_eq!(wish, Ok(Wish { names: vec!["db".parse().unwrap()], ..plain() }));
    let others = json!({"runtimeConfig": {"aliases": {"red": ["db"]}}});
    assert_eq!(add(&[], &config(others)), Ok(plain()));
}

#[test]
fn a_refusal_has_a_code_and_names_the_field_the_value_and_what_is_accepted() {
    let runtime = |key: &str, value: Value| config(json!({"runtimeConfig": {key: value}}));
    let gc = ("CNI_COMMAND", "GC");
    let check = ("CNI_COMMAND", "CHECK");
    for (changes, stdin, code, parts) in [
        (&[("CNI_COMMAND", "FROB")][..], config(json!({})), Code::Environment, ["CNI_COMMAND", "FROB", "VERSION"]),
        (&[("CNI_CONTAINERID", "")], config(json!({})), Code::Environment, ["CNI_CONTAINERID", "\"\"", "id"]),
        (&[("CNI_IFNAME", "a/b")], config(json!({})), Code::Environment, ["CNI_IFNAME", "a/b", "15"]),
        (&[("CNI_NETNS", "")], config(json!({})), Code::Environment, ["CNI_NETNS", "\"\"", "path"]),
        (&[("CNI_ARGS", "IP=x")], config(json!({})), Code::Environment, ["IP in CNI_ARGS", "x", "10.0.1.7"]),
        (&[("CNI_ARGS", "MAC=x")], config(json!({})), Code::Environment, ["MAC in CNI_ARGS", "x", "six"]),
        (&[], json!([1]), Code::Decode, ["stdin", "[1]", "JSON"]),
        (&[], config(json!({"cniVersion": "2.0.0"})), Code::IncompatibleVersion, ["cniVersion", "2.0.0", "1.1.0"]),
        (&[], config(json!({"cniVersion": 1})), Code::IncompatibleVersion, ["cniVersion", "1", "text"]),
        (&[check], config(json!({"cniVersion": "0.3.1"})), Code::IncompatibleVersion, ["cniVersion", "0.3.1", "0.4.0"]),
        (&[gc], config(json!({})), Code::IncompatibleVersion, ["cniVersion", "1.0.0", "1.1.0 or later"]),
        (&[("CNI_COMMAND", "STATUS")], config(json!({})), Code::IncompatibleVersion, ["cniVersion", "1.0.0", "1.1.0"]),
        (&[], json!({"plugins": [{"type": "shoal"}]}), Code::Configuration, ["plugins", "shoal", ".conflist"]),
        (&[], config(json!({"name": ""})), Code::Configuration, ["name", "\"\"", "Shoal's networks"]),
        (&[], config(json!({"socket": 7})), Code::Configuration, ["socket", "7", "text"]),
        (&[], config(json!({"prevResult": {}})), Code::Unsupported, ["prevResult", "{}", "first one of its list"]),
        (&[], runtime("bandwidth", json!({"IngressRate": 1})), Code::Unsupported, ["ingressRate", "1", "limit"]),
        (&[], runtime("bandwidth", json!({"egressRate": "1M"})), Code::Unsupported, ["egressRate", "1M", "limit"]),
        (&[], runtime("mac", json!("x")), Code::Configuration, ["runtimeConfig.mac", "x", "six"]),
        (&[], runtime("ips", json!(["x"])), Code::Configuration, ["runtimeConfig.ips", "x", "10.0.1.7"]),
        (&[], runtime("aliases", json!("db")), Code::Configuration, ["runtimeConfig.aliases", "db", "list"]),
        (&[], runtime("portMappings", json!({})), Code::Configuration, ["runtimeConfig.portMappings", "{}", "list"]),
        (&[check], config(json!({})), Code::Configuration, ["prevResult", "\"\"", "answer to ADD"]),
    ] {
        let failure = call(changes, &stdin).request.unwrap_err();
        assert_eq!(failure.code, code, "{failure}");
        for part in parts {
            assert!(failure.message.contains(part), "{failure} lacks {part}");
        }
    }
}

#[test]
fn a_del_needs_no_more_than_the_id_and_the_link() {
    let del = |changes: &[(&str, &str)], stdin: &[u8]| {
        let changes = [&[("CNI_COMMAND", "DEL")], changes].concat();
        Call::read(&Environment::of(ADD.iter().chain(&changes).copied()), stdin).request
    };
    let request = |netns: Option<&str>| {
        let (container, link) = ("5c24".to_owned(), "eth0".parse().unwrap());
        Ok(Request::Del { container, link, netns: netns.map(str::to_owned) })
    };
    let netns = Some("/var/run/netns/cni-0dec");
    assert_eq!(del(&[], config(json!({"prevResult": {"ips": 7}})).to_string().as_bytes()), request(netns));
    assert_eq!(del(&[], br#"{"cniVersion": "9", "plugins": [], "socket": 7, "runtimeConfig": 7}"#), request(netns));
    assert_eq!(del(&[("CNI_NETNS", ""), ("CNI_PATH", "")], b""), request(None));
    for impossible in [("CNI_IFNAME", ""), ("CNI_IFNAME", "a/b"), ("CNI_CONTAINERID", "a/b")] {
        assert_eq!(del(&[impossible], b"{}"), Ok(Request::Nothing), "{impossible:?}");
    }
    assert_eq!(del(&[("CNI_CONTAINERID", "")], b"{}").unwrap_err().code, Code::Environment);
    assert_eq!(del(&[], b"{").unwrap_err().code, Code::Decode);
}

#[test]
fn version_is_answered_whatever_else_there_is() {
    let dummies = [("CNI_CONTAINERID", ""), ("CNI_NETNS", "dummy"), ("CNI_IFNAME", "dummy"), ("CNI_PATH", "dummy")];
    let environment = Environment::of([("CNI_COMMAND", "VERSION")].iter().chain(&dummies).copied());
    for (stdin, version) in [
        (r#"{"cniVersion":"1.0.0"}"#, Version::V1_0_0),
        (r#"{"cniVersion":"9.0.0"}"#, Version::LATEST),
        ("", Version::V0_1_0),
        ("{", Version::V0_1_0),
    ] {
        let call = Call::read(&environment, stdin.as_bytes());
        assert_eq!((call.version, call.request), (version, Ok(Request::Version)), "{stdin}");
    }
    assert_eq!(call(&[("CNI_COMMAND", "")], &json!({})).request, Ok(Request::About));
}

#[test]
fn a_collection_without_a_list_collects_nothing() {
    let gc = |more: Value| {
        let mut stdin = config(more);
        stdin["cniVersion"] = "1.1.0".into();
        call(&[("CNI_COMMAND", "GC")], &stdin).request
    };
    let collect = |valid: &[(&str, &str)]| {
        let valid = valid.iter().map(|(container, link)| ((*container).to_owned(), link.parse().unwrap())).collect();
        Ok(Request::Collect { network: "blue".to_owned(), valid })
    };
    let list = json!([{"containerID": "a", "ifname": "eth1"}, {"containerID": "b", "ifname": "a/b"}]);
    assert_eq!(gc(json!({})), Ok(Request::Nothing));
    assert_eq!(gc(json!({"cni.dev/valid-attachments": null})), collect(&[]));
    assert_eq!(gc(json!({"cni.dev/valid-attachments": list, "cni.dev/attachments": []})), collect(&[("a", "eth1")]));
    assert_eq!(gc(json!({"cni.dev/attachments": list})), collect(&[("a", "eth1")]));
    for bad in [json!({}), json!(["a"]), json!([{"containerID": "a"}]), json!([{"ifname": "eth0"}])] {
        let failure = gc(json!({"cni.dev/valid-attachments": bad})).unwrap_err();
        assert!(failure.message.starts_with("cni.dev/valid-attachments"), "{failure}");
    }
}

#[test]
fn status_is_about_one_network() {
    let stdin = config(json!({"cniVersion": "1.1.0", "socket": "/run/other.sock"}));
    let call = call(&[("CNI_COMMAND", "STATUS"), ("CNI_CONTAINERID", ""), ("CNI_NETNS", "")], &stdin);
    assert_eq!(call.request, Ok(Request::Status { network: "blue".to_owned() }));
    assert_eq!(call.socket, Some("/run/other.sock".into()));
}

fn attached() -> Attached {
    let address = |net: &str, gateway: &str| Address { net: net.parse().unwrap(), gateway: gateway.parse().ok() };
    Attached {
        host_link: "shp1-0".to_owned(),
        mac: "02:42:0a:00:01:07".parse().unwrap(),
        mtu: 1450,
        addresses: vec![address("10.0.1.7/24", "10.0.1.1"), address("fd00::7/64", "")],
        default_route: true,
        nameservers: vec![[127, 0, 0, 11].into()],
        search: Vec::new(),
    }
}

#[test]
fn the_form_of_the_answer_depends_on_the_version() {
    let dns = json!({"nameservers": ["127.0.0.11"], "search": []});
    let routes = json!([{"dst": "0.0.0.0/0", "gw": "10.0.1.1"}]);
    for version in Version::ALL {
        let link = json!({"name": "eth0", "mac": "02:42:0a:00:01:07", "sandbox": "/var/run/netns/cni-0dec"});
        let v4 = json!({"address": "10.0.1.7/24", "gateway": "10.0.1.1", "interface": 1});
        let v6 = json!({"address": "fd00::7/64", "interface": 1});
        let with = |mut value: Value, key: &str, more: Value| {
            value[key] = more;
            value
        };
        let host = json!({"name": "shp1-0"});
        let expected = match version {
            Version::V0_1_0 | Version::V0_2_0 => json!({
                "ip4": {"ip": "10.0.1.7/24", "gateway": "10.0.1.1", "routes": routes},
                "ip6": {"ip": "fd00::7/64", "routes": []},
            }),
            Version::V0_3_0 | Version::V0_3_1 | Version::V0_4_0 => {
                let ips = [with(v4, "version", "4".into()), with(v6, "version", "6".into())];
                json!({"interfaces": [host, link], "ips": ips, "routes": routes})
            }
            Version::V1_0_0 => json!({"interfaces": [host, link], "ips": [v4, v6], "routes": routes}),
            Version::V1_1_0 => {
                json!({"interfaces": [host, with(link, "mtu", 1450.into())], "ips": [v4, v6], "routes": routes})
            }
        };
        let expected = with(with(expected, "cniVersion", version.as_str().into()), "dns", dns.clone());
        let answer: Value = serde_json::from_str(&success(&plain(), &attached(), version)).unwrap();
        assert_eq!(answer, expected);
    }
}

#[test]
fn a_container_without_a_default_route_or_an_address_is_not_said_to_have_one() {
    let answer =
        |attached: &Attached, version| serde_json::from_str::<Value>(&success(&plain(), attached, version)).unwrap();
    let internal = Attached { default_route: false, ..attached() };
    assert_eq!(answer(&internal, Version::V1_0_0)["routes"], json!([]));
    assert_eq!(answer(&internal, Version::V0_2_0)["ip4"]["routes"], json!([]));
    let v6 = Attached { addresses: vec![attached().addresses[1]], ..attached() };
    assert!(answer(&v6, Version::V0_2_0).get("ip4").is_none());
}

#[test]
fn check_gets_back_what_add_has_answered() {
    for version in Version::ALL.into_iter().filter(|version| *version >= Version::V0_4_0) {
        let mut result: Value = serde_json::from_str(&success(&plain(), &attached(), version)).unwrap();
        // A plugin behind this one has added a link with its address, and an address without a link.
        result["interfaces"].as_array_mut().unwrap().push(json!({"name": "eth0"}));
        let more = [json!({"address": "10.9.9.9/24", "interface": 2}), json!({"address": "10.9.9.8/24"})];
        result["ips"].as_array_mut().unwrap().extend(more);
        let check = |result: &Value| {
            let stdin = config(json!({"cniVersion": version.as_str(), "prevResult": result}));
            call(&[("CNI_COMMAND", "CHECK")], &stdin).request
        };
        let request = |previous| {
            let Wish { container, link, netns, .. } = plain();
            Ok(Request::Check { container, link, netns, previous })
        };
        let addresses = attached().addresses.iter().map(|address| address.net).collect();
        assert_eq!(check(&result), request(Previous { mac: Some(attached().mac), addresses }));
        assert_eq!(check(&json!({"ips": [{"address": "10.9.9.9/24"}]})), request(Previous::default()));
        result["ips"][0]["address"] = "10.0.1".into();
        assert!(check(&result).unwrap_err().message.starts_with("prevResult.ips[0].address: \"10.0.1\""));
        result["interfaces"][1]["mac"] = "x".into();
        assert!(check(&result).unwrap_err().message.starts_with("prevResult.interfaces[1].mac: \"x\""));
    }
}

#[test]
fn an_exported_list_leads_to_the_network() {
    for (name, network, socket) in [("blue", "blue", None), ("k8s", "blue", Some("/run/other.sock"))] {
        let list: Value = serde_json::from_str(&conflist(name, network, socket)).unwrap();
        assert_eq!(list["cniVersion"], "1.0.0", "Podman 4 refuses 1.1.0");
        assert_eq!(list["cniVersions"], json!(["1.0.0", "1.1.0"]));
        let capabilities = json!({"aliases": true, "bandwidth": true, "ips": true, "mac": true, "portMappings": true});
        let mut plugin = list["plugins"][0].clone();
        assert_eq!((&plugin["type"], &plugin["capabilities"]), (&json!("shoal"), &capabilities));
        assert_eq!(plugin.as_object().unwrap().len(), if socket.is_some() { 4 } else { 2 }, "defaults are left out");
        // A runtime adds these two.
        plugin["name"] = list["name"].clone();
        plugin["cniVersion"] = list["cniVersion"].clone();
        assert_eq!(add(&[], &plugin), Ok(plain()));
        assert_eq!(call(&[], &plugin).socket, socket.map(Into::into));
    }
}

#[test]
fn another_plugin_gets_addresses_only() {
    let config = config(json!({
        "type": "macvlan",
        "ipam": {"type": "shoal-ipam", "network": "lan"},
        "runtimeConfig": {"portMappings": [{"hostPort": 80, "containerPort": 80}]},
    }));
    let wish = add(&[], &config).unwrap();
    assert_eq!(wish, Wish { network: "lan".to_owned(), only_addresses: true, ..plain() });
    let attached = Attached {
        host_link: "eth0".to_owned(),
        mac: "02:42:0a:00:01:07".parse().unwrap(),
        mtu: 1500,
        addresses: vec![Address { net: "10.0.1.7/24".parse().unwrap(), gateway: "10.0.1.1".parse().ok() }],
        default_route: true,
        nameservers: vec![],
        search: vec![],
    };
    let answer: Value = serde_json::from_str(&success(&wish, &attached, Version::V1_0_0)).unwrap();
    assert_eq!(answer["ips"], json!([{"address": "10.0.1.7/24", "gateway": "10.0.1.1"}]));
    assert_eq!((answer.get("interfaces"), &answer["routes"][0]["dst"]), (None, &json!("0.0.0.0/0")));
}
