//! Finds what a change would leave public by omission: a port without an address beside a route, and a route without a guard
//! below a guarded one.

use shoal_common::{
    Name, label,
    port::{Protocol, Publish, PublishMode},
    route::{Guard, Route, is_below, nearest},
    service::ServiceSpec,
};
use shoal_state::{Command, Service, Sites, State, table::sides};
use std::collections::BTreeSet;

/// How many ports the command in a refusal names. A range may have thousands.
const PORTS_NAMED: usize = 8;

/// Why a command is refused, with the lines to write. `after` is the state that it would lead to. What runs is held against a
/// command only if that deploys it, or adds a route or a guard to its stack.
pub fn refusal(before: &State, after: &State, command: &Command) -> Option<String> {
    let (named, is_deploy): (Vec<&Name>, _) = match command {
        Command::CreateService { spec } | Command::UpdateService { spec, rollback: false, .. } => {
            (vec![&spec.name], false)
        }
        Command::DeployStack { spec, .. } => {
            (spec.services.iter().map(|it| &it.spec.name).collect(), !spec.is_for_one_off)
        }
        _ => return None,
    };
    if !after.has_routes() {
        return None;
    }
    let after = after.once_pruned();
    let first = &after.services.named(named.first()?.as_str())?.spec;
    let [old, new] = [before, &after].map(|state| {
        let all = state.services.values().map(|service| &service.spec);
        Vec::from_iter(all.filter(|spec| are_together(spec, first)))
    });
    let (sites_before, sites) = (before.sites(), after.sites());
    let old_routes = BTreeSet::from_iter(old.iter().flat_map(|spec| &spec.routes).map(|it| (&it.host, &it.path)));
    let new_routes = Vec::from_iter(new.iter().flat_map(|spec| &spec.routes));
    let is_public =
        |sites: &Sites<'_>, route: &Route| sites.guard_at(route).is_none_or(|guard| admits_everybody(&guard));
    let is_new = |route: &Route| !old_routes.contains(&(&route.host, &route.path));
    let is_added = |route: &Route| is_new(route) || (is_public(&sites_before, route) && !is_public(&sites, route));
    let adds_route = new_routes.iter().any(|route| is_added(route));

    let mut lines = Vec::new();
    for spec in new.iter().filter(|_| !new_routes.is_empty()) {
        let is_deployed = is_deploy && named.contains(&&spec.name);
        let had = |port: &Publish| old.iter().any(|old| old.name == spec.name && old.publish.contains(port));
        let unbound = spec.publish.iter().filter(|port| port.host_ip.is_none());
        let unbound = Vec::from_iter(unbound.filter(|port| is_deployed || adds_route || !had(port)));
        lines.extend(of_ports(spec, &unbound, old.iter().any(|old| old.name == spec.name)));
        for route in &spec.routes {
            let Some(above) = guarded_above(&sites, route) else { continue };
            let was_open = !is_new(route) && sites_before.guard_at(route).is_some_and(|guard| guard.is_open());
            if !was_open || (new_routes.contains(&above) && (is_deployed || is_added(above))) {
                lines.push(of_route(route, above));
            }
        }
    }
    // Services without a stack answer for each other's routes, but not for each other's ports.
    let is_loose = |spec: &ServiceSpec| !spec.labels.contains_key(label::STACK);
    if adds_route && is_loose(first) {
        let others = after.services.values().map(|it| &it.spec).filter(|it| is_loose(it) && it.name != first.name);
        let is_near = |route: &&Route| first.routes.iter().any(|own| own.host == route.host || own.host.is_wildcard());
        for route in others.flat_map(|spec| &spec.routes).filter(is_near) {
            let above = guarded_above(&sites, route);
            let is_own = |above: &&Route| first.routes.iter().any(|own| own.has_address_of(above)) && is_added(above);
            lines.extend(above.filter(is_own).map(|above| of_route(route, above)));
        }
    }
    lines.dedup();
    (!lines.is_empty()).then(|| lines.join("; "))
}

/// Why a user's rollback is refused: it would open a port again that is closed now, beside a route. The way back from a failed
/// version is always open.
pub fn of_rollback(before: &State, after: &State) -> Option<String> {
    let after = after.once_pruned();
    let specs = || after.services.values().map(|service| &service.spec);
    let is_routed = |spec: &ServiceSpec| specs().any(|other| !other.routes.is_empty() && are_together(spec, other));
    let has_failed = |service: &Service| {
        let stack = service.spec.labels.get(label::STACK).and_then(|it| it.parse().ok());
        before.has_failed(service) || stack.is_some_and(|stack| before.deploy_has_failed(&stack))
    };
    let reopened = |spec: &ServiceSpec| {
        let now = before.services.named(spec.name.as_str());
        let open =
            now.iter().flat_map(|it| &it.spec.publish).filter(|it| it.host_ip.is_none_or(|ip| ip.is_unspecified()));
        let key = |it: &Publish| (it.protocol, it.published.ok_or(it.target));
        let open = BTreeSet::from_iter(open.map(key));
        let port = spec.publish.iter().find(|it| it.host_ip.is_none() && !open.contains(&key(it)))?;
        (is_routed(spec) && !now.is_some_and(has_failed)).then(|| {
            format!(
                "the rollback would open port {} of service {} to everybody, beside a route: if you want that, first run \
                 'shoal service update {} {} {}', and name the version with --to; otherwise deploy that version with an \
                 address for the port",
                port.published.unwrap_or(port.target),
                spec.name,
                publish_add(port, "0.0.0.0"),
                publish_add(port, "[::]"),
                spec.name
            )
        })
    };
    let mut changed = before.services.diff(&after.services).filter_map(|row| sides(&row)[1]);
    changed.find_map(|service| reopened(&service.spec))
}

/// Whether these are one service, or of one stack.
fn are_together(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    one.name == other.name
        || one.labels.get(label::STACK).is_some_and(|stack| other.labels.get(label::STACK) == Some(stack))
}

/// The guarded route that would get the requests for this one, if this one has no guard and leads to tasks.
fn guarded_above<'r>(sites: &Sites<'r>, route: &Route) -> Option<&'r Route> {
    let all = sites.around(&route.host);
    let is_open_redirect = |it: &Route| it.options.redirect.is_some() && it.options.guard.is_open();
    let covers =
        |it: &&Route| it.host == route.host && it.path != route.path && is_below(route.path.as_bytes(), &it.path);
    // A path that no route of its name covers lies below those of the wildcard. A whole name does not.
    let is_covered = route.path.is_empty() || all.iter().any(covers);
    let is_other = |it: &&Route| if is_covered { covers(it) } else { it.host != route.host };
    let others = Vec::from_iter(all.iter().copied().filter(is_other).filter(|it| !is_open_redirect(it)));
    let above = nearest(&others, route).filter(|_| route.options.redirect.is_none())?;
    (sites.guard_at(route)?.is_open() && !admits_everybody(&sites.guard_at(above)?)).then_some(above)
}

fn admits_everybody(guard: &Guard) -> bool {
    guard.auth.is_none()
        && (guard.allowed.is_empty() || guard.allowed.iter().filter(|net| net.prefix_len() == 0).count() == 2)
}

fn of_ports(spec: &ServiceSpec, ports: &[&Publish], exists: bool) -> Option<String> {
    let Publish { published, target, protocol, mode, host_ip: _ } = **ports.first()?;
    let published = published.map(|port| port.to_string()).unwrap_or_default();
    let protocol = if protocol == Protocol::Tcp { String::new() } else { format!("/{protocol}") };
    let [own, v4, v6] = ["127.0.0.1", "0.0.0.0", "[::]"].map(|ip| match mode {
        PublishMode::Ingress => format!("\"{ip}:{published}:{target}{protocol}\""),
        // The short form has no mode.
        PublishMode::Host => format!("an entry with host_ip: \"{}\"", ip.trim_matches(['[', ']'])),
    });
    let which = match ports.len() {
        1 => format!("its port {target}"),
        count => format!("{count} ports"),
    };
    let first = if exists { "" } else { "create the service without ports, then " };
    let rest = if ports.len() > PORTS_NAMED { ", and likewise for its other ports" } else { "" };
    let [for_hosts, for_all] = [&["127.0.0.1"][..], &["0.0.0.0", "[::]"]].map(|ips| {
        let flags = ports.iter().take(PORTS_NAMED).flat_map(|port| ips.iter().map(|ip| publish_add(port, ip)));
        format!("shoal service update {} {}", Vec::from_iter(flags).join(" "), spec.name)
    });
    Some(format!(
        "service {} publishes {which} without an address, beside a route: remove what is not needed, and give each other port an \
         address, as in {own} for the hosts alone, or {v4} and {v6} for everybody. Docker's client sends no address, but keeps \
         one that is set: {first}run '{for_hosts}' or '{for_all}'{rest}",
        spec.name
    ))
}

/// The flag that adds this port at an address, or gives it that address. It is quoted for a shell.
fn publish_add(port: &Publish, ip: &str) -> String {
    let Publish { published, target, protocol, mode, host_ip: _ } = *port;
    let value = match mode {
        PublishMode::Ingress => {
            let protocol = if protocol == Protocol::Tcp { String::new() } else { format!("/{protocol}") };
            format!("{ip}:{}:{target}{protocol}", published.map(|port| port.to_string()).unwrap_or_default())
        }
        PublishMode::Host => {
            let (published, ip) = (published.unwrap_or(0), ip.trim_matches(['[', ']']));
            format!("published={published},target={target},protocol={protocol},mode=host,host_ip={ip}")
        }
    };
    if value.contains('[') { format!("--publish-add \"{value}\"") } else { format!("--publish-add {value}") }
}

fn of_route(route: &Route, above: &Route) -> String {
    format!(
        "route {} has no guard, and lies below the guarded route {}: repeat that one's auth and allow, or write \
         allow=0.0.0.0/0,allow=::/0 for everybody",
        route.address(),
        above.address()
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{apply, cluster, create, spec};
    use shoal_common::{
        file::{Content, FileKind},
        service::Mode,
    };

    /// `what` is a route, or the address of a port. The part of the name before `_` is its stack.
    fn service(name: &str, what: &str) -> ServiceSpec {
        let mut spec = ServiceSpec { name: name.parse().unwrap(), ..spec(Mode::Global) };
        spec.labels.extend(name.split_once('_').map(|(stack, _)| (label::STACK.to_owned(), stack.to_owned())));
        for word in what.split_whitespace() {
            let (protocol, mode, host_ip) = (Protocol::Tcp, PublishMode::Ingress, word.parse().ok());
            match word.parse() {
                Ok(route) if word.contains("a.example") => spec.routes.push(route),
                _ => spec.publish.push(Publish { published: Some(6379), target: 6379, protocol, mode, host_ip }),
            }
        }
        spec
    }

    fn said(present: &[(&str, &str)], (name, what): (&str, &str)) -> String {
        let mut before = cluster();
        let (kind, tls, content) = (FileKind::Secret, "tls".parse().unwrap(), Content(vec![0]));
        apply(
            &mut before,
            Command::CreateFile { kind, name: tls, labels: Default::default(), content, template: false },
        );
        for (name, what) in present {
            create(&mut before, service(name, what));
        }
        let (mut after, spec) = (before.clone(), service(name, what));
        let spec = Box::new(spec);
        let command = match before.services.named(name) {
            Some(old) => Command::UpdateService { service: old.id, version: old.version, spec, rollback: false },
            None => Command::CreateService { spec },
        };
        apply(&mut after, command.clone());
        refusal(&before, &after, &command).unwrap_or_default()
    }

    #[test]
    fn a_change_leaves_nothing_public_by_omission_and_answers_for_nothing_else() {
        let (open, api) = ("a.example:80", "a.example/api:80");
        let guarded = "host=a.example,port=80,allow=192.0.2.0/24";
        let wildcard = "host=*.a.example,port=80,cert=tls,allow=192.0.2.0/24";
        let everybody = "host=a.example,path=/api,port=80,allow=0.0.0.0/0,allow=::/0";
        let public = "host=a.example,port=80,allow=0.0.0.0/0,allow=::/0";
        let (port, route) = ("127.0.0.1:6379:6379", "allow=0.0.0.0/0,allow=::/0");
        for (present, change, expected) in [
            (&[][..], ("web", "a.example:80 any"), port),
            (&[], ("web", "a.example:80 127.0.0.1"), ""),
            (&[], ("web", "a.example:80 0.0.0.0 ::"), ""),
            (&[], ("db", "any"), ""),
            (&[("shop_web", open)], ("shop_db", "any"), port),
            (&[("shop_db", "any")], ("shop_web", open), port),
            (&[("shop_web", open)], ("bank_db", "any"), ""),
            (&[("shop_web", open), ("shop_db", "any")], ("shop_mail", ""), ""),
            (&[("shop_web", guarded)], ("shop_api", api), route),
            (&[("shop_web", guarded)], ("bank_api", api), route),
            (&[("shop_api", api)], ("shop_web", guarded), route),
            (&[("bank_api", api)], ("shop_web", guarded), ""),
            (&[("shop_web", open), ("shop_api", api)], ("shop_web", guarded), route),
            (&[("shop_web", public), ("shop_api", api)], ("shop_web", guarded), route),
            (&[("shop_web", open), ("shop_db", "any")], ("shop_web", guarded), port),
            (&[("shop_web", open), ("bank_api", api)], ("shop_web", guarded), ""),
            (&[("shop_web", guarded), ("shop_api", api)], ("shop_web", guarded), ""),
            (&[("web", "a.example:80 a.example/api:80")], ("web", &format!("{guarded} {api}")), route),
            (&[("api", api)], ("web", guarded), route),
            (&[("web", open), ("api", api)], ("web", guarded), route),
            (&[("api", "x.a.example/api:80")], ("web", wildcard), route),
            (&[("web", guarded), ("api", api)], ("web", guarded), ""),
            (&[("api", everybody)], ("web", guarded), ""),
            (&[("db", "any")], ("web", guarded), ""),
            (&[("shop_web", guarded)], ("shop_api", everybody), ""),
            (&[("shop_web", wildcard)], ("shop_api", "x.a.example/api:80 x.a.example/v2:80"), route),
            (&[("shop_web", wildcard)], ("shop_api", "x.a.example:80"), ""),
            (&[("shop_web", wildcard)], ("shop_api", "host=x.a.example,redirect=b.example x.a.example/api:80"), ""),
            (&[("shop_web", guarded), ("shop_api", everybody)], ("shop_v2", "a.example/api/v2:80"), ""),
            (&[("shop_web", guarded)], ("shop_old", "host=a.example,path=/old,redirect=b.example"), ""),
        ] {
            let said = said(present, change);
            assert!(
                said.contains(expected) && said.is_empty() == expected.is_empty(),
                "{present:?} {change:?}: {said}"
            );
        }
    }

    #[test]
    fn a_rollback_opens_no_port_beside_a_route() {
        for (web, db, is_refused) in [
            ("a.example:80", "", true),
            ("a.example:80", "127.0.0.1", true),
            ("a.example:80", "0.0.0.0 ::", false),
            ("", "", false),
        ] {
            let mut before = cluster();
            create(&mut before, service("shop_web", web));
            create(&mut before, service("shop_db", db));
            let (mut after, old) = (before.clone(), before.services.named("shop_db").unwrap());
            let spec = Box::new(service("shop_db", "any"));
            apply(&mut after, Command::UpdateService { service: old.id, version: old.version, spec, rollback: true });
            assert_eq!(of_rollback(&before, &after).is_some(), is_refused, "{web}, {db}");
        }
    }

    #[test]
    fn the_refusal_of_a_port_names_a_command_for_clients_that_send_no_address() {
        let own = "run 'shoal service update --publish-add 127.0.0.1:6379:6379 web'";
        let all = r#"'shoal service update --publish-add 0.0.0.0:6379:6379 --publish-add "[::]:6379:6379" web'"#;
        let updated = said(&[("web", "a.example:80")], ("web", "a.example:80 any"));
        assert!(updated.ends_with(&format!("is set: {own} or {all}")), "{updated}");
        let created = said(&[], ("web", "a.example:80 any"));
        assert!(created.contains(&format!("create the service without ports, then {own}")), "{created}");
        let (protocol, mode) = (Protocol::Udp, PublishMode::Host);
        assert_eq!(
            publish_add(&Publish { published: Some(53), target: 5353, protocol, mode, host_ip: None }, "[::]"),
            "--publish-add published=53,target=5353,protocol=udp,mode=host,host_ip=::"
        );
    }
}
