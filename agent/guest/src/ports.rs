//! Published ports. CNI's `portMappings` and Podman's `port_mappings` have the same keys, spelled differently.

use std::{collections::BTreeSet, net::IpAddr};

use shoal_common::{
    Invalid,
    port::{PortSpec, Protocol},
};

use crate::fields::Fields;

/// Reads a list of mappings. Those without a host port only name a port of the container, and are left out.
pub(crate) fn ports(fields: &Fields<'_>, key: &str) -> Result<Vec<PortSpec>, Invalid> {
    let mut ports = BTreeSet::new();
    for mapping in fields.objects(key)? {
        let Some(host_port) = mapping.port("hostPort")?.filter(|port| *port > 0) else { continue };
        let container_port = mapping.port("containerPort")?.filter(|port| *port > 0);
        let container_port =
            container_port.ok_or_else(|| mapping.invalid("containerPort", "a port from 1 to 65535"))?;
        let host_ip = mapping.text("hostIP")?.map(str::parse::<IpAddr>).transpose();
        let host_ip = host_ip.map_err(|_| mapping.invalid("hostIP", "an IP address of the host"))?;
        let more = mapping.port("range")?.unwrap_or(1).max(1) - 1;
        if host_port.max(container_port).checked_add(more).is_none() {
            return Err(mapping.invalid("range", "a number of ports that ends at or below port 65535"));
        }
        for protocol in mapping.text("protocol")?.unwrap_or("tcp").split(',') {
            let protocol: Protocol = protocol.trim().parse().map_err(|e: Invalid| e.at(mapping.path("protocol")))?;
            ports.extend((0..=more).map(|nth| PortSpec {
                host_ip,
                host_port: Some(host_port + nth),
                container_port: container_port + nth,
                protocol,
                host_port_last: None,
            }));
        }
        mapping.refuse_unread(&[])?;
    }
    Ok(ports.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fields::parse;

    fn read(list: &str) -> Result<Vec<String>, Invalid> {
        let map = parse(format!(r#"{{"ports": [{list}]}}"#).as_bytes()).unwrap();
        let text = |port: PortSpec| {
            let ip = port.host_ip.map_or("*".to_owned(), |ip| ip.to_string());
            format!("{ip}:{}:{}/{}", port.host_port.unwrap(), port.container_port, port.protocol)
        };
        Ok(ports(&Fields::root(&map), "ports")?.into_iter().map(text).collect())
    }

    #[test]
    fn a_mapping_becomes_ports() {
        for (list, expected) in [
            (r#"{"hostPort":8080,"containerPort":80}"#, &["*:8080:80/tcp"][..]),
            (r#"{"HostPort":53,"ContainerPort":53,"Protocol":"UDP","HostIP":"::1"}"#, &["::1:53:53/udp"]),
            (r#"{"host_port":1,"container_port":5,"protocol":"tcp, sctp","host_ip":""}"#, &["*:1:5/tcp", "*:1:5/sctp"]),
            (r#"{"host_port":65534,"container_port":5,"range":2}"#, &["*:65534:5/tcp", "*:65535:6/tcp"]),
            (r#"{"hostPort":1,"containerPort":2,"range":0}, {"hostPort":1,"containerPort":2}"#, &["*:1:2/tcp"]),
            (r#"{"hostPort":0,"containerPort":80}, {"containerPort":80}, {"hostPort":null}"#, &[]),
        ] {
            assert_eq!(read(list).unwrap(), expected, "{list}");
        }
    }

    #[test]
    fn an_error_names_the_field_of_the_mapping() {
        for (mapping, field) in [
            (r#"{"hostPort":"80","containerPort":80}"#, "hostPort"),
            (r#"{"hostPort":70000,"containerPort":80}"#, "hostPort"),
            (r#"{"hostPort":80}"#, "containerPort"),
            (r#"{"hostPort":80,"containerPort":0}"#, "containerPort"),
            (r#"{"hostPort":80,"containerPort":80,"hostIP":"eth0"}"#, "hostIP"),
            (r#"{"hostPort":80,"containerPort":80,"protocol":"icmp"}"#, "protocol"),
            (r#"{"hostPort":80,"containerPort":65535,"range":2}"#, "range"),
        ] {
            assert_eq!(read(mapping).unwrap_err().field, format!("ports[0].{field}"), "{mapping}");
        }
    }
}
