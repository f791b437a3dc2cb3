//! What to build for a project, in which order, and for which platforms.

use shoal_client::{
    Client,
    uploads::{self, LocalImage},
};
use shoal_common::{Platform, Reference};
use shoal_compose::{self as compose, Project, Spanned, Stack};
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use super::hosts::Hosts;
use crate::{
    command::{
        builder::{Builder, Built},
        stack::converge::in_order,
    },
    failure::Failure,
    out,
};

/// One build. Several services may have its image, also under other names.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) names: Vec<String>,
    /// The builder's flags, and the context.
    flags: Vec<String>,
    platforms: BTreeSet<Platform>,
}

/// What a build has led to.
#[derive(Debug)]
pub(super) enum Image {
    /// The managers have it already. Each name has its digest.
    Held(BTreeMap<String, String>),
    New(LocalImage),
}

impl Build {
    /// The builds in the order of `depends_on`, because an image may be the base of another. `project` has the secrets
    /// under their keys in the file.
    pub(super) fn all(
        stack: &Stack,
        project: &Project,
        request: &pb::DeployStackRequest,
        hosts: &Hosts,
    ) -> Result<Vec<Self>, Failure> {
        let (mut all, services): (Vec<Self>, _) = (Vec::new(), &stack.project.services);
        let ordered = in_order(services.keys().cloned().collect(), &request.dependencies);
        for (service, build) in
            ordered.iter().filter_map(|name| Some((&services[name], services[name].build.as_ref()?)))
        {
            let (image, flags) = (&service.image.value, flags(build, project)?);
            if image.parse::<Reference>().is_ok_and(|image| image.digest().is_some()) {
                return Err(Failure::usage(format!(
                    "{}: an image that is built cannot have a digest",
                    service.image.at
                )));
            }
            match all.iter().find(|other| other.names.contains(image)) {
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
            match all.iter_mut().find(|other| (&other.flags, &other.platforms) == (&flags, &platforms)) {
                Some(equal) => equal.names.push(image.clone()),
                None => all.push(Self { names: vec![image.clone()], flags, platforms }),
            }
        }
        Ok(all)
    }

    pub(super) async fn run(
        &self,
        client: &Client,
        builder: &Builder,
        no_cache: bool,
        is_quiet: bool,
    ) -> Result<Image, Failure> {
        let (mut all, shown) = (Vec::new(), self.names.join(" and "));
        for platform in &self.platforms {
            if !is_quiet {
                out::note(format!("building {shown} for {platform}"));
            }
            all.push(builder.build(&self.names, platform, &self.flags, no_cache).await?);
        }
        if let Some(digests) = self.held(client, builder, &all).await? {
            return Ok(Image::Held(digests));
        }
        let mut whole = LocalImage::default();
        for (platform, built) in self.platforms.iter().zip(&all) {
            let fits = |image: &LocalImage| image.platforms().iter().any(|built| built.is(platform));
            let mut image = builder.export(&built.tag).await?;
            // buildah 1.28 may answer from its cache with the image of another platform.
            if !fits(&image) && !no_cache {
                image = builder.export(&builder.build(&self.names, platform, &self.flags, true).await?.tag).await?;
            }
            if !fits(&image) {
                return Err(
                    builder.failed(&format!("build {shown} for {platform}"), "check the platform of its base image")
                );
            }
            whole.merge(image);
        }
        Ok(Image::New(whole))
    }

    /// The digests of the names, if each stands for the results of this build at the managers.
    async fn held(
        &self,
        client: &Client,
        builder: &Builder,
        all: &[Built],
    ) -> Result<Option<BTreeMap<String, String>>, Failure> {
        let (mut ids, mut digests) = (BTreeSet::new(), BTreeMap::new());
        for built in all {
            ids.extend(builder.id(built).await);
        }
        if ids.len() < all.len() {
            return Ok(None);
        }
        for name in &self.names {
            let Some(digest) = uploads::held(client, name, &ids).await? else { return Ok(None) };
            digests.insert(name.clone(), digest);
        }
        Ok(Some(digests))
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
