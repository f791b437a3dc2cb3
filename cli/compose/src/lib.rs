//! Stack files: from the text of Compose files to a typed model.
//!
//! One loader reads version 3 of the format, which `docker stack deploy` takes, and today's Compose Specification.
//! Every key of both is in one table, [`KEYS`], which says what happens to it. So no key is dropped silently.
//!
//! This crate is pure. The caller gives the texts, the environment and a function that reads further files. The passes,
//! in their order:
//!
//! | Module | Pass |
//! |---|---|
//! | `parse` | YAML to a tree of text with positions; anchors, `<<`, limits against documents that expand |
//! | `interpolate` | `${NAME:-default}`, for each file |
//! | `canonical` | short forms to long forms, relative paths to absolute ones |
//! | `sources` | `extends`, `include`, and several files to one tree |
//! | `up` | only for `shoal up`: the project's name, `build`, the words of commands, and Compose's defaults |
//! | `check` | unknown, refused and ignored keys, as the table says |
//! | `normal` | profiles, `env_file`, and keys that say the same as others |
//! | `model` | the tree to typed values |
//! | `stack` | the names that the objects have in the cluster |
//! | `spec` | each service to the spec that flags build too |

mod canonical;
mod check;
mod command;
mod conflicts;
mod diagnostic;
mod dotenv;
mod emit;
mod forms;
#[cfg(test)]
mod fuzz;
mod group;
mod indent;
mod interpolate;
mod keys;
mod limits;
mod literal;
mod merge;
mod model;
mod normal;
mod parse;
mod read;
mod references;
mod shape;
mod sources;
mod spec;
mod stack;
#[cfg(test)]
mod tests;
mod tree;
mod up;
mod up_config;

use shoal_common::Invalid;
use std::{collections::BTreeMap, io};

pub use command::CommandLine;
pub use diagnostic::{Diagnostic, Position, Severity, Spanned};
pub use group::{Group, unfold};
pub use keys::KEYS;
pub use limits::MAX_FILE_BYTES;
pub use model::*;
pub use shape::{Key, Verdict};
pub use stack::{IMAGE_LABEL, NAMESPACE_LABEL, Stack};

use canonical::Directory;
use sources::Loader;
use tree::Node;

/// The text of a file, and the name under which errors mention it.
#[derive(Debug, Clone)]
pub struct Source {
    pub name: String,
    /// Without a byte order mark, as [`shoal_common::encoding::text`] returns it.
    pub text: String,
}

/// The context in which stack files are loaded: directory, environment and profiles.
#[derive(Debug, Clone, Default)]
pub struct Surroundings {
    /// The directory of the first file. Relative paths of all files start here. It should be absolute.
    pub directory: String,
    /// The environment of the process. It takes precedence over `env_files`.
    pub environment: BTreeMap<String, String>,
    /// `.env`, or the files of `--env-file`. Later ones take precedence.
    pub env_files: Vec<Source>,
    /// `--profile`; `*` means all. Without any, the variable `COMPOSE_PROFILES` names them.
    pub profiles: Vec<String>,
    /// The keys of services that are active whatever their profiles are.
    pub services: Vec<String>,
    /// If there are any, only these services and those that they need are checked. Of the others, only the mounts are read.
    pub checked: Vec<String>,
    pub dialect: Dialect,
}

/// Whose meaning a file has where Swarm and Compose differ.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Dialect {
    /// That of `docker stack deploy`.
    #[default]
    Swarm,
    /// That of `docker compose up`. The project always gets a name: this one, or else as Compose chooses it.
    Up { name: Option<String> },
}

/// Reads a file that a stack file mentions. It should fail with `FileTooLarge` after [`MAX_FILE_BYTES`].
pub type ReadFile<'a> = dyn Fn(&str) -> io::Result<Vec<u8>> + 'a;

#[derive(Debug)]
pub struct Loaded {
    pub project: Project,
    /// Notes on what works differently than the file says, or not at all. Each note appears once.
    pub notes: Vec<Diagnostic>,
    /// The keys of the services that no active profile has.
    pub inactive: Vec<String>,
    /// Under `up`: an error for each required dependency that the project lacks, with the key of the service that needs it.
    /// That service must not be deployed. Commands such as `down` and `logs` work all the same.
    pub missing_dependencies: Vec<(String, Diagnostic)>,
    /// The environment together with the files of variables.
    pub variables: BTreeMap<String, String>,
    tree: Node,
    directory: Directory,
}

impl Loaded {
    /// The project as one file in the long forms. [`load`] reads the same project from it.
    pub fn to_yaml(&self) -> String {
        emit::yaml(&self.tree, emit::Dollars::Doubled)
    }

    /// Like [`Self::to_yaml`], for the dialect of `shoal up`: with `build`, and with the relative paths of mounts.
    pub fn to_compose_yaml(&self) -> String {
        up_config::yaml(self.tree.clone(), &self.directory, self.variables.get("PWD").map_or("", String::as_str))
    }

    /// Turns the error for a service's spec into a diagnostic. It points to the refused value if the file contains it.
    pub fn refusal(&self, service: &Spanned<Service>, invalid: Invalid) -> Diagnostic {
        let mut services = self.tree.get("services").and_then(Node::as_map).into_iter().flatten();
        let found = services.find(|(_, node)| node.at == service.at);
        if let Some(refusal) = found.and_then(|(key, node)| restarting_job(key, node, &invalid)) {
            return refusal;
        }
        diagnostic::refusal(found.and_then(|(_, node)| node.place_of(&invalid.value)).unwrap_or(&service.at), invalid)
    }
}

/// A job often inherits `restart` from the settings that all services share, so the position alone does not name it.
fn restarting_job(key: &str, service: &Node, invalid: &Invalid) -> Option<Diagnostic> {
    let policy = service.get("deploy.restart_policy").filter(|_| invalid.field == "restart-condition")?;
    let at = &policy.get("condition")?.at;
    // A policy that was made from the key `restart` has only that key's position.
    let keys = match *at == policy.at {
        true => r#"`restart: "no"` or `restart: on-failure`"#,
        false => "`condition: none` or `condition: on-failure` under `deploy.restart_policy`",
    };
    let problem = format!("the service {key} is a job, which does not restart after it has completed");
    Some(diagnostic::error(at, problem, format!("give {key} its own {keys}")))
}

/// Reads the files of `-c`, in their order. On failure, the diagnostics contain the notes too.
pub fn load(files: &[Source], around: &Surroundings, read: &ReadFile<'_>) -> Result<Loaded, Vec<Diagnostic>> {
    let mut loader = Loader::new(around, read, true);
    if let Dialect::Up { name } = &around.dialect {
        let name = up::project_name(name.as_deref(), files, around, Loader::new(around, read, true));
        loader.variables.insert(up::PROJECT_NAME.to_owned(), name);
    }
    let mut tree = loader.merged(files);
    // After a limit was exceeded, the tree is incomplete, so further diagnostics would mislead.
    if let Err(excess) = loader.budget.check() {
        loader.report.add(excess);
        return Err(loader.report.finish());
    }
    let mut fixed = normal::fixed_addresses(&tree);
    let inactive = normal::activate(&mut tree, around, &mut loader);
    up::outline_unchecked(tree.slot("services").keys(), &around.checked);
    match around.dialect {
        Dialect::Swarm => {}
        Dialect::Up { .. } => up::translate(&mut tree, around, &mut loader),
    }
    check::check(keys::root(), &mut tree, &mut loader.report);
    let missing_dependencies = normal::normalize(&mut tree, &inactive, &mut loader);
    let mut project = read::root::<Project>(tree.clone(), &mut loader.report);
    if let Some(project) = &mut project {
        if !loader.is_up() {
            references::open_circles(project, &mut loader.report);
        }
        project.networks.iter_mut().for_each(|(key, it)| it.value.spared = fixed.remove(key).unwrap_or_default());
        references::check(project, &mut loader.report);
    }
    match (project, loader.report.finish()) {
        (Some(project), notes) if notes.iter().all(|d| d.severity == Severity::Note) => {
            let (inactive, directory) = (inactive.into_keys().collect(), Directory::of(around));
            Ok(Loaded { project, notes, inactive, missing_dependencies, variables: loader.variables, tree, directory })
        }
        (_, diagnostics) => Err(diagnostics),
    }
}

/// The environment together with the files of variables. [`load`] reports their mistakes.
pub fn variables(around: &Surroundings) -> BTreeMap<String, String> {
    Loader::new(around, &|_| Err(io::ErrorKind::NotFound.into()), true).variables
}

/// Merges the files into YAML without replacing their variables, for `stack config --skip-interpolation`.
pub fn merge(files: &[Source], around: &Surroundings, read: &ReadFile<'_>) -> Result<String, Vec<Diagnostic>> {
    let mut loader = Loader::new(around, read, false);
    let tree = loader.merged(files);
    let diagnostics = loader.report.finish();
    if diagnostics.iter().any(|d| d.severity == Severity::Error) {
        return Err(diagnostics);
    }
    Ok(emit::yaml(&tree, emit::Dollars::AsTheyAre))
}
