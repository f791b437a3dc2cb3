//! Turns `network create` into a spec.

use ipnet::IpNet;
use shoal_common::{Invalid, NodeId};
use shoal_docker::network::DriverOptions;
use shoal_proto::{convert::network_spec, pb};

use crate::Usage;
use crate::{args::network::Create, map, units::KeyValue};

pub fn spec(c: &Create) -> Result<pb::NetworkSpec, Usage> {
    if c.policy.is_some() && c.driver != "overlay" {
        return Err(Usage::new("policy: only an overlay network has a policy: add --driver overlay"));
    }
    let mut subnets: Vec<(IpNet, pb::SubnetSpec)> =
        c.subnet.iter().map(|net| (*net, pb::SubnetSpec { subnet: net.to_string(), ..Default::default() })).collect();
    // Assign each gateway, range and address to the subnet that contains it.
    for gateway in &c.gateway {
        let subnet = owner(&mut subnets, "gateway", gateway, |net| net.contains(gateway))?;
        if !subnet.gateway.is_empty() {
            return Err(Usage::new(format!("gateway: {gateway} is a second gateway for subnet {}", subnet.subnet)));
        }
        subnet.gateway = gateway.to_string();
    }
    for range in &c.ip_range {
        let subnet = owner(&mut subnets, "ip-range", range, |net| net.contains(range))?;
        if !subnet.ip_range.is_empty() {
            return Err(Usage::new(format!("ip-range: {range} is a second range for subnet {}", subnet.subnet)));
        }
        subnet.ip_range = range.to_string();
    }
    for KeyValue { key, value } in &c.aux_address {
        let ip: std::net::IpAddr = value.parse().map_err(|_| {
            let given = if value.is_empty() { key.clone() } else { format!("{key}={value}") };
            Usage::new(format!("aux-address: {given:?} is invalid: expected NAME=ADDRESS, such as nas=10.0.1.9"))
        })?;
        let subnet = owner(&mut subnets, "aux-address", &ip, |net| net.contains(&ip))?;
        subnet.aux_addresses.insert(key.clone(), ip.to_string());
    }
    if let Some(scope) = &c.scope {
        check_scope(&c.driver, scope)?;
    }
    let options = options(&c.driver, &c.node, &c.opt)?;
    let spec = pb::NetworkSpec {
        name: c.name.clone(),
        driver: c.driver.clone(),
        subnets: subnets.into_iter().map(|(_, s)| s).collect(),
        ipv6: c.ipv6,
        internal: c.internal,
        attachable: c.attachable,
        allow_overlap: c.allow_overlap,
        mtu: options.mtu,
        bridge: options.bridge,
        macvlan: options.macvlan,
        labels: map(&c.label),
        encrypted: options.encrypted,
        host_access: options.host_access,
        ipv6_is_outgoing: false,
        hosts: c.host_add.clone(),
        spared: Default::default(),
    };
    // Check the spec as the managers will. Node ids are not known here, so any node passes.
    network_spec(spec.clone(), |_| Ok::<_, Invalid>(NodeId(1)))?;
    Ok(spec)
}

/// Refuses a `--scope` that differs from the driver's scope, instead of ignoring it silently.
fn check_scope(driver: &str, scope: &str) -> Result<(), Usage> {
    let why = match (driver, scope) {
        ("bridge", "local") | ("overlay", "swarm" | "global" | "cluster") => return Ok(()),
        ("bridge", _) => {
            "a bridge belongs to one host (local); for a network of the whole cluster add --driver overlay"
        }
        ("overlay", _) => {
            "an overlay belongs to the whole cluster (swarm); for a network of one host add --driver bridge"
        }
        // Scripts for Docker pass `local`, because a macvlan network in Docker belongs to one host.
        _ => return Ok(()),
    };
    Err(Usage::new(format!("scope: {scope:?} is invalid for driver {driver}: {why}")))
}

fn owner<'a>(
    subnets: &'a mut [(IpNet, pb::SubnetSpec)],
    flag: &str,
    value: &impl ToString,
    contains: impl Fn(&IpNet) -> bool,
) -> Result<&'a mut pb::SubnetSpec, Usage> {
    subnets
        .iter_mut()
        .find(|(net, _)| contains(net))
        .map(|(_, s)| s)
        .ok_or_else(|| Usage::new(format!("{flag}: no --subnet contains {}", value.to_string())))
}

/// The driver's options from `--opt`.
pub fn options(driver: &str, node: &str, options: &[KeyValue]) -> Result<DriverOptions, Usage> {
    let pairs = options.iter().map(|KeyValue { key, value }| (key, value));
    DriverOptions::read(driver, node, pairs).map_err(|invalid| Usage::new(format!("opt {invalid}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<pb::NetworkSpec, Usage> {
        spec(&crate::parse(line.split(' ')).expect("parses"))
    }

    #[test]
    fn each_gateway_and_range_goes_to_the_subnet_that_contains_it() {
        let s = parse(
            "-d overlay --gateway fd00:1::9 --subnet 10.0.1.0/24 --subnet=fd00:1::/64 --ipv6 --gateway 10.0.1.254 \
             --ip-range 10.0.1.128/25 --aux-address nas=10.0.1.9 --attachable --internal --allow-overlap \
             --label a=b --opt com.docker.network.driver.mtu=1400 blue"
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
                .as_str(),
        )
        .expect("accepted");
        assert_eq!(s.subnets.len(), 2);
        assert_eq!((s.subnets[0].gateway.as_str(), s.subnets[0].ip_range.as_str()), ("10.0.1.254", "10.0.1.128/25"));
        assert_eq!(s.subnets[0].aux_addresses.get("nas").map(String::as_str), Some("10.0.1.9"));
        assert_eq!(s.subnets[1].gateway, "fd00:1::9");
        assert!(s.ipv6 && s.attachable && s.internal && s.allow_overlap);
        assert_eq!((s.mtu, s.name.as_str(), s.driver.as_str()), (1400, "blue", "overlay"));
        assert_eq!(s.labels.get("a").map(String::as_str), Some("b"));
    }

    #[test]
    fn an_overlay_is_encrypted_if_its_user_or_the_cluster_says_so() {
        for (option, encrypted) in [
            ("", None),
            ("-o encrypted ", Some(true)),
            ("-o encrypted=true ", Some(true)),
            ("-o encrypted=yes ", Some(true)),
            ("-o encrypted=false ", Some(false)),
        ] {
            assert_eq!(parse(&format!("-d overlay {option}n")).expect("accepted").encrypted, encrypted, "{option}");
        }
    }

    #[test]
    fn a_scope_that_does_not_fit_the_driver_is_refused() {
        for line in ["--scope swarm n", "--scope global -d bridge n", "--scope local -d overlay n"] {
            let f = parse(line).expect_err("another scope");
            assert!(f.message.starts_with("scope: ") && f.message.contains("--driver"), "{}", f.message);
        }
        for line in [
            "--scope local n",
            "--scope swarm -d overlay n",
            "--scope local -d macvlan -o parent=eth0 --subnet 10.9.0.0/24 n",
        ] {
            assert!(parse(line).is_ok(), "{line}");
        }
    }

    #[test]
    fn a_macvlan_network_may_exist_on_some_hosts_only() {
        let macvlan = parse("-d macvlan -o parent@w1=eth0.50 n").expect("accepted").macvlan.expect("its options");
        assert_eq!((macvlan.parent.as_str(), macvlan.parents["w1"].as_str()), ("", "eth0.50"));
    }

    #[test]
    fn a_dot_in_a_parents_name_need_not_mean_a_vlan() {
        let spec = parse("-d macvlan -o parent=eth0.foo n").expect("accepted");
        assert_eq!(spec.macvlan.expect("its options").parent, "eth0.foo");
        assert!(parse("-o com.docker.network.bridge.name=shop n").is_ok());
    }

    #[test]
    fn errors_name_the_wrong_flag_or_option() {
        for (line, part) in [
            ("--gateway 10.0.2.1 --subnet 10.0.1.0/24 n", "gateway: no --subnet contains 10.0.2.1"),
            ("--ip-range 10.0.0.0/16 --subnet 10.0.1.0/24 n", "ip-range: no --subnet contains"),
            ("--aux-address a=10.0.2.1 --subnet 10.0.1.0/24 n", "aux-address"),
            ("--aux-address a=10.0.1.1 --subnet 10.0.1.0/24 n", "aux-address: \"a=10.0.1.1\" is invalid"),
            ("--aux-address a=x --subnet 10.0.1.0/24 n", "aux-address"),
            ("-d overlay -o encrypted=no n", "opt encrypted: \"no\" is invalid: expected true or false"),
            ("-o encrypted n", "expected an option of bridge networks"),
            ("-o parent=eth0 n", "opt parent"),
            ("-d overlay -o com.docker.network.bridge.name=x n", "mtu, encrypted or host-access"),
            ("-d macvlan n", "parent@HOST"),
            ("-d macvlan -o parent@w1=a/b n", "parent@w1"),
            ("-d macvlan -o parent=eth0 -o macvlan_mode=x n", "macvlan_mode"),
            ("-o com.docker.network.bridge.enable_icc=perhaps n", "true or false"),
            ("-o com.docker.network.bridge.name=much-too-long-for-a-link n", "bridge.name"),
            ("-o com.docker.network.bridge.name=shb11 n", "opt com.docker.network.bridge.name: \"shb11\""),
            ("-o com.docker.network.bridge.name=shp9-0 n", "begin with shb, shp or shx"),
            ("-o com.docker.network.bridge.name=shx1000 n", "begin with shb, shp or shx"),
            ("-o com.docker.network.bridge.name=shx~1 n", "begin with shb, shp or shx"),
            ("-d macvlan -o parent=eth0.5000 n", "opt parent: \"eth0.5000\" is invalid: expected a VLAN id"),
            ("-d macvlan -o parent=eth0.0 n", "1 to 4094"),
            ("-d macvlan -o parent@w1=eth0.4095 n", "opt parent@w1"),
            ("-o mtu=big n", "opt mtu"),
            ("-o mtu=100 n", "mtu"),
            ("-d token-ring n", "driver"),
            ("--subnet 10.0.1.7/24 n", "subnet: \"10.0.1.7/24\""),
            ("--subnet 10.0.1.0/24 --subnet 10.0.2.0/24 n", "subnet: \"10.0.2.0/24\""),
            ("Blue", "name"),
        ] {
            let f = parse(line).expect_err(line);
            assert!(f.message.contains(part), "{line}: {f}");
        }
    }
}
