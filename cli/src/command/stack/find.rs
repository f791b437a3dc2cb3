//! Finds the files of a project as Docker Compose does.

use shoal_compose::Dialect;
use shoal_flags::args::stack::{Files, Project};
use std::{
    env,
    path::{Path, PathBuf},
};

use super::files::{DOT_ENV, StackFiles, variables};
use crate::{failure::Failure, out};

/// In Compose's order of preference.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

pub(super) fn project(a: &Project) -> Result<StackFiles, Failure> {
    let mut files =
        Files { compose_file: a.file.clone(), env_file: a.env_file.clone(), profile: a.profile.clone(), strict: false };
    if files.compose_file.is_empty() {
        let here = dot_env(a);
        files.compose_file = match named(if here.is_empty() { &a.env_file } else { &here })? {
            Some(named) => {
                // The file that has named the project's files still counts if they are in another directory.
                let beside = Some(named[0].with_file_name(DOT_ENV)).filter(|it| it.is_file() && !here.contains(it));
                files.env_file.extend(beside.filter(|_| !here.is_empty()).into_iter().chain(here));
                named
            }
            None => nearest()?,
        };
    }
    StackFiles::read_as(&files, Dialect::Up { name: a.project_name.as_ref().map(ToString::to_string) })
}

/// The files of `COMPOSE_FILE`, if it is set. There is at least one.
fn named(env_files: &[PathBuf]) -> Result<Option<Vec<PathBuf>>, Failure> {
    let variables = variables(env_files)?;
    let set = |name: &str| variables.get(name).map(String::as_str).filter(|value| !value.is_empty());
    let separator = set("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    Ok(set("COMPOSE_FILE").map(|named| named.split(separator).map(PathBuf::from).collect()))
}

fn nearest() -> Result<Vec<PathBuf>, Failure> {
    let here = env::current_dir()?;
    let found = here.ancestors().find_map(in_directory).ok_or_else(|| {
        Failure::usage(format!("there is no {} in this directory or above it: name a file with -f", NAMES[0]))
    })?;
    let found: Vec<PathBuf> = found.iter().map(|file| file.strip_prefix(&here).unwrap_or(file).to_owned()).collect();
    // A file above may be another project's.
    if found[0].is_absolute() {
        out::note(reading(&found));
    }
    Ok(found)
}

/// A note if the defaults have added an override, which often holds the settings of a developer's machine.
pub(super) fn override_note(a: &Project, files: &StackFiles) -> Option<String> {
    let names = files.names();
    (a.file.is_empty() && names.len() > 1 && names[0].is_relative() && !is_named_by_variable(a))
        .then(|| reading(&names))
}

fn reading(files: &[PathBuf]) -> String {
    format!(
        "reading {}; -f names other files",
        Vec::from_iter(files.iter().map(|it| it.display().to_string())).join(" and ")
    )
}

/// The directory of the files that the defaults choose.
pub(super) fn nearest_directory() -> Option<PathBuf> {
    env::current_dir().ok()?.ancestors().find(|it| in_directory(it).is_some()).map(Path::to_owned)
}

/// Whether `COMPOSE_FILE` is set.
pub(super) fn is_named_by_variable(a: &Project) -> bool {
    let here = dot_env(a);
    named(if here.is_empty() { &a.env_file } else { &here }).is_ok_and(|files| files.is_some())
}

fn dot_env(a: &Project) -> Vec<PathBuf> {
    Vec::from_iter(Some(PathBuf::from(DOT_ENV)).filter(|it| a.env_file.is_empty() && it.is_file()))
}

fn in_directory(directory: &Path) -> Option<Vec<PathBuf>> {
    let first = |names: [&str; 4]| names.into_iter().map(|name| directory.join(name)).find(|file| file.is_file());
    Some([first(NAMES)?].into_iter().chain(first(OVERRIDES)).collect())
}

/// The name of the service that has this key in the project of the current directory.
pub(in crate::command) fn service_here(key: &str) -> Option<String> {
    let (_, stack) = project(&Project::default()).ok()?.named().ok()?;
    Some(shoal_common::service::service_name(&stack.name, key))
}

/// `db` and `1` of `db.1`. `None` unless the name ends in a slot.
pub(in crate::command) fn split_slot(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once('.')
        .filter(|(_, slot)| slot.strip_prefix("node-").unwrap_or(slot).parse::<u64>().is_ok_and(|n| n > 0))
}
