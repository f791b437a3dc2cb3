//! What a release records about its project: the files that flags have named, so that a forgotten flag does not give production the
//! settings of staging; and the notes that its user has seen.

use sha2::{Digest as _, Sha256};
use shoal_client::{Client, projects};
use shoal_common::project::Project as Record;
use shoal_compose::{Diagnostic, service_name};
use shoal_flags::args::stack::Project;
use shoal_proto::pb;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use super::{
    files::{DOT_ENV, StackFiles},
    find,
};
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

/// The files that the next release records. Warns if the defaults have chosen others than the `last` release had.
pub(super) fn next(flags: &Project, files: &StackFiles, last: &pb::Project) -> pb::Project {
    let root = root(flags);
    let list = |flag: &str, named: &[PathBuf], default: Vec<PathBuf>, last: &Vec<String>| {
        if !named.is_empty() || last.is_empty() {
            return relative(named, root.as_deref());
        }
        if relative(&default, root.as_deref()) == *last {
            return last.clone();
        }
        let flags = Vec::from_iter(last.iter().map(|name| format!("{flag} {name}"))).join(" ");
        out::note(format!(
            "warning: the last release was made with '{flags}', and this command reads other files; if you have forgotten that, \
             press Ctrl-C, or run 'shoal stack rollback' afterwards"
        ));
        Vec::new()
    };
    pb::Project {
        files: list("-f", &flags.file, files.names(), &last.files),
        env_files: list("--env-file", &flags.env_file, vec![files.directory().join(DOT_ENV)], &last.env_files),
        notes: Vec::new(),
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
    let (mut flags, mut added) = (Project { project_name: Some(name.parse()?), ..given.clone() }, Vec::new());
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
    if added.is_empty() {
        return Ok(given.clone());
    }
    let added = added.join(" ");
    let loaded = find::project(&flags).and_then(|mut files| {
        files.activate(&Vec::from_iter(key.cloned()));
        files.named()
    });
    let is_deployed = key.is_none_or(|key| services.contains(&service_name(&name, key)));
    match loaded {
        Ok((loaded, _)) if is_deployed || key.is_some_and(|key| loaded.project.services.contains_key(key)) => {
            out::note(format!("using '{added}', as the last release of {name} did"));
            Ok(flags)
        }
        Err(why) if is_deployed => Err(Failure {
            message: format!(
                "{}\nthe last release of {name} was made with '{added}': name those files, or others",
                why.message
            ),
            ..why
        }),
        Ok(_) | Err(_) => Ok(given.clone()),
    }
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
