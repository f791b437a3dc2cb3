//! Two properties hold for any input: nothing panics, and a container can always be disconnected.

use proptest::{collection, option, prelude::*, sample};
use serde_json::{Value, json};
use shoal_guest::{
    cni::{self, Environment},
    netavark,
};

/// The keys that Shoal reads, in the spelling of one runtime or another.
const KEYS: &[&str] = &[
    "cniVersion",
    "name",
    "network",
    "socket",
    "plugins",
    "args",
    "cni",
    "ips",
    "mac",
    "aliases",
    "blue",
    "prevResult",
    "runtimeConfig",
    "bandwidth",
    "IngressRate",
    "portMappings",
    "HostPort",
    "containerPort",
    "hostIP",
    "protocol",
    "range",
    "interfaces",
    "sandbox",
    "interface",
    "address",
    "cni.dev/valid-attachments",
    "containerID",
    "ifname",
    "org.apache.mesos",
    "network_info",
    "labels",
    "key",
    "value",
    "container_id",
    "container_name",
    "port_mappings",
    "network_options",
    "interface_name",
    "static_ips",
    "static_mac",
    "options",
    "subnets",
    "ipam_options",
    "driver",
];

const TEXTS: &[&str] = &[
    "",
    "blue",
    "eth0",
    "1.1.0",
    "0.4.0",
    "0.3.1",
    "9",
    "10.0.1.7/24",
    "fd00::7",
    "02:42:0a:00:01:07",
    "tcp,udp",
    "/a",
    "shoal.name",
    "dummy",
    "IP=10.0.1.7;MAC=x",
    "é.",
    "K8S_POD_NAME=web",
    "a/b",
];

fn text() -> impl Strategy<Value = String> {
    prop_oneof![4 => sample::select(TEXTS).prop_map(str::to_owned), 1 => any::<String>()]
}

fn json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        1 => Just(Value::Null),
        1 => any::<bool>().prop_map(Value::from),
        2 => (-1i64..70_000).prop_map(Value::from),
        1 => any::<f64>().prop_map(Value::from),
        4 => text().prop_map(Value::from),
    ];
    leaf.prop_recursive(6, 60, 10, |inner| {
        let key = sample::select(KEYS).prop_map(str::to_owned);
        prop_oneof![
            1 => collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            3 => collection::btree_map(key, inner, 0..10).prop_map(|map| Value::Object(map.into_iter().collect())),
        ]
    })
}

/// A configuration that is right, except perhaps for one of its parts.
fn config() -> impl Strategy<Value = Value> {
    let part = sample::select(vec!["runtimeConfig", "args", "prevResult", "cni.dev/valid-attachments", "name"]);
    (part, json(), sample::select(vec!["0.2.0", "1.0.0", "1.1.0"])).prop_map(|(part, value, version)| {
        let mut config = json!({"cniVersion": version, "name": "blue"});
        config[part] = value;
        config
    })
}

fn stdin() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => json().prop_map(|json| json.to_string().into_bytes()),
        4 => config().prop_map(|json| json.to_string().into_bytes()),
        1 => any::<Vec<u8>>(),
        1 => Just(Vec::new()),
    ]
}

/// The variables besides the command. Each one is right most of the time.
fn variables() -> impl Strategy<Value = Vec<(&'static str, String)>> {
    let right = [("CNI_CONTAINERID", "5c24"), ("CNI_NETNS", "/a"), ("CNI_IFNAME", "eth0"), ("CNI_ARGS", "IP=10.0.1.7")];
    let variable = |(name, value): (&'static str, &'static str)| {
        let value = prop_oneof![6 => Just(Some(value.to_owned())), 1 => text().prop_map(Some), 1 => Just(None)];
        value.prop_map(move |value| value.map(|value| (name, value)))
    };
    right.map(variable).prop_map(|variables| variables.into_iter().flatten().collect())
}

/// Whether this is an object, or nothing at all.
fn is_readable(stdin: &[u8]) -> bool {
    stdin.trim_ascii().is_empty() || serde_json::from_slice::<Value>(stdin).is_ok_and(|json| json.is_object())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn no_cni_call_panics_and_del_fails_only_without_an_id_or_readable_input(
        command in sample::select(vec!["ADD", "DEL", "CHECK", "GC", "STATUS", "VERSION", "", "add"]),
        variables in variables(),
        stdin in stdin(),
    ) {
        let environment = Environment::of(variables.into_iter().chain([("CNI_COMMAND", command.to_owned())]));
        let call = cni::Call::read(&environment, &stdin);
        match &call.request {
            Err(failure) => prop_assert!(failure.json(call.version).len() < 2000, "{failure}"),
            Ok(_) => prop_assert!(is_readable(&stdin) || ["VERSION", ""].contains(&command)),
        }
        if command == "DEL" {
            prop_assert_eq!(call.request.is_ok(), environment.container.is_some() && is_readable(&stdin));
        }
    }

    #[test]
    fn no_netavark_call_panics_and_teardown_fails_only_without_an_id_or_readable_input(
        verb in sample::select(vec!["create", "setup", "teardown", "info", ""]),
        netns in option::of(text()),
        stdin in stdin(),
    ) {
        let arguments: Vec<String> = [verb.to_owned()].into_iter().chain(netns).collect();
        let call = netavark::Call::read(&arguments, &stdin);
        if verb == "teardown" {
            let json: Value = serde_json::from_slice(&stdin).unwrap_or_default();
            let has_id = json.get("container_id").or(json.get("containerID")).and_then(Value::as_str).is_some_and(|id| !id.is_empty());
            prop_assert_eq!(call.is_ok(), has_id && is_readable(&stdin));
        }
    }
}
