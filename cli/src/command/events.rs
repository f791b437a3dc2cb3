//! `events`.

use futures::TryStreamExt as _;
use shoal_client::{Client, events::follow};
use shoal_docker::{
    event::{line, shown},
    filters::{
        Filters,
        event::{check, is_wanted},
    },
};
use shoal_flags::args::events::Events;
use shoal_proto::pb;
use shoal_rt::clock::now;
use std::pin::pin;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
};

pub(super) async fn run(client: &Client, a: &Events) -> Result<(), Failure> {
    let filters: Filters = a.filter.iter().map(Into::into).collect();
    check(&filters)?;
    let now = now();
    let asked = pb::WatchEventsRequest {
        after: a.after.unwrap_or(0),
        since_ms: a.since.map_or(0, |since| since.first_ms(now)),
        until_ms: a.until.map_or(0, |until| until.epoch_ms(now)),
    };
    let mut messages = pin!(follow(client, asked).await?);
    // Only `--since` asks for events that may be older than those that the managers keep.
    let mut may_lack = a.after.is_none();
    loop {
        let message = tokio::select! {
            message = messages.try_next() => message?,
            signal = crate::interrupt::ctrl_c() => return Ok(signal?),
        };
        let Some(message) = message else { return Ok(()) };
        if message.incomplete && !may_lack {
            let why = "events are missing: the managers no longer keep the ones that come next";
            return Err(Failure::new(Exit::General, why));
        }
        may_lack = false;
        if message.incomplete {
            out::note("the managers do not know all of the earlier events any more");
        }
        for event in message.events.iter().filter(|event| is_wanted(&filters, event)) {
            show::one(a.format.as_ref(), &shown(event), || out::row(line(event)))?;
        }
    }
}
