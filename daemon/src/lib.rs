//! The process of a host. It joins the agent, which every host runs, with the control plane of a manager, and serves both
//! to users. Start reading at `membership`.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod access;
mod config;
mod dial;
mod discovery;
mod disk;
mod format;
mod forward;
mod guests;
mod http;
mod local;
mod membership;
pub mod plugin;
mod shutdown;
mod socket_group;
mod sockets;
mod threads;
mod watchdog;

use anyhow::{Context, bail};
use nix::{
    fcntl::{Flock, FlockArg},
    sys::resource::{Resource, getrlimit, setrlimit},
};
use shoal_agent::{Host, HostConfig};
use shoal_common::{
    build::Build,
    user::{Access, Principal},
};
use shoal_manager::access::Gate;
use shoal_proto::{
    MAX_MESSAGE_BYTES,
    pb::{guests_server::GuestsServer, local_node_server::LocalNodeServer},
};
use shoal_rt::{Fatal, Tasks, apart::Threads, durable, incoming::UPLOAD_WINDOW_BYTES, middleware::Wrapped};
use shoal_runtime::SupervisorProgram;
use std::{
    fs::{self, File, Permissions},
    io,
    os::unix::{fs::PermissionsExt, net::UnixStream as StdUnixStream},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{
    net::UnixListener,
    signal::unix::{SignalKind, signal},
};
use tokio_stream::wrappers::{ReceiverStream, UnixListenerStream};
use tonic::service::Routes;

use crate::plugin::docker::PluginLease;
use config::Config;
pub use config::DEFAULT_PORT;
pub use config::flags::Daemon;
use forward::Forwarder;
use guests::GuestService;
use membership::Cluster;
use threads::Runtimes;

/// How long running calls may continue once the daemon is asked to end.
const STREAMS_END: Duration = Duration::from_millis(300);

/// Refers to the running program, even if a newer one has replaced its file.
const OWN_PROGRAM: &str = "/proc/self/exe";
/// The file in the data directory that a running daemon keeps locked.
const LOCK: &str = "lock";
/// The subdirectory of the data directory with the audit log. It stays when the host is demoted.
const AUDIT: &str = "audit";

/// Runs until SIGTERM, SIGINT or a shutdown.
/// `build` names the sources of this program. `release` returns the free memory of the calling thread to the kernel.
pub fn run(args: &Daemon, socket: &Path, build: Build, release: fn()) -> anyhow::Result<()> {
    shoal_rt::telemetry::init();
    raise_open_files();
    let runtimes = Runtimes::start(release)?;
    let done = runtimes.main.block_on(async {
        let config = Config::read(args, socket)?;
        match args {
            Daemon { clear: true, .. } => clear(&config).await,
            Daemon { shutdown: true, .. } => shutdown::run(&config).await,
            Daemon { forget: true, .. } => forget(&config).await,
            Daemon { .. } => serve(config, runtimes.threads(), build).await,
        }
    });
    runtimes.end();
    done
}

/// Checks a configuration file as the daemon does at its start. Returns warnings about settings that do not fit this
/// host.
pub fn check(file: &Path) -> anyhow::Result<Vec<String>> {
    Config::check(file).map(|config| config.misfits())
}

/// The daemon's limit of open files: the kernel's default hard limit (`fs.nr_open`). Not higher, because containers
/// inherit it, and some programs close every descriptor up to their limit one by one.
const OPEN_FILES: u64 = 1 << 20;

/// Raises the limit of open files. The usual soft limit is 1024, but each container's namespace takes five descriptors.
fn raise_open_files() {
    let raised = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(soft, hard)| {
        let wanted = hard.min(OPEN_FILES);
        if soft < wanted { setrlimit(Resource::RLIMIT_NOFILE, wanted, hard) } else { Ok(()) }
    });
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the limit of open files: this host can run only a few containers");
    }
}

/// Opens this host for a command that starts no container.
async fn open(config: &Config) -> anyhow::Result<(Host, Flock<File>)> {
    open_with(config, PathBuf::from(OWN_PROGRAM).into()).await
}

/// Opens this host. No other daemon can use its data directory until the returned lock is dropped.
async fn open_with(config: &Config, supervisor: SupervisorProgram) -> anyhow::Result<(Host, Flock<File>)> {
    // The directory holds the host's identity, so it must survive a power cut.
    durable::create_dir(&config.data_dir)?;
    fs::create_dir_all(&config.run_dir)
        .with_context(|| format!("cannot create the directory {}", config.run_dir.display()))?;
    fs::set_permissions(&config.data_dir, Permissions::from_mode(0o700))
        .with_context(|| format!("cannot restrict the permissions of {}", config.data_dir.display()))?;
    let lock = lock(&config.data_dir)?;
    format::settle(&config.data_dir)?;
    let host = Host::open(HostConfig {
        data_dir: config.data_dir.clone(),
        run_dir: config.run_dir.clone(),
        cgroup_parent: config.cgroup_parent.clone(),
        program: OWN_PROGRAM.into(),
        supervisor,
        proxy_memory_bytes: config.proxy_memory_bytes,
        host_ns: None,
        resolv_conf: "/etc/resolv.conf".into(),
        dns_listen: config.dns_listen,
        snapshot_pause_max: config.snapshot_pause_max,
    })
    .await?;
    Ok((host, lock))
}

/// Ends all containers, and removes what Shoal made in the kernel, without asking any manager.
async fn clear(config: &Config) -> anyhow::Result<()> {
    let (host, _lock) = open(config).await?;
    PluginLease::of(&config.run_dir).clear();
    Ok(host.clear().await?)
}

async fn forget(config: &Config) -> anyhow::Result<()> {
    let (host, _lock) = open(config).await?;
    membership::forget(config, &host).await
}

async fn serve(config: Config, threads: Threads, build: Build) -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut shutting_down = signal(SignalKind::from_raw(shutdown::SIGNAL as i32))?;
    let (host, _lock) = open_with(&config, SupervisorProgram::find(Path::new(OWN_PROGRAM), build.digest).await).await?;
    if let Some(bridge) = &config.default_bridge {
        host.may_have_bridge(bridge).await?;
    }
    let tasks = Tasks::new(Fatal::default());
    let (to_users, users) = tokio::sync::mpsc::channel(1);
    let cluster = Arc::new(Cluster::new(config.clone(), build, host, tasks.fatal().clone(), threads.clone(), to_users));
    // Image garbage collection starts before the agent, whose first pulls may need free space.
    let (shutdown, collecting) = (tasks.shutdown(), cluster.disk().clone().run());
    tasks.forever("collector of images", async move { shutdown.run_until_cancelled(collecting).await.unwrap_or(()) });
    let role = cluster.resume().await?;

    let listener = listen(&config.socket)?;
    socket_group::let_through(config.socket_group.as_ref(), &config.run_dir);
    socket_group::admit(config.socket_group.as_ref(), &config.socket);
    let beyond: shoal_manager::api::ManagerDialer = {
        let cluster = Arc::clone(&cluster);
        Arc::new(move || {
            let cluster = Arc::clone(&cluster);
            Box::pin(async move { cluster.to_a_manager().await })
        })
    };
    let own: shoal_manager::api::LocalContainers = {
        let cluster = Arc::clone(&cluster);
        Arc::new(move || {
            let cluster = Arc::clone(&cluster);
            Box::pin(async move { cluster.own_containers().await })
        })
    };
    let managers = shoal_manager::api::local(cluster.handle(), beyond, own);
    let guests = GuestService::new(Arc::clone(&cluster), managers.clone(), &config.socket);
    let diagnosis = shoal_manager::api::diagnosis::Diagnosis::new(cluster.handle());
    let forwarder = Forwarder(Arc::clone(&cluster));
    let routes = Routes::new(shoal_manager::api::service(cluster.handle()))
        .add_service(shoal_manager::api::users::service(cluster.handle(), config.data_dir.join(AUDIT)))
        .add_service(shoal_manager::api::uploads::service(cluster.handle(), cluster.blobs()))
        .add_service(shoal_manager::api::snapshots::service(diagnosis.clone(), cluster.host().restic().clone()))
        .add_service(managers)
        .add_service(diagnosis.clone().service())
        .add_service(GuestsServer::new(guests.clone()))
        .add_service(Wrapped(forwarder.clone(), shoal_agent::local_containers_service(cluster.host().clone())))
        .add_service(Wrapped(forwarder, disk::service(cluster.disk().clone())))
        .add_service(
            LocalNodeServer::new(local::Local { cluster: Arc::clone(&cluster) })
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES),
        );
    let routes = discovery::add_to(routes, cluster.handle(), &tasks)?;
    let server_for = |user| {
        let server = access::server().initial_stream_window_size(UPLOAD_WINDOW_BYTES);
        server.layer(Gate::of_socket(cluster.handle(), user)).add_routes(routes.clone())
    };
    let server = server_for(Principal::Root)
        .serve_with_incoming_shutdown(UnixListenerStream::new(listener), tasks.shutdown().cancelled_owned());
    // Start the local socket before the log is read, which may take long. `shoal info`, `ps` and `exec` work meanwhile.
    tasks.forever("server of the local socket", server);
    let server = shoal_rt::incoming::server()
        .initial_stream_window_size(UPLOAD_WINDOW_BYTES)
        .initial_connection_window_size(UPLOAD_WINDOW_BYTES)
        .layer(Gate::of_keys(cluster.handle()))
        .add_routes(routes.clone())
        .serve_with_incoming_shutdown(ReceiverStream::new(users), tasks.shutdown().cancelled_owned());
    tasks.forever("server for users", server);
    cluster.settle(role).await;
    let (shutdown, plugin) = (tasks.shutdown(), plugin::server::supervise(config.clone()));
    tasks.forever("plugin for Docker", async move { shutdown.run_until_cancelled(plugin).await.unwrap_or(()) });
    if let Some(at) = config.mesos_listen {
        let (shutdown, cluster) = (tasks.shutdown(), Arc::clone(&cluster));
        let serving = async move { shutdown.run_until_cancelled(http::mesos::serve(cluster, at)).await.unwrap_or(()) };
        tasks.forever("server for clients of Mesos-DNS", serving);
    }
    if let Some(at) = config.metrics_listen {
        let (shutdown, serving) =
            (tasks.shutdown(), http::metrics::serve(Arc::clone(&cluster), diagnosis, build.digest, at));
        tasks.forever("server of metrics", async move { shutdown.run_until_cancelled(serving).await.unwrap_or(()) });
    }
    if let Some(at) = config.docker_api.clone() {
        let (dial, incoming) = access::in_process();
        let user = Principal::DockerApi(if config.docker_api_write { Access::Write } else { Access::Read });
        let server = server_for(user).serve_with_incoming_shutdown(incoming, tasks.shutdown().cancelled_owned());
        tasks.forever("services for Docker's API", server);
        let client = shoal_client::Client::over(dial).await?;
        let (shutdown, serving) =
            (tasks.shutdown(), http::docker::serve(client, at, config.docker_api_write, config.socket_group.clone()));
        let serving = async move { shutdown.run_until_cancelled(serving).await.unwrap_or(()) };
        tasks.forever("server of Docker's API", serving);
    }
    let (shutdown, serving) = (tasks.shutdown(), sockets::serve(Arc::clone(&cluster), routes.clone()));
    tasks.forever("sockets of containers", async move { shutdown.run_until_cancelled(serving).await.unwrap_or(()) });
    let shutdown = tasks.shutdown();
    tasks.forever("guests", async move { shutdown.run_until_cancelled(guests.tidy()).await.unwrap_or(()) });
    tracing::info!(socket = %config.socket.display(), "ready");
    // Has an effect only under systemd.
    let _ = sd_notify::notify(&[sd_notify::NotifyState::Ready]);
    if let Some(patience) = sd_notify::watchdog_enabled() {
        tasks.forever("signs of life", watchdog::run(patience, threads.clone(), tasks.shutdown()));
    }

    let shut_down = async {
        shutting_down.recv().await;
        tracing::info!("this host shuts down; stopping its containers");
        cluster.host().shut_down().await
    };
    let failure = tokio::select! {
        stopped = shut_down => stopped.err().map(|error| error.to_string()),
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        why = tasks.fatal().reported() => Some(why),
        why = cluster.host().runtime().failed() => Some(why),
        // After a failed sync, only a new process can find out what the disk holds.
        why = shoal_rt::durable::failed() => Some(why),
    };
    tracing::info!("stopping; this ends no container and no network");
    cluster.host().finish().await;
    if failure.is_none() && !cluster.host().shuts_down() {
        cluster.announce_restart().await;
    }
    tasks.ask_to_end();
    cluster.end().await;
    // Close the streams that are still open.
    tasks.end(STREAMS_END).await;
    remove_socket(&config.socket);
    if let Some(socket) = &config.docker_api {
        remove_socket(socket);
    }
    match failure {
        Some(why) => bail!("the daemon had to stop: {why}"),
        None => Ok(()),
    }
}

/// Prevents two daemons from using the same data directory.
fn lock(data_dir: &Path) -> anyhow::Result<Flock<File>> {
    let path = data_dir.join(LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, e)| {
        anyhow::anyhow!("{} is locked ({e}): another shoal daemon uses this data directory", path.display())
    })
}

fn listen(socket: &Path) -> anyhow::Result<UnixListener> {
    if let Some(dir) = socket.parent() {
        fs::create_dir_all(dir).with_context(|| format!("cannot create the directory {}", dir.display()))?;
    }
    if StdUnixStream::connect(socket).is_ok() {
        bail!("another daemon answers at {}", socket.display());
    }
    remove_socket(socket);
    let listener = UnixListener::bind(socket).with_context(|| format!("cannot listen at {}", socket.display()))?;
    // Anyone who can use this socket is root on every host of the cluster.
    fs::set_permissions(socket, Permissions::from_mode(0o600))
        .with_context(|| format!("cannot restrict the permissions of {}", socket.display()))?;
    Ok(listener)
}

fn remove_socket(socket: &Path) {
    if let Err(error) = fs::remove_file(socket)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, socket = %socket.display(), "cannot remove the socket");
    }
}
