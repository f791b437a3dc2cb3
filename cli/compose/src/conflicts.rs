//! Finds published ports and subnets that two parts of a stack both claim.

use shoal_common::{parse, port::PublishMode, service::HOST_NETWORK};
use std::collections::BTreeMap;

use crate::{Project, diagnostic::Report};

/// `project` must already have the names that its objects get in the cluster, and only the networks that it uses.
pub(crate) fn check(project: &Project, report: &mut Report) {
    ports(project, report);
    subnets(project, report);
}

fn ports(project: &Project, report: &mut Report) {
    let mut taken = BTreeMap::new();
    for (name, service) in project.services.iter().filter(|(_, service)| !service.networks.contains_key(HOST_NETWORK)) {
        for port in &service.ports {
            let Some(number) = port.published else { continue };
            let address = port.host_ip.as_ref().map(|ip| ip.value).filter(|ip| *ip != std::net::Ipv4Addr::UNSPECIFIED);
            let Some((holder, other)) = taken.insert((number, port.protocol, address), (name, port)) else { continue };
            // Two services may publish the same port in host mode, because their tasks can be on different hosts.
            if holder == name || [port.mode, other.mode].contains(&PublishMode::Ingress) {
                let problem = format!("port {number}/{} is published twice", port.protocol);
                report.error(&port.at, problem, format!("{} has it too; change one of them", other.at));
            }
        }
    }
}

fn subnets(project: &Project, report: &mut Report) {
    let pools = project.networks.values().filter(|network| !network.external).flat_map(|network| &network.ipam.config);
    let given = pools.filter_map(|pool| pool.subnet.as_ref());
    let mut subnets: Vec<_> = given.filter_map(|text| Some((parse::subnet(text).ok()?.trunc(), &text.at))).collect();
    // After sorting, a subnet that contains other subnets comes directly before one of them, so comparing neighbours is enough.
    subnets.sort();
    for ((outer, other), (inner, at)) in subnets.iter().zip(subnets.iter().skip(1)) {
        if outer.contains(inner) {
            report.error(
                at,
                format!("subnet {inner} overlaps {outer}"),
                format!("the other one is at {other}; change one of them"),
            );
        }
    }
}
