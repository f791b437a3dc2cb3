//! Refuses a layout in which a container would lack files or data that it has had, or that its user has added.

use shoal_common::{
    Invalid,
    service::{Mount, MountSource},
};
use shoal_flags::service::Spec;
use std::path::Path;

use super::{Found, Layout, Local, Place};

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

    /// Refuses a file that cannot arrive, because its directory is a volume that takes none.
    pub(super) fn refuse_unsent_code(&self, path: &Path, place: &Place) -> Option<String> {
        let (local, volume) = (&self.locals[path], place.volume().filter(|_| !self.is_copy(place))?);
        let (_, target) = local.users.first().filter(|_| local.is_chosen && local.send.is_none())?;
        let is_decided = |inner: &Path| match self.places.get(inner) {
            Some(Place::Sent) => self.locals[inner].is_read_only_in_place,
            place => place.is_some(),
        };
        let has_own_mount =
            |file: &Path| file.ancestors().any(|it| it.file_name().is_some() && is_decided(&path.join(it)));
        let file = local.contents.code(path, &|it| local.keeps(it) || has_own_mount(it))?;
        let (shown, own) = (self.shown(path), self.names.shown(&path.join(&file), local.is_home));
        Some(format!(
            "{own} cannot arrive, because {shown} is the volume {volume}, which takes no files. To send it, add \
             '{own}:{}:ro' to each service that mounts {shown}. To send nothing, write the mount as '{{type: bind, source: {shown}, target: {target}, bind: \
             {{x-shoal-send: none}}}}'",
            Path::new(target).join(&file).display()
        ))
    }

    /// Refuses a new read-only mount of ignored files inside a copy. They may be a build of this machine, or what a run here has left
    /// where tasks write. The error follows the name of the path.
    pub(super) fn refuse_ignored_reader(&self, path: &Path, local: &Local, place: &Place) -> Option<String> {
        let is_open = local.send.is_none() && !local.keeps(Path::new("")) && !self.is_deployed(place);
        let is_ignored = local.has_files() && local.contents.unignored.is_none();
        let (outer, writer) = self.written_around(path, place).filter(|_| self.is_copy(place) && !local.is_written)?;
        let at = Path::new(&writer.users.first()?.1).join(path.strip_prefix(outer).ok()?);
        let (shown, outer, at) = (self.shown(path), self.shown(outer), at.display());
        (is_open && is_ignored).then(|| {
            format!(
                "is ignored by Git, and lies in the writable {outer}. To send your files, add '{shown}:{at}:ro' to each service \
                 that mounts {outer}. If the tasks write them, give one of these 'x-shoal-keep: [{at}]'"
            )
        })
    }

    /// Refuses a volume where the deployed service has sent files that this machine lacks.
    pub(super) fn refuse_replacement(&self, path: &Path, spec: &Spec, target: &str) -> Result<(), Invalid> {
        let is_new = self.places[path].volume().is_some_and(|name| !self.deployed.volumes().contains(name));
        let is_lost = |had: &Mount| had.sent().is_some() && (is_new || matches!(had.source, MountSource::Sent(_)));
        let is_missing = self.locals[path].found() == Found::Nothing && self.places[path] != Place::Sent;
        if !(is_missing
            && !self.locals[path].keeps(Path::new(""))
            && self.deployed.mount_at(spec, target).is_some_and(is_lost))
        {
            return Ok(());
        }
        let why = format!(
            "{} does not exist, so it would lose its files at {target}: create it, or correct the path",
            self.shown(path)
        );
        Err(Invalid::because("service", &spec.name, why))
    }
}
