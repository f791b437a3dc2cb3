//! Places each object in a stack:
//!
//! - What a stack has created belongs to that stack. The state records it.
//! - What outlives a service keeps the stack that it had. The state records that too.
//! - Anything else goes by its name, as Compose writes it: `shop_data` belongs to `shop`. If several stacks fit
//!   (`shop`, `shop_eu`), the longest one takes it from the shorter ones, while it exists or has left something.

use shoal_common::{Name, ServiceId, file::FileKind, owner::Owner, user::Right};

use super::{Holder, Object, Rights};
use crate::state::{Shared, Stack, State};

impl State {
    /// The stacks that an object belongs to, the shortest name first. A grant for any of them is enough.
    pub(crate) fn stacks_of<'o>(&'o self, object: Object<'o>) -> Vec<&'o str> {
        let member = |owns: &dyn Fn(&Stack) -> bool, name: &'o str| {
            let owner = self.stacks.iter().find(|(_, stack)| owns(stack));
            owner.map_or_else(|| self.stacks_by_name(name), |(owner, _)| vec![owner.as_str()])
        };
        let recorded = |shared| Some(self.owners.get(&shared)?.iter().map(Name::as_str).collect());
        match object {
            Object::All | Object::File((FileKind::Login, _)) => Vec::new(),
            Object::Stack(name) => vec![name],
            Object::Service(id, name) => {
                self.stacks_of_former(id, name).unwrap_or_else(|| member(&|stack| stack.services.contains(&id), name))
            }
            Object::Network(network) => member(&|stack| stack.networks.contains(&network.id), network.name().as_str()),
            Object::File(key) => member(&|stack| stack.files.contains(key), key.1.as_str()),
            Object::Volume(name) => {
                let owners = name.parse().ok().map(Shared::Volume).and_then(recorded);
                owners.unwrap_or_else(|| self.stacks_by_name(name))
            }
            Object::Upload(image) => match self.key_of_upload(image).and_then(|key| self.upload_owners.get(&key)) {
                Some(owner) => owner.stacks.iter().map(Name::as_str).collect(),
                None => self.stacks_by_name(image.short_name().unwrap_or_default()),
            },
            Object::Address(address) => recorded(Shared::Address(address)).unwrap_or_default(),
            Object::Named(name) => self.stacks_by_name(name),
        }
    }

    /// [`Self::stacks_of`], as the state records them.
    pub(crate) fn names_of_stacks(&self, object: Object<'_>) -> Vec<Name> {
        self.stacks_of(object).into_iter().flat_map(str::parse).collect()
    }

    fn stacks_of_former(&self, id: ServiceId, name: &str) -> Option<Vec<&str>> {
        if self.services.contains_key(&id) {
            return None;
        }
        Some(self.former_services.get(&(name.parse().ok()?, id))?.stacks.iter().map(Name::as_str).collect())
    }

    fn stacks_by_name<'n>(&self, name: &'n str) -> Vec<&'n str> {
        let mut fitting: Vec<&str> = name.match_indices('_').map(|(at, _)| &name[..at]).chain([name]).collect();
        // Only proper prefixes count. Otherwise a stack `shop_db` would take the service `db` from the stack `shop`.
        let longest = fitting[..fitting.len() - 1].iter().rposition(|stack| self.has_stack(stack));
        fitting.split_off(longest.unwrap_or(0))
    }

    fn has_stack(&self, stack: &str) -> bool {
        stack.parse().is_ok_and(|name: Name| self.owns_names(&name))
    }

    /// The stack whose names include this one: `shop` for `shop_db`, if that stack exists or has a team.
    pub(crate) fn stack_with_prefix_of<'n>(&self, name: &'n str) -> Option<&'n str> {
        let mut prefixes = self.stacks_by_name(name).into_iter().filter(|stack| *stack != name);
        prefixes.find(|stack| self.has_stack(stack) || self.has_team(stack))
    }

    /// The owner that a service or a container gets now.
    pub fn owner_of(&self, object: Object<'_>) -> Option<Owner> {
        let stacks = self.stacks_of(object);
        let team = stacks.iter().find(|stack| self.has_team(stack));
        let stack = stacks.first().filter(|stack| self.has_stack(stack)).or(team)?;
        Some(Owner { stack: stack.parse().ok()?, is_team: team.is_some() })
    }

    fn confined_users(&self) -> impl Iterator<Item = Rights<'_>> {
        let all = self.users.values().map(|user| Rights { state: self, holder: Holder::User(user) });
        all.filter(|user| user.is_confined())
    }

    pub(super) fn has_team(&self, stack: &str) -> bool {
        self.confined_users().any(|user| user.has(Right::Deploy, Object::Stack(stack)))
    }

    /// The stack of the first removed service of this name that is known, if another team has the name now.
    pub(crate) fn first_owner_of(&self, name: &Name) -> Option<Name> {
        let (present, (id, first)) = self.services.named(name.as_str()).zip(self.former_services_of(name).last())?;
        let is_foreign = self.has_user_without(present.into(), Right::Deploy, Object::Service(id, name.as_str()));
        first.stacks.first().filter(|_| is_foreign).cloned()
    }

    /// Whether some user may change `object`, and lacks this right to `other`.
    pub(crate) fn has_user_without(&self, object: Object<'_>, right: Right, other: Object<'_>) -> bool {
        self.confined_users().any(|user| user.has(Right::Deploy, object) && !user.has(right, other))
    }

    /// Whether some user may change the object, and has no right to what the stack keeps.
    pub(crate) fn has_outsider(&self, object: Object<'_>, stack: &Name) -> bool {
        self.has_user_without(object, Right::Use, Object::Stack(stack.as_str()))
    }
}
