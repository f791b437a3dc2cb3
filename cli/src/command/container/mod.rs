//! Commands for standalone containers.

mod copy;
mod exec;
mod inspect;
mod list;
pub(super) mod logs;
pub(super) mod one_off;
mod run;
mod session;
mod terminal;

use shoal_client::{
    Client,
    containers::{
        correct_phases, life,
        wait::{self, Until},
    },
    state::ContainerExt as _,
};
use shoal_common::container::{Kind, Phase};
use shoal_docker::host::keys::Keys;
use shoal_flags::args::container::{Container, Inspect, Kill, Named, One, Port, Ps, Rm, Start, Stats, Stop};
use shoal_proto::pb;
use std::{process::ExitCode, sync::Once, time::Duration};
use tokio::time::sleep;

use super::each_at_once;
use crate::{
    connection::Connection,
    failure::{Exit, Failure},
    out,
};

pub(super) use copy::in_container;
pub(super) use inspect::run as inspect_any;

/// Time between two measurements of `stats`.
const STATS_EVERY: Duration = Duration::from_secs(1);

pub(super) async fn run(daemon: &Connection, verb: &Container) -> Result<ExitCode, Failure> {
    let client = || daemon.client();
    match verb {
        Container::Run(a) => return run::run(daemon, a).await.map_err(Failure::of_run),
        Container::Create(a) => run::create(daemon, a).await?,
        Container::Ls(a) => ps(daemon, a).await?,
        Container::Inspect(a) => {
            let kind = Some("container".to_owned());
            let a = Inspect { format: a.format.clone(), kind, on: a.on.clone(), names: a.names.clone() };
            inspect::run(daemon, &a).await?;
        }
        Container::Start(a) => return start(&client().await?, a).await,
        Container::Stop(a) => stop(&client().await?, a).await?,
        Container::Restart(a) => restart(&client().await?, a).await?,
        Container::Kill(a) => kill(&client().await?, a).await?,
        Container::Rm(a) => rm(&client().await?, a).await?,
        Container::Exec(a) => return exec::run(&client().await?, a).await,
        Container::Attach(a) => {
            let client = client().await?;
            let found = of_type(&client, &a.container, &a.on.node, Kind::Container).await?;
            if !found.runs() {
                let message = format!("container {} does not run: start it first, or use 'start -a'", a.container);
                return Err(Failure::new(Exit::Conflict, message));
            }
            let tty = found.spec.clone().and_then(|s| s.container).is_some_and(|c| c.tty);
            let detach = Keys::parse(&a.detach_keys)?;
            let input = session::Input { stdin: !a.no_stdin, tty, detach, redraw: true };
            let attached = async {
                let session = session::attach(&client, &found, input).await?;
                let signals = (a.sig_proxy && !tty).then(session::Signals::listen).transpose()?;
                let mut following = session.follow_in_background();
                Ok(session::pass_signals(&client, &found, &mut following, signals).await?.code)
            };
            return attached.await.map_err(|f: Failure| f.calling(found.id, &a.container));
        }
        Container::Logs(a) => logs::run(&client().await?, a).await?,
        Container::Wait(a) => wait(&client().await?, a).await?,
        Container::Port(a) => port(&client().await?, a).await?,
        Container::Stats(a) => stats(&client().await?, a).await?,
        Container::Top(a) => top(&client().await?, a).await?,
        Container::Pause(a) => pause(&client().await?, a, true).await?,
        Container::Unpause(a) => pause(&client().await?, a, false).await?,
        Container::Cp(a) => copy::run(daemon, a).await?,
        Container::Prune(a) => super::prune::containers(&client().await?, a).await?,
        Container::Rename(a) => {
            let client = client().await?;
            let pending =
                life::rename(&client, &one(&client, &a.container, &a.on.node).await?, a.name.as_str()).await?;
            crate::out::warnings(pending.as_slice());
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Lists containers. If no manager answers, the host answers from its own records, and a note says so once.
pub(super) async fn listed(client: &Client, asked: pb::ListContainersRequest) -> Result<Vec<pb::Container>, Failure> {
    static SAID: Once = Once::new();
    let reply = client.hosts().list_containers(asked).await?.into_inner();
    if !reply.known_by.is_empty() {
        SAID.call_once(|| {
            out::note(format!("no manager answers: this is what host {} knows itself", reply.known_by));
        });
    }
    Ok(reply.containers)
}

/// Returns one container by name or id.
pub(super) async fn one(client: &Client, name: &str, node: &str) -> Result<pb::Container, Failure> {
    let request =
        pb::ListContainersRequest { containers: vec![name.to_owned()], node: node.to_owned(), all_nodes: false };
    let mut found = listed(client, request).await?;
    correct_phases(client, &mut found).await;
    found.into_iter().next().ok_or_else(|| Failure::new(Exit::NotFound, format!("there is no container {name}")))
}

/// Like [`one`], but fails if it finds a pod where `kind` asks for a container, or the reverse.
pub(super) async fn of_type(client: &Client, name: &str, node: &str, kind: Kind) -> Result<pb::Container, Failure> {
    let found = one(client, name, node).await.map_err(|failure| match failure.exit {
        Exit::NotFound if kind == Kind::Pod => {
            let message = format!("there is no pod {name} on this host: name another host with --node");
            Failure { message, ..failure }
        }
        _ => failure,
    })?;
    match (kind, found.is_pod()) {
        (Kind::Container, true) => Err(Failure::new(
            Exit::Conflict,
            format!("{name} is a pod and runs no program: name one of its containers"),
        )),
        (Kind::Pod, false) => Err(Failure::new(Exit::NotFound, format!("{name} is a container, not a pod"))),
        _ => Ok(found),
    }
}

/// The id of a task's own container, or of the sidecar with this name.
fn part(of: &pb::Container, sidecar: Option<&String>) -> Result<u64, Failure> {
    let Some(name) = sidecar else { return Ok(of.id) };
    of.sidecars.iter().find(|s| s.name == *name).map(|s| s.id).ok_or_else(|| {
        let names: Vec<&str> = of.sidecars.iter().map(|s| s.name.as_str()).collect();
        let has = if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) };
        Failure::new(Exit::NotFound, format!("{} has no sidecar {name}: {has}", of.name()))
    })
}

async fn start(client: &Client, a: &Start) -> Result<ExitCode, Failure> {
    let (names, node) = (&a.named.containers, &a.named.on.node);
    if a.attach || a.interactive {
        let [name] = names.as_slice() else {
            return Err(Failure::usage("--attach and --interactive take exactly one container"));
        };
        let found = of_type(client, name, node, Kind::Container).await?;
        let tty = found.spec.clone().and_then(|s| s.container).is_some_and(|c| c.tty);
        let detach = Keys::parse(&a.detach_keys)?;
        let input = session::Input { stdin: a.interactive, tty, detach, redraw: false };
        let session = session::attach(client, &found, input).await?;
        let start = life::start(client, &found).await?;
        let signals = (a.sig_proxy && !tty).then(session::Signals::listen).transpose()?;
        let mut following = session.follow_in_background();
        let over = session::pass_signals(client, &found, &mut following, signals).await?;
        if over.has_ended {
            life::settle_exit(client, &found, start).await;
        }
        return Ok(over.code);
    }
    let apart = |f: Failure| match f.exit {
        // With several containers, an exit status of 125 to 127 would not say which one it belongs to.
        Exit::NotRun | Exit::NotExecutable | Exit::NoProgram => Failure { exit: Exit::NotConverged, ..f },
        _ => f,
    };
    each_at_once(names, |name| async move {
        life::start(client, &one(client, &name, node).await?).await.map_err(|error| apart(error.into()))?;
        Ok(name)
    })
    .await?;
    Ok(ExitCode::SUCCESS)
}

async fn stop(client: &Client, a: &Stop) -> Result<(), Failure> {
    each_at_once(&a.named.containers, |name| async move {
        life::stop(client, &one(client, &name, &a.named.on.node).await?, a.time.map(Duration::from_secs)).await?;
        Ok(name)
    })
    .await
}

async fn restart(client: &Client, a: &Stop) -> Result<(), Failure> {
    each_at_once(&a.named.containers, |name| async move {
        life::restart(client, &one(client, &name, &a.named.on.node).await?, a.time.map(Duration::from_secs)).await?;
        Ok(name)
    })
    .await
}

async fn kill(client: &Client, a: &Kill) -> Result<(), Failure> {
    each_at_once(&a.named.containers, |name| async move {
        let found = of_type(client, &name, &a.named.on.node, Kind::Container).await?;
        life::kill(client, &found, &a.signal).await.map_err(|status| Failure::from(status).calling(found.id, &name))?;
        Ok(name)
    })
    .await
}

async fn pause(client: &Client, a: &Named, paused: bool) -> Result<(), Failure> {
    each_at_once(&a.containers, |name| async move {
        let found = of_type(client, &name, &a.on.node, Kind::Container).await?;
        let done = life::set_paused(client, &found, paused).await;
        done.map_err(|status| Failure::from(status).calling(found.id, &name))?;
        Ok(name)
    })
    .await
}

async fn rm(client: &Client, a: &Rm) -> Result<(), Failure> {
    each_at_once(&a.named.containers, |name| async move {
        life::remove(client, &one(client, &name, &a.named.on.node).await?, a.force, a.volumes).await?;
        Ok(name)
    })
    .await
}

async fn wait(client: &Client, a: &Named) -> Result<(), Failure> {
    each_at_once(&a.containers, |name| async move {
        let found = one(client, &name, &a.on.node).await?;
        let ended = wait::until(client, wait::Start::latest(&found), Until::Ended).await?;
        let why = match ended.map(|ended| (ended.phase(), ended.status.unwrap_or_default())) {
            Some((_, pb::RunStatus { exit_code: Some(code), .. })) => return Ok(code.to_string()),
            Some((Some(Phase::Created), _)) => format!("container {name} has not been started yet"),
            Some((_, status)) => format!("container {name} ended without an exit status: {}", status.message),
            None => format!("container {name} was removed when it ended, so its exit status is not known"),
        };
        Err(Failure::new(Exit::General, why))
    })
    .await
}

async fn port(client: &Client, a: &Port) -> Result<(), Failure> {
    let wanted = a.port.as_deref().map(shoal_flags::run::port_and_protocol).transpose()?;
    let ports = one(client, &a.container, &a.on.node).await?.ports;
    let mut found = false;
    for p in &ports {
        for at in shoal_docker::container::hosts(p) {
            match &wanted {
                None => out::line(format!("{}/{} -> {at}", p.container_port, p.protocol))?,
                Some((port, protocol)) if (*port, protocol) == (p.container_port, &p.protocol) => {
                    found = true;
                    out::line(at)?;
                }
                Some(_) => {}
            }
        }
    }
    match wanted {
        Some((port, protocol)) if !found => {
            let message = format!("container {} does not publish port {port}/{protocol}", a.container);
            Err(Failure::new(Exit::NotFound, message))
        }
        Some(_) | None => Ok(()),
    }
}

async fn top(client: &Client, a: &One) -> Result<(), Failure> {
    let found = of_type(client, &a.container, &a.on.node, Kind::Container).await?;
    let request = pb::StatsRequest { containers: vec![found.id] };
    let stats = client.containers(Some(found.node)).stats(request).await?.into_inner();
    let Some(of) = stats.containers.into_iter().next() else {
        return Err(Failure::new(Exit::Conflict, format!("container {} does not run", a.container)));
    };
    let rows = of.processes.into_iter().map(|p| vec![p.pid.to_string(), p.command]);
    out::table(&["PID", "COMMAND"], rows.collect())
}

async fn stats(client: &Client, a: &Stats) -> Result<(), Failure> {
    let mut before: Option<pb::StatsReply> = None;
    loop {
        let known = list::of_host(client, &a.containers, &a.on.node).await?;
        known.iter().try_for_each(|(container, _)| refuse_silent(container))?;
        let node = known.first().map(|(c, _)| c.node);
        let containers = known.iter().filter(|(_, runs)| *runs).map(|(c, _)| c.id).collect();
        let now = client.containers(node).stats(pb::StatsRequest { containers }).await?.into_inner();
        if before.is_some() || !a.no_stream {
            list::show_stats(&known, before.as_ref(), &now, a.format.format.as_ref())?;
        }
        if a.no_stream && before.is_some() {
            return Ok(());
        }
        before = Some(now);
        tokio::select! {
            () = sleep(STATS_EVERY) => {}
            signal = crate::interrupt::ctrl_c() => return Ok(signal?),
        }
    }
}

/// The task of a silent host is listed as it was last reported. A call to that host would only time out.
fn refuse_silent(found: &pb::Container) -> Result<(), Failure> {
    match found.host_down && found.service().is_some() {
        true => {
            Err(Failure::new(Exit::NoManager, format!("{} is on {}, which is silent", found.name(), found.node_name)))
        }
        false => Ok(()),
    }
}

async fn ps(daemon: &Connection, a: &Ps) -> Result<(), Failure> {
    list::ps(&daemon.client().await?, a).await
}
