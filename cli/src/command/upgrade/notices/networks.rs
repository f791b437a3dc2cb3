//! The services whose networks may get another order, and those that will no longer resolve outside names.

use shoal_common::{NetworkId, label, policy::PolicyMode};
use shoal_flags::service::Spec;
use shoal_proto::pb;
use std::collections::BTreeMap;

use super::Notice;

pub(super) fn notices(services: &[pb::Service], networks: &[pb::Network]) -> impl Iterator<Item = Notice> + use<> {
    let known = networks.iter().filter_map(|it| Some((NetworkId(it.id).to_string(), (it.spec.as_ref()?, &it.policy))));
    let known = BTreeMap::from_iter(known);
    let of = |spec: &Spec| Vec::from_iter(spec.networks.iter().filter_map(|it| known.get(&it.network).copied()));
    let specs = Vec::from_iter(services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok()));
    let with = |has: &dyn Fn(&Spec) -> bool| specs.iter().filter(|it| has(it)).map(|it| it.name.to_string()).collect();

    // The managers know neither the keys of a file nor its priorities.
    let has_choice = |spec: &Spec| of(spec).iter().filter(|(it, _)| !it.internal).count() > 1;
    let order = Notice::new(
        with(&|spec| spec.labels.contains_key(label::STACK) && has_choice(spec)),
        "its next deploy orders its networks by `gw_priority`, then its own before external ones, then by key, which may replace \
         its tasks and move its default route",
        "'--dry-run' shows a change, and the highest `gw_priority` keeps the route",
    );
    let is_shut_in = |spec: &Spec| {
        let first = of(spec).into_iter().find(|(it, _)| !it.internal);
        spec.allowed.to.is_empty() && first.is_some_and(|(_, policy)| policy.parse() == Ok(PolicyMode::Enforce))
    };
    let names = Notice::new(
        with(&is_shut_in),
        "it resolves only the cluster's names, because its policy lets it connect to nothing outside",
        "if it must look up others, give it a rule in `x-shoal-allow-to`",
    );
    [order, names].into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use shoal_common::service::Mode;

    use super::*;

    #[test]
    fn a_service_with_two_ways_out_and_one_without_any_are_listed() {
        let of_stack = || BTreeMap::from([(label::STACK.to_owned(), "shop".to_owned())]);
        let network = |id, internal, policy: &str| {
            let spec = Some(pb::NetworkSpec { internal, ..Default::default() });
            pb::Network { id, spec, policy: policy.to_owned(), ..Default::default() }
        };
        let networks = [network(1, false, "enforce"), network(2, false, "open"), network(3, true, "open")];
        let service = |name: &str, ids: [u64; 2]| {
            let on = |id| pb::NetworkAttachment { network: NetworkId(id).to_string(), ..Default::default() };
            let plain = Spec::new(name.parse().unwrap(), "i".to_owned(), Mode::Global, false);
            let spec = pb::ServiceSpec { labels: of_stack(), networks: ids.map(on).into(), ..plain.into() };
            pb::Service { spec: Some(spec), ..Default::default() }
        };
        let listed = notices(&[service("moves", [2, 1]), service("shut", [3, 1])], &networks).map(|it| it.subjects);
        assert_eq!(Vec::from_iter(listed), [["moves"], ["shut"]]);
    }
}
