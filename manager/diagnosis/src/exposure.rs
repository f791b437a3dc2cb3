//! Warns of traffic that passes by the guard of a route.

use shoal_common::{
    Name,
    port::{Protocol, Publish},
    route::Route,
};
use shoal_state::{Rights, Service, State};

use crate::show::listed;

/// The warnings for the services with these names. They name only services that the caller may see.
pub fn warnings(state: &State, rights: Rights<'_>, names: &[&Name]) -> Vec<String> {
    let services = names.iter().filter_map(|name| state.find_service(name.as_str()));
    services.filter(|service| rights.sees(*service)).flat_map(|service| unguarded_ports(state, service)).collect()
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
    use crate::fixture::{cluster, create, spec};
    use shoal_common::{
        port::PublishMode,
        service::{Mode, ServiceSpec},
        user::Principal,
    };

    fn said(state: &State, name: &str) -> String {
        warnings(state, state.rights(Principal::Root), &[&name.parse().unwrap()]).join("\n")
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
