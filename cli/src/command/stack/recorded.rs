//! What a release records about its project: the files that flags have named, so that a forgotten flag does not give production the
//! settings of staging; and the notes that its user has seen.

use sha2::{Digest as _, Sha256};
use shoal_client::{Client, projects};
use shoal_common::project::Project as Record;
use shoal_common::service::service_name;
use shoal_compose::Diagnostic;
use shoal_flags::args::stack::Project;
use shoal_proto::pb;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::find;
use crate::{failure::Failure, out};

/// The directory to which recorded names are relative. It is the same with and without `-f`, as far as that can be.
fn root(flags: &Project) -> Option<PathBuf> {
    let Some(first) = flags.file.first() else { return find::nearest_directory() };
    let first = real(first)?;
    find::nearest_directory().filter(|it| first.starts_with(it)).or_else(|| Some(first.parent()?.to_owned()))
}

/// A file that is itself a link keeps its name.
fn real(file: &Path) -> Option<PathBuf> {
    Some(std::path::absolute(file).ok()?.parent()?.canonicalize().ok()?.join(file.file_name()?))
}

/// Nothing, if one of them lies outside of the project.
fn relative(files: &[PathBuf], root: Option<&Path>) -> Vec<String> {
    let name =
        |file: &PathBuf| Some(real(file).filter(|it| it.is_file())?.strip_prefix(root?).ok()?.to_str()?.to_owned());
    files.iter().map(name).collect::<Option<Vec<_>>>().filter(|all| Record::can_record(all)).unwrap_or_default()
}

/// The files that the next release records.
pub(super) fn next(flags: &Project) -> pb::Project {
    let root = root(flags);
    let [files, env_files] = [&flags.file, &flags.env_file].map(|named| relative(named, root.as_deref()));
    pb::Project { files, env_files, notes: Vec::new() }
}

/// A command's flags, with the files of the last release where they name none.
#[derive(Debug)]
pub(super) struct Recorded {
    pub(super) flags: Project,
    stack: String,
    /// What was added, as a user would type it.
    added: String,
}

impl Recorded {
    /// `None` if there is nothing to add.
    pub(super) fn of(given: &Project, stack: &str, last: &pb::Project) -> Option<Self> {
        let (mut flags, mut added) = (Project { project_name: stack.parse().ok(), ..given.clone() }, Vec::new());
        let (root, has_files) =
            (root(given).unwrap_or_default(), !given.file.is_empty() || find::is_named_by_variable(given));
        for (flag, is_named, names, into) in [
            ("-f", has_files, &last.files, &mut flags.file),
            ("--env-file", !given.env_file.is_empty(), &last.env_files, &mut flags.env_file),
        ] {
            for name in names.iter().filter(|_| !is_named) {
                into.push(root.join(name));
                added.push(format!("{flag} {name}"));
            }
        }
        (!added.is_empty()).then(|| Self { flags, stack: stack.to_owned(), added: added.join(" ") })
    }

    /// Says which files were `read`, in a note or in the error.
    pub(super) fn announce<T>(&self, read: Result<T, Failure>) -> Result<T, Failure> {
        let Self { stack, added, .. } = self;
        let read = read.map_err(|why| Failure {
            message: format!(
                "{}\nthe last release of {stack} was made with '{added}': name those files, or others",
                why.message
            ),
            ..why
        })?;
        out::note(format!("using '{added}', as the last release of {stack} did"));
        Ok(read)
    }
}

/// Adds the files of the deployed release where the flags name none. They stay as they are for a service that only the default
/// files have, which is not deployed.
pub(super) async fn flags(client: &Client, given: &Project, key: Option<&String>) -> Result<Project, Failure> {
    let name = match &given.project_name {
        Some(name) => name.to_string(),
        None => find::project(given)?.named()?.1.name,
    };
    let Some(pb::Stack { project: Some(last), services, .. }) = projects::stack(client, &name).await? else {
        return Ok(given.clone());
    };
    let Some(recorded) = Recorded::of(given, &name, &last) else { return Ok(given.clone()) };
    let loaded = find::project(&recorded.flags).and_then(|mut files| {
        files.activate(&Vec::from_iter(key.cloned()));
        files.named()
    });
    let has_it = |key: &String| {
        services.contains(&service_name(&name, key))
            || loaded.as_ref().is_ok_and(|(loaded, _)| loaded.project.services.contains_key(key))
    };
    if !key.is_none_or(has_it) {
        return Ok(given.clone());
    }
    recorded.announce(loaded)?;
    Ok(recorded.flags)
}

/// Prints each note about a project only if its last release did not have it.
#[derive(Debug, Default)]
pub(super) struct Notes {
    seen: BTreeSet<u32>,
    present: BTreeSet<u32>,
}

impl Notes {
    pub(super) fn after(last: &pb::Project) -> Self {
        Self { seen: last.notes.iter().copied().collect(), present: BTreeSet::new() }
    }

    pub(super) fn once(&mut self, text: &str) {
        self.print_unless_seen(text, text);
    }

    /// Its position does not count, because an edit elsewhere moves it.
    pub(super) fn of_file(&mut self, note: &Diagnostic) {
        self.print_unless_seen(&format!("{} {} {}", note.problem, note.advice, note.more), &note.to_string());
    }

    fn print_unless_seen(&mut self, key: &str, text: &str) {
        let digest = Sha256::digest(key).iter().take(4).fold(0, |digest, byte| digest << 8 | u32::from(*byte));
        if self.present.insert(digest) && !self.seen.contains(&digest) {
            out::note(text);
        }
    }

    /// For the next release. One that has only some of the services keeps the notes of the others.
    pub(super) fn digests(&self, is_partial: bool) -> Vec<u32> {
        let earlier = self.seen.difference(&self.present).filter(|_| is_partial);
        self.present.iter().chain(earlier).copied().take(Record::NOTES_MAX).collect()
    }
}
