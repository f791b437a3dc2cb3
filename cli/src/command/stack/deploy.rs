//! The steps of a deploy, for `stack deploy` and `up`.

use shoal_client::{
    Client,
    pin::{Pinned, same},
    request_id,
    state::Outcome,
};
use shoal_flags::args::service::Wait;
use shoal_proto::pb;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::ExitCode,
};

use super::{
    converge::{Accepted, said},
    plan,
};
use crate::{
    command::{pinned, ports::Ports},
    failure::{Exit, Failure},
    out,
};

/// The exit status of a dry run that found changes.
const CHANGES: u8 = 2;

/// Exit status 2 of a dry run means that there are changes, so a refused file exits with 1 instead.
pub(super) fn of_dry_run(why: Failure) -> Failure {
    if why.exit == Exit::Usage { Failure { exit: Exit::General, ..why } } else { why }
}

/// Shows what the request would change, and writes a plan that does exactly this.
pub(super) async fn diff(
    client: &Client,
    request: pb::DeployStackRequest,
    plan: Option<&PathBuf>,
) -> Result<ExitCode, Failure> {
    let dry = pb::DeployStackRequest { dry_run: true, ..request.clone() };
    let pb::StackReply { changes, warnings, .. } = client.control().deploy_stack(dry).await?.into_inner();
    out::warnings(&warnings);
    said(&changes)?;
    let is_change = |change: &pb::StackChange| !matches!(Outcome::of(change), Some(Outcome::Kept | Outcome::Left));
    let code = if changes.iter().any(is_change) { ExitCode::from(CHANGES) } else { ExitCode::SUCCESS };
    if let Some(file) = plan {
        if request.files.iter().any(|file| file.kind == "secret") {
            out::note(format!("{} contains secrets in clear: keep it safe, and remove it afterwards", file.display()));
        }
        plan::write(file, &pb::DeployStackRequest { expected: changes, ..request })?;
    }
    Ok(code)
}

/// When a registry is asked for the digest of a service's image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolve {
    Always,
    Changed,
    /// No registry is asked, and an unchanged image keeps its digest.
    Keep,
    /// The image stays as the request has it.
    Never,
}

impl Resolve {
    /// The value of `--resolve-image`.
    pub(super) fn of_flag(value: &str) -> Self {
        match value {
            "never" => Self::Never,
            "changed" => Self::Changed,
            _ => Self::Always,
        }
    }
}

/// Pins the images to their digests. A service whose image is unchanged keeps its present digest if the registry does not answer.
/// `present` are the cluster's services, and `resolve` chooses for each service of the request.
pub(super) async fn pin(
    client: &Client,
    request: &mut pb::DeployStackRequest,
    present: &[pb::Service],
    resolve: &(dyn Fn(&pb::ServiceSpec) -> Resolve + Sync),
) -> Result<(), Failure> {
    let there = present.iter().filter_map(|service| service.spec.as_ref());
    let there: BTreeMap<&str, &String> =
        there.filter_map(|spec| Some((&*spec.name, &spec.container.as_ref()?.image))).collect();
    let before =
        |spec: &pb::ServiceSpec| same(&spec.container.as_ref()?.image, there.get(&*spec.name).copied().cloned());
    let is_asked = |spec: &pb::ServiceSpec| match resolve(spec) {
        Resolve::Always => true,
        Resolve::Changed => before(spec).is_none(),
        Resolve::Keep | Resolve::Never => false,
    };

    // Each image is resolved once, so that all services of the stack get the same version.
    let images = request.services.iter().filter(|spec| is_asked(spec)).filter_map(|spec| spec.container.as_ref());
    let images: BTreeSet<String> = images.map(|container| container.image.clone()).collect();
    let asked = images.into_iter().map(|image| async move { (image.clone(), pinned(client, &image).await) });
    let found: BTreeMap<String, Result<Pinned, Failure>> = futures::future::join_all(asked).await.into_iter().collect();

    let mut unknown = BTreeSet::new();
    for service in request.services.iter_mut().filter(|spec| resolve(spec) != Resolve::Never) {
        let found = service.container.as_ref().filter(|_| is_asked(service)).and_then(|it| found.get(&it.image));
        match (found, before(service)) {
            (Some(Ok(pinned)), _) => pinned.put_into(service),
            (_, Some(before)) => before.put_into(service),
            (Some(Err(failure)), None) => _ = unknown.insert(failure.message.clone()),
            (None, None) => {}
        }
    }
    if unknown.is_empty() {
        return Ok(());
    }
    let hint = "--resolve-image never lets each host use the version that it finds".to_owned();
    let lines: Vec<String> = unknown.into_iter().chain([hint]).collect();
    Err(Failure::new(Exit::General, lines.join("\n")))
}

/// Sends the request. The reply has its dependencies.
pub(super) async fn send(client: &Client, request: pb::DeployStackRequest) -> Result<pb::StackReply, Failure> {
    let request = pb::DeployStackRequest { request_id: request_id(), ..request };
    let dependencies = request.dependencies.clone();
    Ok(pb::StackReply { dependencies, ..client.control().deploy_stack(request).await?.into_inner() })
}

pub(super) async fn carry_out(client: &Client, request: pb::DeployStackRequest, wait: &Wait) -> Result<(), Failure> {
    let stack = request.name.clone();
    let accepted = Accepted::announce(client, send(client, request).await?).await?;
    let ports = Ports::try_again(client, accepted.names()).await;
    accepted.converge(client, &stack, wait).await?;
    ports.finish(client, wait).await
}
