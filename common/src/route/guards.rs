//! Keeps the requests that meet an `auth` or an `allow` behind it, when routes are replaced by older ones.

use std::cmp::Reverse;

use super::{HostName, Route, is_below};

/// The route that gets the requests for the name and path of `address`: one of that name if it has any, and else one of
/// its wildcard. Of several services, it is the one without a weight.
pub fn nearest<'r>(routes: &[&'r Route], address: &Route) -> Option<&'r Route> {
    let has_own = routes.iter().any(|route| route.host == address.host);
    let name = if has_own { address.host.to_string() } else { HostName::wildcard_of(address.host.as_str())? };
    let covering = routes.iter().filter(|it| it.host.as_str() == name && is_below(address.path.as_bytes(), &it.path));
    covering.min_by_key(|route| (Reverse(route.path.len()), route.weight)).copied()
}

/// Changes the `next` routes of some services, so that each request meets the guard that it meets now. They take the place of
/// the `replaced` routes, and the `others` stay.
pub fn keep_guards(next: &mut [&mut Vec<Route>], replaced: &[&Route], others: &[&Route]) {
    let asked = Vec::from_iter(next.iter().map(|routes| routes.to_vec()));
    let after = Vec::from_iter(asked.iter().flatten().chain(others.iter().copied()));
    let before = [replaced, others].concat();
    let mut guarded = Vec::from_iter(replaced.iter().map(|old| (*old).clone()));
    // A name that returns hides all routes of its wildcard.
    for name in asked.iter().flatten().map(|it| &it.host).filter(|name| before.iter().all(|it| it.host != **name)) {
        let wildcard = HostName::wildcard_of(name.as_str());
        let hidden = before.iter().filter(|it| Some(it.host.as_str()) == wildcard.as_deref());
        guarded.extend(hidden.map(|old| Route { host: name.clone(), ..(*old).clone() }));
    }
    for old in guarded.iter().filter(|old| !old.options.guard.is_open()) {
        let Some(heir) = nearest(&after, old).filter(|heir| heir.port.is_some() && !heir.has_address_of(old)) else {
            continue;
        };
        // The route stays, at a port on which the older version listens. That is best the service that would get its requests.
        let ports = asked.iter().enumerate().flat_map(|(nth, routes)| routes.iter().map(move |route| (nth, route)));
        if let Some((nth, like)) = ports.filter(|(_, it)| it.port.is_some()).min_by_key(|(_, it)| *it != heir)
            && !next.iter().flat_map(|routes| routes.iter()).any(|route| route.has_address_of(old))
        {
            let certificate = if heir.host == old.host { &heir.certificate } else { &old.certificate }.clone();
            let (port, is_h2c) = (old.port.and(like.port), old.port.is_some() && like.is_h2c);
            next[nth].push(Route { port, is_h2c, certificate, weight: None, check: Default::default(), ..old.clone() });
        }
    }
    for route in next.iter_mut().flat_map(|routes| routes.iter_mut()) {
        if let Some(old) = nearest(&before, route).filter(|old| !old.options.guard.is_open()) {
            route.options.guard = old.options.guard.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_that_was_guarded_still_is() {
        let parsed = |text: &str| Vec::from_iter(text.split_whitespace().map(|it| it.parse::<Route>().unwrap()));
        let wildcard = "host=*.a.b,port=1,cert=tls";
        // The older routes of a service, its present ones, those of others, and what it gets.
        for (older, present, others, expected) in [
            ("a:1", "host=a,port=2,auth=u", "", "host=a,port=1,auth=u"),
            ("a:1 a/x:1", "host=a,port=2,auth=u", "", "host=a,port=1,auth=u host=a,path=/x,port=1,auth=u"),
            ("a:1 a/x:1", "host=a,port=2,auth=u a/x:2", "", "host=a,port=1,auth=u a/x:1"),
            ("b:3 a:1", "a:2 host=a,path=/x,port=2,auth=u", "", "b:3 a:1 host=a,path=/x,port=1,auth=u"),
            ("b:1", "host=a,path=/x,port=2,auth=u", "a:9", "b:1 host=a,path=/x,port=1,auth=u"),
            (wildcard, "host=x.a.b,port=2,auth=u", "", &format!("{wildcard} host=x.a.b,port=1,auth=u")),
            ("x.a.b:1", "host=*.a.b,path=/y,port=2,cert=tls,auth=u", "", "x.a.b:1 host=x.a.b,path=/y,port=1,auth=u"),
            ("b:1", "host=a,port=2,auth=u", "", "b:1"),
            ("host=a,port=1,auth=old", "a:2", "", "host=a,port=1,auth=old"),
        ] {
            let (mut next, present, others) = (parsed(older), parsed(present), parsed(others));
            keep_guards(&mut [&mut next], &Vec::from_iter(&present), &Vec::from_iter(&others));
            assert_eq!(next, parsed(expected));
        }
    }
}
