//! Connects this terminal to the container of a one-off command.

use shoal_client::{Client, one_off::OneOff, state::TaskExt as _};
use shoal_proto::pb;
use std::process::ExitCode;

use super::{
    one,
    session::{self, Input, Signals},
};
use crate::{
    failure::{Exit, Failure},
    interrupt::unless_interrupted,
    out,
};

pub(in crate::command) async fn attend(
    client: &Client,
    one_off: &OneOff<'_>,
    task: &pb::Task,
    tty: bool,
) -> Result<ExitCode, Failure> {
    let found = one(client, &task.id().to_string(), "").await?;
    let mut session = session::attach(client, &found, Input { stdin: true, tty, ..Input::default() }).await?;
    session.send_heartbeats().await;
    // The first output waits meanwhile, so that Ctrl-C ends a long pull, and a failed start shows its reason.
    unless_interrupted(async { Ok(one_off.started(|it| out::note(it)).await?) }).await?;
    let signals = (!tty).then(Signals::listen).transpose()?;
    let mut following = session.follow_in_background();
    let ending = one_off.watch_during(session::pass_signals(client, &found, &mut following, signals)).await?;
    if !ending.has_ended && ending.code == ExitCode::SUCCESS {
        return Err(Failure::usage(
            "the command ends without its terminal: start it with --detach to leave it running",
        ));
    }
    if ending.has_ended && one_off.was_cut_short().await {
        return Err(Failure::new(
            Exit::General,
            "the cluster has stopped the command before its end, as for a drain or a move of its data",
        ));
    }
    Ok(ending.code)
}
