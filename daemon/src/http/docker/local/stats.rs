//! The resource usage and the processes of a container.

use axum::response::Response;
use futures::{StreamExt as _, stream};
use shoal_docker::{
    container::long_id,
    host::{
        reply::Top,
        stats::{Sample, Subject},
    },
};
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::{thread, time::Duration};
use tokio::time::sleep;
use tonic::Code;

use super::{
    JSON, json_line,
    life::{not_running, refuse},
};
use crate::http::{
    self,
    docker::{Answer, Engine, query::Query, response::json},
};

/// The time between two measurements.
const EVERY: Duration = Duration::from_secs(1);

struct Meter {
    engine: Engine,
    container: pb::Container,
    /// The container is on this host.
    is_here: bool,
    subject: Subject,
}

impl Engine {
    pub(super) async fn stats(&self, name: &str, query: &Query) -> Answer<Response> {
        let container = self.one_container(name).await?;
        let is_here = container.node == self.status().await?.node;
        let subject = Subject {
            id: long_id(container.id),
            name: container.spec.clone().unwrap_or_default().name,
            cpus: thread::available_parallelism().map_or(1, |cpus| cpus.get() as u64),
            host_memory_bytes: nix::sys::sysinfo::sysinfo().ok().filter(|_| is_here).map_or(0, |host| host.ram_total()),
        };
        let meter = Meter { engine: self.clone(), container, is_here, subject };
        let mut latest = meter.measure().await?;
        if query.text("stream").is_empty() || query.is_set("stream") {
            let first = json_line(&meter.subject.stats(None, latest.as_ref()));
            let later = stream::unfold((meter, latest), |(meter, before)| async move {
                sleep(EVERY).await;
                let latest = meter.measure().await.ok()?;
                Some((json_line(&meter.subject.stats(before.as_ref(), latest.as_ref())), (meter, latest)))
            });
            return Ok(http::streamed(JSON, stream::iter([first]).chain(later)));
        }
        let mut before = None;
        // CPU usage is computed from two measurements.
        if latest.is_some() && !query.is_set("one-shot") {
            sleep(EVERY).await;
            (before, latest) = (latest, meter.measure().await?);
        }
        Ok(json(Ok(meter.subject.stats(before.as_ref(), latest.as_ref()))))
    }

    pub(super) async fn top(&self, name: &str, query: &Query) -> Answer<Top> {
        refuse(query, "ps_args")?;
        let found = self.running_container(name).await?;
        let request = pb::StatsRequest { containers: vec![found.id] };
        let mut reply = self.client.containers(Some(found.node)).stats(request).await?.into_inner();
        reply.containers.pop().map(Top::from).ok_or_else(|| not_running(name))
    }
}

impl Meter {
    /// Returns `None` while the container does not run, and fails once it is removed.
    async fn measure(&self) -> Answer<Option<Sample>> {
        let request = pb::StatsRequest { containers: vec![self.container.id] };
        let mut reply = match self.engine.client.containers(Some(self.container.node)).stats(request).await {
            Err(status) if status.code() == Code::NotFound => pb::StatsReply::default(),
            reply => reply?.into_inner(),
        };
        let Some(usage) = reply.containers.pop() else {
            return self.engine.one_container(&self.subject.id).await.map(|_| None);
        };
        // A container on the host's network has no counters of its own: its links carry the traffic of the whole host.
        let links = match self.is_here && self.container.spec.as_ref().is_some_and(|spec| spec.stack != "host") {
            true => tokio::fs::read_to_string(format!("/proc/{}/net/dev", usage.pid)).await.unwrap_or_default(),
            false => String::new(),
        };
        Ok(Some(Sample { at_ms: now().0, at_nanos: reply.at_nanos, usage, links }))
    }
}
