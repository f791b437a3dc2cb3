//! Finds the files of a project as Docker Compose does.

use std::{
    env,
    path::{Path, PathBuf},
};

use crate::{failure::Failure, out};

/// In Compose's order of preference.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];

pub(super) fn files() -> Result<Vec<PathBuf>, Failure> {
    if let Some(named) = env::var_os("COMPOSE_FILE").filter(|named| !named.is_empty()) {
        return Ok(env::split_paths(&named).collect());
    }
    let here = env::current_dir()?;
    let found = here.ancestors().find_map(in_directory).ok_or_else(|| {
        Failure::usage(format!("there is no {} in this directory or above it: name a file with -f", NAMES[0]))
    })?;
    let found: Vec<PathBuf> = found.iter().map(|file| file.strip_prefix(&here).unwrap_or(file).to_owned()).collect();
    // An override often holds the settings of a developer's machine, and a file above may be another project's.
    if found.len() > 1 || found[0].is_absolute() {
        let shown: Vec<String> = found.iter().map(|file| file.display().to_string()).collect();
        out::note(format!("reading {}; -f names other files", shown.join(" and ")));
    }
    Ok(found)
}

fn in_directory(directory: &Path) -> Option<Vec<PathBuf>> {
    let first = |names: [&str; 4]| names.into_iter().map(|name| directory.join(name)).find(|file| file.is_file());
    Some([first(NAMES)?].into_iter().chain(first(OVERRIDES)).collect())
}
