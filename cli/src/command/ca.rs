//! `ca …`. The managers carry a rotation out; the command only watches it.

use shoal_client::{
    Client,
    state::Rotation,
    wait::{CaStatus, Rotated, ca_rotated},
};
use shoal_flags::args::user::{Ca, Rotate};
use shoal_proto::pb;

use super::show;
use crate::{
    failure::{Exit, Failure},
    out,
};

/// How many hosts a message lists by name.
const NAMED: usize = 10;

pub(super) async fn run(client: &Client, verb: &Ca) -> Result<(), Failure> {
    match verb {
        Ca::Rotate(a) => rotate(client, a).await,
        Ca::Status(a) => {
            let status = CaStatus::get(client).await?;
            show::one(a.format.as_ref(), &status, || {
                out::line(format!("CA: sha256:{}", status.sha256))?;
                out::row(format!("Rotation: {}", step(&status)))?;
                let behind = [("Waiting for", &status.waiting), ("Behind, and down", &status.down)];
                let mut behind = behind.into_iter().filter(|(_, hosts)| !hosts.is_empty());
                behind.try_for_each(|(what, hosts)| out::row(format!("{what}: {}", named(hosts))))
            })
        }
    }
}

async fn rotate(client: &Client, a: &Rotate) -> Result<(), Failure> {
    client.control().rotate_ca(pb::RotateCaRequest { force: a.force }).await?;
    if a.detach {
        return Ok(());
    }
    let why = match ca_rotated(client, a.force, |status| out::note(step(status))).await? {
        Rotated::Done(status) => return done(&status),
        Rotated::Stalled(hosts) => format!("waiting for {}", named(&hosts)),
        Rotated::Blocked(down) => {
            format!("the rotation waits for hosts that are down: {}. Start them, or use --force", named(&down))
        }
    };
    Err(Failure::new(Exit::NotConverged, format!("{why}. The managers go on: see 'shoal ca status'")))
}

fn done(status: &CaStatus) -> Result<(), Failure> {
    if !status.down.is_empty() {
        out::note(format!(
            "warning: these hosts were down, and may have to leave, be removed with 'node rm', and join again: {}",
            named(&status.down)
        ));
    }
    out::note("The CA and the join tokens are new. Take a new backup: earlier ones have the old CA.");
    out::line(format!("sha256:{}", status.sha256))
}

fn step(status: &CaStatus) -> &'static str {
    match status.rotation() {
        Some(Rotation::Idle) => "none",
        Some(Rotation::Trusting) => "step 1 of 2: hosts learn the new CA",
        Some(Rotation::Issuing) => "step 2 of 2: hosts get new certificates",
        None => "a step that this version does not know",
    }
}

fn named(hosts: &[String]) -> String {
    match hosts.split_at_checked(NAMED).filter(|(_, more)| !more.is_empty()) {
        Some((first, more)) => format!("{} and {} more", first.join(", "), more.len()),
        None if hosts.is_empty() => "the leader".to_owned(),
        None => hosts.join(", "),
    }
}
