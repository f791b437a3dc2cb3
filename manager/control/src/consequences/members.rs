//! Refuses to move a member of a group to another service without its data.
//!
//! A volume without a name belongs to a slot, and follows only a rename. When a service splits, or two merge, there is none.

use shoal_common::{Invalid, setting::DISPOSABLE, unnamed::TaskPath};
use shoal_state::{Service, State};

use super::data::how_to_keep;

/// `wanted` are the services of the file that may have got a member of `old`.
pub(super) fn left_unnamed(old: &Service, wanted: &[&Service], before: &State) -> Option<Invalid> {
    let others = Vec::from_iter(wanted.iter().filter(|it| it.id != old.id && !it.renamed_from.contains(&old.id)));
    others.first()?;
    let claims = before.claims_of_service(&old.spec.name).filter(|it| it.counts_for(&old.spec));
    let written = claims.filter_map(|it| Some((TaskPath::of_source(&it.source)?, Some((it, it.data.as_ref()?)))));
    // A program may write its first file as it ends.
    let unwritten = before.unwritten(old).into_iter().map(|(_, at, _)| (at, None));
    written.chain(unwritten).find_map(|(at, claimed)| {
        let (member, path) = (old.spec.member_at(&at)?, at.path());
        let (new, at) = others.iter().find_map(|it| Some((&it.spec, it.spec.path_of_member(&member, path)?)))?;
        let container = new.container_of(&at)?;
        let is_settled = match claimed {
            None => !at.is_kept_in(container),
            Some((_, data)) => container.mounts.iter().filter(|it| at.is_at(&it.target)).any(|mount| {
                mount.volume.anywhere || mount.claimed_source() == Some(data.storage.as_str())
            }),
        };
        let keep = claimed.and_then(|(claim, data)| how_to_keep(claim, data));
        let why = format!(
            "{member} would move there from the service {}, and could lose its data in {path}. {}. If the data may be lost, \
             add '{}: [{path}]' to its part of the file",
            old.spec.name,
            keep.unwrap_or_else(|| format!("Mount a named volume at {path}")),
            DISPOSABLE.key()
        );
        (!is_settled).then(|| Invalid::because("service", &new.name, why))
    })
}
