//! From the start of a container to its removal.

use axum::{http::StatusCode, response::Response};
use futures::{FutureExt as _, StreamExt as _};
use shoal_client::{
    Client,
    containers::life::{self, Until, coming_start, runs},
};
use shoal_common::Invalid;
use shoal_docker::host::{create::grace_ms, keys::Keys, reply::Exit};
use shoal_proto::pb;
use std::time::Duration;
use tokio::time::sleep;
use tonic::Code;

use super::{JSON, json_line};
use crate::http::{
    self,
    docker::{Answer, Engine, query::Query, refusal::Refusal},
};

/// How often a wait begins again while no manager answers, and the pause before that.
const WAIT_ATTEMPTS: usize = 30;
const WAIT_PAUSE: Duration = Duration::from_secs(1);

impl Engine {
    pub(super) async fn start(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        Keys::parse_or_default(query.text("detachKeys"))?;
        refuse(query, "checkpoint")?;
        let found = self.one_container(name).await?;
        if runs(&found) {
            return Ok(StatusCode::NOT_MODIFIED);
        }
        let started = life::start(&self.client, &found, false).await;
        if started.is_err() && found.spec.as_ref().is_some_and(|spec| spec.auto_remove) {
            // `docker run --rm` waits for the removal before it shows the error. The host may have been faster.
            let _ = life::remove(&self.client, &found, true, true).await;
        }
        changed(name, started)
    }

    pub(super) async fn stop(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let (grace, found) = (grace(query)?, self.one_container(name).await?);
        if !runs(&found) && found.wanted != "running" {
            return Ok(StatusCode::NOT_MODIFIED);
        }
        changed(name, life::stop(&self.client, &found, grace).await)
    }

    pub(super) async fn restart(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let (grace, found) = (grace(query)?, self.one_container(name).await?);
        changed(name, life::restart(&self.client, &found, grace).await)
    }

    pub(super) async fn kill(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let signal = Some(query.text("signal")).filter(|signal| !signal.is_empty()).unwrap_or("KILL");
        let found = self.one_container(name).await?;
        // `docker run` passes on Ctrl-C as soon as there is output, which can be before the managers know of the start.
        if !runs(&found) && found.wanted != "running" {
            return Err(not_running(name));
        }
        changed(name, life::kill(&self.client, &found, signal).await)
    }

    pub(super) async fn pause(&self, name: &str, paused: bool) -> Answer<StatusCode> {
        let found = self.running_container(name).await?;
        let request = pb::PauseRequest { container: found.id, paused };
        changed(name, self.client.containers(Some(found.node)).pause(request).await.map(drop))
    }

    pub(super) async fn rename(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let found = self.one_container(name).await?;
        changed(name, life::rename(&self.client, &found, query.text("name").trim_start_matches('/')).await)
    }

    pub(super) async fn remove_container(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        refuse(query, "link")?;
        let (found, force) = (self.one_container(name).await?, query.is_set("force"));
        // Clients look for Docker's words.
        let conflict = |message| Err(Refusal::new(StatusCode::CONFLICT, message));
        if found.wanted == "removed" {
            return conflict(format!("removal of container {name} is already in progress"));
        }
        if runs(&found) && !force {
            return conflict(format!(
                "container {name} is running: stop the container before removing it, or use force"
            ));
        }
        changed(name, life::remove(&self.client, &found, force, query.is_set("v")).await)
    }

    /// Sends the head at once: `docker run` starts the container only when it has that.
    pub(super) async fn wait(&self, name: &str, query: &Query) -> Answer<Response> {
        let found = self.one_container(name).await?;
        let present = pb::ContainerReply { id: found.id, start: found.start };
        let (start, goal) = match query.text("condition") {
            "" | "not-running" if runs(&found) || found.wanted == "running" => (present, Until::Exited),
            "" | "not-running" => (present, Until::Ended),
            "next-exit" => (coming_start(&found), Until::Exited),
            "removed" => (present, Until::Removed),
            other => return Err(Invalid::new("condition", other, "not-running, next-exit or removed").into()),
        };
        Ok(http::streamed(JSON, exit(self.client.clone(), start, goal).into_stream().map(|exit| json_line(&exit))))
    }

    pub(super) async fn running_container(&self, name: &str) -> Answer<pb::Container> {
        Some(self.one_container(name).await?).filter(runs).ok_or_else(|| not_running(name))
    }
}

async fn exit(client: Client, start: pb::ContainerReply, goal: Until) -> Exit {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match life::until(&client, start, goal).await {
            Ok(last) => return Exit::of(last.as_ref()),
            Err(status) if status.code() == Code::Unavailable && attempts < WAIT_ATTEMPTS => sleep(WAIT_PAUSE).await,
            Err(status) => return Exit::failed(status.message()),
        }
    }
}

fn changed(name: &str, result: Result<(), tonic::Status>) -> Answer<StatusCode> {
    result.map(|()| StatusCode::NO_CONTENT).map_err(|status| Refusal::from(status).about("container", name))
}

fn grace(query: &Query) -> Result<Option<u64>, Invalid> {
    refuse(query, "signal")?;
    let seconds = Some(query.text("t")).filter(|text| !text.is_empty());
    seconds
        .map(|text| text.parse().map(grace_ms).map_err(|_| Invalid::new("t", text, "a number of seconds")))
        .transpose()
}

/// For a parameter that Shoal cannot honour.
pub(super) fn refuse(query: &Query, name: &str) -> Result<(), Invalid> {
    match query.is_set(name) {
        true => Err(Invalid::new(name, query.text(name), "Shoal does not support this parameter: leave it out")),
        false => Ok(()),
    }
}

/// Clients look for Docker's words.
pub(super) fn not_running(name: &str) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, format!("container {name} is not running"))
}
