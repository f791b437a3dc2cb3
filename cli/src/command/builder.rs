//! Runs the user's own docker, podman or buildah.

use shoal_client::uploads::{LocalImage, read_archive};
use shoal_common::Platform;
use std::{
    env,
    ffi::OsString,
    fs::File,
    io::{self, Write as _},
    path::Path,
    process::{Command, Stdio},
};
use tokio::task::spawn_blocking;

use crate::failure::{Exit, Failure};

/// The variable that names the builder's program.
const CHOICE: &str = "SHOAL_BUILDER";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Docker,
    Podman,
    Buildah,
}

/// In the order in which they are tried.
const KINDS: [(&str, Kind); 3] = [("docker", Kind::Docker), ("podman", Kind::Podman), ("buildah", Kind::Buildah)];

#[derive(Debug, Clone)]
pub(super) struct Builder {
    program: String,
    kind: Kind,
    /// Whether its output is shown only after a failure.
    is_quiet: bool,
}

impl Builder {
    pub(super) async fn find(is_quiet: bool) -> Result<Self, Failure> {
        if let Some(program) = env::var(CHOICE).ok().filter(|program| !program.is_empty()) {
            let name = program.rsplit('/').next().unwrap_or_default();
            let kind = KINDS.into_iter().find(|(known, _)| name.contains(known)).map_or(Kind::Docker, |(_, kind)| kind);
            return Ok(Self { program, kind, is_quiet });
        }
        let mut all =
            KINDS.into_iter().map(move |(program, kind)| Self { program: program.to_owned(), kind, is_quiet });
        blocking(move || Ok(all.find(Self::works))).await?.ok_or_else(|| {
            let why = format!("none of docker, podman and buildah works on this machine: install one, or set {CHOICE}");
            Failure::new(Exit::General, why)
        })
    }

    /// A docker client may lack its daemon, or lead to Shoal, which builds nothing.
    fn works(&self) -> bool {
        let output = Command::new(&self.program).arg("version").stdin(Stdio::null()).output();
        output.is_ok_and(|it| {
            it.status.success() && !String::from_utf8_lossy(&it.stdout).to_lowercase().contains("shoal.")
        })
    }

    /// Builds an image for one platform. `flags` are those that all three builders have, and the context.
    pub(super) async fn build(
        &self,
        name: &str,
        platform: &Platform,
        flags: &[String],
        no_cache: bool,
    ) -> Result<LocalImage, Failure> {
        // buildah 1.28 may answer from its cache with the image of another platform.
        for no_cache in [false, true].into_iter().filter(|now| *now || !no_cache) {
            let mut args = vec!["build".to_owned(), format!("--platform={platform}"), format!("--tag={name}")];
            // Without `--layers`, each build has new digests. The OCI format has no health checks.
            args.extend(
                ["--layers", "--format=docker"].map(str::to_owned).into_iter().filter(|_| self.kind != Kind::Docker),
            );
            args.extend(no_cache.then(|| "--no-cache".to_owned()));
            self.run(&format!("build {name}"), args.iter().chain(flags).map(OsString::from).collect(), self.is_quiet)
                .await?;
            let image = self.export(name).await?;
            if image.platforms().iter().any(|built| built.is(platform)) {
                return Ok(image);
            }
        }
        let why = format!("{} has not built {name} for {platform}: check the platform of its base image", self.program);
        Err(Failure::new(Exit::General, why))
    }

    pub(super) async fn export(&self, name: &str) -> Result<LocalImage, Failure> {
        let dir = tempfile::tempdir()?;
        let file = dir.path().join("image.tar");
        self.run(&format!("export {name}"), self.export_args(name, &file), true).await?;
        let read = blocking(move || read_archive(File::open(file)?)).await;
        let first = read.map_err(|why| self.failed(&format!("export {name}"), &why.message))?.into_iter().next();
        Ok(first.map(|archived| archived.image).unwrap_or_default())
    }

    fn export_args(&self, name: &str, file: &Path) -> Vec<OsString> {
        match self.kind {
            Kind::Docker | Kind::Podman => vec!["save".into(), "--output".into(), file.into(), name.into()],
            Kind::Buildah => vec!["push".into(), name.into(), format!("docker-archive:{}", file.display()).into()],
        }
    }

    /// The builder writes to stderr only, so that stdout has Shoal's own answer.
    async fn run(&self, doing: &str, args: Vec<OsString>, is_quiet: bool) -> Result<(), Failure> {
        let mut command = Command::new(&self.program);
        command.args(args).stdin(Stdio::null());
        if !is_quiet {
            command.stdout(io::stderr()).stderr(Stdio::inherit());
        }
        let output = blocking(move || command.output()).await.map_err(|why| self.failed(doing, &why.message))?;
        if output.status.success() {
            return Ok(());
        }
        io::stderr().write_all(&[output.stdout, output.stderr].concat())?;
        Err(self.failed(doing, &format!("it has ended with {}", output.status)))
    }

    fn failed(&self, doing: &str, why: &str) -> Failure {
        Failure::new(Exit::General, format!("{} cannot {doing}: {why}", self.program))
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    let done = spawn_blocking(work).await.map_err(io::Error::other).flatten();
    done.map_err(|error| Failure::new(Exit::General, error.to_string()))
}
