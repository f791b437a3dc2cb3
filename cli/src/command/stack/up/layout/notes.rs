//! Tells the user what a path becomes. A note that begins with `warning:` is repeated by each `up`, and any other is printed once.

use shoal_compose::SentPart;
use std::path::Path;

use super::{Found, Layout, Local, Place};

impl Layout<'_> {
    pub(super) fn note(&self, path: &Path, local: &Local, place: &Place) -> Option<String> {
        let shown = self.shown(path);
        let Place::Volume { name, subpath } = place else { return self.note_of_sent(path, local) };
        let is_new = !self.is_deployed(place);
        let is_whole = subpath.as_os_str().is_empty();
        let what = match is_whole {
            true => format!("the volume {name}"),
            false => format!("the directory {} of the volume {name}", subpath.display()),
        };
        if self.is_copy(place) && local.is_unsent() && *place != self.copy(path, local) && local.send.is_none() {
            return Some(format!("Git ignores all files of {shown}, so they are not sent; add :ro to send them"));
        }
        if *place == self.copy(path, local) {
            return match local.found() {
                Found::Nothing if local.send != Some(SentPart::Nothing) => {
                    Some(format!("warning: {shown} does not exist, so the volume {name} keeps its files"))
                }
                Found::Nothing | Found::EmptyDirectory | Found::Directory | Found::Data | Found::File => is_new.then(|| {
                    format!(
                        "{shown} is writable, so it is copied into the volume {name}, which ties its tasks to one host; add \
                         :ro if they only read it"
                    )
                }),
            };
        }
        let has_unsent_files = local.has_files() && !self.is_copy(place) && local.send.is_none();
        if is_whole && *name != self.names.volume(path, local.is_home) {
            Some(format!("warning: {shown} stays {what}, although a new one would not be named after a checkout"))
        } else if has_unsent_files {
            Some(format!("{shown} is {what} in the cluster, so its files here are not sent"))
        } else {
            is_new.then(|| format!("{shown} becomes {what}, on the host of its task"))
        }
    }

    fn note_of_sent(&self, path: &Path, local: &Local) -> Option<String> {
        let shown = self.shown(path);
        let differs = |name| format!("warning: {shown} is sent from here, and is not what the volume {name} has there");
        if let Some(Place::Volume { name, .. }) = self
            .in_outer_volumes(path, local)
            .into_iter()
            .next()
            .filter(|it| !self.is_copy(it) && !local.is_read_only_in_place)
        {
            return Some(differs(name));
        }
        if let Some(Place::Volume { name, .. }) = self.existing_copy(path, local) {
            return Some(differs(name));
        }
        local
            .is_written
            .then(|| format!("{shown} is sent, and so is read-only: add :ro to say so, or name a volume to keep data"))
    }

    /// The error for a new path that 'up' takes for data. It follows the name of the path.
    pub(super) fn looks_like_data(&self, path: &Path, local: &Local) -> String {
        let file = local.contents.evidence.as_ref().map(|it| self.names.shown(&path.join(it), local.is_home));
        format!(
            "is a writable directory that looks like a program's data, because of {}: name a volume and fill it with 'shoal volume \
             import', or add :ro to send the files. With 'bind: {{x-shoal-send: none}}' on its mount, the tasks start empty",
            file.unwrap_or_else(|| "its files".to_owned())
        )
    }
}
