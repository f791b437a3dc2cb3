//! A simulated host's session with a manager, with the same calls, timeouts and choice of managers as in
//! `agent/src/session/mod.rs`. Change both together, or the benchmark measures something that does not exist.

use parking_lot::{Mutex, MutexGuard};
use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use rand::seq::SliceRandom as _;
use shoal_common::{NodeId, node::NodeDescription};
use shoal_proto::{
    Heartbeats,
    parts::Joined,
    pb::{self, dispatcher_client::DispatcherClient},
};
use shoal_rt::{
    Attempts, Backoff, Identity, Tempo, apart, passed_on, peer,
    tls::{self, Purpose},
};
use tokio::{
    sync::Notify,
    time::{Instant, MissedTickBehavior, interval, sleep, timeout, timeout_at},
};
use tonic::{Status, transport::Channel};

use super::{
    Common,
    held::{Held, Shown},
    wire,
};

const REPORT_ATTEMPTS: usize = 4;
const REPORT_WINDOW: Duration = Duration::from_millis(10);
const COMPARE_AGAIN: Duration = Duration::from_secs(10);
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_LIMIT: Duration = Duration::from_secs(3);

pub(super) struct Host {
    identity: Identity,
    address: Ipv4Addr,
    description: NodeDescription,
    common: Arc<Common>,
    held: Mutex<Held>,
    /// Signals that there may be something to report.
    news: Notify,
    /// Signals that the manager wants an acknowledgement.
    owes: Notify,
    /// Signals that the session should start again.
    renew: Notify,
    connected: AtomicBool,
}

impl Host {
    /// Starts the host's session, which runs as long as the runtime.
    pub(super) fn start(
        identity: Identity,
        address: Ipv4Addr,
        description: NodeDescription,
        common: Arc<Common>,
    ) -> Arc<Self> {
        let (held, news, owes, renew, connected) = Default::default();
        let host = Arc::new(Self { identity, address, description, common, held, news, owes, renew, connected });
        tokio::spawn(Arc::clone(&host).run());
        host
    }

    pub(super) fn is_connected(&self) -> bool {
        self.connected.load(Ordering::Relaxed)
    }

    pub(super) fn shown(&self) -> Shown {
        self.held().shown()
    }

    pub(super) fn backends(&self) -> usize {
        self.held().backends()
    }

    pub(super) fn begin_audit(&self) {
        self.held().is_audited = true;
        self.renew.notify_one();
    }

    pub(super) fn is_audited(&self) -> bool {
        !self.held().is_audited
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock()
    }

    async fn run(self: Arc<Self>) {
        let tempo = Arc::new(Mutex::new(Tempo::default()));
        let (mut last, mut attempts) = (None, Attempts::default());
        'rounds: loop {
            for (asked, addr) in self.managers(last) {
                let (this, patience) = (Arc::clone(&self), tempo.lock().connect_timeout());
                let connect = async move {
                    let connecting = Arc::clone(&this).connect(Purpose::Heartbeats, asked, addr);
                    Ok((addr, apart::on(&this.common.heartbeats, connecting).await.map_err(|e| e.to_string())?))
                };
                let Ok((manager, (addr, channel))) = attempts.next(asked, patience, connect).await else {
                    last = Some(asked);
                    continue;
                };
                let begun = Instant::now();
                let ended = tokio::select! {
                    why = self.session((manager, addr), channel, &tempo) => why,
                    () = self.renew.notified() => None,
                };
                let was_connected = self.connected.swap(false, Ordering::Relaxed);
                last = Some(manager);
                let Some(why) = ended else { continue 'rounds };
                if was_connected {
                    self.common.tally.lost(manager, why);
                    if tempo.lock().served(begun.elapsed()) {
                        let pause = tempo.lock().session_failed();
                        sleep(pause).await;
                        continue 'rounds;
                    }
                }
            }
            let pause = tempo.lock().round_failed();
            sleep(pause).await;
        }
    }

    /// In random order, but the manager that failed last comes last.
    fn managers(&self, last: Option<NodeId>) -> Vec<(NodeId, SocketAddr)> {
        let mut managers: Vec<_> = self.common.managers.iter().map(|(node, addr)| (*node, *addr)).collect();
        managers.shuffle(&mut rand::rng());
        managers.sort_by_key(|(node, _)| Some(*node) == last);
        managers
    }

    /// Returns why the session has failed, or `None` if its manager has passed the host on.
    async fn session(
        self: &Arc<Self>,
        (manager, addr): (NodeId, SocketAddr),
        for_heartbeats: Channel,
        tempo: &Arc<Mutex<Tempo>>,
    ) -> Option<String> {
        let heartbeats = Arc::clone(self).heartbeats(Heartbeats::new(for_heartbeats), Arc::clone(tempo));
        let calls = async {
            let Ok(channel) = Arc::clone(self).connect(Purpose::Calls, manager, addr).await else {
                return ("connection", Err(Status::unavailable("it has failed")));
            };
            let client = DispatcherClient::new(channel).max_decoding_message_size(shoal_proto::MAX_ASSIGNMENT_BYTES);
            tokio::select! {
                ended = self.assignments(client.clone()) => ("assignments", ended),
                ended = self.report(client) => ("report", ended),
            }
        };
        let (call, ended) = tokio::select! {
            ended = calls => ended,
            ended = apart::on(&self.common.heartbeats, heartbeats) => ("heartbeat", ended),
        };
        match ended {
            Ok(()) => Some(format!("{call}: end of stream")),
            Err(status) => (!passed_on::is_in(&status)).then(|| format!("{call}: {}", status.message())),
        }
    }

    async fn connect(self: Arc<Self>, purpose: Purpose, manager: NodeId, addr: SocketAddr) -> anyhow::Result<Channel> {
        let config = tls::client(&self.identity, purpose)?;
        wire::connect(self.address, addr, peer::node_name(manager), config, Arc::clone(&self.common.tally.wire)).await
    }

    async fn assignments(&self, mut client: DispatcherClient<Channel>) -> Result<(), Status> {
        let (have_generation, have_digest) = self.held().known();
        let description = Some(self.description.clone().into());
        let request = pb::AssignmentsRequest { description, have_generation, have_digest };
        let mut stream = client.assignments(request).await?.into_inner();
        let mut joined = Joined::default();
        while let Some(message) = stream.message().await? {
            let Some(message) = joined.add(message).map_err(|error| Status::internal(error.to_string()))? else {
                continue;
            };
            if let Err(error) = self.held().take(message.kind, &self.common.changes) {
                self.common.tally.wrong(&error);
                return Ok(());
            }
            self.connected.store(true, Ordering::Relaxed);
            self.common.tally.changed();
            self.news.notify_one();
            if message.acknowledge {
                self.owes.notify_one();
            }
        }
        Ok(())
    }

    async fn heartbeats(self: Arc<Self>, mut client: Heartbeats, tempo: Arc<Mutex<Tempo>>) -> Result<(), Status> {
        let mut checkup_due = Instant::now();
        loop {
            let begun = Instant::now();
            let checkup = (begun >= checkup_due).then(|| {
                checkup_due = begun + CHECKUP_EVERY;
                healthy()
            });
            let applied_generation = self.held().generation().0;
            let request = pb::HeartbeatRequest { applied_generation, failed_operations: 0, checkup };
            let period = tempo.lock().period();
            let answered = deadline(period * 2, client.send(request)).await;
            self.common.tally.heartbeat(begun.elapsed());
            tempo.lock().follow(Duration::from_millis(answered?.period_ms));
            let next = begun + tempo.lock().period();
            let _ = timeout_at(next, self.owes.notified()).await;
        }
    }

    async fn report(&self, mut client: DispatcherClient<Channel>) -> Result<(), Status> {
        let mut compare = interval(COMPARE_AGAIN);
        compare.set_missed_tick_behavior(MissedTickBehavior::Delay);
        compare.tick().await;
        let mut backoff = Backoff::new(RETRY_FIRST, RETRY_LIMIT);
        let mut failures = 0;
        loop {
            let is_sent = |held: &Held| held.unsent().is_empty() && held.unreleased().is_empty();
            if is_sent(&self.held()) {
                tokio::select! {
                    () = self.news.notified() => {}
                    _ = compare.tick() => self.held().compare(),
                }
                continue;
            }
            sleep(REPORT_WINDOW).await;
            let batch = self.held().unsent();
            let ends = self.held().unreleased();
            let lan = (!ends.is_empty()).then(|| (&ends).into());
            let request = pb::ReportStatusRequest { lan, ..batch.iter().cloned().collect() };
            match client.report_status(request).await {
                Ok(_) => {
                    self.held().acknowledge(&batch);
                    self.held().acknowledge_release(ends);
                    self.common.tally.changed();
                    backoff.reset();
                    failures = 0;
                }
                Err(_) if failures + 1 < REPORT_ATTEMPTS => {
                    failures += 1;
                    sleep(backoff.delay()).await;
                }
                Err(status) => return Err(status),
            }
        }
    }
}

async fn deadline<T>(limit: Duration, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout(limit, call).await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
}

const CHECKUP_EVERY: std::time::Duration = std::time::Duration::from_secs(10);

/// With the three paths of one overlay.
fn healthy() -> pb::Checkup {
    let paths = (1..=3).map(|peer| pb::ProbedPath { network: 1, peer, ..Default::default() }).collect();
    let load = Some(pb::HostLoad { cpu_percent: 20, memory_percent: 40, disk_percent: 30 });
    pb::Checkup {
        time_ms: shoal_rt::clock::now().0,
        certificate_expires_ms: u64::MAX,
        paths,
        load,
        ..Default::default()
    }
}
