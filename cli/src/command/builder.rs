//! Runs the user's own docker, podman or buildah.
//!
//! A builder may have another name than it seems, and may not see this process's temporary files. So it is asked what it
//! is, and shares only pipes with Shoal.

use shoal_client::{
    request_id,
    uploads::{Archived, LocalImage, read_archive},
};
use shoal_common::{Platform, upload::Digest};
use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::{self, Read as _, Write as _},
    process::{Command, Output, Stdio},
    thread,
};
use tokio::task::spawn_blocking;

use crate::failure::{Exit, Failure};

/// The variable that names the builder's program.
const CHOICE: &str = "SHOAL_BUILDER";
/// In the order in which they are tried.
const PROGRAMS: [&str; 3] = ["docker", "podman", "buildah"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// With buildx, a result may stay in the builder's cache unless `--load` is given.
    Docker {
        has_buildx: bool,
    },
    Podman,
    Buildah,
}

#[derive(Debug, Clone)]
pub(super) struct Builder {
    program: String,
    kind: Kind,
    /// Whether its output is shown only after a failure.
    is_quiet: bool,
}

/// The result of one build, under a tag that nothing else has. The tag is removed with this value.
#[derive(Debug)]
pub(super) struct Built {
    program: String,
    pub(super) tag: String,
}

impl Drop for Built {
    fn drop(&mut self) {
        // The image keeps its other names. A tag that stays behind does no harm.
        let _ = answer(&self.program, &["rmi", &self.tag]);
    }
}

impl Builder {
    pub(super) async fn find(is_quiet: bool) -> Result<Self, Failure> {
        let chosen = env::var(CHOICE).ok().filter(|program| !program.is_empty());
        let found = blocking(move || {
            let program = chosen.or_else(|| PROGRAMS.into_iter().find(|program| works(program)).map(str::to_owned));
            Ok(program.map(|program| Self { kind: kind_of(&program), program, is_quiet }))
        });
        found.await?.ok_or_else(|| {
            let why = format!("none of docker, podman and buildah works on this machine: install one, or set {CHOICE}");
            Failure::new(Exit::General, why)
        })
    }

    /// Builds an image for one platform, and gives it these names. `flags` are those that all three builders have, and the
    /// context.
    pub(super) async fn build(
        &self,
        names: &[String],
        platform: &Platform,
        (flags, variables): (&[String], &BTreeMap<String, String>),
        no_cache: bool,
    ) -> Result<Built, Failure> {
        let built = Built { program: self.program.clone(), tag: format!("localhost/shoal-build:{}", request_id()) };
        let mut args = vec!["build".to_owned(), format!("--platform={platform}")];
        args.extend(names.iter().chain([&built.tag]).map(|name| format!("--tag={name}")));
        let own: &[&str] = match self.kind {
            Kind::Docker { has_buildx: true } => &["--load"],
            Kind::Docker { has_buildx: false } => &[],
            // Without `--layers`, each build has new digests. The OCI format has no health checks.
            Kind::Podman | Kind::Buildah => &["--layers", "--format=docker"],
        };
        args.extend(own.iter().copied().chain(no_cache.then_some("--no-cache")).map(str::to_owned));
        let mut command = Command::new(&self.program);
        command.args(args).args(flags).envs(variables).stdin(Stdio::null());
        // The builder writes to stderr only, so that stdout has Shoal's own answer.
        if !self.is_quiet {
            command.stdout(io::stderr()).stderr(Stdio::inherit());
        }
        let doing = format!("build {}", names.join(" and "));
        let output = blocking(move || command.output()).await.map_err(|why| self.failed(&doing, &why.message))?;
        self.check(&doing, output).map(|()| built)
    }

    /// The image's ID. It is the digest of its configuration, except in Docker's containerd store.
    pub(super) async fn id(&self, built: &Built) -> Option<String> {
        let (program, kind, tag) = (self.program.clone(), self.kind, built.tag.clone());
        let asked = blocking(move || {
            Ok(match kind {
                Kind::Docker { .. } | Kind::Podman => answer(&program, &["image", "inspect", "--format={{.Id}}", &tag]),
                Kind::Buildah => answer(&program, &["inspect", "--type=image", "--format={{.FromImageID}}", &tag]),
            })
        });
        let id = format!("sha256:{}", asked.await.ok()??.trim().trim_start_matches("sha256:"));
        id.parse::<Digest>().is_ok().then_some(id)
    }

    /// `held` are the layers that the managers have.
    pub(super) async fn export(&self, name: &str, held: BTreeSet<Digest>) -> Result<LocalImage, Failure> {
        let (doing, mut command) = (format!("export {name}"), Command::new(&self.program));
        match self.kind {
            Kind::Docker { .. } | Kind::Podman => command.args(["save", &one_tag(name)]),
            Kind::Buildah => command.args(["push", "--quiet", name, "docker-archive:/dev/stdout"]),
        };
        let (read, output) =
            blocking(move || read_export(command, &held)).await.map_err(|why| self.failed(&doing, &why.message))?;
        self.check(&doing, output)?;
        match <[Archived; 1]>::try_from(read.map_err(|error| self.failed(&doing, &error.to_string()))?) {
            Ok([only]) => Ok(only.image),
            Err(all) => Err(self.failed(&doing, &format!("its archive has {} images instead of one", all.len()))),
        }
    }

    fn check(&self, doing: &str, output: Output) -> Result<(), Failure> {
        if output.status.success() {
            return Ok(());
        }
        io::stderr().write_all(&[output.stdout, output.stderr].concat())?;
        Err(self.failed(doing, &format!("it has ended with {}", output.status)))
    }

    pub(super) fn failed(&self, doing: &str, why: &str) -> Failure {
        Failure::new(Exit::General, format!("{} cannot {doing}: {why}", self.program))
    }
}

/// What the program prints, if it succeeds.
fn answer(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).to_lowercase())
}

/// A docker client may lack its daemon, or lead to Shoal, which builds nothing.
fn works(program: &str) -> bool {
    answer(program, &["version"]).is_some_and(|said| !said.contains("shoal."))
}

/// Podman calls itself by the name under which it was started, so only its flags show what it is.
fn kind_of(program: &str) -> Kind {
    let help = answer(program, &["build", "--help"]).unwrap_or_default();
    let has = |flag: &str| help.split_whitespace().any(|word| word == flag);
    match has("--layers") {
        true if answer(program, &["--version"]).is_some_and(|said| said.contains("buildah")) => Kind::Buildah,
        true => Kind::Podman,
        false => Kind::Docker { has_buildx: has("--load") },
    }
}

/// For a name without a tag, `docker save` would write all of its tags.
fn one_tag(name: &str) -> String {
    let is_id = name.len() >= 12 && name.bytes().all(|b| b.is_ascii_hexdigit());
    let has_tag = name.rsplit('/').next().is_some_and(|last| last.contains(':'));
    if is_id || has_tag { name.to_owned() } else { format!("{name}:latest") }
}

/// Runs a command, and reads its output as an archive of images.
fn read_export(mut command: Command, held: &BTreeSet<Digest>) -> io::Result<(io::Result<Vec<Archived>>, Output)> {
    let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let mut stdout = child.stdout.take().expect("it is piped");
    thread::scope(|scope| {
        let ended = scope.spawn(|| child.wait_with_output());
        let read = read_archive(stdout.by_ref(), held);
        // The builder must be able to write all, or a full disk here would look like a failure there.
        let _ = io::copy(&mut stdout, &mut io::sink());
        Ok((read, ended.join().expect("waiting does not panic")?))
    })
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let done = spawn_blocking(work).await.map_err(io::Error::other).flatten();
    done.map_err(|error| Failure::new(Exit::General, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_names_one_tag() {
        let names = ["shop_web", "host:5000/web", "web:2", "web@sha256:ab", "0123456789ab"];
        assert_eq!(names.map(one_tag), ["shop_web:latest", "host:5000/web:latest", names[2], names[3], names[4]]);
    }
}
