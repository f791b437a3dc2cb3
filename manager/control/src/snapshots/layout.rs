//! Whether a task would find the files of another volume where the snapshot's own task had them. A restore replaces whole
//! volumes, so it would not if the two mount different subpaths.

use shoal_common::{
    Name, path_volume,
    service::{Mount, VolumeName},
    upload::SENT_ENTRY,
};
use shoal_state::State;
use std::path::Path;

use super::catalog::Found;

/// Judges the restore of `found` into a volume of a service, which has that volume at `path`. Returns a warning if the
/// subpaths differ. It refuses instead if `up` has chosen the service's subpath, because the user cannot have meant it then.
pub(super) fn check(
    state: &State,
    service: &Name,
    (volume, path): (&VolumeName, Option<&str>),
    found: &Found<'_>,
) -> Result<Option<String>, String> {
    let own = path.and_then(|path| mount(state, service, volume, path)).filter(|_| found.name != *volume);
    let Some(own) = own else { return Ok(None) };
    let wanted = own.volume.subpath.as_str();
    let source = found.path.as_deref().and_then(|path| mount(state, found.stored.service, &found.name, path));
    let saved = match (source, path_volume::is_copy(found.name.as_str()), Path::new(wanted).starts_with(SENT_ENTRY)) {
        (Some(source), ..) => source.volume.subpath.as_str(),
        // The source is gone or has changed, so only the kind of its volume is known.
        (None, true, false) => SENT_ENTRY,
        (None, false, true) if path_volume::is_copy(volume.as_str()) => "",
        (None, ..) => return Ok(None),
    };
    if Path::new(saved) == Path::new(wanted) {
        return Ok(None);
    }
    let (id, path) = (&found.stored.listed.snapshot.id, &own.target);
    let difference = format!(
        "snapshot {id} has the files of {path} in {}, but {service} mounts {}, so it will not find them there",
        place(&found.name, saved),
        place(volume, wanted)
    );
    if !path_volume::is_of_path(volume.as_str()) {
        return Ok(Some(difference));
    }
    let remedy = match saved {
        "" => format!("mount a named volume at {path} instead"),
        SENT_ENTRY => format!("give the mount at {path} 'bind: {{x-shoal-send: all}}'"),
        other => format!("mount a named volume at {path} instead, which gets the files in its directory {other}"),
    };
    Err(format!("{difference}; {remedy}, run 'shoal up', and restore again"))
}

fn mount<'s>(state: &'s State, service: &Name, volume: &VolumeName, path: &str) -> Option<&'s Mount> {
    let mut mounts = state.services.named(service.as_str())?.spec.mounts();
    mounts.find(|it| it.target == path && it.kept_source() == Some(volume.as_str()))
}

fn place(volume: &VolumeName, subpath: &str) -> String {
    match subpath {
        "" => format!("the top directory of volume {volume}"),
        _ => format!("the directory {subpath} of volume {volume}"),
    }
}
