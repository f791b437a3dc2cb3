//! `run` and `create`.

use futures::future::{Either, select};
use shoal_client::{Client, containers::descriptions, request_id};
use shoal_common::Platform;
use shoal_docker::host::keys::Keys;
use shoal_flags::{
    args::container::{Create, Run},
    run::{
        Asked, mount_volumes_of, refuse_image_volumes, refuse_without_command, run as asked, unreached, volumes_from,
    },
};
use shoal_proto::pb;
use std::{pin::pin, process::ExitCode, time::Duration};
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    CONTAINER, could_start, ending, of_type, one, reference,
    session::{self, Over, Session, Signals},
    settled, until,
};
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
    progress::pull::{Shown, pull},
};

/// How many generated names to try if each is taken.
const NAMES: usize = 8;
/// How long `create` waits for the container's host, which may be down.
const FILES_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn create(daemon: &Connection, a: &Create) -> Result<(), Failure> {
    // Check the arguments first, so that a mistake is reported even if no daemon answers.
    asked(a, &[], 0)?;
    let client = daemon.client().await?;
    let created = made(&client, a).await?;
    // If this fails, the container still exists. What it lacks may come before its start, which reports it otherwise.
    let request = pb::CreateContainerFilesRequest { container: created.id };
    if let Ok(found) = one(&client, &format!("task-{}", created.id), &a.node).await {
        let _ = timeout(FILES_TIMEOUT, client.disk(Some(found.node)).create_container_files(request)).await;
    }
    out::line(format!("task-{}", created.id))
}

pub(super) async fn run(daemon: &Connection, a: &Run) -> Result<ExitCode, Failure> {
    asked(&a.create, &[], 0)?;
    let client = daemon.client().await?;
    let foreground = !a.detach;
    let (stdin, tty, detach) = (a.create.interactive, a.create.tty, Keys::parse(&a.detach_keys)?);
    let input = session::Input { stdin, tty, detach, redraw: false };
    if foreground {
        input.check()?;
    }
    let created = made(&client, &a.create).await?;
    let id = format!("task-{}", created.id);
    let found = one(&client, &id, &a.create.node).await?;
    let session = if foreground { Some(session::attach(&client, &found, input).await?) } else { None };
    let container = reference(&id, &a.create.node);
    let request = pb::StartContainerRequest { container, again: false, request_id: request_id() };
    let started = match client.hosts().start_container(request).await {
        Ok(started) => started.into_inner(),
        Err(status) => {
            // As in Docker, the container stays; with --rm it is removed.
            if a.create.rm {
                let container = reference(&id, &a.create.node);
                let request =
                    pb::RemoveContainerRequest { container, force: true, volumes: true, request_id: request_id() };
                // The user needs the first error, not one of the cleanup.
                let _ = client.hosts().remove_container(request).await;
            }
            return Err(status.into());
        }
    };
    let over = match session {
        Some(session) => watch(&client, a, &found, &started, session).await,
        None => until(&client, &started, "running").await.and_then(|found| {
            found.as_ref().map_or(Ok(()), could_start)?;
            out::line(id)?;
            Ok(Over { code: ExitCode::SUCCESS, has_ended: false })
        }),
    };
    let has_ended = over.as_ref().map_or(a.create.rm, |over| over.has_ended);
    if has_ended {
        settled(&client, started.id, started.start, ending(&found)).await;
    }
    over.map(|over| over.code)
}

/// Follows the container in the foreground.
async fn watch(
    client: &Client,
    a: &Run,
    found: &pb::Container,
    started: &pb::ContainerReply,
    session: Session,
) -> Result<Over, Failure> {
    let signals = (a.sig_proxy && !a.create.tty).then(Signals::listen).transpose()?;
    let mut following = session.follow_in_background();
    let why = {
        let running = pin!(async { until(client, started, "running").await?.as_ref().map_or(Ok(()), could_start) });
        // The container may show something before the managers know that it runs. Ctrl-C must reach it then, too.
        let ending = pin!(session::pass_signals(client, found, &mut following, signals));
        match select(running, ending).await {
            Either::Left((Ok(()), ending)) => return ending.await,
            Either::Left((Err(why), _)) => why,
            Either::Right((Ok(left @ Over { has_ended: false, .. }), _)) => return Ok(left),
            // Why a container could not start says more than how its session ended.
            Either::Right((over, running)) => return running.await.and(over),
        }
    };
    following.abort();
    // Wait until our terminal is restored.
    let _ = following.await;
    Err(why)
}

/// Pulls the image if necessary, and creates the container.
async fn made(client: &Client, a: &Create) -> Result<pb::ContainerReply, Failure> {
    if let Some(pod) = &a.pod {
        of_type(client, pod, &a.node, "pod").await?;
    }
    // Only the other host knows its images, so its image is not inspected here.
    let exposed = if a.node.is_empty() {
        let image = image(client, a).await?;
        refuse_without_command(a, &image)?;
        let platforms =
            image.platform.parse::<Platform>().ok().zip(Platform::new("linux", std::env::consts::ARCH, "").ok());
        // The architecture of this program says nothing about that of another machine.
        if let Some((own, host)) =
            platforms.filter(|_| !client.is_remote()).filter(|(own, host)| a.platform.is_none() && !host.runs(own))
        {
            out::note(format!("warning: image {} is built for {own}, and this host is {host}", a.image));
        }
        image.exposed_ports
    } else {
        Vec::new()
    };
    if a.platform.is_some() && !a.node.is_empty() {
        return Err(Failure::usage("platform: not supported with --node: pull the image on that host first"));
    }
    if let Some(file) = a.cidfile.as_ref().filter(|file| file.exists()) {
        return Err(Failure::usage(format!("cidfile: {} exists: remove it, if its container is gone", file.display())));
    }
    if a.publish_all && !a.node.is_empty() {
        return Err(Failure::usage(
            "publish-all: not supported with --node, because only the other host knows what its image exposes: name the \
             ports with -p",
        ));
    }
    for attempt in 0.. {
        let Asked { mut spec, notes } = asked(a, &exposed, rand::random())?;
        for text in &a.volumes_from {
            let (name, read_only) = volumes_from(text)?;
            let mut other = [of_type(client, name, &a.node, CONTAINER).await?];
            let image = descriptions(client, &mut other).await.into_values().find_map(|described| described.image);
            mount_volumes_of(&mut spec, other[0].spec.take().unwrap_or_default(), read_only);
            refuse_image_volumes(&spec, name, &image.unwrap_or_default())?;
        }
        if attempt == 0 {
            notes.iter().for_each(|note| out::note(format!("warning: {note}")));
        }
        let node = a.node.clone();
        let request = pb::CreateContainerRequest { node, spec: Some(spec.clone()), request_id: request_id() };
        match client.hosts().create_container(request).await {
            Ok(reply) => {
                warn_of_ports(client, a, &spec).await;
                if let Some(file) = &a.cidfile {
                    let cannot =
                        |e| Failure::new(Exit::General, format!("cannot write the cidfile {}: {e}", file.display()));
                    std::fs::write(file, format!("task-{}", reply.get_ref().id)).map_err(cannot)?;
                }
                return Ok(reply.into_inner());
            }
            Err(s) if s.code() == Code::AlreadyExists && a.name.is_none() && attempt < NAMES => {}
            Err(s) if s.code() == Code::PermissionDenied && a.name.is_none() => {
                let hint = "a container belongs to a stack by its name: try --name STACK_NAME";
                return Err(Status::permission_denied(format!("{}; {hint}", s.message())).into());
            }
            Err(s) => return Err(s.into()),
        }
    }
    unreachable!("the loop ends by returning")
}

/// Warns of published ports that lead nowhere. If the networks cannot be listed, there is no warning: the container
/// exists anyway.
async fn warn_of_ports(client: &Client, a: &Create, spec: &pb::RunSpec) {
    if spec.ports.is_empty() || spec.networks.is_empty() {
        return;
    }
    let request = pb::ListNetworksRequest { networks: Vec::new(), node: a.node.clone() };
    let known = client.hosts().list_host_networks(request).await.map(|r| r.into_inner().networks).unwrap_or_default();
    if let Some(warning) = unreached(spec, &known) {
        out::note(format!("warning: {warning}"));
    }
}

/// Pulls the image if `--pull` says so, and returns its configuration.
async fn image(client: &Client, a: &Create) -> Result<pb::InspectImageReply, Failure> {
    let inspect = || async {
        let request = pb::InspectImageRequest { reference: a.image.clone() };
        client.containers(None).inspect_image(request).await
    };
    let fits = |image: &pb::InspectImageReply| {
        a.platform.as_ref().zip(image.platform.parse::<Platform>().ok()).is_none_or(|(wanted, own)| own.is(wanted))
    };
    if a.pull != "always" {
        match inspect().await {
            Ok(found) if fits(found.get_ref()) => return Ok(found.into_inner()),
            Ok(found) if a.pull == "never" || found.get_ref().is_loaded => {
                let why = format!("image {} is built for {} on this host", a.image, found.get_ref().platform);
                return Err(Failure::new(Exit::Conflict, format!("platform: {why}")));
            }
            Ok(_) => {}
            Err(s) if s.code() == Code::NotFound && a.pull == "missing" => {
                if !a.quiet {
                    out::note(format!("Unable to find image '{}' locally", a.image));
                }
            }
            Err(s) => return Err(s.into()),
        }
    }
    pull(client, &a.image, a.platform.as_ref(), if a.quiet { Shown::Nothing } else { Shown::Notes }).await?;
    Ok(inspect().await?.into_inner())
}
