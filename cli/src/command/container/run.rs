//! `run` and `create`.

use futures::future::{Either, select};
use shoal_client::{
    Client,
    containers::{image_of, life, wait::Start},
    images, networks,
    state::ContainerExt as _,
};
use shoal_common::{Platform, WorkloadId, container::Kind};
use shoal_docker::host::keys::Keys;
use shoal_flags::{
    args::container::{Create, Run},
    run::{
        Asked, mount_image_volumes, mount_volumes_of, refuse_image_volumes, refuse_without_command, run as asked,
        unreached, volumes_from,
    },
};
use shoal_proto::pb;
use std::{pin::pin, process::ExitCode};
use tonic::{Code, Status};

use super::{
    of_type, one,
    session::{self, Ending, Session, Signals},
};
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
    progress::pull::{PullDisplay, pull},
};

pub(super) async fn create(daemon: &Connection, a: &Create) -> Result<(), Failure> {
    // Check the arguments first, so that a mistake is reported even if no daemon answers.
    asked(a, &[], 0)?;
    let client = daemon.client().await?;
    let created = create_container(&client, a).await?;
    if let Ok(found) = one(&client, &created.to_string(), &a.node).await {
        life::create_files(&client, Some(found.node()), created).await;
    }
    out::line(created.to_string())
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
    let id = create_container(&client, &a.create).await?.to_string();
    let found = one(&client, &id, &a.create.node).await?;
    if !foreground {
        life::start(&client, &found).await?;
        return out::line(id).map(|()| ExitCode::SUCCESS);
    }
    let session = session::attach(&client, &found, input).await?;
    let start = life::request_start(&client, &found).await?;
    let over = watch(&client, a, &found, start, session).await;
    if over.as_ref().map_or(a.create.rm, |over| over.has_ended) {
        life::settle_exit(&client, &found, start).await;
    }
    over.map(|over| over.code)
}

/// Follows the container in the foreground.
async fn watch(
    client: &Client,
    a: &Run,
    found: &pb::Container,
    start: Start,
    session: Session,
) -> Result<Ending, Failure> {
    let signals = (a.sig_proxy && !a.create.tty).then(Signals::listen).transpose()?;
    let mut following = session.follow_in_background();
    let why = {
        let running = pin!(async { life::started(client, start).await.map_err(Failure::from) });
        // The container may print output before the managers know that it runs. Ctrl-C must already reach it then.
        let ending = pin!(session::pass_signals(client, found, &mut following, signals));
        match select(running, ending).await {
            Either::Left((Ok(()), ending)) => return ending.await,
            Either::Left((Err(why), _)) => why,
            Either::Right((Ok(left @ Ending { has_ended: false, .. }), _)) => return Ok(left),
            // If the container could not start, that error is more useful than the result of its session.
            Either::Right((over, running)) => return running.await.and(over),
        }
    };
    following.abort();
    // Wait until our terminal is restored.
    let _ = following.await;
    Err(why)
}

/// Pulls the image if necessary, and creates the container.
async fn create_container(client: &Client, a: &Create) -> Result<WorkloadId, Failure> {
    if let Some(pod) = &a.pod {
        of_type(client, pod, &a.node, Kind::Pod).await?;
    }
    // Only the other host knows its images, so its image is not inspected here.
    let (exposed, declared) = if a.node.is_empty() {
        let image = image(client, a).await?;
        refuse_without_command(a, &image)?;
        let platforms =
            image.platform.parse::<Platform>().ok().zip(Platform::new("linux", std::env::consts::ARCH, "").ok());
        // A remote daemon may run on another architecture than this program.
        if let Some((own, host)) =
            platforms.filter(|_| !client.is_remote()).filter(|(own, host)| a.platform.is_none() && !host.runs(own))
        {
            out::note(format!("warning: image {} is built for {own}, and this host is {host}", a.program.image()));
        }
        (image.exposed_ports, image.volumes)
    } else {
        Default::default()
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
    let Asked { mut spec, notes } = asked(a, &exposed, rand::random())?;
    for text in &a.volumes_from {
        let (name, read_only) = volumes_from(text)?;
        let mut other = of_type(client, name, &a.node, Kind::Container).await?;
        let image = image_of(client, &mut other).await;
        mount_volumes_of(&mut spec, other.spec.unwrap_or_default(), read_only);
        refuse_image_volumes(&spec, name, &image)?;
    }
    mount_image_volumes(&mut spec, &declared, rand::random());
    out::warnings(&notes);
    if a.name.is_none() {
        // The client generates names until one is free.
        spec.name.clear();
    }
    let created = life::create(client, &a.node, spec.clone()).await.map_err(|status| match status.code() {
        Code::PermissionDenied if a.name.is_none() => {
            let hint = "a container belongs to a stack by its name: try --name STACK_NAME";
            Status::permission_denied(format!("{}; {hint}", status.message()))
        }
        _ => status,
    })?;
    warn_of_ports(client, a, &spec).await;
    if let Some(file) = &a.cidfile {
        let cannot = |e| Failure::new(Exit::General, format!("cannot write the cidfile {}: {e}", file.display()));
        std::fs::write(file, created.to_string()).map_err(cannot)?;
    }
    Ok(created)
}

/// Warns of published ports that lead nowhere. If the networks cannot be listed, there is no warning: the container
/// exists anyway.
async fn warn_of_ports(client: &Client, a: &Create, spec: &pb::RunSpec) {
    if spec.ports.is_empty() || spec.networks.is_empty() {
        return;
    }
    let known = networks::list(client, &[], &a.node).await.unwrap_or_default();
    if let Some(warning) = unreached(spec, &known) {
        out::note(format!("warning: {warning}"));
    }
}

/// Pulls the image if `--pull` says so, and returns its configuration.
async fn image(client: &Client, a: &Create) -> Result<pb::InspectImageReply, Failure> {
    let fits = |image: &pb::InspectImageReply| {
        a.platform.as_ref().zip(image.platform.parse::<Platform>().ok()).is_none_or(|(wanted, own)| own.is(wanted))
    };
    if a.pull != "always" {
        match images::settings(client, a.program.image()).await {
            Ok(found) if fits(&found) => return Ok(found),
            Ok(found) if a.pull == "never" || found.is_loaded => {
                let why = format!("image {} is built for {} on this host", a.program.image(), found.platform);
                return Err(Failure::new(Exit::Conflict, format!("platform: {why}")));
            }
            Ok(_) => {}
            Err(s) if s.code() == Code::NotFound && a.pull != "never" => {
                if !a.quiet {
                    out::note(format!("Unable to find image '{}' locally", a.program.image()));
                }
            }
            Err(s) => return Err(s.into()),
        }
    }
    pull(
        client,
        a.program.image(),
        a.platform.as_ref(),
        if a.quiet { PullDisplay::Nothing } else { PullDisplay::Notes },
    )
    .await
}
