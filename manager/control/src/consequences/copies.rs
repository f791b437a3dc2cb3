//! Changes of writable copies that only their clients would otherwise refuse.

use shoal_common::{Invalid, service::Mount};
use shoal_state::{Service, State};

/// Refuses a new one-off command that would change the files of a service. That would be a release without its jobs.
pub(super) fn of_one_off(new: &Service, [before, after]: [&State; 2]) -> Option<Invalid> {
    new.spec.one_off_of()?;
    let mut changed = new.spec.mounts().filter_map(Mount::copy).filter(|(path, _)| {
        after.copies.get(path).is_some_and(|now| {
            *now.upload() != now.released.upload && before.copies.get(path).is_none_or(|it| it.upload() != now.upload())
        })
    });
    let servers = || before.services.values().filter(|it| it.spec.job.as_ref().is_none_or(|it| it.schedule.is_some()));
    changed.find_map(|(path, _)| {
        let user = servers().find(|it| it.spec.mounts().any(|it| it.kept_source() == Some(path.volume.as_str())))?;
        let why = format!(
            "it would change the files that {} has in the volume {}; send them with 'shoal up', or run the command without --build",
            user.spec.name, path.volume
        );
        Some(Invalid::because("service", &new.spec.name, why))
    })
}
