//! Warns of traffic that passes by a protection which a service has: the encryption of a network, or the guard of a route.

use shoal_common::{
    Name, NetworkId,
    network::Driver,
    policy::PolicyMode,
    port::{Protocol, Publish},
    route::Route,
};
use shoal_state::{Network, Rights, Service, State};
use std::collections::{BTreeMap, BTreeSet};

use crate::show::listed;

/// The warnings for the services with these names. They name only services that the caller may see.
pub fn warnings(state: &State, rights: Rights<'_>, names: &[&Name]) -> Vec<String> {
    let services = names.iter().filter_map(|name| state.find_service(name.as_str()));
    let services: Vec<&Service> = services.filter(|service| rights.sees(*service)).collect();
    let ports = services.iter().flat_map(|service| unguarded_ports(state, service));
    unencrypted(state, rights, &services).into_iter().chain(ports).collect()
}

/// The services that share an encrypted network, and find each other on an unencrypted one.
#[derive(Debug, Default)]
struct Pairs<'s> {
    clients: BTreeSet<&'s Name>,
    servers: BTreeSet<&'s Name>,
}

fn unencrypted(state: &State, rights: Rights<'_>, services: &[&Service]) -> Vec<String> {
    let mut found: BTreeMap<(&Name, &Name), Pairs<'_>> = BTreeMap::new();
    for service in services.iter().filter(|service| service.spec.networks.len() > 1) {
        let encrypted = networks(state, service).filter(|network| network.spec.is_encrypted());
        let others = encrypted.flat_map(|network| state.services_of_network(network.id));
        for other in others.filter(|other| other.id != service.id && rights.sees(*other)) {
            for (client, server) in [(*service, other), (other, *service)] {
                let Some((plain, encrypted)) = bypass(state, client, server) else { continue };
                let pairs = found.entry((plain.name(), encrypted.name())).or_default();
                pairs.clients.insert(&client.spec.name);
                pairs.servers.insert(&server.spec.name);
            }
        }
    }
    let warning = |((plain, encrypted), Pairs { clients, servers }): ((&Name, &Name), Pairs<'_>)| {
        let example = servers.first()?;
        let who = match clients == servers {
            true => format!("between {}", listed(clients.iter())?),
            false => format!("from {} to {}", listed(clients.iter())?, listed(servers.iter())?),
        };
        Some(format!(
            "connections {who} use the unencrypted network {plain}, although they share the encrypted network {encrypted}; \
             to choose that one, add it to the name that a client connects to, as in {example}.{encrypted}"
        ))
    };
    found.into_iter().filter_map(warning).collect()
}

fn networks<'s>(state: &'s State, service: &Service) -> impl Iterator<Item = &'s Network> {
    service.spec.networks.iter().filter_map(|joined| state.networks.get(&joined.network))
}

/// The unencrypted network on which the client resolves the server's name, and an encrypted one that they share too. The
/// resolver answers from the first of the client's networks that has the name (`Zone::find`).
fn bypass<'s>(state: &'s State, client: &Service, server: &Service) -> Option<(&'s Network, &'s Network)> {
    let is_shared = |id: NetworkId| server.spec.networks.iter().any(|joined| joined.network == id);
    // The traffic of a bridge does not leave its host.
    let mut shared =
        networks(state, client).filter(|it| is_shared(it.id) && !matches!(it.spec.driver, Driver::Bridge(_)));
    let is_allowed = |network: &&Network| {
        state.policy_of(network.id) != PolicyMode::Enforce
            || server.spec.allowed.from.iter().any(|rule| rule.service == client.spec.name)
    };
    let plain = shared.next().filter(|network| !network.spec.is_encrypted()).filter(is_allowed)?;
    Some((plain, shared.find(|network| network.spec.is_encrypted())?))
}

fn unguarded_ports(state: &State, service: &Service) -> Vec<String> {
    let is_public = |it: &&Publish| it.protocol == Protocol::Tcp && it.host_ip.is_none_or(|ip| !ip.is_loopback());
    let warning = |publish: &Publish| {
        // A service with a weight gets the requests that have passed the guard of another.
        let is_guarded = |route: &&Route| {
            route.port == Some(publish.target) && state.guard_at(route).is_some_and(|guard| !guard.is_open())
        };
        let routes = listed(service.spec.routes.iter().filter(is_guarded).map(Route::address))?;
        let port = publish.published.map_or_else(|| "a free port".to_owned(), |port| format!("port {port}"));
        Some(format!(
            "{} publishes its port {} at {port}, where the auth and allow of route {routes} do not apply; a route needs no \
             published port, so remove it, or publish it only at 127.0.0.1",
            service.spec.name, publish.target
        ))
    };
    let mut all: Vec<String> = service.spec.publish.iter().filter(is_public).filter_map(warning).collect();
    // A port may be published once for each address family.
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{BLUE, apply, cluster, create, spec};
    use shoal_common::{
        network::NetworkSpec,
        port::PublishMode,
        service::{Mode, NetworkAttachment, ServiceSpec},
        user::Principal,
    };
    use shoal_state::{Command, Reply};

    fn said(state: &State, name: &str) -> String {
        warnings(state, state.rights(Principal::Root), &[&name.parse().unwrap()]).join("\n")
    }

    #[test]
    fn services_that_share_an_encrypted_network_and_resolve_each_other_on_another_get_a_warning() {
        for (of_app, of_db, expected) in [
            ("blue safe", "blue safe", "connections between app, db use the unencrypted network blue"),
            ("blue safe", "safe blue", "connections from app to db use the unencrypted network blue"),
            ("safe blue", "blue safe", "connections from db to app use the unencrypted network blue"),
            ("safe blue", "safe blue", ""),
            ("blue safe", "safe", ""),
            ("blue safe", "blue", ""),
        ] {
            let mut state = cluster();
            let blue = state.networks[&BLUE].spec.clone();
            let safe = NetworkSpec { name: "safe".parse().unwrap(), encrypted: Some(true), subnets: vec![], ..blue };
            let Reply::Network(safe) = apply(&mut state, Command::CreateNetwork { spec: safe }) else { panic!() };
            for (name, networks) in [("app", of_app), ("db", of_db)] {
                let joined = |it| NetworkAttachment::to(if it == "safe" { safe } else { BLUE });
                let (name, networks) = (name.parse().unwrap(), networks.split(' ').map(joined).collect());
                create(&mut state, ServiceSpec { name, networks, ..spec(Mode::Global) });
            }
            for said in [said(&state, "app"), said(&state, "db")] {
                assert!(
                    said.starts_with(expected) && said.is_empty() == expected.is_empty(),
                    "{of_app}, {of_db}: {said}"
                );
            }
        }
    }

    #[test]
    fn a_port_that_passes_by_the_guard_of_a_route_gets_a_warning() {
        let guarded = "host=a.example,path=/admin,port=3000,allow=192.0.2.0/24";
        let public = Publish {
            published: Some(8000),
            target: 3000,
            protocol: Protocol::Tcp,
            mode: PublishMode::Ingress,
            host_ip: None,
        };
        for (route, publish, warns) in [
            (guarded, public, true),
            (guarded, Publish { mode: PublishMode::Host, ..public }, true),
            (guarded, Publish { host_ip: "127.0.0.1".parse().ok(), ..public }, false),
            (guarded, Publish { protocol: Protocol::Udp, ..public }, false),
            (guarded, Publish { target: 22, ..public }, false),
            ("host=a.example,port=3000", public, false),
        ] {
            let mut state = cluster();
            let (routes, publish) = (vec![route.parse().unwrap()], vec![publish]);
            create(&mut state, ServiceSpec { routes, publish, ..spec(Mode::Global) });
            let said = said(&state, "web");
            assert_eq!(said.contains("port 8000") && said.contains("a.example/admin"), warns, "{route}: {said}");
            assert_eq!(said.is_empty(), !warns);
        }
    }
}
