//! Finds what a user named by name or id.

use shoal_common::{Invalid, NodeId};
use shoal_state::{Network, Node, Rejection, Service, State};

use crate::refusal::Refusal;

pub(super) fn service<'a>(state: &'a State, name: &str) -> Result<&'a Service, Rejection> {
    state.find_service(name).ok_or_else(|| unknown("service", name))
}

/// Finds a network of the cluster or one that is local to this host.
pub(super) fn network<'a>(state: &'a State, name: &str, on: NodeId) -> Result<&'a Network, Rejection> {
    state.find_network(name, Some(on)).ok_or_else(|| match name {
        "host" | "none" => {
            let reason = format!(
                "{name} is not a network, but a mode of run and create that replaces all networks (--network {name})"
            );
            Invalid::because("network", name, reason).into()
        }
        _ => unknown("network", name),
    })
}

/// Refuses the names `host` and `none`, which exist on every host but are not networks in the state. `why` builds the error.
pub(super) fn refuse_stack(name: &str, why: impl Fn(String) -> Refusal) -> Result<(), Refusal> {
    if matches!(name, "host" | "none") { Err(why(name.to_owned())) } else { Ok(()) }
}

pub(super) fn node<'a>(state: &'a State, name: &str) -> Result<&'a Node, Rejection> {
    state.find_node(name).ok_or_else(|| {
        let shown = |node: &Node| match node.left {
            true => format!("{0} (it has left: 'shoal node rm {0}' removes its entry, and gives up no data)", node.id),
            false => node.id.to_string(),
        };
        let bearers: Vec<String> = state.nodes.values().filter(|n| n.description.hostname == name).map(shown).collect();
        if bearers.is_empty() {
            unknown("node", name)
        } else {
            let reason = format!("several nodes have that hostname; use an id: {}", bearers.join(", "));
            Invalid::because("node", name, reason).into()
        }
    })
}

/// Returns the objects in `names`, in that order. If `names` is empty, returns all objects.
pub(super) fn each_or_all<'a, T>(
    names: &[String],
    all: impl Iterator<Item = &'a T>,
    find: impl Fn(&str) -> Result<&'a T, Rejection>,
) -> Result<Vec<&'a T>, Rejection> {
    if names.is_empty() { Ok(all.collect()) } else { names.iter().map(|name| find(name)).collect() }
}

pub(super) fn unknown(kind: &str, name: &str) -> Rejection {
    Rejection::NotFound { kind: kind.to_owned(), name: name.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_networks_host_and_none_can_be_neither_joined_nor_left() {
        for name in ["host", "none"] {
            let refused = |why: fn(String) -> Refusal| refuse_stack(name, why).unwrap_err().to_string();
            let joined = refused(Refusal::StackJoined);
            assert!(joined.starts_with(&format!("network {name} cannot be joined")), "{joined}");
            assert!(joined.ends_with(&format!("--network {name}")), "{joined}");
            assert_eq!(
                refused(Refusal::StackLeft),
                format!("network {name} cannot be left: it is fixed when a container is created")
            );
        }
        assert_eq!(refuse_stack("bridge", Refusal::StackLeft), Ok(()));
    }
}
