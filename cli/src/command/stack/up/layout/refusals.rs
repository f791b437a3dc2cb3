//! Refuses a layout in which a container would lack files or data that it has had.

use shoal_common::{Invalid, service::Mount};
use shoal_flags::service::Spec;
use std::path::Path;

use super::{Found, Layout, Place};

impl Layout<'_> {
    /// Under Compose, a mount of `outer` shows all that earlier files, or other profiles, have written inside it. Such a
    /// path has a volume of its own, whose name does not tell the path exactly. So the user has to name it.
    pub(super) fn refuse_hidden_volumes(
        &self,
        outer: &Path,
        (spec, target): (&Spec, &str),
        (given, inner): (&[Spec], &[Mount]),
    ) -> Result<(), Invalid> {
        let (place, local) = (&self.places[outer], &self.locals[outer]);
        let before = Vec::from_iter(self.deployed.service(spec).into_iter().flat_map(Spec::mounts));
        let is_new = !before.iter().any(|it| it.target == target && it.kept_source() == place.volume())
            && place.volume().is_none_or(|name| !self.deployed.volumes().contains(name));
        let is_lost = |volume: &&str| {
            let was_below =
                |it: &&Mount| it.kept_source() == Some(*volume) && Path::new(&it.target).starts_with(target);
            // Files that are sent have nothing to do with a volume that no service uses any more.
            let matters = match place {
                Place::Sent => is_new && self.deployed.is_mounted(volume),
                Place::Volume { .. } => is_new || before.iter().any(was_below),
            };
            local.found() != Found::File
                && self.names.may_be_inside(volume, outer, local.is_home)
                && matters
                && self.places.values().all(|place| place.volume() != Some(volume))
                && given.iter().flat_map(Spec::mounts).chain(inner).all(|mount| mount.kept_source() != Some(volume))
        };
        let Some(volume) = self.deployed.volumes().into_iter().find(is_lost) else { return Ok(()) };
        let (outer, target) = (self.shown(outer), target.trim_end_matches('/'));
        let why = format!(
            "its mount of {outer} would lack the files of the volume {volume}, which was made for a path inside it. To \
             keep them, also mount that path, as in '{}/PATH:{target}/PATH'. If they are not needed, first remove \
             the services that use that volume, and then the volume",
            outer.trim_end_matches('/')
        );
        Err(Invalid::because("service", &spec.name, why))
    }

    /// Refuses a new volume where the deployed service has sent files that this machine lacks.
    pub(super) fn refuse_replacement(&self, path: &Path, spec: &Spec, target: &str) -> Result<(), Invalid> {
        let is_new = self.places[path].volume().is_some_and(|name| !self.deployed.volumes().contains(name));
        let was_sent = self.deployed.mount_at(spec, target).is_some_and(|had| had.sent().is_some());
        if !(is_new && was_sent && self.locals[path].found() == Found::Nothing) {
            return Ok(());
        }
        let why = format!(
            "{} does not exist, so it would lose its files at {target}: create it, or correct the path",
            self.shown(path)
        );
        Err(Invalid::because("service", &spec.name, why))
    }
}
