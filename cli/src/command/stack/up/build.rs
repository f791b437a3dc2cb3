//! What to build for a project, in which order, and for which platforms.

use futures::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use shoal_client::{
    Client,
    uploads::{self, Held, LocalImage},
};
use shoal_common::{Platform, Reference, upload::Digest};
use shoal_compose::{self as compose, Project, Spanned, Stack};
use shoal_flags::args::stack::Up;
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

/// How many images or mounts the managers are asked about at a time.
pub(super) const CALLS_AT_ONCE: usize = 16;

/// One build. Several services may have its image, also under other names.
#[derive(Debug)]
pub(super) struct Build {
    pub(super) names: Vec<String>,
    /// The builder's flags, and the context.
    flags: Vec<String>,
    /// The variables that hold its secrets.
    variables: BTreeMap<String, String>,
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
    /// The builds in the order of `depends_on`, because an image may be the base of another. `loaded` has the secrets
    /// under their keys in the file.
    pub(super) fn all(
        stack: &Stack,
        loaded: &compose::Loaded,
        (request, deployed): (&pb::DeployStackRequest, &BTreeSet<String>),
        hosts: &Hosts,
    ) -> Result<Vec<Self>, Failure> {
        let (mut all, services): (Vec<Self>, _) = (Vec::new(), &stack.project.services);
        // A service may run the image that another one builds.
        let is_needed =
            |name: &&String| deployed.iter().any(|it| services[it].image.value == services[*name].image.value);
        let ordered = in_order(services.keys().filter(is_needed).cloned().collect(), &request.dependencies);
        for (service, build) in
            ordered.iter().filter_map(|name| Some((&services[name], services[name].build.as_ref()?)))
        {
            let (image, flags) = (&service.image.value, flags(build, &loaded.project)?);
            let secrets = build.secrets.iter().filter_map(|it| loaded.project.secrets.get(it.source.as_str()));
            let set = secrets.filter_map(|it| loaded.variables.get_key_value(it.environment.as_ref()?.as_str()));
            let variables = set.map(|(name, value)| (name.clone(), value.clone())).collect();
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
                None => all.push(Self { names: vec![image.clone()], flags, variables, platforms }),
            }
        }
        Ok(all)
    }

    /// Runs the builds one after the other, because one may be the base of the next without saying so. Then it asks the
    /// managers about all of them at once, and exports what they lack.
    pub(super) async fn run_all(
        all: &[Self],
        client: &Client,
        a: &Up,
        then: impl Future<Output = Result<(), Failure>>,
    ) -> Result<Vec<Image>, Failure> {
        if all.is_empty() {
            return then.await.map(|()| Vec::new());
        }
        let (builder, mut results, mut images) = (Builder::find(a.wait.quiet).await?, Vec::new(), Vec::new());
        for build in all {
            let mut built = Vec::new();
            for platform in &build.platforms {
                if !a.wait.quiet {
                    out::note(format!("building {} for {platform}", build.shown()));
                }
                built.push(builder.build(&build.names, platform, (&build.flags, &build.variables), a.no_cache).await?);
            }
            results.push((build, built));
        }
        let asked = results.iter().map(|(build, built)| build.held(client, &builder, built));
        let held = stream::iter(Vec::from_iter(asked)).buffered(CALLS_AT_ONCE).try_collect::<Vec<Vec<Held>>>();
        let (held, ()) = tokio::try_join!(held, then)?;
        for ((build, built), held) in results.iter().zip(held) {
            let digests = build.names.iter().zip(&held).map(|(name, it)| Some((name.clone(), it.digest.clone()?)));
            images.push(match digests.collect() {
                Some(digests) => Image::Held(digests),
                None => {
                    let layers = held.into_iter().flat_map(|it| it.layers).collect();
                    Image::New(build.export(&builder, built, &layers, a.no_cache).await?)
                }
            });
        }
        Ok(images)
    }

    fn shown(&self) -> String {
        self.names.join(" and ")
    }

    /// What the managers have under each name.
    async fn held(&self, client: &Client, builder: &Builder, all: &[Built]) -> Result<Vec<Held>, Failure> {
        let mut ids = BTreeSet::new();
        for built in all {
            // An unknown ID equals none that the managers have.
            ids.insert(builder.id(built).await.unwrap_or_default());
        }
        if ids.len() < all.len() {
            ids.insert(String::new());
        }
        Ok(try_join_all(self.names.iter().map(|name| uploads::held(client, name, &ids))).await?)
    }

    async fn export(
        &self,
        builder: &Builder,
        all: &[Built],
        held: &BTreeSet<Digest>,
        no_cache: bool,
    ) -> Result<LocalImage, Failure> {
        let mut whole = LocalImage::default();
        for (platform, built) in self.platforms.iter().zip(all) {
            let fits = |image: &LocalImage| image.platforms().iter().any(|built| built.is(platform));
            let mut image = builder.export(&built.tag, held.clone()).await?;
            // buildah 1.28 may answer from its cache with the image of another platform.
            if !fits(&image) && !no_cache {
                let again = builder.build(&self.names, platform, (&self.flags, &self.variables), true).await?;
                image = builder.export(&again.tag, held.clone()).await?;
            }
            if !fits(&image) {
                let doing = format!("build {} for {platform}", self.shown());
                return Err(builder.failed(&doing, "check the platform of its base image"));
            }
            whole.merge(image);
        }
        Ok(whole)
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
