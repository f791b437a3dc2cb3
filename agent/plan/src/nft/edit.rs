//! Orders the edits that change some chains of a table. The kernel refuses a jump to a chain that does not exist, and
//! refuses to delete a chain that is still referenced.

use std::collections::BTreeSet;

use super::{Chain, Key};
use crate::shared::Shared;

/// One step of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Edit<'a> {
    /// Deletes this key from its map.
    DelElement(&'a Key),
    /// Deletes the rules of a chain.
    Flush(&'a Chain),
    /// Adds an empty chain.
    AddChain(&'a Chain),
    AddRules(&'a Chain),
    /// Adds this key to its map. It leads to the chain.
    AddElement(&'a Key, &'a Chain),
    DelChain(&'a Chain),
}

/// The edits that remove the chains `gone`, and add the chains `come`. A chain whose name is in both only gets new rules,
/// so it must have the same [`super::Entry`] in both.
pub fn edits<'a>(gone: &'a [Shared<Chain>], come: &'a [Shared<Chain>]) -> Vec<Edit<'a>> {
    let only_in = |these: &'a [Shared<Chain>], others: &[Shared<Chain>]| -> Vec<&'a Chain> {
        let others: BTreeSet<&str> = others.iter().map(|chain| chain.name.as_str()).collect();
        these.iter().map(|chain| &**chain).filter(|chain| !others.contains(chain.name.as_str())).collect()
    };
    let (deleted, added) = (only_in(gone, come), only_in(come, gone));
    let mut edits = Vec::new();
    edits.extend(deleted.iter().filter_map(|chain| chain.key()).map(Edit::DelElement));
    edits.extend(gone.iter().map(|chain| Edit::Flush(chain)));
    edits.extend(added.iter().copied().map(Edit::AddChain));
    edits.extend(come.iter().map(|chain| Edit::AddRules(chain)));
    edits.extend(added.iter().filter_map(|chain| Some(Edit::AddElement(chain.key()?, chain))));
    edits.extend(deleted.iter().copied().map(Edit::DelChain));
    edits
}
