//! Finds the paths of a volume whose change would touch a database.

use shoal_common::database::{self, Databases, Kind};
use std::{io, path::Path};

use super::tree::Tree;

/// Returns a function that gives the kind of the database at a path. A new database must not meet the journal of another one either.
pub(super) fn finder(tree: &Tree) -> impl FnMut(&Path) -> io::Result<Option<Kind>> {
    let mut all = Databases::new(|path: &Path| tree.database_at(path));
    move |path| {
        let mut journals = database::journals(path).filter(|_| database::has_known_name(path));
        let has_journal = journals.try_fold(false, |has, it| io::Result::Ok(has || !tree.is_missing(&it)?))?;
        Ok(all.at(path)?.or(has_journal.then_some(Kind::Sqlite)))
    }
}
