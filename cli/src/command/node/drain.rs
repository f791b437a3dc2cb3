//! `node update --availability drain`: what it says before and after its request.

use shoal_client::{
    Client,
    drain::{Drain, Event},
    request_id,
    state::ClaimExt as _,
    volumes::{moving::groups, replica_claims},
};
use shoal_common::user::Right;
use shoal_docker::task::row;
use shoal_flags::args::node::Update;
use shoal_proto::pb;
use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};
use tokio::time::timeout;

use crate::{
    command::{report_all, snapshot::last, volume::moving},
    failure::{Exit, Failure},
    interrupt::unless_interrupted,
    out,
    progress::and_more,
};

pub(super) struct Prepared<'a> {
    client: &'a Client,
    drain: Drain<'a>,
    /// The tasks of which the user knows that they stop.
    named: BTreeSet<u64>,
}

/// Names all tasks that the drain will stop. With `--move-data`, it then moves the volumes: each task runs until its own
/// volumes move, and the host is not drained if that fails.
pub(super) async fn prepare<'a>(client: &'a Client, node: &str, u: &Update) -> Result<Prepared<'a>, Failure> {
    check_right(client, node).await?;
    let (drain, claims) = (Drain::plan(client, node).await?, replica_claims(client, node).await?);
    let movable: BTreeSet<String> = groups(&claims).into_iter().flatten().collect();
    let (moved, mut left): (Vec<&pb::Claim>, Vec<_>) =
        claims.iter().partition(|claim| u.move_data && movable.contains(&claim.volume));
    left.retain(|claim| !claim.for_rollback);
    let mut stops = drain.stops(u.force);
    stops.retain(|task| moved.iter().all(|claim| claim.slot != task.name || claim.for_rollback));
    for pb::StoppedTask { name, why, .. } in &stops {
        out::note(format!("{name} will stop: {why}"));
    }
    for claim in left {
        let pb::Claim { slot, volume, host, .. } = claim;
        let advice = match (claim.is_directory(), movable.contains(volume)) {
            (true, _) => {
                format!("; to move it, copy it to another host, and run 'shoal volume abandon {slot} {volume}'")
            }
            (false, true) => "; --move-data moves the volume too".to_owned(),
            (false, false) => String::new(),
        };
        out::note(format!("{slot} will wait for {host}, which has its {}{advice}", claim.described()));
    }
    if u.move_data {
        moving::evacuate(client, &claims).await?;
    }
    Ok(Prepared { client, drain, named: stops.iter().map(|task| task.id).collect() })
}

/// Gets the managers' refusal before anything is announced or moved. They refuse, and audit, also a request that changes nothing.
async fn check_right(client: &Client, node: &str) -> Result<(), Failure> {
    let caller = client.users().get_caller(pb::GetCallerRequest {}).await;
    if caller.is_ok_and(|it| !it.get_ref().grants.contains(&Right::Admin.to_string())) {
        let request = pb::UpdateNodeRequest { request_id: request_id(), node: node.to_owned(), ..Default::default() };
        client.control().update_node(request).await?;
    }
    Ok(())
}

impl Prepared<'_> {
    /// Names the stopped tasks that came to the host, or were tied to it, after the first list.
    pub(super) fn note_others(&self, stopped: &[pb::StoppedTask]) {
        for pb::StoppedTask { name, why, .. } in stopped.iter().filter(|task| !self.named.contains(&task.id)) {
            out::note(format!("{name} stops too: {why}"));
        }
    }

    /// Does what the flags ask for after the request.
    pub(super) async fn finish(self, u: &Update) -> Result<(), Failure> {
        let (limit, begun) = (u.timeout.unwrap_or(Duration::MAX), Instant::now());
        if u.move_data {
            // A program may first write to a volume without a name as it ends.
            unless_interrupted(async { Ok(timeout(limit, self.drain.settled()).await.map_err(|_| late(&u.node))??) })
                .await?;
            moving::evacuate(self.client, &replica_claims(self.client, &u.node).await?).await?;
        }
        match u.wait {
            true => unless_interrupted(self.wait(&u.node, limit.saturating_sub(begun.elapsed()))).await,
            false => Ok(()),
        }
    }

    async fn wait(self, node: &str, limit: Duration) -> Result<(), Failure> {
        let mut has_advised = false;
        let progress = |event: Event<'_>| match event {
            Event::Left(1) => out::note("1 task is left"),
            Event::Left(left) => out::note(format!("{left} tasks are left")),
            Event::Blocked { tasks, why } => {
                out::note(format!("{}: {why}", and_more(tasks)));
                if !std::mem::replace(&mut has_advised, true) {
                    out::note(format!(
                        "the drain waits until that changes; 'shoal node update --availability drain --force {node}' stops \
                         the tasks without successors"
                    ));
                }
            }
            Event::Recovering(why) => out::note(why),
        };
        let begun = Instant::now();
        let ended = timeout(limit, self.drain.wait(progress)).await.map_err(|_| late(node))??;
        let saved = timeout(limit.saturating_sub(begun.elapsed()), last::after_drain(self.client, node)).await;
        let mut failures = Vec::from_iter(saved.unwrap_or_else(|_| Err(late(node))).err());
        match ended {
            Ok(pending) => {
                for task in pending.iter().map(|task| row(task, 0)) {
                    out::note(format!("{} is pending: {}", task.name, task.error));
                }
            }
            Err(outage) => {
                let why = Failure::from(outage);
                let message = format!("{node} is drained, but a replica that it had does not serve: {why}");
                failures.push(Failure { message, ..why });
            }
        }
        report_all(failures)
    }
}

fn late(node: &str) -> Failure {
    let why = format!("the drain of {node} is not complete in time, and continues: see 'shoal node ps {node}'");
    Failure::new(Exit::NotConverged, why)
}
