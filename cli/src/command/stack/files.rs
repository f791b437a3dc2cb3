//! Reads stack files. `stack config`, `diff` and `deploy` check them in the same way.

use shoal_common::Name;
use shoal_compose::{
    Diagnostic, Dialect, Loaded, MAX_FILE_BYTES, Payload, Severity, Source, Spanned, Stack, Surroundings,
};
use shoal_flags::{
    args::stack::Files,
    bounded::{read_at_most, text_at_most},
};
use shoal_proto::pb;
use std::{
    cell::RefCell,
    collections::BTreeMap,
    env, fs,
    io::{self, stdin},
    path::{Path, PathBuf},
    sync::LazyLock,
};

use super::request::{Content, Draft, deployment, draft};
use crate::{failure::Failure, out};

/// The file beside a stack file that sets variables for it.
pub(super) const DOT_ENV: &str = ".env";
/// The placeholder name for checking a file whose stack has no name yet.
const ANY_STACK: &str = "stack";

/// The stack files, with their directory and their variables.
pub(super) struct StackFiles {
    sources: Vec<Source>,
    around: Surroundings,
    /// Notes count as errors.
    is_strict: bool,
}

/// The notes and errors that a deploy would report for a file without variables.
pub(in crate::command) fn findings(source: Source, directory: &Path, stack: &Name) -> Vec<Diagnostic> {
    let around = Surroundings { directory: directory.to_string_lossy().into_owned(), ..Surroundings::default() };
    let found = shoal_compose::load(&[source], &around, &read).and_then(|loaded| {
        let stack = loaded.project.clone().in_stack(stack.as_str())?;
        let (_, notes) = deployment(&loaded, &stack, &|file| file.read(&file.at, &around.environment, &read))?;
        Ok([loaded.notes, stack.notes, notes].concat())
    });
    found.unwrap_or_else(|errors| errors)
}

impl StackFiles {
    pub(super) fn read(files: &Files) -> Result<Self, Failure> {
        Self::read_as(files, Dialect::Swarm)
    }

    pub(super) fn read_as(files: &Files, dialect: Dialect) -> Result<Self, Failure> {
        let sources: Vec<Source> = files.compose_file.iter().map(|path| source(path)).collect::<Result<_, _>>()?;
        let first = files.compose_file.first().map_or(Path::new("-"), PathBuf::as_path);
        let directory = if first == Path::new("-") { Path::new("") } else { first.parent().unwrap_or(Path::new("")) };
        let directory = std::path::absolute(if directory.as_os_str().is_empty() { Path::new(".") } else { directory })?;
        let beside = directory.join(DOT_ENV);
        let env_files = match files.env_file.as_slice() {
            [] if beside.is_file() => {
                // Compose always reads the file, and Swarm never does.
                if dialect == Dialect::Swarm {
                    out::note(format!("variables come from {} too", beside.display()));
                }
                vec![source(&beside)?]
            }
            given => given.iter().map(|path| source(path)).collect::<Result<_, _>>()?,
        };
        let (directory, profiles) = (directory.to_string_lossy().into_owned(), files.profile.clone());
        let around = Surroundings {
            directory,
            environment: environment(),
            env_files,
            profiles,
            services: Vec::new(),
            checked: Vec::new(),
            dialect,
        };
        Ok(Self { sources, around, is_strict: files.strict })
    }

    /// Merges the files into one, without substituting variables.
    pub(super) fn merged(&self) -> Result<String, Failure> {
        shoal_compose::merge(&self.sources, &self.around, &read).map_err(failed)
    }

    /// Merges the files into one, and fails if a deploy would refuse it. A secret or config whose file does not
    /// exist yet is only a note.
    pub(super) fn checked(&self) -> Result<String, Failure> {
        let missing = RefCell::new(Vec::new());
        let note = |why: Diagnostic| missing.borrow_mut().push(Diagnostic { severity: Severity::Note, ..why });
        let (loaded, ..) = self.load(ANY_STACK, &|file| Ok(self.content(file).map_err(note).unwrap_or_default()))?;
        self.note(&missing.into_inner())?;
        Ok(loaded.to_yaml())
    }

    pub(super) fn request(&self, stack: &Name) -> Result<(Stack, pb::DeployStackRequest), Failure> {
        let (_, stack, request) = self.load(stack.as_str(), &|file| self.content(file))?;
        Ok((stack, request))
    }

    pub(super) fn directory(&self) -> &Path {
        Path::new(&self.around.directory)
    }

    pub(super) fn home(&self) -> Option<&Path> {
        self.around.environment.get("HOME").map(Path::new)
    }

    /// Makes these services active, whatever their profiles are.
    pub(super) fn activate(&mut self, keys: &[String]) {
        self.around.services.extend_from_slice(keys);
    }

    /// See [`Surroundings::checked`].
    pub(super) fn check_only(&mut self, keys: &[String]) {
        self.around.checked.extend_from_slice(keys);
    }

    /// The paths of the Compose files.
    pub(super) fn names(&self) -> Vec<PathBuf> {
        self.sources.iter().map(|source| PathBuf::from(&source.name)).collect()
    }

    /// Loads a project that has its own name, and prints no note.
    pub(super) fn named(&self) -> Result<(Loaded, Stack), Failure> {
        let loaded = shoal_compose::load(&self.sources, &self.around, &read).map_err(failed)?;
        let name = loaded.project.name.as_ref().map_or("", |name| name.as_str());
        name.parse::<Name>()
            .map_err(|why| Failure::usage(format!("{}; give the stack a name with -p", why.at("project"))))?;
        let stack = loaded.project.clone().in_stack(name).map_err(failed)?;
        Ok((loaded, stack))
    }

    /// As in Compose, secrets and configs that no service has are left out. The draft may have refusals, which the caller shows
    /// together with its own.
    pub(super) fn project(&self, say: &mut dyn FnMut(&Diagnostic)) -> Result<(Loaded, Stack, Draft), Failure> {
        let (loaded, mut stack) = self.named()?;
        let shoal_compose::Project { services, secrets, configs, .. } = &mut stack.project;
        secrets.retain(|name, _| services.values().any(|service| service.uses_secret(name)));
        configs.retain(|name, _| services.values().any(|service| service.uses_config(name)));
        let draft = draft(&stack, &|file| file.read(&file.at, &loaded.variables, &read));
        loaded.notes.iter().chain(&stack.notes).chain(&draft.notes).for_each(say);
        Ok((loaded, stack, draft))
    }

    /// Returns a warning for each bind mount from the stack's directory or the user's home. `./site` and `~/site` have
    /// become paths of this machine, which a remote cluster is unlikely to have.
    pub(super) fn local_binds(&self, request: &pb::DeployStackRequest) -> Vec<String> {
        let own = [&self.around.directory].into_iter().chain(self.around.environment.get("HOME"));
        let is_local =
            |source: &str| own.clone().any(|dir| dir != "/" && !dir.is_empty() && Path::new(source).starts_with(dir));
        let mut warnings = Vec::new();
        for service in &request.services {
            let mounts = service.container.iter().flat_map(|container| &container.mounts);
            warnings.extend(mounts.filter(|mount| mount.r#type == "bind" && is_local(&mount.source)).map(|mount| {
                format!(
                    "{} mounts {} of its host, not of this machine: to send a file, make it a config",
                    service.name, mount.source
                )
            }));
        }
        warnings
    }

    fn content(&self, file: &Spanned<Payload>) -> Result<Vec<u8>, Diagnostic> {
        file.read(&file.at, &self.around.environment, &read)
    }

    fn load(&self, stack: &str, content: &Content<'_>) -> Result<(Loaded, Stack, pb::DeployStackRequest), Failure> {
        let loaded = shoal_compose::load(&self.sources, &self.around, &read).map_err(failed)?;
        self.note(&loaded.notes)?;
        let stack = loaded.project.clone().in_stack(stack).map_err(failed)?;
        self.note(&stack.notes)?;
        let (request, notes) = deployment(&loaded, &stack, content).map_err(failed)?;
        self.note(&notes)?;
        Ok((loaded, stack, request))
    }

    fn note(&self, notes: &[Diagnostic]) -> Result<(), Failure> {
        if self.is_strict && !notes.is_empty() {
            return Err(failure(notes));
        }
        notes.iter().for_each(|note| out::note(note.to_string()));
        Ok(())
    }
}

fn environment() -> BTreeMap<String, String> {
    env::vars_os().filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?))).collect()
}

/// The environment together with these files of variables.
pub(super) fn variables(env_files: &[PathBuf]) -> Result<BTreeMap<String, String>, Failure> {
    let env_files = env_files.iter().map(|path| source(path)).collect::<Result<_, _>>()?;
    Ok(shoal_compose::variables(&Surroundings { environment: environment(), env_files, ..Surroundings::default() }))
}

fn source(path: &Path) -> Result<Source, Failure> {
    /// `up` loads a project again if its last release has recorded further files.
    static INPUT: LazyLock<Result<String, String>> =
        LazyLock::new(|| text_at_most(stdin(), MAX_FILE_BYTES).map_err(|error| error.to_string()));
    let (name, text) = match path == Path::new("-") {
        true => ("standard input".to_owned(), INPUT.clone()),
        false => {
            let text = fs::File::open(path).and_then(|file| text_at_most(file, MAX_FILE_BYTES));
            (path.display().to_string(), text.map_err(|error| error.to_string()))
        }
    };
    let text = text.map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    Ok(Source { name, text })
}

fn read(path: &str) -> io::Result<Vec<u8>> {
    read_at_most(fs::File::open(path)?, MAX_FILE_BYTES)
}

/// Prints the notes first, so that the word "error" stands before an error.
pub(super) fn failed(diagnostics: Vec<Diagnostic>) -> Failure {
    let (notes, errors): (Vec<_>, Vec<_>) = diagnostics.into_iter().partition(|one| one.severity == Severity::Note);
    notes.iter().for_each(|note| out::note(note.to_string()));
    failure(&errors)
}

fn failure(diagnostics: &[Diagnostic]) -> Failure {
    Failure::usage(diagnostics.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `service`: the further keys of a service, on line 4.
    fn files(service: &str, is_strict: bool) -> StackFiles {
        let text = format!("services:\n  app:\n    image: bb\n    {service}\n");
        StackFiles { sources: vec![Source { name: "f".to_owned(), text }], around: Surroundings::default(), is_strict }
    }

    #[test]
    fn each_file_of_a_project_may_begin_with_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in [
            (
                "compose.yaml",
                "services: {app: {extends: {file: base.yaml, service: a}, image: $SHOP_IMAGE, env_file: app.env}}",
            ),
            ("base.yaml", "services: {a: {user: ana}}"),
            (".env", "SHOP_IMAGE=shop"),
            ("app.env", "MODE=fast"),
        ] {
            fs::write(dir.path().join(name), format!("\u{feff}{text}\n")).unwrap();
        }
        let compose_file = vec![dir.path().join("compose.yaml")];
        let flags = Files { compose_file, env_file: Vec::new(), profile: Vec::new(), strict: false };
        let mut request = StackFiles::read(&flags).unwrap().request(&"shop".parse().unwrap()).unwrap().1;
        let container = request.services.remove(0).container.unwrap();
        assert_eq!((&*container.image, container.user(), &*container.env["MODE"]), ("shop", "ana", "fast"));
    }

    #[test]
    fn config_and_deploy_give_the_same_verdict() {
        for (service, is_strict, refusal) in [
            ("logging: {driver: fluentd}", false, "f:4:5: the log driver fluentd is not supported"),
            (
                "logging: {driver: syslog, options: {syslog-address: 'tcp+tls://a:1'}}",
                false,
                "f:4:5: the log driver syslog",
            ),
            ("logging: {driver: syslog, options: {syslog-address: 'tcp://logs.example:514'}}", false, ""),
            ("logging: {driver: journald}", true, ""),
            ("logging: {options: {compress: 'true'}}", false, ""),
            ("logging: {options: {compress: 'true'}}", true, "f:4:5: these options of logs have no effect"),
            ("deploy: {mode: global, replicas: 2}", false, "f:4:28: a global service has no"),
            ("network_mode: host", false, ""),
            ("network_mode: none", false, ""),
            ("tty: true\n    working_dir: here", false, "f:5:5: "),
            ("tty: true\n    mem_limit: 1m", false, "f:5:5: "),
            ("tty: true\n    hostname: '{{.Wat}}'", false, "f:5:5: "),
            ("restart: always\n    runtime: other", false, "f:5:5: "),
            ("command: [echo, '{{ normalize .Name }}']\n    labels: {to: '{{upstreams 80}}'}", false, ""),
            ("container_name: ShopDB", false, ""),
            ("ports: ['80:80', '80:80/udp', '127.0.0.1:81:80', '127.0.0.2:81:80']", false, ""),
            ("ports: ['80:80']\n  web: {image: bb, ports: ['80:81']}", false, "f:5:28: port 80/tcp is published twice"),
            (
                "networks: [a, b]\nnetworks:\n  a: {ipam: {config: [{subnet: 10.1.0.0/16}]}}\n  b: {ipam: {config: [{subnet: 10.1.2.0/24}]}}",
                false,
                "f:7:24: subnet 10.1.2.0/24 overlaps 10.1.0.0/16",
            ),
        ] {
            let files = files(service, is_strict);
            for failure in [files.checked().err(), files.request(&"shop".parse().unwrap()).err()] {
                let said = failure.map(|failure| failure.message).unwrap_or_default();
                assert!(said.starts_with(refusal) && said.is_empty() == refusal.is_empty(), "{service}: {said}");
            }
        }
    }

    #[test]
    fn a_constraint_keeps_its_blanks() {
        let files = files("deploy: {placement: {constraints: [node.labels.site != New York]}}", false);
        let spec = files.request(&"shop".parse().unwrap()).unwrap().1.services.remove(0);
        let constraint: shoal_common::service::Constraint = spec.placement.unwrap().constraints[0].parse().unwrap();
        assert_eq!(constraint.value, "New York");
    }

    #[test]
    fn a_file_without_an_end_is_refused() {
        let said = source(Path::new("/dev/zero")).unwrap_err().message;
        assert_eq!(said, "cannot read /dev/zero: it is larger than the limit of 4194304 bytes");
        assert_eq!(read("/dev/zero").unwrap_err().kind(), io::ErrorKind::FileTooLarge);
    }
}
