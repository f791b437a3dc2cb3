//! Answers runtimes that speak CNI: containerd, CRI-O, Podman 4, nerdctl, Mesos.

use shoal_guest::cni::{self, Call, Code, Environment, Failure, Previous, Request};
use std::{
    env,
    io::{IsTerminal as _, stdin},
    process::ExitCode,
};

use super::{
    call::{CallError, Daemon, ErrorKind},
    setup::connect,
};

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        let code = match error.kind {
            ErrorKind::Transient => Code::TryAgainLater,
            ErrorKind::Taken | ErrorKind::Refused => Code::Configuration,
        };
        Failure::new(code, error.why)
    }
}

pub(super) async fn main() -> ExitCode {
    let environment = Environment::of(env::vars_os());
    let input = match if stdin().is_terminal() { Ok(Vec::new()) } else { super::request() } {
        Ok(input) => input,
        Err(error) => return fail(&Failure::new(Code::Io, error), cni::Version::LATEST),
    };
    let Call { version, socket, request } = Call::read(&environment, &input);
    let answered = match request {
        Ok(request) => answer(request, &Daemon::at(socket), version).await,
        Err(failure) => Err(failure),
    };
    match answered {
        Ok(text) => super::say(&text, ExitCode::SUCCESS),
        Err(failure) => fail(&failure, version),
    }
}

fn fail(failure: &Failure, version: cni::Version) -> ExitCode {
    super::say(&failure.json(version), ExitCode::FAILURE)
}

/// Carries out the request, and returns the text for standard output.
async fn answer(request: Request, daemon: &Daemon, version: cni::Version) -> Result<String, Failure> {
    let nothing = Ok(String::new());
    match request {
        Request::Add(wish) => Ok(cni::success(&wish, &connect(daemon, &wish).await?, version)),
        Request::Del { container, link, netns: _ } => {
            daemon.detach(&container, &link).await?;
            nothing
        }
        Request::Check { container, link, netns: _, previous } => {
            let found = daemon.check(&container, &link).await?;
            let gone = || {
                Failure::new(
                    Code::UnknownContainer,
                    format!("container {container} has no link {link} on a Shoal network"),
                )
            };
            let (attached, differences) = found.ok_or_else(gone)?;
            let Previous { mac, addresses } = previous;
            if let Some(missing) = addresses.iter().find(|old| attached.addresses.iter().all(|now| now.net != **old)) {
                return Err(Failure::new(Code::UnknownContainer, format!("{link} does not have {missing} any more")));
            }
            if let Some(old) = mac.filter(|old| *old != attached.mac) {
                let why = format!("{link} has the MAC address {}, not {old}", attached.mac);
                return Err(Failure::new(Code::UnknownContainer, why));
            }
            match differences.first() {
                Some(first) => {
                    Err(Failure::new(Code::TryAgainLater, format!("the network is being repaired: {first}")))
                }
                None => nothing,
            }
        }
        // Another runtime may use the same network, and lists only its own containers. A guest is released by itself when
        // its namespace is gone, so there is nothing to collect.
        Request::Collect { .. } | Request::Nothing => nothing,
        Request::Status { network } => match daemon.subnets(&network).await {
            Ok(_) => nothing,
            Err(error) => Err(Failure::new(Code::NotAvailable, error.why)),
        },
        Request::Version => Ok(cni::versions(version)),
        Request::About => {
            eprintln!("{}", cni::about());
            nothing
        }
    }
}
