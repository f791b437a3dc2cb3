//! Gives IPv6 to the new overlays of hosts that have no IPv4. Without it, their containers reach nothing outside.
//!
//! That IPv6 only leads out. Names and ports still lead to IPv4 addresses, because many programs listen only at 0.0.0.0.

use shoal_compose::Stack;
use shoal_proto::pb;

/// Decides for the overlays that lead outside, and whose file does not say. `host` is one without IPv4. A network that is
/// `present` stays as it is. Returns what to tell the user.
pub(super) fn choose(
    stack: &Stack,
    present: &[pb::NetworkSpec],
    host: Option<&str>,
    request: &mut pb::DeployStackRequest,
) -> Vec<String> {
    let mut notes = Vec::new();
    for network in request.networks.iter_mut().filter(|it| it.driver == "overlay" && !it.internal && !it.ipv6) {
        let name = &network.name;
        if stack.project.networks.get(name).is_none_or(|it| it.enable_ipv6.is_some()) {
            continue;
        }
        (network.ipv6, network.ipv6_is_outgoing) = match (present.iter().find(|it| it.name == *name), host) {
            (Some(present), _) => (present.ipv6_is_outgoing, present.ipv6_is_outgoing),
            (None, Some(host)) => {
                notes.push(format!(
                    "network {name} has IPv6 for outgoing connections, because {host} has no IPv4 address"
                ));
                (true, true)
            }
            (None, None) => (false, false),
        };
    }
    notes
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;
    use crate::command::stack::request::draft;

    /// Whether the project's network gets IPv6, and whether that only leads out.
    type Families = (bool, bool);

    fn up(network: &str, present: Option<Families>, host: Option<&str>) -> (Families, usize) {
        let around =
            Surroundings { directory: "/shop".to_owned(), dialect: Dialect::Up { name: None }, ..Default::default() };
        let text = format!("services: {{app: {{image: i}}}}\nnetworks: {{default: {{{network}}}}}");
        let file = Source { name: "f".to_owned(), text };
        let loaded = shoal_compose::load(&[file], &around, &|_| Err(std::io::ErrorKind::NotFound.into())).unwrap();
        let stack = loaded.project.clone().in_stack("shop").unwrap();
        let mut request = draft(&stack, &|_| Ok(Vec::new())).checked(&loaded, &stack).unwrap();
        let with = |(ipv6, ipv6_is_outgoing)| pb::NetworkSpec { ipv6, ipv6_is_outgoing, ..request.networks[0].clone() };
        let present = Vec::from_iter(present.map(with));
        let notes = choose(&stack, &present, host, &mut request);
        ((request.networks[0].ipv6, request.networks[0].ipv6_is_outgoing), notes.len())
    }

    #[test]
    fn only_a_new_network_of_hosts_without_ipv4_gets_ipv6_and_then_keeps_it() {
        let (none, outgoing, full) = ((false, false), (true, true), (true, false));
        for (network, present, host, expected) in [
            ("", None, Some("m1"), (outgoing, 1)),
            ("", None, None, (none, 0)),
            ("", Some(none), Some("m1"), (none, 0)),
            ("", Some(outgoing), None, (outgoing, 0)),
            ("enable_ipv6: false", Some(outgoing), Some("m1"), (none, 0)),
            ("enable_ipv6: true", Some(outgoing), Some("m1"), (full, 0)),
            ("internal: true", None, Some("m1"), (none, 0)),
        ] {
            assert_eq!(up(network, present, host), expected, "{network}, {present:?}, {host:?}");
        }
    }
}
