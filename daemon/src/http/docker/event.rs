//! The stream of events.

use axum::response::Response;
use futures::{StreamExt as _, future::ready, stream};
use shoal_client::events::follow;
use shoal_docker::{
    event::{Event, long_id, shown},
    filters::{
        Filters,
        event::{check, is_wanted},
    },
    id,
};
use shoal_proto::pb;
use tonic::codegen::Bytes;

use super::{Answer, Engine, log::bounds, query::Query};
use crate::http;

impl Engine {
    pub(super) async fn events(&self, query: &Query) -> Answer<Response> {
        let filters = Filters::parse(query.text("filters"))?;
        check(&filters)?;
        let (since_ms, until_ms) = bounds(query)?;
        let asked = pb::WatchEventsRequest { after: 0, since_ms, until_ms };
        let host = self.status().await?.node;
        let messages = follow(&self.client, asked).await?;
        // An error or a gap ends the stream, and clients connect again and list everything. The first message may lack
        // events from before the call, as in Docker.
        let unbroken = messages
            .enumerate()
            .scan((), |(), (n, message)| ready(message.ok().filter(|message| n == 0 || !message.incomplete)));
        let events = unbroken.flat_map(|message| stream::iter(message.events));
        let lines = events.filter_map(move |event| {
            let is_wanted = belongs(&event, host) && is_wanted(&filters, &event);
            ready(
                is_wanted.then(|| Bytes::from(serde_json::to_string(&with_long_id(&event)).unwrap_or_default() + "\n")),
            )
        });
        Ok(http::streamed("application/json", lines))
    }
}

fn with_long_id(event: &pb::Event) -> Event {
    let mut event = pb::Event { id: long_id(event), ..event.clone() };
    for (key, value) in &mut event.attributes {
        match (event.action.as_str(), key.as_str()) {
            ("connect" | "disconnect", "container") => *value = id::long(value),
            ("rename", "oldName") => value.insert(0, '/'),
            _ => {}
        }
    }
    shown(&event)
}

/// Docker's clients expect the containers and local networks of one host, and all objects of the cluster.
fn belongs(event: &pb::Event, host: u64) -> bool {
    event.kind == "task" || event.node == 0 || event.node == host
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_other_hosts_are_left_out_and_tasks_are_not() {
        for (kind, node, is_shown) in [
            ("container", 2, true),
            ("container", 3, false),
            ("task", 3, true),
            ("node", 0, true),
            ("network", 3, false),
        ] {
            let event = pb::Event { kind: kind.into(), node, ..Default::default() };
            assert_eq!(belongs(&event, 2), is_shown, "{kind} {node}");
        }
    }
}
