//! The routes that start, stop, remove and wait for a container.

use axum::{http::StatusCode, response::Response};
use futures::{FutureExt as _, StreamExt as _};
use shoal_client::{
    containers::{
        life,
        wait::{Start, Until, until_reconnecting},
    },
    state::ContainerExt as _,
};
use shoal_common::{Invalid, container::Wanted};
use shoal_docker::host::{create::grace_ms, keys::Keys, reply::Exit};
use shoal_proto::pb;
use std::time::Duration;

use super::{JSON, json_line};
use crate::http::{
    self,
    docker::{Answer, Engine, query::Query, refusal::Refusal},
};

impl Engine {
    pub(super) async fn start(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        Keys::parse_or_default(query.text("detachKeys"))?;
        refuse(query, "checkpoint")?;
        let found = self.one_container(name).await?;
        if found.runs() {
            return Ok(StatusCode::NOT_MODIFIED);
        }
        changed(name, life::start(&self.client, &found).await.map(drop))
    }

    pub(super) async fn stop(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let (grace, found) = (grace(query)?, self.one_container(name).await?);
        if !found.is_up() {
            return Ok(StatusCode::NOT_MODIFIED);
        }
        match found.service() {
            Some(_) => changed(name, life::stop_task(&self.client, &found, grace).await),
            None => changed(name, life::stop(&self.client, &found, grace).await),
        }
    }

    pub(super) async fn restart(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let (grace, found) = (grace(query)?, self.one_container(name).await?);
        match found.service() {
            // The service replaces a task that has ended.
            Some(_) => changed(name, life::stop_task(&self.client, &found, grace).await),
            None => changed(name, life::restart(&self.client, &found, grace).await),
        }
    }

    pub(super) async fn kill(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let signal = Some(query.text("signal")).filter(|signal| !signal.is_empty()).unwrap_or("KILL");
        let found = self.one_container(name).await?;
        changed(name, life::kill(&self.client, &found, signal).await)
    }

    pub(super) async fn pause(&self, name: &str, paused: bool) -> Answer<StatusCode> {
        let found = self.one_container(name).await?;
        changed(name, life::set_paused(&self.client, &found, paused).await)
    }

    pub(super) async fn rename(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        let found = self.one_container(name).await?;
        let new = shoal_docker::id::stored_name(query.text("name").trim_start_matches('/'));
        changed(name, life::rename(&self.client, &found, &new).await.and_then(shoal_client::containers::wiring::done))
    }

    pub(super) async fn remove_container(&self, name: &str, query: &Query) -> Answer<StatusCode> {
        refuse(query, "link")?;
        let (found, force) = (self.one_container(name).await?, query.is_set("force"));
        // Clients match on Docker's wording of these errors.
        let conflict = |message| Err(Refusal::new(StatusCode::CONFLICT, message));
        if found.wanted() == Some(Wanted::Removed) {
            return conflict(format!("removal of container {name} is already in progress"));
        }
        if found.runs() && !force {
            return conflict(format!(
                "container {name} is running: stop the container before removing it, or use force"
            ));
        }
        changed(name, life::remove(&self.client, &found, force, query.is_set("v")).await)
    }

    /// Sends the response's header at once, because `docker run` starts the container only after it has received that.
    pub(super) async fn wait(&self, name: &str, query: &Query) -> Answer<Response> {
        let found = self.one_container(name).await?;
        let present = Start::latest(&found);
        let (start, goal) = match query.text("condition") {
            "" | "not-running" if found.is_up() => (present, Until::Exited),
            "" | "not-running" => (present, Until::Ended),
            "next-exit" => (Start::coming(&found), Until::Exited),
            "removed" => (present, Until::Removed),
            other => return Err(Invalid::new("condition", other, "not-running, next-exit or removed").into()),
        };
        let client = self.client.clone();
        let exit = async move {
            match until_reconnecting(&client, start, goal).await {
                Ok(last) => Exit::of(last.as_ref()),
                Err(status) => Exit::failed(status.message()),
            }
        };
        Ok(http::streamed(JSON, exit.into_stream().map(|exit| json_line(&exit))))
    }

    pub(super) async fn running_container(&self, name: &str) -> Answer<pb::Container> {
        Some(self.one_container(name).await?).filter(|found| found.runs()).ok_or_else(|| not_running(name))
    }
}

fn changed(name: &str, result: Result<(), impl Into<Refusal>>) -> Answer<StatusCode> {
    result.map(|()| StatusCode::NO_CONTENT).map_err(|error| error.into().about("container", name))
}

fn grace(query: &Query) -> Result<Option<Duration>, Invalid> {
    refuse(query, "signal")?;
    let seconds = Some(query.text("t")).filter(|text| !text.is_empty());
    seconds
        .map(|text| {
            text.parse()
                .map(grace_ms)
                .map(Duration::from_millis)
                .map_err(|_| Invalid::new("t", text, "a number of seconds"))
        })
        .transpose()
}

/// Fails if the request sets a parameter that Shoal does not support.
pub(super) fn refuse(query: &Query, name: &str) -> Result<(), Invalid> {
    match query.is_set(name) {
        true => Err(Invalid::because(name, query.text(name), "Shoal does not support this parameter: leave it out")),
        false => Ok(()),
    }
}

/// The error for a container that does not run. Clients match on Docker's wording.
pub(super) fn not_running(name: &str) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, format!("container {name} is not running"))
}
