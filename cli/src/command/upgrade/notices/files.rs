//! The services with files that `up` has sent. Only their checkouts know which of these Git ignores, or others cannot read.

use shoal_common::service::Mount;
use shoal_flags::service::Spec;
use shoal_proto::pb;

use super::Notice;

pub(super) fn notices(services: &[pb::Service]) -> impl Iterator<Item = Notice> {
    let specs = Vec::from_iter(services.iter().filter_map(|it| Spec::try_from(it.spec.clone()?).ok()));
    let with = |has: fn(&Mount) -> bool| {
        specs
            .iter()
            .filter(|it| it.one_off_of().is_none() && it.mounts().any(has))
            .map(|it| it.name.to_string())
            .collect()
    };
    let copies = Notice::new(
        with(|it| it.merged_upload().is_some()),
        "from the next 'up' on, its writable directory gets no files that Git ignores, and 'up' is refused if a change cannot arrive",
        "to send such a path, also mount it, as in `./dist:/code/dist:ro`; if a task edits sent files, add `bind: {x-shoal-send: \
         tracked}`",
    );
    let private = Notice::new(
        with(|it| it.sent().is_some()),
        "from the next 'up' on, only the container's user can read the sent files that others cannot read in the checkout, unless Git \
         tracks them",
        "change each password that a site could serve from such a file; if a program needs one, run `chmod o+rX` on it",
    );
    copies.into_iter().chain(private)
}
