//! Serves `/metrics` for Prometheus. Each scrape computes all series from the cgroups and the state, so a removed
//! object leaves no series behind. No label contains the id of a task.

use axum::{
    Router,
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::get,
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet, prometheus_text},
    metrics::MetricType::{self, Counter, Gauge},
    registry::Registry,
};
use shoal_agent::{
    ContainerUsage, HostUsage,
    proxy::{BUCKETS_SECONDS, RouteCounts},
};
use shoal_manager::api::diagnosis::{Diagnosis, Figures};
use shoal_proto::pb;
use std::{collections::BTreeMap, fmt, net::SocketAddr, sync::Arc};
use tokio::sync::Mutex;

use crate::{
    http,
    membership::{Cluster, Standing},
};

struct Source {
    cluster: Arc<Cluster>,
    diagnosis: Diagnosis,
    build: &'static str,
    /// Allows one scrape at a time, because the endpoint has no authentication.
    turn: Mutex<()>,
}

/// Serves the metrics at this address. Never returns.
pub(crate) async fn serve(cluster: Arc<Cluster>, diagnosis: Diagnosis, build: &'static str, at: SocketAddr) {
    let source = Arc::new(Source { cluster, diagnosis, build, turn: Mutex::default() });
    let router = Router::new().route("/metrics", get(scrape)).with_state(source);
    http::serve("Prometheus", http::listen("Prometheus", || http::tcp(at)).await, router, http::Uploads::Refused).await;
}

async fn scrape(State(source): State<Arc<Source>>) -> Response {
    let _turn = source.turn.lock().await;
    let (usage, standing, figures) =
        tokio::join!(source.cluster.host().usage(), source.cluster.standing(), source.diagnosis.figures());
    let mut metrics = Metrics::default();
    let build = vec![("version", shoal_common::VERSION.to_owned()), ("build", source.build.to_owned())];
    metrics.family(Gauge, "build_info", "The version of this daemon", [(build, 1.0)]);
    metrics.host(&usage);
    standing.iter().for_each(|standing| metrics.member(standing));
    figures.iter().for_each(|figures| metrics.manager(figures));
    let (mut registry, mut text) = (Registry::with_prefix("shoal"), String::new());
    registry.register_collector(Box::new(metrics));
    registry.register_collector(Box::new(Durations(usage.proxy.map(|it| it.routes).unwrap_or_default())));
    match prometheus_text::encode(&mut text, &registry) {
        Ok(()) => ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

type Labels = Vec<(&'static str, String)>;

#[derive(Debug)]
struct Family {
    kind: MetricType,
    name: &'static str,
    help: &'static str,
    /// This is a map, because Prometheus refuses duplicate series, and two hosts may have the same name.
    series: BTreeMap<Labels, f64>,
}

#[derive(Debug, Default)]
struct Metrics(Vec<Family>);

fn flag(is_set: bool) -> f64 {
    u8::from(is_set).into()
}

impl Metrics {
    fn family(
        &mut self,
        kind: MetricType,
        name: &'static str,
        help: &'static str,
        series: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        self.0.push(Family { kind, name, help, series: series.into_iter().collect() });
    }

    fn one(&mut self, kind: MetricType, name: &'static str, help: &'static str, value: f64) {
        self.family(kind, name, help, [(Vec::new(), value)]);
    }

    fn host(&mut self, usage: &HostUsage) {
        if let Some(disk) = usage.disk {
            self.one(Gauge, "disk_size_bytes", "The disk of the data directory", disk.total_bytes as f64);
            self.one(Gauge, "disk_free_bytes", "Free space on the disk of the data directory", disk.free_bytes as f64);
        }
        self.one(Counter, "repairs", "Operations that undid what others changed in the kernel", usage.repairs as f64);
        self.one(Counter, "dns_queries", "DNS queries of containers", usage.name_queries as f64);
        self.one(Counter, "dns_forwarded_queries", "DNS queries for upstream servers", usage.forwarded_queries as f64);
        let paths = [("passed", usage.paths_passed), ("failed", usage.paths_failed)];
        let paths = paths.map(|(result, paths)| (vec![("result", result.to_owned())], paths as f64));
        self.family(Gauge, "probed_paths", "The paths to other hosts that this host probes", paths);
        if let Some(proxy) = &usage.proxy {
            self.one(
                Gauge,
                "proxy_connections",
                "Connections of clients to this host's proxy",
                proxy.connections as f64,
            );
            self.one(Counter, "proxy_dropped_log_lines", "Lines that the access log lacks", proxy.dropped_lines as f64);
            let requests = proxy.routes.iter().flat_map(|it| {
                let labels = |class| [route_labels(it), vec![("status", format!("{class}xx"))]].concat();
                (1..).zip(it.classes).map(move |(class, count): (u8, _)| (labels(class), count as f64))
            });
            self.family(Counter, "route_requests", "Requests that this host's proxy has answered", requests);
        }
        let mut each = |kind, name, help, value: fn(&ContainerUsage) -> Option<f64>| {
            let series = usage.containers.iter().filter_map(|(name, it)| {
                Some((
                    vec![("container", name.clone()), ("service", it.service.clone()), ("slot", it.slot.clone())],
                    value(it)?,
                ))
            });
            self.family(kind, name, help, series);
        };
        each(Counter, "container_cpu_seconds", "CPU time", |it| Some(it.stats?.cpu_nanos as f64 / 1e9));
        each(Gauge, "container_memory_bytes", "Memory without inactive file cache", |it| {
            Some(it.stats?.memory_bytes as f64)
        });
        each(Gauge, "container_memory_limit_bytes", "The limit of memory", |it| {
            Some(it.stats?.memory_limit_bytes? as f64)
        });
        each(Gauge, "container_processes", "Processes and threads", |it| Some(it.stats?.pids as f64));
        each(Counter, "container_oom_kills", "Processes that were killed for lack of memory", |it| {
            Some(it.oom_kills as f64)
        });
        each(Gauge, "container_start_time_seconds", "When it started; changes with each restart", |it| {
            Some(it.started_ms? as f64 / 1e3)
        });
        each(Counter, "container_restarts", "Restarts by its host; not of tasks and sidecars", |it| {
            it.service.is_empty().then_some(it.restarts.into())
        });
    }

    fn member(&mut self, standing: &Standing) {
        let agent = &standing.agent;
        self.one(Gauge, "agent_connected", "1 if a manager serves this host", flag(agent.connected));
        self.one(Gauge, "agent_generation", "The entry of the log that this host follows", agent.generation.0 as f64);
        self.one(
            Gauge,
            "agent_failed_operations",
            "Failures in the reconciler's last pass",
            agent.failed_operations.into(),
        );
        self.one(
            Gauge,
            "certificate_expiry_time_seconds",
            "When this host's certificate ends",
            standing.expires.0 as f64 / 1e3,
        );
    }

    fn manager(&mut self, figures: &Figures) {
        let pb::Overview { hosts, services, networks, .. } = &figures.overview;
        self.one(Gauge, "raft_has_quorum", "1 if this manager is part of a quorum", flag(figures.overview.has_quorum));
        self.one(Gauge, "raft_is_leader", "1 if this manager leads", flag(figures.is_leader));
        self.one(Gauge, "raft_term", "Rises with each election", figures.term as f64);
        self.one(
            Gauge,
            "raft_applied_index",
            "The last entry that this manager has applied",
            figures.overview.index as f64,
        );
        self.one(Gauge, "raft_voters", "Managers that vote", figures.voters as f64);
        self.one(
            Gauge,
            "raft_disk_low",
            "1 if the disk of the log is nearly full",
            flag(figures.is_log_short_of_space),
        );
        let in_state = |state: &str| {
            (vec![("state", state.to_owned())], hosts.iter().filter(|it| it.state == state).count() as f64)
        };
        self.family(Gauge, "hosts", "The hosts of the cluster", ["ready", "unknown", "down"].map(in_state));
        let mut each = |name, help, value: fn(&pb::ServiceSummary) -> u32| {
            let labels = |it: &pb::ServiceSummary| {
                vec![("service", it.name.clone()), ("stack", it.stack.clone()), ("mode", it.mode.clone())]
            };
            self.family(Gauge, name, help, services.iter().map(|it| (labels(it), value(it).into())));
        };
        each("service_wanted_replicas", "Tasks that a service should have", |it| it.wanted);
        each("service_running_replicas", "Tasks that run and are healthy", |it| it.running);
        let failing = figures
            .failing
            .iter()
            .map(|(service, slot, n)| (vec![("service", service.clone()), ("slot", slot.clone())], (*n).into()));
        self.family(Gauge, "slot_failures", "Tasks of a failing slot that have failed in a row", failing);
        let mut each = |name, help, value: fn(&pb::NetworkSummary) -> u64| {
            self.family(
                Gauge,
                name,
                help,
                networks.iter().map(|it| (vec![("network", it.name.clone())], value(it) as f64)),
            );
        };
        each("network_used_addresses", "Addresses of the first subnet that are in use", |it| it.used_addresses);
        each("network_free_addresses", "Addresses of the first subnet that are free", |it| it.free_addresses);
        let mut each = |name, help, value: fn(&pb::SnapshotSummary) -> Option<u64>| {
            let labels = |it: &pb::SnapshotSummary| vec![("service", it.service.clone()), ("slot", it.slot.clone())];
            let series = figures.overview.snapshots.iter().filter_map(|it| Some((labels(it), value(it)? as f64 / 1e3)));
            self.family(Gauge, name, help, series);
        };
        each("snapshot_time_seconds", "The instant of a slot's newest snapshot", |it| {
            (it.time_ms > 0).then_some(it.time_ms)
        });
        each("snapshot_pause_seconds", "How long that snapshot froze its containers", |it| {
            (it.time_ms > 0).then_some(it.pause_ms)
        });
        each("snapshot_checked_time_seconds", "When the slot's repository was last read back", |it| {
            (it.checked_ms > 0).then_some(it.checked_ms)
        });
        let ends = figures.overview.routes.iter().filter(|it| it.expires_ms > 0).map(|it| {
            let name = it.route.split('/').next().unwrap_or_default().to_owned();
            (vec![("name", name), ("source", it.certificate.clone())], it.expires_ms as f64 / 1e3)
        });
        self.family(Gauge, "route_certificate_expiry_time_seconds", "When a routed name's certificate ends", ends);
        let finding = |pb::Finding { code, severity, host, object, .. }: &pb::Finding| {
            let labels = [("code", code), ("severity", severity), ("host", host), ("object", object)];
            (labels.map(|(name, value)| (name, value.clone())).into(), 1.0)
        };
        self.family(Gauge, "finding", "1 for each finding of shoal doctor", figures.findings.iter().map(finding));
    }
}

fn route_labels(of: &RouteCounts) -> Labels {
    vec![("route", of.route.clone()), ("service", of.service.clone())]
}

/// The histograms of the durations of requests.
#[derive(Debug)]
struct Durations(Vec<RouteCounts>);

impl Collector for Durations {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let help = "From the head of a request to the end of its answer";
        let mut family =
            encoder.encode_descriptor("route_request_duration_seconds", help, None, MetricType::Histogram)?;
        for it in &self.0 {
            // The library writes the largest number as `+Inf`.
            let buckets = Vec::from_iter(BUCKETS_SECONDS.into_iter().chain([f64::MAX]).zip(it.buckets));
            let (labels, seconds) = (route_labels(it), it.micros as f64 / 1e6);
            family.encode_family(&labels)?.encode_histogram::<NoLabelSet>(
                seconds,
                it.buckets.iter().sum(),
                &buckets,
                None,
            )?;
        }
        Ok(())
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Family { kind, name, help, series } in self.0.iter().filter(|family| !family.series.is_empty()) {
            let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
            for (labels, value) in series {
                let mut one = family.encode_family(labels)?;
                match kind {
                    Counter => one.encode_counter::<NoLabelSet, _, f64>(value, None)?,
                    _ => one.encode_gauge(value)?,
                }
            }
        }
        Ok(())
    }
}
