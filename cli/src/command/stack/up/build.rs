//! What to build for a project, and for which platforms.

use shoal_client::uploads::LocalImage;
use shoal_common::{Platform, Reference};
use shoal_compose::{self as compose, Project, Spanned, Stack};
use shoal_proto::pb;
use std::{collections::BTreeSet, path::Path};

use super::hosts::Hosts;
use crate::{command::builder::Builder, failure::Failure, out};

/// One image. Several services may have it.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) image: String,
    /// The builder's flags, and the context.
    flags: Vec<String>,
    platforms: BTreeSet<Platform>,
}

impl Build {
    /// `project` has the secrets under their keys in the file.
    pub(super) fn all(
        stack: &Stack,
        project: &Project,
        request: &pb::DeployStackRequest,
        hosts: &Hosts,
    ) -> Result<Vec<Self>, Failure> {
        let mut all: Vec<Self> = Vec::new();
        for (service, build) in stack.project.services.values().filter_map(|it| Some((it, it.build.as_ref()?))) {
            let (image, flags) = (&service.image.value, flags(build, project)?);
            if image.parse::<Reference>().is_ok_and(|image| image.digest().is_some()) {
                return Err(Failure::usage(format!(
                    "{}: an image that is built cannot have a digest",
                    service.image.at
                )));
            }
            match all.iter().find(|other| other.image == *image) {
                Some(other) if other.flags == flags => continue,
                Some(_) => {
                    return Err(Failure::usage(format!("{}: another service builds {image} differently", build.at)));
                }
                None => {}
            }
            let users = request.services.iter().filter(|it| it.container.as_ref().is_some_and(|it| it.image == *image));
            let platforms = match &build.platform {
                Some(named) => [named.parse().map_err(|why| Failure::usage(format!("{}: {why}", named.at)))?].into(),
                None => users.flat_map(|spec| hosts.platforms(spec)).collect(),
            };
            all.push(Self { image: image.clone(), flags, platforms });
        }
        Ok(all)
    }

    pub(super) async fn run(&self, builder: &Builder, no_cache: bool, is_quiet: bool) -> Result<LocalImage, Failure> {
        let mut image = LocalImage::default();
        for platform in &self.platforms {
            if !is_quiet {
                out::note(format!("building {} for {platform}", self.image));
            }
            image.merge(builder.build(&self.image, platform, &self.flags, no_cache).await?);
        }
        Ok(image)
    }
}

fn flags(build: &Spanned<compose::Build>, project: &Project) -> Result<Vec<String>, Failure> {
    let compose::Build { context, dockerfile, args, target, secrets, ssh, platform: _ } = &build.value;
    let in_context = |file: &String| match context.starts_with('/') {
        true => Path::new(context).join(file).display().to_string(),
        false => file.clone(),
    };
    let mut flags = Vec::from_iter(dockerfile.iter().map(|file| format!("--file={}", in_context(file))));
    flags.extend(target.iter().map(|target| format!("--target={target}")));
    flags.extend(args.iter().map(|(name, value)| format!("--build-arg={name}={value}")));
    flags.extend(ssh.iter().map(|(id, path)| format!("--ssh={id}{}{path}", if path.is_empty() { "" } else { "=" })));
    for secret in secrets {
        let (id, payload) =
            (secret.target.as_ref().unwrap_or(&secret.source), project.secrets.get(secret.source.as_str()));
        let source = payload.and_then(|it| {
            let of_variable = || it.environment.as_ref().map(|name| format!("env={}", name.as_str()));
            it.file.as_ref().map(|file| format!("src={}", file.as_str())).or_else(of_variable)
        });
        let why = || {
            format!(
                "{}: a build needs the secret {} with a `file` or an `environment`",
                secret.at,
                secret.source.as_str()
            )
        };
        flags.push(format!("--secret=id={},{}", id.as_str(), source.ok_or_else(|| Failure::usage(why()))?));
    }
    flags.push(context.clone());
    Ok(flags)
}
