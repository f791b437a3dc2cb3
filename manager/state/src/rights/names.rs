//! The names that begin with `shop_eu_` belong to `shop` until there is a stack `shop_eu`. No data changes hands when they
//! pass from one stack to the other.

use imbl::ordmap::DiffItem;
use shoal_common::{Name, WorkloadId, user::Right};

use super::{Holder, Object, Rights};
use crate::{migration, reply::Rejection, state::State};

impl State {
    /// Runs after a command has succeeded, and may still refuse it.
    pub(crate) fn pass_names(&mut self, before: &State) -> Result<(), Rejection> {
        if self.level < migration::HAS_USERS {
            return Ok(());
        }
        let (mut new, mut gone) = (Vec::new(), Vec::new());
        for change in before.stacks.diff(&self.stacks) {
            match change {
                DiffItem::Add(name, _) if name.as_str().contains('_') => new.push(name.clone()),
                DiffItem::Remove(name, _) if name.as_str().contains('_') => gone.push(name.clone()),
                DiffItem::Add(..) | DiffItem::Remove(..) | DiffItem::Update { .. } => {}
            }
        }
        if !gone.is_empty() {
            let with_data = self.former_stacks.iter().filter(|stack| self.keeps_names(stack)).cloned();
            self.former_stacks = with_data.chain(gone).collect();
        }
        new.iter().try_for_each(|stack| self.takes_nothing_in_use(before, stack))
    }

    /// The stacks that own a prefix: `shop` owns the names that begin with `shop_`.
    pub(super) fn name_owners(&self) -> impl Iterator<Item = &Name> {
        self.stacks.keys().chain(&self.former_stacks)
    }

    /// The stack with the longest prefix of this name.
    pub fn stack_of_name(&self, name: &str) -> Option<&Name> {
        let owns = |stack: &&Name| name.strip_prefix(stack.as_str()).is_some_and(|rest| rest.starts_with('_'));
        self.name_owners().filter(owns).max_by_key(|stack| stack.as_str().len())
    }

    pub(super) fn owns_names(&self, stack: &Name) -> bool {
        self.stacks.contains_key(stack) || self.former_stacks.contains(stack)
    }

    /// Whether a removed stack has left something that goes by its name. While it has a team, its events count too.
    fn keeps_names(&self, stack: &Name) -> bool {
        let beginning = format!("{stack}_");
        let is_its = |name: &str| name.starts_with(&beginning);
        let has_more = || {
            self.files.keys().any(|(_, name)| is_its(name.as_str()))
                || self.containers.values().any(|it| is_its(it.spec.name.as_str()))
                || self.networks.values().any(|it| is_its(it.name().as_str()))
                || self.services.values().any(|it| is_its(it.spec.name.as_str()))
                || self.has_team(stack.as_str())
        };
        self.volumes.values().flat_map(|volumes| volumes.keys()).any(|name| is_its(name.as_str()))
            || (self.level >= migration::KEEPS_OWNERS && has_more())
    }

    /// Refuses a new stack if a user would lose names that the user's running programs still use.
    fn takes_nothing_in_use(&self, before: &State, stack: &Name) -> Result<(), Rejection> {
        let member = format!("{stack}_*");
        for user in self.users.values() {
            let [was, is] = [before, self].map(|state| Rights { state, holder: Holder::User(user) });
            if !was.has(Right::Use, Object::Named(&member)) || is.has(Right::Use, Object::Named(&member)) {
                continue;
            }
            let loses = |id: &WorkloadId| was.may_enter(*id).is_ok() && is.may_enter(*id).is_err();
            let mut services = before.services.values().filter(|service| was.has(Right::Deploy, (*service).into()));
            let service = services.find(|service| {
                let [had, has] =
                    [was, is].map(|rights| rights.may_deploy_service((*service).into(), &service.spec).is_ok());
                let mut tasks = before.tasks_of_service(service.id).filter(|task| !task.status.state.is_terminal());
                (had && !has) || tasks.any(|task| loses(&task.id))
            });
            let container = || before.containers.iter().find(|(id, _)| loses(id));
            let holder = service.map(|service| format!("service {}", service.spec.name));
            if let Some(holder) = holder.or_else(|| container().map(|(_, it)| format!("container {}", it.spec.name))) {
                return Err(Rejection::NamesInUse { stack: stack.clone(), holder, user: user.name.to_string() });
            }
        }
        Ok(())
    }
}
