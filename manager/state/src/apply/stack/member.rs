//! Docker's clients deploy a stack one object at a time, and name the stack only in a label. So an object that is
//! created with that label joins the stack, and `shoal stack deploy` and `shoal stack rm` can manage it.

use shoal_common::name::Labels;
use std::sync::Arc;

use crate::{
    apply::Entry,
    command::Command,
    migration,
    reply::Reply,
    state::{Stack, State, labelled_stack},
};

impl State {
    /// Updates which objects belong to stacks after a command has succeeded.
    pub(in crate::apply) fn follow_stack_labels(&mut self, entry: Entry, command: &Command, reply: &Reply) {
        if self.level < migration::HAS_OWNERS {
            return;
        }
        match (command, reply) {
            (Command::CreateService { spec }, Reply::Service(id, _)) => {
                self.join_stack(entry, &spec.labels, |stack| stack.services.insert(*id));
            }
            (Command::CreateNetwork { spec }, Reply::Network(id)) if spec.driver.node().is_none() => {
                self.join_stack(entry, &spec.labels, |stack| stack.networks.insert(*id));
            }
            (Command::CreateFile { kind, name, labels, .. }, _) => {
                self.join_stack(entry, labels, |stack| stack.files.insert((*kind, name.clone())));
            }
            (Command::RemoveService { .. } | Command::RemoveNetwork { .. } | Command::RemoveFiles { .. }, _) => {
                self.forget_empty_stacks();
            }
            _ => {}
        }
    }

    fn join_stack(&mut self, entry: Entry, labels: &Labels, add: impl FnOnce(&mut Stack) -> bool) {
        let Some(name) = labelled_stack(labels) else { return };
        let new = || Stack { created: entry.at, updated: entry.at, ..Stack::default() };
        let mut stack = self.stacks.get(&name).map_or_else(new, |stack| Stack::clone(stack));
        add(&mut stack);
        self.stacks.insert(name, Arc::new(stack));
    }

    /// Forgets empty stacks that existed only through labels. A deployed stack stays, because it may still be rolled
    /// back.
    fn forget_empty_stacks(&mut self) {
        let empty =
            self.stacks.iter().filter(|(name, stack)| !self.deploys.contains_key(*name) && self.is_empty_stack(stack));
        for name in empty.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
            self.stacks.remove(&name);
        }
    }

    /// Whether all objects of the stack are gone.
    pub(crate) fn is_empty_stack(&self, stack: &Stack) -> bool {
        !stack.services.iter().any(|id| self.services.contains_key(id))
            && !stack.networks.iter().any(|id| self.networks.contains_key(id))
            && !stack.files.iter().any(|key| self.files.contains_key(key))
    }
}
