//! Any bytes as the request of another runtime.

use serde_json::Value;

use crate::{
    Address, Attached,
    cni::{self, Code, Environment, Request},
    docker, netavark,
};

const CONFIG: &str = r#"{"cniVersion":"1.1.0","name":"blue","type":"shoal","socket":"/run/s","#;

/// The first line of an input has the variables, or the arguments, or the path. The rest is the body.
fn seeds() -> Vec<String> {
    let variables = "CNI_CONTAINERID=c1 CNI_NETNS=/run/netns/a CNI_IFNAME=eth0 CNI_ARGS=IP=10.0.1.7;MAC=02:00:00:00:00:07;K8S_POD_NAME=web";
    let cni = [
        (
            "ADD",
            r#""runtimeConfig":{"ips":["10.0.1.7/24","fd00::7"],"mac":"02:00:00:00:00:07","aliases":{"blue":["www"]},
            "bandwidth":{"ingressRate":0},"portMappings":[{"hostPort":8080,"containerPort":80,"protocol":"tcp","hostIP":"::"}]}}"#,
        ),
        (
            "ADD",
            r#""ipam":{"type":"shoal-ipam","network":"red"},"args":{"cni":{"ips":["10.0.1.8"]},
            "org.apache.mesos":{"network_info":{"labels":{"labels":[{"key":"shoal.name","value":"db"}]}}}}}"#,
        ),
        (
            "CHECK",
            r#""prevResult":{"interfaces":[{"name":"eth0","sandbox":"/a","mac":"02:00:00:00:00:07"}],
            "ips":[{"interface":0,"address":"10.0.1.7/24"}]}}"#,
        ),
        ("GC", r#""cni.dev/valid-attachments":[{"containerID":"c1","ifname":"eth0"}]}"#),
        ("DEL", r#""plugins":[]}"#),
        ("STATUS", r#""network":"red"}"#),
    ];
    let setup = r#"{"container_id":"c1","container_name":"web","network":{"name":"blue","options":{"network":"red"}},
        "port_mappings":[{"host_port":8080,"container_port":80,"range":2,"protocol":"tcp,udp","host_ip":""}],
        "network_options":{"interface_name":"eth0","static_ips":["10.0.1.7"],"aliases":["www"]}}"#;
    let others = [
        ("setup /run/netns/a", setup),
        ("teardown /run/netns/a", setup),
        ("create", r#"{"name":"blue","id":"1","driver":"shoal","subnets":[{"subnet":"10.0.1.0/24"}],"options":{}}"#),
        ("/IpamDriver.RequestPool", r#"{"Pool":"10.0.1.0/24","V6":false,"Options":{"network":"blue"}}"#),
        ("/IpamDriver.RequestAddress", r#"{"PoolID":"blue/4","Address":"10.0.1.7","Options":{}}"#),
        (
            "/NetworkDriver.CreateEndpoint",
            r#"{"NetworkID":"ab","EndpointID":"cd","Interface":{"Address":"10.0.1.7/24"},"Options":{}}"#,
        ),
    ];
    let cni = cni.map(|(command, rest)| format!("CNI_COMMAND={command} {variables}\n{CONFIG}{rest}"));
    cni.into_iter().chain(others.map(|(first, body)| format!("{first}\n{body}"))).collect()
}

#[test]
fn cni() {
    let attached = Attached {
        host_link: "veth0".to_owned(),
        mac: "02:00:00:00:00:07".parse().unwrap(),
        mtu: 1450,
        addresses: vec![Address { net: "10.0.1.7/24".parse().unwrap(), gateway: "10.0.1.1".parse().ok() }],
        default_route: true,
        nameservers: Vec::new(),
        search: Vec::new(),
    };
    shoal_fuzz::run(&seeds(), 5_000, |input| {
        let (first, body) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
        let first = String::from_utf8_lossy(first);
        if first.starts_with('/') {
            return drop(docker::read(&first, body));
        }
        if !first.contains('=') {
            return drop(netavark::Call::read(&first.split(' ').map(str::to_owned).collect::<Vec<_>>(), body));
        }
        let environment = Environment::of(first.split(' ').filter_map(|pair| pair.split_once('=')));
        let call = cni::Call::read(&environment, body);
        let answer = match &call.request {
            Ok(Request::Add(wish)) => cni::success(wish, &attached, call.version),
            Ok(_) => return,
            Err(failure) => {
                let disconnects = environment.command.as_deref() == Some("DEL") && environment.container.is_some();
                assert!(!disconnects || failure.code == Code::Decode, "a container cannot be disconnected: {failure}");
                failure.json(call.version)
            }
        };
        assert_eq!(serde_json::from_str::<Value>(&answer).unwrap()["cniVersion"], call.version.as_str());
    });
}
