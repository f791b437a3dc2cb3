//! The services that start first, and may have a database. Only hosts of this release can tell.

use shoal_common::service::{Mount, UpdateOrder};
use shoal_flags::service::Spec;
use shoal_proto::pb;

use super::Notice;

pub(super) fn notice(services: &[pb::Service]) -> Option<Notice> {
    let may_have_data = |it: &Mount| {
        !it.read_only && (it.kept_source().is_some() || it.directory().is_some() || it.volume.backing.is_some())
    };
    let specs = services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok());
    let starts_first = |it: &Spec| [it.update.order, it.rollback.order].contains(&UpdateOrder::StartFirst);
    Notice::new(
        specs.filter(|it| starts_first(it) && it.mounts().any(may_have_data)).map(|it| it.name.to_string()).collect(),
        "if its host finds a database other than SQLite in its data, each update stops the old task first",
        "if that database is another service's, mount only the service's own directory, or add `:ro`",
    )
}
