//! Changes a network in place, for a deploy and for `network update`. Such a change alters no address, and re-creates no
//! link of a container.

use shoal_common::{
    Invalid, Level, NetworkId,
    network::{Driver, NetworkSpec},
};

use super::{
    difference::{Difference, Kind},
    listed_users,
};
use crate::{
    apply::Entry,
    command::NetworkChange,
    migration,
    reply::{Did, Outcome, Rejection, Reply},
    state::{Network, State},
};

const MOVE_USERS: &str = "to keep them running, add a new network with another name and subnet to all of them, and then \
                          take the old one away (in a stack: two deploys); or remove them first, as 'shoal down' and \
                          'shoal stack rm' do";

impl State {
    pub(in crate::apply) fn update_network(&mut self, entry: Entry, id: NetworkId, change: &NetworkChange) -> Outcome {
        let spec = &self.network(id)?.spec;
        if spec.driver.is_default_bridge() {
            return Err(Invalid::because("network", &spec.name, "only the settings of its daemon change it").into());
        }
        let wanted = change.applied_to(spec);
        if wanted.hosts.len() > NetworkSpec::MAX_LISTED {
            let expected = format!("at most {} for one network", NetworkSpec::MAX_LISTED);
            return Err(Invalid::new("host", wanted.hosts.len(), expected).into());
        }
        if change.encrypted.is_some() {
            self.option_encrypted(&wanted, Some(spec))?;
        }
        self.change_network(entry, id, &wanted).map(|_| Reply::Done)
    }

    /// Gives a network the spec of a deploy. `None`: it has to be removed and created again.
    pub(in crate::apply) fn keep_network(
        &mut self,
        entry: Entry,
        id: NetworkId,
        wanted: &NetworkSpec,
    ) -> Result<Option<Did>, Rejection> {
        if self.level < migration::CHANGES_NETWORKS {
            return Ok((self.network(id)?.spec == *wanted).then_some(Did::Kept));
        }
        match self.change_network(entry, id, wanted) {
            Err(_) if self.users_of_network(id).next().is_none() || self.is_only_ended_on(id) => Ok(None),
            changed => changed.map(Some),
        }
    }

    /// A refusal changes nothing.
    fn change_network(&mut self, entry: Entry, id: NetworkId, wanted: &NetworkSpec) -> Result<Did, Rejection> {
        let network = self.network(id)?;
        let mut differences = network.differences(wanted);
        if differences.is_empty() {
            return Ok(Did::Kept);
        }
        let of_encryption = differences.iter_mut().find(|it| it.kind == Kind::Encrypted);
        let encrypted = if of_encryption.is_some() { wanted.encrypted } else { network.spec.encrypted };
        if let Some(difference) = of_encryption.filter(|_| self.level < Level::V0_5) {
            difference.kind = Kind::Fixed;
        }
        for difference in differences.iter_mut().filter(|it| it.kind == Kind::Growth && self.level < Level::V0_5) {
            difference.kind = Kind::Fixed;
        }
        for kind in [Kind::Fixed, Kind::Growth, Kind::Mtu, Kind::Attachable] {
            self.refuse_change(network, wanted, &Vec::from_iter(differences.iter().filter(|it| it.kind == kind)))?;
        }
        let NetworkSpec { labels, attachable, mtu, ipv6_is_outgoing, hosts, spared, .. } = wanted.clone();
        let mut changed = Network {
            spec: NetworkSpec {
                labels,
                attachable,
                mtu,
                ipv6_is_outgoing,
                encrypted,
                hosts,
                spared,
                ..network.spec.clone()
            },
            ..network.clone()
        };
        network.growth_to(wanted).map_or(Ok(()), |subnet| self.grow(&mut changed, subnet))?;
        let (before, old) = (self.clone(), network.clone());
        self.begin_turns(entry, &changed.spec)?;
        self.networks.insert(id, changed);
        self.keep_mtu_for_guests(&before, &old);
        Ok(Did::Changed)
    }

    /// Refuses differences of one kind, unless they can be made in place.
    fn refuse_change(&self, network: &Network, wanted: &NetworkSpec, these: &[&Difference]) -> Result<(), Rejection> {
        let (id, Some(first)) = (network.id, these.first()) else { return Ok(()) };
        let (users, advice) = match first.kind {
            Kind::Fixed => (listed_users(self.users_of_network(id)), MOVE_USERS),
            Kind::Growth => {
                let advice =
                    "containers of other runtimes and those with NET_ADMIN keep their prefix, so stop them first";
                (listed_users(self.keeping_their_prefix(id)), advice)
            }
            Kind::Mtu => {
                (listed_users(self.guests_named(id)), "containers of other runtimes keep their MTU, so stop them first")
            }
            // Workers renew leases only on the cluster's attachable networks.
            Kind::Attachable if !wanted.attachable && network.spec.driver.node().is_none() => {
                let attached = self.containers_named(id).chain(self.guests_named(id));
                let attached = attached.filter(|_| network.spec.driver == Driver::Overlay);
                (listed_users(attached.chain(self.leases_named(id))), "disconnect or release them first")
            }
            Kind::Attachable | Kind::Encrypted | Kind::Free => return Ok(()),
        };
        let change = Vec::from_iter(these.iter().map(ToString::to_string)).join(" and ");
        match users {
            Some(users) => {
                let (network, advice) = (network.name().clone(), advice.to_owned());
                Err(Rejection::NetworkCannotChange { network, change, users, advice })
            }
            None if first.kind == Kind::Fixed => {
                let why = format!("it cannot change {change}; remove it, and create it again");
                Err(Invalid::because("network", network.name(), why).into())
            }
            None => Ok(()),
        }
    }
}
