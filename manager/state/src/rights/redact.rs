//! Takes the names of other stacks out of sentences that were written for everybody: the rejections of `apply`, and the
//! reasons of the scheduler and of hosts. They come from the whole state, because a port or a subnet is taken whoever has it.

use shoal_common::Invalid;
use std::collections::BTreeSet;

use super::{Object, Rights};
use crate::reply::Rejection;

/// What stands in the place of a name.
const HIDDEN: &str = "(hidden)";
/// A name that is a plain word is recognised only behind one of these.
const KINDS: [&str; 6] = ["service", "task", "container", "pod", "network", "stack"];

/// The names that one caller may not see.
#[derive(Debug, Default)]
pub struct HiddenNames(BTreeSet<String>);

impl Rights<'_> {
    pub fn hidden_names(self) -> HiddenNames {
        if self.sees(Object::All) {
            return HiddenNames::default();
        }
        let state = self.state;
        let services = state.services.values().chain(state.removed.values().map(AsRef::as_ref)).map(Object::from);
        let containers = state.containers.values().map(|container| Object::from(&**container));
        let networks = state.networks.values().filter(|it| !it.spec.driver.is_default_bridge()).map(Object::Network);
        let stacks = state.name_owners().map(|stack| Object::Stack(stack.as_str()));
        let guests = state.guests.values().map(|guest| Object::Named(guest.assigned.spec.name()));
        let (known, hidden): (Vec<_>, Vec<_>) =
            services.chain(containers).chain(networks).chain(stacks).chain(guests).partition(|object| {
                self.sees(*object)
                    || (matches!(object, Object::Network(_) | Object::Stack(_)) && self.knows_of(*object))
            });
        let mut names: BTreeSet<&str> = hidden.into_iter().filter_map(Object::name).collect();
        let hosts = state.nodes.values().map(|node| node.description.hostname.as_str());
        known.into_iter().filter_map(Object::name).chain(hosts).for_each(|name| _ = names.remove(name));
        HiddenNames(names.into_iter().map(str::to_owned).collect())
    }
}

impl HiddenNames {
    pub fn redact(&self, text: &mut String) {
        if self.0.is_empty() {
            return;
        }
        let is_of_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
        let (mut redacted, mut last) = (String::new(), "");
        for piece in text.split_inclusive(|c| !is_of_name(c)) {
            let word = piece.trim_end_matches(|c| !is_of_name(c) || c == '.');
            // The name of a task is that of its service, a dot and its slot.
            let name = word.split('.').next().unwrap_or_default();
            let may_be_name = KINDS.contains(&last) || !word.bytes().all(|b| b.is_ascii_alphabetic());
            redacted += if may_be_name && self.0.contains(name) { HIDDEN } else { word };
            redacted += &piece[word.len()..];
            last = word;
        }
        *text = redacted;
    }

    /// Redacts the fields that name what is in the caller's way. The other fields repeat the caller's own words, and
    /// must stay: a redaction there would confirm a guess.
    pub fn redact_rejection(&self, mut rejection: Rejection) -> Rejection {
        let is_hidden = |name: &str| self.0.contains(name);
        match &mut rejection {
            Rejection::NameTaken { holder: text, .. }
            | Rejection::SubnetOverlap { holder: text, .. }
            | Rejection::AddressesExhausted { holders: text, .. }
            | Rejection::NetworkInUse { users: text, .. }
            | Rejection::NetworkCannotChange { users: text, .. }
            | Rejection::AddressTaken { holder: text, .. }
            | Rejection::PortTaken { holder: text, .. }
            | Rejection::RouteTaken { holder: text, .. }
            | Rejection::MoveOvertaken { slot: text, .. } => self.redact(text),
            Rejection::FileInUse { users, .. } => {
                *users = Vec::from_iter(users.split(", ").map(|it| if is_hidden(it) { HIDDEN } else { it })).join(", ");
            }
            Rejection::NamesInUse { holder, user, .. } if !self.0.is_empty() => {
                self.redact(holder);
                HIDDEN.clone_into(user);
            }
            Rejection::StackInUse { container, user } if is_hidden(user.as_str()) => {
                return Invalid::because("container", container, "another team's container uses its network").into();
            }
            Rejection::NotOfStack { kind, name, owner: Some(owner), .. } if is_hidden(owner.as_str()) => {
                return Invalid::because(kind.as_str(), name, "another team's stack has this name; choose another one")
                    .into();
            }
            Rejection::NamesInUse { .. }
            | Rejection::StackInUse { .. }
            | Rejection::NotOfStack { .. }
            | Rejection::AlreadyInitialised
            | Rejection::NodeDown { .. }
            | Rejection::NotInitialised
            | Rejection::Invalid(_)
            | Rejection::NotFound { .. }
            | Rejection::UnderlayOverlap { .. }
            | Rejection::PoolExhausted { .. }
            | Rejection::PoolsFull { .. }
            | Rejection::VniExhausted
            | Rejection::OverlapInService { .. }
            | Rejection::VersionConflict { .. }
            | Rejection::NodeIsReady { .. }
            | Rejection::NodeIsManager { .. }
            | Rejection::LevelUnknown { .. }
            | Rejection::LastManager { .. }
            | Rejection::ContainerRuns { .. }
            | Rejection::StackGone { .. }
            | Rejection::NotConnected { .. }
            | Rejection::NeverConnected { .. }
            | Rejection::ConnectedAlready { .. }
            | Rejection::NotAttachable { .. }
            | Rejection::NetworkElsewhere { .. }
            | Rejection::ResourceTaken { .. }
            | Rejection::PortsExhausted { .. }
            | Rejection::IngressExhausted
            | Rejection::PredefinedNetwork { .. }
            | Rejection::LocalNetwork { .. }
            | Rejection::FileExists { .. }
            | Rejection::NotYourTask { .. }
            | Rejection::NoParent { .. }
            | Rejection::DataInUse { .. }
            | Rejection::VolumeMoves { .. }
            | Rejection::NoEarlierDeploy { .. }
            | Rejection::Forbidden { .. }
            | Rejection::LoginNotGranted { .. }
            | Rejection::NameNotGranted { .. }
            | Rejection::OverQuota { .. }
            | Rejection::SnapshotsNotSetUp
            | Rejection::SnapshotsReadOnly
            | Rejection::RestoreUnderWay { .. }
            | Rejection::Rotating => {}
        }
        rejection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_redacted_and_the_words_of_the_sentence_stay() {
        let hidden = HiddenNames(["bank_db", "port", "web"].map(str::to_owned).into());
        let mut text =
            "port 80 is in use by task web.1, service port, bank_db.node-3 and shop_web. Ask bank_db.".to_owned();
        hidden.redact(&mut text);
        assert_eq!(text, "port 80 is in use by task (hidden), service (hidden), (hidden) and shop_web. Ask (hidden).");
    }
}
