//! The services whose ports will obey firewalls or are public by omission, and the routes that ask for a password.

use shoal_common::{label, route::is_below};
use shoal_flags::service::Spec;
use shoal_proto::pb;

use super::Notice;

/// Only a host knows its firewall, so this names all services that other machines may reach.
pub(super) fn of_firewalls(services: &[pb::Service]) -> Option<Notice> {
    let specs = services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok());
    let public = specs.filter(|it| it.publish.iter().any(|port| port.host_ip.is_none_or(|ip| !ip.is_loopback())));
    Notice::new(
        public.map(|it| it.name.to_string()).collect(),
        "on each upgraded host, its ports and those of containers admit only the clients that the host's firewall admits",
        "open them there, as with 'ufw allow PORT'; before they change a host, 'cluster upgrade --package' and 'install.sh --check \
         FILE.deb' list each port that will close",
    )
}

pub(super) fn notices(services: &[pb::Service]) -> impl Iterator<Item = Notice> {
    let specs = Vec::from_iter(services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok()));
    let routed = Vec::from_iter(specs.iter().filter(|it| !it.routes.is_empty()));
    let routes_beside = |spec: &Spec| {
        let stack = spec.labels.get(label::STACK);
        let beside = routed
            .iter()
            .filter(|it| it.name == spec.name || (stack.is_some() && it.labels.get(label::STACK) == stack));
        Vec::from_iter(beside.flat_map(|it| &it.routes))
    };
    let with = |has: &dyn Fn(&Spec) -> bool| specs.iter().filter(|it| has(it)).map(|it| it.name.to_string()).collect();
    let ports = Notice::new(
        with(&|spec| spec.publish.iter().any(|port| port.host_ip.is_none()) && !routes_beside(spec).is_empty()),
        "its next deploy is refused, because it publishes a port without an address beside a route",
        "write \"127.0.0.1:5432:5432\" for the hosts alone, or \"0.0.0.0:25:25\" and \"[::]:25:25\" for everybody",
    );
    let lacks_guard = |spec: &Spec| {
        let mut open = spec.routes.iter().filter(|it| it.options.guard.is_open() && it.options.redirect.is_none());
        open.any(|open| {
            let others = routes_beside(spec).into_iter().filter(|it| it.host == open.host && it.path != open.path);
            let above = others.filter(|it| is_below(open.path.as_bytes(), &it.path)).max_by_key(|it| it.path.len());
            open.weight.is_none() && above.is_some_and(|it| !it.options.guard.is_open())
        })
    };
    let guards = Notice::new(
        with(&lacks_guard),
        "its next deploy is refused, because it has a route without a guard below a guarded one",
        "repeat the guard, or write allow=0.0.0.0/0,allow=::/0 for everybody",
    );
    let routes = routed.iter().flat_map(|it| &it.routes);
    let passwords = Notice::new(
        routes.filter(|it| it.options.guard.auth.is_some()).map(|it| it.address()).collect(),
        "plain HTTP is redirected to HTTPS, also with a self-signed certificate, because the route asks for a password",
        "use https:// in scripts, and name a load balancer that ends TLS in 'shoal cluster update --proxy-trust'",
    );
    [ports, guards, passwords].into_iter().flatten()
}
