//! Clients that create and remove networks during a fault. Each request has its own id.

use parking_lot::Mutex;
use std::{
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::Context as _;
use rand::RngExt as _;
use shoal_proto::pb::{self, control_client::ControlClient};
use tokio::{runtime::Runtime, task::JoinSet};
use tonic::{Code, Status, transport::Channel};

use super::history::{History, Life, Listed, Outcome};
use crate::control;

/// Timeout for one attempt at one manager. The manager itself gives up a write after 5 s.
const ONE_TRY: Duration = Duration::from_secs(6);
/// How long a client repeats a request whose outcome is unknown.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Time between two requests of a client, so that the test measures the cluster and not this machine's two cores.
const PAUSE: Duration = Duration::from_millis(10);
/// Time between two attempts of one request.
const RETRY: Duration = Duration::from_millis(25);
/// The size of the largest entries.
const HEAVY_BYTES: usize = 24 << 10;

/// Running clients. Dropping it ends them; [`Load::stop`] also returns what they did.
#[derive(Debug)]
pub struct Load {
    runtime: Runtime,
    stopping: Arc<AtomicBool>,
    history: Arc<Mutex<History>>,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts `clients` clients, spread over the daemons that listen at `sockets`. A client tries the next daemon if
    /// its own does not answer. `run` keeps the names of different runs apart.
    pub fn start(run: usize, clients: usize, sockets: &[PathBuf]) -> anyhow::Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (stopping, history) = (Arc::<AtomicBool>::default(), Arc::<Mutex<History>>::default());
        let managers: Vec<_> = {
            let _inside = runtime.enter();
            sockets.iter().map(|socket| control(socket)).collect()
        };
        let mut working = JoinSet::new();
        for client in 0..clients {
            let client = Client {
                names: format!("r{run}-c{client}"),
                managers: managers.iter().cycle().skip(client).take(managers.len()).cloned().collect(),
                stopping: Arc::clone(&stopping),
                history: Arc::clone(&history),
            };
            working.spawn_on(client.work(), runtime.handle());
        }
        Ok(Self { runtime, stopping, history, clients: working })
    }

    /// The number of writes that have been acknowledged.
    pub fn acknowledged(&self) -> usize {
        self.history.lock().acknowledged.len()
    }

    /// Lets every client finish its current request, and returns what they did.
    pub fn stop(mut self) -> anyhow::Result<History> {
        self.stopping.store(true, Ordering::Relaxed);
        self.runtime.block_on(async {
            while let Some(done) = self.clients.join_next().await {
                done.context("a client broke")?;
            }
            anyhow::Ok(())
        })?;
        Ok(std::mem::take(&mut *self.history.lock()))
    }
}

/// All overlay networks, from a linearizable read at this daemon.
pub(super) fn list(socket: &Path) -> anyhow::Result<Vec<Listed>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let reply = runtime.block_on(async {
        let mut control = control(socket);
        tokio::time::timeout(ONE_TRY, control.list_networks(pb::ListNetworksRequest::default())).await
    });
    let networks = reply.context("no answer")?.map_err(|status| anyhow::anyhow!("{}", status.message()))?;
    let mut listed: Vec<Listed> = networks.into_inner().networks.into_iter().filter_map(overlay).collect();
    listed.sort();
    Ok(listed)
}

fn overlay(network: pb::Network) -> Option<Listed> {
    let spec = network.spec?;
    (spec.driver == "overlay").then(|| Listed {
        id: network.id,
        name: spec.name,
        vni: network.vni,
        subnets: network.subnets.into_iter().map(|s| s.subnet).collect(),
    })
}

struct Client {
    names: String,
    managers: Vec<ControlClient<Channel>>,
    stopping: Arc<AtomicBool>,
    history: Arc<Mutex<History>>,
}

impl Client {
    async fn work(mut self) {
        let mut number = 0;
        while !self.stopping.load(Ordering::Relaxed) {
            let name = format!("{}-{number}", self.names);
            number += 1;
            let created = self.create(&name).await;
            // Remove most networks, so that a long run needs no more space than a short one.
            let removed = match created {
                Outcome::Acknowledged(_) if number % 4 != 0 => Some(self.remove(&name).await),
                Outcome::Acknowledged(_) | Outcome::Refused | Outcome::Unknown => None,
            };
            self.history().lives.push(Life { name, created, removed });
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn create(&mut self, name: &str) -> Outcome<u64> {
        // Use entries of all sizes, because stores treat small and large values differently.
        let weight = if rand::rng().random_ratio(1, 3) { rand::rng().random_range(0..HEAVY_BYTES) } else { 0 };
        let labels = [("weight".to_owned(), "w".repeat(weight))].into();
        let driver = "overlay".to_owned();
        let spec = pb::NetworkSpec { name: name.to_owned(), driver, labels, ..Default::default() };
        let request_id = format!("{:032x}", rand::rng().random::<u128>());
        let request = pb::CreateNetworkRequest { spec: Some(spec), request_id };
        self.until_answered(|mut control, _| {
            let request = request.clone();
            async move { control.create_network(request).await.map(|reply| reply.into_inner().id) }
        })
        .await
    }

    async fn remove(&mut self, name: &str) -> Outcome<()> {
        let request = pb::RemoveNetworkRequest { network: name.to_owned(), node: String::new() };
        self.until_answered(|mut control, repeated| {
            let request = request.clone();
            async move {
                match control.remove_network(request).await {
                    // An earlier attempt has removed it. At the first attempt this would mean that the network was
                    // lost.
                    Err(status) if repeated && status.code() == Code::NotFound => Ok(()),
                    done => done.map(drop),
                }
            }
        })
        .await
    }

    /// Tries one manager after another until one gives a final answer. `ask` gets whether it repeats a request.
    async fn until_answered<T, F>(&mut self, ask: impl Fn(ControlClient<Channel>, bool) -> F) -> Outcome<T>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let begin = Instant::now();
        let mut repeated = false;
        loop {
            let answer = tokio::time::timeout(ONE_TRY, ask(self.managers[0].clone(), repeated)).await;
            match answer {
                Ok(Ok(value)) => {
                    self.history().acknowledged.push(Instant::now());
                    return Outcome::Acknowledged(value);
                }
                Ok(Err(status)) if is_final(&status) => return Outcome::Refused,
                Ok(Err(_)) | Err(_) => {}
            }
            if begin.elapsed() > TIMEOUT || self.stopping.load(Ordering::Relaxed) {
                return Outcome::Unknown;
            }
            repeated = true;
            self.managers.rotate_left(1);
            tokio::time::sleep(RETRY).await;
        }
    }

    fn history(&self) -> parking_lot::MutexGuard<'_, History> {
        self.history.lock()
    }
}

/// True for an answer of the cluster that would not change if the request were repeated.
fn is_final(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::AlreadyExists | Code::InvalidArgument | Code::NotFound | Code::ResourceExhausted | Code::PermissionDenied
    )
}
