//! The services of a file that one `up` deploys. The others stay as they are: those of inactive profiles, and those that the
//! command does not name.

use shoal_client::state::Outcome;
use shoal_common::service::service_name;
use shoal_compose::{Group, Loaded, Stack};
use shoal_flags::args::stack::Up;
use shoal_proto::pb;
use std::collections::BTreeSet;

use super::super::files::failed;
use crate::failure::{Exit, Failure};

#[derive(Debug)]
pub(super) struct Selection {
    pub(super) deployed: BTreeSet<String>,
    /// The other services of the file.
    others: BTreeSet<String>,
}

impl Selection {
    pub(super) fn of(loaded: &Loaded, stack: &Stack, a: &Up) -> Result<Self, Failure> {
        let (services, name) = (&stack.project.services, |key: &String| service_name(&stack.name, key));
        if let Some(key) = a.services.iter().find(|key| !services.contains_key(&name(key))) {
            return Err(Failure::new(Exit::NotFound, format!("the project {} has no service {key}", stack.name)));
        }
        let mut open: Vec<String> = if a.services.is_empty() {
            services.keys().cloned().collect()
        } else {
            a.services.iter().map(name).collect()
        };
        let mut deployed = BTreeSet::new();
        while let Some(next) = open.pop() {
            if let Some(service) = services.get(&next).filter(|_| deployed.insert(next.clone()) && !a.no_deps) {
                open.extend(service.depends_on.keys().cloned());
            }
            let members = Group::with(&stack.groups, &next).into_iter().flat_map(|it| &it.members);
            open.extend(members.map(|it| it.name.clone()).filter(|it| !deployed.contains(it)));
        }
        let missing = loaded.missing_dependencies.iter().filter(|(key, _)| !a.no_deps && deployed.contains(&name(key)));
        let missing = Vec::from_iter(missing.map(|(_, error)| error.clone()));
        if !missing.is_empty() {
            return Err(failed(missing));
        }
        let all = services.keys().cloned().chain(loaded.inactive.iter().map(name));
        Ok(Self { others: all.filter(|it| !deployed.contains(it)).collect(), deployed })
    }

    /// Takes the other services out of a request, with the secrets, configs and networks that only they have. A request that prunes
    /// gets those that exist with their `present` specs instead, so that they stay.
    pub(super) fn restrict(&self, request: &mut pb::DeployStackRequest, stack: &Stack, present: &[pb::Service]) {
        if self.others.is_empty() {
            return;
        }
        request.omitted_services = self.others.iter().cloned().collect();
        request.services.retain(|spec| self.deployed.contains(&spec.name));
        request.dependencies.retain(|it| self.deployed.contains(&it.service) && self.deployed.contains(&it.on));
        if request.prune {
            let specs = present.iter().filter_map(|service| service.spec.as_ref());
            request.services.extend(specs.filter(|spec| self.others.contains(&spec.name)).cloned());
        }
        let sent = BTreeSet::from_iter(request.services.iter().map(|spec| spec.name.as_str()));
        let is_sent = |name: &String| sent.contains(Group::service_of(&stack.groups, name));
        let users = || stack.project.services.iter().filter(|(name, _)| is_sent(name)).map(|(_, it)| it);
        request.networks.retain(|network| users().any(|it| it.networks.contains_key(&network.name)));
        request.policies.retain(|network, _| users().any(|it| it.networks.contains_key(network)));
        request.files.retain(|file| users().any(|it| it.uses_secret(&file.name) || it.uses_config(&file.name)));
    }

    /// Drops the advice to prune what the file still has.
    pub(super) fn amend(&self, changes: &mut Vec<pb::StackChange>) {
        let is_of_others = |change: &pb::StackChange| change.kind != "service" || self.others.contains(&change.name);
        changes.retain(|it| self.others.is_empty() || Outcome::of(it) != Some(Outcome::Left) || !is_of_others(it));
    }
}

#[cfg(test)]
mod tests {
    use shoal_compose::{Dialect, Source, Surroundings};

    use super::*;

    /// The services that `up` deploys, or its error. `needs`: further keys of `web`.
    fn select(needs: &str, profiles: &[&str], named: &[&str], no_deps: bool) -> String {
        let text = format!(
            "name: s\nservices:\n  web: {{image: i, {needs}}}\n  db: {{image: i}}\n  migrate: {{image: i, profiles: [release]}}"
        );
        let [profiles, services] = [profiles, named].map(|all| Vec::from_iter(all.iter().map(|it| (*it).to_owned())));
        let dialect = Dialect::Up { name: None };
        let around = Surroundings { profiles, services: services.clone(), dialect, ..Default::default() };
        let read = |_: &str| Err(std::io::ErrorKind::NotFound.into());
        let loaded = shoal_compose::load(&[Source { name: "f".to_owned(), text }], &around, &read).unwrap();
        let stack = loaded.project.clone().in_stack("s").unwrap();
        match Selection::of(&loaded, &stack, &Up { services, no_deps, ..Default::default() }) {
            Ok(selection) => Vec::from_iter(selection.deployed).join(" "),
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn a_service_is_not_deployed_without_a_required_dependency() {
        for needs in ["depends_on: [migrate]", "links: [migrate]"] {
            for named in [&[][..], &["web"][..]] {
                let refusal = select(needs, &[], named, false);
                let expected = "web depends on migrate, which has no active profile: add `--profile release`";
                assert!(refusal.contains(expected), "{refusal}");
                let optional = refusal.rsplit('`').nth(1).unwrap();
                assert_eq!(select(optional, &[], &[], false), "s_db s_web");
            }
            assert_eq!(select(needs, &["release"], &["web"], false), "s_migrate s_web");
            assert_eq!(select(needs, &[], &["web"], true), "s_web");
            assert_eq!(select(needs, &[], &["db"], false), "s_db");
        }
        assert!(select("depends_on: [bd]", &[], &[], false).contains("web depends on bd, which is not in the project"));
    }
}
