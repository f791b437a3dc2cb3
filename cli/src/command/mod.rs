//! The commands: each sends its requests to the daemon and prints the result.

mod address;
mod archive;
mod audit;
mod backup;
mod builder;
mod ca;
mod certificates;
mod cluster;
mod container;
mod context;
mod df;
mod doctor;
mod events;
#[cfg(feature = "host")]
mod export;
mod file;
mod image;
mod ipam;
mod log_output;
mod login;
mod logs;
mod network;
mod node;
mod nodes;
mod of_service;
mod pod;
mod policy;
mod port_forward;
mod ports;
mod prune;
mod registry;
mod route;
mod servers;
mod service;
pub(crate) mod show;
mod snapshot;
mod stack;
mod status;
mod support;
mod swarm;
mod tasks;
mod trace;
mod transport;
mod upgrade;
mod upload;
mod user;
mod volume;

use shoal_client::Client;
use shoal_flags::args::{
    Form,
    cluster::{Cluster, Swarm},
    compose,
    container::Container,
    image::Image,
    import::{Import, Other},
    secret::Config,
    system::System,
};

use crate::{args::Command, connection::Connection, failure::Failure, out};
use futures::{StreamExt as _, stream};
use serde::Serialize;
use shoal_common::file::FileKind;
use std::process::ExitCode;

/// How many containers one command changes at the same time. More would only wait for each other on the host.
const AT_ONCE: usize = 16;

pub(crate) async fn run(daemon: &Connection, command: Command) -> Result<ExitCode, Failure> {
    let (client, one_host) = (|| daemon.client(), || daemon.client_of_one_host());
    match command {
        Command::Version(format) => cluster::version(daemon, &format).await,
        Command::Context(verb) => context::run(daemon, &verb).await,
        Command::Init(a) | Command::Swarm(Swarm::Init(a)) => cluster::init(&one_host().await?, &a).await,
        Command::Join(a) | Command::Swarm(Swarm::Join(a)) => cluster::join(&one_host().await?, &a).await,
        Command::JoinToken(a) | Command::Swarm(Swarm::JoinToken(a)) => cluster::join_token(&client().await?, &a).await,
        Command::Leave(a) | Command::Swarm(Swarm::Leave(a)) => cluster::leave(&one_host().await?, &a).await,
        Command::Unlock | Command::Swarm(Swarm::Unlock) => cluster::unlock(&one_host().await?).await,
        Command::UnlockKey(a) | Command::Swarm(Swarm::UnlockKey(a)) => cluster::unlock_key(&client().await?, &a).await,
        Command::Backup(a) => backup::take(&client().await?, &a).await,
        Command::Restore(a) => backup::restore(daemon, &a).await,
        Command::Cluster(Cluster::Update(a)) | Command::Swarm(Swarm::Update(a)) => {
            cluster::update(&client().await?, &a).await
        }
        Command::Cluster(Cluster::Create(a)) => return servers::create(daemon, &a).await,
        Command::Cluster(Cluster::Upgrade(a)) => upgrade::run(&client().await?, &a).await,
        Command::User(verb) => user::run(&client().await?, &verb).await,
        Command::Token(verb) => user::token(&client().await?, &verb).await,
        Command::Audit(a) => audit::run(&client().await?, &a).await,
        Command::Ca(verb) => ca::run(&client().await?, &verb).await,
        Command::Trace(a) => return trace::run(&client().await?, &a).await,
        Command::Doctor(a) => return doctor::run(daemon, &a).await,
        Command::Explain(a) => doctor::explain(&a),
        Command::Support(a) => support::run(&daemon.client_for_diagnosis().await??, &a).await,
        Command::Ui(a) => crate::ui::serve(daemon, &a).await,
        Command::Status(a) => status::run(&daemon.client_for_diagnosis().await??, &a).await,
        Command::Address(verb) => address::run(&client().await?, &verb).await,
        Command::Snapshot(verb) => snapshot::run(&client().await?, &verb).await,
        Command::Route(verb) => route::run(&client().await?, &verb).await,
        Command::Policy(verb) => policy::run(&client().await?, &verb).await,
        Command::Ipam(verb) => ipam::run(&client().await?, &verb).await,
        Command::Info(f) | Command::System(System::Info(f)) => cluster::info(&client().await?, &f).await,
        // `main` has handled these before it started the async runtime.
        #[cfg(feature = "host")]
        Command::Lab(_) | Command::Daemon(_) | Command::DialStdio | Command::Config(Config::Check { .. }) => Ok(()),
        #[cfg(not(feature = "host"))]
        Command::Config(Config::Check { .. }) => Err(Failure::usage(crate::args::unbuilt::ONLY_A_CLIENT)),
        Command::Secret(verb) => file::run(&client().await?, FileKind::Secret, &verb).await,
        Command::Config(Config::File(verb)) => file::run(&client().await?, FileKind::Config, &verb).await,
        Command::Node(a) => node::run(daemon, &a).await,
        Command::Network(a) => network::run(daemon, &a).await,
        Command::Service(a) => service::run(daemon, &a).await,
        Command::Pod(verb) => pod::run(&client().await?, &verb).await,
        Command::Events(a) | Command::System(System::Events(a)) => events::run(&client().await?, &a).await,
        Command::Volume(a) => volume::run(&client().await?, &a).await,
        Command::Image(a) => image::run(&client().await?, &a).await,
        Command::Images(a) => image::run(&client().await?, &Image::Ls(a)).await,
        Command::Pull(a) => image::run(&client().await?, &Image::Pull(a)).await,
        Command::Load(a) => image::run(&client().await?, &Image::Load(a)).await,
        Command::Import(Import { other: Some(Other::Swarm(a)), .. }) => swarm::import(daemon, &a).await,
        Command::Import(Import { image: Some(a), .. }) => image::run(&client().await?, &Image::Import(a)).await,
        Command::Import(_) => Err(Failure::usage("expected FILE REFERENCE, or swarm")),
        Command::Tag(a) => image::run(&client().await?, &Image::Tag(a)).await,
        Command::Save(a) => image::run(&client().await?, &Image::Save(a)).await,
        Command::Completion { shell } => crate::completion::print(&shell),
        Command::Rmi(a) => image::run(&client().await?, &Image::Rm(a)).await,
        Command::System(System::Df(a)) => df::run(&client().await?, &a).await,
        Command::System(System::Prune(a)) => prune::system(&client().await?, &a).await,
        Command::Login(a) => login::login(&client().await?, &a).await,
        Command::Logout(a) => login::logout(&client().await?, &a).await,
        Command::Registry(verb) => registry::run(&client().await?, &verb).await,
        Command::Up(a) => return stack::up(daemon, &a).await,
        Command::Down(a) => {
            return stack::compose(daemon, compose::Compose { project: a.project, verb: compose::Verb::Down(a.down) })
                .await;
        }
        Command::PortForward(a) => port_forward::run(&client().await?, &a).await,
        Command::Compose(a) => return stack::compose(daemon, a).await,
        Command::Stack(verb) => return stack::run(daemon, &verb).await,
        Command::Inspect(a) => container::inspect_any(daemon, &a).await,
        Command::Container(a) => return of_service::run(daemon, &a).await,
        Command::Run(a) => return of_service::run(daemon, &Container::Run(a)).await,
        Command::Create(a) => return of_service::run(daemon, &Container::Create(a)).await,
        Command::Ps(a) => return of_service::run(daemon, &Container::Ls(a)).await,
        Command::Start(a) => return of_service::run(daemon, &Container::Start(a)).await,
        Command::Stop(a) => return of_service::run(daemon, &Container::Stop(a)).await,
        Command::Restart(a) => return of_service::run(daemon, &Container::Restart(a)).await,
        Command::Kill(a) => return of_service::run(daemon, &Container::Kill(a)).await,
        Command::Rm(a) => return of_service::run(daemon, &Container::Rm(a)).await,
        Command::Exec(a) => return of_service::run(daemon, &Container::Exec(a)).await,
        Command::Attach(a) => return of_service::run(daemon, &Container::Attach(a)).await,
        Command::Logs(a) => return of_service::run(daemon, &Container::Logs(a)).await,
        Command::Wait(a) => return of_service::run(daemon, &Container::Wait(a)).await,
        Command::Port(a) => return of_service::run(daemon, &Container::Port(a)).await,
        Command::Stats(a) => return of_service::run(daemon, &Container::Stats(a)).await,
        Command::Top(a) => return of_service::run(daemon, &Container::Top(a)).await,
        Command::Pause(a) => return of_service::run(daemon, &Container::Pause(a)).await,
        Command::Unpause(a) => return of_service::run(daemon, &Container::Unpause(a)).await,
        Command::Cp(a) => return of_service::run(daemon, &Container::Cp(a)).await,
        Command::Rename(a) => return of_service::run(daemon, &Container::Rename(a)).await,
    }
    .map(|()| ExitCode::SUCCESS)
}

/// Pins an image to its digest, and prints the note that may come with that.
async fn pinned(client: &Client, image: &str) -> Result<shoal_client::pin::Pinned, Failure> {
    let pinned = shoal_client::pin::pinned(client, image).await;
    let pinned = pinned.map_err(|unknown| Failure::new(crate::failure::Exit::General, unknown.to_string()))?;
    pinned.note.iter().for_each(out::note);
    Ok(pinned)
}

/// Runs `act` for each name, also after a failure. Prints all errors and returns the first.
async fn each<T: AsRef<str>, F>(names: &[T], mut act: impl FnMut(String) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<String, Failure>>,
{
    let mut failures = Vec::new();
    for name in names {
        match act(name.as_ref().to_owned()).await {
            Ok(done) => out::line(done)?,
            Err(f) => failures.push(f),
        }
    }
    report_all(failures)
}

/// Like [`each`], but for several names at the same time. A container takes about 0.1 s, so 300 in a row would take 30
/// s. Prints the results in the order of the names.
async fn each_at_once<T: AsRef<str>, F>(names: &[T], act: impl FnMut(String) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<String, Failure>>,
{
    let names = names.iter().map(|name| name.as_ref().to_owned());
    let mut done = stream::iter(names).map(act).buffered(AT_ONCE);
    let mut failures = Vec::new();
    while let Some(one) = done.next().await {
        match one {
            Ok(done) => out::line(done)?,
            Err(f) => failures.push(f),
        }
    }
    report_all(failures)
}

/// Like [`each`], but prints what was found before the errors.
async fn inspect_each<T: Serialize, F>(
    form: Option<&Form>,
    names: &[String],
    mut find: impl FnMut(String) -> F,
) -> Result<(), Failure>
where
    F: Future<Output = Result<Vec<T>, Failure>>,
{
    let (mut all, mut failures) = (Vec::new(), Vec::new());
    for name in names {
        match find(name.clone()).await {
            Ok(found) => all.extend(found.iter().map(crate::table::value)),
            Err(f) => failures.push(f),
        }
    }
    if (!all.is_empty() || failures.is_empty())
        && let Err(f) = show::inspected(form, &all)
    {
        failures.insert(0, f);
    }
    report_all(failures)
}

fn report_all(failures: Vec<Failure>) -> Result<(), Failure> {
    let mut failures = failures.into_iter();
    match failures.next() {
        None => Ok(()),
        Some(first) => {
            for other in failures {
                out::error(&other.message);
            }
            Err(first)
        }
    }
}
