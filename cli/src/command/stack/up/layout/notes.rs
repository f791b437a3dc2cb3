//! Tells the user what a path becomes. A note that begins with `warning:` is repeated by each `up`, and any other is printed once.

use shoal_compose::SentPart;
use std::path::Path;

use super::{Found, Layout, Local, Place, SEND_ALL};

impl Layout<'_> {
    pub(super) fn note(&self, path: &Path, local: &Local, place: &Place) -> Option<String> {
        let shown = self.shown(path);
        let Place::Volume { name, subpath } = place else { return self.note_of_sent(path, local) };
        let is_new = !self.deployed.mounts_of(name).any(|it| Path::new(&it.volume.subpath) == subpath);
        let is_whole = subpath.as_os_str().is_empty();
        let what = match is_whole {
            true => format!("the volume {name}"),
            false => format!("the directory {} of the volume {name}", subpath.display()),
        };
        let earlier = self
            .existing(path, local)
            .ok()
            .flatten()
            .filter(|it| is_new && it != name && local.send == Some(SentPart::All));
        if let Some(earlier) = earlier {
            return Some(format!(
                "warning: {shown} becomes {what}; what tasks have written so far stays in the volume {earlier}"
            ));
        }
        if self.is_copy(place) && local.is_unsent() && local.send.is_none() {
            // A path has a copy of its own only if its files were once sent.
            let weight = if *place == self.copy(path, local) { "warning: " } else { "" };
            return Some(format!(
                "{weight}Git ignores all files of {shown}, so they are not sent; {SEND_ALL} sends them, and none ends this message"
            ));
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
        let has_unsent_files =
            (local.has_files() || local.found() == Found::File) && !self.is_copy(place) && local.send.is_none();
        // What looks like the data of a run on this machine is no change that the user waits for.
        let code = local.contents.tracked.as_ref().or(local
            .contents
            .unignored
            .as_ref()
            .filter(|_| local.found() != Found::Data));
        if let Some(file) = code.filter(|_| has_unsent_files) {
            Some(format!(
                "warning: {} has not arrived, because {shown} is {what}, which takes no files; 'shoal compose cp' copies them there. \
                 With {SEND_ALL}, they go into a new volume, and x-shoal-send: none ends this warning",
                self.names.shown(&path.join(file), local.is_home)
            ))
        } else if is_whole && *name != self.names.volume(path, local.is_home) {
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
        if let Some(Place::Volume { name, .. }) =
            self.in_outer_volumes(path, local).into_iter().next().filter(|it| !self.is_copy(it))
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
             import', or add :ro to send the files. With {SEND_ALL} the tasks get a writable copy, and with x-shoal-send: none they \
             start empty",
            file.unwrap_or_else(|| "its files".to_owned())
        )
    }
}
