//! Answers netavark, the network backend of Podman 5.

use shoal_guest::netavark::{self, Call, Request};
use std::{env, process::ExitCode};

use super::{
    call::{CallError, Daemon},
    setup::connect,
};

pub(super) async fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let (text, code) = match answer(&arguments).await {
        Ok(text) => (text, ExitCode::SUCCESS),
        Err(why) => (netavark::failure(why), ExitCode::FAILURE),
    };
    super::say(&text, code)
}

async fn answer(arguments: &[String]) -> Result<String, String> {
    let mut input = Vec::new();
    if arguments.first().is_some_and(|verb| verb != "info") {
        input = super::request().map_err(|error| error.to_string())?;
    }
    let Call { socket, request } = Call::read(arguments, &input).map_err(|invalid| invalid.to_string())?;
    let daemon = Daemon::at(socket);
    let why = |error: CallError| error.why;
    Ok(match request {
        Request::Info => netavark::info(),
        Request::Create(creation) => creation.answer(&daemon.subnets(&creation.network).await.map_err(why)?),
        Request::Setup(wish) => netavark::success(&wish, &connect(&daemon, &wish).await.map_err(why)?),
        Request::Teardown { container, link, netns: _ } => {
            daemon.detach(&container, &link).await.map_err(why)?;
            String::new()
        }
        Request::Nothing => String::new(),
    })
}
